//! Applies one pass to a replica's data and its checksums, and syncs it.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use fs_tree::entry::{EntryKind, PATH_MAX, parent};
use move_agent::change::Change;
use rustix::fs::{Mode, OFlags, ResolveFlags, fsync, openat2, syncfs};
use volumes::{Checksums, Replica};

use super::checksums::{self, Recorder};
use super::origins;
use crate::Error;
use crate::origin::Origin;

/// With more changed entries than this, the whole file system is synced, which also waits for other volumes' writes.
const MAX_SYNCED_ENTRIES: usize = 128;
/// Origins are saved after this many files or bytes, which are compared again after a crash.
const MAX_UNSAVED_ORIGINS: usize = 32 << 10;
const MAX_UNSAVED_BYTES: usize = 512 << 20;
/// Precedes each path to sync, because that of the root is empty.
const CURRENT_DIR: &[u8] = b"./";

pub(crate) struct Writer {
    /// The data directory, or the image of a block volume.
    root: File,
    /// A block volume has none: its image keeps its size and is never sparse.
    tree: Option<fs_tree::Writer>,
    /// The paths to sync, or `None` for the whole file system.
    changed: Option<BTreeSet<Vec<u8>>>,
    dir: PathBuf,
    /// Whether a file is being written.
    is_in_file: bool,
    /// `None` if the pass joins the backlog of the checksums.
    recorder: Option<Recorder>,
    /// The changes to the checksums of data that is not durable yet.
    checksums: Option<Checksums>,
    /// The origins of data that is not durable yet.
    origins: Vec<origins::Record>,
    unsaved_bytes: usize,
}

impl Writer {
    pub(crate) fn open(replica: &Replica) -> Result<Self, Error> {
        checksums::catch_up(replica)?;
        Ok(Self { recorder: Some(Recorder::new(replica)), ..Self::without_checksums(replica)? })
    }

    pub(super) fn without_checksums(replica: &Replica) -> Result<Self, Error> {
        let path = replica.data_path()?;
        let is_device = replica.spec.is_device();
        let root = OpenOptions::new().read(true).write(is_device).open(&path)?;
        Ok(Self {
            root,
            tree: (!is_device).then(|| fs_tree::Writer::open(&path)).transpose()?,
            changed: Some(BTreeSet::new()),
            dir: replica.dir.clone(),
            is_in_file: false,
            recorder: None,
            checksums: None,
            origins: Vec::new(),
            unsaved_bytes: 0,
        })
    }

    pub(crate) fn apply(&mut self, change: &Change) -> io::Result<()> {
        match change {
            Change::Note(path, origin) => return self.add_origin(path, &Origin::decode(&mut &origin[..])?),
            Change::Block { data, .. } => self.unsaved_bytes += data.len(),
            Change::Entry { entry, .. } => self.is_in_file = matches!(entry.kind, EntryKind::File(_)),
            Change::EndOfFile => self.is_in_file = false,
            _ => {}
        }
        self.write(change)?;
        if let Some(recorder) = &mut self.recorder {
            recorder.record(self.checksums.get_or_insert_with(|| Checksums::open(&self.dir)), change);
        }
        Ok(())
    }

    fn write(&mut self, change: &Change) -> io::Result<()> {
        let Some(tree) = &mut self.tree else {
            if let Change::Block { offset, data, .. } = change {
                self.root.write_all_at(data, *offset)?;
            }
            return Ok(());
        };
        let paths = match change {
            Change::Rename(from, to) => [parent(from), parent(to)],
            Change::Entry { entry, .. } => {
                // Other types cannot be opened for a sync.
                self.changed.take_if(|_| !matches!(entry.kind, EntryKind::File(_) | EntryKind::Directory(_)));
                [Some(entry.path.as_slice()), None]
            }
            _ => [None, None],
        };
        // One system call cannot open a longer path.
        self.changed
            .take_if(|_| paths.iter().flatten().any(|path| CURRENT_DIR.len() + path.len() >= PATH_MAX));
        if let Some(changed) = &mut self.changed {
            changed.extend(paths.into_iter().flatten().map(|path| [CURRENT_DIR, path].concat()));
        }
        self.changed.take_if(|changed| changed.len() > MAX_SYNCED_ENTRIES);
        change.apply(tree)
    }

    fn add_origin(&mut self, path: &[u8], origin: &Origin) -> io::Result<()> {
        let file = self.tree.as_ref().map(|tree| tree.target().handle(path)).transpose()?;
        self.origins.push(origins::record(
            &file.as_ref().unwrap_or(&self.root).metadata()?,
            !self.is_in_file,
            origin,
        ));
        if self.origins.len() >= MAX_UNSAVED_ORIGINS || self.unsaved_bytes >= MAX_UNSAVED_BYTES {
            self.save()?;
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Result<(), Error> {
        self.tree.take().map_or(Ok(()), fs_tree::Writer::finish)?;
        Ok(self.save()?)
    }

    /// Like [`Writer::finish`], for a writer without checksums. `retire` runs once the data is durable, and shares the
    /// file system's commit with the origins.
    pub(super) fn finish_with(mut self, retire: impl FnOnce() -> io::Result<()>) -> Result<(), Error> {
        self.tree.take().map_or(Ok(()), fs_tree::Writer::finish)?;
        self.sync()?;
        Ok(origins::append_with(&self.dir, &self.origins, retire)?)
    }

    /// Syncs the data so far, and then records its checksums and origins.
    pub(crate) fn save(&mut self) -> io::Result<()> {
        let records = std::mem::take(&mut self.origins);
        self.unsaved_bytes = 0;
        self.sync()?;
        // A full disk must not stop a replay.
        self.checksums.take().map_or(Ok(()), Checksums::commit_or_discard)?;
        origins::append(&self.dir, &records)
    }

    fn sync(&self) -> io::Result<()> {
        let Some(changed) = &self.changed else { return Ok(syncfs(&self.root)?) };
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        for path in changed.iter().rev().map(Vec::as_slice) {
            // A later rename may have put a FIFO or a device at the path.
            let handle = openat2(&self.root, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve)?;
            if File::from(handle).metadata().map(|found| found.is_file() || found.is_dir())? {
                fsync(openat2(&self.root, path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty(), resolve)?)?;
            }
        }
        self.root.sync_all()
    }
}
