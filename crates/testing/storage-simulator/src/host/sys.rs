//! Definitions that the linker prefers to libc's. Each has the contract of its namesake, on which its use of pointers
//! relies, and passes the calls of threads outside a run on to libc.

#![allow(unsafe_code)]

use std::ffi::{CStr, OsStr, c_char, c_int, c_long, c_uint, c_void};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::ptr::null_mut;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicPtr, AtomicU32, Ordering};
use std::time::Duration;

use libc::{clockid_t, off64_t, pthread_t, size_t, ssize_t, timespec};
use parking_lot::MutexGuard;

use super::threads::{Thread, Wait};
use super::{CURRENT, Disks, Host, next_random};

/// The monotonic time at the start of a run.
const UPTIME: Duration = Duration::from_secs(1_000_000);

/// Calls libc's definition of a function.
macro_rules! libc_call {
    ($name:ident($($argument:ident: $type:ty),* $(,)?) -> $result:ty) => {{
        static ADDRESS: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
        if ADDRESS.load(Ordering::Relaxed).is_null() {
            let name = concat!(stringify!($name), "\0").as_ptr().cast();
            // SAFETY: the name ends with a zero.
            ADDRESS.store(unsafe { libc::dlsym(libc::RTLD_NEXT, name) }, Ordering::Relaxed);
        }
        type Function = unsafe extern "C" fn($($type),*) -> $result;
        // SAFETY: glibc has the function with this signature, and the arguments are those of its caller.
        unsafe { std::mem::transmute::<*mut c_void, Function>(ADDRESS.load(Ordering::Relaxed))($($argument),*) }
    }};
}

fn fail<T: From<i8>>(errno: c_int) -> T {
    // SAFETY: each thread has its own errno.
    unsafe { *libc::__errno_location() = errno };
    T::from(-1)
}

fn to_duration(time: &timespec) -> Duration {
    Duration::new(time.tv_sec.cast_unsigned(), time.tv_nsec.try_into().unwrap_or(0))
}

/// Both supported architectures pass variadic integers like fixed ones.
fn real_syscall(number: c_long, [a, b, c, d, e, f]: [usize; 6]) -> c_long {
    libc_call!(syscall(number: c_long, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize) -> c_long)
}

fn real_futex(futex: &AtomicU32, operation: c_int, value: usize) {
    let operation = (operation | libc::FUTEX_PRIVATE_FLAG).cast_unsigned() as usize;
    real_syscall(libc::SYS_futex, [futex.as_ptr().addr(), operation, value, 0, 0, 0]);
}

pub(super) fn wait_while_zero(futex: &AtomicU32) {
    real_futex(futex, libc::FUTEX_WAIT, 0);
}

pub(super) fn wake_one(futex: &AtomicU32) {
    real_futex(futex, libc::FUTEX_WAKE, 1);
}

/// The locks and channels of Rust's standard library and of tokio block in this function.
#[unsafe(no_mangle)]
unsafe extern "C" fn syscall(
    number: c_long,
    a: usize,
    b: usize,
    c: usize,
    d: usize,
    e: usize,
    f: usize,
) -> c_long {
    let operation = b as c_int & !libc::FUTEX_PRIVATE_FLAG;
    match (CURRENT.get(), number, operation) {
        // SAFETY: the arguments are those of the system call.
        (Some(_), libc::SYS_getrandom, _) => unsafe { getrandom(a as *mut c_void, b, 0) as c_long },
        (Some((host, _)), libc::SYS_futex, libc::FUTEX_WAKE) => {
            host.wake(Wait::Futex(a), c as u32 as usize) as c_long
        }
        (Some((host, thread)), libc::SYS_futex, libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET) => {
            // SAFETY: a wait has the address of an atomic word, and optionally that of a time.
            let (futex, time) =
                unsafe { (AtomicU32::from_ptr(a as *mut u32), (d as *const timespec).as_ref()) };
            if futex.load(Ordering::SeqCst) != c as u32 {
                return fail(libc::EAGAIN);
            }
            let deadline = time.map(to_duration).map(|time| match operation {
                libc::FUTEX_WAIT => host.elapsed().saturating_add(time),
                _ => time.saturating_sub(UPTIME),
            });
            if host.block(thread, Wait::Futex(a), deadline) { 0 } else { fail(libc::ETIMEDOUT) }
        }
        _ => real_syscall(number, [a, b, c, d, e, f]),
    }
}

