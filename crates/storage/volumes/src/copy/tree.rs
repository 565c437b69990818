//! Copies a directory tree in rounds: the first ones while containers write to it, the last while they are frozen. Each
//! round copies only the changes since the previous one, so the last is short.
//!
//! A file has changed if its inode or its `st_ctime`, which cannot be set, differs. Two cases need care. The kernel's
//! clock for ctime ticks only every few milliseconds, so a file that has just changed may change again undetected, and
//! is copied again. And an `mmap` write updates ctime only when it dirties a clean page, so recently modified files are
//! synced before they are read.

use std::collections::{HashMap, HashSet};
use std::ffi::{CStr, CString, OsStr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{
    AtFlags, FileType, Mode, OFlags, Stat, fdatasync, fstat, linkat, mkdirat, mknodat, openat, readlinkat,
    statat, symlinkat,
};
use rustix::io::Errno;

use super::attributes;
use super::contents::FileCopier;
use crate::error::VolumeError;
use crate::tree::{self, names, open_beneath, open_dir};

/// The kernel's clock for change times is never further behind than this.
const CTIME_GRANULARITY: Duration = Duration::from_millis(100);
/// Data older than this is on disk: the kernel writes it back after 30 s.
const WRITEBACK_PERIOD: Duration = Duration::from_secs(600);

/// Identifies the version of a file that was copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileVersion {
    inode: u64,
    ctime: (i64, u64),
}

impl FileVersion {
    fn from_stat(stat: &Stat) -> Self {
        Self { inode: stat.st_ino, ctime: (stat.st_ctime, stat.st_ctime_nsec) }
    }
}

/// An incremental copy of a directory tree.
pub(crate) struct TreeCopy<'a> {
    from: OwnedFd,
    to: OwnedFd,
    /// The source path, for error messages.
    from_path: &'a Path,
    copier: FileCopier<'a>,
    /// The copied files, by relative path.
    copied: HashMap<PathBuf, FileVersion>,
    /// For each hard-linked inode, one path that has been copied in this round.
    hard_links: HashMap<u64, PathBuf>,
    /// Whether the source may be changing.
    is_live: bool,
}

impl<'a> TreeCopy<'a> {
    /// Opens both directories, which must exist.
    pub(crate) fn new(from: &'a Path, to: &Path, copier: FileCopier<'a>) -> Result<Self, VolumeError> {
        let open = |path: &Path| {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            rustix::fs::open(path, flags, Mode::empty()).map_err(VolumeError::io("open", path))
        };
        let (copied, hard_links) = (HashMap::new(), HashMap::new());
        Ok(Self {
            from: open(from)?,
            to: open(to)?,
            from_path: from,
            copier,
            copied,
            hard_links,
            is_live: false,
        })
    }

    /// Copies the changes since the last round. Returns the number of bytes written.
    pub(crate) fn round(&mut self, is_live: bool) -> Result<u64, VolumeError> {
        self.is_live = is_live;
        self.hard_links.clear();
        let previous = std::mem::take(&mut self.copied);
        let empty = HashMap::new();
        let mut pending = vec![PendingDir { path: PathBuf::from("."), is_new: false }];
        while let Some(PendingDir { path, is_new }) = pending.pop() {
            // A recreated directory contains none of the files previously copied under its path.
            let previous = if is_new { &empty } else { &previous };
            match self.copy_dir(&path, previous, &mut pending) {
                // The directory was removed or replaced concurrently. The next round handles it.
                Err((_, Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::STALE)) if is_live => {}
                Err((name, errno)) => return Err(self.error(&path.join(name), errno)),
                Ok(()) => {}
            }
        }
        Ok(self.copier.take_written())
    }

    fn error(&self, path: &Path, errno: Errno) -> VolumeError {
        let path = self.from_path.join(path.strip_prefix(".").unwrap_or(path));
        match errno {
            Errno::NOSPC | Errno::DQUOT => VolumeError::CopyFull,
            Errno::CANCELED => VolumeError::Cancelled,
            Errno::XDEV => VolumeError::Mounted { path },
            errno => VolumeError::io("copy", &path)(errno),
        }
    }

    /// Copies one directory and queues its subdirectories. An error includes the name of the failing entry.
    fn copy_dir(
        &mut self,
        path: &Path,
        previous: &HashMap<PathBuf, FileVersion>,
        pending: &mut Vec<PendingDir>,
    ) -> Result<(), (PathBuf, Errno)> {
        let dir_error = |errno| (PathBuf::new(), errno);
        let from = open_dir(self.from.as_fd(), path).map_err(dir_error)?;
        let to = open_dir(self.to.as_fd(), path).map_err(dir_error)?;
        let entries = names(from.as_fd(), usize::MAX).map_err(dir_error)?;
        for name in &entries {
            let entry =
                EntryPair { from: from.as_fd(), to: to.as_fd(), name, path: path.join(as_os_str(name)) };
            match self.copy_entry(&entry, previous, pending) {
                Err(Errno::NOENT | Errno::STALE) if self.is_live => {}
                Err(errno) => return Err((as_os_str(name).into(), errno)),
                Ok(()) => {}
            }
        }
        let wanted: HashSet<&CString> = entries.iter().collect();
        for name in names(to.as_fd(), usize::MAX).map_err(dir_error)? {
            if !wanted.contains(&name) {
                remove(to.as_fd(), &name).map_err(dir_error)?;
            }
        }
        let stat = fstat(&from).map_err(dir_error)?;
        attributes::copy(from.as_fd(), to.as_fd(), &stat).map_err(dir_error)
    }

