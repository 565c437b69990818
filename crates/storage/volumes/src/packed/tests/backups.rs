//! Restores of backups that patch the volume, and restores into a volume that needs no undo.

use std::io;
use std::ops::Range;

use fs_tree::entry::{Entry, EntryKind, Meta};
use fs_tree::{StoredTree, TreeBuilder};
use rand::prelude::*;

use super::*;
use crate::ReplaceRequest;

/// The content of a repository: each entry with its data.
pub(super) struct Backup(Vec<(Entry, Vec<u8>)>);

impl Backup {
    pub(super) fn of(tree: &dyn StoredTree) -> Self {
        let mut entries = Vec::new();
        let result = tree.for_each(&mut |entry, file| {
            let mut data = vec![0; if let EntryKind::File(size) = entry.kind { size as usize } else { 0 }];
            file.map_or(Ok(()), |file| file.read_at(&mut data, 0))?;
            entries.push((entry, data));
            Ok(())
        });
        result.unwrap();
        Self(entries)
    }

    /// Takes a backup, and leaves no snapshot.
    pub(super) fn take(disk: &Disk) -> Self {
        disk.snapshot("backup", &|_| ()).unwrap();
        let backup = Self::of(&*disk.volumes.open_snapshot("backup").unwrap().unwrap());
        disk.step("backup", ReplaceStep::Purge).unwrap();
        backup
    }

    /// Sends chunks of random sizes in a random order, except those of zeros. Returns the bytes that were not reused.
    fn send(&self, tree: &dyn TreeBuilder) -> io::Result<u64> {
        let mut random = StdRng::seed_from_u64(self.0.len() as u64);
        tree.add(self.0.iter().rev().map(|(entry, _)| entry.clone()).collect())?;
        let mut chunks = Vec::new();
        for (entry, data) in &self.0 {
            let mut start = 0;
            while start < data.len() {
                let end = data.len().min(start + *[100, 4096, 5000, 20_000].choose(&mut random).unwrap());
                chunks.push((&entry.path[..], start as u64..end as u64, &data[start..end]));
                start = end;
            }
        }
        chunks.retain(|(_, _, data)| !blocks::is_zero(data));
        chunks.shuffle(&mut random);
        let mut downloaded = 0;
        for batch in chunks.chunks(50) {
            let parts = Vec::from_iter(batch.iter().map(|(path, range, _)| (*path, Range::clone(range))));
            let reused = tree.reuse(&parts, &|index, data| data == batch[index].2)?;
            for ((path, range, data), _) in batch.iter().zip(reused).filter(|(_, is_reused)| !is_reused) {
                tree.write(path, range.start, data)?;
                downloaded += data.len() as u64;
            }
        }
        Ok(downloaded)
    }

    /// Stages it for the volume. Returns the downloaded bytes, or `None` if it needs a plain copy.
    pub(super) fn stage(&self, disk: &Disk, staged: &str) -> Result<Option<u64>, VolumeError> {
        let spec = VolumeSpec { name: staged.into(), ..disk.spec.clone() };
        let mut downloaded = 0;
        let is_staged = disk.volumes.stage_packed(&spec, "live", None, 4 * TABLE_BYTES, |tree| {
            downloaded = self.send(tree).map_err(VolumeError::io("restore", Path::new(staged)))?;
            Ok::<_, VolumeError>(())
        })?;
        is_staged.then(|| disk.step(staged, ReplaceStep::StageTrashed).map(|()| downloaded)).transpose()
    }
}

