//! Replaces small files atomically: a reader sees the old contents or the new ones, never a mixture.
//!
//! The temporary file has a fixed name, so crashes leave at most one per file. In return, callers must not write the
//! same path concurrently.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Replaces the file at `path`, and returns once its contents and its directory entry are on disk. The file gets
/// exactly `mode`, regardless of the umask.
///
/// # Errors
/// Returns the first IO error. The old file is intact, unless only the final directory sync failed.
pub fn write(path: &Path, contents: &[u8], mode: u32) -> io::Result<()> {
    replace(path, contents, mode, File::sync_all)?;
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

/// Like [`write()`], without waiting for the disk. Use it only for files that are meaningless after a reboot.
///
/// # Errors
/// Returns the first IO error. The old file is intact.
pub fn write_unsynced(path: &Path, contents: &[u8], mode: u32) -> io::Result<()> {
    replace(path, contents, mode, |_| Ok(()))
}

/// Returns the temporary file that a crash during a write of `path` can leave behind.
pub fn temporary_path(path: &Path) -> PathBuf {
    path.with_added_extension("new")
}

fn replace(path: &Path, contents: &[u8], mode: u32, sync: fn(&File) -> io::Result<()>) -> io::Result<()> {
    let temporary = temporary_path(path);
    let write = || {
        let mut file = File::options().write(true).create(true).truncate(true).mode(mode).open(&temporary)?;
        // A leftover file keeps its old mode, and a new one is subject to the umask.
        file.set_permissions(Permissions::from_mode(mode))?;
        file.write_all(contents)?;
        sync(&file)?;
        fs::rename(&temporary, path)
    };
    // A partial file may hold the last free blocks of a full disk.
    write().inspect_err(|_| drop(fs::remove_file(&temporary)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_replaces_a_leftover_and_does_not_disturb_open_readers() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca.key");
        fs::write(&path, "old").unwrap();
        fs::write(temporary_path(&path), "a longer, world-readable leftover").unwrap();
        let reader = File::open(&path).unwrap();
        write(&path, b"new", 0o600).unwrap();
        assert_eq!(io::read_to_string(reader).unwrap(), "old");
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn failed_sync_keeps_the_old_file_and_removes_the_temporary_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("settings");
        fs::write(&path, "old").unwrap();
        let error = replace(&path, b"new", 0o600, |_| Err(io::ErrorKind::StorageFull.into())).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn halves_of_a_key_pair_do_not_share_a_temporary_file() {
        assert_ne!(temporary_path("ca.crt".as_ref()), temporary_path("ca.key".as_ref()));
    }
}
