//! Repeats failed requests, so that an operation continues after an outage of the storage.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use backoff::Backoff;
use bytes::Bytes;
use object_store::{PutPayload, Result};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::backend::Backend;
use crate::fault::{Fault, not_found, optional};
use crate::format::id::Id;
use crate::storage::Kind;

/// The time for which a request is retried, unless a setting changes it.
pub(crate) const DEFAULT_PERIOD: Duration = Duration::from_mins(5);
/// Shorter outages are always retried, and never reported.
const BRIEF_OUTAGE: Duration = Duration::from_secs(2);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));

/// Receives the cause of each outage once. It must not block.
pub(crate) type Observer = Box<dyn Fn(&str) + Send + Sync>;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum State {
    /// The server has never responded, so a failed connection probably means a wrong address.
    #[default]
    Unknown,
    Up,
    /// An outage was reported.
    Failing,
    /// A request used up the retry period. The operation's remaining requests do not each wait for another.
    Down,
}

/// The availability of one location.
#[derive(Default)]
pub(crate) struct Outages {
    state: Mutex<State>,
    pub(crate) observer: Mutex<Option<Observer>>,
}

impl fmt::Debug for Outages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.state.fmt(f)
    }
}

impl Outages {
    /// Records that a request has been failing for `elapsed`, and returns whether to repeat it.
    fn record(&self, fault: &Fault, elapsed: Duration, period: Duration) -> bool {
        if elapsed < BRIEF_OUTAGE.min(period) {
            return true;
        }
        let mut state = self.state.lock();
        match (*state, fault) {
            _ if elapsed >= period => *state = State::Down,
            (State::Down | State::Failing, _) | (State::Unknown, Fault::Unreachable(_)) => {}
            (State::Unknown | State::Up, _) => {
                *state = State::Failing;
                if let Some(observer) = &*self.observer.lock() {
                    observer(&fault.to_string());
                }
            }
        }
        *state == State::Failing
    }
}

/// A backend that retries the requests of another one.
#[derive(Debug)]
pub(crate) struct Retrying {
    pub(crate) inner: Box<dyn Backend>,
    pub(crate) period: Duration,
    pub(crate) outages: Arc<Outages>,
}

impl Retrying {
    async fn retry<T, F: Future<Output = Result<T>>>(&self, request: impl Fn() -> F) -> Result<T> {
        self.retry_for(self.period, request).await
    }

    async fn retry_for<T, F: Future<Output = Result<T>>>(
        &self,
        period: Duration,
        request: impl Fn() -> F,
    ) -> Result<T> {
        let mut backoff = BACKOFF;
        let mut failing_since = None;
        loop {
            let result = request().await;
            let fault = result.as_ref().err().and_then(|error| Fault::find(error));
            let Some(fault) = fault.filter(|fault| fault.is_transient()) else {
                *self.outages.state.lock() = State::Up;
                return result;
            };
            let elapsed = failing_since.get_or_insert_with(Instant::now).elapsed();
            if !self.outages.record(fault, elapsed, period) {
                return result;
            }
            tokio::time::sleep(backoff.next_delay().mul_f64(rand::random_range(0.5..1.0))).await;
        }
    }

    /// Distinguishes lost data from an unmounted disk, or a reverse proxy without its server, which lack every file.
    async fn confirm_absence(&self, kind: Kind) -> Result<()> {
        if matches!(kind, Kind::Pack | Kind::Index) && self.inner.list(Kind::Config).await?.is_empty() {
            return Err(Fault::disappeared().into());
        }
        Ok(())
    }
}

#[async_trait]
impl Backend for Retrying {
    async fn create(&self) -> Result<()> {
        self.retry(|| self.inner.create()).await
    }

    async fn list(&self, kind: Kind) -> Result<Vec<(Id, u64)>> {
        self.retry(|| async {
            let files = self.inner.list(kind).await?;
            if files.is_empty() {
                self.confirm_absence(kind).await?;
            }
            Ok(files)
        })
        .await
    }

    async fn read(&self, kind: Kind, id: Id, range: Option<Range<u64>>) -> Result<Bytes> {
        self.retry(|| async {
            match optional(self.inner.read(kind, id, range.clone()).await)? {
                Some(bytes) => Ok(bytes),
                None => self.confirm_absence(kind).await.and(Err(not_found())),
            }
        })
        .await
    }

    async fn write(&self, kind: Kind, id: Id, content: PutPayload) -> Result<()> {
        // A REST server on a read-only disk responds with 500, and a restore then continues without a lock.
        let period = if kind == Kind::Lock { self.period.min(DEFAULT_PERIOD) } else { self.period };
        self.retry_for(period, || self.inner.write(kind, id, content.clone())).await
    }

    async fn remove(&self, kind: Kind, id: Id) -> Result<()> {
        self.retry(|| self.inner.remove(kind, id)).await
    }

    async fn remove_partial_packs(&self) -> Result<()> {
        self.retry(|| self.inner.remove_partial_packs()).await
    }

    fn is_versioned(&self) -> bool {
        self.inner.is_versioned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_is_retried_for_minutes_and_reported_once() {
        let busy = Fault::Busy("busy".to_owned());
        let unreachable = Fault::Unreachable("refused".to_owned());
        for (state, fault, expected, report_count) in [
            (State::Unknown, &unreachable, [true, false, false, false, false], 0),
            (State::Unknown, &busy, [true, true, true, false, false], 1),
            (State::Up, &unreachable, [true, true, true, false, false], 1),
        ] {
            let (sender, reports) = std::sync::mpsc::channel();
            let observer: Observer = Box::new(move |cause| sender.send(cause.to_owned()).unwrap());
            let outages = Outages { state: state.into(), observer: Some(observer).into() };
            let retries = |seconds| outages.record(fault, Duration::from_secs(seconds), DEFAULT_PERIOD);
            assert_eq!([1, 10, 299, 300, 10].map(retries), expected, "{state:?} {fault}");
            assert_eq!(reports.try_iter().collect::<Vec<_>>(), vec![fault.to_string(); report_count]);
        }
    }
}
