//! The mount table and `/etc/fstab`.

#![cfg_attr(fuzzing, no_main)]

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let count = mount_table::parse(input).len() + mount_table::parse_fstab(input).len();
    (count > 0).then_some(())
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    vec!["28 1 254:0 / /a\\040b rw shared:1 - ext4 /dev/vda rw\n", "# disks\nUUID=1\t/srv ext4 nofail 0 2\n"]
}
