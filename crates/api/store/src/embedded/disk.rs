//! The on-disk files: a database and its write-ahead journal, their format, and the revision guarantees.
//!
//! In the database, `objects` maps each key to an 8-byte little-endian revision followed by the value. `meta` holds
//! numbers: `format`; `reserved`, an upper bound on all revisions that readers have seen; `closed`, the newest
//! revision, present only after a clean shutdown; and for the [`journal`](super::journal): `journal`, the secret that
//! signs its records, `journal-bytes`, its length, and `journal-record`, the number of the first record that is not yet
//! in the database.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::Bytes;
use redb::backends::FileBackend;
use redb::{
    Builder, Database, DatabaseError, ReadableDatabase, ReadableTable, StorageBackend, StorageError,
    TableDefinition, TableHandle,
};
use ring::rand::{SecureRandom, SystemRandom};

use super::direct_io::DirectIoFile;
use super::journal::{Change, Journal};
use super::meta::Meta;
use super::reserve::{Ballast, Reserve};
use crate::mvcc::FIRST_REVISION;
use crate::{Revision, Versioned};

pub(super) const OBJECTS: TableDefinition<&str, &[u8]> = TableDefinition::new("objects");
pub(super) const META: TableDefinition<&str, u64> = TableDefinition::new("meta");

/// The format that this code writes. Format 1 had no journal; that of format 2 had no halves.
const FORMAT: u64 = 3;

/// The suffix appended to the database's file name for its journal.
const JOURNAL_SUFFIX: &str = "-journal";

/// The journal's size. Each half holds a few hundred commits.
const JOURNAL_BYTES: usize = 2 << 20;

/// The number of revisions reserved at a time, and so the most that are skipped after a crash.
const REVISION_BATCH: Revision = 100_000;

/// redb's cache. Small, since all values are in memory anyway.
const CACHE_BYTES: usize = 2 << 20;

/// The error from opening a store file.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has the file open.
    #[error("{} is in use: stop the stead that runs with it, or choose another --data-dir", path.display())]
    InUse {
        /// The file.
        path: PathBuf,
    },
    /// The file was written by a newer version.
    #[error(
        "{} has format {found} and this stead knows formats up to {known}: run the stead that wrote it, or a \
         newer one",
        path.display()
    )]
    Newer {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u64,
        /// The newest supported format.
        known: u64,
    },
    /// The file is corrupt or is not a store.
    #[error(
        "{} is damaged or not a state file of stead ({reason}): run `stead store restore`, or restore it \
         from a backup; to start empty, which stops all pods and loses all objects, move it and its \
         journal away",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// A description of the corruption.
        reason: String,
    },
    /// The database is missing, but its journal exists.
    #[error(
        "{} is missing, but {} exists: restore it, from a backup if necessary; to start empty, which stops \
         all pods and loses all objects, move the journal away, too",
        path.display(),
        journal.display()
    )]
    Missing {
        /// The file.
        path: PathBuf,
        /// Its journal.
        journal: PathBuf,
    },
    /// An I/O error occurred.
    #[error("{} cannot be opened: {reason}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The operating system's error message.
        reason: String,
    },
    /// The writer thread could not be spawned.
    #[error("the store's writer cannot be started: {0}")]
    Thread(io::Error),
}

type Open = dyn Fn(&Builder) -> Result<Database, DatabaseError> + Send;
type OpenJournal = dyn Fn() -> io::Result<Box<dyn StorageBackend>> + Send;

/// Opens the store's files.
pub(super) struct Opener {
    pub(super) path: PathBuf,
    /// Opens the database. Called repeatedly, because redb must be reopened after a failed write.
    pub(super) open: Box<Open>,
    pub(super) open_journal: Box<OpenJournal>,
    pub(super) reserve: Box<dyn Reserve>,
    pub(super) journal_bytes: usize,
}

/// Opens the file at `path` once. Reopening the database reuses that descriptor.
pub(super) fn file_opener(path: &Path) -> Result<Opener, OpenError> {
    let io = |error: io::Error| OpenError::Io { path: path.into(), reason: error.to_string() };
    let mut journal = path.as_os_str().to_owned();
    journal.push(JOURNAL_SUFFIX);
    let journal = PathBuf::from(journal);
    // The database is always written before its journal is created.
    if length(path).map_err(io)? == 0 && length(&journal).map_err(io)? > 0 {
        return Err(OpenError::Missing { path: path.into(), journal });
    }
    let file = open_file(path).map_err(io)?;
    let open = move |builder: &Builder| builder.create_with_backend(FileBackend::new(file.try_clone()?));
    let open_journal = move || {
        let file = open_file(&journal)?;
        Ok(Box::new(DirectIoFile::new(file, &journal)?) as Box<dyn StorageBackend>)
    };
    Ok(Opener {
        path: path.into(),
        open: Box::new(open),
        open_journal: Box::new(open_journal),
        reserve: Box::new(Ballast::for_store(path)),
        journal_bytes: JOURNAL_BYTES,
    })
}

