//! Synchronises a directory tree by applying a change stream, which need not be trusted.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use blocks::hash::Hash;
use blocks::is_zero;

use super::Outcome;
use super::change::{Change, Decoder, Format};
use super::entry::{Entry, EntryKind, Meta, display_xattr_name, escaping_path, full_path, parent};
use super::scan::{path_error, scan};
use super::sys;
use super::wire::{FrameWriter, corrupt_stream};

/// The alignment of holes in memory and on disk, in bytes.
const PAGE_SIZE: usize = 4096;
/// Writeback starts after this many bytes, so that the disk works during the transfer.
const WRITEBACK_BYTES: usize = 8 << 20;
/// The limit for the attributes of a directory and its ancestors, which are held in memory.
const MAX_OPEN_XATTR_BYTES: usize = 16 << 20;

/// Applies the changes to the tree under `root` and syncs all writes to disk before returning.
pub(crate) fn apply(
    root: &Path,
    mut input: impl Read,
    out: &mut FrameWriter<impl Write>,
) -> io::Result<Outcome> {
    let (mut decoder, mut applier) = (Decoder::new(Format::MOVE), Applier::new(root, Format::MOVE));
    let mut written = 0;
    let digest = loop {
        let change = decoder.decode(&mut input)?;
        applier.apply(&change)?;
        match change {
            Change::Heartbeat => out.report_progress()?,
            Change::Block { offset, data, .. } if !is_zero(&data) => {
                applier.read_back(offset, &data)?;
                written += data.len() as u64;
                out.add_progress(data.len() as u64)?;
            }
            Change::End(digest) => break digest,
            _ => {}
        }
    };
    applier.finish()?;
    let dir = File::open(root)?;
    out.with_keepalive(|| sys::sync(&dir))??;
    let mut local_digest = Hash::default();
    scan(root, &mut |entry| {
        local_digest = entry.chain_digest(local_digest)?;
        Ok(())
    })?;
    Ok(Outcome { written, metadata_matches: local_digest == digest })
}

/// Applies the records of one stream to a tree that no other process changes. It never follows a symlink.
#[derive(Debug)]
pub struct Applier {
    root: PathBuf,
    format: Format,
    /// The ancestors of the last entry, which are known to be directories. Their times are set last, because creating
    /// entries changes them.
    open_dirs: Vec<Entry>,
    open_file: Option<(Entry, File)>,
    /// The bytes written since writeback was last started.
    dirty_bytes: usize,
}

impl Applier {
    /// Creates an applier for the directory `root`.
    pub fn new(root: &Path, format: Format) -> Self {
        Self { root: root.to_owned(), format, open_dirs: Vec::new(), open_file: None, dirty_bytes: 0 }
    }

    /// Applies a record from a [`Decoder`].
    ///
    /// # Errors
    ///
    /// Fails on an I/O error, or if the record is out of order or leads out of the tree.
    pub fn apply(&mut self, change: &Change) -> io::Result<()> {
        match change {
            Change::Heartbeat | Change::End(_) => Ok(()),
            Change::Remove(_) | Change::Rename(..) | Change::Truncate(..) if !self.open_dirs.is_empty() => {
                Err(out_of_order())
            }
            Change::Rename(from, to) => self.rename(from, to).map_err(|e| path_error(from, "rename", &e)),
            Change::Remove(path) => {
                self.resolve(path).and_then(|path| remove(&path)).map_err(|e| path_error(path, "remove", &e))
            }
            Change::Truncate(path, size) => self
                .resolve(path)
                .and_then(|path| truncate(&path, *size))
                .map_err(|e| path_error(path, "truncate", &e)),
            Change::Entry { entry, is_new } => self.start_entry(entry, *is_new),
            Change::Block { offset, data, has_holes } => {
                let (entry, file) = self.open_file.as_ref().ok_or_else(out_of_order)?;
                let written = if *has_holes {
                    write_sparse(file, data, *offset)
                } else {
                    file.write_all_at(data, *offset)
                };
                self.dirty_bytes += data.len();
                if self.dirty_bytes >= WRITEBACK_BYTES {
                    self.dirty_bytes = 0;
                    sys::start_writeback(file);
                }
                written.map_err(|error| path_error(&entry.path, "write", &error))
            }
            Change::EndOfFile => {
                let (entry, _) = self.open_file.take().ok_or_else(out_of_order)?;
                self.finish_entry(&entry)
            }
        }
    }

