//! Tests of copies between the stores of two nodes.

use std::collections::HashSet;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::{fs, io};

use images::{CopyOrigin, CopySource, Image, Reference};
use tar::EntryType;

use crate::overlay::{directories, stat};
use crate::support::{Tar, TestImage, TestStore, read};

fn send(store: &TestStore) -> Vec<u8> {
    let mut stream = Vec::new();
    store.store.send("app", 0, &mut stream).unwrap();
    stream
}

/// A source that responds with the result of a function. It allows one retry for each stream that had new data.
struct Source<F>(F);

impl<F: FnMut(u64) -> Vec<u8>> CopySource for Source<F> {
    fn open(&mut self, offset: u64) -> io::Result<Box<dyn Read>> {
        Ok(Box::new(io::Cursor::new(self.0(offset))))
    }

    fn prepare_retry(&mut self, error: io::Error, failures: u32) -> io::Result<()> {
        if failures == 1 { Ok(()) } else { Err(error) }
    }
}

fn receive(store: &TestStore, stream: &[u8], untrusted: bool) -> io::Result<Image> {
    receive_from(store, |_| stream.to_vec(), untrusted)
}

fn receive_from(store: &TestStore, source: impl FnMut(u64) -> Vec<u8>, untrusted: bool) -> io::Result<Image> {
    let origin = CopyOrigin { node: "a".into(), untrusted };
    store.store.receive(
        &Reference::parse("app").unwrap(),
        origin,
        images::ImportLabel::default(),
        &mut Source(source),
        None,
        &|_| {},
    )
}

#[test]
#[ignore = "needs root"]
fn copy_has_the_same_id_and_files() {
    let (first, second, third) = (TestStore::new(), TestStore::new(), TestStore::new());
    let (long_name, long_target) = ("n".repeat(200), "t/./".repeat(50));
    let base = directories(&[("tmp", 0o1777, 0), ("db", 0o2700, 999), ("emptied", 0o755, 0)])
        .file("removed", "")
        .file("emptied/old", "")
        .pax(&[("SCHILY.xattr.user.a", b"\n\0"), ("mtime", b"7.25")])
        .file("program", "code")
        .link(EntryType::Link, "hard", "program")
        .link(EntryType::Symlink, "soft", "./db//")
        .pax(&[("path", long_name.as_bytes()), ("linkpath", long_target.as_bytes())])
        .link(EntryType::Symlink, "x", "y");
    let top = Tar::new()
        .file(".wh.removed", "")
        .file("emptied/.wh..wh..opq", "")
        .file("tmp/a", "")
        .file("db/b", "");
    let original = first.import(&TestImage::new("app", [base, top])).unwrap().remove(0);

    receive(&second, &send(&first), false).unwrap();
    let copy = receive(&third, &send(&second), false).unwrap();
    third.store.prune(&HashSet::new(), false).unwrap();

    assert_eq!((&copy.id, &copy.digest, &copy.config), (&original.id, &original.digest, &original.config));
    assert_eq!(stat(&copy, "tmp tmp/a db removed emptied emptied/old"), "1777:0 644:0 2700:999 - 755:0 -");
    let base = &copy.layers[0];
    let program = fs::metadata(base.join("program")).unwrap();
    assert_eq!((program.nlink(), program.mtime(), program.mtime_nsec()), (2, 7, 250_000_000));
    assert_eq!(read(base, "hard"), "code");
    let mut value = [1; 2];
    rustix::fs::getxattr(base.join("program"), "user.a", &mut value).unwrap();
    assert_eq!(&value, b"\n\0");
    for name in ["soft", &long_name] {
        let target = |image: &Image| fs::read_link(image.layers[0].join(name)).unwrap().into_os_string();
        assert_eq!(target(&copy), target(&original));
    }
    third.store.remove("app", &HashSet::new()).unwrap();
    assert_eq!(third.layer_count(), 0);
}

#[test]
#[ignore = "needs root"]
fn altered_copy_does_not_affect_the_genuine_image() {
    let (worker, server) = (TestStore::new(), TestStore::new());
    let image = |name| TestImage::new(name, [Tar::new().file("program", "genuine")]);
    let original = worker.import(&image("app")).unwrap().remove(0);
    fs::write(original.layers[0].join("program"), "altered").unwrap();

    receive(&server, &send(&worker), true).unwrap();

    assert_eq!(server.store.resolve(&original.id), None);
    assert_eq!(server.store.resolve(&format!("app@{}", original.digest)), None);
    assert_eq!(read(&server.import(&image("other")).unwrap()[0].layers[0], "program"), "genuine");
}

#[test]
#[ignore = "needs root"]
fn truncated_or_corrupt_stream_stores_no_image() {
    let (sender, receiver) = (TestStore::new(), TestStore::new());
    sender.import(&TestImage::small("app", "content")).unwrap();
    let stream = zstd::decode_all(send(&sender).as_slice()).unwrap();
    let mut corrupt = stream.clone();
    corrupt[stream.windows(7).rposition(|window| window == b"content").unwrap()] = b'X';
    for broken in [&[], &stream[..20], &stream[..stream.len() - 1], &corrupt] {
        receive(&receiver, broken, false).unwrap_err();
        assert_eq!(
            (receiver.store.resolve("app"), receiver.layer_count(), receiver.temp_entry_count()),
            (None, 0, 0)
        );
    }
}

#[test]
#[ignore = "needs root"]
fn pulled_image_is_not_sent() {
    let store = TestStore::new();
    store.import(&TestImage::small("app", "private")).unwrap();
    let (refs, staged) = (store.store.dir().join("refs.json"), store.store.dir().join("staged"));
    fs::write(&staged, fs::read_to_string(&refs).unwrap().replace("true", "false")).unwrap();
    fs::rename(staged, refs).unwrap();
    assert!(!store.store.resolve("app").unwrap().imported);
    assert_eq!(store.store.send("app", 0, io::sink()).unwrap_err().kind(), io::ErrorKind::NotFound);
}

#[test]
#[ignore = "needs root"]
fn interrupted_copy_resumes_where_it_has_stopped() {
    const PIECE: usize = 30_000;
    let sender = TestStore::new();
    let content = "0123456789".repeat(10_000);
    let layers = ["base", "top"].map(|name| Tar::new().file(name, &content));
    sender.import(&TestImage::new("app", layers)).unwrap();
    let mut offsets = Vec::new();
    let source = |offset: u64| {
        offsets.push(offset);
        let mut stream = Vec::new();
        sender.store.send("app", offset, &mut stream).unwrap();
        let mut stream = zstd::decode_all(stream.as_slice()).unwrap();
        stream.truncate(PIECE);
        stream
    };
    let receiver = TestStore::new();
    let copy = receive_from(&receiver, source, false).unwrap();
    assert_eq!([read(&copy.layers[0], "base"), read(&copy.layers[1], "top")], [&*content; 2]);
    assert!((7..10).contains(&offsets.len()) && offsets.is_sorted(), "{offsets:?}");
}
