use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use storage_plan::copies::Role;

use super::*;
use crate::persistent::tests::{open, spec};
use crate::{NoWriters, ReplaceRequest, ReplaceStep};

const STAGED: &str = "new.replaced-1";
const DELETED_AT: Duration = Duration::from_secs(1000);

/// Returns a disk with the volume `old` in its trash and its empty successor, and the inode of the old one's file.
fn with_deleted_volume() -> (tempfile::TempDir, Volumes, u64) {
    let (dir, volumes) = open();
    let file = volumes.provision(&spec("old")).unwrap().join("rows");
    fs::write(&file, "42").unwrap();
    let inode = file.metadata().unwrap().ino();
    volumes.set_claim_record("old", Some("{}"));
    volumes.delete("old", UNIX_EPOCH + DELETED_AT).unwrap();
    volumes.provision(&spec("new")).unwrap();
    (dir, volumes, inode)
}

fn step(volumes: &Volumes, staged: VolumeSpec, step: ReplaceStep) -> Result<(), VolumeError> {
    volumes.replace(
        &ReplaceRequest { volume: "new".into(), staged, step, is_disposable: false, kept_paths: Vec::new() },
        None,
        &NoWriters,
    )
}

/// Reserves the deleted volume as on a full disk.
fn stage(volumes: &Volumes, staged: &VolumeSpec) -> Result<(), VolumeError> {
    volumes.reserve_deleted("new", staged, "old", 0)
}

fn commit(volumes: &Volumes) -> Result<(), VolumeError> {
    step(volumes, spec(STAGED), ReplaceStep::Commit { operation: "1".into(), keep_empty: false })
}

fn expire(volumes: &Volumes) -> Vec<String> {
    volumes.expire_trash(Some(SystemTime::now()), &HashSet::new()).unwrap();
    volumes.trash().unwrap().into_iter().map(|entry| entry.name).collect()
}

#[test]
fn deleted_volume_is_renamed_and_continues_its_history() {
    for is_interrupted in [false, true] {
        let (_dir, volumes, inode) = with_deleted_volume();
        volumes.undelete("old").unwrap();
        let captured = volumes.begin_capture("old").unwrap().record().unwrap();
        volumes.delete("old", UNIX_EPOCH + DELETED_AT).unwrap();
        (0..2).for_each(|_| stage(&volumes, &spec(STAGED)).unwrap());
        assert_eq!(expire(&volumes), ["old"], "a reserved entry stays");
        if is_interrupted {
            fs::rename(&volumes.trash().unwrap()[0].dir, volumes.dir.join(STAGED)).unwrap();
        }
        (0..2).for_each(|_| commit(&volumes).unwrap());
        assert_eq!(volumes.path("new").unwrap().join("rows").metadata().unwrap().ino(), inode);
        let [live] = &volumes.copies_of("default", Some("data-postgres-0")).unwrap()[..] else { panic!() };
        assert_eq!((live.role, &*live.name), (Role::Live, "new"));
        assert!(live.version.position.as_ref().unwrap().includes(&captured));
        assert_eq!(live.version.lineage.0[0].from, Timestamp::UNIX_EPOCH + DELETED_AT);
        // A later deletion has its own time and metadata, and expires.
        volumes.delete("new", UNIX_EPOCH + 2 * DELETED_AT).unwrap();
        let entry = volumes.trash().unwrap().remove(0);
        assert_eq!(entry.first_deleted_at().unwrap(), entry.deleted_at);
        assert!(!entry.dir.join(trash::CLAIM_RECORD).exists() && expire(&volumes).is_empty());
    }
}

#[test]
fn cancelled_restore_leaves_the_entry_in_the_trash() {
    for cleanup in [ReplaceStep::Purge, ReplaceStep::Trash] {
        let (_dir, volumes, _) = with_deleted_volume();
        let before = volumes.copies_of("default", Some("data-postgres-0")).unwrap().pop();
        stage(&volumes, &spec(STAGED)).unwrap();
        step(&volumes, spec(STAGED), cleanup).unwrap();
        assert_eq!(volumes.copies_of("default", Some("data-postgres-0")).unwrap().pop(), before);
        commit(&volumes).unwrap_err();
        assert!(expire(&volumes).is_empty(), "it expires again");
    }
}

#[test]
fn reservation_whose_cleanup_never_arrives_ends() {
    let (_dir, volumes, _) = with_deleted_volume();
    stage(&volumes, &spec(STAGED)).unwrap();
    for (age, remaining) in [(RETENTION / 2, 1), (RETENTION, 0)] {
        volumes.expire_trash(Some(SystemTime::now() + age), &HashSet::new()).unwrap();
        assert_eq!(volumes.trash().unwrap().len(), remaining);
    }
}

#[test]
fn restore_that_is_cancelled_after_the_rename_keeps_the_data() {
    let (_dir, volumes, inode) = with_deleted_volume();
    stage(&volumes, &spec(STAGED)).unwrap();
    fs::rename(&volumes.trash().unwrap()[0].dir, volumes.dir.join(STAGED)).unwrap();
    step(&volumes, spec(STAGED), ReplaceStep::Trash).unwrap();
    let [entry] = &volumes.trash().unwrap()[..] else { panic!() };
    assert_eq!(entry.dir.join("data/rows").metadata().unwrap().ino(), inode);
    assert_eq!(entry.to_copy().version.time, Timestamp::UNIX_EPOCH + DELETED_AT);
}

#[test]
fn entry_is_not_reserved_if_a_copy_fits_or_for_another_pvc_storage_or_restore() {
    let (_dir, volumes, _) = with_deleted_volume();
    step(&volumes, spec(STAGED), ReplaceStep::StageDeleted("old".into())).unwrap_err();
    stage(&volumes, &VolumeSpec { claim: "other".into(), ..spec(STAGED) }).unwrap_err();
    stage(&volumes, &VolumeSpec { backing: crate::Backing::Image, ..spec(STAGED) }).unwrap_err();
    volumes.hold_trashed("old", true).unwrap();
    stage(&volumes, &spec(STAGED)).unwrap_err();
    volumes.hold_trashed("old", false).unwrap();
    stage(&volumes, &spec(STAGED)).unwrap();
    stage(&volumes, &spec("new.replaced-2")).unwrap_err();
    step(&volumes, spec("new.replaced-2"), ReplaceStep::Purge).unwrap();
    commit(&volumes).unwrap();
}
