//! The streams of volume moves and standby copies: frames, the target's index and the source's changes.

#![cfg_attr(fuzzing, no_main)]
#![allow(dead_code, unreachable_pub, reason = "included modules are used only in part")]

#[path = "../../crates/storage/volume-sync/src/error.rs"]
mod error;
#[path = "../../crates/storage/volume-sync/src/index/mod.rs"]
mod index;
#[path = "../../crates/storage/volume-sync/src/origin.rs"]
mod origin;
#[path = "../../crates/storage/volume-sync/src/protocol.rs"]
mod protocol;

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};

use fs_tree::Writer;
use fs_tree::entry::{Entry, EntryKind, Meta};
use futures::executor::block_on;
use move_agent::change::{Decoder, Format, write_end_of_file, write_entry, write_remove, write_truncate};

fuzz::target!();

/// A constant checksum lets mutated blocks pass.
const FORMAT: Format = Format { checksum: |_| [0; 16], compresses: true };

fn check(input: &[u8]) -> Option<()> {
    let frame = block_on(protocol::Frame::read(&mut &*input)).ok().map(drop);
    let index = index::records::IndexDecoder::new(0).feed(input).ok();
    frame.or(index).or(apply(input))
}

/// Applies changes to a tree with a symlink to a sibling directory, which must stay unchanged.
fn apply(mut input: &[u8]) -> Option<()> {
    let (mut decoder, mut changes) = (Decoder::new(FORMAT), Vec::new());
    while !input.is_empty() && changes.len() < 64 {
        match decoder.decode(&mut input).ok()? {
            // If the writer has a bug, it must not reach beyond the temporary directory.
            move_agent::change::Change::Entry {
                entry: Entry { kind: EntryKind::Symlink(target), .. },
                ..
            } if target != b"../o" => return None,
            change => changes.push(change),
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let (root, outside) = (dir.path().join("r"), dir.path().join("o"));
    for dir in [&root, &outside] {
        fs::create_dir(dir).unwrap();
        fs::write(dir.join("f"), "text").unwrap();
    }
    symlink("../o", root.join("l")).unwrap();
    let observe = || {
        let stat = fs::metadata(outside.join("f")).unwrap();
        (
            fs::read_dir(&outside).unwrap().count(),
            fs::read(outside.join("f")).unwrap(),
            stat.mode(),
            stat.nlink(),
        )
    };
    let (before, mut writer) = (observe(), Writer::open(&root).unwrap());
    let _ = changes.iter().try_for_each(|change| change.apply(&mut writer)).and_then(|()| writer.finish());
    assert_eq!(observe(), before);
    Some(())
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    let entry =
        |path: &str, kind| Entry { path: path.into(), meta: Meta { mode: 0o700, ..Meta::default() }, kind };
    let (mut changes, mut index) = (Vec::new(), Vec::new());
    write_truncate(&mut changes, b"f", 1).unwrap();
    write_remove(&mut changes, b"g").unwrap();
    for (path, kind) in [
        ("", EntryKind::Directory(Vec::new())),
        ("a", EntryKind::Symlink(b"../o".to_vec())),
        ("d", EntryKind::Directory(Vec::new())),
        ("d/f", EntryKind::File(300)),
    ] {
        write_entry(&mut changes, &entry(path, kind), true).unwrap();
    }
    FORMAT.write_blocks(&mut changes, 0, &b"abcd".repeat(64), true).unwrap();
    write_end_of_file(&mut changes).unwrap();
    write_entry(&mut changes, &entry("h", EntryKind::HardLink(b"d/f".to_vec())), false).unwrap();
    index::records::write_entry(&mut index, &entry("f", EntryKind::File(1)), 1).unwrap();
    index::records::write_fingerprints(&mut index, &[7]);
    index::records::write_origin(&mut index, &origin::Origin::default());
    vec![changes, index, b"\0\0\0\0\x06\"Sync\"".to_vec()]
}
