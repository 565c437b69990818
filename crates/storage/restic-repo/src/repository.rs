//! Opens repositories, and commits and lists their backups.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use blocks::chunker::Chunker;
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;
use serde_json::Value;

use crate::error::Error;
use crate::format::FormatError;
use crate::format::config::Config;
use crate::format::id::Id;
use crate::format::key::{Key, KeyFile};
use crate::format::snapshot::{Snapshot, Summary};
use crate::lock::{Lock, Mode};
use crate::repository_location::RepositoryLocation;
use crate::restore::Contents;
use crate::storage::{EncryptedFiles, Kind, NO_ID, Storage, StorageError};
use crate::{keys, probe, settings};

/// Earlier versions gave incomplete backups this tag. Now a snapshot is written only on completion.
const UNFINISHED_TAG: &str = "unfinished";
/// An unfinished snapshot older than this belongs to an interrupted run.
const UNFINISHED_TTL: SignedDuration = SignedDuration::from_hours(24);
/// The number of hex digits in a displayed backup ID.
const SHORT_ID_LEN: usize = 8;

/// One backup.
#[derive(Clone, Debug)]
pub struct Backup {
    /// The short ID of its snapshot. A copy that stead has made keeps the ID of its original.
    pub id: String,
    /// The time at which the backup started.
    pub started_at: Timestamp,
    /// The time at which it was stored. Without a record of that, it is the start.
    pub finished_at: Timestamp,
    /// The host that created the backup.
    pub host: String,
    /// A human-readable description of the contents.
    pub description: String,
    /// The bytes in all its files, without holes.
    pub size: u64,
    /// The bytes that it added to the repository.
    pub added_bytes: u64,
    /// Its restic tags.
    pub tags: Vec<String>,
    /// The value of [`crate::Writer::set_catalog`], or null. `restic tag` and `restic copy` drop it.
    pub catalog: Value,
    /// The full snapshot ID.
    pub(crate) snapshot: Id,
    /// The same, or in a copy that of its original.
    pub(crate) first_snapshot: Id,
    pub(crate) tree: Id,
}

/// A backup whose data is stored.
pub(crate) struct NewBackup {
    pub(crate) started_at: Timestamp,
    pub(crate) host: String,
    pub(crate) description: String,
    pub(crate) tags: Vec<String>,
    pub(crate) catalog: Value,
    pub(crate) tree: Id,
    pub(crate) summary: Summary,
}

/// An open repository.
#[derive(Clone)]
pub struct Repository {
    pub(crate) files: EncryptedFiles,
    pub(crate) chunker: Arc<Chunker>,
    id: Id,
    /// See [`Repository::owned_by`].
    cluster: Option<String>,
    /// See [`Repository::own_only`].
    marker: Option<&'static str>,
}

impl fmt::Debug for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Repository").field("place", &self.location()).finish_non_exhaustive()
    }
}

impl Repository {
    /// Returns whether a repository exists at the location.
    ///
    /// # Errors
    ///
    /// Fails if the location cannot be read.
    pub fn exists(location: &RepositoryLocation) -> Result<bool, Error> {
        Storage(location.clone()).has_config().map_err(Error::repository(&location.display_name))
    }

    /// Opens an existing repository.
    ///
    /// # Errors
    ///
    /// Fails if there is none, the password is wrong or the location cannot be read.
    pub fn open(location: &RepositoryLocation, password: &str) -> Result<Self, Error> {
        if !Self::exists(location)? {
            return Err(Error::Missing { location: location.display_name.clone() });
        }
        let storage = Storage(location.clone());
        let failed = Error::repository(&location.display_name);
        let trimmed = settings::trim(password);
        let mut key = keys::unlock(&storage, trimmed);
        // Earlier releases did not trim passwords, and restic does not trim `RESTIC_PASSWORD`.
        if trimmed != password && !matches!(key, Ok(Some(_))) {
            key = keys::unlock(&storage, password).transpose().or(key.transpose()).transpose();
        }
        let key = key.map_err(&failed)?;
        let key = key.ok_or_else(|| Error::Password { location: location.display_name.clone() })?;
        Self::with_key(storage, key).map_err(failed)
    }

