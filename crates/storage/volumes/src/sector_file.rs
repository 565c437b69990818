//! Small JSON files that change at every sync.
//!
//! Replacing a file costs a commit of the file system's journal. These are padded to one sector and overwritten in
//! place instead, which disks do atomically. PostgreSQL's `pg_control` relies on the same.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

const SECTOR_BYTES: usize = 512;

/// Returns the value, or `None` if the file is missing or invalid.
///
/// # Errors
///
/// Fails on an I/O error.
pub fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    let mut file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    // A read during a write could be torn, and a complete replica would then pass for an incomplete one.
    file.lock_shared()?;
    let mut text = Vec::new();
    let read = file.read_to_end(&mut text);
    file.unlock()?;
    read.map(|_| serde_json::from_slice(&text).ok())
}

/// Replaces the value atomically and durably.
///
/// # Errors
///
/// Fails on an I/O error.
pub fn write(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let mut text = serde_json::to_vec(value)?;
    text.resize(text.len().max(SECTOR_BYTES), b' ');
    // Older releases write no padding, and a change of the size is not atomic.
    if text.len() > SECTOR_BYTES || !path.metadata().is_ok_and(|old| old.len() == SECTOR_BYTES as u64) {
        return atomic_file::write(path, &text, 0o644);
    }
    let file = File::options().write(true).open(path)?;
    file.lock()?;
    let written = file.write_all_at(&text, 0);
    file.unlock()?;
    written.and_then(|()| file.sync_data())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn only_a_whole_sector_is_overwritten_in_place() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        assert_eq!(read::<String>(&path).unwrap(), None);
        std::fs::write(&path, r#""unpadded""#).unwrap();
        assert_eq!(read::<String>(&path).unwrap().unwrap(), "unpadded");
        for (length, is_in_place) in [(500, false), (3, true), (600, false), (3, false), (510, true)] {
            let inode = path.metadata().unwrap().ino();
            let value = "x".repeat(length);
            write(&path, &value).unwrap();
            assert_eq!(read(&path).unwrap(), Some(value));
            assert_eq!(path.metadata().unwrap().ino() == inode, is_in_place, "{length}");
        }
    }
}
