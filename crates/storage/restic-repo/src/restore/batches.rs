//! Walks a backup and reads its chunks in batches, with one request for each run of neighbours in a pack.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use fs_tree::for_each;
use tokio_util::sync::CancellationToken;

use super::Contents;
use super::extract::{Entry, RelativePath, Target, Write};
use crate::error::Error;
use crate::format::blob::zero_size;
use crate::format::tree::{Kind, Node};
use crate::format::{FormatError, pack};
use crate::index::PackedBlob;
use crate::storage;

/// The number of batches that are read concurrently.
const READ_THREADS: usize = 5;
/// The number of concurrent requests for a batch, whose chunks may come from many backups.
const REQUESTS_PER_BATCH: usize = 4;
/// The uncompressed size and the chunk count at which a batch is full.
const BATCH_BYTES: u64 = 3 << 20;
const MAX_BATCH_CHUNKS: usize = 512;
/// Reading this many unneeded bytes is cheaper than another request.
pub(super) const MAX_GAP_BYTES: u64 = 128 << 10;
/// The same for a restore in place. A backup interleaves the chunks of several files, and the volume has most of them.
const MAX_GAP_BYTES_WITH_BASE: u64 = 16 << 10;

/// The size of the files below a path.
#[derive(Default)]
pub(crate) struct Size {
    /// Without their chunks of zeros.
    pub(crate) written: u64,
    /// Also without their recorded holes.
    pub(crate) allocated: u64,
}

/// A chunk to read, and its destination.
struct PlannedWrite {
    blob: PackedBlob,
    path: RelativePath,
    offset: u64,
    number: u64,
    file: Option<Box<Node>>,
    /// The decrypted blob, once it has been read.
    bytes: Bytes,
}

impl PlannedWrite {
    /// Describes the chunk without its data.
    fn to_offer(&self) -> Write {
        let Self { blob, path, offset, number, file, .. } = self;
        let uncompressed_length = u32::try_from(blob.size()).ok();
        let file = file.as_deref().cloned();
        Write {
            path: path.clone(),
            offset: *offset,
            id: blob.id,
            length: 0,
            uncompressed_length,
            file,
            number: *number,
        }
    }
}

/// Visits the entries below a path, each directory before its entries.
struct Walk<'a> {
    contents: &'a Contents,
    from: &'a Path,
    pending: Vec<(PathBuf, Node)>,
    /// The first path of each inode that has hard links.
    inodes: HashMap<(u64, u64), PathBuf>,
}

impl<'a> Walk<'a> {
    fn new(contents: &'a Contents, from: &'a Path) -> Result<Self, Error> {
        let pending = vec![(PathBuf::new(), contents.node(from)?)];
        Ok(Self { contents, from, pending, inodes: HashMap::new() })
    }

    fn next_entry(&mut self) -> Result<Option<Entry>, Error> {
        let Some((path, node)) = self.pending.pop() else { return Ok(None) };
        let mut link_to = None;
        if node.is_dir()
            && let Some(tree) = node.subtree
        {
            let blob = self.contents.index.locate(pack::Kind::Tree, &tree);
            let nodes = blob.and_then(|blob| self.contents.trees.lock().read(&self.contents.files, &blob));
            let nodes = nodes.map_err(self.contents.error_at(&self.from.join(&path)))?;
            self.pending.extend(nodes.into_iter().rev().map(|node| (path.join(node.name()), node)));
        } else if node.links > 1 && node.inode != 0 {
            let first = self.inodes.entry((node.device_id, node.inode)).or_insert_with(|| path.clone());
            link_to = (*first != path).then(|| RelativePath::new(first));
        }
        Ok(Some(Entry { path: RelativePath::new(&path), node, link_to, hole_bytes: 0 }))
    }
}

impl Contents {
    /// Like [`Contents::data_size`], but does not look up the chunks.
    pub(crate) fn size(&self, from: &Path, cancel: &CancellationToken) -> Result<Size, Error> {
        let mut walk = Walk::new(self, from)?;
        let mut size = Size::default();
        while let Some(entry) = walk.next_entry()? {
            if cancel.is_cancelled() {
                return Err(Error::Cancelled);
            }
            if has_data(&entry) {
                let written = entry.node.size.saturating_sub(entry.node.zero_bytes());
                size.written = size.written.saturating_add(written);
                size.allocated = size.allocated.saturating_add(written.min(entry.node.data_size()));
            }
        }
        Ok(size)
    }

    /// Returns the size of the files below a path, without their chunks of zeros.
    ///
    /// # Errors
    ///
    /// Fails if the path is missing, or the repository is corrupt.
    pub fn data_size(&self, from: &Path) -> Result<u64, Error> {
        let mut walk = Walk::new(self, from)?;
        let mut size = 0_u64;
        while let Some(mut entry) = walk.next_entry()? {
            for chunk in self.take_chunks(&mut entry, from) {
                size = size.saturating_add(chunk?.blob.size());
            }
        }
        Ok(size)
    }

