//! A restore in place downloads only the chunks that the replaced data lacks.

use super::*;
use crate::remote::message::Request;

const FILE_BYTES: usize = 100 << 10;

/// Restores the backup with the volume as its base, to `resumed`. Returns the size of the chunks that were sent.
fn restore(fixture: &Fixture, backup: &Backup) -> Result<u64, Error> {
    let contents = fixture.repository.contents(backup)?;
    let [leader, relay] = fixture.connection_pair();
    let [to_node, node] = fixture.connection_pair();
    let storage = fixture.node();
    let progress = Progress::default();
    std::thread::scope(|scope| {
        scope.spawn(|| serve(&node, &storage));
        scope.spawn(|| {
            while let Ok((reply, _)) = to_node.receive_reply()
                && relay.send(&reply, &[]).is_ok()
            {}
            relay.closed.cancel();
        });
        let sent = scope.spawn(|| {
            let mut bytes = 0;
            while let Ok((request, payload)) = relay.receive_request()
                && to_node.send(&request, &payload).is_ok()
            {
                if let Request::Write(writes) = &request {
                    bytes += writes.iter().map(crate::restore::Write::size).sum::<u64>();
                }
            }
            bytes
        });
        let base = Some(Source::Path(fixture.path("")));
        let result = contents.restore_on_node(&leader, "/data".as_ref(), Value::Null, base, &progress);
        [&relay, &node, &to_node].iter().for_each(|connection| connection.closed.cancel());
        result?;
        assert_eq!(progress.done(), progress.total());
        Ok(sent.join().unwrap())
    })
}

#[test]
#[ignore = "needs root"]
fn only_the_chunks_whose_content_differs_are_sent() {
    let mut fixture = Fixture::new("tmpfs");
    (0..20).for_each(|number| drop(fixture.create(&number.to_string(), &noise(FILE_BYTES))));
    fixture.create("table", &noise(24 << 20));
    shell(&fixture.dir, "ln volume/9 volume/link; cp -a volume original");
    let (backup, _) = fixture.back_up();
    fixture.resumes = true;
    let describe = "find . -printf '%P %M %n %U %T@\\n' | sort";
    let is_original = format!(
        "diff -r original resumed; [ \"$(cd original; {describe})\" = \"$(cd resumed; {describe})\" ]; rm -r resumed"
    );
    let file = FILE_BYTES as u64;
    for (change, expected) in [
        ("chmod 600 0; touch 1 new", 0..1),
        ("printf damage | dd of=2 conv=notrunc; touch -r ../original/2 2", file..file + 1),
        ("rm 3 4 5; mkfifo 4; ln -s ../original/5 5; truncate -s 1K 6", 5 * file..5 * file + 1),
        ("printf damage | dd of=table bs=1M seek=9 conv=notrunc", 5 * file + 1..5 * file + (8 << 20) + 1),
    ] {
        shell(&fixture.path(""), change);
        let sent = restore(&fixture, &backup).unwrap();
        assert!(expected.contains(&sent), "{change}: {sent}");
        shell(&fixture.dir, &is_original);
    }
}

#[test]
#[ignore = "needs root"]
fn chunks_that_are_the_same_share_their_blocks_on_xfs() {
    let mut fixture = Fixture::new("xfs");
    let mut table = noise(16 << 20);
    table[1 << 20..][..8192].fill(0);
    fixture.create("table", &table);
    fixture.create("unaligned", &noise((16 << 20) + 1));
    shell(&fixture.dir, "cp -a --reflink=never volume original");
    let (backup, _) = fixture.back_up();
    fixture.resumes = true;
    // The clone has this data where the backup has zeros.
    shell(&fixture.dir, "printf damage | dd of=volume/table bs=1M seek=1 conv=notrunc; sync -f .");
    let free = || rustix::fs::statvfs(&fixture.dir).map(|stat| stat.f_bavail * stat.f_frsize).unwrap();
    let before = free();
    assert_eq!(restore(&fixture, &backup).unwrap(), 64 << 10);
    shell(&fixture.dir, "sync -f .; diff -r original resumed");
    assert!(free() + (4 << 20) > before, "{}", before - free());
}

#[test]
#[ignore = "needs root"]
fn node_that_cannot_write_an_offered_chunk_reports_it() {
    let mut fixture = Fixture::new("tmpfs");
    fixture.create("table", &noise(FILE_BYTES));
    let (backup, _) = fixture.back_up();
    fixture.headroom = u64::MAX;
    let contents = fixture.repository.contents(&backup).unwrap();
    let base = Some(Source::Path(fixture.path("")));
    let result = contents.restore_on_node(
        &fixture.connect(),
        "/data".as_ref(),
        Value::Null,
        base,
        &Progress::default(),
    );
    let error = result.unwrap_err().to_string();
    assert!(error.contains("No space left"), "{error}");
}