/// Returns the length of a file, or 0 if it does not exist.
fn length(path: &Path) -> io::Result<u64> {
    match std::fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        metadata => metadata.map(|metadata| metadata.len()),
    }
}

fn open_file(path: &Path) -> io::Result<File> {
    let file =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
    if file.metadata()?.len() == 0
        && let Some(dir) = path.parent().filter(|dir| !dir.as_os_str().is_empty())
    {
        // Sync the directory, or a power failure could lose the new file.
        File::open(dir)?.sync_all()?;
    }
    Ok(file)
}

impl Opener {
    fn database(&self, builder: &Builder) -> Result<Database, OpenError> {
        let path = self.path.clone();
        (self.open)(builder).map_err(|error| match error {
            DatabaseError::DatabaseAlreadyOpen | DatabaseError::LockProtocolMismatch => {
                OpenError::InUse { path }
            }
            DatabaseError::Storage(StorageError::Io(error)) if error.kind() != io::ErrorKind::InvalidData => {
                OpenError::Io { path, reason: reason(&redb::Error::Io(error)) }
            }
            error => OpenError::Damaged { path, reason: error.to_string() },
        })
    }

    /// Formats a write error for clients.
    fn write_error(&self, error: &redb::Error) -> String {
        format!("{} cannot be written: {}", self.path.display(), reason(error))
    }

    fn damaged(&self, reason: &impl ToString) -> OpenError {
        OpenError::Damaged { path: self.path.clone(), reason: reason.to_string() }
    }

    fn io(&self, error: impl Into<redb::Error>) -> OpenError {
        OpenError::Io { path: self.path.clone(), reason: reason(&error.into()) }
    }
}

fn is_full(error: &redb::Error) -> bool {
    matches!(error, redb::Error::Io(error) if error.kind() == io::ErrorKind::StorageFull)
}

/// Describes an error for the operator.
fn reason(error: &redb::Error) -> String {
    if is_full(error) {
        return "there is no space left on its disk: free some space".to_owned();
    }
    error.to_string()
}

/// Creates an empty database that appears to have been closed cleanly at `newest`.
pub(super) fn initialize(opener: &Opener, newest: Revision) -> Result<(), OpenError> {
    let database = opener.database(&builder())?;
    if read_meta(opener, &database)?.is_some() {
        return Err(opener.damaged(&"expected a new file, but it already contains data"));
    }
    let meta = Meta { format: FORMAT, reserved: newest, closed: Some(newest), journal: None };
    write(&database, &Changes::new(), &meta).map_err(|error| opener.io(error))
}

/// The new values or deletions, sorted by key like the database, so that each page is modified once.
type Changes = BTreeMap<Arc<str>, Option<Versioned>>;

/// The database and its write-ahead journal, with the means to reopen the database after a failure.
pub(super) struct Disk {
    opener: Opener,
    /// `None` during a checkpoint and after a failure.
    database: Option<Database>,
    journal: Journal,
    /// The checkpoint that is running concurrently with commits.
    running_checkpoint: Option<Checkpoint>,
    /// The changes for the next checkpoint.
    pending: Changes,
    reserved: Revision,
}

/// A checkpoint: a commit of journaled changes to the database, in a separate thread.
struct Checkpoint {
    /// Kept until the checkpoint is known to have succeeded.
    changes: Arc<Changes>,
    thread: JoinHandle<Result<Database, redb::Error>>,
}

