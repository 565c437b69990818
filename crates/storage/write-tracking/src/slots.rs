//! Decides which files of a device are tracked when there are more than the kernel's table holds.
//!
//! Tracking saves nothing for a file that is never written, and little for a small one. Such a file gives up its slot,
//! which costs each of its copies one full read.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, SystemTime};

/// The size of the map `files` in `bpf/tracking.c`.
pub(crate) const MAX_FILES: usize = 65_536;
/// A file must be this many times larger than a comparable one to take its slot. Similar ones would only cause reads.
const SIZE_FACTOR: u64 = 4;
/// The limit of the refused files that are watched for a change.
const MAX_WATCHED: usize = 1 << 18;
/// A file that has not been modified for this long counts as idle.
const IDLE_TIME: Duration = Duration::from_hours(24);

/// Returns whether a modification is recent, or in the future.
pub(crate) fn is_recent(modified: SystemTime) -> bool {
    !modified.elapsed().is_ok_and(|age| age > IDLE_TIME)
}

/// The benefit of tracking a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// Whether it has been seen to change in place.
    pub(crate) is_written: bool,
    pub(crate) size: u64,
}

impl Rank {
    fn displaces(self, other: Self) -> bool {
        if self.is_written == other.is_written {
            self.size / SIZE_FACTOR >= other.size
        } else {
            self.is_written
        }
    }
}

/// A file without a slot, as of its last query.
#[derive(Debug)]
struct Watched {
    generation: u64,
    modified: SystemTime,
    is_written: bool,
}

/// The response to a request for a slot.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Free,
    /// The file with this inode number must give up its slot.
    Displaces(u64),
    Refused,
}

/// The ranks of a device's files, by inode number.
#[derive(Debug)]
pub(crate) struct Slots {
    limit: usize,
    ranks: HashMap<u64, Rank>,
    ordered: BTreeSet<(Rank, u64)>,
    watched: HashMap<u64, Watched>,
}

impl Slots {
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit, ranks: HashMap::new(), ordered: BTreeSet::new(), watched: HashMap::new() }
    }

    /// Gives a file a slot, or updates its rank. It stays written once it has been.
    pub(crate) fn set(&mut self, inode: u64, mut rank: Rank) {
        rank.is_written |= self.release(inode).is_some_and(|old| old.is_written);
        self.ranks.insert(inode, rank);
        self.ordered.insert((rank, inode));
        self.watched.remove(&inode);
    }

    pub(crate) fn release(&mut self, inode: u64) -> Option<Rank> {
        let rank = self.ranks.remove(&inode)?;
        self.ordered.remove(&(rank, inode));
        Some(rank)
    }

    /// Returns whether a file without a slot has been modified between two calls.
    pub(crate) fn watch(&mut self, inode: u64, generation: u64, modified: SystemTime) -> bool {
        let known = self.watched.remove(&inode).filter(|known| known.generation == generation);
        let is_written = known.is_some_and(|known| known.is_written || known.modified != modified);
        if self.watched.len() >= MAX_WATCHED {
            self.watched.clear();
        }
        if is_recent(modified) {
            self.watched.insert(inode, Watched { generation, modified, is_written });
        }
        is_written
    }

    pub(crate) fn admit(&self, rank: Rank) -> Admission {
        match self.ordered.first() {
            _ if self.ranks.len() < self.limit => Admission::Free,
            Some((lowest, inode)) if rank.displaces(*lowest) => Admission::Displaces(*inode),
            _ => Admission::Refused,
        }
    }
}
