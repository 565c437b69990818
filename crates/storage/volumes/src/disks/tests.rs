use std::time::{Duration, UNIX_EPOCH};

use super::*;
use crate::NoWriters;
use crate::files::entries;
use crate::persistent::tests::{open, spec};

/// Returns volumes with a second disk, on which `pvc-1` has the file `row`.
fn with_disk() -> (tempfile::TempDir, Volumes, PathBuf) {
    let (dir, volumes) = open();
    let disk = dir.path().canonicalize().unwrap().join("ssd");
    fs::create_dir(&disk).unwrap();
    volumes.allow_disks(std::slice::from_ref(&disk)).unwrap();
    volumes.probe_disk(Some(&disk)).unwrap();
    assert!(entries(&disk).unwrap().is_empty(), "a disk may still be mounted here");
    fs::write(volumes.provision(&on(&disk, "pvc-1")).unwrap().join("row"), "1").unwrap();
    (dir, volumes, disk)
}

fn on(disk: &Path, name: &str) -> VolumeSpec {
    VolumeSpec { disk: Some(disk.to_owned()), ..spec(name) }
}

#[test]
fn volumes_are_copied_between_disks_and_trashed_on_their_own() {
    let (_dir, volumes, disk) = with_disk();
    let copy = volumes.copy(&spec("pvc-2"), "pvc-1", &NoWriters).unwrap();
    assert!(copy.starts_with(volumes.dir()) && copy.join("row").exists());
    assert!(matches!(volumes.rename("pvc-1", "pvc-2"), Err(VolumeError::OnOtherDisk { .. })));
    volumes.rename("pvc-1", "pvc-3").unwrap();
    assert_eq!(volumes.describe("pvc-3").unwrap(), on(&disk, "pvc-3"));
    volumes.delete_as("pvc-3", "pvc-2", UNIX_EPOCH).unwrap();
    assert!(volumes.trash().unwrap()[0].dir.starts_with(&disk));
    assert!(matches!(volumes.undelete("pvc-2"), Err(VolumeError::NameTaken { .. })));
    assert_eq!(volumes.empty_trash(UNIX_EPOCH, Duration::ZERO).unwrap(), ["pvc-2@0"]);
}

#[test]
fn a_name_on_two_disks_is_never_resolved() {
    let (_dir, volumes, _disk) = with_disk();
    assert!(matches!(volumes.provision(&spec("pvc-1")), Err(VolumeError::OnOtherDisk { .. })));
    fs::create_dir(volumes.dir().join("pvc-1")).unwrap();
    assert!(matches!(volumes.path("pvc-1"), Err(VolumeError::Ambiguous { .. })));
    assert!(matches!(volumes.delete("pvc-1", UNIX_EPOCH), Err(VolumeError::Ambiguous { .. })));
}

#[test]
fn an_empty_mount_point_is_used_only_after_the_advised_mkdir() {
    let (dir, volumes, disk) = with_disk();
    fs::rename(&disk, dir.path().join("unmounted")).unwrap();
    fs::create_dir(&disk).unwrap();
    let volumes = Volumes::open(volumes.dir()).unwrap();
    let error = volumes.provision(&on(&disk, "pvc-2")).unwrap_err();
    let VolumeError::Disk { problem: DiskProblem::NotMounted { dir }, .. } = error else { panic!("{error}") };
    assert!(entries(&disk).unwrap().is_empty());
    assert_eq!(volumes.purge_disks().unwrap(), std::slice::from_ref(&dir));
    fs::create_dir(dir).unwrap();
    volumes.provision(&on(&disk, "pvc-2")).unwrap();
    assert!(matches!(volumes.path("pvc-1"), Err(VolumeError::Missing { .. })));
}

#[test]
fn a_path_that_is_no_longer_allowed_keeps_its_volumes() {
    let (dir, volumes, _disk) = with_disk();
    volumes.allow_disks(&[]).unwrap();
    assert!(volumes.allowed_disks().is_empty());
    assert!(volumes.path("pvc-1").unwrap().join("row").exists());
    let unknown = volumes.provision(&on(dir.path(), "pvc-2"));
    assert!(matches!(unknown, Err(VolumeError::Disk { problem: DiskProblem::NotAllowed, .. })));
}

#[test]
fn only_the_last_user_of_a_disk_purges_it() {
    let (dir, old, disk) = with_disk();
    let copy = dir.path().join("copy");
    fs::create_dir(&copy).unwrap();
    fs::copy(old.dir().join(TABLE_FILE), copy.join(TABLE_FILE)).unwrap();
    fs::write(disk.join("unrelated"), "").unwrap();
    let new = Volumes::open(&copy).unwrap();
    new.probe_disk(Some(&disk)).unwrap();
    assert_eq!(old.purge_disks().unwrap(), old.other_dirs());
    assert!(new.path("pvc-1").is_ok());
    assert!(new.purge_disks().unwrap().is_empty());
    assert_eq!(entries(&disk).unwrap(), ["unrelated"]);
}

#[test]
fn a_volume_that_cannot_be_examined_is_not_missing() {
    let (_dir, volumes, disk) = with_disk();
    let path = volumes.on_disk(Some(&disk)).unwrap().dir().join("pvc-2");
    std::os::unix::fs::symlink(&path, &path).unwrap();
    assert!(matches!(volumes.locate("pvc-2"), Err(VolumeError::Io { .. })));
    volumes.provision(&spec("pvc-2")).unwrap_err();
}

#[test]
fn a_disk_whose_owner_is_unreadable_is_not_purged() {
    let (_dir, volumes, disk) = with_disk();
    let dir = volumes.on_disk(Some(&disk)).unwrap().dir().to_owned();
    fs::create_dir(dir.join(OWNER_FILE)).unwrap();
    assert_eq!(volumes.purge_disks().unwrap(), [dir]);
    assert!(volumes.path("pvc-1").unwrap().join("row").exists());
}
