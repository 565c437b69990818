//! The files: a database, the journal before it, their format, and what their counter promises.
//!
//! In the database `objects` maps a key to its value behind eight bytes of revision (little endian). `meta` has
//! numbers: `format`; `reserved`, a revision that no reader was ever shown one above of; `closed`, which is only there
//! while the files are closed cleanly and then is the newest revision; and, of the [`journal`](super::journal),
//! `journal`, the secret that its records are signed with, `journal-bytes`, its length, and `journal-record`, the
//! number of the first record that says more than the database.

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

/// What is added to the name of the database for that of its journal.
const JOURNAL_SUFFIX: &str = "-journal";

/// How large the journal is: some hundred commits in each half.
const JOURNAL_BYTES: usize = 2 << 20;

/// How many revisions are reserved at a time. After a crash at most so many numbers are skipped.
const REVISION_BATCH: Revision = 100_000;

/// redb's cache. Small, since all values are in memory anyway.
const CACHE_BYTES: usize = 2 << 20;

/// Why a store's file was not opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has it.
    #[error("{} is in use: stop the stead that runs with it, or choose another --data-dir", path.display())]
    InUse {
        /// The file.
        path: PathBuf,
    },
    /// It was written by a newer version.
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
        /// The newest format known here.
        known: u64,
    },
    /// It is not what was written, or never was a store.
    #[error(
        "{} is damaged or not a state file of stead ({reason}): put a backup in its place; to start empty, which ends \
         all pods and loses all objects, move it away, and its journal with it",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What was found.
        reason: String,
    },
    /// It is gone, and what it was used with is not.
    #[error(
        "{} is missing, and {} is there: put it back, or a backup in its place; to start empty, which ends all pods \
         and loses all objects, move the journal away, too",
        path.display(),
        journal.display()
    )]
    Missing {
        /// The file.
        path: PathBuf,
        /// Its journal.
        journal: PathBuf,
    },
    /// The disk refused.
    #[error("{} cannot be opened: {reason}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// What the system said.
        reason: String,
    },
    /// The writer's thread was refused.
    #[error("the store's writer cannot be started: {0}")]
    Thread(io::Error),
}

type Open = dyn Fn(&Builder) -> Result<Database, DatabaseError> + Send;
type OpenJournal = dyn Fn() -> io::Result<Box<dyn StorageBackend>> + Send;

/// How to come by the files.
pub(super) struct Opener {
    pub(super) path: PathBuf,
    /// The database, again and again: after a failed write redb wants to be reopened.
    pub(super) open: Box<Open>,
    pub(super) open_journal: Box<OpenJournal>,
    pub(super) reserve: Box<dyn Reserve>,
    pub(super) journal_bytes: usize,
}

