//! The system calls that `rustix` lacks.
//!
//! Structures are written as 64-bit words, for little-endian CPUs.

#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

use rustix::ioctl::opcode;

/// Returns a number from the kernel's generator, or zero if that is not initialized yet.
pub(crate) fn random() -> u64 {
    let mut number = 0_u64;
    // SAFETY: the kernel writes at most the size of `number`.
    unsafe { libc::getrandom((&raw mut number).cast(), size_of::<u64>(), libc::GRND_NONBLOCK) };
    number
}

/// Starts to write the file's dirty pages to disk. A later sync reports any error.
pub fn start_writeback(file: &File) {
    // SAFETY: the descriptor is open, and no pointer is passed.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

fn check(result: impl Into<i64>) -> io::Result<()> {
    if result.into() < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

pub(crate) fn page_size() -> u64 {
    // SAFETY: no pointer is passed.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4096)
}

/// Returns a byte for each page of a part of a file, whose lowest bit is set if the page is cached.
pub(crate) fn cached_pages(file: &File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let offset = offset.try_into().map_err(io::Error::other)?;
    let mut pages = vec![0; length.div_ceil(page_size() as usize)];
    // SAFETY: the kernel chooses the address, and the mapping is never accessed.
    let address = unsafe {
        libc::mmap(std::ptr::null_mut(), length, libc::PROT_READ, libc::MAP_SHARED, file.as_raw_fd(), offset)
    };
    if address == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: `pages` has a byte for each page of the mapping.
    let result = check(unsafe { libc::mincore(address, length, pages.as_mut_ptr()) });
    // SAFETY: this is the mapping from above, to which nothing else refers.
    unsafe { libc::munmap(address, length) };
    result.map(|()| pages)
}

/// `IOPRIO_WHO_PROCESS`. With the ID zero, it selects the calling thread.
const IOPRIO_THREAD: libc::c_long = 1;

/// Returns the I/O priority of the calling thread.
pub(crate) fn io_priority() -> io::Result<libc::c_long> {
    // SAFETY: no pointer is passed.
    let priority = unsafe { libc::syscall(libc::SYS_ioprio_get, IOPRIO_THREAD, 0_i64) };
    check(priority).map(|()| priority)
}

/// Sets the I/O priority of the calling thread.
pub(crate) fn set_io_priority(priority: libc::c_long) -> io::Result<()> {
    // SAFETY: no pointer is passed.
    check(unsafe { libc::syscall(libc::SYS_ioprio_set, IOPRIO_THREAD, 0_i64, priority) })
}

pub(crate) fn descriptor(file: &File) -> u64 {
    file.as_raw_fd().cast_unsigned().into()
}

/// Takes a lease on a file, and releases it at once.
fn probe_lease(file: &File, kind: i32) -> io::Result<()> {
    const F_SETSIG: i32 = 10;
    // SAFETY: the descriptor is open, and both commands take an integer.
    let set = |command, value: i32| check(unsafe { libc::fcntl(file.as_raw_fd(), command, value) });
    // A broken lease raises a signal. SIGURG is ignored by default, whereas SIGIO terminates the process.
    set(F_SETSIG, libc::SIGURG)?;
    set(libc::F_SETLEASE, kind)?;
    set(libc::F_SETLEASE, libc::F_UNLCK)
}

/// Returns false only if no process has the file open for writing, which is the condition for a read lease.
pub(crate) fn may_have_writers(file: &File) -> bool {
    probe_lease(file, libc::F_RDLCK).is_err()
}

/// Returns whether a regular file is open or mapped other than through `file`, which rules out a write lease.
///
/// # Errors
///
/// Fails if the kernel grants no leases on the file.
pub fn is_open_elsewhere(file: &File) -> io::Result<bool> {
    match probe_lease(file, libc::F_WRLCK) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
        probed => probed.map(|()| false),
    }
}

/// Calls `EXT4_IOC_MOVE_EXT` for a block that no file can have.
pub(crate) fn move_invalid_extent(file: &File, donor: &File) -> io::Result<()> {
    let mut request: [u64; 5] = [descriptor(donor) << 32, u32::MAX.into(), u32::MAX.into(), 1, 0];
    // SAFETY: `request` has the layout of `struct move_extent`.
    check(unsafe {
        libc::ioctl(file.as_raw_fd(), opcode::read_write::<[u64; 5]>(b'f', 15) as _, &raw mut request)
    })
}

/// Calls `FIDEDUPERANGE` for the start of two files, and returns whether the kernel found a difference.
pub(crate) fn deduplicate(source: &File, target: &File, length: u64) -> io::Result<bool> {
    let mut request: [u64; 7] = [0, length, 1, descriptor(target), 0, 0, 0];
    // SAFETY: `request` has the layout of `struct file_dedupe_range` with the one target that it declares.
    check(unsafe {
        libc::ioctl(source.as_raw_fd(), opcode::read_write::<[u64; 3]>(0x94, 54) as _, &raw mut request)
    })?;
    match request[6] as i32 {
        status @ ..0 => Err(io::Error::from_raw_os_error(-status)),
        status => Ok(status == 1),
    }
}

/// Submits an asynchronous write of `length` bytes of ones to the start of a file, and calls `meanwhile`.
pub(crate) fn during_write<T>(file: &File, length: usize, meanwhile: impl FnOnce() -> T) -> io::Result<T> {
    const ALIGNMENT: usize = 4096;
    const IOCB_CMD_PWRITE: u64 = 1;
    struct Context(u64);
    impl Drop for Context {
        /// Waits for the write, before its buffer is freed.
        fn drop(&mut self) {
            // SAFETY: the kernel validates the context, and no pointer is passed.
            unsafe { libc::syscall(libc::SYS_io_destroy, self.0) };
        }
    }
    let buffer = vec![1_u8; length + ALIGNMENT];
    let address = buffer.as_ptr().expose_provenance().next_multiple_of(ALIGNMENT) as u64;
    let mut request: [u64; 8] =
        [0, 0, IOCB_CMD_PWRITE | descriptor(file) << 32, address, length as u64, 0, 0, 0];
    let mut context = Context(0);
    let requests = [&raw mut request];
    // SAFETY: the kernel writes one `aio_context_t`, which has 64 bits.
    check(unsafe { libc::syscall(libc::SYS_io_setup, 1_u64, &raw mut context.0) })?;
    // SAFETY: `request` has the layout of `struct iocb`. It and its buffer outlive `context`, which awaits the write.
    check(unsafe { libc::syscall(libc::SYS_io_submit, context.0, 1_u64, &raw const requests) })?;
    Ok(meanwhile())
}

/// A request whose argument is at most [`IOCTL_BYTES`] long, and contains no pointers.
#[derive(Clone, Copy)]
pub(crate) enum BtrfsRequest {
    CreateSnapshot,
    DestroySnapshot,
    SearchTree,
    LookUpInode,
    FileSystemInfo,
}

pub(crate) const IOCTL_BYTES: usize = 4096;

/// Sends `words` followed by `name` and zeros, and returns the argument as the kernel left it.
pub(crate) fn btrfs(file: &File, request: BtrfsRequest, words: &[u64], name: &[u8]) -> io::Result<Vec<u8>> {
    let opcode = match request {
        BtrfsRequest::CreateSnapshot => opcode::write::<[u8; IOCTL_BYTES]>(0x94, 1),
        BtrfsRequest::DestroySnapshot => opcode::write::<[u8; IOCTL_BYTES]>(0x94, 15),
        BtrfsRequest::SearchTree => opcode::read_write::<[u8; IOCTL_BYTES]>(0x94, 17),
        BtrfsRequest::LookUpInode => opcode::read_write::<[u8; IOCTL_BYTES]>(0x94, 18),
        BtrfsRequest::FileSystemInfo => opcode::read::<[u8; 1024]>(0x94, 31),
    };
    let mut argument = vec![0; IOCTL_BYTES];
    let input = words.iter().flat_map(|word| word.to_le_bytes()).chain(name.iter().copied());
    argument.iter_mut().zip(input).for_each(|(to, byte)| *to = byte);
    // SAFETY: `argument` is at least as long as the structure of each request, and none of those contains a pointer.
    check(unsafe { libc::ioctl(file.as_raw_fd(), opcode as _, argument.as_mut_ptr()) })?;
    Ok(argument)
}

/// Calls `FS_IOC_FIEMAP` with `FIEMAP_FLAG_SYNC`, and requests no extents.
pub(crate) fn sync_extents(file: &File) -> io::Result<()> {
    let mut request: [u64; 4] = [0, 1, 1, 0];
    // SAFETY: `request` has the layout of `struct fiemap`, and declares space for no extent.
    check(unsafe {
        libc::ioctl(file.as_raw_fd(), opcode::read_write::<[u64; 4]>(b'f', 11) as _, &raw mut request)
    })
}
