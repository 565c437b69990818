//! Unpacks a layer's tar archive into a directory that overlayfs can use directly.
//!
//! Whiteouts (`.wh.*`, OCI image specification, `layer.md`) are converted to the overlayfs format: a character device
//! 0/0 for a deleted entry, and the attribute `trusted.overlay.opaque` for a directory that hides lower layers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use apimachinery::size::format_bytes;
use rustix::fs::{FileType, Timespec, makedev};
use tar::EntryType;

use crate::attributes::{Attributes, attributes};
use crate::disk::DiskGuard;
use crate::tree::{ResolvedPath, Tree, clean, is_directory, is_whiteout};
use crate::{implicit, pax, trailer};

/// The maximum size in bytes of a tar header and its extensions (long names, attributes), which are held in memory.
pub(crate) const MAX_HEADER: u64 = 1 << 20;

/// Memory for the modification times of directories, in bytes. Above it they are applied early.
const MAX_PENDING_TIMES: usize = 16 << 20;
/// The longest path quoted in an error, in bytes.
const MAX_DISPLAY_PATH: usize = 512;

/// Size limits for one layer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The maximum unpacked size in bytes.
    pub(crate) bytes: u64,
    /// The maximum number of entries (files, directories, links and so on).
    pub(crate) entries: u64,
}

/// The default limits, which no legitimate layer exceeds.
pub(crate) const LIMITS: Limits = Limits { bytes: 64 << 30, entries: 4_000_000 };

/// An error while unpacking a layer.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// The archive is corrupt, truncated or too large. Also covers decompression and connection errors.
    #[error("cannot read the layer: {0}")]
    Read(io::Error),
    /// A path escapes the image root.
    #[error("the layer's entry {path:?} escapes the image root")]
    Escape {
        /// The path as written in the archive.
        path: String,
    },
    /// The entry type is not valid in an image.
    #[error("the layer's entry {path:?} is of an unknown kind ({kind:?})")]
    UnknownKind {
        /// The path as written in the archive.
        path: String,
        /// The archive's type flag.
        kind: u8,
    },
    /// The layer has more entries than this limit.
    #[error("the layer has more than {0} entries")]
    TooManyEntries(u64),
    /// The layer, or a part of it, exceeds a size limit.
    #[error("the layer has more than {}{part}", format_bytes(*limit))]
    TooBig {
        /// The part of the layer, with a leading space; empty for the whole layer.
        part: &'static str,
        /// The limit that was exceeded, in bytes.
        limit: u64,
    },
    /// A filesystem operation failed.
    #[error("cannot unpack {path:?}: {cause}")]
    Write {
        /// The path as written in the archive.
        path: String,
        /// The underlying error.
        cause: io::Error,
    },
}

/// Unpacks a plain tar archive into an existing, empty directory.
pub(crate) fn unpack(
    reader: impl Read,
    root: &Path,
    limits: Limits,
    disk: &DiskGuard,
) -> Result<(), UnpackError> {
    let (reader, budget) = HeaderGuard::new(reader);
    let headers = RefCell::default();
    let position = Cell::new(0);
    let reader = HeaderRecorder {
        inner: reader,
        budget: &budget,
        headers: &headers,
        position: &position,
        has_failed: false,
    };
    let tree =
        Tree::open(root).map_err(|cause| UnpackError::Write { path: root.display().to_string(), cause })?;
    let mut unpacker =
        Unpacker { tree, directory_times: BTreeMap::new(), pending_bytes: 0, bytes: 0, limits, disk };
    let mut archive = tar::Archive::new(reader);
    let mut entries = archive.entries().map_err(UnpackError::Read)?;
    let mut entry_count = 0;
    let (padding, error) = loop {
        budget.set(Some(MAX_HEADER));
        headers.borrow_mut().clear();
        let padding = position.get().next_multiple_of(trailer::BLOCK as u64) - position.get();
        let mut entry = match entries.next() {
            Some(Ok(entry)) => entry,
            Some(Err(error)) => break (padding, error),
            None => break (padding, io::Error::other("its end-of-archive marker is malformed")),
        };
        budget.set(None);
        entry_count += 1;
        if entry_count + unpacker.tree.implicit_directories() > limits.entries {
            return Err(UnpackError::TooManyEntries(limits.entries));
        }
        unpacker.unpack_entry(&mut entry, &pax::records(&headers.take()).map_err(UnpackError::Read)?)?;
        if unpacker.pending_bytes > MAX_PENDING_TIMES {
            unpacker.set_directory_times()?;
        }
        // Drain the entry, or its unread bytes would count against the next header's budget.
        if io::copy(&mut entry.take(MAX_HEADER + 1), &mut io::sink()).map_err(UnpackError::Read)? > MAX_HEADER
        {
            return Err(UnpackError::TooBig { part: " in an entry that is not a file", limit: MAX_HEADER });
        }
    };
    let last = headers.take();
    let last = last.get(padding as usize..).unwrap_or_default();
    // A reader that has failed may report the end of its input afterwards.
    let recorder = archive.into_inner();
    if recorder.has_failed || !trailer::is_valid(last, recorder.inner.inner).map_err(UnpackError::Read)? {
        return Err(UnpackError::Read(error));
    }
    unpacker.set_directory_times()
}

