//! The state of IPv6 on the pod network.

use parking_lot::Mutex;
use tokio::time::Instant;

/// The progress of enabling IPv6.
#[derive(Default)]
pub(crate) struct Ipv6State {
    /// Serializes [`sync`].
    pub(super) syncing: tokio::sync::Mutex<()>,
    /// The time until which new pods wait for the leader to assign a range.
    pub(super) range_deadline: Mutex<Option<Instant>>,
    pub(super) problem: Mutex<Option<String>>,
}

impl Ipv6State {
    /// Returns the reason why the pod network cannot get IPv6, with the fix.
    pub(crate) fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }
}
