//! One pass: compares a listing with the index, and writes the difference.
//!
//! A pass can be applied again after a partial application, because it removes only entries whose directories remain,
//! and then writes each path at most once.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use fs_tree::entry::{EntryKind, parent};
use fs_tree::{Fingerprints, Item, Listing, OpenFile, Root, Unproven, split};
use move_agent::change::{write_remove, write_rename, write_truncate};

use super::compare::Check;
use super::output::Output;
use super::plan::{Plan, Read, total_bytes};
use crate::Error;
use crate::index::{Index, Indexed, hash_entry};
use crate::origin::{Origin, file_id, stamp};
use crate::tree::Measures;

/// The number of missing files that are remembered as possibly renamed. Others are sent again.
const MAX_RENAMES: usize = 100_000;
/// The distance between the points at which the interrupted copy of a file can continue.
const CHECKPOINT_BYTES: u64 = 16 << 20;
const MAX_CHECKPOINTS: u64 = 4096;

pub(super) struct Diff<'a, 'o> {
    pub(super) root: &'a Root,
    pub(super) listing: &'a Listing,
    pub(super) measures: Measures,
    pub(super) index: &'a mut Index,
    pub(super) output: &'a mut Output<'o>,
    pub(super) check: Check<'a>,
    /// The number of this pass, from 2. The number before it belongs to its renames.
    pub(super) pass: u64,
    /// Identifies the source's copy of the volume.
    pub(super) tree: u64,
    pub(super) is_live: bool,
    /// Whether files with a current version need no query, although the pass is live.
    pub(super) trusts_versions: bool,
    pub(super) unproven: Unproven,
    /// The path and the offset of the first sample in which the replica is damaged.
    pub(super) damage: Option<(Vec<u8>, u64)>,
}

/// The entries that free space in the replica.
pub(super) struct Shrinkage {
    /// In traversal order.
    missing: Vec<Vec<u8>>,
    has_truncations: bool,
}

fn components(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/')
}

impl Diff<'_, '_> {
    /// Marks the listed entries in the index, and follows renames. If the listing has only the changed entries,
    /// `removed` has the paths that no longer exist.
    pub(super) fn match_paths(&mut self, removed: Option<&[Vec<u8>]>) -> Result<Shrinkage, Error> {
        let mut matched = 0;
        let mut has_additions = false;
        let mut has_truncations = false;
        let mut missing = removed.unwrap_or_default().to_vec();
        for item in self.listing.items() {
            match self.index.get(&item.path) {
                Some(known) if known.has_type(&item.kind) => {
                    known.listed_in = self.pass;
                    has_truncations |= item.listed.entry.version.size < known.size;
                    matched += 1;
                }
                known => {
                    has_additions = true;
                    missing.extend(known.and(removed).map(|_| item.path));
                }
            }
        }
        if removed.is_some() {
            missing.sort_unstable_by(|a, b| components(a).cmp(components(b)));
            missing.dedup();
            missing.retain(|path| self.index.get(path).is_some_and(|known| known.listed_in != self.pass));
        } else if matched < self.index.len() {
            self.index.retain(|path, known| {
                missing.extend((known.listed_in != self.pass).then_some(path));
                Ok::<_, Error>(true)
            })?;
        }
        has_truncations |= !missing.is_empty() && has_additions && self.rename_files(&missing)?;
        Ok(Shrinkage { missing, has_truncations })
    }

