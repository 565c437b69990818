//! The life of a change to a volume's files: its directory, its commit, its undo and its expiry.

use std::fs::{self, File};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use fs_tree::Target;
use node_rpc::files::{Change, Difference, Failure, Outcome, display};
use storage_plan::file_access::databases::Databases;
use storage_plan::file_access::owner::Owners;

use super::check::{check_dir, check_file};
use super::databases::EXCLUSIVE;
use super::entries::{Affected, find};
use super::install::Installer;
use super::journal::{JOURNAL, Journal};
use super::usage::Usage;
use super::{Purpose, check_has_files};
use crate::files::{ensure_dir, entries, sync_file_system};
use crate::image::MOUNT;
use crate::{VolumeError, Volumes, quota, tree};

/// The directory beside a volume's data, with a directory for each change.
pub(super) const CHANGES: &str = "file-changes";
/// The directory of a change with its slots.
const SLOTS: &str = "files";
const MAX_ID_BYTES: usize = 64;
/// The end of an upload's ID.
const UPLOAD_SUFFIX: &str = "-upload";
/// The time for which the files that an upload has replaced are kept. Uploads are routine, and would fill the volume.
const UPLOAD_RETENTION: Duration = Duration::from_hours(24);

/// A change that is staged or about to be undone. Dropping it discards the files of one that was never committed.
#[derive(Debug)]
pub struct FileChange {
    volumes: Volumes,
    volume: String,
    pub(super) data: PathBuf,
    pub(super) dir: PathBuf,
    /// Keeps the directory from expiring, and from being undone twice at once.
    _lock: File,
    pub(super) purpose: Purpose,
    pub(super) root: Target,
    pub(super) slots: Target,
    pub(super) journal: Journal,
    pub(super) outcome: Outcome,
    /// The databases that it replaces.
    pub(super) databases: Databases,
    /// Whether its journal has never been written, so that every step is pending.
    is_new: bool,
    /// Whether it reverses an earlier change.
    pub(super) is_reversal: bool,
    /// For a check, the entries that differ from the volume's without regard to their content.
    pub(super) differing: Vec<Vec<u8>>,
    /// The received files that need no step, because the volume has them.
    pub(super) unchanged: Vec<Vec<u8>>,
}

impl Volumes {
    pub(super) fn begin_change(
        &self,
        volume: &str,
        change: Change,
        purpose: Purpose,
    ) -> Result<FileChange, Failure> {
        check_has_files(&self.describe(volume)?)?;
        let data = self.path(volume)?;
        let parent = data.with_file_name(CHANGES);
        ensure_dir(&parent, 0o700)?;
        // An attempt that was killed may hold the space that this one needs.
        remove_changes(&parent, &|_| false)?;
        let _parent_lock = lock(&parent)?;
        let is_upload = matches!(purpose, Purpose::Upload(_));
        let suffix = if is_upload { UPLOAD_SUFFIX } else { "" };
        let id = if change.id.is_empty() {
            format!("{:016x}{suffix}", fs_tree::nonce())
        } else {
            change.id.clone()
        };
        check_id(&id)?;
        let dir = parent.join(&id);
        // An existing directory has the files that an earlier restore has replaced.
        if !ensure_dir(&dir, 0o700)? {
            return Err(format!("a restore with the ID {id} exists: choose another ID").into());
        }
        ensure_dir(&dir.join(SLOTS), 0o700)?;
        quota::share_project(&data, &dir.join(SLOTS)).map_err(VolumeError::io("set the quota of", &dir))?;
        let dir_lock = lock(&dir)?;
        let mut opened = self.open_change(volume, data, dir, dir_lock, purpose)?;
        opened.journal.change = Change { id, is_upload, ..change };
        opened.journal.covers_databases = true;
        opened.is_new = true;
        Ok(opened)
    }

    pub(super) fn open_change(
        &self,
        volume: &str,
        data: PathBuf,
        dir: PathBuf,
        lock: File,
        purpose: Purpose,
    ) -> Result<FileChange, Failure> {
        Ok(FileChange {
            volumes: self.clone(),
            volume: volume.to_owned(),
            root: Target::open(&data)?,
            slots: Target::open(&dir.join(SLOTS))?,
            data,
            dir,
            _lock: lock,
            purpose,
            journal: Journal::default(),
            outcome: Outcome::default(),
            databases: Databases::default(),
            is_new: false,
            is_reversal: false,
            differing: Vec::new(),
            unchanged: Vec::new(),
        })
    }

    /// Returns the restores and uploads that can be undone, newest first.
    ///
    /// # Errors
    ///
    /// Fails if the volume cannot be mounted.
    pub fn file_changes(&self, volume: &str) -> Result<Vec<Change>, Failure> {
        let parent = match self.path(volume) {
            Err(VolumeError::Missing { .. }) => return Ok(Vec::new()),
            data => data?.with_file_name(CHANGES),
        };
        let ids = entries(&parent).unwrap_or_default();
        let journals = ids.iter().filter_map(|id| Journal::read(&parent.join(id)).ok());
        let mut changes: Vec<Change> = journals.map(|journal| journal.change).collect();
        changes.sort_by_key(|change| std::cmp::Reverse(change.time));
        Ok(changes)
    }

