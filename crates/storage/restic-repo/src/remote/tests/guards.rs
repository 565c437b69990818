//! Limits, failures and invalid messages.

use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use super::*;
use crate::Content;
use crate::capture::{BlobStore, Captured, Totals};
use crate::format::blob::Encoded;
use crate::format::id::Id;
use crate::format::pack::Kind;
use crate::format::tree::{self, Node, TreeBuilder};
use crate::remote::message::{Outcome, Reply};

fn file(name: &str, content: &[u8]) -> Node {
    let mut node = Node::new(name.as_ref(), tree::Kind::File);
    node.content = Some(vec![Id::digest(content)]);
    node.size = content.len() as u64;
    node
}

fn listing(nodes: &[Node]) -> Vec<u8> {
    let mut tree = TreeBuilder::new();
    nodes.iter().for_each(|node| tree.push(node));
    tree.finish()
}

#[test]
#[ignore = "needs root"]
fn node_cannot_read_reference_or_replace_other_data() {
    let fixture = Fixture::new("tmpfs");
    let blob = |kind, claimed: &[u8], actual: &[u8]| {
        let Encoded { bytes, uncompressed_length } = Encoded::compress(actual).unwrap();
        (Reply::Blob { kind, id: Id::digest(claimed), uncompressed_length }, bytes.to_vec())
    };
    let dir = |nodes: &[Node]| blob(Kind::Tree, &listing(nodes), &listing(nodes));
    let fifo = Node::new("a".as_ref(), tree::Kind::Fifo);
    let tree = Box::new(Captured { node: file("", b"key"), totals: Totals::default() });
    let oversized = vec![1; 9 << 20];
    for ((reply, payload), expected) in [
        (blob(Kind::Data, b"key", b"other"), "does not match its checksum"),
        (blob(Kind::Data, &oversized, &oversized), "size limit"),
        (dir(&[file("a", b"key")]), "invalid directory listing"),
        (dir(&[fifo.clone(), fifo]), "invalid directory listing"),
        (
            (Reply::Stepped(vec![Ok(Outcome::Finished { tree, spec: None, excluded: None })]), Vec::new()),
            "invalid directory listing",
        ),
        ((Reply::Stepped(Vec::new()), Vec::new()), "unexpected message"),
    ] {
        let [leader, node] = fixture.connection_pair();
        let mut run = fixture.begin_with(leader, Transfer::default());
        run.writer.add("/pki".as_ref(), Content::Bytes(b"key".to_vec())).unwrap();
        node.send(&reply, &payload).unwrap();
        let error = run.session.finish().unwrap_err();
        assert!(matches!(&error, Error::Node(reason) if reason.contains(expected)), "{reply:?}: {error}");
    }
}

#[test]
#[ignore = "needs root"]
fn restore_does_not_write_through_a_symlink() {
    let fixture = Fixture::new("tmpfs");
    fixture.create("outside", b"old");
    let writer = fixture.repository.begin(&[], Transfer::default()).unwrap();
    let mut link = Node::new("a".as_ref(), tree::Kind::Symlink);
    link.set_target(b"../volume/outside");
    writer.packer.put(Kind::Data, b"new").unwrap();
    let mut node = Node::new("".as_ref(), tree::Kind::Dir);
    node.subtree = Some(writer.packer.put(Kind::Tree, &listing(&[link, file("a", b"new")])).unwrap());
    writer.insert("/data".as_ref(), Captured { node, totals: Totals::default() }).unwrap();
    let error = fixture.restore(&writer.commit("node", "", Vec::new()).unwrap()).unwrap_err();
    assert!(error.to_string().contains("File exists"), "{error}");
    assert_eq!(fs::read(fixture.path("outside")).unwrap(), b"old");
}

#[test]
#[ignore = "needs root"]
fn full_disk_fails_only_large_changes_and_restores() {
    let mut fixture = Fixture::new("tmpfs");
    fixture.headroom = u64::MAX;
    let file = fixture.create("table", &noise(20 << 20));
    let run = fixture.begin();
    (0..20).for_each(|mebibyte| file.write_all_at(b"row", mebibyte << 20).unwrap());
    let (backup, _) = run.freeze().commit();

    let run = fixture.begin();
    file.write_all_at(&noise(20 << 20), 0).unwrap();
    let reason = run.freeze().session.finish().unwrap().remove(0).unwrap_err();
    assert!(reason.contains("cannot keep the changed blocks") && reason.contains("No space"), "{reason}");
    let error = fixture.restore(&backup).unwrap_err();
    assert!(matches!(&error, Error::Node(reason) if reason.contains("No space")), "{error}");

    fixture.headroom = 0;
    // The first chunk of a pack may be one that the freeze has replaced.
    shell(
        &fixture.dir,
        "for pack in $(find repository/data -size +2M); do head -c 1M /dev/zero 1<> $pack; done",
    );
    let error = fixture.restore(&backup).unwrap_err();
    assert!(matches!(&error, Error::Damaged { path, .. } if path.ends_with("table")), "{error}");
}

