//! Replaces the host's threads, clocks and random numbers for the code of a run, and injects faults of its disks.
//!
//! [`sys`] defines functions of libc in this executable. For the threads of a run they call the [`Host`], and for all
//! others libc. Only one thread of a run executes at a time, until it blocks, and the seed chooses the next.

mod clocks;
mod disks;
mod sys;
mod threads;

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

pub(crate) use clocks::{set_clock_error, time_on};
pub(crate) use disks::{Disks, Space};
use threads::{Thread, Threads, Wait};

/// The start of every run since 1970: 2100-01-01, which is later than any real time of a file.
const EPOCH: Duration = Duration::from_secs(4_102_444_800);

thread_local! {
    /// Set in the threads of a run.
    static CURRENT: Cell<Option<(&'static Host, &'static Thread)>> = const { Cell::new(None) };
}

/// The state of one run.
pub(crate) struct Host {
    seed: u64,
    /// The nanoseconds since the start.
    elapsed: AtomicU64,
    /// The same for the wall clock, which each reading advances by a microsecond.
    wall_elapsed: AtomicU64,
    /// The sum of the wall clock's steps, in nanoseconds.
    wall_steps: AtomicU64,
    clocks: Mutex<clocks::Clocks>,
    threads: Mutex<Threads>,
    disks: Mutex<Disks>,
}

/// Runs `main` in the first thread of a new host.
pub(crate) fn run<T: Send>(seed: u64, main: impl FnOnce() -> T + Send) -> T {
    // Threads that are still blocked at the end keep referring to it.
    let host: &'static Host = Box::leak(Box::new(Host {
        seed,
        elapsed: AtomicU64::new(0),
        wall_elapsed: AtomicU64::new(0),
        wall_steps: AtomicU64::new(0),
        threads: Mutex::new(Threads::new(seed)),
        clocks: Mutex::default(),
        disks: Mutex::default(),
    }));
    let first = || {
        CURRENT.set(Some((host, host.add_thread())));
        clocks::use_true_time();
        let result = main();
        run_other_threads();
        CURRENT.set(None);
        result
    };
    let builder = std::thread::Builder::new().stack_size(8 << 20);
    let result = std::thread::scope(|scope| builder.spawn_scoped(scope, first).expect("a thread").join());
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn current() -> (&'static Host, &'static Thread) {
    CURRENT.get().expect("only the threads of a run use its host")
}

/// Returns the simulated time since the start of the run.
pub(crate) fn elapsed() -> Duration {
    current().0.elapsed()
}

/// Advances the clocks, which makes the threads that have timed out runnable.
pub(crate) fn advance(by: Duration) {
    let (host, _) = current();
    host.advance_to(host.elapsed() + by);
}

/// Advances only the wall clock, so that schedules become due without the timers in between.
pub(crate) fn step_wall_clock(by: Duration) {
    current().0.wall_steps.fetch_add(by.as_nanos() as u64, Ordering::SeqCst);
}

/// Returns once all other threads are blocked.
pub(crate) fn run_other_threads() {
    let (host, thread) = current();
    host.block(thread, Wait::Idle, None);
}

/// Changes the faults of the disks.
pub(crate) fn with_disks<T>(change: impl FnOnce(&mut Disks) -> T) -> T {
    change(&mut current().0.disks.lock())
}

impl Host {
    fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.elapsed.load(Ordering::SeqCst))
    }

    fn advance_to(&self, time: Duration) {
        self.elapsed.fetch_max(time.as_nanos() as u64, Ordering::SeqCst);
        self.wall_elapsed.fetch_max(time.as_nanos() as u64, Ordering::SeqCst);
    }

    fn read_wall_clock(&self) -> Duration {
        let elapsed = self.wall_elapsed.fetch_add(1000, Ordering::SeqCst);
        let time = EPOCH + Duration::from_nanos(elapsed + self.wall_steps.load(Ordering::SeqCst));
        let error = clocks::thread_error();
        if error.is_negative() { time - error.unsigned_abs() } else { time + error.unsigned_abs() }
    }
}

/// SplitMix64.
fn next_random(state: &AtomicU64) -> u64 {
    let mut value = state.fetch_add(0x9E37_79B9_7F4A_7C15, Ordering::Relaxed);
    value = (value ^ (value >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    value ^ (value >> 31)
}
