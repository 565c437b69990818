//! The life of a change to a volume's files: its directory, its commit, its undo and its expiry.

use std::fs::{self, File};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use fs_tree::Target;
use node_rpc::files::{Change, Failure, Outcome};

use super::check::{Mounted, check_dir, check_file};
use super::install::Installer;
use super::journal::{JOURNAL, Journal};
use super::{Purpose, check_has_files};
use crate::files::{ensure_dir, entries, sync_file_system};
use crate::image::MOUNT;
use crate::{VolumeError, Volumes, quota, tree};

/// The directory beside a volume's data, with a directory for each change.
pub(super) const CHANGES: &str = "file-changes";
/// The directory of a change with its slots.
const SLOTS: &str = "files";
const MAX_ID_BYTES: usize = 64;

/// A change that is staged or about to be undone. Dropping it discards the files of one that was never committed.
#[derive(Debug)]
pub struct FileChange {
    volumes: Volumes,
    volume: String,
    pub(super) data: PathBuf,
    dir: PathBuf,
    /// Keeps the directory from expiring, and from being undone twice at once.
    _lock: File,
    pub(super) purpose: Purpose,
    pub(super) root: Target,
    pub(super) slots: Target,
    pub(super) journal: Journal,
    pub(super) outcome: Outcome,
}

impl Volumes {
    pub(super) fn begin_change(
        &self,
        volume: &str,
        path: &str,
        purpose: Purpose,
        id: Option<&str>,
    ) -> Result<FileChange, Failure> {
        check_has_files(&self.describe(volume)?)?;
        let data = self.path(volume)?;
        let parent = data.with_file_name(CHANGES);
        ensure_dir(&parent, 0o700)?;
        // An attempt that was killed may hold the space that this one needs.
        remove_changes(&parent, &|_| false)?;
        let _parent_lock = lock(&parent)?;
        let id = id.map_or_else(|| format!("{:016x}", fs_tree::nonce()), str::to_owned);
        check_id(&id)?;
        let dir = parent.join(&id);
        // An existing directory has the files that an earlier restore has replaced.
        if !ensure_dir(&dir, 0o700)? {
            return Err(format!("a restore with the ID {id} exists: choose another ID").into());
        }
        ensure_dir(&dir.join(SLOTS), 0o700)?;
        quota::share_project(&data, &dir.join(SLOTS)).map_err(VolumeError::io("set the quota of", &dir))?;
        let time = if let Purpose::Restore(time) = purpose { time } else { 0 };
        let change = Change { id, path: path.to_owned(), time, ..Change::default() };
        let dir_lock = lock(&dir)?;
        let mut opened = self.open_change(volume, data, dir, dir_lock, purpose)?;
        opened.journal.change = change;
        Ok(opened)
    }

    fn open_change(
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
        })
    }

    /// Returns the restores of files that can be undone, newest first.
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
        let mut change = self.open_change(volume, data, dir, dir_lock, Purpose::Restore(time))?;
        change.journal = journal;
        let recorded = &change.journal.change;
        if recorded.is_complete || !recorded.is_undone {
            change.journal.invert(&change.slots)?;
        }
        change.journal.change.time = time;
        Ok(change)
    }

    /// Removes the changes on this disk that were abandoned, or that `is_due` selects by the time of their journal.
    pub(crate) fn expire_file_changes(&self, is_due: &dyn Fn(&str, SystemTime) -> bool) {
        // Snapshots outnumber the volumes a hundredfold.
        let names =
            entries(&self.dir).unwrap_or_default().into_iter().filter(|name| !name.starts_with("snapshot-"));
        let dirs = names.map(|name| self.dir.join(name));
        for parent in dirs.flat_map(|dir| [dir.join(CHANGES), dir.join(MOUNT).join(CHANGES)]) {
            if parent.exists()
                && let Err(error) = remove_changes(&parent, &|time| is_due(CHANGES, time))
            {
                tracing::warn!(%error, "cannot remove the files that a restore has replaced");
            }
        }
    }
}

