//! File metadata as stored in the repository: type, owner, mode, times, extended attributes (including ACLs and
//! capabilities) and hard links.

use std::ffi::{CString, OsStr};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, lchown};
use std::path::Path;

use fs_tree::{Entry, Time, Xattrs};
use jiff::Timestamp;
use rustix::fs::{
    AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags, lsetxattr, mknodat, utimensat,
};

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
pub(crate) fn to_node(entry: &Entry) -> io::Result<Node> {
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
    let mut node = Node::new(&entry.name, kind);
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
    (node.uid, node.gid) = (Some(entry.uid), Some(entry.gid));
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

/// Creates a symlink, device, FIFO or socket.
pub(crate) fn create_special(path: &Path, node: &Node) -> io::Result<()> {
    let kind = match node.kind {
        Kind::Symlink => return std::os::unix::fs::symlink(OsStr::from_bytes(node.target()), path),
        Kind::Dev => FileType::BlockDevice,
        Kind::Chardev => FileType::CharacterDevice,
        Kind::Fifo => FileType::Fifo,
        Kind::Socket => FileType::Socket,
        Kind::File | Kind::Dir => return Err(io::ErrorKind::InvalidInput.into()),
    };
    Ok(mknodat(CWD, path, kind, Mode::RUSR | Mode::WUSR, node.device.unwrap_or_default())?)
}

/// Applies the node's metadata to the file at `path`.
pub(crate) fn write(path: &Path, node: &Node) -> io::Result<()> {
    // Order matters: chown clears capabilities and setuid bits, and setting an ACL affects the mode.
    lchown(path, node.uid, node.gid)?;
    if let Some(mode) = node.mode.filter(|_| node.kind != Kind::Symlink) {
        fs::set_permissions(path, Permissions::from_mode(from_stored(mode)))?;
    }
    for attribute in &node.extended_attributes {
        let name = CString::new(&*attribute.name)?;
        lsetxattr(path, &name, &attribute.value, XattrFlags::empty())?;
    }
    let Some(modified) = node.mtime else { return Ok(()) };
    // Before 1970 jiff's nanoseconds are negative, which the kernel rejects.
    let time = |at: Timestamp| Timespec {
        tv_sec: at.as_second() - i64::from(at.subsec_nanosecond() < 0),
        tv_nsec: at.subsec_nanosecond().rem_euclid(1_000_000_000).into(),
    };
    let times =
        Timestamps { last_access: time(node.atime.unwrap_or(modified)), last_modification: time(modified) };
    Ok(utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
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

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use tempfile::NamedTempFile;

    use super::*;

    #[test]
    fn restores_a_fractional_mtime_before_1970() {
        let (source, target) = (NamedTempFile::new().unwrap(), NamedTempFile::new().unwrap());
        let mtime = UNIX_EPOCH - Duration::from_millis(1250);
        source.as_file().set_modified(mtime).unwrap();
        let listing = fs_tree::Root::open(source.path()).unwrap().scan(false).unwrap();
        write(target.path(), &to_node(&listing.root).unwrap()).unwrap();
        assert_eq!(target.as_file().metadata().unwrap().modified().unwrap(), mtime);
    }
}