    /// Prepares the undo of a restore of files, or of its undo. An interrupted undo is resumed instead. `time` is in
    /// Unix milliseconds.
    ///
    /// # Errors
    ///
    /// Fails if the change has expired or is in use.
    pub fn undo_files(&self, volume: &str, id: &str, time: i64) -> Result<FileChange, Failure> {
        let missing =
            || format!("the files that restore {id:?} replaced have expired, or are on another node");
        check_id(id)?;
        let data = self.path(volume)?;
        let dir = data.with_file_name(CHANGES).join(id);
        let dir_lock = File::open(&dir).map_err(|_| missing())?;
        dir_lock.try_lock().map_err(|_| format!("restore {id} is in use: try again"))?;
        let journal = Journal::read(&dir).map_err(|_| missing())?;
        let mut change = self.open_change(volume, data, dir, dir_lock, Purpose::Restore)?;
        let Change { is_complete, is_undone, .. } = journal.change;
        change.journal = journal;
        // Otherwise the files of a database that were never replaced would count as newer ones.
        if !is_complete && !is_undone && change.dir.join(EXCLUSIVE).exists() {
            change.commit_steps(usize::MAX)?;
            change.outcome = Outcome::default();
        }
        if is_complete || !is_undone {
            change.journal.invert(&change.slots)?;
        }
        change.is_reversal = true;
        if change.journal.covers_databases {
            change.find_databases(&[], &[])?;
        }
        change.journal.change.time = time;
        Ok(change)
    }

    /// Removes the changes on this disk that were abandoned, or that `is_due` selects by their parent directory and
    /// the time of their journal.
    pub(crate) fn expire_file_changes(&self, is_due: &dyn Fn(&Path, SystemTime) -> bool) {
        // Snapshots outnumber the volumes a hundredfold.
        let names =
            entries(&self.dir).unwrap_or_default().into_iter().filter(|name| !name.starts_with("snapshot-"));
        for name in names {
            for parent in change_parents(&self.dir.join(&name)).into_iter().filter(|parent| parent.exists()) {
                let expire = || -> Result<(), Failure> {
                    self.finish_file_changes(&name)?;
                    Ok(remove_changes(&parent, &|time| is_due(&parent, time))?)
                };
                if let Err(error) = expire() {
                    tracing::warn!(%error, "cannot remove the files that a restore has replaced");
                }
            }
        }
    }
}

impl FileChange {
    /// Checks all files, and then replaces them one by one. They are durable on return. If they include a database,
    /// the result of `freeze` keeps the volume's pods frozen meanwhile.
    ///
    /// # Errors
    ///
    /// Fails without any effect if a file is in use or of the wrong type. After an I/O error, some files may have been
    /// replaced, which can be undone.
    pub fn commit<F>(mut self, freeze: impl FnOnce() -> Result<F, Failure>) -> Result<Outcome, Failure> {
        let mut frozen = None;
        if self.purpose != Purpose::Check && !self.databases.is_empty() {
            self.exclude_containers()?;
            frozen = Some(freeze()?);
        }
        self.commit_steps(usize::MAX)?;
        drop(frozen);
        Ok(std::mem::take(&mut self.outcome))
    }

    /// Commits, but stops like a killed process after `limit` renames.
    pub(super) fn commit_steps(&mut self, limit: usize) -> Result<(), Failure> {
        let usage = Usage::read(&self.data)?;
        let received = self.journal.files.len();
        self.add_newer_files(&usage)?;
        if self.purpose == Purpose::Check {
            self.check(&usage, received)?;
            if self.outcome.removed == 0 && self.differing.iter().all(|path| usage.is_mount_point(path)) {
                self.outcome.difference = Difference::InContentAtMost;
            }
            return Ok(());
        }
        // A power failure must not leave a name with content that was never written.
        sync_file_system(&self.dir)?;
        self.check(&usage, received)?;
        if self.purpose == Purpose::Upload(Owners::FirstPod) {
            self.record_unowned()?;
        }
        let is_new = std::mem::take(&mut self.is_new);
        self.journal.write(&self.dir)?;
        let installer = Installer { root: &self.root, slots: &self.slots, usage: &usage };
        let partial = |failure: Failure| format!("{failure}; other files may already have been written");
        self.journal.dirs.iter().try_for_each(|step| installer.begin_dir(step)).map_err(partial)?;
        for step in self.journal.files.iter().take(limit) {
            if (is_new || step.is_pending(&self.slots)?) && !usage.is_mount_point(&step.path) {
                installer.move_file(step).map_err(partial)?;
            }
        }
        if limit < self.journal.files.len() {
            return Ok(());
        }
        self.journal.dirs.iter().rev().try_for_each(|step| installer.end_dir(step)).map_err(partial)?;
        sync_file_system(&self.dir)?;
        self.journal.change.is_complete = true;
        self.journal.write(&self.dir)?;
        // Beside a complete journal, it has no effect.
        let _ = fs::remove_file(self.dir.join(EXCLUSIVE));
        self.outcome.changes = vec![self.journal.change.clone()];
        Ok(())
    }

