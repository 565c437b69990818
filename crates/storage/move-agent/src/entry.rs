//! The entries of a directory tree and their wire format.

use std::cmp::Ordering;
use std::ffi::{CStr, CString, OsStr};
use std::fs::{self, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use blocks::hash::{Hash, hash};

use super::sys;
use super::wire::{corrupt_stream, read_bytes, read_varint, write_bytes, write_varint};

/// The maximum length of a path or attribute value read from a stream.
const MAX_FIELD_LEN: usize = 64 << 10;
/// Extended attributes that belong to the data. The others, such as security labels, are host-specific.
const COPIED_XATTR_PREFIXES: [&[u8]; 4] =
    [b"user.", b"security.capability", b"system.posix_acl_access", b"system.posix_acl_default"];
/// The directory that file systems reserve at the root of a volume.
const LOST_AND_FOUND: &[u8] = b"lost+found";

/// A file's owner, permissions, modification time and extended attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    /// The permission bits.
    pub mode: u32,
    /// The owner.
    pub user: u32,
    /// The group.
    pub group: u32,
    /// The modification time, in seconds and nanoseconds.
    pub modified: (i64, i64),
    /// The extended attributes, sorted by name.
    pub attributes: Vec<(CString, Vec<u8>)>,
}

impl Meta {
    /// Returns the memory that the extended attributes take.
    pub fn xattr_bytes(&self) -> usize {
        self.attributes.iter().map(|xattr| size_of_val(xattr) + xattr.0.count_bytes() + xattr.1.len()).sum()
    }
}

/// The file type of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A directory, with the names of its entries.
    Directory(Vec<Vec<u8>>),
    /// A regular file, with its size.
    File(u64),
    /// A symlink, with its target.
    Symlink(Vec<u8>),
    /// A hard link to an earlier entry.
    HardLink(Vec<u8>),
    /// A FIFO, socket or device, with its file type and device number.
    Special(u32, u64),
}

/// An entry of a directory tree. Its path is relative to the root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The path, which is empty for the root.
    pub path: Vec<u8>,
    /// The metadata.
    pub meta: Meta,
    /// The file type.
    pub kind: EntryKind,
}

/// Returns whether an extended attribute belongs to the data and is copied.
pub fn is_copied_xattr(name: &CStr) -> bool {
    COPIED_XATTR_PREFIXES.iter().any(|prefix| name.to_bytes().starts_with(prefix))
}

/// Returns the on-disk path of an entry.
pub fn full_path(root: &Path, path: &[u8]) -> PathBuf {
    if path.is_empty() { root.to_owned() } else { root.join(OsStr::from_bytes(path)) }
}

/// Compares paths in traversal order: a directory is followed by its contents, sorted by name.
pub(crate) fn compare_paths(a: &[u8], b: &[u8]) -> Ordering {
    let key = |byte: &u8| if *byte == b'/' { 0 } else { u16::from(*byte) + 1 };
    a.iter().map(key).cmp(b.iter().map(key))
}

