//! The operations that change a tree. Neither the paths nor the tree's contents need to be trusted.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, chown, fchown};
use std::path::Path;

use rustix::fs::{
    AtFlags, CWD, FallocateFlags, FileType, Mode, OFlags, Timespec, Timestamps, UTIME_OMIT, fallocate,
    flistxattr, futimens, linkat, mkdirat, mknodat, openat, renameat, symlinkat, unlinkat, utimensat,
};
use rustix::io::Errno;

use crate::beneath::{self, fd_path, names};
use crate::entry::{EntryKind, Meta, escaping_path, join, parent};
use crate::xattr;

/// A directory tree, or a single file, that any number of threads write to. All methods fail on an I/O error, or if a
/// path leads through a symbolic link or a mount.
#[derive(Debug)]
pub struct Target(File);

impl Target {
    /// Opens a trusted path.
    pub fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    /// Returns a handle for [`set_metadata`].
    pub fn handle(&self, path: &[u8]) -> io::Result<File> {
        self.resolve(path, OFlags::empty())
    }

    fn resolve(&self, path: &[u8], flags: OFlags) -> io::Result<File> {
        beneath::handle(&self.0, path, flags).map_err(|errno| match errno {
            Errno::LOOP | Errno::NOTDIR => escaping_path(),
            Errno::XDEV => io::Error::other("it contains a mount, which is not changed: unmount it"),
            _ => errno.into(),
        })
    }

    /// Returns the directory and the name of an entry below the root.
    fn locate<'p>(&self, path: &'p [u8]) -> io::Result<(File, &'p [u8])> {
        let dir = self.resolve(parent(path).ok_or_else(escaping_path)?, OFlags::DIRECTORY)?;
        Ok((dir, path.rsplit(|byte| *byte == b'/').next().unwrap_or(path)))
    }

    /// Creates an entry that does not exist, without its metadata. A regular file is one hole, and is returned open.
    pub fn create(&self, path: &[u8], kind: &EntryKind) -> io::Result<Option<File>> {
        let (dir, name) = self.locate(path)?;
        let mode = Mode::RUSR | Mode::WUSR;
        match kind {
            EntryKind::File(size) => {
                let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
                let file = File::from(openat(dir, name, flags, mode)?);
                if *size > 0 {
                    file.set_len(*size)?;
                }
                return Ok(Some(file));
            }
            EntryKind::Directory(_) => mkdirat(dir, name, Mode::RWXU),
            EntryKind::Symlink(target) => symlinkat(&target[..], dir, name),
            EntryKind::Special(kind, device) => {
                mknodat(dir, name, FileType::from_raw_mode(*kind), mode, *device)
            }
            EntryKind::HardLink(first) => {
                let (first_dir, first_name) = self.locate(first)?;
                linkat(first_dir, first_name, dir, name, AtFlags::empty())
            }
        }?;
        Ok(None)
    }

    /// Opens an existing regular file.
    pub fn open_file(&self, path: &[u8]) -> io::Result<File> {
        self.open_with(path, OFlags::RDWR)
    }

    /// Opens an existing regular file for reading, and leaves its access time unchanged if that is permitted.
    pub fn open_to_read(&self, path: &[u8]) -> io::Result<File> {
        self.open_with(path, OFlags::NOATIME).or_else(|_| self.open_with(path, OFlags::RDONLY))
    }

    fn open_with(&self, path: &[u8], flags: OFlags) -> io::Result<File> {
        let handle = self.handle(path)?;
        if !handle.metadata()?.is_file() {
            return Err(escaping_path());
        }
        Ok(rustix::fs::open(fd_path(&handle), flags | OFlags::CLOEXEC, Mode::empty())?.into())
    }

    /// Renames an entry, unless that has been done.
    pub fn rename(&self, from: &[u8], to: &[u8]) -> io::Result<()> {
        let (from_dir, from_name) = self.locate(from)?;
        let (to_dir, to_name) = self.locate(to)?;
        match renameat(from_dir, from_name, to_dir, to_name) {
            Err(Errno::NOENT) => self.handle(to).map(drop),
            result => Ok(result?),
        }
    }

    /// Removes an entry and everything below it, if it exists.
    pub fn remove(&self, path: &[u8]) -> io::Result<()> {
        let mut pending = vec![(path.to_vec(), AtFlags::empty())];
        while let Some((path, flags)) = pending.pop() {
            let (dir, name) = self.locate(&path)?;
            match unlinkat(dir, name, flags) {
                Err(Errno::ISDIR) => {
                    pending.push((path.clone(), AtFlags::REMOVEDIR));
                    let children = names(&self.handle(&path)?)?;
                    pending.extend(children.iter().map(|name| (join(&path, name), AtFlags::empty())));
                }
                Err(Errno::NOENT) => {}
                result => result?,
            }
        }
        Ok(())
    }

    /// Removes the entries of a directory whose names are not kept.
    pub fn retain(&self, dir: &[u8], is_kept: impl Fn(&Vec<u8>) -> bool) -> io::Result<()> {
        let names = names(&self.handle(dir)?)?;
        names
            .iter()
            .filter(|name| !is_kept(&name.to_vec()))
            .try_for_each(|name| self.remove(&join(dir, name)))
    }

    /// Like [`Target::create`], but replaces an existing entry.
    pub(crate) fn replace(&self, path: &[u8], kind: &EntryKind) -> io::Result<Option<File>> {
        match self.create(path, kind) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                self.remove(path).and_then(|()| self.create(path, kind))
            }
            created => created,
        }
    }
}