/// Keeps a copy of the bytes that are read while a header's budget is set. Otherwise the input must not end.
struct HeaderRecorder<'a, R> {
    inner: R,
    budget: &'a Budget,
    headers: &'a RefCell<Vec<u8>>,
    /// The number of bytes that have been read.
    position: &'a Cell<u64>,
    has_failed: bool,
}

impl<R: Read> Read for HeaderRecorder<'_, R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buf).inspect_err(|_| self.has_failed = true)?;
        self.position.set(self.position.get() + n as u64);
        if self.budget.get().is_some() {
            self.headers.borrow_mut().extend_from_slice(&buf[..n]);
        } else if n == 0 && !buf.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(n)
    }
}

/// Limits the bytes read between the contents of two entries, because the tar crate reads extensions fully into memory.
pub(crate) struct HeaderGuard<R> {
    inner: R,
    budget: Budget,
}

/// The number of bytes that a [`HeaderGuard`] may still read; `None` means unlimited.
pub(crate) type Budget = Rc<Cell<Option<u64>>>;

impl<R> HeaderGuard<R> {
    /// Returns a guard and the budget to set before each header.
    pub(crate) fn new(inner: R) -> (Self, Budget) {
        let budget = Budget::default();
        (Self { inner, budget: Rc::clone(&budget) }, budget)
    }
}

impl<R: Read> Read for HeaderGuard<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buf)?;
        if let Some(remaining) = self.budget.get() {
            let remaining = remaining.checked_sub(n as u64).ok_or_else(|| {
                io::Error::other(format!("a header of more than {}", format_bytes(MAX_HEADER)))
            })?;
            self.budget.set(Some(remaining));
        }
        Ok(n)
    }
}

impl<R: Seek> Seek for HeaderGuard<R> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.inner.seek(to)
    }
}

struct Unpacker<'a> {
    disk: &'a DiskGuard,
    tree: Tree,
    /// Directory modification times, applied last because creating entries changes them.
    directory_times: BTreeMap<PathBuf, Timespec>,
    /// An upper bound on the memory of `directory_times`.
    pending_bytes: usize,
    bytes: u64,
    limits: Limits,
}

