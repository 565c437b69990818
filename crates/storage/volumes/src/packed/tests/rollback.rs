//! Rollbacks on a disk that has no space for a second copy of the volume.

use super::*;

fn stage(disk: &Disk) -> Result<(), VolumeError> {
    disk.step(STAGED, ReplaceStep::StageSnapshot("first".into()))
}

#[test]
#[ignore = "needs root"]
fn small_snapshot_replaces_a_volume_that_is_larger_than_the_free_space() {
    let disk = Disk::new("ext4", DIRECTORY, 56);
    disk.table().write_all_at(&vec![1; 2 * MIB as usize], 0).unwrap();
    disk.snapshot("first", &|_| ()).unwrap();
    fs::write(disk.data().join("import"), vec![2; 30 * MIB as usize]).unwrap();
    let imported = disk.contents("live");
    disk.leave_free(22 * MIB);
    stage(&disk).unwrap();
    disk.commit(STAGED, "1").unwrap();
    assert_eq!(disk.contents("live"), disk.contents("first"));
    disk.step(STAGED, ReplaceStep::StageTrashed).unwrap();
    disk.commit(STAGED, "undo").unwrap();
    assert_eq!(disk.contents("live"), imported);
}

#[test]
#[ignore = "needs root"]
fn volume_is_patched_if_no_copy_fits_and_the_downtime_costs_what_changed() {
    for kind in KINDS {
        let disk = with_table("ext4", kind);
        disk.snapshot("first", &|_| ()).unwrap();
        update_pages(&disk, 2);
        disk.leave_free(TABLE_BYTES * 3 / 10);
        let mut expected = disk.contents("first");
        for (operation, step) in
            [("rollback", ReplaceStep::StageSnapshot("first".into())), ("undo", ReplaceStep::StageTrashed)]
        {
            disk.step(STAGED, step).unwrap();
            disk.table().write_all_at(operation.as_bytes(), MIB).unwrap();
            let replaced = disk.contents("live");
            let bytes = measure(|| disk.commit(STAGED, operation));
            assert!(bytes.iter().all(|bytes| *bytes < 5 * CHANGED_BYTES), "{kind:?}, {operation}: {bytes:?}");
            assert_eq!(disk.contents("live"), std::mem::replace(&mut expected, replaced));
        }
    }
}

#[test]
#[ignore = "needs root"]
fn rollback_that_cannot_fit_changes_nothing_and_names_the_missing_space() {
    for kind in KINDS {
        let disk = with_table("ext4", kind);
        disk.snapshot("first", &|_| ()).unwrap();
        disk.table().write_all_at(&vec![2; 12 * MIB as usize], 0).unwrap();
        let live = disk.contents("live");
        disk.leave_free(4 * MIB);
        let Err(VolumeError::NoSpaceForRollback { missing, .. }) = stage(&disk) else { panic!("{kind:?}") };
        assert!((8 * MIB..9 * MIB).contains(&missing), "{kind:?}: {missing}");
        disk.commit(STAGED, "1").unwrap_err();
        assert_eq!(disk.contents("live"), live);
        disk.leave_free(5 * MIB + missing);
        stage(&disk).unwrap();
        disk.commit(STAGED, "1").unwrap();
        assert_eq!(disk.contents("live"), disk.contents("first"));
    }
}

#[test]
#[ignore = "needs root"]
fn rollback_that_is_killed_while_patching_loses_neither_state() {
    for is_resumed in [false, true] {
        let (disk, _) = with_snapshot();
        disk.table().write_all_at(b"newest", 0).unwrap();
        let old = disk.contents("first");
        let new = disk.contents("live");
        disk.leave_free(MIB / 2);
        stage(&disk).unwrap();
        assert!(disk.volumes.unpack_or_patch("live", STAGED).unwrap().is_some());
        assert!(!disk.volumes.dir.join("live/data").exists());
        disk.volumes.remove_unfinished_copies().unwrap();
        assert!(disk.volumes.has_data("live").unwrap());
        if is_resumed { disk.commit(STAGED, "1") } else { disk.step(STAGED, ReplaceStep::Purge) }.unwrap();
        let data = disk.volumes.provision(&disk.spec).unwrap();
        assert_eq!(contents(&data), if is_resumed { old } else { new });
    }
}