    /// Creates a repository. Its data cannot be recovered without the password, which is [trimmed](settings::trim).
    ///
    /// # Errors
    ///
    /// Fails if one already exists or the location cannot be written.
    pub fn create(location: &RepositoryLocation, password: &str) -> Result<Self, Error> {
        let storage = Storage(location.clone());
        let failed = Error::repository(&location.display_name);
        if Self::exists(location)? {
            return Err(failed(FormatError("a repository already exists there".to_owned()).into()));
        }
        if !storage.list(Kind::Snapshot).map_err(&failed)?.is_empty() {
            let reason =
                "its file `config` is missing, and a new key would not open its snapshots: put the file back";
            return Err(failed(FormatError(reason.to_owned()).into()));
        }
        let password = settings::trim(password);
        if password.is_empty() {
            return Err(Error::settings(&location.display_name)(
                "its password is blank: choose another".to_owned(),
            ));
        }
        let initialize = || -> Result<Self, StorageError> {
            let (file, key) = KeyFile::create(password)?;
            let file = serde_json::to_vec(&file).map_err(|error| FormatError(error.to_string()))?;
            let id = Id::digest(&file);
            keys::remember(id, password, &key);
            storage.create()?;
            // Write the config last, so that its presence implies a key file and suitable storage.
            storage.write(Kind::Key, &id, file.into())?;
            probe::check_new_key(&storage, id).inspect_err(|_| _ = storage.remove(Kind::Key, &id))?;
            let files = EncryptedFiles {
                storage: storage.clone(),
                key: key.clone(),
                compresses: false,
                local_dir: None,
            };
            files.write(Kind::Config, &Config::new())?;
            Self::with_key(storage, key)
        };
        initialize().map_err(failed)
    }

    /// Opens the repository with its master key and reads the config.
    fn with_key(storage: Storage, key: Key) -> Result<Self, StorageError> {
        let mut files = EncryptedFiles { storage, key, compresses: false, local_dir: None };
        let config: Config = files.read(Kind::Config, &NO_ID)?;
        files.compresses = config.compresses()?;
        Ok(Self { chunker: Arc::new(config.chunker()?), files, id: config.id, cluster: None, marker: None })
    }

    /// Hides the snapshots of other programs from [`Repository::list`] and [`Repository::find`]. `marker` is a file in
    /// the root of every backup. It identifies those that do not name stead as their program: early releases wrote no
    /// such name, and `restic tag` and `restic copy` can drop it.
    #[must_use]
    pub fn own_only(self, marker: &'static str) -> Self {
        Self { marker: Some(marker), ..self }
    }

    /// Declares this process the leader of a cluster. It then removes the locks of that cluster's former leaders
    /// without waiting for them to expire.
    #[must_use]
    pub fn owned_by(self, cluster: &str) -> Self {
        Self { cluster: Some(cluster.to_owned()), ..self }
    }

    /// Sets a private directory on this host for temporary files, and for the progress of interrupted backups.
    #[must_use]
    pub fn with_local_dir(mut self, dir: &Path) -> Self {
        self.files.local_dir = Some(dir.to_owned());
        self
    }

    /// Returns the location as the user specified it.
    pub fn location(&self) -> &str {
        &self.files.storage.0.display_name
    }

    /// Returns the random ID that the repository got when it was created.
    pub fn id(&self) -> String {
        self.id.to_string()
    }

    pub(crate) fn map_error(&self) -> impl Fn(StorageError) -> Error {
        Error::repository(self.location())
    }

    /// Takes a shared lock, which keeps stead and restic from pruning.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Locked`] during a prune, or if the repository cannot be written.
    pub fn lock(&self) -> Result<Lock, Error> {
        self.acquire(Mode::Shared)
    }

    /// Like [`Repository::lock`], but returns `None` if the lock cannot be written, so that read-only and full
    /// repositories can be read.
    ///
    /// # Errors
    ///
    /// Fails with [`Error::Locked`] during a prune.
    pub fn lock_for_reading(&self) -> Result<Option<Lock>, Error> {
        match self.lock() {
            Err(error @ Error::Locked { .. }) => Err(error),
            outcome => Ok(outcome.ok()),
        }
    }

    pub(crate) fn acquire(&self, mode: Mode) -> Result<Lock, Error> {
        let outcome = Lock::acquire(&self.files, mode, self.cluster.clone()).map_err(self.map_error())?;
        outcome.map_err(|holder| Error::Locked { location: self.location().to_owned(), holder })
    }

    /// Completes a backup whose blobs were all stored or found while `lock` was held.
    pub(crate) fn commit(&self, lock: &Lock, backup: NewBackup) -> Result<Backup, Error> {
        let snapshot = Snapshot {
            time: backup.started_at,
            program_version: concat!("stead ", env!("CARGO_PKG_VERSION")).to_owned(),
            tree: backup.tree,
            paths: vec!["/".to_owned()],
            hostname: backup.host,
            username: "root".to_owned(),
            tags: backup.tags,
            catalog: backup.catalog,
            summary: Some(backup.summary),
            description: Some(backup.description),
            stead_id: None,
        };
        self.remove_abandoned(&snapshot.hostname)?;
        let id = self.write_snapshot(lock, &snapshot)?;
        Ok(backup_from_snapshot((id, snapshot)))
    }

