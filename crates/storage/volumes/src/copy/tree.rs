//! Copies a directory tree or an image in rounds: the first ones while containers write to it, the last while they are
//! frozen. Each round copies only the changes since the previous one, so the last is short.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::Path;

use fs_tree::entry::{Entry, EntryKind, path_error, split_time};
use fs_tree::{Baseline, Item, Listing, Mark, OpenFile, Proof, Unproven, Version, Writer};

use super::contents::FileCopier;
use super::round::{Round, RoundResult};

/// The state of a file whose version proves nothing.
const UNSETTLED: u64 = 0;

/// The entries that a listing has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Complete,
    /// Only those that differ from the last round.
    Changed,
}

/// An incremental copy. It knows entries by keyed hashes, which take little memory.
pub(crate) struct TreeCopy<'a> {
    to: &'a Path,
    copier: FileCopier<'a>,
    hasher: RandomState,
    /// The identity and state of each copied entry, sorted.
    copied: Vec<(u64, u64)>,
    /// The marks of tracked files, by identity.
    marks: HashMap<u64, Mark>,
    /// The last round, if it was live and complete.
    baseline: Option<Baseline>,
    /// The listing of the frozen round, if its versions prove the content of all files.
    pub(super) proven: Option<Listing>,
}

impl<'a> TreeCopy<'a> {
    /// `to` is a zeroed image, or a directory, which the first round empties.
    pub(crate) fn new(to: &'a Path, copier: FileCopier<'a>) -> Self {
        Self {
            to,
            copier,
            hasher: RandomState::new(),
            copied: Vec::new(),
            marks: HashMap::new(),
            baseline: None,
            proven: None,
        }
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

    fn proof(&self, identity: u64, state: u64, known: Option<u64>) -> Proof {
        Proof { is_current: known == Some(state), mark: known.and(self.marks.get(&identity).copied()) }
    }

    /// Copies the changes since the last round. No round follows a successful frozen one.
    pub(crate) fn round(&mut self, round: &Round<'_>) -> io::Result<RoundResult> {
        let result = self.copy_changes(round);
        if result.is_err() {
            // The target is between two states, so a further round starts again.
            self.copied.retain(|_| !round.root.is_dir());
            self.marks.clear();
        }
        result.map(|()| RoundResult { changed_bytes: self.copier.take_changed_bytes(), must_repeat: false })
    }

    fn copy_changes(&mut self, round: &Round<'_>) -> io::Result<()> {
        if round.is_live {
            self.baseline = None;
        }
        let baseline = self.baseline.take();
        let listing = round.scan()?;
        let writer = Writer::open(self.to)?;
        let Some(baseline) = baseline else {
            let unproven = self.copy_entries(round, &listing, writer, Scope::Complete)?;
            self.baseline = round.is_live.then_some(Baseline { listing, unproven });
            return Ok(());
        };
        let difference = baseline.difference(&listing);
        let mut removed_prefix = b"/".to_vec();
        for path in &difference.removed {
            if !path.starts_with(&removed_prefix) {
                writer.target().remove(path).map_err(path_error("remove", path))?;
                removed_prefix = [&path[..], b"/"].concat();
            }
        }
        let unproven = self.copy_entries(round, &difference.changed, writer, Scope::Changed)?;
        self.proven = unproven.is_empty().then_some(listing);
        Ok(())
    }

    fn copy_entries(
        &mut self,
        round: &Round<'_>,
        listing: &Listing,
        mut writer: Writer,
        scope: Scope,
    ) -> io::Result<Unproven> {
        let mut settled = round.settle(listing, |item| {
            let (identity, state, known) = self.look_up(item);
            Ok(self.proof(identity, state, known))
        })?;
        let mut copied = Vec::new();
        let mut vanished = HashSet::new();
        let mut unproven = Unproven::default();
        for item in listing.items() {
            let (identity, mut state, known) = self.look_up(&item);
            let proof = self.proof(identity, state, known);
            let is_settled = item.is_file() && settled.next() == Some(true);
            match &item.kind {
                EntryKind::File(size) if proof.is_sufficient(*size, round.is_live) => {}
                EntryKind::File(_) => {
                    self.marks.remove(&identity);
                    let Some(file) = round.open(&item)? else {
                        unproven.insert(item.listed);
                        vanished.insert(item.path);
                        continue;
                    };
                    let mark = self.copy_file(round, &item, &file, proof, known.is_none(), &mut writer)?;
                    self.marks.extend(mark.map(|mark| (identity, mark)));
                    if !proof.is_current && !is_settled {
                        unproven.insert(item.listed);
                        state = UNSETTLED;
                    }
                }
                EntryKind::HardLink(first) if vanished.contains(first) => continue,
                EntryKind::Symlink(_) | EntryKind::Special(..) if proof.is_current => {}
                _ => writer.put(&with_atime(item.entry(), &item), false)?,
            }
            if matches!(item.kind, EntryKind::Directory(_)) && (known.is_none() || scope == Scope::Complete) {
                let kept = if known.is_some() { item.names() } else { Vec::new() };
                let pruned = writer.target().retain(&item.path, |name| kept.binary_search(name).is_ok());
                pruned.map_err(path_error("write", &item.path))?;
            }
            copied.push((identity, state));
        }
        copied.sort_unstable();
        self.copied = copied;
        writer.finish().map(|()| unproven)
    }

    /// Returns the file's new mark.
    fn copy_file(
        &mut self,
        round: &Round<'_>,
        item: &Item<'_>,
        file: &OpenFile,
        proof: Proof,
        is_new: bool,
        writer: &mut Writer,
    ) -> io::Result<Option<Mark>> {
        let changes = round.changes(file, &item.listed.entry, proof)?;
        let mut copy = |to: &File| self.copier.copy(file, to, &changes, is_new);
        if !round.root.is_dir() {
            copy(&File::options().read(true).write(true).open(self.to)?)?;
        } else if !proof.is_current || changes.ranges != Some(Vec::new()) {
            writer.put(&with_atime(item.file_entry(file)?, item), is_new)?;
            copy(&writer.file()?.1).map_err(path_error("write", &item.path))?;
            writer.end_file()?;
        }
        Ok(changes.mark)
    }
}

fn with_atime(mut entry: Entry, item: &Item<'_>) -> Entry {
    entry.meta.accessed = Some(split_time(item.listed.entry.atime));
    entry
}