/// Opens the file at `path` once and for all: reopening does not look at the path again.
pub(super) fn file_opener(path: &Path) -> Result<Opener, OpenError> {
    let io = |error: io::Error| OpenError::Io { path: path.into(), reason: error.to_string() };
    let mut journal = path.as_os_str().to_owned();
    journal.push(JOURNAL_SUFFIX);
    let journal = PathBuf::from(journal);
    // The database has been written before its journal is made.
    if length(path).map_err(io)? == 0 && length(&journal).map_err(io)? > 0 {
        return Err(OpenError::Missing { path: path.into(), journal });
    }
    let file = open_file(path).map_err(io)?;
    let open = move |builder: &Builder| builder.create_with_backend(FileBackend::new(file.try_clone()?)?);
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

/// The length of a file, if it is there.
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
        // A new file's name is the folder's: without this, all of it may be gone after a power cut.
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

    /// What whoever writes is told.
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

/// In words for whoever can do something about it.
fn reason(error: &redb::Error) -> String {
    if is_full(error) {
        return "there is no space left on its disk: make room there".to_owned();
    }
    error.to_string()
}

/// Makes an empty database that seems to have been closed at `newest`.
pub(super) fn initialize(opener: &Opener, newest: Revision) -> Result<(), OpenError> {
    let database = opener.database(&builder())?;
    if read_meta(opener, &database)?.is_some() {
        return Err(opener.damaged(&"it is to be new, and is in use already"));
    }
    let meta = Meta { format: FORMAT, reserved: newest, closed: Some(newest), journal: None };
    write(&database, &Changes::new(), &meta).map_err(|error| opener.io(error))
}

/// What became of keys; by key, as the database has them, whose pages are then each changed once.
type Changes = BTreeMap<Arc<str>, Option<Versioned>>;

/// The database, or the way back to it after a failure, and the journal before it.
pub(super) struct Disk {
    opener: Opener,
    /// `None` while it is settling, and after a failure.
    database: Option<Database>,
    journal: Journal,
    /// What the database is taking over just now, beside the commits.
    running_checkpoint: Option<Checkpoint>,
    /// What it is to take over next.
    pending: Changes,
    reserved: Revision,
}

/// A commit to the database, in a thread of its own.
struct Checkpoint {
    /// Kept until it is known that the database has them.
    changes: Arc<Changes>,
    thread: JoinHandle<Result<Database, redb::Error>>,
}

impl Disk {
    /// Opens the files, and answers their values and the newest revision. Numbers that may have been shown before a
    /// crash are skipped.
    pub(super) fn open(opener: Opener) -> Result<(Self, Vec<Versioned>, Revision), OpenError> {
        let mut builder = builder();
        // Checksums of everything: all of it is read below anyway, and a damaged file is to be named, not to
        // be stumbled over later.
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
            return Err(opener.damaged(&format!("it was not closed, and {journal} is missing or cut off")));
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
            return Err(opener.damaged(&format!("it holds revision {newest}, and ends at {revision}")));
        }
        let reserved = revision + REVISION_BATCH;
        let mut disk =
            Self { opener, database: Some(database), journal, running_checkpoint: None, pending, reserved };
        disk.opener.reserve.replenish();
        // Only the database can say that it is not closed any more, or has another format.
        let is_open =
            replay.is_some() && stored_meta.as_ref().is_some_and(|stored_meta| stored_meta.format == FORMAT);
        if !is_open || !disk.journal.append_startup_record(reserved) {
            disk.checkpoint(reserved, None).map_err(|error| disk.opener.io(error))?;
        }
        Ok((disk, values, revision))
    }

    /// Whether there is room for more than there is now.
    ///
    /// # Errors
    ///
    /// What whoever writes is told.
    pub(super) fn check_space(&mut self) -> Result<(), String> {
        if self.opener.reserve.replenish() {
            return Ok(());
        }
        let full = io::Error::from(io::ErrorKind::StorageFull);
        Err(self.opener.write_error(&redb::Error::Io(full)))
    }

    /// The newest revision that may be shown before another commit.
    pub(super) fn reserved(&self) -> Revision {
        self.reserved
    }

    /// Puts `changes` (`None` removes a key) on disk, all or none of them, where `revision` is the newest.
    /// After an error they may be there or not, and the next commit must say again what holds for their keys.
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

    /// Records that the newest revision is known, and closes the files.
    pub(super) fn close(mut self, revision: Revision) -> Result<(), String> {
        let closed = self.checkpoint(self.reserved, Some(revision));
        let closed = closed.and_then(|()| match self.database.take() {
            Some(database) => database.close().map_err(redb::Error::from),
            None => Ok(()),
        });
        closed.map_err(|error| self.opener.write_error(&error))
    }

    /// Has the database take over what is in this half of the journal, and goes on in the other half meanwhile.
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

    /// Waits until the database has taken over what it was given. What it could not take is still in the journal.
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

    /// Brings the database up to the journal, and begins that anew. After an error the next commit tries a fresh start.
    fn checkpoint(&mut self, reserved: Revision, closed: Option<Revision>) -> Result<(), redb::Error> {
        self.finish_checkpoint();
        // Whether a failed commit is there after all, and where the journal begins then, nobody knows.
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

/// A number that nobody can guess.
fn new_secret() -> io::Result<u64> {
    let mut bytes = [0; 8];
    SystemRandom::new().fill(&mut bytes).map_err(|_| io::Error::other("the system has no random numbers"))?;
    Ok(u64::from_le_bytes(bytes))
}

/// What the database says of itself; `None` when it is new.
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
        _ => Err(opener.damaged(&"its tables are another program's")),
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

/// One commit: these changes, and what the database says of itself from then on.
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

/// A value as it lies on disk.
pub(super) fn encode(value: &Versioned) -> Vec<u8> {
    [&value.revision.to_le_bytes(), &value.value[..]].concat()
}

pub(super) fn decode(key: &str, stored: &[u8]) -> Option<Versioned> {
    let (revision, value) = stored.split_first_chunk()?;
    let value = Bytes::copy_from_slice(value);
    Some(Versioned { key: key.into(), value, revision: Revision::from_le_bytes(*revision) })
}
