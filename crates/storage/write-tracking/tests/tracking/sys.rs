//! The ways to change a file that the standard library lacks.
//!
//! Safety: structures are written as 64-bit words, for little-endian CPUs. Buffers outlive the kernel's use of them,
//! and mappings are accessed within their bounds.

#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::fs::OpenOptionsExt;
use std::ptr::null_mut;

use libc::syscall;
use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

#[track_caller]
fn check(result: i64) -> i64 {
    assert!(result >= 0, "{}", io::Error::last_os_error());
    result
}

fn descriptor(file: &File) -> u64 {
    file.as_raw_fd().cast_unsigned().into()
}

fn direct(file: &File) -> File {
    File::options()
        .write(true)
        .custom_flags(libc::O_DIRECT)
        .open(format!("/proc/self/fd/{}", descriptor(file)))
        .unwrap()
}

/// Returns a buffer, and an aligned address in it.
fn aligned(length: u64, byte: u8) -> (Vec<u8>, u64) {
    let buffer = vec![byte; length as usize + 4096];
    let address = buffer.as_ptr().expose_provenance().next_multiple_of(4096);
    (buffer, address as u64)
}

pub(crate) struct Mapping(*mut u8, usize);

impl Mapping {
    pub(crate) fn new(file: &File, offset: u64, length: u64) -> Self {
        let access = ProtFlags::READ | ProtFlags::WRITE;
        Self(
            // SAFETY: The kernel chooses an address that is not in use.
            unsafe { mmap(null_mut(), length as usize, access, MapFlags::SHARED, file, offset) }
                .unwrap()
                .cast(),
            length as usize,
        )
    }

    pub(crate) fn write(&self, offset: u64, bytes: &[u8]) {
        assert!(offset as usize + bytes.len() <= self.1);
        // SAFETY: The range is within the mapping.
        unsafe { self.0.add(offset as usize).copy_from(bytes.as_ptr(), bytes.len()) };
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: No reference into the mapping exists.
        unsafe { munmap(self.0.cast(), self.1) }.unwrap();
    }
}

/// Direct writes through Linux AIO.
pub(crate) struct Aio {
    context: u64,
    in_flight: Vec<Vec<u8>>,
}

impl Aio {
    pub(crate) fn new() -> Self {
        let mut context = 0_u64;
        // SAFETY: The kernel writes one `u64`.
        check(unsafe { syscall(libc::SYS_io_setup, 64_u64, &raw mut context) });
        Self { context, in_flight: Vec::new() }
    }

    pub(crate) fn submit(&mut self, file: &File, offset: u64, length: u64, byte: u8) {
        let file = direct(file);
        let (buffer, address) = aligned(length, byte);
        let mut request = [0, 0, 1 | descriptor(&file) << 32, address, length, offset, 0, 0];
        // SAFETY: The buffer stays in `in_flight` until the write is complete.
        check(unsafe { syscall(libc::SYS_io_submit, self.context, 1_u64, [&raw mut request].as_ptr()) });
        self.in_flight.push(buffer);
    }

    pub(crate) fn wait(&mut self) {
        let mut left = self.in_flight.len();
        while left > 0 {
            let mut event = [0_i64; 4];
            // SAFETY: The kernel writes one event of this size.
            if unsafe { syscall(libc::SYS_io_getevents, self.context, 1_u64, 1_u64, &raw mut event, 0_u64) }
                == 1
            {
                assert!(event[2] > 0, "{event:?}");
                left -= 1;
            }
        }
        self.in_flight.clear();
    }
}

impl Drop for Aio {
    fn drop(&mut self) {
        // SAFETY: It takes no pointer, and waits for the writes.
        unsafe { syscall(libc::SYS_io_destroy, self.context) };
    }
}

/// Writes directly through io_uring, and waits.
pub(crate) fn write_with_ring(file: &File, offset: u64, length: u64, byte: u8) {
    const IORING_OP_WRITE: u64 = 23;
    const IORING_OFF_SQES: u64 = 0x1000_0000;
    let file = direct(file);
    let (_buffer, address) = aligned(length, byte);
    let mut parameters = [0_u32; 30];
    // SAFETY: The parameters have the size of `io_uring_params`, and the descriptor is new.
    let ring = unsafe {
        File::from_raw_fd(check(syscall(libc::SYS_io_uring_setup, 1_u64, &raw mut parameters)) as i32)
    };
    let request = [IORING_OP_WRITE | descriptor(&file) << 32, offset, address, length];
    Mapping::new(&ring, IORING_OFF_SQES, 64).write(0, request.map(u64::to_le_bytes).as_flattened());
    let queues = Mapping::new(&ring, 0, 4096);
    let tail = parameters[11];
    let completion = parameters[25];
    queues.write(tail.into(), &[1]);
    // SAFETY: The first completion is aligned, and within the mapped page.
    let result = || unsafe { queues.0.add(completion as usize + 8).cast::<i32>().read_volatile() };
    let mut pending = 1_u64;
    while result() == 0 {
        // SAFETY: The buffer outlives the loop.
        unsafe {
            syscall(
                libc::SYS_io_uring_enter,
                descriptor(&ring),
                std::mem::take(&mut pending),
                1_u64,
                1_u64,
                0_u64,
                0_u64,
            )
        };
    }
    assert_eq!(result(), length as i32);
}

/// Calls `FICLONERANGE`.
pub(crate) fn reflink(from: &File, from_offset: u64, to: &File, offset: u64, length: u64) {
    let request = [descriptor(from), from_offset, length, offset];
    // SAFETY: The request has the layout of `file_clone_range`.
    check(unsafe { libc::ioctl(to.as_raw_fd(), libc::FICLONERANGE, &raw const request) }.into());
}

/// Moves blocks as e4defrag does (`EXT4_IOC_MOVE_EXT`), and returns their number. Holes and busy pages end the move.
pub(crate) fn defragment(file: &File, donor: &File, first: u64, count: u64) -> u64 {
    let mut request = [descriptor(donor) << 32, first, first, count, 0];
    // SAFETY: The request has the layout of `move_extent`.
    unsafe { libc::ioctl(file.as_raw_fd(), 0xC028_660F_u32 as _, &raw mut request) };
    request[4]
}
