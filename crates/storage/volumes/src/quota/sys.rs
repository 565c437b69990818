//! The system calls for project quotas: `quotactl_fd(2)` (Linux 5.14) and `ioctl_xfs_fsgetxattr(2)`.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

use rustix::ioctl::{Getter, Opcode, Setter, ioctl, opcode};

use crate::TreeSize;

// include/uapi/linux/fs.h
const GET_ATTRIBUTES: Opcode = opcode::read::<Attributes>(b'X', 31);
const SET_ATTRIBUTES: Opcode = opcode::write::<Attributes>(b'X', 32);
const FS_XFLAG_PROJINHERIT: u32 = 0x200;
// include/uapi/linux/quota.h and dqblk_xfs.h
const PRJQUOTA: u32 = 2;
const Q_GETQUOTA: u32 = 0x80_0007;
const Q_SETQUOTA: u32 = 0x80_0008;
const Q_XGETQSTATV: u32 = 0x5808;
const QIF_BLIMITS: u32 = 1;
const QUOTA_BLOCK_BYTES: u64 = 1024;
const FS_QUOTA_PDQ_ENFD: u16 = 1 << 5;

/// `struct fsxattr`.
#[repr(C)]
struct Attributes {
    flags: u32,
    extents: [u32; 2],
    project: u32,
    rest: [u32; 3],
}

/// `struct if_dqblk`.
#[repr(C)]
#[derive(Default)]
struct Quota {
    block_hard_limit: u64,
    block_soft_limit: u64,
    used_bytes: u64,
    inode_limits: [u64; 2],
    used_inodes: u64,
    grace_times: [u64; 2],
    valid: u32,
}

/// `struct fs_quota_statv`.
#[repr(C)]
#[derive(Default)]
struct State {
    version: u8,
    padding: u8,
    flags: u16,
    cached: u32,
    rest: [u64; 19],
}

/// Runs a command on the project quotas of the file's file system.
///
/// # Safety
///
/// `T` must be the structure that `command` reads or writes.
unsafe fn quotactl<T>(file: &File, command: u32, project: u32, argument: &mut T) -> io::Result<()> {
    let command = command << 8 | PRJQUOTA;
    let argument = std::ptr::from_mut(argument);
    // SAFETY: the descriptor is open, and the caller guarantees the type behind the exclusive pointer.
    let result =
        unsafe { libc::syscall(libc::SYS_quotactl_fd, file.as_raw_fd(), command, project, argument) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

pub(super) fn is_enforced(file: &File) -> io::Result<bool> {
    let mut state = State { version: 1, ..State::default() };
    // SAFETY: the command takes a `struct fs_quota_statv`.
    unsafe { quotactl(file, Q_XGETQSTATV, 0, &mut state) }?;
    Ok(state.flags & FS_QUOTA_PDQ_ENFD != 0)
}

pub(super) fn usage(file: &File, project: u32) -> io::Result<TreeSize> {
    let mut quota = Quota::default();
    // SAFETY: the command takes a `struct if_dqblk`.
    match unsafe { quotactl(file, Q_GETQUOTA, project, &mut quota) } {
        // XFS has no entry for a project that was never used.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(TreeSize::default()),
        result => result.map(|()| TreeSize { bytes: quota.used_bytes, files: quota.used_inodes }),
    }
}

/// Sets the project's hard limit. 0 removes it.
pub(super) fn set_limit(file: &File, project: u32, bytes: u64) -> io::Result<()> {
    let block_hard_limit = bytes.div_ceil(QUOTA_BLOCK_BYTES);
    let mut quota = Quota { block_hard_limit, valid: QIF_BLIMITS, ..Quota::default() };
    // SAFETY: the command takes a `struct if_dqblk`.
    unsafe { quotactl(file, Q_SETQUOTA, project, &mut quota) }
}

fn attributes(file: &File) -> io::Result<Attributes> {
    // SAFETY: the call fills a `struct fsxattr`.
    Ok(unsafe { ioctl(file, Getter::<GET_ATTRIBUTES, Attributes>::new()) }?)
}

pub(super) fn project(file: &File) -> io::Result<u32> {
    Ok(attributes(file)?.project)
}

/// Sets the project of a directory and of the files that are later created in it.
pub(super) fn set_project(dir: &File, project: u32) -> io::Result<()> {
    let current = attributes(dir)?;
    let changed = Attributes { flags: current.flags | FS_XFLAG_PROJINHERIT, project, ..current };
    // SAFETY: the call reads a `struct fsxattr`.
    Ok(unsafe { ioctl(dir, Setter::<SET_ATTRIBUTES, Attributes>::new(changed)) }?)
}
