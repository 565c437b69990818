//! Remembers the images that were fetched for pods of other nodes, so that garbage collection keeps them.
//!
//! Each has an empty file, whose modification time is that of the leader's last request.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use crate::host::Host;

/// The time for which an image is kept after the last request. It covers an outage of the leader or of this node.
const RETENTION: Duration = Duration::from_hours(24);

pub(crate) fn dir(host: &Host) -> PathBuf {
    host.data_dir().join("images/prefetched")
}

/// Records a request for the image with this ID.
pub(crate) fn mark(host: &Host, id: &str) {
    let dir = dir(host);
    let touch = |()| File::create(dir.join(id))?.set_modified(SystemTime::now());
    if let Err(error) = fs::create_dir_all(&dir).and_then(touch) {
        tracing::warn!(id, "cannot protect an image from garbage collection: {error}");
    }
}

/// Returns the IDs of the images to keep, and forgets the others.
pub(crate) fn retained(dir: &Path) -> io::Result<Vec<String>> {
    let mut ids = Vec::new();
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(ids),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let age = entry.metadata().and_then(|meta| meta.modified()).ok().and_then(|time| time.elapsed().ok());
        if age > Some(RETENTION) {
            // The next call tries again.
            let _ = fs::remove_file(entry.path());
        } else {
            ids.extend(entry.file_name().into_string().ok());
        }
    }
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_list_is_not_empty() {
        let images = tempfile::tempdir().unwrap();
        let dir = images.path().join("prefetched");
        assert_eq!(retained(&dir).unwrap(), [""; 0]);
        std::os::unix::fs::symlink(&dir, &dir).unwrap();
        retained(&dir).unwrap_err();
    }
}
