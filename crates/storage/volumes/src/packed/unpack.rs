//! Writes the files of a packed copy: into an empty volume, or over other files, of which only the difference changes.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use fs_tree::entry::{Entry, EntryKind, Meta, display_path, parent, path_error};
use fs_tree::{Root, Target, Writer};
use rustix::fs::{FallocateFlags, fallocate};

use super::Packed;
use super::map::{Index, Map};
use super::node::Node;
use super::runs::{self, BLOCK, Cursor, HOLE};
use crate::copy::round::{CHUNK_BYTES, Limits};

const CHUNK_BLOCKS: u64 = CHUNK_BYTES / BLOCK;

/// The content of the files that are written to.
enum Present {
    /// That of another map in the same pool, so that equal addresses mean equal content.
    Known(Index),
    /// Any content, which is compared.
    Unknown,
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

    /// Reads the files back from the disk, to which they must have been synced.
    pub(super) fn verify_written(&self, to: &Path) -> io::Result<()> {
        let target = Target::open(to)?;
        self.for_each_node(|node| {
            if node.size().is_none() {
                return Ok(());
            }
            let file = target.open_to_read(&node.path)?;
            fs_tree::drop_cache(&file);
            for (blocks, address) in runs::pieces(&node.runs, CHUNK_BLOCKS) {
                if let Some(block) = self.differing(&file, &node, blocks, address)?.first() {
                    return Err(io::Error::other(format!(
                        "byte {} of {} differs from what was written: check the disk",
                        block * BLOCK,
                        display_path(&node.path)
                    )));
                }
            }
            Ok(())
        })
    }

    fn write(&self, to: &Path, mut present: Present, limits: &Limits<'_>) -> io::Result<()> {
        let mut buffer = vec![0; CHUNK_BYTES as usize];
        let mut writer = to.is_dir().then(|| Writer::open(to)).transpose()?;
        self.for_each_node(|new| {
            let old = match &mut present {
                Present::Known(index) => {
                    index.find(&self.pool, &new.path)?.filter(|old| old.size().is_some())
                }
                Present::Unknown => None,
            };
            let mut write_file = |file: &File| match present {
                Present::Known(_) => {
                    let old_runs = old.as_ref().map_or(&[][..], |old| &old.runs);
                    self.write_difference(file, old_runs, &new, &mut buffer, limits)
                }
                Present::Unknown => self.write_compared(file, &new, &mut buffer, limits),
            };
            let Some(writer) = &mut writer else {
                let image = File::options().read(true).write(true).open(to)?;
                image.set_len(image.metadata()?.len().max(new.size().unwrap_or(0)))?;
                return write_file(&image);
            };
            let entry = new.entry()?;
            if self.repair.has_lost_entries() && !prepare_orphan(writer, &entry)? {
                return Ok(());
            }
            if new.size().is_none() {
                return writer.put(&entry, false);
            }
            if old
                .as_ref()
                .is_some_and(|old| old.runs == new.runs && old.entry().is_ok_and(|old| old == entry))
            {
                return Ok(());
            }
            writer.put(&entry, matches!(present, Present::Known(_)) && old.is_none())?;
            write_file(&writer.file()?.1)?;
            writer.end_file()
        })?;
        writer.map_or(Ok(()), Writer::finish)
    }

    /// Writes the blocks whose addresses differ to a file that has its final size.
    fn write_difference(
        &self,
        file: &File,
        old_runs: &[u64],
        node: &Node,
        buffer: &mut [u8],
        limits: &Limits<'_>,
    ) -> io::Result<()> {
        let end = file.metadata()?.len().div_ceil(BLOCK);
        let mut old = Cursor::new(old_runs);
        let mut new = Cursor::new(&node.runs);
        let mut next = 0;
        while next < end {
            let (count, old_address) = old.first(next..end);
            let (mut count, address) = new.first(next..next + count);
            if address != old_address {
                count = if address == HOLE { count } else { count.min(CHUNK_BLOCKS) };
                self.write_run(file, node, next..next + count, address, buffer)?;
                limits.check(file, if address == HOLE { 0 } else { count * BLOCK })?;
            }
            next += count;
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
