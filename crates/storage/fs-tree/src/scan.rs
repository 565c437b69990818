//! Lists a tree that containers write to. No step follows a symbolic link or crosses a mount, so a writer cannot
//! redirect the scan.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};

use rustix::fs::{
    AtFlags, FileType, Mode, OFlags, SeekFrom, Stat, fstat, lgetxattr, llistxattr, readlinkat, seek, statat,
};
use rustix::io::Errno;

use crate::beneath::{self, fd_path};
use crate::file::{self, OpenFile};
use crate::listing::{Details, DirEntry, Entries, EntriesBuilder, ListedFile, Listing};
use crate::version::{self, FileKey, Version};
use crate::{Error, FullScan, Time, Tracker, for_each, threads, xattr};

const MAX_SCAN_THREADS: usize = 8;

/// An open directory tree, single file or block device. A block device is listed as a regular file.
#[derive(Debug)]
pub struct Root {
    pub(crate) path: PathBuf,
    pub(crate) file: File,
    metadata: fs::Metadata,
    /// The [`parent_identity`] when it was opened.
    parent: Option<(u64, u64)>,
    pub(crate) has_reliable_versions: bool,
    pub(crate) tracker: Arc<dyn Tracker>,
    excluded: &'static [u8],
}

/// Identifies the directory that contains a path. A rollback overwrites a tree, and returns it to a new directory.
fn parent_identity(path: &Path) -> Option<(u64, u64)> {
    let parent = path.canonicalize().ok()?.parent()?.metadata().ok()?;
    Some((parent.dev(), parent.ino()))
}

