//! The properties of an entry that a copy preserves.

use std::io;

use crate::{Time, Xattrs};

/// The limit of a path in one system call, including its terminator. The paths in a tree can be longer.
pub const PATH_MAX: usize = 4096;
/// The longest path that a scan accepts, and that a transfer can encode.
pub const MAX_PATH_BYTES: usize = 64 << 10;
/// The largest number of nested directories that a scan accepts. A listing has the whole path of each, so their cost
/// grows with the square of the depth.
pub const MAX_DEPTH: usize = 10_000;
/// The number of bytes from each end of a very long path that a message has.
const DISPLAYED_BYTES: usize = 100;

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
    /// The access time, if the copy keeps it.
    pub accessed: Option<(i64, i64)>,
    /// The extended attributes, sorted by name.
    pub attributes: Xattrs,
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
    /// A directory, with the names of its entries if the sender lists them.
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

/// Returns the path of an entry's directory, or `None` for the root.
pub fn parent(path: &[u8]) -> Option<&[u8]> {
    (!path.is_empty()).then(|| &path[..path.iter().rposition(|byte| *byte == b'/').unwrap_or(0)])
}

pub(crate) fn join(dir: &[u8], name: &[u8]) -> Vec<u8> {
    if dir.is_empty() { name.to_vec() } else { [dir, name].join(&b'/') }
}

/// Returns the seconds and the nanoseconds, which are not negative even before 1970.
pub fn split_time(time: Time) -> (i64, i64) {
    (time.div_euclid(1_000_000_000) as i64, time.rem_euclid(1_000_000_000) as i64)
}

/// Formats a path for messages. One that exceeds [`PATH_MAX`] is abbreviated.
pub fn display_path(path: &[u8]) -> String {
    if path.len() >= PATH_MAX {
        let ends = [&path[..DISPLAYED_BYTES], &path[path.len() - DISPLAYED_BYTES..]];
        return ends.map(String::from_utf8_lossy).join("…");
    }
    String::from_utf8_lossy(if path.is_empty() { b"." } else { path }).into_owned()
}

/// Returns a `map_err` function that adds the operation and the path to an error.
pub fn path_error(verb: &str, path: &[u8]) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {verb} {}: {error}", display_path(path)))
}

/// Returns the error for a path that does not stay below the root.
pub fn escaping_path() -> io::Error {
    invalid("a path leads out of the volume")
}

pub(crate) fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}