    fn copy_entry(
        &mut self,
        entry: &EntryPair<'_>,
        previous: &HashMap<PathBuf, FileVersion>,
        pending: &mut Vec<PendingDir>,
    ) -> Result<(), Errno> {
        let stat = statat(entry.from, entry.name, AtFlags::SYMLINK_NOFOLLOW)?;
        let (version, seen_at) = (FileVersion::from_stat(&stat), SystemTime::now());
        let known = previous.get(&entry.path);
        let is_same_inode = known.is_some_and(|known| known.inode == version.inode);
        let kind = FileType::from_raw_mode(stat.st_mode);
        if kind == FileType::Directory {
            if !is_same_inode {
                remove(entry.to, entry.name)?;
                mkdirat(entry.to, entry.name, Mode::RWXU)?;
            }
            pending.push(PendingDir { path: entry.path.clone(), is_new: !is_same_inode });
        } else if known != Some(&version) {
            match self.hard_links.get(&version.inode) {
                Some(first) if stat.st_nlink > 1 => {
                    remove(entry.to, entry.name)?;
                    linkat(&self.to, first, entry.to, entry.name, AtFlags::empty())?;
                }
                _ => self.copy_non_dir(entry, kind, &stat, is_same_inode)?,
            }
        }
        if stat.st_nlink > 1 {
            self.hard_links.entry(version.inode).or_insert_with(|| entry.path.clone());
        }
        // A file that may still change undetected is copied again in place.
        let is_settled = !self.is_live || age(version.ctime, seen_at) > CTIME_GRANULARITY;
        let ctime = if is_settled { version.ctime } else { (i64::MIN, 0) };
        self.copied.insert(entry.path.clone(), FileVersion { ctime, ..version });
        Ok(())
    }

    /// Copies any entry but a directory. An earlier copy of the same file is updated in place. Anything else is
    /// replaced.
    fn copy_non_dir(
        &mut self,
        entry: &EntryPair<'_>,
        kind: FileType,
        stat: &Stat,
        exists: bool,
    ) -> Result<(), Errno> {
        let &EntryPair { from, to, name, .. } = entry;
        if kind == FileType::RegularFile {
            if !exists {
                remove(to, name)?;
            }
            return self.copy_regular(entry, stat, !exists);
        }
        remove(to, name)?;
        if kind == FileType::Symlink {
            symlinkat(readlinkat(from, name, Vec::new())?.as_c_str(), to, name)?;
        } else {
            mknodat(to, name, kind, Mode::from_raw_mode(stat.st_mode), stat.st_rdev)?;
            // Set the mode regardless of the umask.
            rustix::fs::chmodat(to, name, Mode::from_raw_mode(stat.st_mode), AtFlags::empty())?;
        }
        attributes::copy_at(to, name, stat)
    }

    fn copy_regular(&mut self, entry: &EntryPair<'_>, stat: &Stat, fresh: bool) -> Result<(), Errno> {
        // Open without blocking, in case a FIFO has replaced the file.
        let flags = OFlags::RDONLY | OFlags::NOATIME | OFlags::NONBLOCK;
        let from = open_beneath(entry.from, entry.name, flags)?;
        let opened = fstat(&from)?;
        if opened.st_ino != stat.st_ino {
            return Err(Errno::STALE);
        }
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let to = openat(entry.to, entry.name, flags, Mode::RUSR | Mode::WUSR)?;
        let modified = (stat.st_mtime, stat.st_mtime_nsec);
        if self.is_live && !self.copier.use_reflinks && age(modified, SystemTime::now()) < WRITEBACK_PERIOD {
            fdatasync(&from)?;
        }
        self.copier.copy(from.as_fd(), to.as_fd(), fresh)?;
        attributes::copy(from.as_fd(), to.as_fd(), &opened)
    }
}

/// A directory that is yet to be copied.
struct PendingDir {
    /// The path relative to the root of the copy.
    path: PathBuf,
    /// Whether this directory was not copied under this name before.
    is_new: bool,
}

/// An entry's name with its source and target directories.
struct EntryPair<'p> {
    from: BorrowedFd<'p>,
    to: BorrowedFd<'p>,
    name: &'p CStr,
    /// The path relative to the root of the copy.
    path: PathBuf,
}

fn as_os_str(name: &CStr) -> &OsStr {
    OsStr::from_bytes(name.to_bytes())
}

/// Returns the age of a timestamp, or zero if it is in the future.
fn age((seconds, nanoseconds): (i64, u64), now: SystemTime) -> Duration {
    let at = Duration::from_secs(u64::try_from(seconds).unwrap_or(0)) + Duration::from_nanos(nanoseconds);
    now.duration_since(UNIX_EPOCH + at).unwrap_or_default()
}

fn remove(dir: BorrowedFd<'_>, name: &CStr) -> Result<(), Errno> {
    let removed = tree::remove(dir, as_os_str(name), Path::new(as_os_str(name)));
    removed.map_err(|error| match error {
        VolumeError::Io { error, .. } => Errno::from_io_error(&error).unwrap_or(Errno::IO),
        _ => Errno::BUSY,
    })
}
