//! `TCP_INFO`, which rustix and nix lack.
#![allow(unsafe_code)]

use std::os::fd::{AsRawFd, BorrowedFd};

/// Returns the kernel's statistics of a TCP socket.
pub(super) fn tcp_info(socket: BorrowedFd<'_>) -> Option<libc::tcp_info> {
    // SAFETY: the struct consists of integers, for which zero is valid.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = libc::socklen_t::try_from(size_of_val(&info)).ok()?;
    let (socket, value) = (socket.as_raw_fd(), (&raw mut info).cast());
    // SAFETY: the descriptor is borrowed, and the kernel writes at most `length` bytes to `info`.
    let result =
        unsafe { libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, value, &raw mut length) };
    (result == 0).then_some(info)
}