    /// Completes the remaining directories. It does not sync.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn finish(self) -> io::Result<()> {
        self.open_dirs.iter().rev().try_for_each(|dir| self.finish_entry(dir))
    }

    fn rename(&self, from: &[u8], to: &[u8]) -> io::Result<()> {
        let (from, to) = (self.resolve(from)?, self.resolve(to)?);
        match fs::rename(from, &to) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => fs::symlink_metadata(to).map(drop),
            result => result,
        }
    }

    fn start_entry(&mut self, entry: &Entry, is_new: bool) -> io::Result<()> {
        let parent = parent(&entry.path);
        while let Some(dir) = self.open_dirs.pop_if(|dir| Some(dir.path.as_slice()) != parent) {
            self.finish_entry(&dir)?;
        }
        let is_root = parent.is_none() && matches!(entry.kind, EntryKind::Directory(_));
        if self.open_dirs.is_empty() && !is_root {
            return Err(escaping_path());
        }
        self.create_entry(entry, is_new).map_err(|error| path_error(&entry.path, "write", &error))?;
        match entry.kind {
            EntryKind::Directory(_) => {
                let (path, meta) = (entry.path.clone(), entry.meta.clone());
                self.open_dirs.push(Entry { path, meta, kind: EntryKind::Directory(Vec::new()) });
                if self.open_dirs.iter().map(|dir| dir.meta.xattr_bytes()).sum::<usize>()
                    > MAX_OPEN_XATTR_BYTES
                {
                    return Err(corrupt_stream("nested directories have too many attributes"));
                }
                Ok(())
            }
            EntryKind::HardLink(_) | EntryKind::File(_) => Ok(()),
            EntryKind::Symlink(_) | EntryKind::Special(..) => self.finish_entry(entry),
        }
    }

    /// Returns the on-disk path of an entry below the root, after checking that its ancestors are directories.
    fn resolve(&self, path: &[u8]) -> io::Result<PathBuf> {
        let mut dir = self.root.clone();
        for name in parent(path).ok_or_else(escaping_path)?.split(|byte| *byte == b'/') {
            dir = full_path(&dir, name);
            if !fs::symlink_metadata(&dir)?.is_dir() {
                return Err(escaping_path());
            }
        }
        Ok(full_path(&self.root, path))
    }

    fn create_entry(&mut self, entry: &Entry, is_new: bool) -> io::Result<()> {
        let path = full_path(&self.root, &entry.path);
        let existing = fs::symlink_metadata(&path).ok();
        match &entry.kind {
            EntryKind::Directory(names) => {
                if !existing.is_some_and(|existing| existing.is_dir()) {
                    remove(&path)?;
                    fs::create_dir(&path)?;
                }
                if !self.format.lists_directories {
                    return Ok(());
                }
                for child in fs::read_dir(&path)? {
                    let name = child?.file_name();
                    let is_kept = names.binary_search_by(|kept| kept.as_slice().cmp(name.as_bytes())).is_ok()
                        || entry.path.is_empty() && name == "lost+found";
                    if !is_kept {
                        remove(&path.join(name))?;
                    }
                }
            }
            EntryKind::File(size) => {
                if existing.is_some_and(|existing| is_new || !existing.is_file()) {
                    remove(&path)?;
                }
                let file = OpenOptions::new()
                    .read(true)
                    .write(true)
                    .create(true)
                    .truncate(false)
                    .mode(0o600)
                    .open(path)?;
                if file.metadata()?.len() != *size {
                    file.set_len(*size)?;
                }
                self.open_file = Some((entry.clone(), file));
            }
            EntryKind::Symlink(target) => {
                let target = std::ffi::OsStr::from_bytes(target);
                if fs::read_link(&path).ok().is_none_or(|existing| existing != target) {
                    remove(&path)?;
                    symlink(target, &path)?;
                }
            }
            EntryKind::HardLink(first) => {
                let first = self.resolve(first)?;
                let target_metadata = fs::symlink_metadata(&first)?;
                if existing.is_none_or(|existing| {
                    (existing.dev(), existing.ino()) != (target_metadata.dev(), target_metadata.ino())
                }) {
                    remove(&path)?;
                    fs::hard_link(&first, &path)?;
                }
            }
            EntryKind::Special(kind, device) => {
                remove(&path)?;
                sys::create_special(&path, kind | 0o600, *device)?;
            }
        }
        Ok(())
    }

    /// Checks that the current file has `data` at `offset`.
    fn read_back(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let (entry, file) = self.open_file.as_ref().ok_or_else(out_of_order)?;
        let mut found = vec![0; data.len()];
        file.read_exact_at(&mut found, offset).map_err(|error| path_error(&entry.path, "read", &error))?;
        if found != data {
            let error = io::Error::other(format!("the checksum at byte {offset} is wrong after writing"));
            return Err(path_error(&entry.path, "write", &error));
        }
        Ok(())
    }

    fn finish_entry(&self, entry: &Entry) -> io::Result<()> {
        let path = full_path(&self.root, &entry.path);
        set_metadata(&path, &entry.meta, matches!(entry.kind, EntryKind::Symlink(_)), self.format)
            .map_err(|error| path_error(&entry.path, "set owner, mode and attributes of", &error))
    }
}

