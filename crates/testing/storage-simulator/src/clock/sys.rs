//! Replaces libc's wall clock in this executable, so that volumes and repositories record simulated times.

#![allow(unsafe_code)]

use std::sync::atomic::{AtomicI64, Ordering};

/// The simulated time in microseconds since 1970, or 0 for the real time. Each reading advances it.
pub(super) static MICROSECONDS: AtomicI64 = AtomicI64::new(0);

/// The linker prefers this definition to libc's.
///
/// # Safety
///
/// `time` must be valid for a write, as for libc's function.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    if clock != libc::CLOCK_REALTIME || MICROSECONDS.load(Ordering::SeqCst) == 0 {
        // SAFETY: the system call writes only to `time`.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as libc::c_int;
    }
    let now = MICROSECONDS.fetch_add(1, Ordering::SeqCst);
    // SAFETY: the caller guarantees that `time` is valid.
    unsafe { time.write(libc::timespec { tv_sec: now / 1_000_000, tv_nsec: now % 1_000_000 * 1000 }) };
    0
}
