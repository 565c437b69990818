//! The one system call that `rustix` lacks.
//!
//! Safety: it receives an open descriptor and no pointers.

#![allow(unsafe_code)]

use std::fs::File;
use std::os::fd::AsRawFd;

/// Starts to write the file's dirty pages to disk. A later sync reports any error.
pub(crate) fn start_writeback(file: &File) {
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}
