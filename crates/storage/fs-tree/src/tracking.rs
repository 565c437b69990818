//! The interface to the mechanisms that know which parts of a file have been written.
//!
//! A copy keeps a [`Mark`] with each large file, and later reads only what has changed since. Asking consumes nothing,
//! so any number of copies share one tracker, and one that fails starts again from its previous mark.

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::{FileKey, OpenFile, Root, sys};

/// A point in the history of one file. It may be stored anywhere: a tracker recognizes the marks that it cannot use,
/// such as those of another file, node or boot.
///
/// A disk or machine that is reverted reaches the same positions again, with other content. Each position therefore has
/// its own [`nonce`], and the tracker rejects a mark whose nonce it does not find there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// Identifies a period in which no write to the file was missed, up to this position.
    pub history: u64,
    /// The position within that period.
    pub sequence: u64,
}

/// Returns a number that does not repeat. It includes the time, because a virtual machine that is reverted with its
/// memory may also repeat its random numbers.
pub fn nonce() -> u64 {
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    blocks::hash::fingerprint(sys::random(), &time.as_nanos().to_le_bytes())
}

/// The parts of a file that must be read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Sorted, disjoint ranges within the listed size, or `None` for the whole file. They include new holes and growth.
    pub ranges: Option<Vec<Range<u64>>>,
    /// The mark of a copy that has read `ranges` after the query, or `None` if the file is not tracked.
    pub mark: Option<Mark>,
}

/// A mechanism that tracks the files of one tree.
pub trait Tracker: Debug + Send + Sync {
    /// Returns the changes since a mark. In any doubt, that is the whole file.
    ///
    /// If the file `is_live`, a concurrent write is reported now or by the query for the returned mark. Otherwise its
    /// writers are frozen, and the copy equals the file once it has read the ranges.
    fn changes(&self, file: &OpenFile, key: FileKey, since: Option<Mark>, is_live: bool) -> Changes;

    /// Takes a native snapshot of the frozen tree, if the file system has them. It has the same keys and versions,
    /// accepts the same marks, and is deleted when the root is dropped.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    fn snapshot(&self) -> io::Result<Option<Root>> {
        Ok(None)
    }

    /// Invalidates all marks, because a scrub has found a change that was not reported.
    fn report_missed_write(&self, file: &OpenFile, offset: u64);
}

/// Tracks nothing: a file is read completely whenever its version has changed.
#[derive(Debug)]
pub struct FullScan;

impl Tracker for FullScan {
    fn changes(&self, _: &OpenFile, _: FileKey, _: Option<Mark>, _: bool) -> Changes {
        Changes::default()
    }

    fn report_missed_write(&self, _: &OpenFile, _: u64) {}
}

impl Root {
    /// Replaces the default tracker, [`FullScan`].
    pub fn with_tracker(mut self, tracker: Arc<dyn Tracker>) -> Self {
        self.tracker = tracker;
        self
    }

    /// Returns the tracker.
    pub fn tracker(&self) -> &dyn Tracker {
        &*self.tracker
    }
}