    /// Follows renamed files, such as the WAL segments that PostgreSQL recycles, and returns whether any has shrunk.
    /// The renames are a separate pass, which can be repeated because no path appears twice.
    fn rename_files(&mut self, missing: &[Vec<u8>]) -> Result<bool, Error> {
        let files = missing.iter().filter_map(|path| Some((self.index.get(path)?.origin.file, path.clone())));
        let mut missing: HashMap<_, _> = files.filter(|(file, _)| *file != 0).take(MAX_RENAMES).collect();
        let mut renames = Vec::new();
        let mut has_truncations = false;
        for item in self.listing.items().filter(Item::is_file) {
            if let Some(from) = missing.remove(&file_id(item.listed.entry.key))
                && self.index.get(&item.path).is_none()
                && self.dir_of(&item.path).is_some()
            {
                renames.push((from, item.path, item.listed.entry.version.size));
            }
        }
        self.output.begin_pass(self.measures.usage);
        for (from, to, size) in renames {
            let Some(mut known) = self.index.remove(&from) else { continue };
            known.hash = 0;
            known.origin.stamp = 0;
            known.created_in = self.pass - 1;
            known.listed_in = self.pass;
            has_truncations |= size < known.size;
            self.index.insert(&to, known);
            for path in [&from, &to] {
                if let Some(dir) = self.dir_of(path) {
                    dir.hash = 0;
                }
            }
            self.output.record(|out| write_rename(out, &from, &to))?;
        }
        self.output.end_pass().map(|()| has_truncations)
    }

    fn dir_of(&mut self, path: &[u8]) -> Option<&mut Indexed> {
        self.index.get(parent(path)?).filter(|dir| dir.has_type(&EntryKind::Directory(Vec::new())))
    }

    /// Writes the pass. Truncations and removals come first, so that a nearly full replica has space for the rest.
    pub(super) fn write(&mut self, shrinkage: &Shrinkage, mut plan: Plan) -> Result<(), Error> {
        // The growth of a file may be a hole.
        self.output.leader.start_progress(plan.read_bytes.min(self.measures.usage.bytes))?;
        self.output.begin_pass(self.measures.usage);
        if self.root.is_dir() && shrinkage.has_truncations {
            self.truncate_files()?;
        }
        if self.root.is_dir() {
            self.remove_entries(&shrinkage.missing)?;
        }
        let mut reads = plan.reads.into_iter();
        for item in self.listing.items() {
            match item.is_file().then(|| reads.next()).flatten() {
                None => self.compare_entry(&item)?,
                Some(Read::Nothing) => {}
                Some(Read::Parts) => self.compare_file(&item, Read::Parts, plan.parts.pop_front())?,
                Some(read) => self.compare_file(&item, read, None)?,
            }
        }
        self.output.end_pass()
    }

    fn truncate_files(&mut self) -> Result<(), Error> {
        for item in self.listing.items().filter(Item::is_file) {
            let size = item.listed.entry.version.size;
            if let Some(known) = self.index.get(&item.path).filter(|known| size < known.size) {
                known.blocks.truncate(size);
                known.size = size;
                known.hash = 0;
                known.origin.copied = known.origin.copied.min(size);
                self.output.record(|out| write_truncate(out, &item.path, size))?;
            }
        }
        Ok(())
    }

    fn remove_entries(&mut self, missing: &[Vec<u8>]) -> Result<(), Error> {
        let mut dirs = BTreeSet::new();
        let mut removed_prefix = b"/".to_vec();
        for path in missing {
            // A file that has been renamed is no longer in the index.
            if self.index.remove(path).is_some() && !path.starts_with(&removed_prefix) {
                self.output.record(|out| write_remove(out, path))?;
                dirs.extend(parent(path).map(<[u8]>::to_vec));
                removed_prefix = [&path[..], b"/"].concat();
            }
        }
        for path in dirs {
            if let Some(dir) = self.index.get(&path) {
                dir.hash = 0;
            }
        }
        Ok(())
    }

    fn compare_entry(&mut self, item: &Item<'_>) -> Result<(), Error> {
        let entry = item.entry();
        let seed = self.index.seed;
        let mut created_in = 0;
        if let EntryKind::HardLink(first) = &entry.kind {
            // The first name is missing if it disappeared after the scan.
            let Some(first) = self.index.get(first) else { return Ok(()) };
            created_in = first.created_in;
        }
        let hash = hash_entry(seed, &entry)?;
        let is_link = matches!(entry.kind, EntryKind::HardLink(_));
        let known = self.index.get(&item.path);
        let is_current =
            known.is_some_and(|known| known.hash == hash && (!is_link || known.created_in == created_in));
        if !is_current {
            let created_in = if is_link { created_in } else { self.pass };
            self.index
                .insert(&item.path, Indexed::new(&entry.kind, hash, Fingerprints::new(seed, 0), created_in));
        }
        self.output.visit(entry, false, !is_current)
    }

