//! Random changes to a tree, with abandoned captures, new sessions, and kills during a commit.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt, lchown, symlink};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use move_agent::change::Decoder;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::fs::{FallocateFlags, OFlags, XattrFlags, copy_file_range, fallocate, lremovexattr, lsetxattr};
use volumes::{FsType, Volumes};

use super::contract::{for_each_use, nodes_on};
use super::harness::{MIB, NAME, Nodes, describe, directory, sync, write};
use crate::replica::writer::Writer;
use crate::tree::FORMAT;

/// Makes one change. It fails if, for example, the path has the wrong type.
fn mutate(root: &Path, rng: &mut StdRng) -> io::Result<()> {
    const PATHS: [&str; 8] = ["a", "a.b", "b", "c", "a/a", "a/b", "b/a", "a/a/a"];
    let [path, other] = [(); 2].map(|()| root.join(PATHS[rng.random_range(0..PATHS.len())]));
    let [offset, length] = [(); 2].map(|()| [0, 1, 5000, 8192, 20_000, 300_000][rng.random_range(0..6)]);
    let open = || File::options().write(true).open(&path);
    match rng.random_range(0..17) {
        0 | 1 => fs::create_dir_all(&path),
        2 | 3 => fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)),
        4 => fs::rename(other, &path),
        5 | 6 => fs::hard_link(other, &path),
        7 => symlink(if offset < length { "a" } else { "b" }, &path),
        8 | 9 => open()?.set_len(length),
        10 => Ok(fallocate(open()?, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, length)?),
        11 => lchown(&path, Some(rng.random_range(0..3)), None),
        12 => fs::set_permissions(&path, Permissions::from_mode(rng.random_range(0..0o10000))),
        13 => Ok(lremovexattr(&path, "user.a")
            .or_else(|_| lsetxattr(&path, "user.a", b"1", XattrFlags::empty()))?),
        _ => write(&path, offset, length, rng.random_range(0..2)),
    }
}

/// Makes one change to a file that is large enough to be tracked, or to another entry.
fn mutate_tracked(root: &Path, rng: &mut StdRng) -> io::Result<()> {
    let [path, other] = [(); 2].map(|()| root.join(["c", "x", "y", "z"][rng.random_range(0..4)]));
    let mut offset = rng.random_range(0..200_u64) * 4096;
    let length = rng.random_range(1..24_u64) * 4096;
    let open =
        |flags: OFlags| File::options().write(true).custom_flags(flags.bits().cast_signed()).open(&path);
    let modes = [
        FallocateFlags::empty(),
        FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
        FallocateFlags::ZERO_RANGE,
        FallocateFlags::COLLAPSE_RANGE,
        FallocateFlags::INSERT_RANGE,
    ];
    match rng.random_range(0..24) {
        mode @ 0..5 => Ok(fallocate(open(OFlags::empty())?, modes[mode], offset, length)?),
        5 => open(OFlags::empty())?.set_len(offset + rng.random_range(0..length)),
        6 => open(OFlags::empty())?.sync_data(),
        7 => fs::rename(other, &path),
        // XFS shares the blocks.
        8 => Ok(copy_file_range(
            File::open(other)?,
            None,
            open(OFlags::empty())?,
            Some(&mut offset),
            length as usize,
        )
        .map(drop)?),
        9..12 => {
            let buffer = vec![rng.random::<u8>(); length as usize + 4096];
            open(OFlags::DIRECT)?
                .write_all_at(&buffer[buffer.as_ptr().align_offset(4096)..][..length as usize], offset)
        }
        12..16 => mutate(root, rng),
        _ => write(&path, offset + rng.random_range(0..4096), rng.random_range(0..length), rng.random()),
    }
}

fn mutate_often(root: &Path, seed: u64, count: usize) {
    let mut rng = StdRng::seed_from_u64(seed);
    (0..count).for_each(|_| drop(mutate_tracked(root, &mut rng)));
}

fn seeds(default: u64) -> std::ops::Range<u64> {
    0..std::env::var("STEAD_SEEDS").map_or(default, |seeds| seeds.parse().unwrap())
}

fn assert_same_bytes(copy: &Path, source: &Path) {
    let expected = describe(source);
    for name in expected.keys().filter(|name| source.join(name).is_file()) {
        assert!(
            fs::read(copy.join(name)).unwrap() == fs::read(source.join(name)).unwrap(),
            "{name:?} differs"
        );
    }
    assert_eq!(describe(copy), expected);
}

