//! The streams of `stead move`: frames, directory entries and compressed blocks.

#![cfg_attr(fuzzing, no_main)]

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use blocks::lz4::{compress, decompress};
use fs_tree::entry::{Entry, EntryKind, Meta};
use move_agent::{entry, wire};

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let mut compressed = Vec::new();
    if compress(input, &mut compressed) {
        assert_eq!(decompress(&compressed, input.len()).as_deref(), Ok(input));
    }
    let block = decompress(input, 256).ok().map(|block| assert_eq!(block.len(), 256));
    let mut unframer = wire::FrameDecoder::default();
    let frames = input.chunks(7).try_for_each(|chunk| unframer.feed(chunk, |_, _| io::Result::Ok(()))).ok();
    let entry = entry::decode(&mut &*input).ok().map(|entry| {
        let path = Path::new("/volume").join(OsStr::from_bytes(&entry.path));
        assert!(path.starts_with("/volume") && path.iter().all(|part| part != ".."), "{path:?}");
        assert_eq!(entry::decode(&mut &*encode(&entry)).unwrap(), entry);
    });
    block.or(frames).or(entry)
}

fn encode(entry: &Entry) -> Vec<u8> {
    let mut bytes = Vec::new();
    entry::encode(entry, &mut bytes).unwrap();
    bytes
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    let meta = Meta { attributes: vec![(c"user.a".into(), vec![1])], ..Meta::default() };
    let entry = |kind| encode(&Entry { path: b"a/b".to_vec(), meta: meta.clone(), kind });
    let mut block = Vec::new();
    compress(&b"abcd".repeat(64), &mut block);
    vec![
        entry(EntryKind::Directory(vec![b"c".to_vec()])),
        entry(EntryKind::HardLink(b"c".to_vec())),
        block,
        b"\x01\0\0\0\x01a".to_vec(),
    ]
}