    /// Passes everything below a path to `target`, except the chunks whose number and size `skip` accepts.
    /// `cancel` ends a wait for the bandwidth limit.
    pub(crate) fn restore_to(
        &self,
        from: &Path,
        target: &dyn Target,
        skip: &(dyn Fn(u64, u64) -> bool + Sync),
        cancel: &CancellationToken,
    ) -> Result<(), Error> {
        let mut walk = Walk::new(self, from)?;
        let mut planned = None;
        let mut file = None;
        let mut count = 0;
        let next_batch = || {
            let mut batch = Vec::new();
            let mut bytes = 0;
            while bytes < BATCH_BYTES && batch.len() < MAX_BATCH_CHUNKS {
                let next: Option<Result<_, Error>> = planned.as_mut().and_then(Iterator::next);
                if let Some(write) = next {
                    let write = PlannedWrite { number: count, file: file.take(), ..write? };
                    count += 1;
                    if !skip(write.number, write.blob.size()) {
                        bytes += write.blob.size();
                        batch.push(write);
                    }
                    continue;
                }
                let Some(mut entry) = walk.next_entry()? else { break };
                let is_one_write = has_data(&entry)
                    && matches!(entry.node.content.as_deref(), Some([id]) if zero_size(id).is_none());
                planned = Some(self.take_chunks(&mut entry, from));
                // Small files are created with their batch, and so in parallel.
                if is_one_write && !entry.path.is_root() {
                    file = Some(Box::new(entry.node));
                } else {
                    target.create(entry)?;
                }
            }
            Ok((!batch.is_empty()).then_some(batch))
        };
        for_each(READ_THREADS, crate::until_error(next_batch), |batch| {
            self.copy_batch(batch?, from, target, cancel)
        })
    }

    /// Takes the chunks out of an entry, and locates those that are not holes.
    fn take_chunks<'a>(
        &'a self,
        entry: &mut Entry,
        from: &'a Path,
    ) -> impl Iterator<Item = Result<PlannedWrite, Error>> + use<'a> {
        let content = entry.node.content.take().unwrap_or_default();
        let content = if has_data(entry) { content } else { Vec::new() };
        let size = if has_data(entry) { entry.node.size } else { 0 };
        let path = entry.path.clone();
        let mut content = content.into_iter();
        let mut end = 0;
        crate::until_error(move || {
            let failed = |error| self.error_at(&path.below(from))(error);
            for id in content.by_ref() {
                let blob = self.index.locate(pack::Kind::Data, &id).map_err(failed)?;
                let offset = end;
                end += blob.size();
                if end <= size && zero_size(&id).is_none() {
                    let path = path.clone();
                    let bytes = Bytes::new();
                    return Ok(Some(PlannedWrite { blob, path, offset, number: 0, file: None, bytes }));
                }
            }
            if end == size {
                Ok(None)
            } else {
                Err(failed(FormatError("a part of it is missing".to_owned()).into()))
            }
        })
    }

    fn copy_batch(
        &self,
        mut batch: Vec<PlannedWrite>,
        from: &Path,
        target: &dyn Target,
        cancel: &CancellationToken,
    ) -> Result<(), Error> {
        let reused = target.offer(&mut batch.iter().map(PlannedWrite::to_offer))?;
        batch.retain(|write| !reused.contains(&write.number));
        if batch.is_empty() {
            return Ok(());
        }
        batch.sort_by_key(|write| (write.blob.pack, write.blob.offset));
        let gap = if target.has_base() { MAX_GAP_BYTES_WITH_BASE } else { MAX_GAP_BYTES };
        let runs =
            batch.chunk_by_mut(|a, b| a.blob.pack == b.blob.pack && b.blob.offset <= a.blob.end() + gap);
        for_each(REQUESTS_PER_BATCH, Vec::from_iter(runs).into_iter(), |run| {
            let first = run[0].blob;
            let end = run[run.len() - 1].blob.end();
            self.limiter.admit(end - first.offset, self.bytes_per_second, cancel)?;
            let bytes = self.files.storage.read_range(
                storage::Kind::Pack,
                &first.pack,
                first.offset,
                end - first.offset,
            );
            let bytes = bytes.map_err(self.error_at(&run[0].path.below(from)))?;
            for write in run {
                let chunk = write.blob.decrypt(&self.files, &bytes, first.offset);
                write.bytes = chunk.map_err(|error| self.error_at(&write.path.below(from))(error))?.bytes;
            }
            Ok::<_, Error>(())
        })?;
        batch.sort_by_key(|write| write.number);
        let mut chunks = Vec::with_capacity(batch.iter().map(|write| write.bytes.len()).sum());
        let writes = batch.into_iter().map(|PlannedWrite { blob, path, offset, number, file, bytes }| {
            chunks.extend_from_slice(&bytes);
            let PackedBlob { id, uncompressed_length, .. } = blob;
            let file = file.map(|node| *node);
            Write { path, offset, id, length: bytes.len(), uncompressed_length, file, number }
        });
        target.write(writes.collect(), chunks.into())
    }
}

fn has_data(entry: &Entry) -> bool {
    entry.node.kind == Kind::File && entry.link_to.is_none()
}
