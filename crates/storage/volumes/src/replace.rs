//! Replaces a volume's data with that of a *staged* volume, for restores, rollbacks and their undo.
//!
//! The two directories are exchanged with one rename, so the volume has either all of its old data or all of the new.
//! The old data then moves to the trash under the staged name. Every step can be repeated after a crash.

mod deleted;
pub(crate) mod kept;

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::SystemTime;

use jiff::Timestamp;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde::{Deserialize, Serialize};
use storage_plan::copies::{Position, Version};

use crate::captures::new_branch;
use crate::files::{ensure_dir, entries, sync};
use crate::image::IMAGE;
use crate::persistent::DATA;
use crate::stored::{self, Stored};
use crate::{Backing, VolumeError, VolumeSpec, Volumes, Writers, packed, positions, record};

/// The file in a volume's directory that identifies the operation that supplied its data.
const MARKER: &str = "restored-by";

/// One step in replacing a volume's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplaceRequest {
    /// The name of the PV.
    pub volume: String,
    /// The staged volume. In a commit, its time is the leader's current time, which the replaced data gets.
    pub staged: VolumeSpec,
    /// The step.
    pub step: ReplaceStep,
    /// Whether the replaced data is removed instead of kept for an undo.
    #[serde(default)]
    pub is_disposable: bool,
    /// The paths of the volume that stay as they are, because its backup excludes them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept_paths: Vec<String>,
}

/// An operation on a staged volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplaceStep {
    /// Create it empty.
    StageEmpty,
    /// Create it from this snapshot.
    StageSnapshot(String),
    /// Take it out of the trash if it is there, and prepare its commit.
    StageTrashed,
    /// Have the commit take this deleted volume from the trash. It fails if the data should be copied instead.
    StageDeleted(String),
    /// Check that it has room for the kept paths. A release that would discard them does not know this step.
    CheckKeptPaths,
    /// Exchange its data with the PV's, and move it to the trash. One that a user has moved there is taken out first.
    Commit {
        /// A unique ID, which makes a repeated request harmless.
        operation: String,
        /// Whether the replaced data is kept even if there are no files.
        keep_empty: bool,
    },
    /// Move it to the trash.
    Trash,
    /// Remove it permanently, also from the trash.
    Purge,
}

impl Volumes {
    /// Executes a step. `external` is the directory or device of a PV that stead did not provision. No process may use
    /// the PV during a commit. Staging ends early if the `requester` no longer wants it.
    ///
    /// # Errors
    ///
    /// Fails if the source of the data is missing, the disk is full, or on an I/O error.
    pub fn replace(
        &self,
        request: &ReplaceRequest,
        external: Option<&Path>,
        requester: &dyn Writers,
    ) -> Result<(), VolumeError> {
        let ReplaceRequest { volume, staged, step, is_disposable, kept_paths } = request;
        match step {
            ReplaceStep::StageEmpty => self.provision(staged).map(drop),
            ReplaceStep::StageSnapshot(snapshot) => {
                // The snapshot may have expired since an earlier attempt, whose copy is kept.
                let source = self.locate(snapshot)?.read_record(snapshot)?.unwrap_or_default();
                let Version { lineage, time, position } = source.version();
                let disk = self.target_disk(staged)?;
                let spec = VolumeSpec { lineage, position, time: Some(time), ..staged.clone() };
                disk.stage_snapshot(&spec, snapshot, requester)?;
                disk.prepare_exchange(volume, &staged.name, *is_disposable, requester)
            }
            ReplaceStep::StageTrashed => {
                self.borrow_if_trashed(staged)?;
                // The volume may have moved to another disk since its data was replaced.
                self.target_disk(staged)?.prepare_exchange(volume, &staged.name, *is_disposable, requester)
            }
            ReplaceStep::StageDeleted(name) => {
                let disk = self.target_disk(staged)?;
                let available = disk.space()?.available.saturating_sub(disk.headroom()?);
                disk.reserve_deleted(volume, staged, name, available)
            }
            ReplaceStep::CheckKeptPaths => {
                self.target_disk(staged)?.check_kept_paths(volume, staged, kept_paths)
            }
            ReplaceStep::Trash => {
                self.end_reservation(staged)?;
                self.delete(&staged.name, SystemTime::now()).map(drop)
            }
            ReplaceStep::Purge => self.end_reservation(staged).and_then(|()| self.purge(&staged.name)),
            ReplaceStep::Commit { operation, keep_empty } => {
                match external {
                    Some(path) => self.exchange_contents(path, staged, operation, kept_paths)?,
                    None => self.target_disk(staged)?.exchange(volume, staged, operation, kept_paths)?,
                }
                if external.is_none() && (*is_disposable || !keep_empty && self.has_no_files(&staged.name)) {
                    return self.purge(&staged.name);
                }
                self.delete(&staged.name, SystemTime::now()).map(drop)
            }
        }
    }

