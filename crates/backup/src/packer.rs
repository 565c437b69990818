//! Puts pieces of data into packs and packs into the repository, in threads of its own.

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

/// A pack is full when it has so many bytes, or so many pieces.
const TARGET_PACK_BYTES: u32 = 16 << 20;
const MAX_BLOBS_PER_PACK: usize = 10_000;
/// What is stored gets an index when it is so many pieces, or so old: a backup that is killed is then not in vain.
const MAX_UNINDEXED_BLOBS: usize = 50_000;
const INDEX_FLUSH_INTERVAL: Duration = Duration::from_mins(5);
/// So many pieces wait: there are always some to compress while the next ones are read.
const MAX_QUEUED_BLOBS: usize = 8;
/// So many threads wait for the disk or the network while others compute.
const IO_THREADS: usize = 4;

/// The name of a piece, once it is known.
pub(crate) type PendingId = Arc<OnceLock<Id>>;

/// What was new.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AddedStats {
    pub(crate) data_blobs: u64,
    pub(crate) tree_blobs: u64,
    pub(crate) bytes: u64,
    pub(crate) packed_bytes: u64,
}

/// Where pieces are given.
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
    /// Stores a piece unless it is known; it has its name soon.
    pub(crate) fn submit(&self, kind: Kind, bytes: Vec<u8>) -> Result<PendingId, Error> {
        // What failed before is why the backup fails.
        self.first_error.take()?;
        let pending_id = PendingId::default();
        // The threads take pieces until there are no more.
        let _ = self.submit.send(QueuedBlob { kind, bytes, pending_id: Arc::clone(&pending_id) });
        Ok(pending_id)
    }
}

/// Stores the pieces that `produce` gives; answers when all of them are in the repository.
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
        // The threads end when nothing more can come.
        produce(&BlobQueue { submit: sender, first_error: &first_error })
    })?;
    first_error.take()?;
    packer.finish().map_err(failed)?;
    Ok((produced, *locked(&packer.added)))
}

/// Puts pieces into packs.
struct Packer<'f> {
    files: &'f EncryptedFiles,
    /// What is stored, or will be.
    known: Mutex<HashSet<(Kind, Id)>>,
    /// Packs that are being filled: files and folders have their own, so that folders are read quickly.
    open: [Mutex<OpenPack>; 2],
    /// Packs that no index names yet, and since when.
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
            // A folder may wait for it, whatever happens.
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
        let failed = |error: std::io::Error| FormatError(format!("a piece cannot be compressed: {error}"));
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

    /// Stores a pack, and now and then an index.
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

    /// Stores what is left.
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

/// Pieces and packs are short of 4 GiB.
fn length(length: usize) -> Result<u32, FormatError> {
    u32::try_from(length).map_err(|_| too_long())
}

fn too_long() -> FormatError {
    FormatError("a folder has more files than the format allows (several millions)".to_owned())
}
