//! A volume and its two snapshots as release 0.3.0 stored them, without checksums.

use super::*;

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/snapshots-36b7aa2b.tar.gz");

fn with_old_snapshots() -> Disk {
    let disk = Disk::new("ext4", DIRECTORY, 64);
    let script = format!(
        "rm -r live; tar -xzf '{ARCHIVE}'; mv pvc-* live; mv snapshot-1c* first; mv snapshot-04* second
        for name in live first second; do
            sed -i -e 's/pvc-[0-9a-f-]*/live/' -e \"s/snapshot-[0-9a-f-]*/$name/\" $name/volume.json
        done"
    );
    shell(&disk.volumes.dir, &script);
    let scratch = disk.dir.path().join("second");
    extract(&disk.volumes.dir.join("second"), &scratch, OnDamage::Fail).unwrap();
    disk.volumes.migrate();
    // The archive omits the volume's largest file, and its checksums are for later content.
    fs::copy(scratch.join("big"), disk.data().join("big")).unwrap();
    shell(&disk.data(), "md5sum big v > sums");
    disk
}

fn roll_back(disk: &Disk, snapshot: &str) -> String {
    let staged = format!("live.replaced-{snapshot}");
    disk.step(&staged, ReplaceStep::StageSnapshot(snapshot.into())).unwrap();
    disk.commit(&staged, snapshot).unwrap();
    shell(&disk.data(), "md5sum --check sums");
    fs::read_to_string(disk.data().join("v")).unwrap()
}

#[test]
#[ignore = "needs root"]
fn old_snapshots_are_rolled_back_to_and_share_their_blocks_with_new_ones() {
    for is_space_low in [false, true] {
        let disk = with_old_snapshots();
        if is_space_low {
            disk.leave_free(MIB / 2);
            assert_eq!(roll_back(&disk, "first"), "first\n");
        }
        let expected = fs::read_to_string(disk.data().join("v")).unwrap();
        let pool = disk.snapshot("third", &|_| ()).unwrap().join(POOL).metadata().unwrap();
        assert!(pool.nlink() >= 3 && pool.size() < 700_000, "{pool:?}");
        for (snapshot, expected) in [("second", "second\n"), ("third", &expected)] {
            assert_eq!(roll_back(&disk, snapshot), expected);
        }
    }
}

#[test]
#[ignore = "needs root"]
fn first_new_snapshot_inherits_no_damage_and_has_checksums_for_the_shared_blocks() {
    let disk = with_old_snapshots();
    let damage = |offset| {
        let pool = File::options().write(true).open(disk.volumes.dir.join("first").join(POOL));
        pool.unwrap().write_all_at(b"rotten", offset).unwrap();
    };
    damage(100_000);
    disk.snapshot("third", &|_| ()).unwrap();
    assert_eq!(disk.contents("third"), disk.contents("live"));
    damage(200_000);
    fs::remove_file(disk.data().join("big")).unwrap();
    let extracted = extract(&disk.volumes.dir.join("third"), &disk.dir.path().join("out"), OnDamage::Fail);
    assert!(matches!(extracted, Err(VolumeError::Damaged(_))), "{extracted:?}");
}
