//! Gives the reads of scrubs the idle I/O priority, which the schedulers BFQ and mq-deadline respect.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::sys;

/// The position of the class in a priority.
const CLASS_SHIFT: u32 = 13;
/// `IOPRIO_CLASS_IDLE`.
const IDLE: libc::c_long = 3 << CLASS_SHIFT;
/// A read that takes longer than this has found no idle time on its disk.
const STARVED_READ: Duration = Duration::from_secs(2);
/// The time for which reads keep their usual priority after that.
const RELIEF_TIME: Duration = Duration::from_secs(60);

/// Runs reads at the idle priority, on this thread. No pod may be frozen for them.
///
/// A scrub is part of a copy. On a disk that is never idle, it would delay that copy without limit, and so increase
/// the writes that a failure loses. A starved read therefore suspends the idle priority for a while.
pub fn at_idle_priority<T>(read: impl FnOnce() -> T) -> T {
    static STARVED_AT: Mutex<Option<Instant>> = Mutex::new(None);
    run(&STARVED_AT, Instant::now, read)
}

fn run<T>(starved_at: &Mutex<Option<Instant>>, now: impl Fn() -> Instant, read: impl FnOnce() -> T) -> T {
    let started = now();
    if starved_at.lock().is_some_and(|time| started < time + RELIEF_TIME) {
        return read();
    }
    let _lowered = Lowered::new();
    let result = read();
    let ended = now();
    if ended > started + STARVED_READ {
        *starved_at.lock() = Some(ended);
    }
    result
}

/// Restores the priority even after a panic, because the thread may later copy for frozen pods.
struct Lowered {
    previous: libc::c_long,
}

impl Lowered {
    fn new() -> Option<Self> {
        let reported = sys::io_priority().ok()?;
        // Older kernels report a level for a thread without a class, but reject that value.
        let previous = if reported >> CLASS_SHIFT == 0 { 0 } else { reported };
        sys::set_io_priority(IDLE).ok()?;
        Some(Self { previous })
    }
}

impl Drop for Lowered {
    fn drop(&mut self) {
        // The thread has had this priority, so it may set it.
        let _ = sys::set_io_priority(self.previous);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn only_the_read_is_idle_and_not_after_one_has_starved() {
        let usual = 2 << CLASS_SHIFT | 5;
        sys::set_io_priority(usual).unwrap();
        let starved_at = Mutex::new(None);
        let clock = Cell::new(Instant::now());
        for (seconds, expected) in [(1, IDLE), (10, IDLE), (59, usual), (2, usual), (0, IDLE)] {
            let read = || {
                clock.set(clock.get() + Duration::from_secs(seconds));
                sys::io_priority().unwrap()
            };
            assert_eq!(run(&starved_at, || clock.get(), read), expected, "{seconds}");
            assert_eq!(sys::io_priority().unwrap(), usual);
        }
    }
}