#[test]
#[ignore = "needs root"]
fn huge_sparse_file_fails_its_volume() {
    let fixture = Fixture::new("tmpfs");
    let mut run = fixture.begin();
    fixture.create("sparse", b"").set_len(1 << 60).unwrap();
    run.session.copy_frozen(false).unwrap();
    assert!(run.session.finish().unwrap().remove(0).unwrap_err().contains("limit of 16Ti"));
}

#[test]
#[ignore = "needs root"]
fn failed_upload_prevents_the_commit() {
    let fixture = Fixture::new("tmpfs");
    fixture.create("file", &noise(1 << 20));
    let run = fixture.begin();
    shell(&fixture.dir, "mount -o remount,size=1500k .");
    assert!(run.writer.commit("node", "", Vec::new()).is_err());
    shell(&fixture.dir, "mount -o remount,size=100m .");
    assert!(run.writer.commit("node", "", Vec::new()).is_err());
    assert!(fixture.repository.list().unwrap().is_empty());
}

#[test]
#[ignore = "needs root"]
fn bandwidth_limit_delays_uploads_until_cancelled() {
    let fixture = Fixture::new("tmpfs");
    fixture.create("file", &noise(200_000));
    let limited = |limit| Transfer { bytes_per_second: Some(limit), ..Transfer::default() };
    let started = Instant::now();
    fixture.begin_with(fixture.connect(), limited(100_000)).session.copy_live().unwrap();
    assert!(started.elapsed() >= Duration::from_secs(2));
    let mut run = fixture.begin_with(fixture.connect(), limited(1));
    run.writer.transfer().cancel.cancel();
    assert!(matches!(run.session.copy_live(), Err(Error::Cancelled)));
}

#[test]
#[ignore = "needs root"]
fn bandwidth_limit_delays_downloads_until_cancelled() {
    let fixture = Fixture::new("tmpfs");
    fixture.create("table", &noise(1 << 20));
    let contents = fixture.repository.contents(&fixture.back_up().0).unwrap().with_bandwidth_limit(Some(1));
    let cancel = CancellationToken::new();
    cancel.cancel();
    let progress = Progress::default();
    let target = fixture.dir.join("restored");
    let extractor = crate::restore::Extractor::new(&target, 0, None, &progress);
    let restored = contents.restore_to("/data".as_ref(), &extractor, &|_, _| false, &cancel);
    // Only a wait for the limit observes the token.
    assert!(matches!(restored, Err(Error::Cancelled)), "{restored:?}");
    let unlimited = contents.with_bandwidth_limit(None);
    let target = fixture.dir.join("unlimited");
    let extractor = crate::restore::Extractor::new(&target, 0, None, &progress);
    unlimited.restore_to("/data".as_ref(), &extractor, &|_, _| false, &cancel).unwrap();
}

#[test]
#[ignore = "needs root"]
fn catching_up_does_not_wait_for_the_bandwidth_limit() {
    let fixture = Fixture::new("tmpfs");
    let mut run =
        fixture.begin_with(fixture.connect(), Transfer { bytes_per_second: Some(1), ..Transfer::default() });
    run.session.copy_live().unwrap();
    fixture.create("file", &noise(1 << 20));
    assert_eq!(run.session.copy_live().unwrap(), 1 << 20);
    run.freeze();
}

#[test]
#[ignore = "needs root"]
fn node_gains_no_access_through_an_interrupted_backup() {
    let fixture = Fixture::new("tmpfs");
    let key = crate::Part { path: "/pki".into(), content: Content::Bytes(b"key".to_vec()) };
    fixture.repository.store("node", "", [Ok(key)]).unwrap();
    let claimed = serde_json::json!({"key": {"device": 0, "inode": 1}, "version": {"size": 3, "mtime": 0, "ctime": 0},
        "xattrs": [], "content": [Id::digest(b"key")], "layout": {"path": 0, "lengths": [], "is_settled": true}});
    for _ in 0..2 {
        let [leader, node] = fixture.connection_pair();
        let mut run = fixture.begin_with(leader, Transfer::default());
        let stored = Reply::Stored { source: 0, file: serde_json::from_value(claimed.clone()).unwrap() };
        let tree = Box::new(Captured { node: file("", b"key"), totals: Totals::default() });
        for reply in
            [stored, Reply::Stepped(vec![Ok(Outcome::Finished { tree, spec: None, excluded: None })])]
        {
            node.send(&reply, &[]).unwrap();
        }
        assert!(run.session.finish().unwrap_err().to_string().contains("invalid directory listing"));
    }
}