impl FileChange {
    /// Checks all files, and then replaces them one by one. They are durable on return.
    ///
    /// # Errors
    ///
    /// Fails without any effect if a file is in use or of the wrong type. After an I/O error, some files may have been
    /// replaced, and a restore can be undone.
    pub fn commit(mut self) -> Result<Outcome, Failure> {
        self.commit_steps(usize::MAX)?;
        Ok(std::mem::take(&mut self.outcome))
    }

    /// Commits, but stops like a killed process after `limit` renames.
    pub(super) fn commit_steps(&mut self, limit: usize) -> Result<(), Failure> {
        let mounted = Mounted::read(&self.data)?;
        let is_restore = matches!(self.purpose, Purpose::Restore(_));
        if self.purpose == Purpose::Check {
            return self.check(&mounted);
        }
        // A power failure must not leave a name with content that was never written.
        sync_file_system(&self.dir)?;
        self.check(&mounted)?;
        if is_restore {
            self.journal.write(&self.dir)?;
        }
        let installer =
            Installer { root: &self.root, slots: &self.slots, mounted: &mounted, keeps_replaced: is_restore };
        let partial = |failure: Failure| format!("{failure}; other files may already have been written");
        self.journal.dirs.iter().try_for_each(|step| installer.begin_dir(step)).map_err(partial)?;
        for step in self.journal.files.iter().take(limit) {
            if step.is_pending(&self.slots)? {
                installer.move_file(step).map_err(partial)?;
            }
        }
        if limit < self.journal.files.len() {
            return Ok(());
        }
        self.journal.dirs.iter().rev().try_for_each(|step| installer.end_dir(step)).map_err(partial)?;
        sync_file_system(&self.dir)?;
        if is_restore {
            self.journal.change.is_complete = true;
            self.journal.write(&self.dir)?;
            self.outcome.changes = vec![self.journal.change.clone()];
        }
        Ok(())
    }

    /// Checks every pending step, and counts the files that it replaces or removes.
    fn check(&mut self, mounted: &Mounted) -> Result<(), Failure> {
        // After a rollback or a move to another disk, the files would go to data that no pod uses.
        let current = fs::metadata(self.volumes.path(&self.volume)?)?;
        let opened = self.root.handle(b"")?.metadata()?;
        if (current.dev(), current.ino()) != (opened.dev(), opened.ino()) {
            return Err("its data was replaced during the transfer: try again".to_owned().into());
        }
        for step in self.journal.dirs.iter().filter(|step| step.after.is_some()) {
            check_dir(&self.root, &step.path)?;
        }
        for step in &self.journal.files {
            if !step.is_pending(&self.slots)? || !check_file(&self.root, mounted, &step.path)? {
                continue;
            }
            if step.inode.is_some() || self.purpose == Purpose::Check {
                self.outcome.replaced += 1;
            } else {
                self.outcome.removed += 1;
            }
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

fn lock(dir: &Path) -> Result<File, VolumeError> {
    let file = File::open(dir).map_err(VolumeError::io("open", dir))?;
    file.lock().map_err(VolumeError::io("lock", dir))?;
    Ok(file)
}

/// Removes the unused changes that have no journal, or whose journal `is_due`.
fn remove_changes(parent: &Path, is_due: &dyn Fn(SystemTime) -> bool) -> Result<(), VolumeError> {
    let _parent_lock = lock(parent)?;
    for id in entries(parent)? {
        let dir = parent.join(id);
        let Ok(dir_lock) = File::open(&dir) else { continue };
        if dir_lock.try_lock().is_err() {
            continue;
        }
        let journal = dir.join(JOURNAL);
        match journal.metadata().and_then(|metadata| metadata.modified()) {
            // An undo would take the slots of a partly removed change for files to take out of the volume.
            Ok(time) if is_due(time) => {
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
