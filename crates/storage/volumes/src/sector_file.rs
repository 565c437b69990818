//! Small JSON files that change at every sync.
//!
//! Replacing a file costs a commit of the file system's journal. These are padded to one sector and overwritten in
//! place instead, which disks do atomically. PostgreSQL's `pg_control` relies on the same.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::VolumeError;
use crate::stored::Stored;

const SECTOR_BYTES: usize = 512;

/// Reads the value.
pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> Result<Stored<T>, VolumeError> {
    Stored::parse(path, read_locked(path), |text| serde_json::from_slice(&text).ok())
}

fn read_locked(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    // A read during a write could be torn, and would then pass for damage.
    file.lock_shared()?;
    let mut text = Vec::new();
    let read = file.read_to_end(&mut text);
    file.unlock()?;
    read.map(|_| text)
}

/// Replaces the value atomically and durably.
pub(crate) fn write(path: &Path, value: &impl Serialize) -> Result<(), VolumeError> {
    write_padded(path, value).map_err(VolumeError::io("write", path))
}

fn write_padded(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let mut text = serde_json::to_vec(value)?;
    text.resize(text.len().max(SECTOR_BYTES), b' ');
    // A change of the size is not atomic.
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
        assert_eq!(read::<String>(&path).unwrap(), Stored::Absent);
        std::fs::write(&path, r#""unpadded""#).unwrap();
        assert_eq!(read::<String>(&path).unwrap(), Stored::Intact("unpadded".to_owned()));
        for (length, is_in_place) in [(500, false), (3, true), (600, false), (3, false), (510, true)] {
            let inode = path.metadata().unwrap().ino();
            let value = "x".repeat(length);
            write(&path, &value).unwrap();
            assert_eq!(read(&path).unwrap(), Stored::Intact(value));
            assert_eq!(path.metadata().unwrap().ino() == inode, is_in_place, "{length}");
        }
    }
}