impl Disk {
    /// Opens the files and returns their values and the newest revision. Revisions that may have been visible before a
    /// crash are skipped.
    pub(super) fn open(opener: Opener) -> Result<(Self, Vec<Versioned>, Revision), OpenError> {
        let mut builder = builder();
        // Verify all checksums. Everything is read below anyway, and corruption should be reported now.
        builder.set_check_integrity_on_open(true);
        let database = opener.database(&builder)?;
        let stored_meta = read_meta(&opener, &database)?;
        let mut values = if stored_meta.is_some() { read_objects(&opener, &database)? } else { Vec::new() };
        let file = (opener.open_journal)().map_err(|error| opener.io(error))?;
        let replay = stored_meta
            .as_ref()
            .filter(|stored_meta| stored_meta.closed.is_none())
            .and_then(|stored_meta| stored_meta.journal.as_ref());
        if replay.is_some_and(|journal_meta| file.len().is_ok_and(|length| length < journal_meta.bytes)) {
            let journal = format!("{}{JOURNAL_SUFFIX}", opener.path.display());
            return Err(
                opener.damaged(&format!("it was not closed cleanly, and {journal} is missing or truncated"))
            );
        }
        let secret = new_secret().map_err(|error| opener.io(error))?;
        let mut journal =
            Journal::new(file, opener.journal_bytes, secret).map_err(|error| opener.io(error))?;
        let records =
            match replay {
                Some(journal_meta) => journal.read(journal_meta.secret, journal_meta.first_record).map_err(
                    |error| match error.kind() {
                        io::ErrorKind::InvalidData => opener.damaged(&error),
                        _ => opener.io(error),
                    },
                )?,
                None => Vec::new(),
            };
        let revision = match &stored_meta {
            None => FIRST_REVISION,
            Some(Meta { closed: Some(closed), .. }) => *closed,
            Some(Meta { reserved, .. }) => records.last().map_or(*reserved, |last| last.reserved) + 1,
        };
        let pending: Changes = records.into_iter().flat_map(|record| record.changes).collect();
        values.retain(|value| !pending.contains_key(&value.key));
        values.extend(pending.values().flatten().cloned());
        if let Some(newest) = values.iter().map(|value| value.revision).max()
            && newest > revision
        {
            return Err(opener
                .damaged(&format!("it contains revision {newest}, but its last revision is {revision}")));
        }
        let reserved = revision + REVISION_BATCH;
        let mut disk =
            Self { opener, database: Some(database), journal, running_checkpoint: None, pending, reserved };
        disk.opener.reserve.replenish();
        // Only a database commit can clear the clean-shutdown marker or change the format.
        let is_open =
            replay.is_some() && stored_meta.as_ref().is_some_and(|stored_meta| stored_meta.format == FORMAT);
        if !is_open || !disk.journal.append_startup_record(reserved) {
            disk.checkpoint(reserved, None).map_err(|error| disk.opener.io(error))?;
        }
        Ok((disk, values, revision))
    }

    /// Checks that the disk has space for the store to grow.
    ///
    /// # Errors
    ///
    /// Returns the message for clients if the disk is full.
    pub(super) fn check_space(&mut self) -> Result<(), String> {
        if self.opener.reserve.replenish() {
            return Ok(());
        }
        let full = io::Error::from(io::ErrorKind::StorageFull);
        Err(self.opener.write_error(&redb::Error::Io(full)))
    }

    /// Returns the highest revision that may become visible before the next commit.
    pub(super) fn reserved(&self) -> Revision {
        self.reserved
    }

    /// Atomically persists `changes` (`None` deletes a key), where `revision` is the newest. After an error they may or
    /// may not be on disk, so the next commit must write their keys again.
    pub(super) fn commit(
        &mut self,
        changes: impl Iterator<Item = Change>,
        revision: Revision,
    ) -> Result<(), String> {
        let reserved = if revision + REVISION_BATCH / 2 > self.reserved {
            revision + REVISION_BATCH
        } else {
            self.reserved
        };
        let changes: Vec<Change> = changes.collect();
        let record = self.journal.encode_record(reserved, &changes);
        if self.journal.is_too_full(&record) {
            self.start_checkpoint();
        }
        let is_journaled = self.journal.append(&record);
        self.pending.extend(changes);
        if !is_journaled {
            self.checkpoint(reserved, None).map_err(|error| self.opener.write_error(&error))?;
        }
        self.reserved = reserved;
        Ok(())
    }

    /// Records a clean shutdown at `revision` and closes the files.
    pub(super) fn close(mut self, revision: Revision) -> Result<(), String> {
        let closed = self.checkpoint(self.reserved, Some(revision));
        let closed = closed.and_then(|()| match self.database.take() {
            Some(database) => database.close().map_err(redb::Error::from),
            None => Ok(()),
        });
        closed.map_err(|error| self.opener.write_error(&error))
    }

    /// Starts a background checkpoint of this half of the journal, and switches to the other half.
    fn start_checkpoint(&mut self) {
        self.finish_checkpoint();
        if !self.journal.switch_half() {
            return;
        }
        let journal = Some(self.journal.metadata());
        let metadata = Meta { format: FORMAT, reserved: self.reserved, closed: None, journal };
        let Some(database) = self.database.take() else { return };
        let changes = Arc::new(std::mem::take(&mut self.pending));
        let written = Arc::clone(&changes);
        let checkpoint = move || write(&database, &written, &metadata).map(|()| database);
        match std::thread::Builder::new().name("store-settler".to_owned()).spawn(checkpoint) {
            Ok(thread) => self.running_checkpoint = Some(Checkpoint { changes, thread }),
            Err(_) => self.pending = Arc::unwrap_or_clone(changes),
        }
    }

