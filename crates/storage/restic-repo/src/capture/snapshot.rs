//! Stores a snapshot, without unpacking it. Blocks that several snapshots share are read only once.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;

use blocks::hash::Hash;
use fs_tree::entry::{Entry, EntryKind, parent};
use fs_tree::{Details, DirEntry, FileKey, StoredFile, StoredTree, Time, Version, for_each, threads};
use parking_lot::Mutex;
use rustix::fs::FileType;

use super::chunks::{Piece, first_chunk_of_hole};
use super::pass::{MAX_THREADS, fixed_bytes_for_total, has_fixed_chunks};
use super::{Captured, LARGE_FILE_BYTES, Pipeline, Totals};
use crate::attributes;
use crate::error::Error;
use crate::format::id::Id;
use crate::format::pack::Kind;
use crate::format::tree::{Node, TreeBuilder};

/// Bounds the memory for known chunks to about 100Mi. Further ones are read from each snapshot that has them.
const MAX_KNOWN_CHUNKS: usize = 1 << 20;

/// The stored chunks of the open snapshots, by the identity of their first byte.
#[derive(Default)]
pub(crate) struct KnownChunks(Mutex<HashMap<Hash, KnownChunk>>);

#[derive(Clone, Copy)]
struct KnownChunk {
    length: u64,
    identity: Hash,
    id: Id,
}

impl KnownChunks {
    /// Returns a chunk that starts the range, and whose blocks the file has too.
    fn find(&self, file: &dyn StoredFile, range: &Range<u64>) -> Option<KnownChunk> {
        let first = file.identity(range.start..range.start + 1)?;
        let known = *self.0.lock().get(&first)?;
        let end = range.start + known.length;
        (end <= range.end && file.identity(range.start..end) == Some(known.identity)).then_some(known)
    }

    fn insert(&self, file: &dyn StoredFile, start: u64, length: u64, id: Id) {
        let identities = file.identity(start..start + 1).zip(file.identity(start..start + length));
        let mut chunks = self.0.lock();
        if let Some((first, identity)) = identities.filter(|_| chunks.len() < MAX_KNOWN_CHUNKS) {
            chunks.insert(first, KnownChunk { length, identity, id });
        }
    }
}

/// A directory whose entries are being stored.
struct OpenDir {
    path: Vec<u8>,
    node: Node,
    entries: TreeBuilder,
}

struct Walk<'a> {
    pipeline: &'a Pipeline<'a>,
    known: &'a KnownChunks,
    device_id: u64,
    fixed_bytes: u64,
    /// For the first name of each file with several, their number, and the file once it is stored.
    linked: HashMap<Vec<u8>, (u64, Option<Node>)>,
    open_dirs: Vec<OpenDir>,
    root: Option<Node>,
    totals: Totals,
    last_inode: u64,
}

/// Stores a snapshot. `device_id` separates its hard links from those of other trees.
pub(crate) fn store(
    tree: &dyn StoredTree,
    device_id: u64,
    known: &KnownChunks,
    pipeline: &Pipeline<'_>,
) -> Result<Captured, Error> {
    let mut linked = HashMap::new();
    let mut large_bytes = 0_u64;
    visit(tree, &mut |entry, file| {
        if let Some(file) = file {
            pipeline.progress.add_total(total_bytes(&data_ranges(file)?));
        }
        match entry.kind {
            EntryKind::HardLink(first) => linked.entry(first).or_insert((1, None)).0 += 1,
            EntryKind::File(size) => {
                large_bytes = large_bytes.saturating_add(if size >= LARGE_FILE_BYTES { size } else { 0 });
            }
            _ => {}
        }
        (pipeline.checkpoint)()
    })?;
    let mut walk = Walk {
        pipeline,
        known,
        device_id,
        fixed_bytes: fixed_bytes_for_total(large_bytes),
        linked,
        open_dirs: Vec::new(),
        root: None,
        totals: Totals::default(),
        last_inode: 0,
    };
    visit(tree, &mut |entry, file| walk.add(&entry, file))?;
    walk.close_dirs_below(None)?;
    let node = walk.root.ok_or_else(|| Error::Source("the snapshot is empty".to_owned()))?;
    Ok(Captured { node, totals: walk.totals })
}

type Visit<'a> = &'a mut dyn FnMut(Entry, Option<&dyn StoredFile>) -> Result<(), Error>;

fn visit(tree: &dyn StoredTree, work: Visit<'_>) -> Result<(), Error> {
    let mut failure = None;
    let visited = tree.for_each(&mut |entry, file| {
        work(entry, file).map_err(|error| {
            failure = Some(error);
            io::ErrorKind::Interrupted.into()
        })
    });
    visited.map_err(|error| failure.unwrap_or_else(|| unreadable(&error)))
}

fn unreadable(error: &io::Error) -> Error {
    Error::Source(error.to_string())
}

fn data_ranges(file: &dyn StoredFile) -> Result<Vec<Range<u64>>, Error> {
    file.data_ranges().map_err(|error| unreadable(&error))
}

fn total_bytes(ranges: &[Range<u64>]) -> u64 {
    ranges.iter().map(|range| range.end - range.start).sum()
}

