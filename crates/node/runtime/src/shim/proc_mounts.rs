//! Keeps volumes from replacing the container's `/proc` or parts of it (runc's `checkProcMount`).

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{AtFlags, OFlags, PROC_SUPER_MAGIC, StatxFlags, fstat, fstatfs, statx};

use super::safe_path;

/// The files that runc lets a volume replace, mostly for lxcfs.
const REPLACEABLE: [&str; 11] = [
    "cpuinfo",
    "diskstats",
    "loadavg",
    "meminfo",
    "net/dev",
    "slabinfo",
    "stat",
    "swaps",
    "sys/crypto/fips_enabled",
    "sys/kernel/ns_last_pid",
    "uptime",
];

/// `PROC_ROOT_INO`: the inode of the root of every procfs.
const PROC_ROOT_INODE: u64 = 1;

/// Fails if `tree` must not be mounted on `target`. Descriptors are compared, not paths, so symbolic links and `..`
/// make no difference.
pub(super) fn check(root: &OwnedFd, target: &OwnedFd, tree: &OwnedFd) -> io::Result<()> {
    if !is_procfs(target)? {
        return Ok(());
    }
    let proc = safe_path::open_in_root(root, Path::new("proc"), OFlags::PATH)?;
    let is_allowed = if mount_id(target)? != mount_id(&proc)? {
        // Another procfs, such as the host's at /host/proc.
        true
    } else if safe_path::is_same_file(target, &proc)? {
        is_procfs(tree)? && fstat(tree)?.st_ino == PROC_ROOT_INODE
    } else {
        let mut files = REPLACEABLE
            .iter()
            .filter_map(|name| safe_path::open_in_root(&proc, Path::new(name), OFlags::PATH).ok());
        files.any(|file| safe_path::is_same_file(target, file).unwrap_or(false))
    };
    if is_allowed {
        return Ok(());
    }
    Err(io::Error::other("a volume cannot be mounted on or inside /proc; choose another mountPath"))
}

fn is_procfs(file: &OwnedFd) -> io::Result<bool> {
    Ok(fstatfs(file)?.f_type == PROC_SUPER_MAGIC)
}

fn mount_id(file: &OwnedFd) -> io::Result<u64> {
    Ok(statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::MNT_ID)?.stx_mnt_id)
}
