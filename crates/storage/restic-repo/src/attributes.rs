//! File metadata as stored in the repository: type, owner, mode, times, extended attributes (including ACLs and
//! capabilities) and hard links.

use std::ffi::CString;
use std::io;

use fs_tree::entry::{EntryKind, Meta, split_time};
use fs_tree::{DirEntry, Time, Xattrs};
use jiff::Timestamp;
use rustix::fs::{FileType, UTIME_OMIT};

use crate::format::tree::{Attribute, Kind, Node};

/// Maps the setuid, setgid and sticky bits of `st_mode` to their positions in the format (Go's `io/fs`).
const SPECIAL_MODE_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
const DIR: u32 = 1 << 31;
const SYMLINK: u32 = 1 << 27;
const DEVICE: u32 = 1 << 26;
const FIFO: u32 = 1 << 25;
const SOCKET: u32 = 1 << 24;
const CHAR_DEVICE: u32 = 1 << 21;

/// Converts an entry to a node, without its content and its identity.
pub(crate) fn to_node(entry: &DirEntry<'_>) -> io::Result<Node> {
    let (kind, type_bits) = match entry.file_type() {
        FileType::RegularFile => (Kind::File, 0),
        FileType::Directory => (Kind::Dir, DIR),
        FileType::Symlink => (Kind::Symlink, SYMLINK),
        FileType::Fifo => (Kind::Fifo, FIFO),
        FileType::Socket => (Kind::Socket, SOCKET),
        FileType::BlockDevice => (Kind::Dev, DEVICE),
        FileType::CharacterDevice => (Kind::Chardev, DEVICE | CHAR_DEVICE),
        FileType::Unknown => return Err(io::Error::other("its file type is unknown")),
    };
    let mut node = Node::new(entry.name, kind);
    if let Some(details) = &entry.details {
        match kind {
            Kind::Symlink => node.set_target(&details.target),
            Kind::Dev | Kind::Chardev => node.device = Some(details.device),
            _ => {}
        }
        node.extended_attributes = from_xattrs(&details.xattrs)?;
    }
    node.mode = Some(type_bits | to_stored(entry.mode));
    node.mtime = timestamp(entry.version.mtime);
    node.atime = node.mtime;
    node.uid = Some(entry.uid);
    node.gid = Some(entry.gid);
    if !node.is_dir() {
        node.links = entry.links;
    }
    Ok(node)
}

/// Converts a time, unless it is outside the years 0 to 9999, which restic cannot parse.
pub(crate) fn timestamp(time: Time) -> Option<Timestamp> {
    const YEAR_ZERO: Time = -62_167_219_200 * 1_000_000_000;
    Timestamp::from_nanosecond(time).ok().filter(|_| time >= YEAR_ZERO)
}

pub(crate) fn to_kind(node: &Node) -> EntryKind {
    let special = |kind: FileType| EntryKind::Special(kind.as_raw_mode(), node.device.unwrap_or_default());
    match node.kind {
        Kind::File => EntryKind::File(node.size),
        Kind::Dir => EntryKind::Directory(Vec::new()),
        Kind::Symlink => EntryKind::Symlink(node.target().to_vec()),
        Kind::Dev => special(FileType::BlockDevice),
        Kind::Chardev => special(FileType::CharacterDevice),
        Kind::Fifo => special(FileType::Fifo),
        Kind::Socket => special(FileType::Socket),
    }
}

/// Returns a node's metadata. A missing owner or time becomes the value that the kernel ignores.
pub(crate) fn to_meta(node: &Node) -> io::Result<Meta> {
    let time = |time: Timestamp| split_time(time.as_nanosecond());
    let xattr = |xattr: &Attribute| Ok((CString::new(&*xattr.name)?, xattr.value.clone()));
    Ok(Meta {
        mode: node.mode.map_or(if node.is_dir() { 0o755 } else { 0o600 }, from_stored),
        user: node.uid.unwrap_or(u32::MAX),
        group: node.gid.unwrap_or(u32::MAX),
        modified: node.mtime.map_or((0, UTIME_OMIT), time),
        accessed: node.atime.or(node.mtime).map(time),
        attributes: node.extended_attributes.iter().map(xattr).collect::<io::Result<_>>()?,
    })
}

fn to_stored(mode: u32) -> u32 {
    SPECIAL_MODE_BITS.iter().fold(
        mode & 0o777,
        |bits, (unix_bit, stored)| if mode & unix_bit == 0 { bits } else { bits | stored },
    )
}

fn from_stored(mode: u32) -> u32 {
    SPECIAL_MODE_BITS.iter().fold(
        mode & 0o777,
        |bits, (unix_bit, stored)| if mode & stored == 0 { bits } else { bits | unix_bit },
    )
}

pub(crate) fn from_xattrs(xattrs: &Xattrs) -> io::Result<Vec<Attribute>> {
    let attributes = xattrs.iter().map(|(name, value)| match name.to_str() {
        Ok(name) => Ok(Attribute { name: name.to_owned(), value: value.clone() }),
        Err(_) => Err(io::Error::other("an extended attribute name is not valid UTF-8")),
    });
    attributes.collect()
}
