//! Damage to a snapshot or to the volume, on real file systems.

use storage_plan::change_tracking::Damage;

use super::*;
use crate::BadRange;

const BLOCK: u64 = 4096;
/// The offsets of two blocks of the table.
pub(super) const FIRST: u64 = 16 * BLOCK;
const SECOND: u64 = 200 * BLOCK;

/// Returns a volume whose blocks all differ, and the directory of its snapshot `first`.
pub(super) fn with_distinct_blocks(file_system: &str) -> (Disk, PathBuf) {
    let disk = Disk::new(file_system, DIRECTORY, 8);
    let data: Vec<u8> = (0..MIB / 8).flat_map(u64::to_le_bytes).collect();
    disk.table().write_all_at(&data, 0).unwrap();
    disk.snapshot("first", &|_| ()).unwrap();
    let dir = disk.volumes.dir.join("first");
    (disk, dir)
}

/// Overwrites a part of the snapshot's copy of the table.
pub(super) fn damage(snapshot: &Path, offset: u64, bytes: &[u8]) {
    let path = snapshot.join(if is_packed(snapshot) { POOL } else { "data/table" });
    let file = File::options().write(true).open(&path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    let stored = fs::read(path).unwrap();
    let block =
        stored.chunks(BLOCK as usize).position(|block| block.starts_with(&(offset / 8).to_le_bytes()));
    file.write_all_at(bytes, block.unwrap() as u64 * BLOCK).unwrap();
    file.set_modified(modified).unwrap();
}

pub(super) fn finding(disk: &Disk) -> Option<(u64, bool)> {
    let Damage { copy, file, offset, is_repaired } = disk.volumes.findings().damage("live")?;
    assert_eq!([copy, file], ["first", "table"]);
    Some((offset, is_repaired))
}

fn roll_back(disk: &Disk, snapshot: &str) -> Result<(), VolumeError> {
    disk.step(STAGED, ReplaceStep::StageSnapshot(snapshot.into()))?;
    disk.commit(STAGED, "1")
}

pub(super) fn make_scrub_due(snapshot: &Path) {
    let mut map = Map::read(&snapshot.join(MAP)).unwrap();
    map.scrubbed_at -= fs_tree::scrub::PERIOD_SECONDS;
    map.write(&snapshot.join(MAP)).unwrap();
}

#[test]
#[ignore = "needs root"]
fn rollback_to_a_damaged_snapshot_changes_nothing_and_the_rest_can_be_salvaged() {
    for (file_system, is_space_low) in [("ext4", false), ("ext4", true), ("xfs", false)] {
        let (disk, dir) = with_distinct_blocks(file_system);
        let mut expected = fs::read(disk.data().join("table")).unwrap();
        [FIRST, SECOND].into_iter().for_each(|offset| damage(&dir, offset, &[0; BLOCK as usize]));
        disk.table().write_all_at(b"newest", SECOND).unwrap();
        let live = disk.contents("live");
        if is_space_low {
            disk.leave_free(MIB / 2);
        }
        let error = roll_back(&disk, "first").unwrap_err();
        let message = format!("first is damaged at byte {SECOND} of the file table");
        assert!(matches!(error, VolumeError::Damaged(_)) && error.to_string().contains(&message), "{error}");
        disk.commit(STAGED, "1").unwrap_err();
        assert_eq!((disk.contents("live"), finding(&disk)), (live, Some((SECOND, false))));

        let out = disk.dir.path().join("out");
        assert!(matches!(extract(&dir, &out, OnDamage::Fail), Err(VolumeError::Damaged(_))));
        assert!(!out.exists());
        let bad_ranges = extract(&dir, &out, OnDamage::Salvage).unwrap();
        assert_eq!(bad_ranges, [BadRange::Bytes("table".into(), SECOND..SECOND + BLOCK)]);
        expected[SECOND as usize..][..BLOCK as usize].fill(0);
        assert!(fs::read(out.join("table")).unwrap() == expected);
    }
}

#[test]
#[ignore = "needs root"]
fn flipped_bit_is_repaired_from_the_volume_and_reported() {
    for (file_system, reader) in
        [("ext4", "extract"), ("ext4", "rollback"), ("ext4", "scrub"), ("xfs", "rollback")]
    {
        let (disk, dir) = with_distinct_blocks(file_system);
        let expected = disk.contents("live");
        damage(&dir, FIRST, &[(FIRST / 8) as u8 ^ 1]);
        match reader {
            "extract" => assert_eq!(extract(&dir, &disk.dir.path().join("out"), OnDamage::Fail).unwrap(), []),
            "rollback" => roll_back(&disk, "first").unwrap(),
            _ => {
                make_scrub_due(&dir);
                disk.snapshot("second", &|_| ()).unwrap();
            }
        }
        assert_eq!(finding(&disk), Some((FIRST, true)), "{reader}");
        assert_eq!(disk.contents("live"), expected);
        assert_eq!(disk.volumes.tracking_status(&disk.data()).missed_write, None);
        disk.table().write_all_at(b"no source for another repair", FIRST).unwrap();
        assert_eq!(disk.contents("first"), expected, "{reader}");
    }
}

#[test]
#[ignore = "needs root"]
fn lost_blocks_and_a_damaged_list_of_files_are_detected() {
    for (file_system, script) in [
        ("ext4", "fallocate -p -o 64K -l 64K blocks"),
        ("ext4", "truncate -s 64K blocks"),
        ("ext4", "printf X | dd of=map bs=1 seek=12 conv=notrunc"),
        ("xfs", "fallocate -p -o 64K -l 64K data/table"),
        ("xfs", "truncate -s 64K data/table"),
        ("xfs", "rm data/table"),
    ] {
        let (disk, dir) = with_distinct_blocks(file_system);
        disk.table().write_all_at(&vec![2; MIB as usize], 0).unwrap();
        let live = disk.contents("live");
        shell(&dir, script);
        let error = roll_back(&disk, "first").unwrap_err();
        assert!(matches!(error, VolumeError::Damaged(_)), "{script}: {error}");
        assert_eq!(disk.contents("live"), live, "{script}");
    }
}

#[test]
#[ignore = "needs root"]
fn readers_skip_holes_but_not_blocks_that_were_lost() {
    for (file_system, stored) in [("ext4", "blocks"), ("xfs", "data/index")] {
        let disk = Disk::new(file_system, DIRECTORY, 8);
        let index = File::create(disk.data().join("index")).unwrap();
        index.write_all_at(&[7; BLOCK as usize], SECOND).unwrap();
        index.set_len(10 * MIB).unwrap();
        disk.snapshot("first", &|_| ()).unwrap();
        shell(&disk.volumes.dir.join("first"), &format!("fallocate -p -o {SECOND} -l {BLOCK} {stored}"));
        let mut ranges = Vec::new();
        let snapshot = disk.volumes.open_snapshot("first").unwrap().unwrap();
        let visited = snapshot.for_each(&mut |entry, file| {
            if entry.path == b"index" {
                ranges = file.unwrap().data_ranges()?;
            }
            Ok(())
        });
        visited.unwrap();
        let bounds: Vec<_> = ranges.iter().flat_map(|range| [range.start, range.end]).collect();
        assert_eq!(bounds, [SECOND, SECOND + BLOCK], "{file_system}");
    }
}

#[test]
#[ignore = "needs root"]
fn rollback_replaces_a_block_that_is_damaged_below_the_file_system() {
    for is_space_low in [false, true] {
        let (disk, _) = with_distinct_blocks("ext4");
        let expected = disk.contents("live");
        disk.damage_block(&disk.table(), FIRST);
        assert_ne!(disk.contents("live"), expected);
        if is_space_low {
            disk.leave_free(MIB / 2);
        }
        roll_back(&disk, "first").unwrap();
        assert_eq!(disk.contents("live"), expected);
    }
}

#[test]
#[ignore = "needs root"]
fn scrub_keeps_both_versions_if_the_volume_differs_from_an_intact_snapshot() {
    let (disk, dir) = with_distinct_blocks("ext4");
    let before = disk.contents("live");
    disk.damage_block(&disk.table(), FIRST);
    let after = disk.contents("live");
    make_scrub_due(&dir);
    disk.snapshot("second", &|_| ()).unwrap();
    assert_eq!(["first", "second", "live"].map(|name| disk.contents(name)), [before, after.clone(), after]);
    let missed = disk.volumes.tracking_status(&disk.data()).missed_write;
    assert_eq!((missed.map(|missed| missed.offset), finding(&disk)), (Some(FIRST), None));
    for name in ["first", "second"] {
        disk.volumes.delete(name, std::time::UNIX_EPOCH).unwrap();
    }
    disk.empty_trash();
    assert_eq!(Vec::from_iter(disk.volumes.trash().unwrap().into_iter().map(|entry| entry.name)), ["first"]);
}
