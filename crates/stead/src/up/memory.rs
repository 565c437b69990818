//! Memory that nothing needs any more goes back now and then.
//!
//! A start runs through much of the program once: flags, schemas, certificates, the first objects. Without this, a
//! stead at rest would take a third more.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// When memory is given back for the first time: what follows a start is over by then.
const INITIAL_DELAY: Duration = Duration::from_secs(10);
/// How often after that.
const RELEASE_INTERVAL: Duration = Duration::from_secs(60);

unsafe extern "C" {
    /// Of mimalloc, which gives back what was freed by and by, as long as somebody asks it for memory. Any thread may
    /// call it at any time.
    safe fn mi_collect(force: bool);
}

/// Counts the rounds. Each thread has memory of its own, which it alone can give back.
static ROUNDS: AtomicU32 = AtomicU32::new(0);

thread_local! {
    /// The last round in which this thread took part.
    static LAST_ROUND: Cell<u32> = const { Cell::new(0) };
}

/// Does it for ever.
pub(super) async fn release_periodically() {
    let mut delay = INITIAL_DELAY;
    loop {
        tokio::time::sleep(delay).await;
        ROUNDS.fetch_add(1, Ordering::Relaxed);
        runtime::release_binary_pages();
        delay = RELEASE_INTERVAL;
    }
}

/// A thread of the runtime has nothing to do. The first time after a round has begun, it gives back what nobody uses.
pub(super) fn on_thread_park() {
    let round = ROUNDS.load(Ordering::Relaxed);
    if LAST_ROUND.replace(round) != round {
        mi_collect(true);
    }
}