type StartRoutine = unsafe extern "C" fn(*mut c_void) -> *mut c_void;

struct Start {
    host: &'static Host,
    thread: &'static Thread,
    routine: StartRoutine,
    argument: *mut c_void,
}

/// Its destructor ends a thread's turn, after the destructors of its thread-local variables have run.
static EXIT_KEY: LazyLock<libc::pthread_key_t> = LazyLock::new(|| {
    extern "C" fn exit(_: *mut c_void) {
        if let Some((host, thread)) = CURRENT.take() {
            host.exit(thread);
        }
    }
    let mut key = 0;
    // SAFETY: `key` is valid for a write.
    unsafe { libc::pthread_key_create(&raw mut key, Some(exit)) };
    key
});

unsafe extern "C" fn start(start: *mut c_void) -> *mut c_void {
    // SAFETY: `pthread_create` has passed the box to this thread.
    let Start { host, thread, routine, argument } = *unsafe { Box::from_raw(start.cast()) };
    // The allocator seeds itself at a thread's first allocation, which must not use up the run's random numbers.
    drop(std::hint::black_box(Box::new(0_u8)));
    thread.wait_for_turn();
    CURRENT.set(Some((host, thread)));
    // SAFETY: the key is valid, and its destructor ignores the value. The routine gets the argument meant for it.
    unsafe {
        libc::pthread_setspecific(*EXIT_KEY, std::ptr::dangling());
        routine(argument)
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_create(
    handle: *mut pthread_t,
    attributes: *const c_void,
    mut routine: StartRoutine,
    mut argument: *mut c_void,
) -> c_int {
    let added = CURRENT.get().map(|(host, _)| (host, host.add_thread()));
    if let Some((host, thread)) = added {
        argument = Box::into_raw(Box::new(Start { host, thread, routine, argument })).cast();
        routine = start;
    }
    let result = libc_call!(
        pthread_create(
            handle: *mut pthread_t,
            attributes: *const c_void,
            routine: StartRoutine,
            argument: *mut c_void,
        ) -> c_int
    );
    if let Some((_, thread)) = added {
        assert_eq!(result, 0, "cannot create a thread");
        // SAFETY: libc has written the handle.
        thread.handle.store(unsafe { *handle }, Ordering::SeqCst);
    }
    result
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_join(handle: pthread_t, result: *mut *mut c_void) -> c_int {
    if let Some((host, thread)) = CURRENT.get().filter(|(host, _)| host.is_running(handle)) {
        host.block(thread, Wait::Exit(handle), None);
    }
    libc_call!(pthread_join(handle: pthread_t, result: *mut *mut c_void) -> c_int)
}

/// A run has one CPU, so that it starts the same threads on every machine.
#[unsafe(no_mangle)]
unsafe extern "C" fn sched_getaffinity(process: c_int, size: size_t, set: *mut u8) -> c_int {
    if CURRENT.get().is_none() || size == 0 {
        return libc_call!(sched_getaffinity(process: c_int, size: size_t, set: *mut u8) -> c_int);
    }
    // SAFETY: the set has `size` bytes.
    let set = unsafe { std::slice::from_raw_parts_mut(set, size) };
    set.fill(0);
    set[0] = 1;
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let now = match (CURRENT.get(), clock) {
        (Some((host, _)), libc::CLOCK_REALTIME) => host.read_wall_clock(),
        (Some((host, _)), libc::CLOCK_MONOTONIC) => UPTIME + host.elapsed(),
        _ => return libc_call!(clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int),
    };
    // SAFETY: `time` is valid for a write.
    unsafe {
        time.write(timespec { tv_sec: now.as_secs().cast_signed(), tv_nsec: now.subsec_nanos().into() });
    }
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn nanosleep(time: *const timespec, rest: *mut timespec) -> c_int {
    match CURRENT.get() {
        // SAFETY: the arguments have the same meaning there.
        Some(_) => unsafe { clock_nanosleep(libc::CLOCK_MONOTONIC, 0, time, rest) },
        None => libc_call!(nanosleep(time: *const timespec, rest: *mut timespec) -> c_int),
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_nanosleep(
    clock: clockid_t,
    flags: c_int,
    time: *const timespec,
    rest: *mut timespec,
) -> c_int {
    let Some((host, thread)) = CURRENT.get().filter(|_| flags == 0) else {
        return libc_call!(
            clock_nanosleep(
                clock: clockid_t,
                flags: c_int,
                time: *const timespec,
                rest: *mut timespec,
            ) -> c_int
        );
    };
    // SAFETY: `time` is valid for a read.
    host.block(thread, Wait::Deadline, Some(host.elapsed() + to_duration(unsafe { &*time })));
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    let Some((_, thread)) = CURRENT.get().filter(|_| length > 0) else {
        return libc_call!(getrandom(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t);
    };
    for index in 0..length {
        // SAFETY: the buffer has `length` bytes.
        unsafe { buffer.cast::<u8>().add(index).write(next_random(&thread.random) as u8) };
    }
    length.cast_signed()
}

/// The holder of a lock may be waiting for its turn, so a thread must not block in the kernel.
#[unsafe(no_mangle)]
unsafe extern "C" fn flock(fd: c_int, operation: c_int) -> c_int {
    let simulated = CURRENT.get().filter(|_| operation & libc::LOCK_NB == 0);
    let operation = if simulated.is_some() { operation | libc::LOCK_NB } else { operation };
    loop {
        let result = libc_call!(flock(fd: c_int, operation: c_int) -> c_int);
        let is_locked =
            result != 0 && std::io::Error::last_os_error().raw_os_error() == Some(libc::EWOULDBLOCK);
        let Some((host, thread)) = simulated.filter(|_| is_locked) else { return result };
        host.block(thread, Wait::Deadline, Some(host.elapsed() + Duration::from_millis(1)));
    }
}

/// A tokio runtime with I/O parks in this function. A run has no sockets, so only a write to an eventfd wakes it.
#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_wait(fd: c_int, events: *mut c_void, count: c_int, timeout: c_int) -> c_int {
    let poll = |timeout| {
        libc_call!(epoll_wait(fd: c_int, events: *mut c_void, count: c_int, timeout: c_int) -> c_int)
    };
    let Some((host, thread)) = CURRENT.get().filter(|_| timeout != 0) else { return poll(timeout) };
    let deadline = timeout.try_into().ok().map(|millis| host.elapsed() + Duration::from_millis(millis));
    loop {
        let ready = poll(0);
        if ready != 0 || !host.block(thread, Wait::Event, deadline) {
            return ready;
        }
    }
}

/// Returns the disks, unless the simulator is changing them.
fn disks() -> Option<MutexGuard<'static, Disks>> {
    CURRENT.get()?.0.disks.try_lock()
}

fn fd_path(fd: c_int) -> String {
    format!("/proc/self/fd/{fd}")
}

fn inode(fd: c_int) -> u64 {
    std::fs::metadata(fd_path(fd)).map_or(0, |file| file.ino())
}

fn is_full(fd: c_int) -> bool {
    disks().is_some_and(|disks| disks.rejects_writes_to(|| std::fs::read_link(fd_path(fd)).ok()))
}

/// # Safety
///
/// The path must end with a zero, and outlive the result.
unsafe fn to_path<'a>(path: *const c_char) -> &'a Path {
    // SAFETY: the caller guarantees both.
    Path::new(OsStr::from_bytes(unsafe { CStr::from_ptr(path) }.to_bytes()))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn open64(path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
    // SAFETY: the path ends with a zero.
    let file = unsafe { to_path(path) };
    if let Some(clocks) = CURRENT.get().and_then(|(host, _)| host.clocks.try_lock()) {
        clocks.on_open(file);
    }
    let is_read = flags & libc::O_ACCMODE == libc::O_RDONLY;
    if !is_read && disks().is_some_and(|disks| disks.is_read_only(file)) {
        return fail(libc::EROFS);
    }
    let result = libc_call!(open64(path: *const c_char, flags: c_int, mode: c_uint) -> c_int);
    if is_read && result >= 0 && disks().is_some_and(|disks| disks.is_unreadable_record(file)) {
        // SAFETY: nothing else has the new descriptor.
        unsafe { libc::close(result) };
        return fail(libc::EIO);
    }
    result
}

#[unsafe(no_mangle)]
unsafe extern "C" fn readlink(path: *const c_char, buffer: *mut c_char, size: size_t) -> ssize_t {
    let result = libc_call!(readlink(path: *const c_char, buffer: *mut c_char, size: size_t) -> ssize_t);
    // SAFETY: the path ends with a zero.
    if result >= 0 && disks().is_some_and(|disks| disks.is_unreadable_record(unsafe { to_path(path) })) {
        return fail(libc::EIO);
    }
    result
}

#[unsafe(no_mangle)]
unsafe extern "C" fn rename(from: *const c_char, to: *const c_char) -> c_int {
    // SAFETY: the path ends with a zero.
    if disks().is_some_and(|disks| disks.is_read_only(unsafe { to_path(to) })) {
        return fail(libc::EROFS);
    }
    libc_call!(rename(from: *const c_char, to: *const c_char) -> c_int)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pread64(fd: c_int, buffer: *mut c_void, length: size_t, offset: off64_t) -> ssize_t {
    let bytes = offset.cast_unsigned()..offset.cast_unsigned() + length as u64;
    if disks().is_some_and(|disks| !disks.unreadable.is_empty() && disks.is_unreadable(inode(fd), &bytes)) {
        return fail(libc::EIO);
    }
    libc_call!(pread64(fd: c_int, buffer: *mut c_void, length: size_t, offset: off64_t) -> ssize_t)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pwrite64(fd: c_int, buffer: *const c_void, length: size_t, offset: off64_t) -> ssize_t {
    if is_full(fd) {
        return fail(libc::ENOSPC);
    }
    if let Some(mut disks) = disks().filter(|disks| !disks.unreadable.is_empty()) {
        disks.on_written(inode(fd), &(offset.cast_unsigned()..offset.cast_unsigned() + length as u64));
    }
    libc_call!(pwrite64(fd: c_int, buffer: *const c_void, length: size_t, offset: off64_t) -> ssize_t)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn write(fd: c_int, buffer: *const c_void, length: size_t) -> ssize_t {
    if is_full(fd) {
        return fail(libc::ENOSPC);
    }
    if let Some((host, _)) = CURRENT.get().filter(|_| length == size_of::<libc::eventfd_t>()) {
        host.wake(Wait::Event, usize::MAX);
    }
    libc_call!(write(fd: c_int, buffer: *const c_void, length: size_t) -> ssize_t)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn statvfs(path: *const c_char, stat: *mut libc::statvfs) -> c_int {
    let result = libc_call!(statvfs(path: *const c_char, stat: *mut libc::statvfs) -> c_int);
    // SAFETY: the path ends with a zero.
    let path = unsafe { to_path(path) };
    if let Some((total, available)) =
        disks().and_then(|disks| disks.reported_space(path)).filter(|_| result == 0)
    {
        // SAFETY: libc has initialized the structure.
        let stat = unsafe { &mut *stat };
        stat.f_blocks = total / stat.f_frsize;
        stat.f_bavail = available / stat.f_frsize;
    }
    result
}
