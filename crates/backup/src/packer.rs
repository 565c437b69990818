//! Groups blobs into packs and uploads them on worker threads.

use std::collections::HashSet;
use std::mem;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use sha2::{Digest, Sha256};
use zstd::DEFAULT_COMPRESSION_LEVEL;
use zstd::bulk::Compressor;

use crate::error::{Error, FirstError};
use crate::format::FormatError;
use crate::format::id::Id;
use crate::format::index::{IndexFile, Pack};
use crate::format::pack::{self, Blob, Kind};
use crate::storage::{self, EncryptedFiles, StorageError};

/// The size and the blob count at which a pack is full.
const TARGET_PACK_BYTES: u32 = 16 << 20;
const MAX_BLOBS_PER_PACK: usize = 10_000;
/// An index is written after this many blobs or this much time, so that an interrupted backup's data can be reused.
const MAX_UNINDEXED_BLOBS: usize = 50_000;
const INDEX_FLUSH_INTERVAL: Duration = Duration::from_mins(5);
/// The queue capacity, which keeps the workers busy while the next blobs are read.
const MAX_QUEUED_BLOBS: usize = 8;
/// The number of extra threads, to cover those that are blocked on disk or network I/O.
const IO_THREADS: usize = 4;

/// The ID of a blob, set once a worker has hashed it.
pub(crate) type PendingId = Arc<OnceLock<Id>>;

/// Statistics about the data added to the repository.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AddedStats {
    pub(crate) data_blobs: u64,
    pub(crate) tree_blobs: u64,
    pub(crate) bytes: u64,
    pub(crate) packed_bytes: u64,
}

/// The queue for submitting blobs to the workers.
pub(crate) struct BlobQueue<'p> {
    submit: SyncSender<QueuedBlob>,
    first_error: &'p FirstError,
}

struct QueuedBlob {
    kind: Kind,
    bytes: Vec<u8>,
    pending_id: PendingId,
}

impl BlobQueue<'_> {
    /// Queues a blob to be stored unless it is a duplicate, and returns its pending ID.
    pub(crate) fn submit(&self, kind: Kind, bytes: Vec<u8>) -> Result<PendingId, Error> {
        // Fail the backup with the first worker error.
        self.first_error.take()?;
        let pending_id = PendingId::default();
        // The workers keep receiving until the channel closes, so this cannot fail.
        let _ = self.submit.send(QueuedBlob { kind, bytes, pending_id: Arc::clone(&pending_id) });
        Ok(pending_id)
    }
}

/// Stores the blobs that `produce` submits, and returns once all are in the repository.
pub(crate) fn pack<T>(
    files: &EncryptedFiles,
    known: HashSet<(Kind, Id)>,
    produce: impl FnOnce(&BlobQueue<'_>) -> Result<T, Error>,
) -> Result<(T, AddedStats), Error> {
    let packer = Packer {
        files,
        known: Mutex::new(known),
        open: Default::default(),
        unindexed: Mutex::new((Vec::new(), Instant::now())),
        added: Mutex::default(),
    };
    let first_error = FirstError::default();
    let failed = Error::repository(&files.storage.0.display_name);
    let (sender, receiver) = sync_channel(MAX_QUEUED_BLOBS);
    let receiver = Mutex::new(receiver);
    let threads = std::thread::available_parallelism().map_or(1, usize::from) + IO_THREADS;
    let produced = std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| packer.run_worker(&receiver, &first_error));
        }
        // Dropping the sender stops the workers.
        produce(&BlobQueue { submit: sender, first_error: &first_error })
    })?;
    first_error.take()?;
    packer.finish().map_err(failed)?;
    Ok((produced, *locked(&packer.added)))
}

/// The state shared by the packing workers.
struct Packer<'f> {
    files: &'f EncryptedFiles,
    /// The blobs that are stored or being stored.
    known: Mutex<HashSet<(Kind, Id)>>,
    /// The open data pack and tree pack. Keeping trees separate makes them faster to read.
    open: [Mutex<OpenPack>; 2],
    /// The packs that are not indexed yet, and the time of the last index write.
    unindexed: Mutex<(Vec<Pack>, Instant)>,
    added: Mutex<AddedStats>,
}

