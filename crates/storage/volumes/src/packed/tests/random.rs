//! Seeded sequences of changes, snapshots, clones, deletions, rollbacks and power failures.

use std::cell::RefCell;
use std::fs;
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use rand::prelude::*;
use rustix::fs::{major, minor};

use super::backups::Backup;
use super::disk::{Contents, DIRECTORY, Disk, KINDS, Kind, MIB, Pods};
use crate::{ReplaceStep, VolumeError, VolumeSpec};

fn check_sequence(file_system: &str, kind: Kind, seed: u64, steps: usize) {
    let mut disk = Disk::new(file_system, kind, if kind.1.is_some() { 32 } else { 4 });
    let random = RefCell::new(StdRng::seed_from_u64(seed));
    let mut copies = Vec::<(String, Contents)>::new();
    let pick = |count: usize| random.borrow_mut().random_range(0..count);
    for step in 0..steps {
        let operation = if copies.is_empty() { 9 } else { pick(10) };
        println!("{kind:?} on {file_system}, seed {seed}, step {step}: operation {operation}");
        let change = |is_running: bool| {
            if is_running {
                disk.change(&mut random.borrow_mut());
            }
        };
        change(true);
        match operation {
            0 => disk.reboot(),
            1 | 2 => disk.step(&copies.remove(pick(copies.len())).0, ReplaceStep::Purge).unwrap(),
            3 => {
                disk.volumes
                    .copy(&VolumeSpec { name: "clone".into(), ..disk.spec.clone() }, "live", &Pods(&change))
                    .unwrap();
                assert_eq!(disk.contents("clone"), disk.contents("live"));
                disk.step("clone", ReplaceStep::Purge).unwrap();
            }
            4..=6 => {
                let (snapshot, mut expected) = copies[pick(copies.len())].clone();
                let staged = format!("live.replaced-{step}");
                // This makes the staging of the snapshot a repetition.
                if step % 2 == 1 {
                    let backup = Backup::of(&*disk.volumes.open_snapshot(&snapshot).unwrap().unwrap());
                    backup.stage(&disk, &staged).unwrap();
                }
                for stage in [ReplaceStep::StageSnapshot(snapshot), ReplaceStep::StageTrashed]
                    .into_iter()
                    .take(1 + pick(2))
                {
                    disk.step(&staged, stage.clone()).unwrap();
                    change(true);
                    let replaced = disk.contents("live");
                    disk.commit(&staged, &format!("{step} {stage:?}")).unwrap();
                    assert_eq!(disk.contents("live"), std::mem::replace(&mut expected, replaced));
                    disk.volumes.free_unused_blocks();
                }
                disk.volumes.undelete(&staged).unwrap();
                assert_eq!(disk.contents(&staged), expected);
                disk.step(&staged, ReplaceStep::Purge).unwrap();
            }
            _ => {
                disk.snapshot(&format!("snap-{step}"), &change).unwrap();
                copies.push((format!("snap-{step}"), disk.contents("live")));
            }
        }
        copies.iter().for_each(|(name, expected)| assert_eq!(disk.contents(name), *expected, "{name}"));
    }
    disk.step("live", ReplaceStep::Purge).unwrap();
    copies.iter().for_each(|(name, expected)| assert_eq!(disk.contents(name), *expected, "{name}"));
}

fn check_sequences(first_seed: u64, steps: usize) {
    std::thread::scope(|scope| {
        let all = KINDS.into_iter().flat_map(|kind| [("ext4", kind), ("xfs", kind)]);
        for ((file_system, kind), seed) in all.zip(first_seed..) {
            scope.spawn(move || check_sequence(file_system, kind, seed, steps));
        }
    });
}

#[test]
#[ignore = "needs root"]
fn copies_equal_their_source_after_random_operations() {
    check_sequences(0, 2);
}

#[test]
#[ignore = "needs root"]
fn full_size_copies_equal_their_source_after_random_operations() {
    check_sequences(0, 10);
}