    /// Returns `None` if a running writer has replaced the file.
    pub(super) fn open(&mut self, item: &Item<'_>) -> Result<Option<OpenFile>, Error> {
        match self.root.open_file(item.listed) {
            Err(fs_tree::Error::Replaced(_)) if self.is_live => {
                self.unproven.insert(item.listed);
                Ok(None)
            }
            file => Ok(Some(file?)),
        }
    }

    fn compare_file(
        &mut self,
        item: &Item<'_>,
        read: Read,
        parts: Option<(Vec<Range<u64>>, Origin)>,
    ) -> Result<(), Error> {
        let Some(file) = self.open(item)? else { return Ok(()) };
        let entry = item.file_entry(&file)?;
        let listed = item.listed.entry;
        let seed = self.index.seed;
        let hash = hash_entry(seed, &entry)?;
        let no_blocks = Fingerprints::new(seed, self.measures.apparent_bytes);
        let known = self.index.remove(&item.path);
        let mut known =
            known.unwrap_or_else(|| Indexed::new(&EntryKind::File(0), 0, no_blocks.clone(), self.pass));
        // A file that has grown a lot needs larger blocks, or its fingerprints would take too much memory.
        if Fingerprints::new(seed, file.size).block_bytes() > 4 * known.blocks.block_bytes() {
            known.blocks = no_blocks;
        }
        let copied = if parts.is_some() { known.origin.copied.min(file.size) } else { 0 };
        let (mut ranges, origin) = parts.unwrap_or_else(|| {
            // The plan may be hours old, and a later mark leaves less for the next pass.
            let changes = matches!(read, Read::Whole { is_tracked: true, .. })
                .then(|| self.root.tracker().changes(&file, listed.key, None, self.is_live));
            let stamp = if matches!(read, Read::Whole { is_settled: true, .. }) {
                stamp(self.tree, &listed)
            } else {
                0
            };
            let mark = changes.and_then(|changes| changes.mark);
            (Vec::new(), Origin { file: file_id(listed.key), stamp, mark, copied: file.size })
        });
        let read_bytes = total_bytes(&ranges) + file.size - copied;
        self.output.visit(entry, known.created_in == self.pass, known.hash != hash)?;
        // Space that is reserved beyond the end of a file can outweigh its holes.
        let has_holes = listed.allocated < file.size
            || read_bytes > 0 && self.root.is_dir() && file.next_extent(0) != (0..file.size);
        let mut checkpoint = Origin { copied, ..known.origin };
        let step = (file.size / MAX_CHECKPOINTS).next_power_of_two().max(CHECKPOINT_BYTES);
        let mut rest = split(copied..file.size, step).filter(|part| !part.is_empty());
        // The image of a block volume must not share blocks, because its space is guaranteed.
        let may_clone = read == Read::UNPROVEN && self.root.is_dir();
        if !(may_clone && self.output.defer_blocks(&item.path, &file, has_holes, known.size)?) {
            ranges.extend(rest.next());
        }
        while let Some(end) = ranges.last().map(|last| last.end) {
            if file.size > CHECKPOINT_BYTES {
                self.output.checkpoint(&item.path, &checkpoint)?;
            }
            self.output.write_blocks(&file, &ranges, has_holes, &mut known.blocks, known.size)?;
            checkpoint = Origin { copied: end, ..origin };
            ranges = Vec::from_iter(rest.next());
        }
        self.output.end_file(&item.path, &origin, origin != known.origin)?;
        self.index.insert(&item.path, Indexed { size: file.size, hash, origin, ..known });
        Ok(())
    }
}