#[derive(Default)]
struct OpenPack {
    blobs: Vec<Blob>,
    bytes: Vec<Bytes>,
    length: u32,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Packer<'_> {
    fn run_worker(&self, receiver: &Mutex<Receiver<QueuedBlob>>, first_error: &FirstError) {
        let failed = Error::repository(&self.files.storage.0.display_name);
        let mut compressor = None;
        loop {
            let next = locked(receiver).recv();
            let Ok(QueuedBlob { kind, bytes, pending_id }) = next else { return };
            let id = Id::digest(&bytes);
            // Set the ID even after an error, because the parent tree may be waiting for it.
            let _ = pending_id.set(id);
            if first_error.is_set() || !locked(&self.known).insert((kind, id)) {
                continue;
            }
            if let Err(error) = self.store(kind, id, &bytes, &mut compressor) {
                first_error.record(failed(error));
            }
        }
    }

    fn store(
        &self,
        kind: Kind,
        id: Id,
        bytes: &[u8],
        compressor: &mut Option<Compressor<'static>>,
    ) -> Result<(), StorageError> {
        let failed = |error: std::io::Error| FormatError(format!("cannot compress a blob: {error}"));
        let mut uncompressed_length = None;
        let ciphertext = if self.files.compresses {
            uncompressed_length = Some(length(bytes.len())?);
            let compressor = match compressor {
                Some(compressor) => compressor,
                None => compressor.insert(Compressor::new(DEFAULT_COMPRESSION_LEVEL).map_err(failed)?),
            };
            self.files.key.encrypt(&compressor.compress(bytes).map_err(failed)?)
        } else {
            self.files.key.encrypt(bytes)
        };
        let full = {
            let mut open = locked(&self.open[kind as usize]);
            let (offset, length) = (open.length, length(ciphertext.len())?);
            open.blobs.push(Blob { id, kind, offset, length, uncompressed_length });
            open.bytes.push(ciphertext.into());
            open.length = offset.checked_add(length).ok_or_else(too_long)?;
            (open.length >= TARGET_PACK_BYTES || open.blobs.len() >= MAX_BLOBS_PER_PACK)
                .then(|| mem::take(&mut *open))
        };
        let mut added = locked(&self.added);
        match kind {
            Kind::Data => added.data_blobs += 1,
            Kind::Tree => added.tree_blobs += 1,
        }
        added.bytes += bytes.len() as u64;
        drop(added);
        full.map_or(Ok(()), |full| self.write(full))
    }

    /// Writes a pack, and an index file if one is due.
    fn write(&self, mut pack: OpenPack) -> Result<(), StorageError> {
        pack.bytes.push(pack::encode_trailer(&pack.blobs, &self.files.key).into());
        let mut hasher = Sha256::new();
        pack.bytes.iter().for_each(|bytes| hasher.update(bytes));
        let id = Id(hasher.finalize().into());
        locked(&self.added).packed_bytes += pack.bytes.iter().map(|bytes| bytes.len() as u64).sum::<u64>();
        self.files.storage.write(storage::Kind::Pack, &id, pack.bytes.into_iter().collect())?;
        let packs = {
            let mut unindexed = locked(&self.unindexed);
            unindexed.0.push(Pack { id, blobs: pack.blobs });
            let blob_count: usize = unindexed.0.iter().map(|pack| pack.blobs.len()).sum();
            if blob_count < MAX_UNINDEXED_BLOBS && unindexed.1.elapsed() < INDEX_FLUSH_INTERVAL {
                return Ok(());
            }
            unindexed.1 = Instant::now();
            mem::take(&mut unindexed.0)
        };
        self.files.write(storage::Kind::Index, &IndexFile { packs }).map(drop)
    }

    /// Flushes the open packs and the remaining index entries.
    fn finish(&self) -> Result<(), StorageError> {
        for open in &self.open {
            let open = mem::take(&mut *locked(open));
            if !open.blobs.is_empty() {
                self.write(open)?;
            }
        }
        let packs = mem::take(&mut locked(&self.unindexed).0);
        match packs.is_empty() {
            true => Ok(()),
            false => self.files.write(storage::Kind::Index, &IndexFile { packs }).map(drop),
        }
    }
}

/// Converts a length to `u32`. Blobs and packs must be smaller than 4 GiB.
fn length(length: usize) -> Result<u32, FormatError> {
    u32::try_from(length).map_err(|_| too_long())
}

fn too_long() -> FormatError {
    FormatError("a directory has more entries than the format allows (several million)".to_owned())
}