impl Root {
    /// Opens a trusted path.
    ///
    /// # Errors
    ///
    /// Fails if it is missing or has another type.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let kind = fs::metadata(path).map_err(Error::read(path))?.file_type();
        if !(kind.is_dir() || kind.is_file() || kind.is_block_device()) {
            return Err(Error::read(path)(Errno::NOTDIR));
        }
        let file = File::open(path).map_err(Error::read(path))?;
        let metadata = file.metadata().map_err(Error::read(path))?;
        let has_reliable_versions = !kind.is_block_device() && version::has_reliable_versions(&file);
        let tracker = Arc::new(FullScan);
        let parent = parent_identity(path);
        Ok(Self {
            path: path.to_owned(),
            file,
            metadata,
            parent,
            has_reliable_versions,
            tracker,
            excluded: b"",
        })
    }

    /// Leaves a name in the root directory out of all scans.
    pub fn without(self, excluded: &'static [u8]) -> Self {
        Self { excluded, ..self }
    }

    /// Returns whether the root is a directory.
    pub fn is_dir(&self) -> bool {
        self.metadata.is_dir()
    }

    /// Lists the tree. If it `is_live`, entries that disappear in the meantime are left out.
    ///
    /// # Errors
    ///
    /// Fails if an entry cannot be read, or the root is no longer at its path.
    pub fn scan(&self, is_live: bool) -> Result<Listing, Error> {
        let root = self.root_entry().map_err(Error::read(&self.path))?;
        let mut dirs = BTreeMap::new();
        let mut level = Vec::from_iter(self.is_dir().then(PathBuf::new));
        while !level.is_empty() {
            let (sender, listed) = mpsc::channel();
            for_each(threads(MAX_SCAN_THREADS), level.drain(..), |dir| {
                match self.list(&dir, is_live).map_err(|errno| self.error(&dir, errno)) {
                    Err(Error::Replaced(_)) if is_live => {}
                    entries => drop(sender.send((dir, entries?))),
                }
                Ok::<_, Error>(())
            })?;
            for (dir, entries) in listed.try_iter() {
                let subdirs = entries.iter().filter(|entry| entry.file_type() == FileType::Directory);
                level.extend(subdirs.map(|entry| dir.join(entry.name)));
                dirs.insert(dir, entries);
            }
        }
        // A tree that is being deleted would otherwise pass for a smaller one.
        let is_same =
            |now: fs::Metadata| (now.dev(), now.ino()) == (self.metadata.dev(), self.metadata.ino());
        if fs::metadata(&self.path).is_ok_and(is_same) && parent_identity(&self.path) == self.parent {
            Ok(Listing { root, dirs })
        } else {
            Err(Error::Replaced(self.path.clone()))
        }
    }

    fn root_entry(&self) -> Result<Entries, Errno> {
        let mut entry = self.entry(OsStr::new(""), &fstat(&self.file)?);
        let mut root = EntriesBuilder::default();
        if self.is_dir() {
            root.push(&entry, Some(Details { xattrs: file::xattrs(&self.file)?, ..Details::default() }));
        } else {
            entry.mode = FileType::RegularFile.as_raw_mode() | (entry.mode & 0o7777);
            entry.version.size = seek(&self.file, SeekFrom::End(0))?;
            root.push(&entry, None);
        }
        Ok(root.finish())
    }

    fn list(&self, path: &Path, is_live: bool) -> Result<Entries, Errno> {
        let dir = beneath::handle(&self.file, path.as_os_str().as_bytes(), OFlags::DIRECTORY)?;
        let names = beneath::names(&dir)?;
        let mut entries = EntriesBuilder::default();
        for name in names.iter().filter(|name| !path.as_os_str().is_empty() || *name != self.excluded) {
            match self.read_entry(&dir, name) {
                Ok((entry, details)) => entries.push(&entry, details),
                Err(Errno::NOENT | Errno::INVAL | Errno::STALE) if is_live => {}
                Err(errno) => return Err(errno),
            }
        }
        Ok(entries.finish())
    }

    fn read_entry<'n>(&self, dir: &File, name: &'n [u8]) -> Result<(DirEntry<'n>, Option<Details>), Errno> {
        let stat = statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)?;
        let entry = self.entry(OsStr::from_bytes(name), &stat);
        let target = match entry.file_type() {
            FileType::RegularFile => return Ok((entry, None)),
            FileType::Symlink => readlinkat(dir, name, Vec::new())?.into_bytes(),
            _ => Vec::new(),
        };
        let path = fd_path(dir).join(entry.name);
        let xattrs =
            xattr::read(|names| llistxattr(&path, names), |name, value| lgetxattr(&path, name, value))?;
        Ok((entry, Some(Details { target, device: stat.st_rdev, xattrs })))
    }

    #[allow(clippy::useless_conversion, reason = "st_nlink has 32 bits on arm64")]
    fn entry<'n>(&self, name: &'n OsStr, stat: &Stat) -> DirEntry<'n> {
        DirEntry {
            name,
            key: FileKey { device: stat.st_dev ^ self.metadata.dev(), inode: stat.st_ino },
            version: Version::from_stat(stat),
            atime: Time::from(stat.st_atime) * 1_000_000_000 + Time::from(stat.st_atime_nsec),
            mode: stat.st_mode,
            uid: stat.st_uid,
            gid: stat.st_gid,
            links: stat.st_nlink.into(),
            allocated: u64::try_from(stat.st_blocks).unwrap_or(0) * 512,
            details: None,
        }
    }

    /// Opens a listed file.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Replaced`] if its name no longer refers to it.
    pub fn open_file(&self, listed: ListedFile<'_>) -> Result<OpenFile, Error> {
        let size = listed.entry.version.size;
        if !self.is_dir() {
            let file = self.file.try_clone().map_err(Error::read(&self.path))?;
            return Ok(OpenFile::new(file, self.path.clone(), size));
        }
        let path = listed.dir.join(listed.entry.name);
        let open = || {
            // Check the type first: opening a device that has replaced the file could have side effects.
            let handle = beneath::handle(&self.file, path.as_os_str().as_bytes(), OFlags::empty())?;
            let found = self.entry(OsStr::new(""), &fstat(&handle)?);
            if found.key != listed.entry.key || found.file_type() != FileType::RegularFile {
                return Err(Errno::STALE);
            }
            let open = |flags| rustix::fs::open(fd_path(&handle), OFlags::CLOEXEC | flags, Mode::empty());
            // Only a privileged process may leave the access time of another user's file unchanged.
            open(OFlags::NOATIME).or_else(|_| open(OFlags::RDONLY))
        };
        let file = open().map_err(|errno| self.error(&path, errno))?.into();
        Ok(OpenFile::new(file, self.path.join(path), size))
    }

    fn error(&self, path: &Path, errno: Errno) -> Error {
        let path = self.path.join(path);
        match errno {
            Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::STALE => Error::Replaced(path),
            Errno::XDEV => Error::Mounted(path),
            _ => Error::Read { path, reason: errno.into() },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn entries_replaced_after_the_scan_are_not_opened() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        fs::create_dir_all(path("tree/sub")).unwrap();
        for name in ["tree/sub/file", "tree/link", "tree/fifo"] {
            fs::write(path(name), "1").unwrap();
        }
        let root = Root::open(&path("tree")).unwrap();
        let listing = root.scan(true).unwrap();
        assert_eq!(listing.files().filter(|file| root.open_file(*file).is_ok()).count(), 3);
        for name in ["sub", "link"] {
            fs::rename(path("tree").join(name), path(name)).unwrap();
            symlink(path(name), path("tree").join(name)).unwrap();
        }
        fs::remove_file(path("tree/fifo")).unwrap();
        rustix::fs::mkfifoat(rustix::fs::CWD, path("tree/fifo"), Mode::RUSR).unwrap();
        assert!(listing.files().all(|file| matches!(root.open_file(file), Err(Error::Replaced(_)))));
        assert_eq!(root.scan(false).unwrap().files().count(), 0);
        fs::rename(path("tree"), path("trash")).unwrap();
        assert!(matches!(root.scan(false), Err(Error::Replaced(_))));
    }
}
