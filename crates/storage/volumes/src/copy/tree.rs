//! Copies a directory tree or an image in rounds: the first ones while containers write to it, the last while they are
//! frozen. Each round copies only the changes since the previous one, so the last is short.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::Path;

use fs_tree::entry::{Entry, EntryKind, path_error, split_time};
use fs_tree::{Item, Mark, Version, Writer};

use super::contents::FileCopier;
use super::round::Round;

/// The state of a file whose version proves nothing.
const UNSETTLED: u64 = 0;

/// An incremental copy. It knows entries by keyed hashes, which take little memory.
pub(crate) struct TreeCopy<'a> {
    to: &'a Path,
    copier: FileCopier<'a>,
    hasher: RandomState,
    /// The identity and state of each copied entry, sorted.
    copied: Vec<(u64, u64)>,
    /// The marks of tracked files, by identity.
    marks: HashMap<u64, Mark>,
}

impl<'a> TreeCopy<'a> {
    /// `to` is a zeroed image, or a directory, which the first round empties.
    pub(crate) fn new(to: &'a Path, copier: FileCopier<'a>) -> Self {
        Self { to, copier, hasher: RandomState::new(), copied: Vec::new(), marks: HashMap::new() }
    }

    /// Returns the identity and the state of an entry, and the state of its copy.
    fn look_up(&self, item: &Item<'_>) -> (u64, u64, Option<u64>) {
        let identity = self.hasher.hash_one((&item.path, item.is_file().then_some(item.listed.entry.key)));
        let Version { size, mtime, ctime } = item.listed.entry.version;
        let state = match item.kind {
            EntryKind::File(_) => self.hasher.hash_one((size, mtime, ctime)),
            _ => self.hasher.hash_one(format!("{:?}", item.entry())),
        };
        let known = self.copied.binary_search_by_key(&identity, |entry| entry.0);
        (identity, state, known.ok().map(|index| self.copied[index].1))
    }

    /// Copies the changes since the last round, and returns their size.
    pub(crate) fn round(&mut self, round: &Round<'_>) -> io::Result<u64> {
        let result = self.copy_changes(round);
        if result.is_err() {
            // The target is between two states, so a further round starts again.
            self.copied.retain(|_| !round.root.is_dir());
            self.marks.clear();
        }
        result.map(|()| self.copier.take_changed_bytes())
    }

    fn copy_changes(&mut self, round: &Round<'_>) -> io::Result<()> {
        let listing = round.root.scan(round.is_live)?;
        let settled = round.settle(&listing, |item| {
            let (identity, state, known) = self.look_up(item);
            Ok(known != Some(state) && !self.marks.contains_key(&identity))
        })?;
        let (mut writer, mut copied, mut vanished) = (Writer::open(self.to)?, Vec::new(), HashSet::new());
        for (item, is_settled) in listing.items().zip(settled) {
            let (identity, mut state, known) = self.look_up(&item);
            let (is_current, since) = (known == Some(state), known.and(self.marks.remove(&identity)));
            match &item.kind {
                EntryKind::File(_) if is_current && since.is_none() => {}
                EntryKind::File(_) => {
                    let Some(file) = round.open(&item)? else {
                        vanished.insert(item.path);
                        continue;
                    };
                    let changes = round.changes(&file, item.listed.entry.key, since, is_current)?;
                    let mut copy = |to: &File| self.copier.copy(&file, to, &changes, known.is_none());
                    if !round.root.is_dir() {
                        copy(&File::options().read(true).write(true).open(self.to)?)?;
                    } else if !is_current || changes.ranges != Some(Vec::new()) {
                        writer.put(&with_atime(item.file_entry(&file)?, &item), known.is_none())?;
                        copy(&writer.file()?.1).map_err(path_error("write", &item.path))?;
                        writer.end_file()?;
                    }
                    self.marks.extend(changes.mark.map(|mark| (identity, mark)));
                    state = if is_current || is_settled { state } else { UNSETTLED };
                }
                EntryKind::HardLink(first) if vanished.contains(first) => continue,
                EntryKind::Symlink(_) | EntryKind::Special(..) if is_current => {}
                _ => writer.put(&with_atime(item.entry(), &item), false)?,
            }
            if matches!(item.kind, EntryKind::Directory(_)) {
                let kept = if known.is_some() { item.names() } else { Vec::new() };
                let pruned = writer.target().retain(&item.path, |name| kept.binary_search(name).is_ok());
                pruned.map_err(path_error("write", &item.path))?;
            }
            copied.push((identity, state));
        }
        copied.sort_unstable();
        self.copied = copied;
        writer.finish()
    }
}

fn with_atime(mut entry: Entry, item: &Item<'_>) -> Entry {
    entry.meta.accessed = Some(split_time(item.listed.entry.atime));
    entry
}
