//! Detects a file system that rejects writes, without writing to it.
//!
//! The mount's flags do not tell: an aborted ext4 and an XFS that has shut down are still mounted `rw`. Both refuse to
//! open a file for writing, which on a healthy file system causes no I/O.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;

use plan_core::storage::disk_failure::DiskError;
use rustix::io::Errno;

use crate::trash::TRASH;

/// The empty file in each disk's volume directory that the probe opens.
const PROBE_FILE: &str = ".probe";

/// Returns the error with which the file system of a volume directory rejects writes. A full one has none.
pub(crate) fn probe(dir: &Path) -> Option<DiskError> {
    classify(&open(dir).err()?)
}

/// Returns false if a volume directory is certainly missing, or is an empty mount point.
pub(crate) fn is_mounted(dir: &Path) -> bool {
    [TRASH, PROBE_FILE].iter().any(|name| dir.join(name).try_exists().unwrap_or(true))
}

/// Returns the failure that an error of a file system stands for.
pub(crate) fn classify(error: &io::Error) -> Option<DiskError> {
    match Errno::from_io_error(error)? {
        Errno::ROFS => Some(DiskError::ReadOnly),
        Errno::IO => Some(DiskError::Io),
        _ => None,
    }
}

fn open(dir: &Path) -> io::Result<File> {
    let path = dir.join(PROBE_FILE);
    match File::options().write(true).open(&path) {
        // Without the trash, the directory may be the mount point of a missing disk.
        Err(error) if error.kind() == ErrorKind::NotFound && dir.join(TRASH).try_exists()? => {
            File::create(path)
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_created_in_an_empty_mount_point() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(probe(dir.path()), None);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
