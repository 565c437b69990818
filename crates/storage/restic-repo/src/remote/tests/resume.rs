//! An interrupted restore continues, and peers of 0.2.0 are understood.

use serde_json::json;

use super::*;
use crate::format::id::Id;
use crate::remote::message::{Reply, Request};

#[test]
#[ignore = "needs root"]
fn interrupted_restore_skips_its_durable_chunks() {
    let mut fixture = Fixture::new("tmpfs");
    fixture.create("table", &noise(4096).repeat(40 << 10));
    shell(&fixture.path(""), "mkdir a; echo 1 > a/small; ln a/small b; ln -s b c; touch d; echo 2 > z");
    let contents = fixture.repository.contents(&fixture.back_up().0).unwrap();
    fixture.resumes = true;
    // Relays the messages except for a missing commit, and returns the size of the chunks.
    let restore = |commits: bool| {
        let [leader, relay] = fixture.connection_pair();
        let [to_node, node] = fixture.connection_pair();
        let storage = fixture.node();
        let progress = Progress::default();
        let mut bytes = 0;
        std::thread::scope(|scope| {
            scope.spawn(|| serve(&node, &storage));
            let result =
                scope.spawn(|| contents.restore_on_node(&leader, "/data".as_ref(), Value::Null, &progress));
            scope.spawn(|| {
                while let Ok((reply, _)) = to_node.receive_reply()
                    && relay.send(&reply, &[]).is_ok()
                {}
            });
            while let (request, payload) = relay.receive_request().unwrap()
                && !matches!(request, Request::Commit)
            {
                if let Request::Write(writes) = &request {
                    bytes += writes.iter().map(crate::restore::Write::size).sum::<u64>();
                }
                to_node.send(&request, &payload).unwrap();
            }
            if commits {
                to_node.send(&Request::Commit, &[]).unwrap();
            } else {
                leader.closed.cancel();
            }
            assert_eq!(result.join().unwrap().is_ok(), commits);
            [&node, &to_node].iter().for_each(|connection| connection.closed.cancel());
        });
        assert!(!commits || progress.done() == progress.total());
        bytes
    };
    assert_eq!(restore(false), (160 << 20) + 4);
    let bytes = restore(true);
    assert!(bytes < 150 << 20, "{bytes}");
    shell(
        &fixture.dir,
        "diff -r --no-dereference volume resumed; test ! -e progress; test resumed/b -ef resumed/a/small",
    );
}

#[test]
#[ignore = "needs root"]
fn node_keeps_the_chunks_and_messages_of_an_older_leader() {
    let fixture = Fixture::new("ext4").tracked();
    fixture.create("new", &noise(5 << 20));
    fixture.create("old", &noise(1 << 20));
    let node = fixture.connect();
    let listing = Root::open(&fixture.path("old")).unwrap().scan(false).unwrap();
    let inode = listing.root().key.inode;
    let version = listing.root().version;
    let id = Id::digest(b"old");
    let file = json!({"key": {"device": 0, "inode": inode}, "xattrs": [], "content": [id, id],
        "version": {"size": version.size, "mtime": version.mtime, "ctime": version.ctime}});
    let polynomial = fixture.repository.chunker.polynomial();
    for request in [
        json!({"capture": {"polynomial": polynomial, "sources": [[{"path": fixture.path("")}, 1]]}}),
        json!({"parent": {"source": 0, "batch": {"files": [file], "other_blobs": []}}}),
        json!({"step": "live"}),
    ] {
        node.send(&request, &[]).unwrap();
    }
    let mut lengths = Vec::new();
    loop {
        match node.receive_reply().unwrap().0 {
            Reply::Blob { uncompressed_length, .. } => lengths.extend(uncompressed_length),
            Reply::Progress(_) => {}
            Reply::Stepped(_) => break,
            other => panic!("{other:?}"),
        }
    }
    assert!(lengths.len() <= 10 && lengths.iter().sum::<u32>() == 5 << 20, "{lengths:?}");
}
