//! Copies file metadata: owner, mode, extended attributes (including ACLs and capabilities) and timestamps.

use std::ffi::CStr;
use std::os::fd::BorrowedFd;

use rustix::fs::{
    AtFlags, Gid, Mode, Stat, Timespec, Timestamps, Uid, XattrFlags, chownat, fchmod, fchown, fgetxattr,
    flistxattr, fremovexattr, fsetxattr, futimens, utimensat,
};
use rustix::io::Errno;

/// The kernel's limit for a value and for the list of names (`XATTR_SIZE_MAX`, `XATTR_LIST_MAX`).
const MAX_XATTR_BYTES: usize = 64 << 10;
/// SELinux labels are not copied, because the host assigns them by location.
const SELINUX_LABEL: &CStr = c"security.selinux";

/// Copies all metadata from one file or directory to another.
pub(crate) fn copy(from: BorrowedFd<'_>, to: BorrowedFd<'_>, stat: &Stat) -> Result<(), Errno> {
    // The order matters: chown clears capabilities and setuid bits, and an ACL interacts with the mode.
    fchown(to, Some(Uid::from_raw(stat.st_uid)), Some(Gid::from_raw(stat.st_gid)))?;
    fchmod(to, Mode::from_raw_mode(stat.st_mode))?;
    copy_extended(from, to)?;
    futimens(to, &times(stat))
}

/// Sets the owner and timestamps of an entry that cannot be opened, such as a symbolic link.
pub(crate) fn copy_at(dir: BorrowedFd<'_>, name: &CStr, stat: &Stat) -> Result<(), Errno> {
    let (owner, group) = (Uid::from_raw(stat.st_uid), Gid::from_raw(stat.st_gid));
    chownat(dir, name, Some(owner), Some(group), AtFlags::SYMLINK_NOFOLLOW)?;
    utimensat(dir, name, &times(stat), AtFlags::SYMLINK_NOFOLLOW)
}

fn times(stat: &Stat) -> Timestamps {
    let time = |seconds, nanoseconds: u64| Timespec {
        tv_sec: seconds,
        tv_nsec: i64::try_from(nanoseconds).unwrap_or(0),
    };
    Timestamps {
        last_access: time(stat.st_atime, stat.st_atime_nsec),
        last_modification: time(stat.st_mtime, stat.st_mtime_nsec),
    }
}

fn copy_extended(from: BorrowedFd<'_>, to: BorrowedFd<'_>) -> Result<(), Errno> {
    let (wanted, existing) = (names(from)?, names(to)?);
    if wanted.is_empty() && existing.is_empty() {
        return Ok(());
    }
    for name in split(&existing).filter(|name| !split(&wanted).any(|wanted| wanted == *name)) {
        // For example, an ACL that a new file inherited from its directory.
        fremovexattr(to, name)?;
    }
    let mut value = vec![0; MAX_XATTR_BYTES];
    for name in split(&wanted) {
        match fgetxattr(from, name, &mut value[..]) {
            Ok(length) => fsetxattr(to, name, &value[..length], XattrFlags::empty())?,
            // The attribute was removed concurrently.
            Err(Errno::NODATA) => {}
            Err(errno) => return Err(errno),
        }
    }
    Ok(())
}

/// Returns the names of the extended attributes, each NUL-terminated.
fn names(file: BorrowedFd<'_>) -> Result<Vec<u8>, Errno> {
    let mut names = vec![0; MAX_XATTR_BYTES];
    match flistxattr(file, &mut names[..]) {
        Ok(length) => names.truncate(length),
        // The file system does not support extended attributes.
        Err(Errno::OPNOTSUPP) => names.clear(),
        Err(errno) => return Err(errno),
    }
    Ok(names)
}

fn split(names: &[u8]) -> impl Iterator<Item = &CStr> {
    let all =
        names.split_inclusive(|byte| *byte == 0).filter_map(|name| CStr::from_bytes_with_nul(name).ok());
    all.filter(|name| *name != SELINUX_LABEL)
}
