//! Broken links, full disks, vanishing sources and misbehaving nodes.

use std::fs;

use fs_tree::entry::{Entry, EntryKind, Meta};
use move_agent::change::{write_end_of_file, write_entry, write_remove, write_rename, write_truncate};
use rustix::fs::{XattrFlags, lsetxattr};
use volumes::{FsType, ReplaceRequest, ReplaceStep, VolumeSpec, Volumes};

use super::harness::{MIB, NAME, Nodes, describe, directory, image, sync};
use crate::protocol::{Frame, Message, Outcome, Usage};
use crate::replica::lock::ReplicaLock;
use crate::tree::FORMAT;
use crate::{Error, replica};

#[tokio::test]
#[ignore = "needs root"]
async fn cut_at_some_bytes_leaves_a_committed_instant() {
    check_cuts(17).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn full_size_cut_at_any_byte_leaves_a_committed_instant() {
    check_cuts(1).await;
}

/// Cuts the connection of a sync after every `stride`-th byte.
async fn check_cuts(stride: usize) {
    let nodes = Nodes::new();
    nodes.write("old", 0, 10);
    nodes.write("table", 0, 10);
    drop(nodes.synced().await);
    let old = describe(&nodes.source);
    fs::rename(nodes.source.join("old"), nodes.source.join("new")).unwrap();
    nodes.write("table", 5, 10);
    for limit in (0..2000).step_by(stride) {
        *nodes.cut_after.lock().unwrap() = Some(limit);
        let result = async { sync(&mut nodes.try_session().await?, 2).await }.await;
        let _lock = ReplicaLock::acquire(&nodes.b, NAME, &Default::default()).unwrap();
        if nodes.instants().0 == Some(2) {
            break;
        }
        assert!(matches!(result, Err(Error::Disconnected { .. })), "{limit}: {result:?}");
        assert_eq!((nodes.instants().0, &describe(&nodes.copy())), (Some(1), &old), "{limit}");
    }
    assert_eq!(nodes.activate(), describe(&nodes.source));
}

#[tokio::test]
#[ignore = "needs root"]
async fn interrupted_first_copy_resumes() {
    let nodes = Nodes::new();
    nodes.write("table", 0, 16 * MIB);
    *nodes.cut_after.lock().unwrap() = Some(14 * MIB);
    let mut session = nodes.session().await;
    assert!(session.precopy().await.is_err());
    assert_eq!(session.capture().await, Err(Error::aborted()));
    assert_eq!(replica::activate(&nodes.b, NAME), Err(Error::Incomplete { name: NAME.into() }));
    assert!(sync(&mut nodes.session().await, 1).await.unwrap() < 6 * MIB);
    assert_eq!(nodes.activate(), describe(&nodes.source));
}

#[tokio::test]
#[ignore = "needs root"]
async fn full_disk_keeps_the_last_commit_and_the_reserve() {
    let mut nodes = Nodes::new();
    nodes.b = Volumes::open(&nodes.disk(FsType::Ext4, 16 * MIB)).unwrap();
    nodes.write("table", 0, 8 * MIB);
    nodes.synced().await;
    let old = describe(&nodes.source);
    // There is no space for the replay, then for the journal, then for the data.
    for megabytes in [3, 8, 20] {
        nodes.write("table", 0, megabytes * MIB);
        let error = sync(&mut nodes.session().await, 2).await.unwrap_err();
        assert!(matches!(&error, Error::NoSpace(text) if text.contains("reserved for the host")), "{error}");
        assert!(nodes.b.space().unwrap().available > 4 * MIB, "the journal is removed");
    }
    assert!(fs::write(nodes.b.dir().join("filler"), vec![1; 16 << 20]).is_err());
    assert_eq!(nodes.activate(), old);
}

#[tokio::test]
#[ignore = "needs root"]
async fn attributes_that_the_target_cannot_hold_are_not_committed() {
    let xfs = VolumeSpec { capacity_bytes: 320 * MIB, ..image(Some(FsType::Xfs)) };
    let nodes = Nodes::with(&xfs, image(Some(FsType::Ext4)));
    let mut session = nodes.synced().await;
    let old = describe(&nodes.source);
    lsetxattr(&nodes.source, "user.large", &[1; 20_000], XattrFlags::empty()).unwrap();
    assert!(sync(&mut session, 2).await.unwrap_err().to_string().contains("attributes do not fit"));
    assert_eq!(nodes.activate(), old);
}

#[tokio::test]
#[ignore = "needs root"]
async fn unavailable_source_is_not_copied() {
    for case in ["removed", "renamed", "unmounted", "exchanged"] {
        let mut nodes = Nodes::new();
        let disk = nodes.disk(FsType::Ext4, 16 * MIB);
        nodes.a = Volumes::open(&disk).unwrap();
        nodes.source = nodes.a.provision(&directory()).unwrap();
        nodes.write("table", 0, 100);
        let mut session = nodes.synced().await;
        let old = describe(&nodes.source);
        match case {
            "removed" => fs::remove_dir_all(&nodes.source).unwrap(),
            "renamed" => nodes.a.rename(NAME, "retired").unwrap(),
            "unmounted" => volumes::unmount_below(disk.parent().unwrap()).unwrap(),
            _ => {
                for step in
                    [ReplaceStep::StageEmpty, ReplaceStep::Commit { operation: "1".into(), keep_empty: true }]
                {
                    let staged = VolumeSpec { name: "staged".into(), ..directory() };
                    nodes
                        .a
                        .replace(
                            &ReplaceRequest {
                                volume: NAME.into(),
                                staged,
                                step,
                                is_disposable: false,
                                kept_paths: Vec::new(),
                            },
                            None,
                            &volumes::NoWriters,
                        )
                        .unwrap();
                }
            }
        }
        assert!(matches!(sync(&mut session, 2).await, Err(Error::SourceUnavailable(_))), "{case}");
        assert_eq!(nodes.try_session().await.is_ok(), case == "exchanged", "{case}");
        assert_eq!(nodes.activate(), old, "{case}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn promoted_copy_is_not_overwritten() {
    let nodes = Nodes::new();
    let mut session = nodes.synced().await;
    let promoted = nodes.activate();
    nodes.write("stale", 0, 100);
    assert!(sync(&mut session, 2).await.is_err());
    assert_eq!(nodes.try_session().await.err(), Some(Error::LiveVolume { name: NAME.into() }));
    assert_eq!(describe(&nodes.b.path(NAME).unwrap()), promoted);
}

#[tokio::test]
#[ignore = "needs root"]
async fn damaged_replica_or_journal_is_not_activated_until_it_is_repaired() {
    for damaged in ["data/table", "journal/0000000000"] {
        let nodes = Nodes::new();
        nodes.write("table", 0, 100);
        let mut session = nodes.synced().await;
        nodes.write("log", 0, 1000);
        session.capture().await.unwrap();
        session.prepare(2).await.unwrap();
        super::harness::write(&nodes.copy().with_file_name(damaged), 500, 8, 1).unwrap();
        assert!(session.commit().await.unwrap_err().to_string().contains("failed verification"));
        assert_eq!(replica::activate(&nodes.b, NAME), Err(Error::Incomplete { name: NAME.into() }));
        nodes.synced().await;
        assert_eq!(nodes.activate(), describe(&nodes.source));
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn journal_that_does_not_match_the_data_does_not_block_later_sessions() {
    let nodes = Nodes::new();
    nodes.write("table", 0, 100);
    let mut session = nodes.synced().await;
    fs::remove_file(nodes.copy().join("table")).unwrap();
    fs::write(nodes.source.join("table"), "short").unwrap();
    assert!(sync(&mut session, 2).await.unwrap_err().to_string().contains("failed verification"));
    nodes.synced().await;
    assert_eq!(nodes.activate(), describe(&nodes.source));
}

#[tokio::test]
#[ignore = "needs root"]
async fn partly_removed_replica_is_listed_but_not_activated() {
    let nodes = Nodes::new();
    nodes.synced().await;
    let data = nodes.copy();
    for name in ["committed", "replica.json", "volume.json"] {
        fs::remove_file(data.with_file_name(name)).unwrap();
    }
    assert_eq!(replica::list(&nodes.b).unwrap()[0].captured_at, None);
    assert_eq!(replica::activate(&nodes.b, NAME), Err(Error::NoReplica { name: NAME.into() }));
    replica::discard(&nodes.b, NAME).unwrap();
    assert_eq!(replica::list(&nodes.b), Ok(Vec::new()));
}

#[tokio::test(start_paused = true)]
#[ignore = "needs root"]
async fn silent_node_times_out() {
    let nodes = Nodes::new();
    let (near, _far) = tokio::io::duplex(1024);
    *nodes.fake.lock().unwrap() = Some(Box::pin(near));
    let expected = Error::Disconnected { node: "a".into(), reason: "timed out after 600 s".into() };
    assert_eq!(nodes.try_session().await.err(), Some(expected));
}

/// Returns the error of a precopy whose source sends these frames.
async fn precopy_from_fake(nodes: &Nodes, frames: Vec<Frame>) -> String {
    let (near, mut far) = tokio::io::duplex(4 << 20);
    *nodes.fake.lock().unwrap() = Some(Box::pin(near));
    let done = || Frame::Message(Message::Done(Outcome::default()));
    let source = async {
        done().write(&mut far).await.unwrap();
        while Frame::read(&mut far).await.unwrap() != done() {}
        for frame in [done()].into_iter().chain(frames).chain([done()]) {
            frame.write(&mut far).await.unwrap();
        }
    };
    tokio::join!(source, async { nodes.session().await.precopy().await }).1.unwrap_err().to_string()
}

#[tokio::test]
#[ignore = "needs root"]
async fn source_is_confined_to_the_replica() {
    let mut nodes = Nodes::new();
    nodes.b = Volumes::open(&nodes.disk(FsType::Ext4, 16 * MIB)).unwrap();
    nodes.write("secret", 0, 100);
    let outside = describe(&nodes.source);
    nodes.session().await;
    std::os::unix::fs::symlink(&nodes.source, nodes.copy().join("dir")).unwrap();
    std::os::unix::fs::symlink(nodes.source.join("secret"), nodes.copy().join("link")).unwrap();
    let pass = |write: &dyn Fn(&mut Vec<u8>) -> std::io::Result<()>| {
        let mut records = Vec::new();
        write(&mut records).unwrap();
        vec![
            Frame::Message(Message::BeginPass(Usage::default())),
            Frame::Data(records),
            Frame::Message(Message::EndPass),
        ]
    };
    let zeros = |out: &mut Vec<u8>, size| {
        for (path, kind) in [("", EntryKind::Directory(Vec::new())), ("file", EntryKind::File(size))] {
            write_entry(out, &Entry { path: path.into(), meta: Meta::default(), kind }, true)?;
        }
        FORMAT.write_blocks(out, 0, &vec![0; 20 << 20], false)?;
        write_end_of_file(out)
    };
    for (frames, expected) in [
        (vec![Frame::Message(Message::Commit)], "unexpected message"),
        (vec![Frame::Data(vec![0; 2 << 20])], "2097152 bytes exceeds the limit"),
        (pass(&|out| write_remove(out, b"")), "leads out of the volume"),
        (pass(&|out| write_remove(out, b"dir/secret")), "leads out of the volume"),
        (pass(&|out| write_rename(out, b"dir/secret", b"stolen")), "leads out of the volume"),
        (pass(&|out| write_rename(out, b"link", b"dir/secret")), "leads out of the volume"),
        (pass(&|out| write_truncate(out, b"link", 0)), "leads out of the volume"),
        (pass(&|out| zeros(out, 1)), "outside its file"),
        (pass(&|out| zeros(out, 1 << 60)), "does not fit"),
        (pass(&|out| zeros(out, 20 * MIB)), "reserved for the host"),
    ] {
        let error = precopy_from_fake(&nodes, frames).await;
        assert!(error.contains(expected), "{expected}: {error}");
    }
    assert_eq!((describe(&nodes.source), nodes.instants()), (outside, (None, None)));
}
