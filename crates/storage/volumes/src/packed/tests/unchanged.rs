//! The comparison of a volume with its latest snapshot, on real file systems.

use fs_tree::cold_ranges;

use super::damage::{FIRST, damage, finding, make_scrub_due, with_distinct_blocks};
use super::*;
use crate::packed::unchanged::SCRUBBED;

fn is_unchanged(disk: &Disk, snapshot: &str) -> bool {
    disk.volumes.is_unchanged("live", snapshot, &|| true).unwrap()
}

fn take(disk: &Disk, name: &str, pods: &dyn Fn(bool)) {
    disk.volumes.copy_on_schedule(&disk.snapshot_spec(name), "live", &Pods(pods)).unwrap();
}

/// Takes a snapshot that shares nothing. Its files therefore settle, although they have just been written.
fn take_only(disk: &Disk, name: &str) {
    for (_, dir) in Vec::from_iter(disk.volumes.snapshots_of("live")) {
        fs::remove_dir_all(dir).unwrap();
    }
    take(disk, name, &|_| ());
}

#[test]
#[ignore = "needs root"]
fn every_kind_of_volume_is_unchanged_until_it_is_written() {
    let others = [("xfs", DIRECTORY), ("btrfs", DIRECTORY)];
    for (file_system, kind) in KINDS.map(|kind| ("ext4", kind)).into_iter().chain(others) {
        let disk = Disk::new(file_system, kind, 16);
        let table = disk.table();
        table.write_all_at(&vec![1; MIB as usize], 0).unwrap();
        take(&disk, "first", &|_| ());
        disk.contents("live");
        assert!(is_unchanged(&disk, "first"), "{file_system} {kind:?}");
        assert!(!is_unchanged(&disk, "missing"));
        table.write_all_at(b"only in the cache", PAGE).unwrap();
        assert!(!is_unchanged(&disk, "first"), "{file_system} {kind:?}");
    }
}

#[test]
#[ignore = "needs root"]
fn no_change_passes_for_unchanged() {
    for file_system in ["ext4", "xfs"] {
        let disk = Disk::new(file_system, DIRECTORY, 16);
        shell(&disk.data(), "mkdir dir; echo 1 > dir/file; ln dir/file name; ln -s one link");
        for script in [
            "touch -r dir/file ../time; echo 2 > dir/file; touch -r ../time dir/file",
            "chmod 700 dir",
            "touch -r . ../time; ln -sfn two link; touch -r ../time .",
            "touch -r . ../time; touch zzz; touch -r ../time .",
            "touch -r . ../time; rm zzz; touch -r ../time .",
        ] {
            take_only(&disk, "first");
            assert!(is_unchanged(&disk, "first"), "{file_system}: {script}");
            shell(&disk.data(), script);
            assert!(!is_unchanged(&disk, "first"), "{file_system}: {script}");
        }
        // The version of this file has not settled, so a later write could leave it the same.
        take(&disk, "busy", &|is_freezing| {
            if is_freezing {
                shell(&disk.data(), "echo 3 > dir/file");
            }
        });
        assert!(!is_unchanged(&disk, "busy"), "{file_system}");
    }
}

#[test]
#[ignore = "needs root"]
fn snapshot_is_not_reused_after_a_reboot_or_with_another_record() {
    let (mut disk, _) = with_distinct_blocks("ext4");
    let forked = disk.spec.version().fork(jiff::Timestamp::now());
    for (spec, expected) in [
        (VolumeSpec { lineage: forked, ..disk.spec.clone() }, false),
        (VolumeSpec { capacity_bytes: 9 * MIB, ..disk.spec.clone() }, false),
        (disk.spec.clone(), true),
    ] {
        crate::record::write(&disk.volumes.dir.join("live"), &spec).unwrap();
        assert_eq!(is_unchanged(&disk, "first"), expected, "{spec:?}");
    }
    disk.reboot();
    assert!(!is_unchanged(&disk, "first"));
}

#[test]
#[ignore = "needs root"]
fn scrub_continues_without_snapshots_and_leaves_its_findings_to_the_next() {
    let (disk, dir) = with_distinct_blocks("ext4");
    let compare = || disk.volumes.is_unchanged("live", "first", &|| true).inspect(|result| assert!(result));
    let read_bytes = || measure(compare)[0];
    make_scrub_due(&dir);
    assert!(read_bytes() >= 2 * MIB);
    assert!(read_bytes() < MIB, "the cursor has advanced");
    let make_due = || fs::remove_file(dir.join(SCRUBBED)).unwrap();

    make_due();
    damage(&dir, FIRST, &[(FIRST / 8) as u8 ^ 1]);
    assert!(!is_unchanged(&disk, "first"));
    disk.snapshot("second", &|_| ()).unwrap();
    assert_eq!(finding(&disk), Some((FIRST, true)));

    assert!(is_unchanged(&disk, "first"));
    make_due();
    disk.damage_block(&disk.table(), FIRST);
    assert!(!is_unchanged(&disk, "first"));
}

/// Returns the uncached parts of a table of which 3 Mi were cached, after the scrubs of a comparison and of a copy.
fn cold_ranges_after_scrubs() -> [Vec<std::ops::Range<u64>>; 2] {
    let disk = with_table("ext4", DIRECTORY);
    disk.snapshot("first", &|_| ()).unwrap();
    let dir = disk.volumes.dir.join("first");
    let table = OpenFile { file: disk.table(), path: "table".into(), size: TABLE_BYTES };
    let pool = OpenFile { file: File::open(dir.join(POOL)).unwrap(), path: POOL.into(), size: TABLE_BYTES };
    fs_tree::drop_cache(&table.file);
    rustix::fs::fadvise(&table.file, 0, None, rustix::fs::Advice::Random).unwrap();
    table.read_at(&mut vec![0; 3 * MIB as usize], 7 * MIB).unwrap();
    let compare = || assert!(is_unchanged(&disk, "first"));
    let copy = || drop(disk.snapshot("second", &|_| ()).unwrap());
    make_scrub_due(&dir);
    [&compare as &dyn Fn(), &copy].map(|scrub| {
        let _ = fs::remove_file(dir.join(SCRUBBED));
        let before = counter("io", "rchar:");
        scrub();
        assert!(counter("io", "rchar:") - before >= 2 * TABLE_BYTES);
        let cold: u64 = cold_ranges(&pool, 0..TABLE_BYTES).iter().map(|range| range.end - range.start).sum();
        assert!(cold > TABLE_BYTES - MIB, "{cold}");
        cold_ranges(&table, 0..TABLE_BYTES)
    })
}

#[test]
#[ignore = "needs root"]
fn scrubs_leave_the_page_cache_as_it_was() {
    let expected = [0..7 * MIB, 10 * MIB..TABLE_BYTES];
    let mut attempts = Vec::new();
    // The kernel may reclaim a page at any time, whereas a fault shows in every attempt.
    while attempts.last() != Some(&[expected.to_vec(), expected.to_vec()]) {
        assert!(attempts.len() < 4, "{attempts:?}");
        attempts.push(cold_ranges_after_scrubs());
    }
}
