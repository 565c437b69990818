//! One pass: compares a listing with the index, and writes the difference.
//!
//! A pass can be applied again after a partial application, because it removes only entries whose directories remain,
//! and then writes each path at most once.

use std::collections::{HashMap, HashSet};
use std::mem::discriminant;

use fs_tree::entry::{EntryKind, parent};
use fs_tree::{Fingerprints, Item, Root};
use move_agent::change::{write_remove, write_rename, write_truncate};

use super::output::Output;
use crate::Error;
use crate::index::{Index, Indexed};
use crate::tree;

pub(super) struct Diff<'a, 'o> {
    pub(super) root: &'a Root,
    pub(super) index: &'a mut Index,
    pub(super) output: &'a mut Output<'o>,
    /// The number of this pass, from 2. The number before it belongs to its renames.
    pub(super) pass: u64,
    pub(super) seed: u64,
    pub(super) tree_bytes: u64,
}

pub(super) struct Summary {
    pub(super) has_changes: bool,
    /// Whether any file had to be read.
    pub(super) has_read: bool,
    /// Whether all of those had settled.
    pub(super) has_settled: bool,
}

impl Diff<'_, '_> {
    pub(super) fn run(mut self, items: &[Item<'_>]) -> Result<Summary, Error> {
        self.rename_files(items)?;
        self.output.begin_pass(tree::usage(items));
        if self.root.is_dir() {
            self.free_space(items)?;
        }
        let unread: Vec<_> = items.iter().filter(|item| self.must_read(item)).collect();
        self.output.leader.start_progress(unread.iter().map(|item| item.data_bytes()).sum())?;
        let settled = if self.output.is_capture() {
            vec![false; unread.len()]
        } else {
            self.root.settle(&unread.iter().map(|item| item.listed).collect::<Vec<_>>())?
        };
        let mut files = unread.iter().zip(&settled).peekable();
        for item in items {
            if let Some((_, is_settled)) = files.next_if(|(file, _)| std::ptr::eq(**file, item)) {
                self.compare_file(item, *is_settled)?;
            } else if !item.is_file() {
                self.compare_entry(item)?;
            }
        }
        let has_changes = self.output.end_pass()?;
        Ok(Summary { has_changes, has_read: !unread.is_empty(), has_settled: !settled.contains(&false) })
    }

    /// Follows renamed files, such as the WAL segments that PostgreSQL recycles when it stops. Their content is still
    /// compared. The renames are a separate pass, which can be repeated because no path appears twice.
    fn rename_files(&mut self, items: &[Item<'_>]) -> Result<(), Error> {
        let is_dir =
            |path: &[u8]| self.index.get(path).is_some_and(|dir| matches!(dir.kind, EntryKind::Directory(_)));
        let mut added: HashMap<_, _> = items
            .iter()
            .filter(|item| {
                item.is_file()
                    && !self.index.contains_key(&item.path)
                    && parent(&item.path).is_some_and(is_dir)
            })
            .map(|item| (item.listed.entry.key, &item.path))
            .collect();
        if added.is_empty() {
            return Ok(());
        }
        let listed: HashSet<&Vec<u8>> = items.iter().map(|item| &item.path).collect();
        let missing = self.index.iter().filter(|(path, _)| !listed.contains(path));
        let mut renames: Vec<_> =
            missing.filter_map(|(from, known)| Some((added.remove(&known.key?)?, from.clone()))).collect();
        renames.sort_unstable();
        self.output.begin_pass(tree::usage(items));
        for (to, from) in renames {
            let Some(mut known) = self.index.remove(&from) else { continue };
            (known.settled, known.created_in) = (None, self.pass - 1);
            self.index.insert(to.clone(), known);
            for path in [&from, to] {
                if let Some(dir) = parent(path).and_then(|dir| self.index.get_mut(dir)) {
                    dir.meta = None;
                }
            }
            self.output.record(|out| write_rename(out, &from, to))?;
        }
        self.output.end_pass().map(drop)
    }

    fn must_read(&self, item: &Item<'_>) -> bool {
        let version = Some((item.listed.entry.key, item.listed.entry.version));
        item.is_file() && self.index.get(&item.path).is_none_or(|known| known.settled != version)
    }

    /// Writes the truncations and removals. They come first, so that a nearly full replica has space for the rest.
    fn free_space(&mut self, items: &[Item<'_>]) -> Result<(), Error> {
        for item in items {
            let Some(known) = self.index.get_mut(&item.path) else { continue };
            if discriminant(&known.kind) == discriminant(&item.kind) {
                known.listed_in = self.pass;
            }
            if let (EntryKind::File(old), EntryKind::File(new)) = (&mut known.kind, &item.kind)
                && *new < *old
            {
                (*old, known.meta, known.settled) = (known.blocks.truncate(*new), None, None);
                self.output.record(|out| write_truncate(out, &item.path, *old))?;
            }
        }
        let removed = self.index.extract_if(|_, known| known.listed_in != self.pass);
        let mut removed: Vec<_> = removed.map(|(path, _)| path).collect();
        removed.sort_unstable();
        for path in removed {
            if let Some(dir) = parent(&path).and_then(|dir| self.index.get_mut(dir)) {
                dir.meta = None;
                self.output.record(|out| write_remove(out, &path))?;
            }
        }
        Ok(())
    }

    fn compare_entry(&mut self, item: &Item<'_>) -> Result<(), Error> {
        let (entry, known) = (item.entry(), self.index.get(&item.path));
        let mut is_current = known.is_some_and(|known| known.matches(&entry));
        let mut created_in = self.pass;
        if let EntryKind::HardLink(first) = &entry.kind {
            // The first name is missing if it disappeared after the scan.
            let Some(first) = self.index.get(first) else { return Ok(()) };
            created_in = first.created_in;
            is_current &= known.is_some_and(|known| known.created_in == created_in);
        }
        self.output.visit(&entry, false, !is_current)?;
        if !is_current {
            let blocks = Fingerprints::new(self.seed, 0);
            self.index.insert(entry.path, Indexed::new(entry.kind, Some(entry.meta), blocks, created_in));
        }
        Ok(())
    }

    fn compare_file(&mut self, item: &Item<'_>, is_settled: bool) -> Result<(), Error> {
        let file = match self.root.open_file(item.listed) {
            Err(fs_tree::Error::Replaced(_)) if !self.output.is_capture() => return Ok(()),
            file => file?,
        };
        let (entry, listed) = (item.file_entry(&file)?, item.listed.entry);
        let known = self.index.entry(item.path.clone()).or_insert_with(|| {
            Indexed::new(EntryKind::File(0), None, Fingerprints::new(self.seed, self.tree_bytes), self.pass)
        });
        // A file that has grown a lot needs larger blocks, or its fingerprints would take too much memory.
        if Fingerprints::new(self.seed, file.size).block_bytes() > 4 * known.blocks.block_bytes()
            && self.root.is_dir()
        {
            *known = Indexed::new(
                EntryKind::File(0),
                None,
                Fingerprints::new(self.seed, self.tree_bytes),
                self.pass,
            );
        }
        self.output.visit(&entry, known.created_in == self.pass, !known.matches(&entry))?;
        // Space that is reserved beyond the end of a file can outweigh its holes.
        let has_holes =
            listed.allocated < file.size || self.root.is_dir() && file.next_extent(0) != (0..file.size);
        self.output.write_file(&entry.path, &file, has_holes, &mut known.blocks)?;
        (known.kind, known.meta) = (entry.kind, Some(entry.meta));
        known.key = Some(listed.key);
        known.settled = is_settled.then_some((listed.key, listed.version));
        Ok(())
    }
}