    fn borrow_if_trashed(&self, staged: &VolumeSpec) -> Result<(), VolumeError> {
        let exists = self.on_disk(staged.disk.as_deref())?.find_dir(&staged.name)?.exists();
        if exists { Ok(()) } else { self.borrow_trashed(&staged.name) }
    }

    fn exchange(
        &self,
        volume: &str,
        staged: &VolumeSpec,
        operation: &str,
        kept_paths: &[String],
    ) -> Result<(), VolumeError> {
        let live_dir = self.find_dir(volume)?;
        let staged_dir = self.volume_dir(&staged.name)?;
        let now = staged.time.unwrap_or_else(Timestamp::now);
        if !is_marked(&live_dir, operation)? {
            self.take_reserved(staged)?;
            self.borrow_if_trashed(staged)?;
            let _lock = live_dir.exists().then(|| packed::lock(&live_dir)).transpose()?;
            let patched = self.unpack_or_patch(volume, &staged.name, kept_paths)?;
            // The PVC may have been expanded since the staged volume was created.
            if patched.is_none() && self.describe(&staged.name)?.capacity_bytes < staged.capacity_bytes {
                self.grow(&staged.name, staged.capacity_bytes)?;
                self.grow_file_system(&staged.name)?;
            }
            if patched.is_none() {
                self.keep_paths(volume, &staged.name, kept_paths)?;
            }
            if !is_marked(&staged_dir, operation)? {
                let mut spec = self.describe(&staged.name)?;
                spec.lineage = spec.version().fork(now);
                if spec.backing == Backing::Directory {
                    spec.capacity_bytes = spec.capacity_bytes.max(staged.capacity_bytes);
                }
                let mut position = new_branch(spec.position_in(&staged_dir, &staged.name)?.as_ref());
                if let Some(replaced) = self.last_capture(&live_dir, volume)? {
                    position = position.replacing(&replaced);
                }
                record::write(&staged_dir, &spec)?;
                positions::write(&staged_dir, &position)?;
                mark(&staged_dir, operation)?;
            }
            self.close_image(&staged.name, &staged_dir)?;
            self.close_image(volume, &live_dir)?;
            // The volume's directory may have been lost.
            let flags = if live_dir.exists() { RenameFlags::EXCHANGE } else { RenameFlags::NOREPLACE };
            renameat_with(CWD, &staged_dir, CWD, &live_dir, flags)
                .map_err(VolumeError::io("replace", &live_dir))?;
            if let Some(patched) = patched {
                sync(&self.dir)?;
                self.finish_patch(volume, &patched)?;
            }
        }
        // An earlier attempt may have ended before the patched files were back.
        self.unpack(volume, 0)?;
        sync(&self.dir)?;
        for (dir, name, time) in [(&live_dir, volume, None), (&staged_dir, &staged.name, Some(now))] {
            if let Some(spec) = self.record_in(dir, name)? {
                let position = self.last_capture(dir, name)?.map(Position::open);
                record::write(dir, &VolumeSpec { name: name.to_owned(), time, position, ..spec })?;
            }
        }
        Ok(())
    }

    fn last_capture(&self, dir: &Path, name: &str) -> Result<Option<Position>, VolumeError> {
        positions::read(dir, self.record_in(dir, name)?.and_then(|spec| spec.position).as_ref())
    }

