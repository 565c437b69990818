//! Periodically returns unused memory to the kernel.
//!
//! Startup touches much of the binary once: flags, schemas, certificates, bootstrap objects. Without this, an idle
//! instance would use a third more memory.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The delay before the first release, by which time startup work is done.
const INITIAL_DELAY: Duration = Duration::from_secs(10);
/// The interval between later releases.
const RELEASE_INTERVAL: Duration = Duration::from_secs(60);

unsafe extern "C" {
    /// From mimalloc, which otherwise releases freed memory gradually and only during allocations. Any thread may call
    /// it at any time.
    safe fn mi_collect(force: bool);
}

/// The number of release rounds so far. Each thread has its own heap, which only it can release.
static ROUNDS: AtomicU32 = AtomicU32::new(0);

thread_local! {
    /// The last round in which this thread took part.
    static LAST_ROUND: Cell<u32> = const { Cell::new(0) };
}

/// Starts a release round at every interval. Never returns.
pub(super) async fn release_periodically() {
    let mut delay = INITIAL_DELAY;
    loop {
        tokio::time::sleep(delay).await;
        ROUNDS.fetch_add(1, Ordering::Relaxed);
        runtime::release_binary_pages();
        delay = RELEASE_INTERVAL;
    }
}

/// Called when a runtime thread becomes idle. Releases the thread's unused memory once per round.
pub(super) fn on_thread_park() {
    let round = ROUNDS.load(Ordering::Relaxed);
    if LAST_ROUND.replace(round) != round {
        mi_collect(true);
    }
}
