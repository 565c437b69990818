//! An in-memory disk with a database file and a journal file. It can block, fill up, report false failures and lose
//! power.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use redb::{BackendError, Builder, StorageBackend};
use tokio::sync::watch;

use crate::embedded::disk::Opener;
use crate::embedded::journal::BLOCK_SIZE;
use crate::embedded::reserve::Reserve;
use crate::{Durability, Revision};

/// The fake disk. Clones share the same state.
#[derive(Clone, Debug)]
pub(super) struct FakeDisk(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    state: Mutex<State>,
    released: Condvar,
    syncs: watch::Sender<usize>,
    waiting: watch::Sender<bool>,
}

/// A small journal size, so that it fills quickly.
const JOURNAL_BYTES: usize = 48 * BLOCK_SIZE;

const DATABASE: usize = 0;
const JOURNAL: usize = 1;

/// One of the files.
#[derive(Debug)]
struct FakeFile(FakeDisk, usize);

#[derive(Clone, Debug, Default)]
struct FileContents {
    /// The contents that reads return.
    cached: Vec<u8>,
    /// The contents that survive a power failure, excluding `unsynced`.
    durable: Vec<u8>,
    unsynced: VecDeque<Change>,
}

#[derive(Clone, Debug, Default)]
struct State {
    files: [FileContents; 2],
    /// Whether syncs are blocked, per file.
    syncs_blocked: [bool; 2],
    full: bool,
    /// The allocated blocks of the database, which can be overwritten on a full disk.
    allocated: BTreeSet<usize>,
    /// The number of reserved blocks, followed by the number released to the full disk.
    reserve: usize,
    released_blocks: usize,
    fail_syncs: bool,
    operations: usize,
    crash_at: Option<(usize, u64)>,
    acknowledged: Vec<(String, Revision, Durability)>,
    crashed: Option<Box<State>>,
}

#[derive(Clone, Debug)]
enum Change {
    Length(usize),
    Write(usize, Vec<u8>),
}

/// The disk after a power failure, and the writes acknowledged before it.
pub(super) struct Crash {
    pub(super) disk: FakeDisk,
    pub(super) acknowledged: Vec<(String, Revision, Durability)>,
}

impl Default for FakeDisk {
    fn default() -> Self {
        Self::from(State::default())
    }
}

impl From<State> for FakeDisk {
    fn from(state: State) -> Self {
        Self(Arc::new(Inner {
            state: Mutex::new(state),
            released: Condvar::new(),
            syncs: watch::Sender::new(0),
            waiting: watch::Sender::new(false),
        }))
    }
}

impl FakeDisk {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap()
    }

    pub(super) fn opener(&self) -> Opener {
        let (database, journal) = (self.clone(), self.clone());
        Opener {
            path: "platter".into(),
            open: Box::new(move |builder: &Builder| {
                builder.create_with_backend(FakeFile(database.clone(), DATABASE))
            }),
            open_journal: Box::new(move || Ok(Box::new(FakeFile(journal.clone(), JOURNAL)))),
            reserve: Box::new(self.clone()),
            journal_bytes: JOURNAL_BYTES,
        }
    }

    /// Simulates a power failure. `seed` selects which unsynced writes survive.
    pub(super) fn crash(&self, seed: u64) -> Crash {
        Crash::from(self.state().after_power_loss(seed))
    }

    /// Returns the disk after the process is killed: all writes survive, synced or not.
    pub(super) fn kill(&self) -> Self {
        let state = self.state();
        Self::from(state.with_files(state.files.clone()))
    }

    /// Records a power failure at this operation while the test continues. See [`Self::take_crash`].
    pub(super) fn crash_at(&self, operation: usize, seed: u64) {
        let mut state = self.state();
        state.crash_at = Some((state.operations + operation, seed));
    }

    pub(super) fn take_crash(&self) -> Option<Crash> {
        self.state().crashed.take().map(|state| Crash::from(*state))
    }

    pub(super) fn acknowledge(&self, key: &str, revision: Revision, durability: Durability) {
        self.state().acknowledged.push((key.to_owned(), revision, durability));
    }

    /// Makes the next sync wait for [`Self::release`].
    pub(super) fn block_syncs(&self) {
        self.state().syncs_blocked = [true; 2];
    }

    /// Blocks only the database's syncs.
    pub(super) fn block_database_syncs(&self) {
        self.state().syncs_blocked[DATABASE] = true;
    }

    /// Waits until a sync is blocked.
    pub(super) async fn wait_for_blocked_sync(&self) {
        self.0.waiting.subscribe().wait_for(|waiting| *waiting).await.unwrap();
    }

    pub(super) fn release(&self) {
        self.state().syncs_blocked = [false; 2];
        self.0.released.notify_all();
    }

    pub(super) fn syncs(&self) -> usize {
        *self.0.syncs.borrow()
    }

    pub(super) async fn synced_after(&self, syncs: usize) {
        self.0.syncs.subscribe().wait_for(|count| *count > syncs).await.unwrap();
    }

    pub(super) fn set_full(&self, full: bool) {
        self.state().full = full;
    }

    /// Makes successful syncs report a failure.
    pub(super) fn set_fail_syncs(&self, fail_syncs: bool) {
        self.state().fail_syncs = fail_syncs;
    }

    /// Truncates the journal to `blocks` blocks, as a user freeing space might.
    pub(super) fn truncate_journal(&self, blocks: usize) {
        let journal = &mut self.state().files[JOURNAL];
        let mut surviving = std::mem::take(journal).cached;
        surviving.truncate(blocks * BLOCK_SIZE);
        *journal = FileContents { durable: surviving.clone(), cached: surviving, ..FileContents::default() };
    }

    /// Writes `blocks` at the start of the journal.
    pub(super) fn write_journal(&self, blocks: &[u8]) {
        let journal = FakeFile(self.clone(), JOURNAL);
        journal.set_len(JOURNAL_BYTES as u64).unwrap();
        journal.write(0, blocks).unwrap();
    }

    /// Flips one bit in the given block of the journal.
    pub(super) fn damage_journal(&self, block: usize) {
        self.state().files[JOURNAL].cached[block * BLOCK_SIZE + 60] ^= 1;
    }
}