    /// Waits for the running checkpoint. If it failed, its changes are still in the journal.
    fn finish_checkpoint(&mut self) {
        let Some(Checkpoint { changes, thread }) = self.running_checkpoint.take() else { return };
        match thread.join() {
            Ok(Ok(database)) => {
                self.database = Some(database);
                self.journal.release_other_half();
                return;
            }
            Ok(Err(error)) => tracing::warn!("{}", self.opener.write_error(&error)),
            Err(_) => tracing::error!("the thread that writes the store's database panicked"),
        }
        let newer = std::mem::replace(&mut self.pending, Arc::unwrap_or_clone(changes));
        self.pending.extend(newer);
    }

    /// Checkpoints all changes and restarts the journal. After an error, the next commit tries again.
    fn checkpoint(&mut self, reserved: Revision, closed: Option<Revision>) -> Result<(), redb::Error> {
        self.finish_checkpoint();
        // If the commit fails, it is unknown whether it was applied, and so where the journal starts.
        self.journal.stop();
        let metadata = Meta { format: FORMAT, reserved, closed, journal: Some(self.journal.metadata()) };
        let mut try_checkpoint = || {
            let database = match self.database.take() {
                Some(database) => database,
                None => (self.opener.open)(&builder())?,
            };
            write(&database, &self.pending, &metadata).map(|()| database)
        };
        self.database = loop {
            match try_checkpoint() {
                Err(error) if is_full(&error) && self.opener.reserve.release_part() => {}
                done => break Some(done?),
            }
        };
        self.pending = Changes::new();
        self.journal.restart();
        Ok(())
    }
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE_BYTES);
    builder
}

/// Returns a cryptographically random number.
fn new_secret() -> io::Result<u64> {
    let mut bytes = [0; 8];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| io::Error::other("the system's random number generator failed"))?;
    Ok(u64::from_le_bytes(bytes))
}

/// Reads the database's metadata. Returns `None` for a new database.
fn read_meta(opener: &Opener, database: &Database) -> Result<Option<Meta>, OpenError> {
    let read = || -> Result<_, redb::Error> {
        let transaction = database.begin_read()?;
        let names: Vec<String> = transaction.list_tables()?.map(|table| table.name().to_owned()).collect();
        let mut numbers = [None; Meta::NAMES.len()];
        if names.iter().any(|name| name == META.name()) {
            let meta = transaction.open_table(META)?;
            for (number, name) in numbers.iter_mut().zip(Meta::NAMES) {
                *number = meta.get(name)?.map(|value| value.value());
            }
        }
        Ok((names, numbers))
    };
    let (names, numbers) = read().map_err(|error| opener.damaged(&error))?;
    match (numbers[0], Meta::from_numbers(numbers)) {
        (Some(found), _) if found > FORMAT => {
            Err(OpenError::Newer { path: opener.path.clone(), found, known: FORMAT })
        }
        (_, Some(meta)) => Ok(Some(meta)),
        (None, None) if names.is_empty() => Ok(None),
        _ => Err(opener.damaged(&"its tables belong to another program")),
    }
}

fn read_objects(opener: &Opener, database: &Database) -> Result<Vec<Versioned>, OpenError> {
    let read = || -> Result<_, redb::Error> {
        let objects = database.begin_read()?.open_table(OBJECTS)?;
        let mut values = Vec::new();
        for entry in objects.iter()? {
            let (key, value) = entry?;
            values.push(decode(key.value(), value.value()));
        }
        Ok(values)
    };
    let values = read().map_err(|error| opener.damaged(&error))?;
    values.into_iter().collect::<Option<_>>().ok_or_else(|| opener.damaged(&"a value has no revision"))
}

/// Writes the changes and the new metadata in one transaction.
fn write(database: &Database, changes: &Changes, metadata: &Meta) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    {
        let mut objects = transaction.open_table(OBJECTS)?;
        for (key, value) in changes {
            match value {
                Some(value) => drop(objects.insert(&**key, encode(value).as_slice())?),
                None => drop(objects.remove(&**key)?),
            }
        }
        let mut meta = transaction.open_table(META)?;
        for (name, number) in Meta::NAMES.into_iter().zip(metadata.numbers()) {
            match number {
                Some(number) => drop(meta.insert(name, number)?),
                None => drop(meta.remove(name)?),
            }
        }
    }
    Ok(transaction.commit()?)
}

/// Encodes a value in the on-disk format.
pub(super) fn encode(value: &Versioned) -> Vec<u8> {
    [&value.revision.to_le_bytes(), &value.value[..]].concat()
}

pub(super) fn decode(key: &str, stored: &[u8]) -> Option<Versioned> {
    let (revision, value) = stored.split_first_chunk()?;
    let value = Bytes::copy_from_slice(value);
    Some(Versioned { key: key.into(), value, revision: Revision::from_le_bytes(*revision) })
}
