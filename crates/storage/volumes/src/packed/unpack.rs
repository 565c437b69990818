//! Writes the files of a packed copy: into an empty volume, or over other files, of which only the difference changes.

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use fs_tree::entry::{Entry, EntryKind, Meta, display_path, parent, path_error};
use fs_tree::{Root, Target, Writer, for_each, set_metadata, threads};
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate};

use super::map::{Index, Map};
use super::node::Node;
use super::runs::{self, BLOCK, HOLE};
use super::{Packed, uncached};
use crate::copy::round::{CHUNK_BYTES, Limits};

const CHUNK_BLOCKS: u64 = CHUNK_BYTES / BLOCK;
/// The size up to which the system calls for a file cost more than its content.
const MAX_SMALL_BYTES: u64 = 32 << 10;
const MAX_THREADS: usize = 4;

/// The content of the files that are written to.
enum Present {
    /// That of another map in the same pool, so that equal addresses mean equal content.
    Known(Index),
    /// Any content, which is compared.
    Unknown,
}

/// An entry, and its relation to the file that has its path.
struct Change {
    new: Node,
    /// The present regular file, if it is known.
    old: Option<Node>,
    /// The blocks that differ from those of `old`, each with its address.
    pieces: Vec<(Range<u64>, u64)>,
}

impl Change {
    fn new(new: Node, old: Option<Node>) -> Self {
        let old = old.filter(|old| old.size().is_some());
        let old_runs = old.as_ref().map_or(&[][..], |old| &old.runs);
        // An image may be larger than its copy, and is not truncated.
        let old_size = if new.path.is_empty() { old.as_ref().and_then(Node::size) } else { None };
        let end = new.size().max(old_size).unwrap_or(0).div_ceil(BLOCK);
        let pieces = runs::differences(old_runs, &new.runs, end, CHUNK_BLOCKS);
        Self { new, old, pieces }
    }

    /// Returns the pieces that have data.
    fn stored(&self) -> impl Iterator<Item = &(Range<u64>, u64)> {
        self.pieces.iter().filter(|(_, address)| *address != HOLE)
    }
}

/// Returns the addresses of a piece that has data.
fn addresses((blocks, address): &(Range<u64>, u64)) -> Range<u64> {
    *address..address + (blocks.end - blocks.start)
}

impl Packed {
    /// Fills an empty directory or a zeroed image. Does not sync.
    pub(crate) fn unpack(&self, to: &Path, limits: &Limits<'_>) -> io::Result<()> {
        self.patch(to, Map::default(), limits)
    }

    /// Changes a directory or image that has the content of `current`.
    pub(super) fn patch(&self, to: &Path, current: Map, limits: &Limits<'_>) -> io::Result<()> {
        if to.is_dir() && !current.pages.is_empty() {
            let mut pruner = Pruner::new(self, to)?;
            current.for_each(&self.pool, |old| pruner.visit(&old.path, &old.entry()?.kind))?;
        }
        self.write(to, Present::Known(Index::new(&self.pool, current)?), limits)
    }

    /// Changes a directory or image with any content. It needs only those blocks of the pool that differ.
    pub(super) fn restore(&self, to: &Path, limits: &Limits<'_>) -> io::Result<()> {
        if to.is_dir() {
            let mut pruner = Pruner::new(self, to)?;
            Root::open(to)?.scan(false)?.items().try_for_each(|old| pruner.visit(&old.path, &old.kind))?;
        }
        self.write(to, Present::Unknown, limits)
    }

    /// Visits the entries in traversal order, one page at a time.
    fn for_each_batch(
        &self,
        present: &mut Index,
        mut visit: impl FnMut(&[Change]) -> io::Result<()>,
    ) -> io::Result<()> {
        self.for_each_page(|nodes| {
            let mut changes = Vec::new();
            for new in nodes {
                let old = present.find(&self.pool, &new.path)?;
                changes.push(Change::new(new, old));
            }
            visit(&changes)
        })
    }

    /// Reads the blocks that differ from those of `replaced` back from the disk, to which they must have been synced.
    pub(super) fn verify_written(&self, to: &Path, replaced: Map) -> io::Result<()> {
        let target = Target::open(to)?;
        let verify = |changes: &[&Change]| {
            let mut files = Vec::new();
            for change in changes {
                let file = target.open_to_read(&change.new.path)?;
                fs_tree::drop_cache(&file);
                files.push((change, file));
            }
            let pieces = files.iter().flat_map(|(change, file)| {
                change.stored().map(move |(blocks, address)| (file, &change.new, blocks, *address))
            });
            for batch in Vec::from_iter(pieces).chunks(uncached::BATCH) {
                for (file, _, blocks, _) in batch {
                    uncached::prefetch(file, blocks.start * BLOCK..blocks.end * BLOCK);
                }
                for &(file, node, blocks, address) in batch {
                    if let Some(block) = self.differing(file, node, blocks.clone(), address)?.first() {
                        return Err(io::Error::other(format!(
                            "byte {} of {} differs from what was written: check the disk",
                            block * BLOCK,
                            display_path(&node.path)
                        )));
                    }
                }
            }
            Ok(())
        };
        self.for_each_batch(&mut Index::new(&self.pool, replaced)?, |changes| {
            let written = Vec::from_iter(changes.iter().filter(|change| change.stored().next().is_some()));
            for_each(threads(MAX_THREADS), written.chunks(uncached::BATCH), verify)
        })
    }

