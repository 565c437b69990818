//! The files of a restic repository, after decryption. The first byte selects the type of file.

#![cfg_attr(fuzzing, no_main)]
#![allow(dead_code, unreachable_pub, reason = "included modules are used only in part")]

#[path = "../../crates/storage/restic-repo/src/format/mod.rs"]
mod format;

use std::sync::LazyLock;

use format::key::{Key, KeyFile};
use format::{config::Config, decode_file, index::IndexFile, name, pack, snapshot::Snapshot, tree};
use serde_json::{Value, json};

static KEY: LazyLock<Key> = LazyLock::new(|| KeyFile::create("password").unwrap().1);

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    match input.split_first()? {
        (b'c', file) => _ = decode_file::<Config>(file).ok()?.chunker().ok()?,
        (b'i', file) => _ = decode_file::<IndexFile>(file).ok()?.packs.first()?.length(),
        (b's', file) => _ = decode_file::<Snapshot>(file).ok()?,
        (b'p', header) => {
            let end = [KEY.encrypt(header), vec![0; 4]].concat();
            pack::parse_trailer(&end, end.len() as u64, &KEY).ok()?;
        }
        (b't', file) => {
            for name in tree::read(file).ok()?.iter().map(tree::Node::name) {
                assert!(name != ".." && !name.as_encoded_bytes().contains(&b'/'), "{name:?}");
                assert_eq!(name::unquote(&name::quote(&name)), Some(name));
            }
        }
        (b'k', file) => {
            // Key derivation is slow by design, so only cheap parameters are tried.
            let costs: Value = serde_json::from_slice(file).ok()?;
            (costs["N"].as_u64()? <= 16 && costs["r"].as_u64()? <= 8).then_some(())?;
            decode_file::<KeyFile>(file).ok()?.open("password").ok()?;
        }
        _ => return None,
    }
    Some(())
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    let id = "ab".repeat(32);
    let file =
        |kind, value: Value, compress| [vec![kind], format::encode_file(&value, compress).unwrap()].concat();
    let blob = json!({"id": id, "type": "data", "offset": 0, "length": 40, "uncompressed_length": 8});
    let snapshot = json!({"time": "2026-01-02T03:04:05Z", "tree": id, "tags": null, "summary": {}});
    let mut link = tree::Node::new("a\n\\u00e9\\x41".as_ref(), tree::Kind::Symlink);
    link.set_target(b"\xff");
    let mut directory = tree::TreeBuilder::new();
    directory.push(&link);
    vec![
        file(b'c', json!(Config::new()), false),
        file(b'i', json!({"packs": [{"id": id, "blobs": [blob]}]}), false),
        file(b's', snapshot.clone(), false),
        file(b's', snapshot, true),
        file(b'k', json!({"kdf": "scrypt", "N": 2, "r": 1, "p": 1, "salt": "YQ==", "data": null}), false),
        [vec![b'p'], vec![0; 37]].concat(),
        [vec![b't'], directory.finish()].concat(),
    ]
}
