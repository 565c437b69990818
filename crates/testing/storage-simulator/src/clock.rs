//! Simulated time, which advances only while every task and every thread is waiting.
//!
//! tokio's paused clock cannot decide that: it ignores the threads of transfers, and stands still while a blocking
//! task waits for a message. The [`host`] knows all threads.

use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use apimachinery::inject::Clock;
use tokio::runtime::{Builder, Handle};
use tokio::sync::Notify;

use crate::host;

/// The resolution of all timers.
pub(crate) const TICK: Duration = Duration::from_millis(500);

/// Returns the wall clock of the machine with this data directory.
pub(crate) fn wall(dir: PathBuf) -> Clock {
    Clock::new(move || host::time_on(&dir))
}

/// Runs `main` on simulated time, and calls `on_idle` before each tick.
pub(crate) fn run(main: impl Future<Output = ()> + Send + 'static, on_idle: impl Fn()) {
    let idle = Arc::new(Notify::new());
    let notify = Arc::clone(&idle);
    let on_park = move || {
        host::run_other_threads();
        if Handle::current().metrics().global_queue_depth() == 0 {
            notify.notify_one();
        }
    };
    let runtime =
        Builder::new_current_thread().enable_time().start_paused(true).on_thread_park(on_park).build();
    runtime.expect("a runtime of one thread").block_on(async {
        // A blocking task keeps tokio from advancing the clock by itself.
        let (_running, finished) = mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || finished.recv());
        let main = tokio::spawn(main);
        while !main.is_finished() {
            idle.notified().await;
            on_idle();
            host::advance(TICK);
            tokio::time::advance(TICK).await;
        }
    });
}