impl Entry {
    /// Reads an entry from disk. Hard links are not detected: each is returned as a separate file.
    pub(crate) fn read(root: &Path, path: Vec<u8>, metadata: &Metadata) -> io::Result<Self> {
        let (disk_path, kind) = (full_path(root, &path), metadata.file_type());
        let entry_kind = if kind.is_dir() {
            let names = fs::read_dir(&disk_path)?.map(|entry| Ok(entry?.file_name().into_vec()));
            let mut names = names.collect::<io::Result<Vec<_>>>()?;
            names.retain(|name| !path.is_empty() || name != LOST_AND_FOUND);
            names.sort();
            EntryKind::Directory(names)
        } else if kind.is_symlink() {
            EntryKind::Symlink(fs::read_link(&disk_path)?.into_os_string().into_vec())
        } else if kind.is_file() {
            EntryKind::File(metadata.len())
        } else {
            debug_assert!(
                kind.is_fifo() || kind.is_socket() || kind.is_char_device() || kind.is_block_device()
            );
            EntryKind::Special(metadata.mode() & 0o170_000, metadata.rdev())
        };
        let mut attributes = Vec::new();
        for name in sys::attributes(&disk_path)? {
            if is_copied_xattr(&name)
                && let Some(value) = sys::attribute(&disk_path, &name)?
            {
                attributes.push((name, value));
            }
        }
        attributes.sort();
        let meta = Meta {
            mode: metadata.mode() & 0o7777,
            user: metadata.uid(),
            group: metadata.gid(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            attributes,
        };
        Ok(Self { path, meta, kind: entry_kind })
    }

    /// Encodes the entry.
    pub fn write(&self, out: &mut impl Write) -> io::Result<()> {
        write_bytes(out, &self.path)?;
        let meta = &self.meta;
        for number in [meta.mode.into(), meta.user.into(), meta.group.into()] {
            write_varint(out, number)?;
        }
        write_varint(out, meta.modified.0.cast_unsigned())?;
        write_varint(out, meta.modified.1.cast_unsigned())?;
        write_varint(out, meta.attributes.len() as u64)?;
        for (name, value) in &meta.attributes {
            write_bytes(out, name.as_bytes())?;
            write_bytes(out, value)?;
        }
        match &self.kind {
            EntryKind::Directory(names) => {
                write_varint(out, 0)?;
                write_varint(out, names.len() as u64)?;
                names.iter().try_for_each(|name| write_bytes(out, name))
            }
            EntryKind::File(size) => write_varint(out, 1).and_then(|()| write_varint(out, *size)),
            EntryKind::Symlink(target) => write_varint(out, 2).and_then(|()| write_bytes(out, target)),
            EntryKind::HardLink(path) => write_varint(out, 3).and_then(|()| write_bytes(out, path)),
            EntryKind::Special(kind, device) => {
                write_varint(out, 4)?;
                write_varint(out, (*kind).into())?;
                write_varint(out, *device)
            }
        }
    }

    /// Decodes the output of [`Entry::write`]. Rejects paths that escape the tree.
    pub fn decode(input: &mut impl Read) -> io::Result<Self> {
        let path = read_path(input)?;
        let mut numbers = [0; 5];
        for number in &mut numbers {
            *number = read_varint(input)?;
        }
        let to_u32 = |number: u64| u32::try_from(number).map_err(|_| corrupt_stream("a number is too large"));
        let mut attributes = Vec::new();
        for _ in 0..read_varint(input)? {
            let name = CString::new(read_bytes(input, MAX_FIELD_LEN)?)?;
            attributes.push((name, read_bytes(input, MAX_FIELD_LEN)?));
        }
        let meta = Meta {
            mode: to_u32(numbers[0])?,
            user: to_u32(numbers[1])?,
            group: to_u32(numbers[2])?,
            modified: (numbers[3].cast_signed(), numbers[4].cast_signed()),
            attributes,
        };
        let entry_kind = match read_varint(input)? {
            0 => {
                let mut names = Vec::new();
                for _ in 0..read_varint(input)? {
                    names.push(read_bytes(input, MAX_FIELD_LEN)?);
                }
                EntryKind::Directory(names)
            }
            1 => EntryKind::File(read_varint(input)?),
            2 => EntryKind::Symlink(read_bytes(input, MAX_FIELD_LEN)?),
            3 => EntryKind::HardLink(read_path(input)?),
            4 => EntryKind::Special(to_u32(read_varint(input)?)?, read_varint(input)?),
            _ => return Err(corrupt_stream("unknown file type")),
        };
        Ok(Self { path, meta, kind: entry_kind })
    }

    /// Returns the tree's running digest with this entry added. Excludes directory listings, and nanoseconds, which
    /// some file systems store less precisely.
    pub(crate) fn chain_digest(&self, digest: Hash) -> io::Result<Hash> {
        let mut bytes = digest.to_vec();
        let mut normalized = self.clone();
        normalized.meta.modified.1 = 0;
        if let EntryKind::Directory(names) = &mut normalized.kind {
            names.clear();
        }
        normalized.write(&mut bytes)?;
        Ok(hash(&bytes))
    }
}

/// Returns the path of an entry's directory, or `None` for the root.
pub fn parent(path: &[u8]) -> Option<&[u8]> {
    (!path.is_empty()).then(|| &path[..path.iter().rposition(|byte| *byte == b'/').unwrap_or(0)])
}

pub(crate) fn escaping_path() -> io::Error {
    corrupt_stream("a path leads out of the volume")
}

pub(crate) fn read_path(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let path = read_bytes(input, MAX_FIELD_LEN)?;
    let is_normal_component = |part: &[u8]| !matches!(part, b"" | b"." | b"..") && !part.contains(&0);
    if path.is_empty() || path.split(|byte| *byte == b'/').all(is_normal_component) {
        Ok(path)
    } else {
        Err(escaping_path())
    }
}

/// Formats a path for messages.
pub fn display_path(path: &[u8]) -> String {
    String::from_utf8_lossy(if path.is_empty() { b"." } else { path }).into_owned()
}

/// Formats an attribute name for messages.
pub(crate) fn display_xattr_name(name: &CStr) -> String {
    name.to_string_lossy().into_owned()
}