#[test]
#[ignore = "needs root"]
fn restore_of_a_backup_writes_what_changed_and_can_be_undone() {
    for kind in KINDS {
        let disk = with_table("ext4", kind);
        let backup = Backup::take(&disk);
        let saved = disk.contents("live");
        assert_eq!(backup.stage(&disk, STAGED).unwrap(), None, "there is no snapshot");
        update_pages(&disk, 2);
        disk.snapshot("later", &|_| ()).unwrap();
        let free = disk.free_bytes();
        let [_, written] = measure(|| {
            assert!((CHANGED_BYTES..5 * CHANGED_BYTES).contains(&backup.stage(&disk, STAGED)?.unwrap()));
            Ok(())
        });
        disk.table().write_all_at(b"last", MIB).unwrap();
        let replaced = disk.contents("live");
        disk.step("later", ReplaceStep::Purge).unwrap();
        let written = written + measure(|| disk.commit(STAGED, "restore"))[1];
        assert!(
            written < 3 * CHANGED_BYTES && disk.free_bytes() + 3 * CHANGED_BYTES > free,
            "{kind:?}: {written}"
        );
        assert_eq!(disk.contents("live"), saved);
        disk.volumes.free_unused_blocks();
        disk.step(STAGED, ReplaceStep::StageTrashed).unwrap();
        disk.commit(STAGED, "undo").unwrap();
        assert_eq!(disk.contents("live"), replaced);
    }
}

#[test]
#[ignore = "needs root"]
fn backup_takes_from_the_volume_or_the_repository_what_the_snapshot_lacks_or_has_damaged() {
    for is_volume_damaged in [false, true] {
        let (disk, dir) = with_snapshot();
        fs::write(disk.data().join("newer"), vec![2; 100_000]).unwrap();
        let backup = Backup::take(&disk);
        let saved = disk.contents("live");
        disk.damage_block(&File::open(dir.join(POOL)).unwrap(), 20 * 4096);
        if is_volume_damaged {
            disk.damage_block(&disk.table(), 19 * 4096);
        }
        assert_eq!(backup.stage(&disk, STAGED).unwrap().unwrap() > 0, is_volume_damaged);
        disk.commit(STAGED, "1").unwrap();
        assert_eq!(disk.contents("live"), saved);
    }
}

#[test]
#[ignore = "needs root"]
fn backup_that_a_commit_could_not_write_is_not_staged() {
    let (disk, _) = with_snapshot();
    let entry = |path: &str, kind| (Entry { path: path.into(), meta: Meta::default(), kind }, Vec::new());
    let root = || entry("", EntryKind::Directory(Vec::new()));
    let file = |path: &str| entry(path, EntryKind::File(0));
    let link = |first: &str| entry("link", EntryKind::HardLink(first.into()));
    let mut annotated = file("file");
    annotated.0.meta.attributes.push((c"user.large".into(), vec![1; 10_000]));
    let free = disk.free_bytes();
    for entries in [
        vec![],
        vec![file("")],
        vec![root(), file("../outside")],
        vec![root(), file(&"x".repeat(256))],
        vec![root(), file("missing/file")],
        vec![root(), file("file"), file("file")],
        vec![root(), entry("link", EntryKind::Symlink("/".into())), file("link/file")],
        vec![root(), link("missing")],
        vec![root(), link("z"), file("z")],
        vec![root(), (entry("short", EntryKind::File(1)).0, vec![1; 2 * MIB as usize])],
        vec![root(), (entry("a", EntryKind::File(MIB)).0, vec![7; MIB as usize]), link("")],
        vec![root(), annotated],
    ] {
        let paths = Vec::from_iter(entries.iter().map(|(entry, _)| entry.path.clone()));
        assert!(Backup(entries).stage(&disk, STAGED).is_err(), "{paths:?}");
        assert!(!disk.volumes.dir.join(STAGED).exists());
    }
    disk.volumes.free_unused_blocks();
    assert!(disk.free_bytes() + MIB / 2 > free);
}

#[test]
#[ignore = "needs root"]
fn backup_without_room_is_refused_before_it_is_written() {
    for (file_system, shares_base) in [("ext4", false), ("xfs", true)] {
        let disk = Disk::new(file_system, DIRECTORY, 1);
        let spec = VolumeSpec { name: STAGED.into(), ..disk.spec.clone() };
        disk.leave_free(10 * MIB);
        disk.volumes.check_room(&spec, 9 * MIB, false).unwrap();
        let error = disk.volumes.check_room(&spec, 11 * MIB, false).unwrap_err();
        assert!(matches!(error, VolumeError::NoSpace { .. }), "{error}");
        assert_eq!(disk.volumes.check_room(&spec, 11 * MIB, true).is_ok(), shares_base);
    }
}

