//! The bytes that syncs read and send with write tracking.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use fs_tree::Root;
use rustix::fs::{Advice, fadvise, major, minor};
use volumes::{FsType, TrackingMethod, Untracked, Volumes};

use super::contract::nodes_on;
use super::harness::{MIB, NAME, Nodes, describe, directory, image, sync, write};
use crate::{Pass, Session};

const PAGE: u64 = 8192;

pub(super) fn nodes_with_table(file_system: &str, size: u64) -> Nodes {
    let mut nodes = nodes_on(file_system);
    nodes.spec = directory();
    nodes.write("table", 0, size);
    nodes
}

/// Syncs as a standby does. Returns the number of bytes sent.
pub(super) async fn round(session: &mut Session) -> u64 {
    let pass = session.precopy().await.unwrap();
    if pass.is_unchanged { 0 } else { pass.sent_bytes + sync(session, 1).await.unwrap() }
}

pub(super) fn evict(path: &Path) {
    let file = File::open(path).unwrap();
    file.sync_all().unwrap();
    fadvise(&file, 0, None, Advice::DontNeed).unwrap();
}

/// Returns the bytes that both nodes read from their disk in a round that starts without a cache, and the bytes sent.
async fn cold_round(nodes: &Nodes, session: &mut Session) -> (u64, u64) {
    for data in [&nodes.source, &nodes.copy()] {
        data.read_dir().unwrap().for_each(|file| evict(&file.unwrap().path()));
    }
    let device = nodes.source.metadata().unwrap().dev();
    let read_bytes = || {
        let stat =
            fs::read_to_string(format!("/sys/dev/block/{}:{}/stat", major(device), minor(device))).unwrap();
        stat.split_whitespace().nth(2).unwrap().parse::<u64>().unwrap() * 512
    };
    let before = read_bytes();
    let sent = round(session).await;
    (read_bytes() - before, sent)
}

