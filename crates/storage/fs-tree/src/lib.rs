//! The tree walker, change detector and writer behind snapshots, clones, backups, volume moves and `stead move`.
//!
//! [`Root::scan`] lists a tree with the [`Version`] of each file. A file that was read after [`Root::settle`] need not
//! be read again while its version stays the same; a [`Proof`] decides. For a file that does change, [`Fingerprints`]
//! find the blocks that differ from the first read, and a [`Stage`] keeps them. [`Writer`] and [`Target`] write a copy.
//! The crate does not freeze writers. All calls block. It uses no procedural macros, because the copier's build
//! compiles it again.
//!
//! **Invariant: a file counts as unchanged only if every write to it would have changed its version. No operation
//! follows a symbolic link in a tree.**

mod beneath;
mod btrfs;
mod cache;
mod difference;
mod direct_io;
pub mod entry;
mod file;
mod fingerprints;
mod forecast;
mod items;
mod listing;
mod parallel;
mod priority;
mod proof;
pub mod removal;
mod scan;
pub mod scrub;
mod stage;
mod stored;
mod sys;
mod target;
#[cfg(test)]
mod test_disk;
mod tracking;
mod version;
mod writer;
pub mod xattr;

use std::path::{Path, PathBuf};
use std::{fmt, io};

pub use btrfs::Btrfs;
pub use cache::{CacheGuard, cold_ranges};
pub use difference::{Baseline, Difference, Unproven};
pub use direct_io::wait_for_direct_writes;
pub use file::{OpenFile, SEGMENT_BYTES, drop_cache};
pub use fingerprints::{Fingerprints, Segment, align, split};
pub use forecast::FreezeForecast;
pub use items::Item;
pub use listing::{Details, DirEntry, Entries, ListedFile, Listing};
pub use parallel::{for_each, threads};
pub use priority::at_idle_priority;
pub use proof::{MIN_TRACKED_BYTES, Proof};
pub use scan::Root;
pub use stage::{Reflink, Stage, Staged};
pub use stored::{StoredFile, StoredTree, TreeBuilder, Visit, next_data};
pub use sys::{is_open_elsewhere, start_writeback};
pub use target::{Target, set_metadata, write_sparse};
pub use tracking::{Changes, FullScan, Mark, Tracker, nonce};
pub use version::{FileKey, Time, Version};
pub use writer::Writer;
pub use xattr::Xattrs;

/// An error from reading a tree or staging its changes.
#[derive(Debug)]
pub enum Error {
    /// A file cannot be read.
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying OS error.
        reason: io::Error,
    },
    /// A file was removed or replaced after it was listed.
    Replaced(PathBuf),
    /// The tree contains a mount point.
    Mounted(PathBuf),
    /// A path exceeds [`entry::MAX_PATH_BYTES`] or [`entry::MAX_DEPTH`].
    TooDeep(PathBuf),
    /// The changed blocks cannot be stored or read back.
    Stage {
        /// The staging directory.
        dir: PathBuf,
        /// The underlying OS error.
        reason: io::Error,
    },
}

impl Error {
    fn read<E: Into<io::Error>>(path: &Path) -> impl Fn(E) -> Self {
        move |reason| Self::Read { path: path.to_owned(), reason: reason.into() }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let display = |path: &Path| entry::display_path(path.as_os_str().as_encoded_bytes());
        match self {
            Self::Read { path, reason } => write!(f, "cannot read {}: {reason}", display(path)),
            Self::Replaced(path) => {
                write!(f, "{} was removed or replaced while it was being read", display(path))
            }
            Self::Mounted(path) => write!(
                f,
                "another file system is mounted at {}: unmount it, or give it its own volume",
                display(path)
            ),
            Self::TooDeep(path) => write!(
                f,
                "{} exceeds the limit of {} nested directories or {}Ki for a path: move or remove it",
                display(path),
                entry::MAX_DEPTH,
                entry::MAX_PATH_BYTES >> 10
            ),
            Self::Stage { dir, reason } => {
                write!(f, "cannot keep the changed blocks in {}: {reason}", dir.display())
            }
        }
    }
}

impl std::error::Error for Error {}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}
