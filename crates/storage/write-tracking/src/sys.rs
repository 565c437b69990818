//! The ioctls that `rustix` lacks, and memory that is shared with a BPF program.

#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::atomic::AtomicU64;

use rustix::ioctl::{Updater, ioctl};
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

const BATCH: usize = 256;

/// `struct fiemap_extent`.
#[derive(Clone, Copy, Default)]
#[repr(C)]
pub(crate) struct RawExtent {
    pub(crate) logical: u64,
    pub(crate) physical: u64,
    pub(crate) length: u64,
    reserved: [u64; 2],
    pub(crate) flags: u32,
    padding: [u32; 3],
}

/// `struct fiemap`.
#[repr(C)]
struct Fiemap {
    start: u64,
    length: u64,
    flags: u32,
    mapped: u32,
    capacity: u32,
    reserved: u32,
    extents: [RawExtent; BATCH],
}

/// Returns the first extents of a range (`FS_IOC_FIEMAP`), and whether there may be more.
///
/// The request for offset zero writes all dirty pages and waits for them (`FIEMAP_FLAG_SYNC`). Unlike `fsync`, that
/// commits no journal, flushes no disk cache, and does not consume a write error that the application has yet to see.
pub(crate) fn fiemap(file: &File, start: u64, length: u64) -> io::Result<(Vec<RawExtent>, bool)> {
    let extents = [RawExtent::default(); BATCH];
    let mut map = Fiemap {
        start,
        length,
        flags: (start == 0).into(),
        mapped: 0,
        capacity: BATCH as u32,
        reserved: 0,
        extents,
    };
    // SAFETY: `map` has the kernel's layout, and space for `capacity` extents.
    unsafe { ioctl(file, Updater::<0xC020_660B, _>::new(&mut map)) }?;
    Ok((map.extents[..map.mapped as usize].to_vec(), map.mapped as usize == BATCH))
}

/// Returns the number that distinguishes the files that have had one inode number (`FS_IOC_GETVERSION`).
pub(crate) fn generation(file: &File) -> io::Result<u64> {
    let mut generation = 0u64;
    // SAFETY: the kernel writes at most a `long`.
    unsafe { ioctl(file, Updater::<0x8008_7601, _>::new(&mut generation)) }?;
    Ok(generation)
}

/// Returns whether the data is on the realtime device of XFS (`FS_IOC_FSGETXATTR`).
pub(crate) fn is_realtime(file: &File) -> io::Result<bool> {
    let mut attributes = [0u32; 7];
    // SAFETY: `attributes` has the size of `struct fsxattr`.
    unsafe { ioctl(file, Updater::<0x801C_581F, _>::new(&mut attributes)) }?;
    Ok(attributes[0] & 1 != 0)
}

pub(crate) fn page_size() -> u64 {
    // SAFETY: no pointer is passed.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) }.cast_unsigned()
}

/// A mapped BPF array.
#[derive(Debug)]
pub(crate) struct SharedWords(*mut AtomicU64, usize);

// SAFETY: the mapping belongs to no thread, and is accessed only atomically.
unsafe impl Send for SharedWords {}

impl SharedWords {
    /// The kernel rejects a `count` beyond the array's pages.
    pub(crate) fn map(array: BorrowedFd<'_>, count: usize) -> io::Result<Self> {
        let access = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: the kernel chooses an unused address.
        let address = unsafe { mmap(std::ptr::null_mut(), count * 8, access, MapFlags::SHARED, array, 0) }?;
        Ok(Self(address.cast(), count))
    }

    pub(crate) fn words(&self) -> &[AtomicU64] {
        // SAFETY: the mapping is aligned, lives as long as `self`, and the BPF program accesses it only atomically.
        unsafe { std::slice::from_raw_parts(self.0, self.1) }
    }
}

impl Drop for SharedWords {
    fn drop(&mut self) {
        // SAFETY: this is the range that `map` has mapped, and no slice of it outlives `self`.
        let _ = unsafe { munmap(self.0.cast(), self.1 * 8) };
    }
}