    /// Writes a snapshot file, unless `lock` has been lost.
    pub(crate) fn write_snapshot(&self, lock: &Lock, snapshot: &impl Serialize) -> Result<Id, Error> {
        lock.check().map_err(self.map_error())?;
        let id = self.files.write(Kind::Snapshot, snapshot).map_err(self.map_error())?;
        // This process may have been paused for a whole prune since the first check.
        if let Err(lost @ StorageError::LockLost) = lock.check() {
            self.files
                .storage
                .remove(Kind::Snapshot, &id)
                .and(Err::<(), _>(lost))
                .map_err(self.map_error())?;
        }
        Ok(id)
    }

    /// Removes unfinished snapshots that an earlier version left on this host. Backups in progress are kept, regardless
    /// of their hostname and clock.
    fn remove_abandoned(&self, host: &str) -> Result<(), Error> {
        for (id, snapshot) in self.snapshots()? {
            if is_unfinished(&snapshot) && is_abandoned(&snapshot, host) {
                self.files.storage.try_remove(Kind::Snapshot, &id).map_err(self.map_error())?;
            }
        }
        Ok(())
    }

    /// Returns all snapshots, including unfinished ones.
    pub(crate) fn snapshots(&self) -> Result<Vec<(Id, Snapshot)>, Error> {
        self.files.read_all(Kind::Snapshot).map_err(self.map_error())
    }

    /// All backups, the oldest first.
    ///
    /// # Errors
    ///
    /// When the repository cannot be read.
    pub fn list(&self) -> Result<Vec<Backup>, Error> {
        let finished = self.snapshots()?.into_iter().filter(|(_, snapshot)| !is_unfinished(snapshot));
        let mut backups = Vec::new();
        let mut contents = None;
        for (id, snapshot) in finished {
            let is_labelled = snapshot.program_version.starts_with("stead ");
            let is_candidate = snapshot.paths == ["/"] || snapshot.description.is_some();
            let backup = backup_from_snapshot((id, snapshot));
            let is_listed = match self.marker {
                Some(marker) if !is_labelled => {
                    is_candidate && self.has_file(&backup, marker, &mut contents)?
                }
                _ => true,
            };
            backups.extend(is_listed.then_some(backup));
        }
        // The checkpoints of a backup have its start time.
        backups.sort_by_cached_key(|backup| (backup.started_at, backup.finished_at, backup.id.clone()));
        // Two concurrent copies can both have written a backup.
        backups.dedup_by_key(|backup| backup.first_snapshot);
        Ok(backups)
    }

    /// Replaces the short IDs of snapshots with those of their backups, which differ for copies.
    pub(crate) fn backup_ids(&self, mut ids: Vec<String>) -> Result<Vec<String>, Error> {
        if ids.is_empty() {
            return Ok(ids);
        }
        for (file, snapshot) in self.snapshots()? {
            if let Some(id) = ids.iter_mut().find(|id| **id == short_id(&file)) {
                *id = short_id(&snapshot.stead_id.unwrap_or(file));
            }
        }
        Ok(ids)
    }

    /// Returns whether the root of a backup has this file. `cache` keeps the index between calls.
    fn has_file(&self, backup: &Backup, name: &str, cache: &mut Option<Contents>) -> Result<bool, Error> {
        match self.cached_contents(backup, cache)?.find(name.as_ref()) {
            // A damaged backup stays listed, or a restore would silently pick an older one.
            Err(Error::Damaged { .. }) => Ok(true),
            found => Ok(found?.is_some()),
        }
    }

    /// Returns the backup with the given ID prefix, or for `None` the latest complete backup of a whole cluster.
    ///
    /// # Errors
    ///
    /// Fails if no backup or more than one matches, or the repository cannot be read.
    pub fn find(&self, id_prefix: Option<&str>) -> Result<Backup, Error> {
        let mut backups = self.list()?;
        if let Some(id_prefix) = id_prefix {
            let matches = |id: &Id| id.to_string().starts_with(id_prefix);
            backups.retain(|entry| matches(&entry.first_snapshot) || matches(&entry.snapshot));
            if backups.len() > 1 {
                return Err(self.unknown_backup(id_prefix));
            }
        } else if let Some(latest) = backups.last().map(|backup| backup.id.clone()) {
            backups.retain(|backup| backup.is_complete() && backup.origin().namespace.is_none());
            return backups
                .pop()
                .ok_or_else(|| Error::NoneComplete { location: self.location().to_owned(), latest });
        }
        backups.pop().ok_or_else(|| self.unknown_backup(id_prefix.unwrap_or("latest")))
    }

    fn unknown_backup(&self, id_prefix: &str) -> Error {
        Error::Unknown { location: self.location().to_owned(), name: id_prefix.to_owned() }
    }
}

