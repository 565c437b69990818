//! Simulated time, which advances only while every task and every thread is waiting.
//!
//! tokio's paused clock cannot decide that: it ignores the threads of transfers, and stands still while a blocking
//! task waits for a message. So the kernel is asked, and a slow host causes no simulated timeout.

mod sys;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use apimachinery::inject::Clock;
use tokio::runtime::{Builder, Handle};
use tokio::sync::Notify;

use crate::lock;

/// The resolution of all timers.
pub(crate) const TICK: Duration = Duration::from_millis(500);
/// The start of every run, in Unix microseconds: 2100-01-01, which is later than any real time of a file.
const EPOCH: i64 = 4_102_444_800_000_000;
/// The range of real delays between two checks for running threads.
const POLL_INTERVALS: [Duration; 2] = [Duration::from_micros(50), Duration::from_millis(2)];

/// Returns the simulated wall clock.
pub(crate) fn wall() -> Clock {
    Clock::new(jiff::Timestamp::now)
}

/// Returns the simulated seconds since the start of the run.
pub(crate) fn elapsed() -> f64 {
    (sys::MICROSECONDS.load(Ordering::SeqCst) - EPOCH) as f64 / 1e6
}

/// Runs `main` on simulated time, and calls `on_idle` before each tick. A process has only one such clock.
pub(crate) fn run(main: impl Future<Output = ()> + Send + 'static, on_idle: impl Fn()) {
    let (idle, threads) = (Arc::new(Notify::new()), Mutex::new(Threads::default()));
    let notify = Arc::clone(&idle);
    let on_park = move || {
        let (metrics, [mut delay, max_delay]) = (Handle::current().metrics(), POLL_INTERVALS);
        while metrics.global_queue_depth() == 0 {
            if lock(&threads).are_waiting() && metrics.global_queue_depth() == 0 {
                return notify.notify_one();
            }
            std::thread::sleep(delay);
            delay = max_delay.min(delay * 2);
        }
    };
    let runtime =
        Builder::new_current_thread().enable_time().start_paused(true).on_thread_park(on_park).build();
    sys::MICROSECONDS.store(EPOCH, Ordering::SeqCst);
    runtime.expect("a runtime of one thread").block_on(async {
        // A blocking task keeps tokio from advancing the clock by itself.
        let (_running, finished) = mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || finished.recv());
        let (main, mut now) = (tokio::spawn(main), EPOCH);
        while !main.is_finished() {
            idle.notified().await;
            on_idle();
            now += TICK.as_micros() as i64;
            sys::MICROSECONDS.fetch_max(now, Ordering::SeqCst);
            tokio::time::advance(TICK).await;
        }
    });
    sys::MICROSECONDS.store(0, Ordering::SeqCst);
}

/// The open `status` file of each thread of this process.
#[derive(Default)]
struct Threads(BTreeMap<OsString, File>);

impl Threads {
    /// Returns whether all other threads sleep. One scan could miss a thread that wakes another and then sleeps.
    fn are_waiting(&mut self) -> bool {
        self.scan().is_some_and(|first| self.scan() == Some(first))
    }

    /// Returns the ID and the context switches of each other thread, unless one is running.
    fn scan(&mut self) -> Option<Vec<(OsString, String)>> {
        let (mut sleeping, mut running, mut buffer) = (Vec::new(), 0, [0; 8192]);
        for entry in fs::read_dir("/proc/self/task").expect("/proc is mounted") {
            let (id, dir) = entry.map(|entry| (entry.file_name(), entry.path())).ok()?;
            let file = self.0.remove(&id).or_else(|| File::open(dir.join("status")).ok())?;
            let length = file.read_at(&mut buffer, 0).ok()?;
            self.0.insert(id.clone(), file);
            let status = str::from_utf8(&buffer[..length]).ok()?;
            if status.split_once("State:\t")?.1.starts_with('S') {
                sleeping.push((id, status.rsplit_once("\nvoluntary_ctxt_switches")?.1.to_owned()));
            } else {
                running += 1;
            }
            if running > 1 {
                return None;
            }
        }
        if self.0.len() > sleeping.len() + running {
            self.0.clear();
        }
        Some(sleeping)
    }
}
