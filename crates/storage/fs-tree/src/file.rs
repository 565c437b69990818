//! Reads the content and the extended attributes of files that may be changing.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::path::{Path, PathBuf};

use rustix::fs::{SeekFrom, fgetxattr, flistxattr, lgetxattr, llistxattr, seek};
use rustix::io::{Errno, pread, retry_on_intr};

use crate::Error;

/// The unit in which files are read. It fits in a CPU's cache, and is a multiple of every block size.
pub const SEGMENT_BYTES: usize = 256 << 10;
/// The kernel's size limit for an xattr value and for the name list (`XATTR_SIZE_MAX`, `XATTR_LIST_MAX`).
const MAX_XATTR_BYTES: usize = 64 << 10;
/// Left out, because the host assigns these labels by path.
const SELINUX_XATTR: &CStr = c"security.selinux";

/// Extended attributes, sorted by name.
pub type Xattrs = Vec<(CString, Vec<u8>)>;

/// An open file. It appears to keep its listed size: a truncated part reads as zeros.
#[derive(Debug)]
pub struct OpenFile {
    pub(crate) file: File,
    /// The path, for error messages.
    pub path: PathBuf,
    /// The listed size.
    pub size: u64,
}

impl OpenFile {
    /// Fills `buffer` from `offset`.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<(), Error> {
        if !self.read_unless_hole(buffer, offset)? {
            blocks::clear(buffer);
        }
        Ok(())
    }

    /// Fills `buffer`, or returns `false` if the whole range is a hole.
    pub(crate) fn read_unless_hole(&self, mut buffer: &mut [u8], mut offset: u64) -> Result<bool, Error> {
        // On ext4 this also takes the inode's lock, unlike a read, and so waits for a write that has set the ctime.
        match seek(&self.file, SeekFrom::Data(offset)) {
            Ok(data) if data >= offset + buffer.len() as u64 => return Ok(false),
            Err(Errno::NXIO) => return Ok(false),
            // Block devices do not support the query.
            _ => {}
        }
        while !buffer.is_empty() {
            let read =
                retry_on_intr(|| pread(&self.file, &mut *buffer, offset)).map_err(Error::read(&self.path))?;
            if read == 0 {
                blocks::clear(buffer);
                break;
            }
            buffer = &mut buffer[read..];
            offset += read as u64;
        }
        Ok(true)
    }

    /// Returns the extended attributes. Changing one changes the file's version.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn xattrs(&self) -> Result<Xattrs, Error> {
        xattrs(&self.file).map_err(Error::read(&self.path))
    }
}

pub(crate) fn xattrs(file: &File) -> Result<Xattrs, Errno> {
    read_xattrs(|names| flistxattr(file, names), |name, value| fgetxattr(file, name, value))
}

pub(crate) fn xattrs_at(path: &Path) -> Result<Xattrs, Errno> {
    read_xattrs(|names| llistxattr(path, names), |name, value| lgetxattr(path, name, value))
}

fn read_xattrs(
    list: impl Fn(&mut [u8]) -> Result<usize, Errno>,
    get: impl Fn(&CStr, &mut [u8]) -> Result<usize, Errno>,
) -> Result<Xattrs, Errno> {
    let mut xattrs = Vec::new();
    // Most files have none, and need no large buffers.
    if matches!(list(&mut [0]), Ok(0) | Err(Errno::OPNOTSUPP)) {
        return Ok(xattrs);
    }
    let (mut names, mut value) = (vec![0; MAX_XATTR_BYTES], vec![0; MAX_XATTR_BYTES]);
    let length = list(&mut names)?;
    let names = names[..length].split_inclusive(|byte| *byte == 0).flat_map(CStr::from_bytes_with_nul);
    for name in names.filter(|name| *name != SELINUX_XATTR) {
        match get(name, &mut value) {
            Err(Errno::NODATA) => {}
            length => xattrs.push((name.to_owned(), value[..length?].to_vec())),
        }
    }
    xattrs.sort_unstable();
    Ok(xattrs)
}
