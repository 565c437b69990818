//! The space, writes and queries of syncs that repeat for months.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::mem::MaybeUninit;
use std::os::unix::fs::MetadataExt;

use fs_tree::MIN_TRACKED_BYTES;
use rustix::fs::{FallocateFlags, fallocate, inotify, major, minor, syncfs};
use volumes::{Checksums, FsType, Volumes};

use super::costs::{nodes_with_table, round};
use super::harness::{MIB, NAME, Nodes, describe, sync, write};
use crate::{Error, Session, replica};

/// Returns nodes whose target has a disk of its own.
fn nodes_with_disk() -> Nodes {
    let mut nodes = Nodes::new();
    nodes.b = Volumes::open(&nodes.disk(FsType::Ext4, 128 * MIB)).unwrap();
    nodes
}

async fn standby_session(nodes: &Nodes) -> Session {
    let mut session = nodes.session().await;
    session.keep_reserve(true).await.unwrap();
    session
}

#[tokio::test]
#[ignore = "needs root"]
async fn only_small_syncs_and_moves_use_the_space_of_the_workloads() {
    let nodes = nodes_with_disk();
    nodes.write("table", 0, 3 * MIB / 2);
    nodes.synced().await;
    let space = nodes.b.space().unwrap();
    let filler = File::create(nodes.b.dir().join("filler")).unwrap();
    fallocate(&filler, FallocateFlags::empty(), 0, space.available - space.total * 9 / 100).unwrap();
    nodes.write("log", 0, 10_000);
    sync(&mut standby_session(&nodes).await, 2).await.unwrap();
    let kept = describe(&nodes.source);
    // The journal does not fit, and then the growth.
    for file in ["table", "log"] {
        nodes.write(file, 0, if file == "table" { 3 * MIB / 2 } else { MIB + 20_000 });
        let error = sync(&mut standby_session(&nodes).await, 3).await.unwrap_err();
        assert!(matches!(&error, Error::NoSpace(text) if text.contains("free for the workloads")), "{error}");
        assert_eq!((nodes.instants().0, &describe(&nodes.copy())), (Some(2), &kept));
    }
    fs::remove_file(nodes.source.join("log")).unwrap();
    let mut session = standby_session(&nodes).await;
    session.keep_reserve(false).await.unwrap();
    sync(&mut session, 3).await.unwrap();
    assert_eq!(nodes.activate(), describe(&nodes.source));
}

/// Returns the bytes that have been written to the target's disk.
fn written_bytes(nodes: &Nodes) -> u64 {
    syncfs(File::open(nodes.b.dir()).unwrap()).unwrap();
    let device = nodes.b.dir().metadata().unwrap().dev();
    let stat =
        fs::read_to_string(format!("/sys/dev/block/{}:{}/stat", major(device), minor(device))).unwrap();
    stat.split_whitespace().nth(6).unwrap().parse::<u64>().unwrap() * 512
}

#[tokio::test]
#[ignore = "needs root"]
async fn small_syncs_share_the_update_of_their_checksums() {
    const SYNCS: u64 = 70;
    let nodes = nodes_with_disk();
    nodes.write("log", 0, 100);
    let mut session = nodes.synced().await;
    let before = written_bytes(&nodes);
    for line in 1..=SYNCS {
        nodes.write("log", line * 100, 100);
        sync(&mut session, 2).await.unwrap();
    }
    let bytes = (written_bytes(&nodes) - before) / SYNCS;
    assert!(bytes < 115_000, "{bytes} bytes per sync");
    let backlog = nodes.copy().with_file_name("backlog/passes").read_dir().unwrap().count();
    assert_eq!(backlog, 9, "the backlog was recorded once");
    // The second page has only ever been in small syncs.
    assert_eq!(replica::check(&nodes.b, NAME), Ok(None));
    write(&nodes.copy().join("log"), 7000, 8, 1).unwrap();
    assert_eq!(replica::check(&nodes.b, NAME).unwrap().unwrap().offset, 4096);
}

#[tokio::test]
#[ignore = "needs root"]
async fn backlog_never_yields_outdated_checksums() {
    for case in ["rename", "new session", "damaged backlog", "obsolete backlog"] {
        let nodes = Nodes::new();
        let dir = || nodes.b.replica(NAME).unwrap().unwrap().dir;
        nodes.write("log", 0, 100);
        let mut session = nodes.synced().await;
        nodes.write("log", 0, 200);
        sync(&mut session, 2).await.unwrap();
        assert!(!Checksums::exist(&dir()), "they lag behind");
        match case {
            "rename" => {
                fs::rename(nodes.source.join("log"), nodes.source.join("log.1")).unwrap();
                sync(&mut session, 3).await.unwrap();
                nodes.write("log", 0, 50);
                sync(&mut session, 4).await.unwrap();
            }
            "new session" => drop(nodes.synced().await),
            "damaged backlog" => write(&dir().join("backlog/passes/0000000000"), 100, 100, 1).unwrap(),
            _ => {
                write(&nodes.copy().join("log"), 0, 200, 1).unwrap();
                Checksums::open(&dir()).commit().unwrap();
            }
        }
        assert_eq!(replica::check(&nodes.b, NAME), Ok(None), "{case}");
        nodes.synced().await;
        assert!(Checksums::exist(&dir()) || Checksums::exist(&dir().join("backlog")), "{case}");
        assert_eq!(replica::check(&nodes.b, NAME), Ok(None), "{case}");
        write(&nodes.copy().join("log"), 0, 8, 2).unwrap();
        assert!(replica::check(&nodes.b, NAME).unwrap().is_some(), "{case}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn unchanged_files_take_turns_at_the_tracker() {
    const PHOTOS: usize = 1100;
    let nodes = nodes_with_table("ext4 -b 4096", 100);
    for number in 0..PHOTOS {
        File::create(nodes.source.join(number.to_string())).unwrap().set_len(MIN_TRACKED_BYTES).unwrap();
    }
    let mut session = nodes.session().await;
    round(&mut session).await;
    round(&mut session).await;
    let events = inotify::init(inotify::CreateFlags::NONBLOCK).unwrap();
    inotify::add_watch(&events, &nodes.source, inotify::WatchFlags::OPEN).unwrap();
    let mut all = BTreeSet::new();
    for _ in 0..2 {
        assert!(session.precopy().await.unwrap().is_unchanged);
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut reader = inotify::Reader::new(&events, &mut buffer);
        let mut opened = BTreeSet::new();
        while let Ok(event) = reader.next() {
            opened.extend(event.file_name().map(ToOwned::to_owned));
        }
        assert!(opened.len() < PHOTOS * 2 / 3, "{}", opened.len());
        all.append(&mut opened);
    }
    assert_eq!(all.len(), PHOTOS);
    for photo in ["7", "8", "9"] {
        nodes.write(photo, 0, 100);
    }
    round(&mut session).await;
    assert_eq!(nodes.activate(), describe(&nodes.source));
}