    /// Returns whether the volume lacks a file. Databases delete their own files, so those count only if all is gone.
    fn is_missing(&self, path: &[u8]) -> Result<bool, Failure> {
        let whole = self.databases.of(path).map_or(path, |database| database.path.as_slice());
        Ok(find(&self.root, whole)?.is_none())
    }

    /// Checks every pending step, and counts the files that it replaces or removes. The first `received` steps are
    /// those of the tree.
    fn check(&mut self, usage: &Usage, received: usize) -> Result<(), Failure> {
        // After a rollback or a move to another disk, the files would go to data that no pod uses.
        let current = fs::metadata(self.volumes.path(&self.volume)?)?;
        let opened = self.root.handle(b"")?.metadata()?;
        if (current.dev(), current.ino()) != (opened.dev(), opened.ino()) {
            return Err("its data was replaced during the transfer: try again".to_owned().into());
        }
        for step in self.journal.dirs.iter().filter(|step| step.after.is_some()) {
            check_dir(&self.root, &step.path)?;
        }
        let mut hidden = Affected::default();
        let paths = self.journal.files.iter().map(|step| &step.path).chain(&self.unchanged);
        for path in paths.filter(|path| usage.is_mount_point(path)) {
            if path == self.journal.change.path.as_bytes() {
                let path = display(path);
                return Err(format!("a pod has another volume mounted on {path}: change that one").into());
            }
            hidden.add(path);
        }
        for step in self.journal.files.iter().filter(|step| !usage.is_mount_point(&step.path)) {
            let is_pending = self.is_new || step.is_pending(&self.slots)?;
            if is_pending && check_file(&self.root, usage, &step.path)? {
                // A check stages nothing.
                let is_checked_file = self.purpose == Purpose::Check && step.slot < received;
                if step.inode.is_some() || is_checked_file {
                    self.outcome.replaced += 1;
                } else {
                    self.outcome.removed += 1;
                }
            } else if self.purpose == Purpose::Check && self.is_missing(&step.path)? {
                self.outcome.missing += 1;
            }
        }
        if matches!(self.purpose, Purpose::Upload(_)) {
            self.outcome
                .warnings
                .extend(hidden.warning("not copied, because a pod has another volume there"));
        }
        Ok(())
    }
}

impl Drop for FileChange {
    fn drop(&mut self) {
        // With a journal, the slots may have the only copy of a replaced file.
        if matches!(self.dir.join(JOURNAL).try_exists(), Ok(false))
            && let Err(error) = remove(&self.dir)
        {
            tracing::warn!(%error, "cannot remove the staged files of volume {}", self.volume);
        }
    }
}

/// Checks that an ID is safe as the name of a directory.
fn check_id(id: &str) -> Result<(), Failure> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if id.is_empty() || id.len() > MAX_ID_BYTES || !id.bytes().all(is_allowed) {
        return Err(format!(
            "the ID {id:?} must be 1 to {MAX_ID_BYTES} lower-case letters, digits or hyphens"
        )
        .into());
    }
    Ok(())
}

/// Returns the places of the changes in a volume's directory: the second is that for an image.
pub(super) fn change_parents(dir: &Path) -> [PathBuf; 2] {
    [dir.join(CHANGES), dir.join(MOUNT).join(CHANGES)]
}

pub(super) fn lock(dir: &Path) -> Result<File, VolumeError> {
    let file = File::open(dir).map_err(VolumeError::io("open", dir))?;
    file.lock().map_err(VolumeError::io("lock", dir))?;
    Ok(file)
}

/// Removes the unused changes that have no journal, or whose journal `is_due`.
fn remove_changes(parent: &Path, is_due: &dyn Fn(SystemTime) -> bool) -> Result<(), VolumeError> {
    let _parent_lock = lock(parent)?;
    for id in entries(parent)? {
        let is_old_upload = |time: SystemTime| {
            id.ends_with(UPLOAD_SUFFIX) && time.elapsed().is_ok_and(|age| age > UPLOAD_RETENTION)
        };
        let dir = parent.join(&id);
        let Ok(dir_lock) = File::open(&dir) else { continue };
        if dir_lock.try_lock().is_err() {
            continue;
        }
        let journal = dir.join(JOURNAL);
        match journal.metadata().and_then(|metadata| metadata.modified()) {
            // An undo would take the slots of a partly removed change for files to take out of the volume.
            Ok(time) if (is_due(time) || is_old_upload(time)) && !dir.join(EXCLUSIVE).exists() => {
                fs::remove_file(&journal).map_err(VolumeError::io("remove", &journal))?;
                crate::files::sync(&dir)?;
                remove(&dir)?;
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => remove(&dir)?,
            _ => {}
        }
    }
    Ok(())
}

fn remove(dir: &Path) -> Result<(), VolumeError> {
    let parent = dir.parent().unwrap_or(dir);
    let parent = File::open(parent).map_err(VolumeError::io("open", parent))?;
    tree::remove(parent.as_fd(), dir.file_name().unwrap_or_default(), dir)
}
