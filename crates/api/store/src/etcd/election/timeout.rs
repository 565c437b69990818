//! The election timeout and its backoff. Starting a term is a leader's heaviest work, so on overloaded servers each
//! election would otherwise cause the next.

use std::time::Duration;

use tokio::time::Instant;

use super::ELECTION_TIMEOUT;

const MAX_DOUBLINGS: u32 = 3;
/// A term that lasts this many timeouts is stable, and resets the backoff.
const STABLE_TIMEOUTS: u32 = 3;

/// A timeout that doubles whenever a new leader is replaced before its term is stable.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ElectionTimeout {
    configured: Duration,
    doublings: u32,
    /// The time of the last takeover, until its term is stable.
    took_over_at: Option<Instant>,
}

impl ElectionTimeout {
    pub(super) fn new(configured: Duration) -> Self {
        Self { configured, ..Self::default() }
    }

    pub(super) fn current(&self) -> Duration {
        self.configured.max(ELECTION_TIMEOUT) * 2_u32.pow(self.doublings)
    }

    /// Records that a server replaced a leader that had not resigned.
    pub(super) fn on_takeover(&mut self, now: Instant) {
        if self.took_over_at.replace(now).is_some() {
            self.doublings = MAX_DOUBLINGS.min(self.doublings + 1);
            tracing::warn!(
                "the leader changed again, so the election timeout is {:?} until one is stable: if the servers are \
                 overloaded, raise --election-timeout",
                self.current()
            );
        }
    }

    pub(super) fn on_heartbeat(&mut self, now: Instant) {
        if self.took_over_at.is_some_and(|start| now >= start + STABLE_TIMEOUTS * self.current()) {
            *self = Self::new(self.configured);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the timeout at the start of each term, given the terms' lengths. All are in seconds.
    fn timeouts<const N: usize>(configured: u64, terms: [u64; N]) -> [u64; N] {
        let (mut timeout, mut now) = (ElectionTimeout::new(Duration::from_secs(configured)), Instant::now());
        terms.map(|length| {
            timeout.on_takeover(now);
            let initial = timeout.current().as_secs();
            now += Duration::from_secs(length);
            timeout.on_heartbeat(now);
            initial
        })
    }

    #[test]
    fn short_terms_double_the_timeout_until_one_is_stable() {
        assert_eq!(timeouts(2, [6, 6, 6]), [2, 2, 2]);
        assert_eq!(timeouts(2, [3, 3, 3, 3, 48, 3]), [2, 4, 8, 16, 16, 2]);
        assert_eq!(timeouts(5, [14, 29, 60, 1]), [5, 10, 20, 5]);
        assert_eq!(timeouts(1, [1]), [2], "the timeout must exceed the lease");
    }
}