    /// Exchanges by copying, because `path` may be a mount point or on another disk. The old data is saved first.
    fn exchange_contents(
        &self,
        path: &Path,
        staged: &VolumeSpec,
        operation: &str,
        kept_paths: &[String],
    ) -> Result<(), VolumeError> {
        let dir = self.volume_dir(&staged.name)?;
        for entry in self.trash_where(&|name| name == staged.name)? {
            if is_marked(&entry.dir, operation)? {
                return Ok(());
            }
        }
        self.borrow_if_trashed(staged)?;
        self.ensure_unpacked(&staged.name)?;
        let path = path.canonicalize().map_err(VolumeError::io("resolve", path))?;
        let copy = if staged.is_device() { copy_device } else { Self::mirror };
        let data = dir.join(if staged.is_device() { IMAGE } else { DATA });
        let incoming = dir.join("incoming");
        let saving = dir.join("saving");
        if !is_marked(&dir, operation)? {
            if !stored::exists(&incoming)? {
                // The directory is about to hold the old data, which has no position.
                if let Some(spec) = self.read_record(&staged.name)? {
                    record::write(&dir, &VolumeSpec { position: None, ..spec })?;
                    positions::set_head(&dir, None)?;
                }
                rename(&data, &incoming, &dir)?;
            }
            if !stored::exists(&data)? {
                if staged.is_device() {
                    File::create(&saving).map_err(VolumeError::io("create", &saving))?;
                } else {
                    ensure_dir(&saving, 0o700)?;
                }
                copy(&path, &saving)?;
                rename(&saving, &data, &dir)?;
            }
            kept::add(&data, &incoming, kept_paths)?;
            // A failure leaves the volume as it was, unless the saved data cannot be written either.
            copy(&incoming, &path).or_else(|error| copy(&data, &path).and(Err(error)))?;
            mark(&dir, operation)?;
        }
        if incoming.exists() {
            fs_tree::removal::remove_tree(&incoming).map_err(VolumeError::io("remove", &incoming))?;
        }
        sync(&dir)
    }

    fn has_no_files(&self, name: &str) -> bool {
        if self.find_dir(name).is_ok_and(|dir| packed::is_packed(&dir)) {
            return false;
        }
        let names = self.path(name).and_then(|path| entries(&path));
        names.is_ok_and(|names| names.iter().all(|name| name == "lost+found"))
    }

    fn purge(&self, name: &str) -> Result<(), VolumeError> {
        self.discard_partial(name)?;
        self.delete(name, SystemTime::now())?;
        self.trash()?
            .iter()
            .filter(|entry| entry.name == name)
            .try_for_each(|entry| self.remove_trashed(entry))
    }
}

/// Copies a block device to an existing file, or the reverse.
fn copy_device(from: &Path, to: &Path) -> Result<(), VolumeError> {
    let mut source = File::open(from).map_err(VolumeError::io("open", from))?;
    let mut target = File::options().write(true).open(to).map_err(VolumeError::io("open", to))?;
    io::copy(&mut source, &mut target).and_then(|_| target.sync_all()).map_err(VolumeError::io("copy to", to))
}

fn is_marked(dir: &Path, operation: &str) -> Result<bool, VolumeError> {
    let path = dir.join(MARKER);
    let marker = Stored::parse(&path, fs::read(&path), Some)?;
    Ok(marker.intact().is_some_and(|marker| marker == operation.as_bytes()))
}

fn mark(dir: &Path, operation: &str) -> Result<(), VolumeError> {
    let path = dir.join(MARKER);
    atomic_file::write(&path, operation.as_bytes(), 0o644).map_err(VolumeError::io("write", &path))
}

fn rename(from: &Path, to: &Path, parent: &Path) -> Result<(), VolumeError> {
    fs::rename(from, to).map_err(VolumeError::io("rename", from))?;
    sync(parent)
}

#[cfg(test)]
mod tests {
    use storage_plan::copies::{Relation, Role, compare};

    use super::*;
    use crate::NoWriters;
    use crate::persistent::tests::{open, spec};

    fn request(step: ReplaceStep) -> ReplaceRequest {
        ReplaceRequest {
            volume: "live".into(),
            staged: spec("staged"),
            step,
            is_disposable: false,
            kept_paths: Vec::new(),
        }
    }

    fn commit(operation: &str) -> ReplaceRequest {
        request(ReplaceStep::Commit { operation: operation.into(), keep_empty: false })
    }