    /// Creates the new small files of a page on several threads, after their directories. Returns their paths.
    fn create_small_files<'c>(
        &self,
        target: &Target,
        changes: &'c [Change],
    ) -> io::Result<HashSet<&'c [u8]>> {
        let is_small = |change: &&Change| change.new.size().is_some_and(|size| size <= MAX_SMALL_BYTES);
        let files = Vec::from_iter(changes.iter().filter(|change| change.old.is_none()).filter(is_small));
        let created = Mutex::new(HashSet::new());
        // The writer handles whatever cannot be created here, or reports the reason.
        for dir in changes.iter().filter(|change| change.new.kind.is_none() && !files.is_empty()) {
            let _ = target.create(&dir.new.path, &EntryKind::Directory(Vec::new()));
        }
        for_each(threads(MAX_THREADS), files.chunks(uncached::BATCH), |files| {
            let mut buffer = vec![0; MAX_SMALL_BYTES as usize];
            for Change { new, pieces, .. } in files {
                let Entry { path, meta, kind } = new.entry()?;
                let Ok(Some(file)) = target.create(&path, &kind) else { continue };
                for (blocks, address) in pieces {
                    self.write_run(&file, new, blocks.clone(), *address, &mut buffer)?;
                }
                set_metadata(&file, &meta).map_err(path_error("set the metadata of", &path))?;
                created.lock().insert(&new.path[..]);
            }
            io::Result::Ok(())
        })?;
        Ok(created.into_inner())
    }

    fn write(&self, to: &Path, present: Present, limits: &Limits<'_>) -> io::Result<()> {
        let is_known = matches!(present, Present::Known(_));
        let mut index = if let Present::Known(index) = present { index } else { Index::default() };
        let mut buffer = vec![0; CHUNK_BYTES as usize];
        let target = Target::open(to)?;
        let root = target.handle(b"")?;
        let mut writer = to.is_dir().then(|| Writer::open(to)).transpose()?;
        let mut write_entry = |change: &Change| {
            let Change { new, old, .. } = change;
            let mut write_file = |file: &File| match is_known {
                true => self.write_difference(file, change, &mut buffer, limits),
                false => self.write_compared(file, new, &mut buffer, limits),
            };
            let Some(writer) = &mut writer else {
                let image = File::options().read(true).write(true).open(to)?;
                image.set_len(image.metadata()?.len().max(new.size().unwrap_or(0)))?;
                return write_file(&image);
            };
            if old.as_ref().is_some_and(|old| old.is_same_file(new)) {
                return Ok(());
            }
            let entry = new.entry()?;
            if self.repair.has_lost_entries() && !prepare_orphan(writer, &entry)? {
                return Ok(());
            }
            if new.size().is_none() {
                return writer.put(&entry, false);
            }
            writer.put(&entry, is_known && old.is_none())?;
            write_file(&writer.file()?.1)?;
            writer.end_file()
        };
        self.for_each_batch(&mut index, |changes| {
            if !is_known {
                return changes.iter().try_for_each(&mut write_entry);
            }
            self.pool.prefetch(changes.iter().filter_map(|change| change.stored().next()).map(addresses));
            let created = self.create_small_files(&target, changes)?;
            limits.check(&root, created.len() as u64 * MAX_SMALL_BYTES)?;
            changes
                .iter()
                .filter(|change| !created.contains(&change.new.path[..]))
                .try_for_each(&mut write_entry)
        })?;
        writer.map_or(Ok(()), Writer::finish)
    }

    /// Writes the blocks whose addresses differ to a file that has its final size.
    fn write_difference(
        &self,
        file: &File,
        change: &Change,
        buffer: &mut [u8],
        limits: &Limits<'_>,
    ) -> io::Result<()> {
        for batch in change.pieces.chunks(uncached::BATCH) {
            // The first piece of each file has been requested.
            if change.pieces.len() > 1 {
                self.pool.prefetch(batch.iter().filter(|(_, address)| *address != HOLE).map(addresses));
            }
            for (blocks, address) in batch {
                self.write_run(file, &change.new, blocks.clone(), *address, buffer)?;
                limits.check(file, if *address == HOLE { 0 } else { (blocks.end - blocks.start) * BLOCK })?;
            }
        }
        Ok(())
    }

    /// Writes the blocks whose content differs to a file that has its final size.
    fn write_compared(
        &self,
        file: &File,
        node: &Node,
        buffer: &mut [u8],
        limits: &Limits<'_>,
    ) -> io::Result<()> {
        let end = file.metadata()?.len().div_ceil(BLOCK);
        let mut next = 0;
        for (blocks, address) in runs::pieces(&node.runs, CHUNK_BLOCKS) {
            self.write_run(file, node, next..blocks.start, HOLE, buffer)?;
            next = blocks.end;
            for block in self.differing(file, node, blocks.clone(), address)? {
                self.write_run(file, node, block..block + 1, address + (block - blocks.start), buffer)?;
                limits.check(file, BLOCK)?;
            }
        }
        self.write_run(file, node, next..end, HOLE, buffer)
    }

    /// Writes a hole, or at most one chunk of consecutive blocks.
    fn write_run(
        &self,
        file: &File,
        node: &Node,
        blocks: Range<u64>,
        address: u64,
        buffer: &mut [u8],
    ) -> io::Result<()> {
        if blocks.is_empty() {
            return Ok(());
        }
        let offset = blocks.start * BLOCK;
        let count = blocks.end - blocks.start;
        let written = if address == HOLE {
            // An image stays allocated, because its space is guaranteed.
            let clear =
                if node.path.is_empty() { FallocateFlags::ZERO_RANGE } else { FallocateFlags::PUNCH_HOLE };
            fallocate(file, clear | FallocateFlags::KEEP_SIZE, offset, count * BLOCK).map_err(io::Error::from)
        } else {
            self.read(node, blocks.start, &[count, address], buffer)?;
            let length = (count * BLOCK).min(node.size().unwrap_or(0) - offset);
            file.write_all_at(&buffer[..length as usize], offset)
        };
        written.map_err(path_error("write", &node.path))
    }

    /// Returns the blocks of a file that differ from the stored ones from `address` on, or cannot be read.
    fn differing(&self, file: &File, node: &Node, blocks: Range<u64>, address: u64) -> io::Result<Vec<u64>> {
        let offset = blocks.start * BLOCK;
        let count = blocks.end - blocks.start;
        let mut found = vec![0; (count * BLOCK) as usize];
        let length = (count * BLOCK).min(node.size().unwrap_or(0) - offset);
        if file.read_exact_at(&mut found[..length as usize], offset).is_err() {
            return Ok(blocks.collect());
        }
        let is_same: Vec<bool> = if self.map.has_checksums {
            let known = self.pool.checksums.get(address..address + count);
            let found = found.chunks(BLOCK as usize).map(crate::integrity::checksum);
            found.zip(known).map(|(found, known)| found == known).collect()
        } else {
            let mut stored = vec![0; found.len()];
            self.read(node, blocks.start, &[count, address], &mut stored)?;
            found.chunks(BLOCK as usize).zip(stored.chunks(BLOCK as usize)).map(|(a, b)| a == b).collect()
        };
        Ok(blocks.zip(is_same).filter(|(_, is_same)| !is_same).map(|(block, _)| block).collect())
    }
}

