//! Updates a tree from entries in traversal order.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use crate::entry::{Entry, EntryKind, Meta, escaping_path, invalid, parent, path_error};
use crate::{Target, set_metadata, sys, write_sparse};

/// Writeback starts after this many bytes, so that the disk works during the transfer.
const WRITEBACK_BYTES: usize = 8 << 20;
/// The limit for the attributes of a directory and its ancestors, which are held in memory.
const MAX_OPEN_XATTR_BYTES: usize = 16 << 20;

/// One pass over a [`Target`], which can be repeated after an interruption. It does not sync. Its methods also fail if
/// they are called out of order.
#[derive(Debug)]
pub struct Writer {
    target: Target,
    /// The ancestors of the last entry. Their metadata is set last, because creating entries changes their times.
    open_dirs: Vec<(Vec<u8>, Meta)>,
    open_file: Option<(Entry, File)>,
    /// The size that the open file had before.
    old_size: u64,
    /// The bytes written since writeback was last started.
    dirty_bytes: usize,
}

impl Writer {
    /// Opens a trusted directory.
    pub fn open(root: &Path) -> io::Result<Self> {
        Ok(Self {
            target: Target::open(root)?,
            open_dirs: Vec::new(),
            open_file: None,
            old_size: 0,
            dirty_bytes: 0,
        })
    }

    /// Returns the tree.
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// Returns whether a directory can receive further entries.
    pub fn is_open(&self, dir: &[u8]) -> bool {
        self.open_dirs.iter().any(|(path, _)| path == dir)
    }

    /// Creates or updates an entry, after its ancestors. A regular file keeps its content unless it `is_new`, and stays
    /// open until [`Writer::end_file`].
    pub fn put(&mut self, entry: &Entry, is_new: bool) -> io::Result<()> {
        let parent = parent(&entry.path);
        self.finish_dirs_below(parent)?;
        if self.open_dirs.is_empty() && parent.is_some() {
            return Err(escaping_path());
        }
        self.create(entry, is_new).map_err(path_error("write", &entry.path))
    }

    fn create(&mut self, entry: &Entry, is_new: bool) -> io::Result<()> {
        let Entry { path, meta, kind } = entry;
        let target = &self.target;
        let stat = |path: &[u8]| target.handle(path)?.metadata();
        let existing = match (!is_new).then(|| stat(path)).transpose() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            existing => existing?,
        };
        self.old_size = 0;
        let file = match (kind, existing) {
            (EntryKind::Directory(_), Some(old)) if old.is_dir() => None,
            (EntryKind::HardLink(first), Some(old))
                if stat(first).map(|first| (first.dev(), first.ino()))? == (old.dev(), old.ino()) =>
            {
                None
            }
            (EntryKind::File(size), Some(old)) if old.is_file() => {
                let file = target.open_file(path)?;
                self.old_size = old.len();
                if old.len() != *size {
                    file.set_len(*size)?;
                }
                Some(file)
            }
            _ => target.replace(path, kind)?,
        };
        self.open_file = file.map(|file| (entry.clone(), file));
        match kind {
            EntryKind::Directory(_) => self.open_dirs.push((path.clone(), meta.clone())),
            EntryKind::Symlink(_) | EntryKind::Special(..) => {
                return set_metadata(&target.handle(path)?, meta);
            }
            EntryKind::HardLink(_) | EntryKind::File(_) => return Ok(()),
        }
        if self.open_dirs.iter().map(|(_, meta)| meta.xattr_bytes()).sum::<usize>() > MAX_OPEN_XATTR_BYTES {
            return Err(invalid("nested directories have too many attributes"));
        }
        Ok(())
    }

    /// Returns the open file and its entry.
    pub fn file(&self) -> io::Result<&(Entry, File)> {
        self.open_file.as_ref().ok_or_else(|| invalid("a change is out of order"))
    }

    /// Writes a range of the open file, at most once. If it `has_holes`, its blocks of zeros become holes.
    pub fn write(&mut self, offset: u64, data: &[u8], has_holes: bool) -> io::Result<()> {
        self.dirty_bytes = self.dirty_bytes % WRITEBACK_BYTES + data.len();
        let (entry, file) = self.file()?;
        let written = if has_holes {
            write_sparse(file, data, offset, self.old_size)
        } else {
            file.write_all_at(data, offset)
        };
        if self.dirty_bytes >= WRITEBACK_BYTES {
            sys::start_writeback(file);
        }
        written.map_err(path_error("write", &entry.path))
    }

    /// Sets the metadata of the open file, and closes it.
    pub fn end_file(&mut self) -> io::Result<()> {
        let (entry, file) = self.file()?;
        set_metadata(file, &entry.meta).map_err(path_error("set the metadata of", &entry.path))?;
        self.open_file = None;
        Ok(())
    }

    /// Completes the remaining directories.
    pub fn finish(mut self) -> io::Result<()> {
        self.finish_dirs_below(None)
    }

    fn finish_dirs_below(&mut self, ancestor: Option<&[u8]>) -> io::Result<()> {
        while let Some((path, meta)) = self.open_dirs.pop_if(|(path, _)| Some(path.as_slice()) != ancestor) {
            let set = self.target.handle(&path).and_then(|dir| set_metadata(&dir, &meta));
            set.map_err(path_error("set the metadata of", &path))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rustix::mount::{UnmountFlags, mount_bind, unmount};

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn directory_that_is_replaced_during_a_pass_does_not_redirect_it() {
        for is_mount in [false, true] {
            let [root, outside] = [(); 2].map(|()| tempfile::tempdir().unwrap());
            let dir = root.path().join("dir");
            let file = outside.path().join("file");
            fs::write(&file, "kept").unwrap();
            let entry = |path: &str, kind| Entry { path: path.into(), meta: Meta::default(), kind };
            let mut writer = Writer::open(root.path()).unwrap();
            for path in ["", "dir"] {
                writer.put(&entry(path, EntryKind::Directory(Vec::new())), false).unwrap();
            }
            if is_mount {
                mount_bind(outside.path(), &dir).unwrap();
            } else {
                fs::remove_dir(&dir).unwrap();
                std::os::unix::fs::symlink(outside.path(), &dir).unwrap();
            }
            let results = [
                writer.put(&entry("dir/file", EntryKind::File(0)), true).is_ok(),
                writer.target().retain(b"dir", |_| false).is_ok(),
                writer.finish().is_ok(),
                Target::open(root.path()).unwrap().remove(b"dir").is_ok(),
            ];
            assert_eq!(unmount(&dir, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW).is_ok(), is_mount);
            assert_eq!(results, [false, false, !is_mount, !is_mount]);
            assert_eq!(fs::read(file).unwrap(), b"kept");
            let stat = outside.path().metadata().unwrap();
            assert!(stat.mode() & 0o777 != 0 && stat.mtime() != 0);
        }
    }
}
