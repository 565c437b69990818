//! Waits for XFS to free the blocks of deleted files, and clones ranges of files.
//!
//! Since Linux 5.15 XFS frees them in the background, and neither `sync` nor `statfs` waits for that. A free-space
//! check right after a deletion would refuse a volume that fits.
#![allow(unsafe_code)]

use std::os::fd::BorrowedFd;

use rustix::fs::fstatfs;
use rustix::ioctl::{Opcode, Setter, ioctl, opcode};

// fs/xfs/libxfs/xfs_fs.h
const FREE_EOFBLOCKS: Opcode = opcode::read::<EofBlocks>(b'X', 58);
const FLAG_MIN_FILE_SIZE: u32 = 1 << 4;
const SUPER_MAGIC: rustix::fs::FsWord = 0x5846_5342;

/// `struct xfs_fs_eofblocks`.
#[repr(C)]
#[derive(Default)]
struct EofBlocks {
    version: u32,
    flags: u32,
    owner_filters: [u32; 4],
    min_file_size: u64,
    padding: [u64; 12],
}

/// Returns when the file system of `directory` counts deleted files as free space. Does nothing unless it is XFS.
pub(crate) fn wait_for_freed_blocks(directory: BorrowedFd<'_>) {
    if !fstatfs(directory).is_ok_and(|stat| stat.f_type == SUPER_MAGIC) {
        return;
    }
    // The filter matches no file, so only the call's last step has an effect: `xfs_inodegc_flush`.
    let request =
        EofBlocks { version: 1, flags: FLAG_MIN_FILE_SIZE, min_file_size: u64::MAX, ..EofBlocks::default() };
    // SAFETY: on XFS this call only reads a `struct xfs_fs_eofblocks`, which `EofBlocks` is.
    if let Err(error) = unsafe { ioctl(directory, Setter::<FREE_EOFBLOCKS, EofBlocks>::new(request)) } {
        tracing::debug!(%error, "cannot wait for XFS to free deleted files");
    }
}

/// Makes a range of `to` share the blocks of the same range of `from`. This also works on btrfs.
pub(crate) fn clone_range(
    from: &std::fs::File,
    to: &std::fs::File,
    offset: u64,
    length: u64,
) -> std::io::Result<()> {
    use std::os::fd::AsRawFd as _;
    let range = libc::file_clone_range {
        src_fd: from.as_raw_fd().into(),
        src_offset: offset,
        src_length: length,
        dest_offset: offset,
    };
    // Safety: the kernel only reads the structure, during the call.
    match unsafe { libc::ioctl(to.as_raw_fd(), libc::FICLONERANGE, &raw const range) } {
        0 => Ok(()),
        _ => Err(std::io::Error::last_os_error()),
    }
}
