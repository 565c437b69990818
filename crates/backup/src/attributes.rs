//! File metadata as stored in the repository: type, owner, mode, times, extended attributes (including ACLs and
//! capabilities) and hard links.

use std::ffi::{CStr, CString, OsStr};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, lchown};
use std::path::Path;

use jiff::Timestamp;
use rustix::fs::{
    AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags, lgetxattr, llistxattr, lsetxattr,
    mknodat, utimensat,
};
use rustix::io::Errno;

use crate::format::tree::{Attribute, Kind, Node};

/// The kernel's size limit for an xattr value and for the name list (`XATTR_SIZE_MAX`, `XATTR_LIST_MAX`).
const MAX_XATTR_BYTES: usize = 64 << 10;
/// Not backed up, because the host assigns these labels by path.
const SELINUX_XATTR: &CStr = c"security.selinux";
/// Maps the setuid, setgid and sticky bits of `st_mode` to their positions in the format (Go's `io/fs`).
const SPECIAL_MODE_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
const DIR: u32 = 1 << 31;
const SYMLINK: u32 = 1 << 27;
const DEVICE: u32 = 1 << 26;
const FIFO: u32 = 1 << 25;
const SOCKET: u32 = 1 << 24;
const CHAR_DEVICE: u32 = 1 << 21;

/// Reads the metadata of `path` into a node called `name`. Values that differ between copies of a file (inode, ctime)
/// are omitted, so that unchanged directories are deduplicated.
pub(crate) fn read(path: &Path, name: &OsStr) -> io::Result<Node> {
    let metadata = fs::symlink_metadata(path)?;
    let kind = metadata.file_type();
    let (kind, type_bits) = match () {
        () if kind.is_dir() => (Kind::Dir, DIR),
        () if kind.is_symlink() => (Kind::Symlink, SYMLINK),
        () if kind.is_fifo() => (Kind::Fifo, FIFO),
        () if kind.is_socket() => (Kind::Socket, SOCKET),
        () if kind.is_block_device() => (Kind::Dev, DEVICE),
        () if kind.is_char_device() => (Kind::Chardev, DEVICE | CHAR_DEVICE),
        () => (Kind::File, 0),
    };
    let mut node = Node::new(name, kind);
    match kind {
        Kind::Symlink => node.set_target(fs::read_link(path)?.as_os_str().as_bytes()),
        Kind::Dev | Kind::Chardev => node.device = Some(metadata.rdev()),
        _ => {}
    }
    node.mode = Some(type_bits | to_stored(metadata.mode()));
    node.mtime =
        i32::try_from(metadata.mtime_nsec()).ok().and_then(|n| Timestamp::new(metadata.mtime(), n).ok());
    node.atime = node.mtime;
    (node.uid, node.gid) = (Some(metadata.uid()), Some(metadata.gid()));
    if !node.is_dir() {
        node.links = metadata.nlink();
    }
    if node.links > 1 {
        (node.inode, node.device_id) = (metadata.ino(), metadata.dev());
    }
    node.extended_attributes = read_xattrs(path)?;
    Ok(node)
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

/// The extended attributes, by name.
fn read_xattrs(path: &Path) -> io::Result<Vec<Attribute>> {
    let mut names = vec![0; MAX_XATTR_BYTES];
    match llistxattr(path, &mut names[..]) {
        Ok(length) => names.truncate(length),
        // The file system does not support extended attributes.
        Err(Errno::OPNOTSUPP) => return Ok(Vec::new()),
        Err(errno) => return Err(errno.into()),
    }
    let names = names.split_inclusive(|byte| *byte == 0).filter_map(|n| CStr::from_bytes_with_nul(n).ok());
    let mut names: Vec<&CStr> = names.filter(|name| *name != SELINUX_XATTR).collect();
    names.sort_unstable();
    let mut value = vec![0; if names.is_empty() { 0 } else { MAX_XATTR_BYTES }];
    let mut attributes = Vec::new();
    for name in names {
        let length = lgetxattr(path, name, &mut value[..])?;
        let Some(name) = OsStr::from_bytes(name.to_bytes()).to_str() else {
            return Err(io::Error::other("an extended attribute name is not valid UTF-8"));
        };
        attributes.push(Attribute { name: name.to_owned(), value: value[..length].to_vec() });
    }
    Ok(attributes)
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
        write(target.path(), &read(source.path(), OsStr::new("file")).unwrap()).unwrap();
        assert_eq!(target.as_file().metadata().unwrap().modified().unwrap(), mtime);
    }
}