    #[test]
    fn repeated_commits_exchange_once_and_can_be_undone() {
        for is_external in [false, true] {
            let (_dir, volumes) = open();
            let live = volumes.provision(&spec("live")).unwrap();
            let external = is_external.then_some(live.as_path());
            fs::write(live.join("old"), "").unwrap();
            fs::write(volumes.provision(&spec("staged")).unwrap().join("new"), "").unwrap();
            for (operation, expected) in [("restore", "new"), ("undo", "old")] {
                for _ in 0..2 {
                    volumes.replace(&request(ReplaceStep::StageTrashed), external, &NoWriters).unwrap();
                    volumes.replace(&commit(operation), external, &NoWriters).unwrap();
                    volumes.replace(&commit(operation), external, &NoWriters).unwrap();
                    assert_eq!(entries(&live).unwrap(), [expected], "{operation}, external: {is_external}");
                }
            }
            let mut record = volumes.describe("live").unwrap();
            assert_eq!(std::mem::take(&mut record.lineage).0.len(), usize::from(!is_external));
            assert_eq!(record.position.take().is_some(), !is_external);
            assert_eq!(record, spec("live"));
        }
    }

    #[test]
    fn rollback_and_undo_fork_the_lineage() {
        let (_dir, volumes) = open();
        volumes.provision(&spec("live")).unwrap();
        let snapshot = Some(crate::SnapshotSource { volume: "live".into(), taken_at: 0 });
        volumes.copy(&VolumeSpec { snapshot, ..spec("snap") }, "live", &NoWriters).unwrap();
        let request = |step| ReplaceRequest { staged: spec("live.replaced-1"), ..request(step) };
        let copies = || volumes.copies_of("default", Some("data-postgres-0")).unwrap();
        volumes.begin_capture("live").unwrap().record().unwrap();
        let before = Version {
            position: volumes.begin_capture("live").unwrap().record(),
            ..copies().remove(0).version
        };
        for (stage, expected) in [
            (ReplaceStep::StageSnapshot("snap".into()), Relation::Diverged),
            (ReplaceStep::StageTrashed, Relation::Newer),
        ] {
            let commit = ReplaceStep::Commit { operation: format!("{stage:?}"), keep_empty: true };
            [stage, commit]
                .into_iter()
                .for_each(|step| volumes.replace(&request(step), None, &NoWriters).unwrap());
            volumes.provision(&spec("live")).unwrap();
            let [live, snapshot, replaced] = &copies()[..] else { panic!("three copies") };
            assert_eq!([live.role, snapshot.role, replaced.role], [Role::Live, Role::Snapshot, Role::Trash]);
            let relations =
                [&before, &snapshot.version, &replaced.version].map(|other| compare(&live.version, other));
            assert_eq!(relations, [expected, Relation::Newer, Relation::Diverged]);
        }
    }

    #[test]
    fn an_interrupted_copy_does_not_overwrite_the_saved_data() {
        let (_dir, volumes) = open();
        let live = volumes.provision(&spec("live")).unwrap();
        let saved = volumes.provision(&spec("staged")).unwrap();
        let incoming = saved.with_file_name("incoming");
        fs::create_dir(&incoming).unwrap();
        for (dir, text) in [(&saved, "old"), (&incoming, "new"), (&live, "n")] {
            fs::write(dir.join("row"), text).unwrap();
        }
        volumes.replace(&commit("restore"), Some(&live), &NoWriters).unwrap();
        assert_eq!(fs::read(live.join("row")).unwrap(), b"new");
        assert_eq!(fs::read(volumes.trash().unwrap()[0].dir.join("data/row")).unwrap(), b"old");
    }

    #[test]
    fn commit_takes_a_staged_volume_that_was_deleted_out_of_the_trash() {
        for is_external in [false, true] {
            let (_dir, volumes) = open();
            let live = volumes.provision(&spec("live")).unwrap();
            fs::write(volumes.provision(&spec("staged")).unwrap().join("new"), "").unwrap();
            volumes.delete("staged", SystemTime::now()).unwrap();
            volumes.replace(&commit("restore"), is_external.then_some(&live), &NoWriters).unwrap();
            assert_eq!(entries(&live).unwrap(), ["new"], "external: {is_external}");
        }
    }

    #[test]
    fn a_commit_without_staged_data_changes_nothing() {
        let (_dir, volumes) = open();
        let live = volumes.provision(&spec("live")).unwrap();
        fs::write(live.join("old"), "").unwrap();
        for external in [None, Some(live.as_path())] {
            assert!(volumes.replace(&commit("restore"), external, &NoWriters).is_err());
            assert_eq!(entries(&live).unwrap(), ["old"]);
        }
    }
}
