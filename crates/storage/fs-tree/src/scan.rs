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
use crate::entry::{MAX_DEPTH, MAX_PATH_BYTES, PATH_MAX};
use crate::file::{self, OpenFile};
use crate::listing::{Details, DirEntry, Entries, EntriesBuilder, ListedFile, Listing};
use crate::version::{self, FileKey, Version};
use crate::{Error, FullScan, Time, Tracker, for_each, threads, xattr};

const MAX_SCAN_THREADS: usize = 8;
/// A directory with a path of this length stays open for its subdirectories, if its level has no more than that many
/// directories. Resolving each from the root would make a freeze grow with the square of the depth.
const LONG_PATH_BYTES: usize = 1024;
const MAX_OPEN_DIRS: usize = 16;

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
    /// Fails if an entry cannot be read or is nested too deeply, or the root is no longer at its path.
    pub fn scan(&self, is_live: bool) -> Result<Listing, Error> {
        let root = self.root_entry().map_err(Error::read(&self.path))?;
        let mut dirs = BTreeMap::new();
        let mut level = Vec::from_iter(self.is_dir().then(|| (PathBuf::new(), None::<Arc<File>>)));
        let mut depth = 0;
        while let Some((first, _)) = level.first() {
            if depth > MAX_DEPTH {
                return Err(Error::TooDeep(self.path.join(first)));
            }
            depth += 1;
            let (sender, listed) = mpsc::channel();
            let is_narrow = level.len() <= MAX_OPEN_DIRS;
            for_each(threads(MAX_SCAN_THREADS), level.drain(..), |(dir, parent)| {
                let (handle, entries) = match self
                    .list(&dir, parent.as_deref(), is_live)
                    .map_err(|errno| self.error(&dir, errno))
                {
                    Err(Error::Replaced(_)) if is_live => return Ok(()),
                    result => result?,
                };
                let stays_open = is_narrow && dir.as_os_str().len() >= LONG_PATH_BYTES;
                drop(sender.send((dir, stays_open.then(|| Arc::new(handle)), entries)));
                Ok::<_, Error>(())
            })?;
            for (dir, handle, entries) in listed.try_iter() {
                self.check_lengths(&dir, &entries)?;
                let subdirs = entries.iter().filter(|entry| entry.file_type() == FileType::Directory);
                level.extend(subdirs.map(|entry| (dir.join(entry.name), handle.clone())));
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

    fn check_lengths(&self, dir: &Path, entries: &Entries) -> Result<(), Error> {
        let room = MAX_PATH_BYTES.saturating_sub(dir.as_os_str().len() + 1);
        // No name is that long, so ordinary directories need not be unpacked.
        if room >= PATH_MAX {
            return Ok(());
        }
        let too_long = entries.iter().find(|entry| entry.name.len() > room);
        too_long.map_or(Ok(()), |entry| Err(Error::TooDeep(self.path.join(dir).join(entry.name))))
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

    /// Returns a handle of a directory, and its entries. `parent` is the directory above it, if that is open.
    fn list(&self, path: &Path, parent: Option<&File>, is_live: bool) -> Result<(File, Entries), Errno> {
        let (base, relative) = parent.zip(path.file_name()).unwrap_or((&self.file, path.as_os_str()));
        let dir = beneath::handle(base, relative.as_bytes(), OFlags::DIRECTORY)?;
        let names = beneath::names(&dir)?;
        let mut entries = EntriesBuilder::default();
        for name in names.iter().filter(|name| !path.as_os_str().is_empty() || *name != self.excluded) {
            match self.read_entry(&dir, name) {
                Ok((entry, details)) => entries.push(&entry, details),
                Err(Errno::NOENT | Errno::INVAL | Errno::STALE) if is_live => {}
                Err(errno) => return Err(errno),
            }
        }
        Ok((dir, entries.finish()))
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

    #[test]
    fn path_beyond_the_limit_is_refused_in_one_short_sentence() {
        let dir = tempfile::tempdir().unwrap();
        let target = crate::Target::open(dir.path()).unwrap();
        let directory = crate::entry::EntryKind::Directory(Vec::new());
        let mut path = b"t".to_vec();
        target.create(&path, &directory).unwrap();
        while path.len() < MAX_PATH_BYTES {
            path = crate::entry::join(&path, &vec![b'n'; (MAX_PATH_BYTES - path.len() - 1).min(255)]);
            target.create(&path, &directory).unwrap();
        }
        let root = Root::open(dir.path()).unwrap();
        assert_eq!(root.scan(true).unwrap().items().last().unwrap().path.len(), MAX_PATH_BYTES);
        target.rename(b"t", b"tt").unwrap();
        let message = root.scan(true).unwrap_err().to_string();
        let reason = "n exceeds the limit of 10000 nested directories or 64Ki for a path: move or remove it";
        assert!(message.ends_with(reason) && message.len() < 300, "{message}");
        target.remove(b"tt").unwrap();
        assert_eq!(root.scan(false).unwrap().items().count(), 1);
    }

    #[test]
    fn full_size_nesting_beyond_the_limit_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let mut innermost = File::open(dir.path()).unwrap();
        for _ in 0..=MAX_DEPTH {
            rustix::fs::mkdirat(&innermost, "d", Mode::RWXU).unwrap();
            innermost = beneath::handle(&innermost, b"d", OFlags::DIRECTORY).unwrap();
        }
        drop(innermost);
        let depths = ["", "d"]
            .map(|top| Root::open(&dir.path().join(top)).unwrap().scan(true).map(|all| all.dirs.len()));
        // The standard library needs a descriptor for each level.
        assert!(std::process::Command::new("rm").arg("-r").arg(dir.path()).status().unwrap().success());
        assert!(
            matches!(depths, [Err(Error::TooDeep(_)), Ok(count)] if count == MAX_DEPTH + 1),
            "{depths:?}"
        );
    }
}
