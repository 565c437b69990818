//! Sends a part of a volume in a backup as a stream of files, and downloads only their chunks.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bytes::Bytes;
use fs_tree::for_each;
use node_rpc::files::node::{Extent, Selection, Sink};
use node_rpc::files::{self, Entry, Failure, MAX_DATA_BYTES, Message, Outcome, Totals, ancestors, join};
use parking_lot::Mutex;

use super::Contents;
use super::batches::MAX_GAP_BYTES;
use crate::attributes::to_meta;
use crate::error::Error;
use crate::format::blob::zero_size;
use crate::format::tree::{Kind, Node};
use crate::format::{FormatError, pack};
use crate::index::PackedBlob;
use crate::storage::{self, StorageError};
use crate::tree_reader::TreeReader;

/// The uncompressed size and the number of messages at which the queued chunks are read.
const BATCH_BYTES: u64 = 16 << 20;
const MAX_BATCH_MESSAGES: usize = 4096;
/// The number of concurrent requests.
const REQUESTS: usize = 8;
/// The number of directories that are read singly. For more, whole packs of them are cheaper.
const MAX_SINGLE_TREES: usize = 32;

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        error.to_string().into()
    }
}

impl Contents {
    /// Sends a part of the directory `root`, up to but without `Done`. Every chunk is verified.
    ///
    /// # Errors
    ///
    /// Fails if the path is missing, if the repository is damaged or cannot be read, or with the error of `sink`.
    pub fn send_files(
        &self,
        root: &Path,
        selection: Selection<'_>,
        sink: Sink<'_>,
    ) -> Result<Outcome, Failure> {
        let mut leading = Vec::new();
        let mut companions = Vec::new();
        let mut node = self.node(root)?;
        for dir in ancestors(selection.path) {
            let tree = if node.is_dir() { node.subtree } else { None };
            let tree = tree.ok_or_else(|| Failure::not_a_directory(dir))?;
            leading.push(to_entry(dir, &node)?);
            let rest = files::below(dir, selection.path).unwrap_or_default();
            let name = rest.split(|byte| *byte == b'/').next().unwrap_or_default();
            let children = self.read_tree(&tree).map_err(self.error_below(root, dir))?;
            let files = children.iter().filter(|child| child.kind == Kind::File);
            let files = files.map(|child| (join(dir, child.name().as_bytes()), child));
            let beside = files.filter(|(path, _)| selection.is_companion(path));
            companions.extend(beside.map(|(path, child)| (path, child.clone())));
            let child = children.into_iter().find(|child| child.name().as_bytes() == name);
            node = child.ok_or_else(|| Failure::path_missing(selection.path))?;
        }
        let mut tops = if node.is_dir() { Vec::new() } else { companions };
        tops.push((selection.path.to_vec(), node));
        let mut walk = Walk { contents: self, root, selection, trees: TreeReader::default(), trees_read: 0 };
        let mut totals = Totals::default();
        walk.run(tops.clone(), &mut |entry, _| {
            totals.add(&entry);
            Ok(())
        })?;
        sink(Message::Start(totals))?;
        leading.into_iter().try_for_each(|entry| sink(Message::Entry(entry)))?;
        let mut batch = Batch { contents: self, root, sink, queue: Vec::new(), bytes: 0, path: Vec::new() };
        walk.run(tops, &mut |entry, node| {
            let has_content = selection.extent == Extent::Tree && matches!(entry.kind, files::Kind::File(_));
            let path = entry.path.clone();
            batch.push(Queued::Message(Message::Entry(entry)))?;
            if has_content { batch.push_content(&path, node) } else { Ok(()) }
        })?;
        batch.flush()?;
        Ok(Outcome { totals, ..Outcome::default() })
    }

    fn error_below(&self, root: &Path, path: &[u8]) -> impl Fn(StorageError) -> Error + use<> {
        self.error_at(&root.join(OsStr::from_bytes(path)))
    }
}

fn to_entry(path: &[u8], node: &Node) -> Result<Entry, Failure> {
    let kind = match node.kind {
        Kind::Dir => files::Kind::Directory,
        Kind::File => files::Kind::File(node.size),
        Kind::Symlink => files::Kind::Symlink(node.target().to_vec()),
        Kind::Dev | Kind::Chardev | Kind::Fifo | Kind::Socket => files::Kind::Special,
    };
    let meta = to_meta(node)?;
    let attributes = node.extended_attributes.iter().map(|xattr| (xattr.name.clone(), xattr.value.clone()));
    Ok(Entry {
        path: path.to_vec(),
        kind,
        mode: meta.mode,
        user: node.uid.unwrap_or_default(),
        group: node.gid.unwrap_or_default(),
        modified: if node.mtime.is_some() { meta.modified } else { (0, 0) },
        attributes: attributes.collect(),
    })
}

struct Walk<'a> {
    contents: &'a Contents,
    root: &'a Path,
    selection: Selection<'a>,
    trees: TreeReader,
    trees_read: usize,
}

