//! Applies one pass to a replica's data, and syncs it.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;

use fs_tree::entry::{EntryKind, parent};
use move_agent::change::Change;
use rustix::fs::{Mode, OFlags, ResolveFlags, fsync, openat2, syncfs};
use volumes::Replica;

use crate::Error;

/// With more changed entries than this, the whole file system is synced, which also waits for other volumes' writes.
const MAX_SYNCED_ENTRIES: usize = 128;

pub(crate) struct Writer {
    /// The data directory, or the image of a block volume.
    root: File,
    /// A block volume has none: its image keeps its size and is never sparse.
    tree: Option<fs_tree::Writer>,
    /// The paths to sync, or `None` for the whole file system.
    changed: Option<BTreeSet<Vec<u8>>>,
}

impl Writer {
    pub(crate) fn open(replica: &Replica) -> Result<Self, Error> {
        let (path, is_device) = (replica.data_path()?, replica.spec.is_device());
        let root = OpenOptions::new().read(true).write(is_device).open(&path)?;
        Ok(Self {
            root,
            tree: (!is_device).then(|| fs_tree::Writer::open(&path)).transpose()?,
            changed: Some(BTreeSet::new()),
        })
    }

    pub(crate) fn apply(&mut self, change: &Change) -> io::Result<()> {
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
        if let Some(changed) = &mut self.changed {
            changed.extend(paths.into_iter().flatten().map(|path| [b"./", path].concat()));
        }
        self.changed.take_if(|changed| changed.len() > MAX_SYNCED_ENTRIES);
        change.apply(tree)
    }

    pub(crate) fn finish(self) -> Result<(), Error> {
        self.tree.map_or(Ok(()), fs_tree::Writer::finish)?;
        let Some(changed) = self.changed else { return Ok(syncfs(&self.root)?) };
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        for path in changed.into_iter().rev() {
            // A later rename may have put a FIFO or a device at the path.
            let handle =
                openat2(&self.root, path.as_slice(), OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve)?;
            if File::from(handle).metadata().map(|found| found.is_file() || found.is_dir())? {
                fsync(openat2(&self.root, path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty(), resolve)?)?;
            }
        }
        Ok(self.root.sync_all()?)
    }
}