impl Unpacker<'_> {
    fn unpack_entry(
        &mut self,
        entry: &mut tar::Entry<'_, impl Read>,
        records: &[pax::Record<'_>],
    ) -> Result<(), UnpackError> {
        let pax_path = records.iter().rfind(|(key, value)| *key == b"path" && !value.is_empty());
        let raw = pax_path.map_or_else(|| entry.path_bytes().into_owned(), |(_, path)| path.to_vec());
        let display_path = String::from_utf8_lossy(&raw[..raw.len().min(MAX_DISPLAY_PATH)]).into_owned();
        let path = clean(&raw).ok_or_else(|| UnpackError::Escape { path: display_path.clone() })?;
        let kind = match entry.header().entry_type() {
            // Pre-POSIX archives store a directory as a file whose name ends in a slash.
            EntryType::Regular if raw.ends_with(b"/") => EntryType::Directory,
            EntryType::XGlobalHeader => return Ok(()),
            kind => kind,
        };
        if kind == EntryType::Directory && path.as_os_str().is_empty() {
            // As in containerd, a layer does not change the root's attributes.
            return Ok(());
        }
        let resolved = self.disk.check(0).and_then(|()| self.tree.resolve_entry(&path, true));
        let resolved = resolved.map_err(|cause| UnpackError::Write { path: display_path.clone(), cause })?;
        let name = resolved.name().as_bytes();
        if let Some(hidden) = name.strip_prefix(b".wh.") {
            let result = self.whiteout(&resolved, hidden);
            return result.map_err(|cause| UnpackError::Write { path: display_path, cause });
        }
        let attributes = attributes(entry.header(), records)
            .map_err(|cause| UnpackError::Write { path: display_path.clone(), cause })?;
        self.create_entry(entry, kind, &path, &resolved, &attributes).map_err(|error| match error {
            EntryError::Io(cause) => UnpackError::Write { path: display_path, cause },
            EntryError::Unpack(error) => error,
            EntryError::Escape => UnpackError::Escape { path: display_path },
            EntryError::Kind => UnpackError::UnknownKind { path: display_path, kind: kind.as_byte() },
        })
    }

    fn whiteout(&mut self, resolved: &ResolvedPath, hidden: &[u8]) -> io::Result<()> {
        match hidden {
            b".wh..opq" => set_opaque(&resolved.directory()),
            // Other `.wh..wh.` entries are aufs metadata.
            hidden if hidden.starts_with(b".wh.") => Ok(()),
            b"" | b"." | b".." => Err(io::Error::other("invalid whiteout name")),
            hidden => {
                let resolved = resolved.sibling(OsStr::from_bytes(hidden));
                match resolved.stat()? {
                    // Whiteouts apply only to lower layers, regardless of their position in the archive.
                    Some(stat) if is_directory(&stat) => set_opaque(&resolved),
                    Some(_) => Ok(()),
                    None => resolved.mknod(FileType::CharacterDevice, 0),
                }
            }
        }
    }

    fn create_entry(
        &mut self,
        entry: &mut tar::Entry<'_, impl Read>,
        kind: EntryType,
        path: &Path,
        resolved: &ResolvedPath,
        attributes: &Attributes,
    ) -> Result<(), EntryError> {
        let existing = resolved.stat()?;
        let replaces_whiteout = existing.as_ref().is_some_and(is_whiteout);
        let keep = kind == EntryType::Directory && existing.as_ref().is_some_and(is_directory);
        if path.as_os_str().is_empty() {
            return Err(EntryError::Escape);
        }
        if let Some(stat) = existing.filter(|_| !keep) {
            self.tree.invalidate_cache();
            while let Some((descendant, _)) = self.directory_times.range(path.to_owned()..).next()
                && descendant.starts_with(path)
            {
                let descendant = descendant.clone();
                self.directory_times.remove(&descendant);
            }
            resolved.remove(&stat)?;
        }
        match kind {
            EntryType::Directory => {
                if keep {
                    resolved.remove_xattr(implicit::MARK)?;
                } else {
                    resolved.create_directory()?;
                }
                if replaces_whiteout {
                    set_opaque(resolved)?;
                }
                self.directory_times.insert(path.to_owned(), attributes.mtime);
                self.pending_bytes += path.as_os_str().len() + 2 * size_of::<(PathBuf, Timespec)>();
            }
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                self.write_file(entry, resolved)?;
            }
            EntryType::Symlink => {
                let target = entry.link_name_bytes().ok_or_else(|| io::Error::other("link has no target"))?;
                resolved.create_symlink(&target)?;
            }
            EntryType::Link => {
                let target = entry.link_name_bytes().ok_or_else(|| io::Error::other("link has no target"))?;
                let target = clean(&target).ok_or(EntryError::Escape)?;
                // A hard link shares the attributes of its target.
                return Ok(resolved.create_hard_link(&self.tree.resolve_entry(&target, false)?)?);
            }
            EntryType::Char | EntryType::Block | EntryType::Fifo => {
                create_special_file(entry, kind, resolved)?;
            }
            _ => return Err(EntryError::Kind),
        }
        Ok(attributes.apply(resolved, kind)?)
    }

    fn write_file(
        &mut self,
        entry: &mut tar::Entry<'_, impl Read>,
        resolved: &ResolvedPath,
    ) -> Result<(), EntryError> {
        if entry.size() > self.limits.bytes - self.bytes {
            return Err(EntryError::Unpack(UnpackError::TooBig { part: "", limit: self.limits.bytes }));
        }
        let mut file = resolved.create_file()?;
        let mut buffer = vec![0; (entry.size() as usize).clamp(1, 256 << 10)];
        let mut written = 0;
        loop {
            let n = match entry.read(&mut buffer) {
                Ok(0) => break,
                Ok(n) => n,
                Err(error) => return Err(EntryError::Unpack(UnpackError::Read(error))),
            };
            self.disk.check(entry.size().saturating_sub(written))?;
            written += n as u64;
            io::Write::write_all(&mut file, &buffer[..n])?;
        }
        self.bytes += written;
        Ok(())
    }

    fn set_directory_times(&mut self) -> Result<(), UnpackError> {
        self.pending_bytes = 0;
        // Deepest first. The order is not required: setting a time does not change the parent's.
        for (path, time) in std::mem::take(&mut self.directory_times).into_iter().rev() {
            let result = self.tree.resolve_entry(&path, false).and_then(|resolved| resolved.set_times(time));
            result.map_err(|cause| UnpackError::Write { path: path.display().to_string(), cause })?;
        }
        Ok(())
    }
}