impl From<State> for Crash {
    fn from(mut state: State) -> Self {
        let acknowledged = std::mem::take(&mut state.acknowledged);
        Self { disk: FakeDisk::from(state), acknowledged }
    }
}

impl Change {
    fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Length(length) => bytes.resize(*length, 0),
            Self::Write(offset, data) => bytes[*offset..offset + data.len()].copy_from_slice(data),
        }
    }
}

impl State {
    /// Returns the state that a new process sees, with these files.
    fn with_files(&self, files: [FileContents; 2]) -> Self {
        let (acknowledged, allocated) = (self.acknowledged.clone(), self.allocated.clone());
        Self { files, acknowledged, allocated, reserve: self.reserve, ..Self::default() }
    }

    /// Allocates blocks for a database write. Returns whether there was space.
    fn allocate(&mut self, at: usize, length: usize) -> bool {
        let blocks = (at / BLOCK_SIZE..(at + length).div_ceil(BLOCK_SIZE))
            .filter(|block| !self.allocated.contains(block));
        let new: Vec<usize> = blocks.collect();
        if self.full && new.len() > self.released_blocks {
            return false;
        }
        self.released_blocks = self.released_blocks.saturating_sub(new.len());
        self.allocated.extend(new);
        true
    }

    fn count_operation(&mut self) {
        self.operations += 1;
        if let Some((at, seed)) = self.crash_at
            && at == self.operations
        {
            self.crashed = Some(Box::new(self.after_power_loss(seed)));
        }
    }

    fn after_power_loss(&self, mut seed: u64) -> State {
        let files = self.files.each_ref().map(|file| {
            let mut surviving = file.durable.clone();
            for change in &file.unsynced {
                // Length changes always survive, so that surviving writes are in bounds. Any subset of writes may
                // survive.
                let length = matches!(change, Change::Length(_));
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                if length || (seed >> 60) & 1 == 1 {
                    change.apply(&mut surviving);
                }
            }
            FileContents { cached: surviving.clone(), durable: surviving, unsynced: VecDeque::new() }
        });
        self.with_files(files)
    }
}

impl FakeFile {
    fn change(&self, change: Change) -> io::Result<()> {
        let mut state = self.0.state();
        let has_space = match &change {
            Change::Write(at, data) if self.1 == DATABASE => state.allocate(*at, data.len()),
            // The journal is preallocated.
            _ => true,
        };
        if !has_space {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "no space left on device"));
        }
        state.count_operation();
        let file = &mut state.files[self.1];
        change.apply(&mut file.cached);
        file.unsynced.push_back(change);
        Ok(())
    }
}

/// The number of reserved blocks.
const RESERVE: usize = 64;

impl Reserve for FakeDisk {
    fn replenish(&mut self) -> bool {
        let mut state = self.state();
        if !state.full {
            (state.reserve, state.released_blocks) = (RESERVE, 0);
        }
        state.reserve == RESERVE
    }

    fn release_part(&mut self) -> bool {
        let mut state = self.state();
        let part = state.reserve.div_ceil(2);
        state.reserve -= part;
        state.released_blocks += part;
        part > 0
    }
}

impl StorageBackend for FakeFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.state().files[self.1].cached.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let offset = usize::try_from(offset).unwrap();
        let state = self.0.state();
        let range = state.files[self.1].cached.get(offset..offset + out.len());
        out.copy_from_slice(range.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        Ok(self.change(Change::Length(usize::try_from(length).unwrap()))?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let inner = &self.0.0;
        let mut state = self.0.state();
        while state.syncs_blocked[self.1] {
            inner.waiting.send_replace(true);
            state = inner.released.wait(state).unwrap();
        }
        state.count_operation();
        let file = &mut state.files[self.1];
        file.durable = file.cached.clone();
        file.unsynced.clear();
        let fail_syncs = state.fail_syncs;
        drop(state);
        inner.syncs.send_modify(|syncs| *syncs += 1);
        if fail_syncs { Err(io::Error::other("input/output error").into()) } else { Ok(()) }
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.change(Change::Write(usize::try_from(offset).unwrap(), data.to_vec()))?)
    }
}
