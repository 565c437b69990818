//! Walks a backup and reads its chunks in batches, with one request for each run of neighbours in a pack.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use fs_tree::for_each;
use tokio_util::sync::CancellationToken;

use super::Contents;
use super::extract::{Entry, RelativePath, Target, Write};
use crate::error::Error;
use crate::format::blob::ZERO_CHUNK;
use crate::format::tree::{Kind, Node};
use crate::format::{FormatError, pack};
use crate::index::PackedBlob;
use crate::storage::{self, StorageError};
use crate::tree_reader::TreeReader;

/// The number of batches that are read concurrently.
const READ_THREADS: usize = 5;
/// The uncompressed size and the chunk count at which a batch is full.
const BATCH_BYTES: u64 = 3 << 20;
const MAX_BATCH_CHUNKS: usize = 512;
/// Reading this many unneeded bytes is cheaper than another request.
const MAX_GAP_BYTES: u64 = 128 << 10;

/// A chunk to read, and its destination.
struct PlannedWrite {
    blob: PackedBlob,
    path: RelativePath,
    offset: u64,
    file: Option<Box<Node>>,
}

/// Visits the entries below a path, each directory before its entries.
struct Walk<'a> {
    contents: &'a Contents,
    from: &'a Path,
    trees: TreeReader,
    pending: Vec<(PathBuf, Node)>,
    /// The first path of each inode that has hard links.
    inodes: HashMap<(u64, u64), PathBuf>,
}

impl<'a> Walk<'a> {
    fn new(contents: &'a Contents, from: &'a Path) -> Result<Self, Error> {
        let pending = vec![(PathBuf::new(), contents.node(from)?)];
        Ok(Self { contents, from, trees: TreeReader::default(), pending, inodes: HashMap::new() })
    }

    fn next_entry(&mut self) -> Result<Option<Entry>, Error> {
        let Some((path, node)) = self.pending.pop() else { return Ok(None) };
        let mut link_to = None;
        if let Some(tree) = node.subtree.filter(|_| node.is_dir()) {
            let blob = self.contents.index.locate(pack::Kind::Tree, &tree);
            let nodes = blob.and_then(|blob| self.trees.read(&self.contents.files, &blob));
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
    /// Returns the size of the files below a path.
    pub(crate) fn size(&self, from: &Path, cancel: &CancellationToken) -> Result<u64, Error> {
        let (mut walk, mut size) = (Walk::new(self, from)?, 0_u64);
        while let Some(entry) = walk.next_entry()? {
            if cancel.is_cancelled() {
                return Err(Error::Cancelled);
            }
            size = size.saturating_add(if has_data(&entry) { entry.node.size } else { 0 });
        }
        Ok(size)
    }

    /// Returns the size of the files below a path, without their chunks of zeros.
    ///
    /// # Errors
    ///
    /// Fails if the path is missing, or the repository is corrupt.
    pub fn data_size(&self, from: &Path) -> Result<u64, Error> {
        let (mut walk, mut size) = (Walk::new(self, from)?, 0_u64);
        while let Some(mut entry) = walk.next_entry()? {
            let writes = self
                .plan_writes(&mut entry)
                .map_err(|error| self.error_at(&entry.path.below(from))(error))?;
            size = writes.iter().map(|write| write.blob.size()).fold(size, u64::saturating_add);
        }
        Ok(size)
    }

    /// Passes everything below a path to `target`.
    pub(crate) fn restore_to(&self, from: &Path, target: &dyn Target) -> Result<(), Error> {
        let (mut walk, mut planned) = (Walk::new(self, from)?, Vec::<PlannedWrite>::new().into_iter());
        let next_batch = || {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while bytes < BATCH_BYTES && batch.len() < MAX_BATCH_CHUNKS {
                if let Some(write) = planned.next() {
                    bytes += write.blob.size();
                    batch.push(write);
                    continue;
                }
                let Some(mut entry) = walk.next_entry()? else { break };
                let mut writes = self
                    .plan_writes(&mut entry)
                    .map_err(|error| self.error_at(&entry.path.below(from))(error))?;
                match &mut writes[..] {
                    // Small files are created with their batch, and so in parallel.
                    [whole] if entry.hole_bytes == 0 && !entry.path.is_root() => {
                        whole.file = Some(Box::new(entry.node));
                    }
                    _ => target.create(entry)?,
                }
                planned = writes.into_iter();
            }
            Ok((!batch.is_empty()).then_some(batch))
        };
        for_each(READ_THREADS, crate::until_error(next_batch), |batch| self.copy_batch(batch?, from, target))
    }

    /// Takes the chunks out of an entry and locates them.
    fn plan_writes(&self, entry: &mut Entry) -> Result<Vec<PlannedWrite>, StorageError> {
        let (content, mut writes, mut offset) = (entry.node.content.take(), Vec::new(), 0);
        if !has_data(entry) {
            return Ok(writes);
        }
        for id in content.iter().flatten() {
            let blob = self.index.locate(pack::Kind::Data, id)?;
            if *id == *ZERO_CHUNK {
                entry.hole_bytes += blob.size();
            } else {
                writes.push(PlannedWrite { blob, path: entry.path.clone(), offset, file: None });
            }
            offset += blob.size();
        }
        if offset != entry.node.size {
            return Err(FormatError("a part of it is missing".to_owned()).into());
        }
        Ok(writes)
    }

    fn copy_batch(
        &self,
        mut batch: Vec<PlannedWrite>,
        from: &Path,
        target: &dyn Target,
    ) -> Result<(), Error> {
        batch.sort_by_key(|write| (write.blob.pack, write.blob.offset));
        let mut writes = Vec::with_capacity(batch.len());
        let mut chunks = Vec::with_capacity(batch.iter().map(|write| write.blob.length as usize).sum());
        for run in batch
            .chunk_by_mut(|a, b| a.blob.pack == b.blob.pack && b.blob.offset <= a.blob.end() + MAX_GAP_BYTES)
        {
            let (first, end) = (run[0].blob, run[run.len() - 1].blob.end());
            let bytes = self.files.storage.read_range(
                storage::Kind::Pack,
                &first.pack,
                first.offset,
                end - first.offset,
            );
            let bytes = bytes.map_err(self.error_at(&run[0].path.below(from)))?;
            for PlannedWrite { blob, path, offset, file } in run {
                let chunk = blob.decrypt(&self.files, &bytes, first.offset);
                let chunk = chunk.map_err(|error| self.error_at(&path.below(from))(error))?;
                chunks.extend_from_slice(&chunk.bytes);
                writes.push(Write {
                    path: path.clone(),
                    offset: *offset,
                    id: blob.id,
                    length: chunk.bytes.len(),
                    uncompressed_length: chunk.uncompressed_length,
                    file: file.take().map(|node| *node),
                });
            }
        }
        target.write(writes, chunks.into())
    }
}

fn has_data(entry: &Entry) -> bool {
    entry.node.kind == Kind::File && entry.link_to.is_none()
}