/// Sets the metadata of an open file or a handle.
///
/// # Errors
///
/// Fails like [`xattr::write`].
pub fn set_metadata(file: &File, meta: &Meta) -> io::Result<()> {
    // The order matters: chown clears capabilities and setuid bits, and an ACL changes the mode.
    let existing = file.metadata()?;
    let has_owner = (existing.uid(), existing.gid()) == (meta.user, meta.group);
    let [last_access, last_modification] = [meta.accessed.unwrap_or((0, UTIME_OMIT)), meta.modified]
        .map(|(tv_sec, tv_nsec)| Timespec { tv_sec, tv_nsec });
    let times = Timestamps { last_access, last_modification };
    // A handle rejects these calls. It needs a path in /proc, whose lookups are a large part of a small file's cost.
    if meta.attributes.is_empty() && flistxattr(file, &mut [0_u8]) == Ok(0) {
        if !has_owner {
            fchown(file, Some(meta.user), Some(meta.group))?;
        }
        if !has_owner || existing.mode() & 0o7777 != meta.mode {
            file.set_permissions(Permissions::from_mode(meta.mode))?;
        }
        return Ok(futimens(file, &times)?);
    }
    let path = fd_path(file);
    if !has_owner {
        chown(&path, Some(meta.user), Some(meta.group))?;
    }
    xattr::write(&path, &meta.attributes)?;
    if !existing.is_symlink() && file.metadata()?.mode() & 0o7777 != meta.mode {
        fs::set_permissions(&path, Permissions::from_mode(meta.mode))?;
    }
    Ok(utimensat(CWD, &path, &times, AtFlags::empty())?)
}

/// Writes `data` without allocating the file system's blocks that have only zeros. From the offset `zeros_from`, the
/// file already has zeros, which are left as they are.
///
/// # Errors
///
/// Fails on an I/O error.
pub fn write_sparse(file: &File, mut data: &[u8], mut offset: u64, zeros_from: u64) -> io::Result<()> {
    let block_bytes = file.metadata()?.blksize().clamp(512, 4096);
    while !data.is_empty() {
        let (first, rest) = data.split_at(data.len().min((block_bytes - offset % block_bytes) as usize));
        let is_hole = blocks::is_zero(first);
        let alike = rest.chunks(block_bytes as usize).take_while(|block| blocks::is_zero(block) == is_hole);
        let (run, rest) = data.split_at(first.len() + alike.map(<[u8]>::len).sum::<usize>());
        let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        if !is_hole || offset < zeros_from && fallocate(file, punch, offset, run.len() as u64).is_err() {
            file.write_all_at(run, offset)?;
        }
        data = rest;
        offset += run.len() as u64;
    }
    Ok(())
}