/// An error for one entry, before its path is attached.
enum EntryError {
    Io(io::Error),
    Unpack(UnpackError),
    Escape,
    Kind,
}

impl From<io::Error> for EntryError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

fn set_opaque(resolved: &ResolvedPath) -> io::Result<()> {
    resolved.set_xattr(b"trusted.overlay.opaque", b"y")
}

fn create_special_file(
    entry: &tar::Entry<'_, impl Read>,
    kind: EntryType,
    resolved: &ResolvedPath,
) -> io::Result<()> {
    let device = || -> io::Result<u64> {
        let number = |n: io::Result<Option<u32>>| n.map(Option::unwrap_or_default);
        Ok(makedev(number(entry.header().device_major())?, number(entry.header().device_minor())?))
    };
    match kind {
        EntryType::Char => resolved.mknod(FileType::CharacterDevice, device()?),
        EntryType::Block => resolved.mknod(FileType::BlockDevice, device()?),
        _ => resolved.mknod(FileType::Fifo, 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Unpacks an archive with files of the given sizes under `limits`.
    fn unpack_files(sizes: &[usize], limits: Limits) -> Result<(), String> {
        let mut tar = tar::Builder::new(Vec::new());
        for (index, size) in sizes.iter().enumerate() {
            let mut header = tar::Header::new_gnu();
            header.set_size(*size as u64);
            header.set_mode(0o644);
            tar.append_data(&mut header, format!("file-{index}"), &vec![7; *size][..]).unwrap();
        }
        let dir = tempfile::tempdir().unwrap();
        unpack(&tar.into_inner().unwrap()[..], dir.path(), limits, &DiskGuard::new(dir.path(), None).unwrap())
            .map_err(|error| error.to_string())
    }

    #[test]
    #[ignore = "needs root"]
    fn byte_limit_is_inclusive() {
        let limits = Limits { bytes: 1000, entries: 10 };
        assert_eq!(unpack_files(&[400, 600], limits), Ok(()));
        let expected = Err("the layer has more than 1000 bytes".to_owned());
        assert_eq!(unpack_files(&[400, 601], limits), expected);
        assert_eq!(unpack_files(&[1001], limits), expected);
    }

    #[test]
    #[ignore = "needs root"]
    fn archive_may_end_exactly_where_go_accepts_it() {
        let mut tar = tar::Builder::new(Vec::new());
        for name in ["a".to_owned(), "b".repeat(120), ".wh.c".to_owned()] {
            let mut header = tar::Header::new_gnu();
            header.set_size(3);
            header.set_mode(0o644);
            tar.append_data(&mut header, name, &b"abc"[..]).unwrap();
        }
        let whole = tar.into_inner().unwrap();
        let content_of_a = |bytes: &[u8]| {
            let dir = tempfile::tempdir().unwrap();
            unpack(bytes, dir.path(), LIMITS, &DiskGuard::new(dir.path(), None).unwrap()).ok()?;
            Some(std::fs::read(dir.path().join("a")).unwrap())
        };
        // The padding of `a`, of the long name, of its file and of the whiteout; then one or two blocks of zeros.
        let accepted = [515..=1024, 1657..=2048, 2563..=3072, 3587..=4096, 4608..=4608, 5120..=5120];
        let edges = accepted.iter().flat_map(|range| [*range.start(), *range.end()]);
        let lengths = edges.flat_map(|edge| [edge - 3, edge - 1, edge, edge + 1]);
        for length in lengths.filter(|length| *length <= whole.len()) {
            let expected = accepted.iter().any(|range| range.contains(&length)).then(|| b"abc".to_vec());
            assert_eq!(content_of_a(&whole[..length]), expected, "{length}");
        }
        assert_eq!(
            content_of_a(&[&whole[..4608], &whole].concat()),
            None,
            "entries follow one block of zeros"
        );
    }

    #[test]
    #[ignore = "needs root"]
    fn entry_limit_is_inclusive() {
        let limits = Limits { bytes: 1000, entries: 2 };
        assert_eq!(unpack_files(&[1, 1], limits), Ok(()));
        assert_eq!(unpack_files(&[1, 1, 1], limits), Err("the layer has more than 2 entries".to_owned()));
    }
}
