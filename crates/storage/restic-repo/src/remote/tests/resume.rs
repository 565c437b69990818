//! An interrupted restore continues.

use super::*;
use crate::remote::message::Request;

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
            let result = scope
                .spawn(|| contents.restore_on_node(&leader, "/data".as_ref(), Value::Null, None, &progress));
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
