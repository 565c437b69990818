//! Tracks the written blocks of files on ext4 and XFS, and of block devices.
//!
//! A BPF program sets a bit for each block that is written to a device (`probe`). A query maps the file to blocks with
//! FIEMAP, moves their bits to the log of each file that had those blocks (`files`), and also logs where the mapping
//! has changed. A mark is a position in that log. [`Tracking`] starts at the first query of a device, and stops when no
//! file is left. The crate reads no content and freezes nothing. All calls block.
//!
//! **Invariant: a bit is cleared only after it is logged, so a kill at any step loses no write. Any doubt ends a file's
//! history, which makes every copy read it completely.**

mod device;
mod extents;
mod files;
mod log;
mod pins;
mod probe;
mod query;
mod record;
mod slots;
mod sys;
mod tracking;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;

pub use extents::{Extent, differences};
pub use pins::unpin;
pub use query::extents;
pub use tracking::{Refusal, Tracking};

/// The unit of tracking, in bytes.
const BLOCK: u64 = 4096;

/// The reason why writes cannot be tracked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Untracked {
    /// The file system has another type.
    #[error("the file system is not ext4, XFS or btrfs")]
    FileSystem,
    /// The kernel with this release does not report every write.
    #[error("write tracking needs Linux 6.1.16, 6.2.3 or later, but this is {0}")]
    Kernel(String),
    /// The kernel does not describe its types.
    #[error("write tracking needs a kernel with CONFIG_DEBUG_INFO_BTF")]
    NoBtf,
    /// The process is unprivileged.
    #[error("write tracking needs root")]
    NotRoot,
    /// With this feature, writes do not go straight to the blocks of the file.
    #[error("writes cannot be tracked with {0}")]
    Feature(&'static str),
    /// The other files of the device need tracking at least as much.
    #[error("all {} tracking slots of the disk are in use", slots::MAX_FILES)]
    NoSlot {
        /// Whether the file has been seen to change in place.
        is_written: bool,
    },
    /// The programs cannot be loaded, or their maps accessed.
    #[error("cannot use BPF: {0}")]
    Bpf(String),
    /// The file system rejects the request that waits for direct writes.
    #[error("stead cannot wait for direct writes on this file system: {0}")]
    DirectWrites(String),
    /// A known change was not reported.
    #[error("write tracking failed its self-test")]
    SelfTest,
    /// A system call failed.
    #[error("cannot track writes: {0}")]
    Io(String),
}

impl From<io::Error> for Untracked {
    fn from(error: io::Error) -> Self {
        Self::Io(error.to_string())
    }
}

impl From<rustix::io::Errno> for Untracked {
    fn from(errno: rustix::io::Errno) -> Self {
        io::Error::from(errno).into()
    }
}

/// Another compiler may hash differently, which costs one full read.
fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
