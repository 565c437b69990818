//! Encrypts blobs, groups them into packs, and uploads those in the background.

use std::collections::{HashSet, VecDeque};
use std::mem;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use crate::capture::BlobStore;
use crate::error::Error;
use crate::format::FormatError;
use crate::format::blob::{self, Encoded};
use crate::format::id::Id;
use crate::format::index::{IndexFile, Pack};
use crate::format::pack::{self, Blob, Kind};
use crate::format::snapshot::Summary;
use crate::format::tree::Node;
use crate::index::Index;
use crate::inventory::Listing;
use crate::scratch::BlobSet;
use crate::storage::{self, EncryptedFiles, StorageError};
use crate::transfer::{RateLimiter, Transfer};
use crate::tree_reader::TreeReader;

/// The size and the blob count at which a pack is full.
pub(crate) const TARGET_PACK_BYTES: u64 = 8 << 20;
pub(crate) const MAX_BLOBS_PER_PACK: usize = 10_000;
/// A pack is uploaded at full speed, so under a bandwidth limit it holds a second's worth, but at least this much.
const MIN_PACK_BYTES: u64 = 2 << 20;
/// An index is written after this many blobs or this much time, so that an interrupted backup's data can be reused.
const MAX_UNINDEXED_BLOBS: usize = 20_000;
const INDEX_FLUSH_INTERVAL: Duration = Duration::from_mins(5);
const MAX_CONCURRENT_UPLOADS: usize = 3;

/// Adds blobs to a repository. After a failed upload every call fails, because later blobs may refer to lost ones.
pub(crate) struct Packer {
    pub(crate) files: EncryptedFiles,
    pub(crate) transfer: Transfer,
    limiter: RateLimiter,
    /// The blobs that are in the repository.
    index: Mutex<Index>,
    trees: Mutex<Trees>,
    /// The state, or the reason of the first failure.
    state: Mutex<Result<State, String>>,
}

struct Trees {
    reader: TreeReader,
    /// The trees that are intact if the index has them.
    checked: BlobSet,
}

struct State {
    /// The corrupt trees that the repository has no record of.
    damaged: Vec<Pack>,
    /// The blobs in open packs and in uploads.
    pending: HashSet<(Kind, Id)>,
    /// The open data pack and tree pack. Keeping trees separate makes them faster to read.
    open: [OpenPack; 2],
    uploads: VecDeque<JoinHandle<Result<Pack, StorageError>>>,
    unindexed: Vec<Pack>,
    indexed_at: Instant,
    added: Summary,
}

#[derive(Default)]
struct OpenPack {
    blobs: Vec<Blob>,
    bytes: Vec<Bytes>,
    length: usize,
}

impl Packer {
    pub(crate) fn new(files: EncryptedFiles, index: Index, transfer: Transfer) -> Self {
        let state = State {
            damaged: Vec::new(),
            pending: HashSet::new(),
            open: Default::default(),
            uploads: VecDeque::new(),
            unindexed: Vec::new(),
            indexed_at: Instant::now(),
            added: Summary::default(),
        };
        let trees = Trees { reader: TreeReader::default(), checked: BlobSet::new(files.scratch_dir()) };
        Self {
            files,
            transfer,
            limiter: RateLimiter::new(),
            index: Mutex::new(index),
            trees: Mutex::new(trees),
            state: Mutex::new(Ok(state)),
        }
    }

