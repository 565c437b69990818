//! Receives a tree into the slots of a change. The sender is not trusted.

use std::collections::HashMap;
use std::fs::File;

use fs_tree::entry::{EntryKind, parent, split_time};
use fs_tree::{set_metadata, write_sparse};
use node_rpc::files::node::Source;
use node_rpc::files::{Change, Entry, Failure, Kind, Message, ancestors, below, display, is_normal};
use storage_plan::file_access::databases::companions;
use storage_plan::file_access::owner::Owners;

use super::FileChange;
use super::compare::differs_in_metadata;
use super::entries::{Affected, Budget, SETGID, SETUID, describe, failed, find, to_meta};
use super::journal::{DirStep, FileStep, inode_in, slot_name};
use super::owners::set_owner;
use crate::{Backing, Volumes, quota};

/// The free space is checked after this many bytes. Each entry counts as one block.
const SPACE_CHECK_BYTES: u64 = 4 << 20;
const BLOCK_BYTES: u64 = 4096;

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
    Directory,
    File { slot: usize },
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
    /// [`FileChange::commit`]. The change gets a random ID unless it has one.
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
        loop {
            match source()? {
                Message::Entry(entry) => receiver.add(entry, source)?,
                Message::Done(Ok(_)) if receiver.seen.contains_key(receiver.path) => break,
                Message::Done(Err(failure)) => return Err(failure),
                _ => return Err(unexpected(receiver.path)),
            }
        }
        receiver.check_quota()?;
        receiver.find_databases()?;
        let special = receiver.special.warning("devices, FIFOs and sockets are not copied");
        let privileged = receiver.privileged.warning("setuid and setgid bits are not copied");
        change.outcome.warnings.extend(special.into_iter().chain(privileged));
        Ok(change)
    }
}

pub(super) fn unexpected(path: &[u8]) -> Failure {
    format!("the sender's list of files is malformed at {}", display(path)).into()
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
        self.change.find_databases(&self.links)?;
        // PostgreSQL does not start in a directory that has another owner, or that others can read.
        for (index, entry) in std::mem::take(&mut self.existing_dirs) {
            if self.change.databases.of(&entry.path).is_some() {
                self.change.journal.dirs[index].after = Some(entry);
            }
        }
        Ok(())
    }

    fn add(&mut self, mut entry: Entry, source: Source<'_>) -> Result<(), Failure> {
        self.check_position(&entry)?;
        self.inspect(&mut entry)?;
        self.budget.charge(&entry)?;
        self.check_space(BLOCK_BYTES)?;
        let slot = self.change.journal.files.len();
        let kind = match &entry.kind {
            Kind::Directory => return self.add_dir(entry),
            Kind::Special => {
                self.special.add(&entry.path);
                self.seen.insert(entry.path, Seen::Other);
                return Ok(());
            }
            Kind::File(size) => EntryKind::File(*size),
            Kind::Symlink(target) => EntryKind::Symlink(target.clone()),
            Kind::HardLink(first) => match self.seen.get(first) {
                Some(Seen::File { slot }) => EntryKind::HardLink(slot_name(*slot)),
                _ => return Err(unexpected(&entry.path)),
            },
        };
        let is_file = matches!(kind, EntryKind::File(_));
        if is_file && entry.mode & (SETUID | SETGID) != 0 {
            self.privileged.add(&entry.path);
        }
        let mut inode = None;
        if self.change.purpose != Purpose::Check {
            self.write_slot(slot, &entry, &kind, source)?;
            inode = inode_in(&self.change.slots, slot)?;
        }
        self.change.outcome.totals.add(&entry);
        self.seen.insert(entry.path.clone(), if is_file { Seen::File { slot } } else { Seen::Other });
        self.change.journal.files.push(FileStep { path: entry.path, slot, inode });
        Ok(())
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
        let is_compared = self.change.purpose == Purpose::Check && !is_leading && entry.kind != Kind::Special;
        if is_compared && differs_in_metadata(&self.change.root, entry)? {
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
        let has_parent = parent(&entry.path).is_none_or(|dir| self.seen.get(dir) == Some(&Seen::Directory));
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
        self.seen.insert(path.clone(), Seen::Directory);
        self.change.journal.dirs.push(DirStep { path, before, after: Some(after) });
        Ok(())
    }

    fn write_slot(
        &mut self,
        slot: usize,
        entry: &Entry,
        kind: &EntryKind,
        source: Source<'_>,
    ) -> Result<(), Failure> {
        let name = slot_name(slot);
        let file = self.change.slots.create(&name, kind).map_err(failed("write", &entry.path))?;
        if let (Some(file), EntryKind::File(size)) = (&file, kind) {
            self.write_content(file, *size, &entry.path, source)?;
        }
        if matches!(kind, EntryKind::HardLink(_)) {
            return Ok(());
        }
        let mut meta = to_meta(entry);
        if file.is_none() {
            // Linux allows none of the written attributes on a symbolic link.
            meta.attributes.clear();
        }
        let written = self.change.slots.handle(&name).and_then(|handle| set_metadata(&handle, &meta));
        written.map_err(failed("write", &entry.path))
    }

    fn write_content(
        &mut self,
        file: &File,
        size: u64,
        path: &[u8],
        source: Source<'_>,
    ) -> Result<(), Failure> {
        let mut offset = 0;
        while offset < size {
            offset += match source()? {
                Message::Hole(length) if length <= size - offset => length,
                Message::Data(data) if data.len() as u64 <= size - offset => {
                    self.check_space(data.len() as u64)?;
                    write_sparse(file, &data, offset, 0).map_err(failed("write", path))?;
                    data.len() as u64
                }
                Message::Done(Err(failure)) => return Err(failure),
                _ => return Err(unexpected(path)),
            };
        }
        Ok(())
    }

    /// Keeps the staged files from filling the disk, which the store and other volumes may share.
    fn check_space(&mut self, bytes: u64) -> Result<(), Failure> {
        self.unchecked_bytes += bytes;
        let Some(disk) = &self.disk else { return Ok(()) };
        if self.unchecked_bytes < SPACE_CHECK_BYTES {
            return Ok(());
        }
        self.unchecked_bytes = 0;
        if disk.space()?.available < disk.headroom()? + SPACE_CHECK_BYTES {
            return Err("the node's disk is almost full: free some space, or copy fewer files"
                .to_owned()
                .into());
        }
        self.check_quota()
    }

    /// ext4 does not apply a quota to a process with `CAP_SYS_RESOURCE`, such as this one.
    fn check_quota(&self) -> Result<(), Failure> {
        let Some(limit) = self.quota else { return Ok(()) };
        if quota::usage(&self.change.data).is_some_and(|used| used.bytes > limit) {
            return Err("the files do not fit beside those that it has: run `stead volume resize`"
                .to_owned()
                .into());
        }
        Ok(())
    }
}
