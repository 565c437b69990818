//! Registers file descriptors with the async runtime.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::OwnedFd;

use tokio::io::unix::AsyncFd;

/// Registers a non-blocking descriptor.
pub(crate) fn watch(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an OwnedFd always returns the same open descriptor and closes it only on drop. The AsyncFd owns it and
    // deregisters it before that.
    let watched = unsafe { AsyncFd::register(fd) };
    watched.map_err(Into::into)
}