fn out_of_order() -> io::Error {
    corrupt_stream("a change is out of order")
}

/// Removes the file or directory at `path`, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    let result = match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    };
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn truncate(path: &Path, size: u64) -> io::Result<()> {
    let metadata = fs::symlink_metadata(path)?;
    if !metadata.is_file() {
        return Err(escaping_path());
    }
    OpenOptions::new().write(true).open(path)?.set_len(size.min(metadata.len()))
}

/// Writes `data`, punching holes for all-zero pages.
fn write_sparse(file: &File, mut data: &[u8], mut offset: u64) -> io::Result<()> {
    while let Some(is_hole) = data.chunks(PAGE_SIZE).next().map(is_zero) {
        let pages = data.chunks(PAGE_SIZE).take_while(|page| is_zero(page) == is_hole);
        let (run, rest) = data.split_at(pages.map(<[u8]>::len).sum());
        if !is_hole || sys::punch_hole(file, offset, run.len() as u64).is_err() {
            file.write_all_at(run, offset)?;
        }
        (data, offset) = (rest, offset + run.len() as u64);
    }
    Ok(())
}

/// Sets a file's owner, mode, attributes and time, in an order in which no step undoes an earlier one.
fn set_metadata(path: &Path, meta: &Meta, is_link: bool, format: Format) -> io::Result<()> {
    let existing = fs::symlink_metadata(path)?;
    if (existing.uid(), existing.gid()) != (meta.user, meta.group) {
        lchown(path, Some(meta.user), Some(meta.group))?;
    }
    if !is_link && fs::symlink_metadata(path)?.mode() & 0o7777 != meta.mode {
        fs::set_permissions(path, fs::Permissions::from_mode(meta.mode))?;
    }
    for name in sys::attributes(path)? {
        if (format.is_copied_xattr)(&name) && !meta.attributes.iter().any(|(kept, _)| *kept == name) {
            sys::remove_attribute(path, &name)?;
        }
    }
    for (name, value) in meta.attributes.iter().filter(|(name, _)| (format.is_copied_xattr)(name)) {
        if sys::attribute(path, name).ok().flatten().as_ref() != Some(value) {
            sys::set_attribute(path, name, value).map_err(|error| {
                io::Error::new(error.kind(), format!("{}: {error}", display_xattr_name(name)))
            })?;
        }
    }
    sys::set_modified(path, meta.modified)
}
