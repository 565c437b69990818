//! Rollbacks that patch the volume, and those on a disk without space for a second copy of it.

use super::*;

fn stage(disk: &Disk) -> Result<(), VolumeError> {
    disk.step(STAGED, ReplaceStep::StageSnapshot("first".into()))
}

#[test]
#[ignore = "needs root"]
fn rollback_with_room_reads_each_copy_once_and_writes_what_changed() {
    for kind in KINDS {
        let disk = with_table("ext4", kind);
        disk.snapshot("first", &|_| ()).unwrap();
        update_pages(&disk, 2);
        let mut expected = disk.contents("first");
        let free = disk.free_bytes();
        for (operation, step) in
            [("rollback", ReplaceStep::StageSnapshot("first".into())), ("undo", ReplaceStep::StageTrashed)]
        {
            let replaced = disk.contents("live");
            let [read, written] =
                measure(|| disk.step(STAGED, step).and_then(|()| disk.commit(STAGED, operation)));
            assert!(read < 2 * disk.spec.capacity_bytes, "{kind:?}, {operation}: {read}");
            assert!(written < 3 * CHANGED_BYTES, "{kind:?}, {operation}: {written}");
            assert!(disk.free_bytes() + 3 * CHANGED_BYTES > free, "{kind:?}, {operation}");
            assert_eq!(disk.contents("live"), std::mem::replace(&mut expected, replaced));
        }
    }
}

#[test]
#[ignore = "needs root"]
fn volume_whose_data_mostly_differs_is_exchanged_with_a_copy() {
    for has_later_snapshot in [false, true] {
        let (disk, _) = with_snapshot();
        let inode = disk.data().metadata().unwrap().ino();
        disk.table().write_all_at(&vec![2; MIB as usize * 3 / 4], 0).unwrap();
        if has_later_snapshot {
            disk.snapshot("second", &|_| ()).unwrap();
        }
        stage(&disk).unwrap();
        let [_, written] = measure(|| disk.commit(STAGED, "1"));
        assert!(written < PAGE && disk.data().metadata().unwrap().ino() != inode, "{written}");
        assert_eq!(disk.contents("live"), disk.contents("first"));
    }
}

#[test]
#[ignore = "needs root"]
fn files_that_were_only_read_are_not_rewritten() {
    let disk = Disk::new("ext4", DIRECTORY, 8);
    shell(&disk.data(), "for name in $(seq 200); do echo $name > $name; done");
    disk.snapshot("first", &|_| ()).unwrap();
    shell(&disk.data(), "cat * > /dev/null; rm 1; echo 0 > 2; chmod 600 3");
    let version =
        || disk.data().join("4").metadata().map(|file| (file.ino(), file.ctime(), file.ctime_nsec()));
    let before = version().unwrap();
    stage(&disk).unwrap();
    disk.commit(STAGED, "1").unwrap();
    assert_eq!(version().unwrap(), before);
    assert_eq!(disk.contents("live"), disk.contents("first"));
}

#[test]
#[ignore = "needs root"]
fn volume_that_cannot_be_read_or_patched_is_replaced_with_a_copy() {
    for (before_staging, before_commit) in
        [("mount -t tmpfs none dir", "umount dir"), ("true", "chattr +i dir/new")]
    {
        let (disk, _) = with_snapshot();
        shell(&disk.data(), &format!("mkdir dir; touch dir/new; {before_staging}"));
        stage(&disk).unwrap();
        shell(&disk.data(), before_commit);
        let replaced = disk.contents("live");
        disk.commit(STAGED, "1").unwrap();
        assert_eq!(disk.contents("live"), disk.contents("first"), "{before_commit}");
        disk.volumes.undelete(STAGED).unwrap();
        assert_eq!(disk.contents(STAGED), replaced, "{before_commit}");
    }
}

#[test]
#[ignore = "needs root"]
fn copy_that_began_before_a_patch_cannot_continue_after_it() {
    let (disk, _) = with_snapshot();
    let root = fs_tree::Root::open(&disk.data()).unwrap();
    let inode = disk.data().metadata().unwrap().ino();
    stage(&disk).unwrap();
    disk.commit(STAGED, "1").unwrap();
    assert_eq!(disk.data().metadata().unwrap().ino(), inode, "the volume is patched");
    assert!(matches!(root.scan(false), Err(fs_tree::Error::Replaced(_))));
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
fn estimate_on_a_full_disk_reads_no_file_that_is_new_or_has_been_restored() {
    let disk = Disk::new("ext4", DIRECTORY, 56);
    shell(&disk.data(), "mkdir old; for name in $(seq 80); do yes $name | head -c 100K > old/$name; done");
    disk.snapshot("first", &|_| ()).unwrap();
    shell(&disk.data(), "cp -a old new; mv old ../old; cp -a new old; rm -r ../old");
    disk.leave_free(4 * MIB);
    let [read, _] = measure(|| {
        let Err(VolumeError::NoSpaceForRollback { missing, .. }) = stage(&disk) else { panic!("it fits") };
        assert!((3 * MIB..5 * MIB).contains(&missing), "{missing}");
        Ok(())
    });
    assert!(read < MIB, "{read}");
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
        assert!(disk.volumes.unpack_or_patch("live", STAGED, &[]).unwrap().is_some());
        assert!(!disk.volumes.dir.join("live/data").exists());
        disk.volumes.remove_unfinished_copies().unwrap();
        assert!(disk.volumes.has_data("live").unwrap());
        if is_resumed { disk.commit(STAGED, "1") } else { disk.step(STAGED, ReplaceStep::Purge) }.unwrap();
        let data = disk.volumes.provision(&disk.spec).unwrap();
        assert_eq!(contents(&data), if is_resumed { old } else { new });
    }
}
