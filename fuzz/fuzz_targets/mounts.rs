//! The mount table, `/etc/fstab` and the table of sockets.

#![cfg_attr(fuzzing, no_main)]
#![allow(unreachable_pub, reason = "an included module is private here")]

#[path = "../../crates/node/network/src/socket_table.rs"]
mod socket_table;

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let count = mount_table::parse(input).len() + mount_table::parse_fstab(input).len();
    let listeners = socket_table::listeners(&String::from_utf8_lossy(input));
    (count + listeners.len() > 0).then_some(())
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    vec![
        "28 1 254:0 / /a\\040b rw shared:1 - ext4 /dev/vda rw\n",
        "# disks\nUUID=1\t/srv ext4 nofail 0 2\n",
        "sl\n 0: 0100007F:1F90 00000000:0000 0A 0\n",
    ]
}
