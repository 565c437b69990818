//! Receives a tree into the slots of a change. The sender is not trusted.

mod slots;
mod unchanged;

use std::collections::{HashMap, HashSet};

use fs_tree::Target;
use fs_tree::entry::{EntryKind, parent, split_time};
use node_rpc::files::node::Source;
use node_rpc::files::reuse::{Digest, Query};
use node_rpc::files::{Change, Entry, Failure, Kind, Message, ancestors, below, display, is_normal, join};
use storage_plan::file_access::databases::companions;
use storage_plan::file_access::owner::Owners;

use super::FileChange;
use super::compare::find_alike;
use super::entries::{Affected, Budget, SETGID, SETUID, describe, find};
use super::journal::DirStep;
use super::owners::set_owner;
use super::read_ahead::ReadAhead;
use crate::{Backing, Volumes};
use slots::{BLOCK_BYTES, SPACE_CHECK_BYTES};
use unchanged::Unchanged;

/// The reason for writing files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The files get these owners. Existing directories keep their owner and mode, except those of a database.
    Upload(Owners),
    /// The files and directories get the metadata that they had.
    Restore,
    /// The files have no content, and the volume is only checked.
    Check,
}

/// What has been received under a path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Seen {
    Directory { is_new: bool },
    File { slot: usize },
    Unchanged { index: usize },
    Other,
}

struct Receiver<'a> {
    change: &'a mut FileChange,
    /// The disk, unless the volume is an image, which cannot fill it.
    disk: Option<Volumes>,
    /// The volume's size, if a quota enforces it.
    quota: Option<u64>,
    path: &'a [u8],
    /// The files beside the path that the tree may have too.
    companions: Vec<String>,
    seen: HashMap<Vec<u8>, Seen>,
    /// The files that have no slot.
    unchanged: Vec<Unchanged>,
    /// The inodes of those that have several names in the volume.
    linked_inodes: HashSet<u64>,
    /// The uploaded directories that exist, with the indexes of their steps.
    existing_dirs: Vec<(usize, Entry)>,
    /// The symbolic links of a copy.
    links: Vec<Vec<u8>>,
    budget: Budget,
    unchecked_bytes: u64,
    special: Affected,
    privileged: Affected,
}

impl Volumes {
    /// Receives the tree for the normal path of `change`, up to its `Done`. The volume's files stay as they are until
    /// [`FileChange::commit`], and only those that differ need space. The change gets a random ID unless it has one.
    ///
    /// # Errors
    ///
    /// Fails if the tree is malformed, incomplete or only a part of a database, the volume is missing or full, or on an
    /// I/O error.
    pub fn stage_files(
        &self,
        volume: &str,
        change: Change,
        purpose: Purpose,
        source: Source<'_>,
    ) -> Result<FileChange, Failure> {
        let path = change.path.clone();
        if !is_normal(path.as_bytes()) {
            return Err(unexpected(path.as_bytes()));
        }
        let mut change = self.begin_change(volume, change, purpose)?;
        let spec = self.describe(volume)?;
        let mut receiver = Receiver {
            change: &mut change,
            disk: if spec.backing == Backing::Image { None } else { Some(self.locate(volume)?) },
            quota: spec.enforce_size.then_some(spec.capacity_bytes),
            path: path.as_bytes(),
            companions: companions(&path),
            seen: HashMap::new(),
            unchanged: Vec::new(),
            linked_inodes: HashSet::new(),
            existing_dirs: Vec::new(),
            links: Vec::new(),
            budget: Budget::default(),
            unchecked_bytes: SPACE_CHECK_BYTES,
            special: Affected::default(),
            privileged: Affected::default(),
        };
        if let Purpose::Upload(owners) = purpose {
            receiver.add_ancestors(owners)?;
        }
        if purpose == Purpose::Restore {
            let mut source = ReadAhead::new(source, Target::open(&receiver.change.data)?);
            receiver.add_all(&mut || source.receive())?;
        } else {
            receiver.add_all(source)?;
        }
        receiver.find_databases()?;
        receiver.stage_dependent_files()?;
        receiver.check_quota()?;
        let special = receiver.special.warning("devices, FIFOs and sockets are not copied");
        let privileged = receiver.privileged.warning("setuid and setgid bits are not copied");
        change.outcome.unchanged = change.unchanged.len() as u64;
        change.outcome.warnings.extend(special.into_iter().chain(privileged));
        Ok(change)
    }

    /// Returns the digests that an upload to `path` requests.
    ///
    /// # Errors
    ///
    /// Fails if the volume is missing.
    pub fn answer_query(
        &self,
        volume: &str,
        path: &str,
        query: &Query,
    ) -> Result<Vec<Option<Digest>>, Failure> {
        let root = Target::open(&self.path(volume)?)?;
        Ok(query.answer(|relative| root.open_to_read(&join(path.as_bytes(), relative)).ok()))
    }
}

pub(super) fn unexpected(path: &[u8]) -> Failure {
    format!("the sender's list of files is malformed at {}", display(path)).into()
}

fn changed_meanwhile(path: &[u8]) -> Failure {
    format!("{} changed in the volume while it was compared: try again, or stop the pod first", display(path))
        .into()
}