#[test]
#[ignore = "needs root"]
fn nightly_copies_equal_their_source_after_many_random_operations() {
    check_sequences(100, 60);
}

/// Runs `work`, and drops all that is not on the disk soon after this many flushes. Returns whether it was interrupted.
fn cut_power(disk: &Disk, flushes: u64, work: impl FnOnce() -> Result<(), VolumeError>) -> bool {
    let dir = &disk.volumes.dir;
    let is_done = AtomicBool::new(false);
    let device = dir.metadata().unwrap().dev();
    let count = || -> u64 {
        let stat = fs::read_to_string(format!("/sys/dev/block/{}:{}/stat", major(device), minor(device)));
        stat.unwrap().split_whitespace().nth(15).unwrap().parse().unwrap()
    };
    let mut tool = Command::new("xfs_io")
        .arg("-x")
        .arg(dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let last = count() + flushes;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while count() < last && !is_done.load(Ordering::Relaxed) {
                std::thread::park_timeout(std::time::Duration::from_micros(200));
            }
            tool.stdin.take().unwrap().write_all(b"shutdown\n").unwrap();
            assert!(tool.wait().unwrap().success());
        });
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        println!("after {flushes} flushes: {result:?}");
        result.is_err()
    })
}

fn check_power_failure(flushes: u64, is_space_low: bool) -> bool {
    const STAGED: &str = "live.replaced-1";
    let mut disk = Disk::new("ext4", DIRECTORY, 4);
    let mut random = StdRng::seed_from_u64(flushes);
    fs::write(disk.data().join("unchanged"), vec![4; 16 * MIB as usize]).unwrap();
    let [_, old, new] = [(1, "deleted"), (2, "old"), (3, "")].map(|(byte, snapshot)| {
        disk.table().write_all_at(&vec![byte; (MIB >> byte) as usize], 0).unwrap();
        disk.change(&mut random);
        if !snapshot.is_empty() {
            disk.snapshot(snapshot, &|_| ()).unwrap();
        }
        disk.contents("live")
    });
    let backup =
        flushes.is_multiple_of(2).then(|| Backup::of(&*disk.volumes.open_snapshot("old").unwrap().unwrap()));
    if is_space_low {
        disk.leave_free(12 * MIB);
    }
    disk.volumes.sync("live").unwrap();
    // Like the leader, this repeats the step that was not acknowledged.
    let mut done = 0;
    let mut work = |disk: &Disk| {
        while done < 4 {
            match done {
                0 => disk.snapshot("new", &|_| ()).map(drop),
                1 => disk.step("deleted", ReplaceStep::Purge),
                2 => match &backup {
                    Some(backup) => backup.stage(disk, STAGED)?.map(drop).ok_or(VolumeError::Cancelled),
                    None => disk.step(STAGED, ReplaceStep::StageSnapshot("old".into())),
                },
                _ => disk.commit(STAGED, "1"),
            }?;
            done += 1;
        }
        Ok(())
    };
    let is_interrupted = cut_power(&disk, flushes, || work(&disk));
    disk.reboot();
    disk.volumes.free_unused_blocks();
    if random.random() {
        assert!([&old, &new].contains(&&disk.contents("live")));
    }
    work(&disk).unwrap();
    disk.leave_free(100 * MIB);
    disk.volumes.undelete(STAGED).unwrap();
    for (name, expected) in [("old", &old), ("new", &new), ("live", &old), (STAGED, &new)] {
        assert_eq!(disk.contents(name), *expected, "{name}");
    }
    is_interrupted
}

#[test]
#[ignore = "needs root"]
fn nightly_power_failure_at_any_step_damages_no_copy() {
    for is_space_low in [false, true] {
        let interrupted = (1..).step_by(3).take_while(|flushes| check_power_failure(*flushes, is_space_low));
        assert!(interrupted.count() >= 10);
    }
}
