//! Finds what has changed in a file tree that is in use, so that a consistent copy needs only a short freeze.
//!
//! [`Root::scan`] lists a tree with the [`Version`] of each file. A file that was read after [`Root::settle`] need not
//! be read again while its version stays the same. For a file that does change, a [`BlockMap`] finds the blocks that
//! differ from the first read, and keeps them in a [`Stage`]. The crate does not freeze writers, and is independent of
//! where the data is copied to. All calls block.
//!
//! **Invariant: a file counts as unchanged only if every write to it would have changed its version.**

mod block_map;
mod file;
mod fingerprints;
mod parallel;
mod scan;
mod stage;
mod version;

use std::io;
use std::path::{Path, PathBuf};

pub use block_map::BlockMap;
pub use file::{OpenFile, SEGMENT_BYTES, Xattrs};
pub use fingerprints::{Fingerprints, Segment};
pub use parallel::{for_each, threads};
pub use scan::{Details, Entry, ListedFile, Listing, Root};
pub use stage::{Stage, Staged};
pub use version::{FileKey, Time, Version};

/// An error from reading a tree or staging its changes.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("cannot read {}: {reason}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying OS error.
        reason: io::Error,
    },
    /// A file was removed or replaced after it was listed.
    #[error("{} was removed or replaced while it was being read", .0.display())]
    Replaced(PathBuf),
    /// The tree contains a mount point.
    #[error("another file system is mounted at {}: unmount it, or give it its own volume", .0.display())]
    Mounted(PathBuf),
    /// The changed blocks cannot be stored or read back.
    #[error("cannot keep the changed blocks in {}: {reason}", dir.display())]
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
