//! The faults of the simulated disks, which are directories on a tmpfs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::disk::BLOCK;

/// The size of a disk that is short of space. stead keeps a twentieth of it free.
const TOTAL_BYTES: u64 = 20 << 20;

/// The free space of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Space {
    /// It reports this many bytes beyond stead's reserve.
    Low(u64),
    /// It reports enough, but rejects stead's writes, as when another process has just filled it.
    Exhausted,
    /// It reports the bytes that its files have left.
    Measured { total: u64, free: u64 },
}

#[derive(Default)]
pub(crate) struct Disks {
    /// The blocks that cannot be read until they are written, by inode and offset.
    pub(crate) unreadable: BTreeSet<(u64, u64)>,
    /// The names of the records that cannot be read, or their beginnings, by the directory of their disk.
    pub(crate) unreadable_records: BTreeMap<PathBuf, &'static str>,
    pub(crate) space: BTreeMap<PathBuf, Space>,
    /// The disks that have failed.
    pub(crate) read_only: BTreeSet<PathBuf>,
    /// Set while the pods or the simulator write, which a full disk does not affect.
    pub(crate) is_exempt: bool,
}

impl Disks {
    fn blocks(inode: u64, bytes: &Range<u64>) -> Range<(u64, u64)> {
        (inode, bytes.start / BLOCK * BLOCK)..(inode, bytes.end)
    }

    pub(super) fn is_unreadable(&self, inode: u64, bytes: &Range<u64>) -> bool {
        self.unreadable.range(Self::blocks(inode, bytes)).next().is_some()
    }

    pub(super) fn is_unreadable_record(&self, path: &Path) -> bool {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let matches = |(dir, record): (&PathBuf, &&str)| path.starts_with(dir) && name.starts_with(record);
        !self.is_exempt && self.unreadable_records.iter().any(matches)
    }

    pub(super) fn on_written(&mut self, inode: u64, bytes: &Range<u64>) {
        self.unreadable.retain(|block| !Self::blocks(inode, bytes).contains(block));
    }

    fn space_of(&self, path: &Path) -> Option<Space> {
        self.space.iter().find(|(dir, _)| path.starts_with(dir)).map(|(_, space)| *space)
    }

    pub(super) fn rejects_writes_to(&self, path: impl FnOnce() -> Option<PathBuf>) -> bool {
        !self.is_exempt
            && !self.space.is_empty()
            && path().is_some_and(|path| self.space_of(&path) == Some(Space::Exhausted))
    }

    pub(super) fn is_read_only(&self, path: &Path) -> bool {
        !self.is_exempt && self.read_only.iter().any(|dir| path.starts_with(dir))
    }

    /// Returns the total and the available bytes, if they differ from the host's.
    pub(super) fn reported_space(&self, path: &Path) -> Option<(u64, u64)> {
        match self.space_of(path)? {
            Space::Low(bytes) => Some((TOTAL_BYTES, TOTAL_BYTES / 20 + bytes)),
            Space::Measured { total, free } => Some((total, free)),
            Space::Exhausted => None,
        }
    }
}
