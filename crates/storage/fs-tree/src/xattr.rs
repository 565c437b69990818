//! Reads and writes extended attributes, which include ACLs and capabilities.

use std::ffi::{CStr, CString};
use std::io::{self, ErrorKind};
use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, listxattr, removexattr, setxattr, statvfs};
use rustix::io::Errno;

/// The kernel's size limit for a value and for the list of names (`XATTR_SIZE_MAX`, `XATTR_LIST_MAX`).
const MAX_XATTR_BYTES: usize = 64 << 10;
/// Never copied: the labels that a host assigns, and XFS's second view of its ACLs.
const IGNORED: [&str; 5] =
    ["security.selinux", "security.SMACK64", "security.apparmor", "security.evm", "trusted.SGI_"];
const PORTABLE: [&str; 4] = ["user.", "trusted.", "security.", "system.posix_acl_"];
/// The kind of the error for attributes that exceed a file system's limit. No retry helps.
pub const TOO_LARGE: ErrorKind = ErrorKind::ArgumentListTooLong;

/// Extended attributes, sorted by name.
pub type Xattrs = Vec<(CString, Vec<u8>)>;

fn has_prefix(name: &CStr, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| name.to_bytes().starts_with(prefix.as_bytes()))
}

/// Returns whether every copy must have an attribute. Others, such as `btrfs.compression`, depend on the file system or
/// the host, and are set only where that is possible.
pub fn is_portable(name: &CStr) -> bool {
    has_prefix(name, &PORTABLE) && name != c"security.ima"
}

pub(crate) fn read(
    list: impl Fn(&mut [u8]) -> Result<usize, Errno>,
    get: impl Fn(&CStr, &mut [u8]) -> Result<usize, Errno>,
) -> Result<Xattrs, Errno> {
    let mut xattrs = Vec::new();
    // Most files have none, and need no large buffers.
    if matches!(list(&mut [0]), Ok(0) | Err(Errno::OPNOTSUPP)) {
        return Ok(xattrs);
    }
    let mut names = vec![0; MAX_XATTR_BYTES];
    let mut value = vec![0; MAX_XATTR_BYTES];
    let length = list(&mut names)?;
    let names = names[..length].split_inclusive(|byte| *byte == 0).flat_map(CStr::from_bytes_with_nul);
    for name in names.filter(|name| !has_prefix(name, &IGNORED)) {
        match get(name, &mut value) {
            Err(Errno::NODATA) => {}
            Err(Errno::OPNOTSUPP | Errno::ACCESS | Errno::PERM) if !is_portable(name) => {}
            length => xattrs.push((name.to_owned(), value[..length?].to_vec())),
        }
    }
    xattrs.sort_unstable();
    Ok(xattrs)
}

/// Replaces the attributes of a trusted path.
///
/// # Errors
///
/// Fails with [`TOO_LARGE`], or on another I/O error.
pub fn write(path: &Path, wanted: &Xattrs) -> io::Result<()> {
    let existing = read(|names| listxattr(path, names), |name, value| getxattr(path, name, value))?;
    for (name, _) in existing.iter().filter(|old| is_portable(&old.0) && !wanted.contains(old)) {
        removexattr(path, name)?;
    }
    for (name, value) in wanted.iter().filter(|new| !has_prefix(&new.0, &IGNORED) && !existing.contains(new))
    {
        match setxattr(path, name, value, XattrFlags::empty()) {
            Err(Errno::OPNOTSUPP | Errno::PERM | Errno::INVAL) if !is_portable(name) => {}
            result => result.map_err(|errno| explain(path, name, value.len(), errno))?,
        }
    }
    Ok(())
}

fn explain(path: &Path, name: &CStr, bytes: usize, errno: Errno) -> io::Error {
    // ext4 and btrfs report their limits as a full disk.
    let has_space =
        statvfs(path).is_ok_and(|stat| stat.f_bavail * stat.f_frsize > 4 * MAX_XATTR_BYTES as u64);
    if matches!(errno, Errno::TOOBIG | Errno::RANGE) || errno == Errno::NOSPC && has_space {
        let message = format!(
            "its extended attributes do not fit in the target's file system ({name:?} has {bytes} bytes): remove \
             the attribute, or use a volume on XFS"
        );
        return io::Error::new(TOO_LARGE, message);
    }
    let needs_admin = errno == Errno::PERM && has_prefix(name, &["security.", "trusted."]);
    let advice = if needs_admin { ": remove it, or give the workload the capability SYS_ADMIN" } else { "" };
    io::Error::new(errno.kind(), format!("its extended attribute {name:?} was rejected: {errno}{advice}"))
}