fn invalidate_marks(nodes: &Nodes) {
    let root = Root::open(&nodes.source).unwrap();
    let file = root.open_file(root.scan(false).unwrap().files().next().unwrap()).unwrap();
    nodes.a.tracker(&nodes.source).report_missed_write(&file, 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn sync_costs_the_changed_pages_in_any_session() {
    for file_system in ["ext4 -b 4096", "xfs"] {
        let nodes = nodes_with_table(file_system, 20 * MIB);
        (0..10).for_each(|number| nodes.write(&format!("small-{number}"), 0, 200_000));
        // This enlarges the blocks of fingerprints to four pages.
        File::create(nodes.source.join("sparse")).unwrap().set_len(17 << 30).unwrap();
        let mut session = nodes.session().await;
        round(&mut session).await;
        for is_new_session in [false, true, false] {
            (0..40).for_each(|page| nodes.write("table", page * 61 * PAGE, PAGE));
            if is_new_session {
                session = nodes.session().await;
            }
            let (read, sent) = cold_round(&nodes, &mut session).await;
            assert!([read, sent].iter().all(|bytes| (40..80).contains(&(bytes / PAGE))), "{read} {sent}");
        }
        fs::remove_file(nodes.source.join("sparse")).unwrap();
        fs::rename(nodes.source.join("table"), nodes.source.join("renamed")).unwrap();
        let (read, sent) = cold_round(&nodes, &mut nodes.session().await).await;
        assert!(read < 10 * PAGE && sent < PAGE, "{read} {sent}");
        assert_eq!(nodes.activate(), describe(&nodes.source));
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn untracked_file_is_cloned_in_the_freeze_and_read_afterwards() {
    let nodes = nodes_with_table("xfs", 33 * MIB);
    // Tracking cannot start without a directory for its pins.
    nodes.a.persist_tracking(&nodes.source.join("table/run"));
    let mut session = nodes.session().await;
    round(&mut session).await;
    nodes.write("table", MIB, PAGE);
    let read_bytes = || {
        fs::read_to_string("/proc/self/io")
            .unwrap()
            .split_whitespace()
            .nth(1)
            .unwrap()
            .parse::<u64>()
            .unwrap()
    };
    let before = read_bytes();
    session.capture().await.unwrap();
    assert!(read_bytes() - before < MIB);
    assert_ne!(nodes.a.tracking_status(&nodes.source).method, TrackingMethod::WriteTracking);
    nodes.write("table", 34 * MIB, PAGE);
    session.capture().await.unwrap();
    let captured = describe(&nodes.source);
    nodes.write("table", MIB, MIB);
    session.prepare(2).await.unwrap();
    session.commit().await.unwrap();
    assert_eq!(nodes.activate(), captured);
}

#[tokio::test]
#[ignore = "needs root"]
async fn new_session_of_a_block_volume_reads_the_changed_pages() {
    let mut nodes = Nodes::with(&directory(), image(None));
    nodes.a = Volumes::open(&nodes.disk(FsType::Xfs, 320 * MIB)).unwrap();
    nodes.source = nodes.a.provision(&image(None)).unwrap();
    let device = nodes.a.device(NAME).unwrap();
    write(&device, 0, 4 * MIB, 1).unwrap();
    nodes.synced().await;
    write(&device, MIB, PAGE, 2).unwrap();
    let mut session = nodes.session().await;
    assert!(round(&mut session).await < 3 * PAGE);
    assert_eq!(session.progress().total_bytes(), PAGE, "{:?}", nodes.a.tracking_status(&nodes.source));
    assert!(fs::read(nodes.copy()).unwrap() == fs::read(device).unwrap());
}

#[tokio::test]
#[ignore = "needs root"]
async fn interrupted_first_copy_does_not_read_the_copied_part_again() {
    let nodes = nodes_with_table("ext4 -b 4096", 40 * MIB);
    nodes.write("first", 0, 8 * MIB);
    *nodes.cut_after.lock().unwrap() = Some(44 * MIB);
    assert!(nodes.session().await.precopy().await.is_err());
    nodes.write("table", MIB, PAGE);
    let (read, sent) = cold_round(&nodes, &mut nodes.session().await).await;
    assert!(read < 14 * MIB && sent < 9 * MIB, "{read} {sent}");
    assert_eq!(nodes.activate(), describe(&nodes.source));
}

#[tokio::test]
#[ignore = "needs root"]
async fn doubtful_file_is_compared_outside_the_freeze_and_only_once() {
    let nodes = nodes_with_table("ext4 -b 4096", 17 * MIB);
    let mut session = nodes.synced().await;
    // The second session lacks the fingerprints, and has an uncommitted change when it requests them.
    for _ in 0..2 {
        nodes.write("table", 0, PAGE);
        session.precopy().await.unwrap();
        invalidate_marks(&nodes);
        assert_eq!(session.try_capture().await, Ok(false));
        assert!(session.precopy().await.unwrap().sent_bytes < 2 * PAGE);
        assert_eq!(session.try_capture().await, Ok(true));
        sync(&mut session, 2).await.unwrap();
        session = nodes.session().await;
    }
    // An idle volume keeps its new marks without a commit.
    invalidate_marks(&nodes);
    assert_eq!(session.precopy().await, Ok(Pass { sent_bytes: 0, is_unchanged: true }));
    assert!(cold_round(&nodes, &mut nodes.session().await).await.0 < MIB);
    assert_eq!((nodes.instants(), nodes.activate()), ((Some(2), None), describe(&nodes.source)));
}

#[tokio::test]
#[ignore = "needs root"]
async fn origins_are_not_trusted_after_another_writer_or_damage() {
    let nodes = nodes_with_table("ext4 -b 4096", 2 * MIB);
    nodes.write("small", 0, 100);
    round(&mut nodes.session().await).await;
    let log = nodes.copy().with_file_name("origins");
    for case in ["log", "writer"] {
        let mut session = nodes.session().await;
        match case {
            "log" => write(&log, 20, 1000, 1).unwrap(),
            _ => write(&nodes.copy().join("table"), 0, 8, 1).unwrap(),
        }
        for _ in 0..2 {
            nodes.write("table", MIB, PAGE);
            assert!(round(&mut session).await < 3 * PAGE, "{case}");
        }
        // Settling lets the clock tick, so that the next write to the copy changes its version.
        nodes.write("small", 0, 100);
        round(&mut session).await;
        assert_eq!((describe(&nodes.copy()), log.exists()), (describe(&nodes.source), true));
    }
}

#[test]
#[ignore = "needs root"]
fn file_system_that_cannot_wait_for_direct_writes_is_reported_as_untracked() {
    let method = |file_system| TrackingMethod::for_path(&nodes_on(file_system).source);
    assert_eq!(method("xfs"), TrackingMethod::WriteTracking);
    assert!(matches!(method("xfs -m reflink=0"), TrackingMethod::FullScan(Untracked::DirectWrites(_))));
}