/// Creates the volume `branch` from a first snapshot, and returns its record.
fn create_branch(disk: &Disk) -> VolumeSpec {
    disk.snapshot("first", &|_| ()).unwrap();
    let branch = VolumeSpec { name: "branch".into(), claim: "other".into(), ..disk.spec.clone() };
    disk.volumes.copy(&branch, "first", &NoWriters).unwrap();
    VolumeSpec { name: "branch.replaced-1".into(), ..branch }
}

fn discarding_step(disk: &Disk, staged: &VolumeSpec, step: ReplaceStep) -> Result<(), VolumeError> {
    let request = ReplaceRequest {
        volume: "branch".into(),
        staged: staged.clone(),
        step,
        is_disposable: true,
        kept_paths: Vec::new(),
    };
    disk.volumes.replace(&request, None, &NoWriters)
}

#[test]
#[ignore = "needs root"]
fn disposable_volume_gets_the_changes_of_another_and_keeps_no_copy() {
    for (kind, is_backup, is_tracked) in
        [(DIRECTORY, false, false), (DIRECTORY, true, true), (KINDS[1], false, true), (KINDS[1], true, true)]
    {
        let mut disk = with_table("ext4", kind);
        if !is_tracked {
            let table = std::sync::Arc::get_mut(&mut disk.volumes.table).unwrap();
            table.tracking = write_tracking::Tracking::with_max_files(1).into();
        }
        let staged = create_branch(&disk);
        update_pages(&disk, 2);
        let backup = Backup::take(&disk);
        if !is_backup {
            disk.snapshot("second", &|_| ()).unwrap();
        }
        let free = disk.free_bytes();
        let [_, written] = measure(|| {
            if is_backup {
                let send =
                    |tree: &dyn TreeBuilder| backup.send(tree).map(drop).or(Err(VolumeError::Cancelled));
                assert!(disk.volumes.stage_packed(&staged, "branch", Some("live"), TABLE_BYTES, send)?);
            }
            let stage = if is_backup {
                ReplaceStep::StageTrashed
            } else {
                ReplaceStep::StageSnapshot("second".into())
            };
            discarding_step(&disk, &staged, stage)?;
            fs::write(disk.volumes.path("branch")?.join("last"), "write").unwrap();
            let commit = ReplaceStep::Commit { operation: "1".into(), keep_empty: true };
            (0..2).try_for_each(|_| discarding_step(&disk, &staged, commit.clone()))
        });
        assert!(written < 4 * CHANGED_BYTES, "{kind:?}, backup: {is_backup}: {written}");
        assert_eq!(disk.contents("branch"), disk.contents("live"));
        assert!(disk.volumes.trash().unwrap().is_empty() && disk.free_bytes() + CHANGED_BYTES / 2 > free);
    }
}

#[test]
#[ignore = "needs root"]
fn image_that_is_too_small_for_another_volume_is_refused_before_the_commit() {
    let disk = Disk::new("ext4", DIRECTORY, 56);
    disk.table().write_all_at(&vec![1; 20 * MIB as usize], 0).unwrap();
    disk.snapshot("first", &|_| ()).unwrap();
    let (backing, fs_type) = KINDS[1];
    let branch =
        VolumeSpec { name: "branch".into(), backing, fs_type, capacity_bytes: 32 * MIB, ..disk.spec.clone() };
    disk.volumes.copy(&branch, "first", &NoWriters).unwrap();
    disk.table().write_all_at(&vec![2; 15 * MIB as usize], 20 * MIB).unwrap();
    disk.snapshot("second", &|_| ()).unwrap();
    let staged = VolumeSpec { name: "branch.replaced-1".into(), ..branch };
    discarding_step(&disk, &staged, ReplaceStep::StageSnapshot("second".into())).unwrap_err();
    assert_eq!(disk.contents("branch"), disk.contents("first"));
}
