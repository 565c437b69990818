//! Waits for asynchronous direct writes, which outlive both a freeze of their process and an `fsync`.
//!
//! Linux has no call for this. Each file system has a request that locks the inode, calls `inode_dio_wait`, and is then
//! rejected without changing the content or the version: see `ext4_move_extents` and `generic_remap_file_range_prep`.

#[cfg(test)]
mod tests;

use std::fs::{self, File, Metadata};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};
use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use rustix::fs::{
    CWD, IFlags, Mode, OFlags, ResolveFlags, SeekFrom, fcntl_setfl, fstatvfs, ioctl_getflags, ioctl_setflags,
    major, minor, open, openat, openat2, seek,
};

use crate::beneath::fd_path;
use crate::version::{BTRFS, EXT4, XFS, file_system};
use crate::{OpenFile, sys};

const SELF_TEST_BYTES: usize = 1 << 20;
const SELF_TEST_ATTEMPTS: usize = 3;
const DEVICE_TIMEOUT: Duration = Duration::from_secs(30);
const DEVICE_POLL_INTERVAL: Duration = Duration::from_micros(500);
/// A device that completes this many writes without becoming idle has running writers.
const MAX_QUEUED_WRITES: u64 = 2048;

impl OpenFile {
    /// Calls [`wait_for_direct_writes`].
    pub fn wait_for_direct_writes(&self) -> io::Result<()> {
        wait_for_direct_writes(&self.file)
    }
}

/// Waits until the direct writes that were submitted to a file or block device have completed. It flushes nothing.
///
/// # Errors
///
/// Fails if writes may still be in flight: the file is open for writing and its file system cannot wait (XFS without
/// reflinks, ext4 with `bigalloc`, any other but btrfs), the self-test failed, or a device is never idle.
pub fn wait_for_direct_writes(file: &File) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.file_type().is_block_device() {
        return wait_for_device(metadata.rdev());
    }
    match file_system(file) {
        // A write to an empty file changes the size when it completes.
        _ if metadata.len() == 0 || !sys::may_have_writers(file) => Ok(()),
        EXT4 => {
            // A file system that forbids the request fails here, before the cost of a self-test or a scratch file.
            move_no_extent(file, None)?;
            static PASSED: OnceLock<bool> = OnceLock::new();
            if PASSED.get().is_none() {
                // Recent kernels reject `bigalloc` only with a donor. A failed self-test would repeat for every file.
                wait_on_ext4(file)?;
                let _ = PASSED.set(self_test(file, wait_on_ext4)?);
            }
            match PASSED.get() {
                Some(true) => wait_on_ext4(file),
                _ => Err(io::Error::other("this kernel does not wait for direct writes")),
            }
        }
        XFS | BTRFS => wait_by_comparing(file, &metadata),
        _ => Err(io::ErrorKind::Unsupported.into()),
    }
}

fn wait_on_ext4(file: &File) -> io::Result<()> {
    let donor = scratch_file(file)?;
    // Recent kernels reject an empty donor before they wait.
    donor.set_len(4096)?;
    move_no_extent(file, Some(&donor))
}

/// Without a donor, the kernel rejects the request before it waits.
fn move_no_extent(file: &File, donor: Option<&File>) -> io::Result<()> {
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let writable = File::from(open(fd_path(file), flags, Mode::empty())?);
    match sys::move_invalid_extent(&writable, donor.unwrap_or(&writable)) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        result => result,
    }
}

/// Offers a random block for deduplication. The kernel reports the difference only after it has waited.
fn wait_by_comparing(file: &File, metadata: &Metadata) -> io::Result<()> {
    let other = scratch_file(file)?;
    let length = metadata.len().min(fstatvfs(file)?.f_frsize);
    if file_system(file) == BTRFS {
        // Both files must have checksums, or neither.
        ioctl_setflags(&other, ioctl_getflags(file)? & IFlags::NOCOW)?;
    }
    other.write_all_at(&RandomState::new().hash_one(()).to_le_bytes(), 0)?;
    other.set_len(length)?;
    let differs = sys::deduplicate(file, &other, length)?;
    differs.then_some(()).ok_or_else(|| io::ErrorKind::Interrupted.into())
}

fn wait_for_device(device: u64) -> io::Result<()> {
    let field = |name: &str, index: usize| -> io::Result<u64> {
        let text = fs::read_to_string(format!("/sys/dev/block/{}:{}/{name}", major(device), minor(device)))?;
        text.split_whitespace().nth(index).unwrap_or_default().parse().map_err(io::Error::other)
    };
    let start = Instant::now();
    let completed = field("stat", 4)?;
    while field("inflight", 1)? > 0 {
        if start.elapsed() > DEVICE_TIMEOUT || field("stat", 4)? > completed + MAX_QUEUED_WRITES {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        std::thread::sleep(DEVICE_POLL_INTERVAL);
    }
    Ok(())
}

/// Returns whether `wait` outlasts a direct write to a hole, which remains a hole until the write completes.
fn self_test(neighbor: &File, wait: fn(&File) -> io::Result<()>) -> io::Result<bool> {
    for _ in 0..SELF_TEST_ATTEMPTS {
        let file = scratch_file(neighbor)?;
        file.set_len(SELF_TEST_BYTES as u64)?;
        fcntl_setfl(&file, OFlags::DIRECT)?;
        let is_written = || seek(&file, SeekFrom::Hole(0)) == Ok(SELF_TEST_BYTES as u64);
        let observe = || (is_written(), wait(&file).map(|()| is_written()));
        match sys::during_write(&file, SELF_TEST_BYTES, observe)? {
            (true, _) => {}
            (false, result) if is_written() => return result,
            _ => return Err(io::Error::other("the write of the self-test failed")),
        }
    }
    // The disk completes writes at once.
    Ok(true)
}

/// Creates a file without a name on the file system of `neighbor`. The topmost directory is outside a volume's quota.
pub(crate) fn scratch_file(neighbor: &File) -> io::Result<File> {
    let path = fs::read_link(fd_path(neighbor))?;
    let device = neighbor.metadata()?.dev();
    let create = |dir: &Path| {
        let dir = openat2(CWD, dir, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::NO_SYMLINKS);
        let dir = dir.ok().filter(|dir| rustix::fs::fstat(dir).is_ok_and(|stat| stat.st_dev == device))?;
        openat(dir, c".", OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR).ok()
    };
    let file = Vec::from_iter(path.ancestors()).into_iter().rev().find_map(create);
    file.map(File::from).ok_or_else(|| io::Error::other("cannot create a temporary file on its file system"))
}