    pub(crate) fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock()
    }

    pub(crate) fn error(&self, error: impl Into<StorageError>) -> Error {
        Error::repository(&self.files.storage.0.display_name)(error.into())
    }

    fn with_state<T>(&self, change: impl FnOnce(&mut State) -> Result<T, StorageError>) -> Result<T, Error> {
        self.transfer.check_cancelled()?;
        let mut state = self.state.lock();
        match &mut *state {
            Ok(usable) => change(usable).inspect_err(|error| *state = Err(error.to_string())),
            Err(reason) => Err(FormatError(reason.clone()).into()),
        }
        .map_err(|error| self.error(error))
    }

    /// Reads a tree. A missing or corrupt one yields `None`, and is stored again if the new backup needs it.
    pub(crate) fn read_tree(&self, id: &Id) -> Result<Option<Vec<Node>>, Error> {
        let mut trees = self.trees.lock();
        let nodes = loop {
            let Some(blob) = self.index().find(Kind::Tree, id)? else { break None };
            match trees.reader.read(&self.files, &blob) {
                Ok(nodes) => break Some(nodes),
                Err(StorageError::Missing(_) | StorageError::Damaged { .. } | StorageError::Other(_)) => {}
                Err(error) => return Err(self.error(error)),
            }
            self.with_state(|state| {
                state.damaged.extend(self.index().remove(Kind::Tree, *id)?);
                Ok(())
            })?;
        };
        trees.checked.insert(Kind::Tree, id)?;
        Ok(nodes)
    }

    /// Returns whether the repository has a blob. A tree is read once, because the parent's walk does not reach the
    /// trees below a corrupt one, or those outside the volumes.
    fn has(&self, kind: Kind, id: &Id) -> Result<bool, Error> {
        if kind == Kind::Tree && !self.trees.lock().checked.contains(Kind::Tree, id)? {
            self.read_tree(id)?;
        }
        Ok(self.index().find(kind, id)?.is_some())
    }

    /// Stores a blob unless it is a duplicate. The caller has checked its ID.
    pub(crate) fn add(&self, kind: Kind, id: Id, mut blob: Encoded) -> Result<(), Error> {
        if self.has(kind, &id)? {
            return Ok(());
        }
        if !self.files.compresses {
            blob = Encoded {
                bytes: blob.decode(&id).map_err(|error| self.error(error))?,
                uncompressed_length: None,
            };
        }
        let ciphertext = self.files.key.encrypt(&blob.bytes);
        self.limiter.admit(ciphertext.len() as u64, self.transfer.bytes_per_second, &self.transfer.cancel)?;
        let pack_bytes =
            self.transfer.bytes_per_second.unwrap_or(u64::MAX).clamp(MIN_PACK_BYTES, TARGET_PACK_BYTES);
        self.with_state(|state| {
            if self.index().find(kind, &id)?.is_some() || !state.pending.insert((kind, id)) {
                return Ok(());
            }
            match kind {
                Kind::Data => state.added.data_blobs += 1,
                Kind::Tree => state.added.tree_blobs += 1,
            }
            state.added.data_added += blob.size();
            let open = &mut state.open[kind as usize];
            let offset = blob::length(open.length)?;
            let length = blob::length(ciphertext.len())?;
            open.blobs.push(Blob { id, kind, offset, length, uncompressed_length: blob.uncompressed_length });
            open.length += ciphertext.len();
            open.bytes.push(ciphertext.into());
            if open.length as u64 >= pack_bytes || open.blobs.len() >= MAX_BLOBS_PER_PACK {
                self.start_upload(state, kind)?;
            }
            Ok(())
        })
    }

    #[cfg(test)]
    pub(crate) fn await_started_uploads(&self) {
        self.with_state(|state| self.await_uploads(state, 0)).unwrap();
    }

    #[cfg(test)]
    pub(crate) fn parsed_tree_bytes(&self) -> u64 {
        self.trees.lock().reader.parsed_bytes
    }

    /// Waits until all blobs are stored and indexed. Returns the statistics of the added data.
    pub(crate) fn finish(&self) -> Result<Summary, Error> {
        self.with_state(|state| {
            self.start_upload(state, Kind::Data)?;
            self.start_upload(state, Kind::Tree)?;
            self.await_uploads(state, 0)?;
            self.write_index(state)?;
            Ok(state.added.clone())
        })
    }

    fn start_upload(&self, state: &mut State, kind: Kind) -> Result<(), StorageError> {
        // The record precedes the second copy of a tree, or readers could choose the corrupt one.
        if !state.damaged.is_empty() {
            let record = Listing { damaged: mem::take(&mut state.damaged), ..Listing::default() };
            self.files.write(storage::Kind::Index, &record)?;
        }
        let OpenPack { blobs, mut bytes, .. } = mem::take(&mut state.open[kind as usize]);
        if blobs.is_empty() {
            return Ok(());
        }
        self.await_uploads(state, MAX_CONCURRENT_UPLOADS - 1)?;
        let files = self.files.clone();
        state.uploads.push_back(std::thread::spawn(move || {
            bytes.push(pack::encode_trailer(&blobs, &files.key).into());
            let id = Id::digest_all(&bytes);
            files.storage.write(storage::Kind::Pack, &id, bytes.into_iter().collect())?;
            Ok(Pack { id, blobs })
        }));
        Ok(())
    }

    /// Collects finished uploads, and waits until at most `remaining` are running.
    fn await_uploads(&self, state: &mut State, remaining: usize) -> Result<(), StorageError> {
        while (state.uploads.len() > remaining || state.uploads.front().is_some_and(JoinHandle::is_finished))
            && let Some(upload) = state.uploads.pop_front()
        {
            let interrupted = |_| FormatError("an upload was interrupted".to_owned());
            let pack = upload.join().map_err(interrupted)??;
            self.index().insert(&pack)?;
            for blob in &pack.blobs {
                state.pending.remove(&(blob.kind, blob.id));
            }
            state.added.data_added_packed += pack.length();
            state.unindexed.push(pack);
        }
        let blob_count: usize = state.unindexed.iter().map(|pack| pack.blobs.len()).sum();
        if blob_count >= MAX_UNINDEXED_BLOBS || state.indexed_at.elapsed() >= INDEX_FLUSH_INTERVAL {
            self.write_index(state)?;
        }
        Ok(())
    }

    fn write_index(&self, state: &mut State) -> Result<(), StorageError> {
        if !state.unindexed.is_empty() {
            self.files.write(storage::Kind::Index, &IndexFile { packs: mem::take(&mut state.unindexed) })?;
        }
        state.indexed_at = Instant::now();
        Ok(())
    }
}

impl BlobStore for Packer {
    fn put_as(&self, kind: Kind, id: Id, plain: &[u8]) -> Result<(), Error> {
        if !self.has(kind, &id)? {
            self.add(kind, id, Encoded::compress(plain).map_err(|error| self.error(error))?)?;
        }
        Ok(())
    }
}