impl Receiver<'_> {
    /// Adds the directories that lead to the path. A missing one takes after its parent, so pods can write to it too.
    fn add_ancestors(&mut self, owners: Owners) -> Result<(), Failure> {
        let modified = split_time(jiff::Timestamp::now().as_nanosecond());
        let mut entry = Entry::default();
        for path in ancestors(self.path) {
            entry = match find(&self.change.root, path)? {
                Some((_, metadata)) if !metadata.is_dir() => return Err(Failure::not_a_directory(path)),
                Some((handle, metadata)) => describe(path, &handle, &metadata)?,
                None => Entry { path: path.to_vec(), modified, ..entry },
            };
            set_owner(owners, &self.change.root, &mut entry)?;
            self.add_dir(entry.clone())?;
        }
        Ok(())
    }

    fn find_databases(&mut self) -> Result<(), Failure> {
        let unchanged = Vec::from_iter(self.unchanged.iter().flat_map(Unchanged::paths));
        self.change.find_databases(&unchanged, &self.links)?;
        // PostgreSQL does not start in a directory that has another owner, or that others can read.
        for (index, entry) in std::mem::take(&mut self.existing_dirs) {
            if self.change.databases.of(&entry.path).is_some() {
                self.change.journal.dirs[index].after = Some(entry);
            }
        }
        Ok(())
    }

    fn add_all(&mut self, source: Source<'_>) -> Result<(), Failure> {
        loop {
            match source()? {
                Message::Entry(entry) => self.add(entry, source)?,
                Message::Done(Ok(_)) if self.seen.contains_key(self.path) => return Ok(()),
                Message::Done(Err(failure)) => return Err(failure),
                _ => return Err(unexpected(self.path)),
            }
        }
    }

    fn add(&mut self, mut entry: Entry, source: Source<'_>) -> Result<(), Failure> {
        self.check_position(&entry)?;
        self.inspect(&mut entry)?;
        self.budget.charge(&entry)?;
        if matches!(entry.kind, Kind::File(_)) && entry.mode & (SETUID | SETGID) != 0 {
            self.privileged.add(&entry.path);
        }
        if entry.kind != Kind::Special {
            self.change.outcome.totals.add(&entry);
        }
        let path = entry.path.clone();
        let seen = match entry.kind.clone() {
            Kind::Directory => return self.add_dir(entry),
            Kind::Special => {
                self.special.add(&path);
                Seen::Other
            }
            Kind::File(size) if self.change.purpose == Purpose::Check => {
                self.add_without_content(entry, &EntryKind::File(size))?
            }
            Kind::File(size) => self.add_file(entry, size, source)?,
            Kind::Symlink(target) => self.add_without_content(entry, &EntryKind::Symlink(target))?,
            Kind::HardLink(first) => {
                self.add_hard_link(&entry, &first)?;
                Seen::Other
            }
        };
        self.seen.insert(path, seen);
        Ok(())
    }

    /// Returns whether the volume lacked the directory of an entry.
    fn is_in_new_dir(&self, entry: &Entry) -> bool {
        parent(&entry.path).is_some_and(|dir| self.seen.get(dir) == Some(&Seen::Directory { is_new: true }))
    }

    /// Sets the owner of an uploaded entry, and notes what the checks need to know of a restored one.
    fn inspect(&mut self, entry: &mut Entry) -> Result<(), Failure> {
        if let Purpose::Upload(owners) = self.change.purpose {
            return set_owner(owners, &self.change.root, entry);
        }
        if matches!(entry.kind, Kind::Symlink(_)) {
            self.links.push(entry.path.clone());
        }
        let is_leading = entry.kind == Kind::Directory && below(self.path, &entry.path).is_none();
        // `add_without_content` compares the other kinds.
        let is_compared = matches!(entry.kind, Kind::Directory | Kind::HardLink(_)) && !is_leading;
        if self.change.purpose == Purpose::Check
            && is_compared
            && find_alike(&self.change.root, entry)?.is_none()
        {
            self.change.differing.push(entry.path.clone());
        }
        Ok(())
    }

    /// Checks that an entry is new, follows its directory, and belongs to the path that the user has named.
    fn check_position(&self, entry: &Entry) -> Result<(), Failure> {
        let is_dir = entry.kind == Kind::Directory;
        let is_companion = !is_dir && self.companions.iter().any(|path| path.as_bytes() == entry.path);
        let is_leading = is_dir && below(&entry.path, self.path).is_some();
        let is_requested = below(self.path, &entry.path).is_some() || is_leading || is_companion;
        let has_parent =
            parent(&entry.path).is_none_or(|dir| matches!(self.seen.get(dir), Some(Seen::Directory { .. })));
        let is_valid_time = (0..1_000_000_000).contains(&entry.modified.1);
        if !is_normal(&entry.path)
            || !is_requested
            || !has_parent
            || !is_valid_time
            || self.seen.contains_key(&entry.path)
        {
            return Err(unexpected(&entry.path));
        }
        if entry.path.is_empty() && !is_dir {
            return Err("a file cannot replace the root of the volume: add its name to the path"
                .to_owned()
                .into());
        }
        Ok(())
    }

    fn add_dir(&mut self, entry: Entry) -> Result<(), Failure> {
        let path = entry.path.clone();
        let existing = find(&self.change.root, &path)?.filter(|(_, metadata)| metadata.is_dir());
        let before = existing.map(|(handle, metadata)| describe(&path, &handle, &metadata)).transpose()?;
        // An upload from a laptop would otherwise take the pod's directories away from it.
        let is_upload = matches!(self.change.purpose, Purpose::Upload(_));
        let after = match &before {
            Some(before) if below(self.path, &path).is_none() => before.clone(),
            Some(before) if is_upload => {
                self.existing_dirs.push((self.change.journal.dirs.len(), entry));
                before.clone()
            }
            _ => entry,
        };
        if before.is_none() {
            self.check_space(BLOCK_BYTES)?;
        }
        self.seen.insert(path.clone(), Seen::Directory { is_new: before.is_none() });
        self.change.journal.dirs.push(DirStep { path, before, after: Some(after) });
        Ok(())
    }
}