/// Creates the directories of an entry that a salvage has lost. Returns `false` for a link to a lost file.
fn prepare_orphan(writer: &mut Writer, entry: &Entry) -> io::Result<bool> {
    let ancestors = std::iter::successors(parent(&entry.path), |path| parent(path));
    let missing: Vec<&[u8]> = ancestors.take_while(|path| !writer.is_open(path)).collect();
    for path in missing.into_iter().rev() {
        let meta = Meta { mode: 0o700, ..entry.meta.clone() };
        let meta = Meta { attributes: Vec::new(), ..meta };
        writer.put(&Entry { path: path.to_vec(), meta, kind: EntryKind::Directory(Vec::new()) }, false)?;
    }
    Ok(!matches!(&entry.kind, EntryKind::HardLink(first) if writer.target().handle(first).is_err()))
}

/// Removes all entries but the directories and files that a packed copy also has. Each file then has only one name.
struct Pruner<'a> {
    packed: &'a Packed,
    wanted: Index,
    target: Target,
    /// The last removed path, with a slash.
    removed: Vec<u8>,
}

impl<'a> Pruner<'a> {
    fn new(packed: &'a Packed, dir: &Path) -> io::Result<Self> {
        let wanted = Index::new(&packed.pool, packed.map.clone())?;
        Ok(Self { packed, wanted, target: Target::open(dir)?, removed: b"/".to_vec() })
    }

    /// Takes the present entries in traversal order.
    fn visit(&mut self, path: &[u8], kind: &EntryKind) -> io::Result<()> {
        let is_alike = |new: Node| match kind {
            EntryKind::Directory(_) => new.kind.is_none(),
            EntryKind::File(_) => new.size().is_some(),
            _ => false,
        };
        if path.starts_with(&self.removed) || self.wanted.find(&self.packed.pool, path)?.is_some_and(is_alike)
        {
            return Ok(());
        }
        self.removed = [path, b"/"].concat();
        self.target.remove(path).map_err(path_error("remove", path))
    }
}