fn is_unfinished(snapshot: &Snapshot) -> bool {
    // restic writes no description, and its users may choose any tag.
    snapshot.description.is_some() && snapshot.tags.iter().any(|tag| tag == UNFINISHED_TAG)
}

/// Returns whether `host` wrote the snapshot longer ago than [`UNFINISHED_TTL`].
fn is_abandoned(snapshot: &Snapshot, host: &str) -> bool {
    let stored_at = snapshot.summary.as_ref().map_or(snapshot.time, |summary| summary.backup_end);
    snapshot.hostname == host && Timestamp::now().duration_since(stored_at) > UNFINISHED_TTL
}

pub(crate) fn short_id(snapshot: &Id) -> String {
    snapshot.to_string()[..SHORT_ID_LEN].to_owned()
}

pub(crate) fn backup_from_snapshot((id, snapshot): (Id, Snapshot)) -> Backup {
    let summary = snapshot.summary.unwrap_or_default();
    let first_snapshot = snapshot.stead_id.unwrap_or(id);
    Backup {
        id: short_id(&first_snapshot),
        started_at: snapshot.time,
        finished_at: summary.backup_end.max(snapshot.time),
        host: snapshot.hostname,
        description: snapshot.description.unwrap_or_default(),
        size: summary.total_bytes_processed,
        added_bytes: summary.data_added_packed,
        tags: snapshot.tags,
        catalog: snapshot.catalog,
        snapshot: id,
        first_snapshot,
        tree: snapshot.tree,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use tokio::runtime::Runtime;

    use super::*;
    use crate::Part;

    /// A temporary repository, deleted on drop.
    pub(crate) struct Fixture {
        repository: Repository,
        dir: tempfile::TempDir,
        _runtime: Runtime,
    }

    impl Fixture {
        pub(crate) fn new() -> Self {
            let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
            let dir = tempfile::tempdir().unwrap();
            let location =
                RepositoryLocation::parse(&dir.path().display().to_string(), runtime.handle()).unwrap();
            let repository = Repository::create(&location, "secret").unwrap();
            Self { repository, dir, _runtime: runtime }
        }

        pub(crate) fn files(&self) -> EncryptedFiles {
            self.repository.files.clone()
        }
    }

    /// Returns the start times of unfinished snapshots, in hours from now.
    fn unfinished_start_hours(repository: &Repository) -> Vec<i64> {
        let backups = repository.snapshots().unwrap().into_iter().filter(|(_, entry)| is_unfinished(entry));
        backups.map(|(_, entry)| entry.time.duration_since(Timestamp::now()).as_hours()).collect()
    }

    #[test]
    fn nothing_is_written_to_the_mount_point_of_an_unmounted_folder() {
        let fixture = Fixture::new();
        let folder = fixture.dir.path();
        std::fs::remove_dir_all(folder).unwrap();
        std::fs::create_dir(folder).unwrap();
        let error = fixture.files().storage.write(Kind::Pack, &NO_ID, vec![1].into()).unwrap_err();
        assert!(error.to_string().contains("the whole repository has disappeared"), "{error}");
        assert_eq!(folder.read_dir().unwrap().count(), 0);
    }

    #[test]
    fn untrimmed_password_of_an_earlier_release_still_works() {
        let fixture = Fixture::new();
        let password = "\u{feff}old ";
        let (file, key) = KeyFile::create(password).unwrap();
        let file = serde_json::to_vec(&file).unwrap();
        let files = EncryptedFiles { key, ..fixture.files() };
        files.storage.write(Kind::Key, &Id::digest(&file), file.into()).unwrap();
        files.write(Kind::Config, &Config::new()).unwrap();
        Repository::open(&files.storage.0, password).unwrap();
    }

    #[test]
    fn unfinished_snapshots_are_hidden_and_removed_when_abandoned() {
        let fixture = Fixture::new();
        let repository = &fixture.repository;
        for hours in [-49, 5] {
            let other = Snapshot {
                time: Timestamp::now() + SignedDuration::from_mins(hours * 60 + 1),
                program_version: String::new(),
                tree: NO_ID,
                paths: Vec::new(),
                hostname: "node".to_owned(),
                username: String::new(),
                tags: vec![UNFINISHED_TAG.to_owned()],
                summary: None,
                catalog: Value::Null,
                description: Some(String::new()),
                stead_id: None,
            };
            repository.files.write(Kind::Snapshot, &other).unwrap();
        }
        let part = Part { path: "/a".into(), content: crate::Content::Bytes(b"1".to_vec()) };
        let stored = repository.store("node", "", [Ok(part)]).unwrap();
        assert_eq!(repository.contents(&stored).unwrap().read("/a".as_ref()).unwrap(), b"1");
        assert_eq!(repository.list().unwrap().len(), 1);
        assert_eq!(unfinished_start_hours(repository), [5], "its clock is ahead, and it is still at work");
    }
}