impl Walk<'_> {
    fn add(&mut self, entry: &Entry, file: Option<&dyn StoredFile>) -> Result<(), Error> {
        self.close_dirs_below(parent(&entry.path))?;
        let name = OsStr::from_bytes(entry.path.rsplit(|byte| *byte == b'/').next().unwrap_or_default());
        let mut node = match &entry.kind {
            EntryKind::HardLink(first) => {
                let first = self.linked.get(first).and_then(|(_, node)| node.clone());
                let mut node =
                    first.ok_or_else(|| Error::Source("a hard link precedes its file".to_owned()))?;
                node.set_name(name);
                node
            }
            _ => to_node(entry, name).map_err(|error| unreadable(&error))?,
        };
        if let (EntryKind::File(size), Some(file)) = (&entry.kind, file) {
            node.size = *size;
            let data = data_ranges(file)?;
            node.content = Some(self.store_file(file, *size, &data)?);
            if !entry.path.is_empty() {
                node.record_holes(total_bytes(&data));
            }
        }
        if let Some((links, stored)) = self.linked.get_mut(&entry.path) {
            self.last_inode += 1;
            node.links = *links;
            node.inode = self.last_inode;
            node.device_id = self.device_id;
            *stored = Some(node.clone());
        }
        if node.is_dir() {
            self.totals.dirs += 1;
            self.open_dirs.push(OpenDir { path: entry.path.clone(), node, entries: TreeBuilder::new() });
            return Ok(());
        }
        self.totals.files += u64::from(node.content.is_some());
        self.totals.bytes += node.data_size();
        self.push(node);
        Ok(())
    }

    fn push(&mut self, node: Node) {
        match self.open_dirs.last_mut() {
            Some(dir) => dir.entries.push(&node),
            None => self.root = Some(node),
        }
    }

    fn close_dirs_below(&mut self, ancestor: Option<&[u8]>) -> Result<(), Error> {
        while let Some(mut dir) = self.open_dirs.pop_if(|dir| Some(dir.path.as_slice()) != ancestor) {
            dir.node.subtree = Some(self.pipeline.blobs.put(Kind::Tree, &dir.entries.finish())?);
            self.push(dir.node);
        }
        Ok(())
    }

    /// Cuts a file as the capture of its volume does, so that the two share their chunks.
    fn store_file(&self, file: &dyn StoredFile, size: u64, data: &[Range<u64>]) -> Result<Vec<Id>, Error> {
        let Self { pipeline, known, .. } = *self;
        let fixed_bytes = has_fixed_chunks(size, total_bytes(data)).then_some(self.fixed_bytes);
        let progress = pipeline.progress.share(total_bytes(data));
        let next_data = |offset| fs_tree::next_data(data, offset).min(size);
        let find_known = |rest: &Range<u64>| {
            let is_hole = first_chunk_of_hole(rest.start..next_data(rest.start), fixed_bytes).is_some();
            if rest.is_empty() || is_hole { None } else { known.find(file, rest) }
        };
        let chunks = Mutex::new(Vec::new());
        let mut rest = 0..size;
        let unknown = crate::until_error(|| {
            while let Some(chunk) = find_known(&rest) {
                (pipeline.checkpoint)()?;
                chunks.lock().push((rest.start, chunk.id));
                progress.add_done(chunk.length);
                rest.start += chunk.length;
            }
            let read =
                |buffer: &mut [u8], offset| file.read_at(buffer, offset).map_err(|error| unreadable(&error));
            let next = pipeline.cut(rest.clone(), fixed_bytes, next_data, read).next().transpose()?;
            rest.start = next.as_ref().map_or(size, |piece| piece.range().end);
            Ok(next)
        });
        let threads = if total_bytes(data) < LARGE_FILE_BYTES { 1 } else { threads(MAX_THREADS) };
        for_each(threads, unknown, |piece| {
            (pipeline.checkpoint)()?;
            let piece = piece?;
            let id = piece.store(pipeline.blobs)?;
            if let Piece::Data(start, bytes) = &piece {
                known.insert(file, *start, bytes.len() as u64, id);
                progress.add_done(bytes.len() as u64);
            }
            chunks.lock().push((piece.range().start, id));
            Ok::<_, Error>(())
        })?;
        progress.complete();
        let mut chunks = std::mem::take(&mut *chunks.lock());
        chunks.sort_unstable_by_key(|(start, _)| *start);
        Ok(chunks.into_iter().map(|(_, id)| id).collect())
    }
}

/// Converts an entry other than a hard link, without its content.
fn to_node(entry: &Entry, name: &OsStr) -> io::Result<Node> {
    let Entry { path, meta, kind } = entry;
    let mut details = Details { xattrs: meta.attributes.clone(), ..Details::default() };
    let file_type = match kind {
        EntryKind::Directory(_) => FileType::Directory.as_raw_mode(),
        EntryKind::File(_) | EntryKind::HardLink(_) => FileType::RegularFile.as_raw_mode(),
        EntryKind::Symlink(target) => {
            details.target.clone_from(target);
            FileType::Symlink.as_raw_mode()
        }
        EntryKind::Special(file_type, device) => {
            details.device = *device;
            *file_type
        }
    };
    // The image of a block volume has no metadata.
    let is_image = path.is_empty() && matches!(kind, EntryKind::File(_));
    let mtime = Time::from(meta.modified.0) * 1_000_000_000 + Time::from(meta.modified.1);
    attributes::to_node(&DirEntry {
        name,
        key: FileKey { device: 0, inode: 0 },
        version: Version { size: 0, mtime, ctime: 0 },
        atime: mtime,
        mode: file_type | if is_image { 0o600 } else { meta.mode },
        uid: meta.user,
        gid: meta.group,
        links: 1,
        allocated: 0,
        details: Some(&details),
    })
}
