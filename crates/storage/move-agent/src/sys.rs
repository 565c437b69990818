//! System calls that the standard library lacks: extended attributes, holes, symlink timestamps and special files.
//!
//! Safety: every call receives open descriptors, NUL-terminated strings, and buffers with their actual length.

#![allow(unsafe_code)]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

#[repr(C)]
struct Timespec {
    seconds: i64,
    nanoseconds: i64,
}

unsafe extern "C" {
    fn llistxattr(path: *const c_char, list: *mut c_char, size: usize) -> isize;
    fn lgetxattr(path: *const c_char, name: *const c_char, value: *mut c_void, size: usize) -> isize;
    fn lsetxattr(p: *const c_char, name: *const c_char, v: *const c_void, size: usize, flags: c_int)
    -> c_int;
    fn lremovexattr(path: *const c_char, name: *const c_char) -> c_int;
    fn lseek(fd: c_int, offset: i64, whence: c_int) -> i64;
    fn fallocate(fd: c_int, mode: c_int, offset: i64, length: i64) -> c_int;
    fn utimensat(dir: c_int, path: *const c_char, times: *const Timespec, flags: c_int) -> c_int;
    fn mknod(path: *const c_char, mode: u32, device: u64) -> c_int;
    fn sync_file_range(fd: c_int, offset: i64, length: i64, flags: u32) -> c_int;
    fn syncfs(fd: c_int) -> c_int;
}

const AT_FDCWD: c_int = -100;
const AT_SYMLINK_NOFOLLOW: c_int = 0x100;
const UTIME_OMIT: i64 = (1 << 30) - 2;
const SEEK_DATA: c_int = 3;
const SEEK_HOLE: c_int = 4;
const KEEP_SIZE: c_int = 1;
const PUNCH_HOLE: c_int = 2;
const SYNC_FILE_RANGE_WRITE: u32 = 2;
const ENODATA: i32 = 61;
const ENXIO: i32 = 6;
const ENOTSUP: i32 = 95;
/// Linux's size limit for an attribute value and for a list of attribute names.
const MAX_XATTR_LEN: usize = 64 << 10;

fn c_path(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

fn check_errno(result: c_int) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns the names of a file's extended attributes; empty if the file system does not support them.
pub(crate) fn attributes(path: &Path) -> io::Result<Vec<CString>> {
    let (path, mut list) = (c_path(path)?, vec![0u8; MAX_XATTR_LEN]);
    let length = unsafe { llistxattr(path.as_ptr(), list.as_mut_ptr().cast(), list.len()) };
    let Ok(length) = usize::try_from(length) else {
        let error = io::Error::last_os_error();
        return if error.raw_os_error() == Some(ENOTSUP) { Ok(Vec::new()) } else { Err(error) };
    };
    Ok(list[..length]
        .split_inclusive(|b| *b == 0)
        .filter_map(|n| CStr::from_bytes_with_nul(n).ok())
        .map(CStr::to_owned)
        .collect())
}

/// Returns the value of an attribute, or `None` if it does not exist.
pub(crate) fn attribute(path: &Path, name: &CStr) -> io::Result<Option<Vec<u8>>> {
    let (path, mut value) = (c_path(path)?, vec![0u8; MAX_XATTR_LEN]);
    let length = unsafe { lgetxattr(path.as_ptr(), name.as_ptr(), value.as_mut_ptr().cast(), value.len()) };
    let Ok(length) = usize::try_from(length) else {
        let error = io::Error::last_os_error();
        return if error.raw_os_error() == Some(ENODATA) { Ok(None) } else { Err(error) };
    };
    value.truncate(length);
    Ok(Some(value))
}

/// Sets an attribute.
pub(crate) fn set_attribute(path: &Path, name: &CStr, value: &[u8]) -> io::Result<()> {
    let path = c_path(path)?;
    check_errno(unsafe { lsetxattr(path.as_ptr(), name.as_ptr(), value.as_ptr().cast(), value.len(), 0) })
}

/// Removes an attribute.
pub(crate) fn remove_attribute(path: &Path, name: &CStr) -> io::Result<()> {
    let path = c_path(path)?;
    check_errno(unsafe { lremovexattr(path.as_ptr(), name.as_ptr()) })
}

/// Returns the position of the first data byte (if `data`) or hole at or after `offset`, or `None` if there is none.
pub(crate) fn seek_extent(file: &File, offset: u64, data: bool) -> io::Result<Option<u64>> {
    let whence = if data { SEEK_DATA } else { SEEK_HOLE };
    let position = unsafe { lseek(file.as_raw_fd(), offset.cast_signed(), whence) };
    if let Ok(position) = u64::try_from(position) {
        return Ok(Some(position));
    }
    let error = io::Error::last_os_error();
    if error.raw_os_error() == Some(ENXIO) { Ok(None) } else { Err(error) }
}

/// Deallocates a range of a file, which then reads as zeros.
pub(crate) fn punch_hole(file: &File, offset: u64, length: u64) -> io::Result<()> {
    let mode = KEEP_SIZE | PUNCH_HOLE;
    check_errno(unsafe { fallocate(file.as_raw_fd(), mode, offset.cast_signed(), length.cast_signed()) })
}

/// Sets the modification time, without following symlinks.
pub(crate) fn set_modified(path: &Path, (seconds, nanoseconds): (i64, i64)) -> io::Result<()> {
    let path = c_path(path)?;
    let times = [Timespec { seconds: 0, nanoseconds: UTIME_OMIT }, Timespec { seconds, nanoseconds }];
    check_errno(unsafe { utimensat(AT_FDCWD, path.as_ptr(), times.as_ptr(), AT_SYMLINK_NOFOLLOW) })
}

/// Creates a FIFO, socket or device.
pub(crate) fn create_special(path: &Path, mode: u32, device: u64) -> io::Result<()> {
    let path = c_path(path)?;
    check_errno(unsafe { mknod(path.as_ptr(), mode, device) })
}

/// Flushes the whole file system to disk.
pub(crate) fn sync(dir: &File) -> io::Result<()> {
    check_errno(unsafe { syncfs(dir.as_raw_fd()) })
}

/// Starts to write the file's dirty pages to disk. A later sync reports any error.
pub(crate) fn start_writeback(file: &File) {
    unsafe { sync_file_range(file.as_raw_fd(), 0, 0, SYNC_FILE_RANGE_WRITE) };
}
