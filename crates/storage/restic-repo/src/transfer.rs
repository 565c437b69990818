//! The progress, bandwidth limit and cancellation of a backup or a restore.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::error::Error;

/// The longest sleep between checks for cancellation.
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Observes and controls an operation from another thread.
#[derive(Clone, Debug, Default)]
pub struct Transfer {
    /// The counters that the operation updates.
    pub progress: Arc<Progress>,
    /// The limit for the average rate of uploads to the repository.
    pub bytes_per_second: Option<u64>,
    /// Ends the operation with [`Error::Cancelled`].
    pub cancel: CancellationToken,
}

impl Transfer {
    pub(crate) fn check_cancelled(&self) -> Result<(), Error> {
        if self.cancel.is_cancelled() { Err(Error::Cancelled) } else { Ok(()) }
    }
}

/// Counters of uncompressed bytes. Holes, and files that a backup skips as unchanged, are not counted.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    done: AtomicU64,
    total: AtomicU64,
}

/// The part of a [`Progress`]'s total that belongs to one file. It omits holes, so it may be less than what is read.
pub(crate) struct Share<'a> {
    progress: &'a Progress,
    remaining: AtomicU64,
}

impl Share<'_> {
    pub(crate) fn add_done(&self, bytes: u64) {
        let subtract = |remaining: u64| Some(remaining.saturating_sub(bytes));
        let (Ok(before) | Err(before)) = self.remaining.try_update(Relaxed, Relaxed, subtract);
        self.progress.add_done(bytes.min(before));
    }

    pub(crate) fn complete(&self) {
        self.add_done(u64::MAX);
    }
}

impl Progress {
    /// Returns a share of `bytes`, which the total includes already.
    pub(crate) fn share(&self, bytes: u64) -> Share<'_> {
        Share { progress: self, remaining: bytes.into() }
    }

    /// Returns the bytes that have been processed.
    pub fn done(&self) -> u64 {
        self.done.load(Relaxed)
    }

    /// Returns the bytes to process. The number grows as volumes are scanned.
    pub fn total(&self) -> u64 {
        self.total.load(Relaxed)
    }

    pub(crate) fn add_done(&self, bytes: u64) {
        self.done.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn add_total(&self, bytes: u64) {
        self.total.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn add(&self, other: &Self) {
        self.add_total(other.total());
        self.add_done(other.done());
    }

    pub(crate) fn subtract(&self, other: &Self) {
        self.done.fetch_sub(other.done(), Relaxed);
        self.total.fetch_sub(other.total(), Relaxed);
    }

    /// Returns the counters and resets them.
    pub(crate) fn take(&self) -> Self {
        Self { done: self.done.swap(0, Relaxed).into(), total: self.total.swap(0, Relaxed).into() }
    }
}

/// Enforces a bandwidth limit across threads. It holds the time at which the admitted bytes are paid for.
#[derive(Debug)]
pub(crate) struct RateLimiter(Mutex<Instant>);

impl RateLimiter {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Instant::now()))
    }

    /// Waits until `bytes` more may be transferred at `limit` bytes per second.
    pub(crate) fn admit(
        &self,
        bytes: u64,
        limit: Option<u64>,
        cancel: &CancellationToken,
    ) -> Result<(), Error> {
        let Some(limit) = limit.filter(|limit| *limit > 0) else { return Ok(()) };
        let deadline = {
            let mut paid_at = self.0.lock();
            // Up to a second of unused bandwidth carries over.
            let expired = paid_at.elapsed().saturating_sub(Duration::from_secs(1));
            *paid_at += expired + Duration::from_secs_f64(bytes as f64 / limit as f64);
            *paid_at
        };
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            if cancel.is_cancelled() {
                return Err(Error::Cancelled);
            }
            std::thread::sleep(left.min(CANCEL_CHECK_INTERVAL));
        }
        Ok(())
    }
}