/// Leaves a prepared replica as a kill does after the commit point and `steps` records.
fn kill_during_commit(nodes: &Nodes, mut steps: u32) {
    let replica = nodes.b.replica(NAME).unwrap().unwrap();
    let path = replica.dir.join("replica.json");
    let mut state: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    state["capturedAt"] = state["preparedAt"].take();
    state["isReplaying"] = true.into();
    fs::write(path, state.to_string()).unwrap();
    for path in (0_u32..).map(|number| replica.dir.join(format!("journal/{number:010}"))) {
        let Ok(pass) = fs::read(&path) else { return };
        let mut writer = Writer::open(&replica).unwrap();
        let mut decoder = Decoder::new(FORMAT);
        let mut records = &*pass;
        while !records.is_empty() && steps > 0 {
            writer.apply(&decoder.decode(&mut records).unwrap()).unwrap();
            steps -= 1;
        }
        if steps == 0 {
            return;
        }
        writer.finish().unwrap();
        fs::remove_file(path).unwrap();
    }
}

/// Returns nodes whose replica has its own file system, so that a sync does not wait for other tests.
fn nodes() -> Nodes {
    let mut nodes = Nodes::new();
    nodes.b = Volumes::open(&nodes.disk(FsType::Ext4, 64 * MIB)).unwrap();
    nodes
}

#[tokio::test]
#[ignore = "needs root"]
async fn replica_always_holds_the_last_committed_instant() {
    for seed in seeds(2) {
        let nodes = nodes();
        let mut rng = StdRng::seed_from_u64(seed);
        let mut session = nodes.synced().await;
        let mut expected = describe(&nodes.source);
        for round in 2..80 {
            for _ in 0..rng.random_range(1..4) {
                (0..rng.random_range(0..16)).for_each(|_| drop(mutate(&nodes.source, &mut rng)));
                session.capture().await.unwrap();
            }
            let captured = describe(&nodes.source);
            let _ = mutate(&nodes.source, &mut rng);
            session
                .prepare(round)
                .await
                .unwrap_or_else(|error| panic!("seed {seed}, round {round}: {error}"));
            match rng.random_range(0..6) {
                0 => {}
                1 => session = nodes.session().await,
                2 | 3 => {
                    kill_during_commit(&nodes, rng.random_range(0..30));
                    session = nodes.session().await;
                    expected = captured;
                }
                _ => {
                    assert_eq!(session.commit().await, Ok(()), "seed {seed}, round {round}");
                    expected = captured;
                }
            }
            assert_eq!(describe(&nodes.copy()), expected, "seed {seed}, round {round}");
        }
        nodes.write("last", 0, 100);
        session.capture().await.unwrap();
        session.prepare(80).await.unwrap();
        kill_during_commit(&nodes, 2);
        assert_eq!(nodes.activate(), describe(&nodes.source), "seed {seed}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn precopy_tolerates_a_concurrent_writer() {
    let nodes = nodes();
    let mut session = nodes.session().await;
    for round in 0..5_u8 {
        let stop = std::sync::Arc::new(AtomicBool::new(false));
        let root = nodes.source.clone();
        let stopped = stop.clone();
        let mut rng = StdRng::seed_from_u64(round.into());
        let writer = std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                let _ = mutate(&root, &mut rng);
            }
        });
        let passes = [session.precopy().await, session.precopy().await];
        stop.store(true, Ordering::Relaxed);
        writer.join().unwrap();
        assert!(passes.iter().all(Result::is_ok), "{passes:?}");
        sync(&mut session, round.into()).await.unwrap();
        assert_eq!(describe(&nodes.copy()), describe(&nodes.source));
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn each_tracked_sync_equals_its_source() {
    for (file_system, seed) in seeds(1).flat_map(|seed| [("ext4 -b 4096", seed), ("xfs", seed)]) {
        let mut nodes = nodes_on(file_system);
        let mut rng = StdRng::seed_from_u64(seed);
        nodes.spec = directory();
        let mut session = nodes.session().await;
        for round in 0..30 {
            println!("{file_system}, seed {seed}, round {round}");
            mutate_often(&nodes.source, rng.random(), 8);
            if rng.random_ratio(1, 4) {
                let root = nodes.source.clone();
                let seed = rng.random();
                let writer = std::thread::spawn(move || mutate_often(&root, seed, 30));
                session.precopy().await.unwrap();
                writer.join().unwrap();
            }
            if rng.random_ratio(1, 4) {
                session = nodes.session().await;
            }
            sync(&mut session, round).await.unwrap();
            assert_same_bytes(&nodes.copy(), &nodes.source);
        }
        assert_eq!(nodes.a.tracking_status(&nodes.source).method, volumes::TrackingMethod::WriteTracking);
    }
}

#[test]
#[ignore = "needs root"]
fn nightly_every_use_copies_random_changes_to_tracked_files() {
    for seed in seeds(2) {
        println!("seed {seed}");
        for_each_use(&["ext4 -b 4096", "xfs"], |copy, nodes| {
            mutate_often(&nodes.source, seed, 60);
            let copied = copy(nodes, &|| mutate_often(&nodes.source, !seed, 25));
            assert_same_bytes(&copied.unwrap(), &nodes.source);
        });
    }
}