impl Walk<'_> {
    /// Visits the selected entries from the last of `pending` on, each directory before its own.
    fn run(
        &mut self,
        mut pending: Vec<(Vec<u8>, Node)>,
        visit: &mut dyn FnMut(Entry, &Node) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut first_names = HashMap::new();
        while let Some((path, node)) = pending.pop() {
            let mut entry = to_entry(&path, &node)?;
            let has_links = node.kind == Kind::File && node.links > 1 && node.inode != 0;
            if has_links && self.selection.extent != Extent::Listing {
                let first = first_names.entry((node.device_id, node.inode)).or_insert_with(|| path.clone());
                if *first != path {
                    entry.kind = files::Kind::HardLink(first.clone());
                }
            }
            visit(entry, &node)?;
            if node.is_dir() && self.selection.descends_into(&path) {
                let children = self.children(&node).map_err(self.contents.error_below(self.root, &path))?;
                pending.extend(
                    children.into_iter().rev().map(|child| (join(&path, child.name().as_bytes()), child)),
                );
            }
        }
        Ok(())
    }

    fn children(&mut self, dir: &Node) -> Result<Vec<Node>, StorageError> {
        let Some(tree) = dir.subtree else { return Ok(Vec::new()) };
        self.trees_read += 1;
        if self.trees_read <= MAX_SINGLE_TREES {
            return self.contents.read_tree(&tree);
        }
        self.trees.read(&self.contents.files, &self.contents.index.locate(pack::Kind::Tree, &tree)?)
    }
}

enum Queued {
    Message(Message),
    /// A chunk of the last file.
    Chunk(PackedBlob),
}

/// Messages that wait for their chunks, so that neighbours in a pack need one request.
struct Batch<'a> {
    contents: &'a Contents,
    root: &'a Path,
    sink: Sink<'a>,
    queue: Vec<Queued>,
    bytes: u64,
    /// The path of the last entry that has been sent.
    path: Vec<u8>,
}

impl Batch<'_> {
    fn push(&mut self, queued: Queued) -> Result<(), Failure> {
        if let Queued::Chunk(blob) = &queued {
            self.bytes += blob.size();
        }
        self.queue.push(queued);
        if self.bytes >= BATCH_BYTES || self.queue.len() >= MAX_BATCH_MESSAGES {
            self.flush()
        } else {
            Ok(())
        }
    }

    fn push_content(&mut self, path: &[u8], node: &Node) -> Result<(), Failure> {
        let damaged = self.contents.error_below(self.root, path);
        let mut size = 0;
        for id in node.content.iter().flatten() {
            let blob = self.contents.index.locate(pack::Kind::Data, id).map_err(&damaged)?;
            size += blob.size();
            self.push(
                zero_size(id).map_or(Queued::Chunk(blob), |zeros| Queued::Message(Message::Hole(zeros))),
            )?;
        }
        if size != node.size {
            return Err(damaged(FormatError("a part of it is missing".to_owned()).into()).into());
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Failure> {
        let downloaded = self.download().map_err(self.contents.error_below(self.root, b""))?;
        self.bytes = 0;
        for (position, queued) in std::mem::take(&mut self.queue).into_iter().enumerate() {
            match queued {
                Queued::Message(message) => {
                    if let Message::Entry(entry) = &message {
                        self.path.clone_from(&entry.path);
                    }
                    (self.sink)(message)?;
                }
                Queued::Chunk(blob) => self.send_chunk(&blob, &downloaded[&position])?,
            }
        }
        Ok(())
    }

    /// Returns the part of its pack that has each chunk, after the part's offset, by the position in the queue.
    fn download(&self) -> Result<HashMap<usize, (u64, Bytes)>, StorageError> {
        let chunks = self.queue.iter().enumerate().filter_map(|(position, queued)| match queued {
            Queued::Chunk(blob) => Some((position, *blob)),
            Queued::Message(_) => None,
        });
        let mut chunks = Vec::from_iter(chunks);
        chunks.sort_by_key(|(_, blob)| (blob.pack, blob.offset));
        let runs = chunks.chunk_by(|(_, a), (_, b)| a.pack == b.pack && b.offset <= a.end() + MAX_GAP_BYTES);
        let downloaded = Mutex::new(HashMap::new());
        let files = &self.contents.files;
        for_each(REQUESTS, Vec::from_iter(runs).into_iter(), |run| {
            let first = run[0].1;
            let length = run[run.len() - 1].1.end() - first.offset;
            let bytes = files.storage.read_range(storage::Kind::Pack, &first.pack, first.offset, length)?;
            downloaded
                .lock()
                .extend(run.iter().map(|(position, _)| (*position, (first.offset, bytes.clone()))));
            Ok::<_, StorageError>(())
        })?;
        Ok(downloaded.into_inner())
    }

    fn send_chunk(&mut self, blob: &PackedBlob, (offset, bytes): &(u64, Bytes)) -> Result<(), Failure> {
        let decode = || Ok(blob.decrypt(&self.contents.files, bytes, *offset)?.decode(&blob.id)?);
        let plain = decode().map_err(self.contents.error_below(self.root, &self.path))?;
        for part in plain.chunks(MAX_DATA_BYTES) {
            (self.sink)(Message::Data(part.to_vec()))?;
        }
        Ok(())
    }
}
