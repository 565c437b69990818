//! Tar archives, unpacked as an image layer and read as an image archive. No entry may escape the layer.

#![cfg_attr(fuzzing, no_main)]
#![allow(dead_code, unreachable_pub, reason = "included modules are used only in part")]

#[path = "../../crates/storage/images/src/archive.rs"]
mod archive;
#[path = "../../crates/storage/images/src/attributes.rs"]
mod attributes;
#[path = "../../crates/storage/images/src/compression.rs"]
mod compression;
#[path = "../../crates/storage/images/src/digest.rs"]
mod digest;
#[path = "../../crates/storage/images/src/disk.rs"]
mod disk;
#[path = "../../crates/storage/images/src/implicit.rs"]
mod implicit;
#[path = "../../crates/storage/images/src/pax.rs"]
mod pax;
#[path = "../../crates/storage/images/src/rootfs.rs"]
mod rootfs;
#[path = "../../crates/storage/images/src/trailer.rs"]
mod trailer;
#[path = "../../crates/storage/images/src/tree.rs"]
mod tree;
#[path = "../../crates/storage/images/src/unpack.rs"]
mod unpack;

use std::fs::{self, File};
use std::os::unix::fs::chown;

use nix::unistd::{Uid, getegid, geteuid, setfsuid};
use tar::{EntryType, Header};

/// Root unpacks as this user, so that an escape cannot damage the host.
const NOBODY: Uid = Uid::from_raw(65534);

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let owner = if geteuid().is_root() { NOBODY } else { geteuid() };
    let layer = repair_headers(input, owner);
    let parent = tempfile::tempdir().unwrap();
    let (root, file) = (parent.path().join("root"), parent.path().join("archive"));
    fs::write(&file, &layer).unwrap();
    if let Ok(archive) = archive::Archive::open(File::open(&file).unwrap(), parent.path(), &|_| {}) {
        _ = archive.read("link", 1 << 16);
    }
    chown(parent.path(), Some(owner.as_raw()), None).unwrap();
    let mut limits = unpack::LIMITS;
    limits.bytes = 1 << 20;
    setfsuid(owner);
    fs::create_dir(&root).unwrap();
    let result = unpack::unpack(&*layer, &root, limits, &disk::DiskGuard::new(&root, None).unwrap());
    setfsuid(geteuid());
    assert_eq!(parent.path().read_dir().unwrap().count(), 2, "an entry escaped the layer");
    result.ok().map(drop)
}

/// Sets the checksum and owner of each header. Otherwise almost every mutation would be rejected at once.
fn repair_headers(input: &[u8], owner: Uid) -> Vec<u8> {
    let mut layer = input.to_vec();
    for block in layer.as_chunks_mut::<512>().0.iter_mut().filter(|block| block[257..].starts_with(b"ustar"))
    {
        let mut header = Header::from_byte_slice(block).clone();
        header.set_uid(owner.as_raw().into());
        header.set_gid(getegid().as_raw().into());
        header.set_mode(header.mode().unwrap_or_default() | 0o700);
        header.set_cksum();
        block.copy_from_slice(header.as_bytes());
    }
    layer
}

fn entry(kind: EntryType, path: &str, target: &str, content: &str) -> Vec<u8> {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_path(path).unwrap();
    header.set_link_name_literal(target).unwrap();
    header.set_size(content.len() as u64);
    let mut bytes = [header.as_bytes(), content.as_bytes()].concat();
    bytes.resize(bytes.len().next_multiple_of(512), 0);
    bytes
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    let file = |path| entry(EntryType::Regular, path, "", "");
    vec![
        [entry(EntryType::Directory, "a", "", ""), file("a/b"), entry(EntryType::Link, "link", "a/b", "")]
            .concat(),
        [entry(EntryType::Symlink, "link", "..", ""), file("link/b"), file("a/.wh.c")].concat(),
        [entry(EntryType::XHeader, "x", "", "13 mtime=1.5\n12 path=a/b\n"), file("a")].concat(),
        [entry(EntryType::GNULongName, "x", "", "a/b/c"), entry(EntryType::Regular, "a", "", "text")]
            .concat(),
    ]
}
