//! Tracks how long self-fencing nodes have been out of contact.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use serde_json::json;

use super::{FENCED_ANNOTATION, LEASE_NAMESPACE, failover_timeout, fence_timeout, is_fenced};
use crate::objects::{guarded_patch, name, namespace};
use crate::plan::Action;
use crate::{Change, Object};

/// The time at which each self-fencing node's last renewal was observed. Times come from a monotonic clock with an
/// arbitrary origin, which may stop while the host is suspended.
#[derive(Clone, Debug, Default)]
pub struct LeaseObservations(BTreeMap<String, Observation>);

#[derive(Clone, Debug)]
struct Observation {
    lease: Arc<Lease>,
    renewed: Option<MicroTime>,
    observed_at: SignedDuration,
    timeout: SignedDuration,
}

impl LeaseObservations {
    /// Records a change observed at `at`. Returns whether it concerns a lease that has a deadline to track.
    pub fn observe(&mut self, change: &Change, at: SignedDuration) -> bool {
        match (&change.old, &change.new) {
            (_, Some(Object::Lease(lease))) if namespace(&lease.metadata) == LEASE_NAMESPACE => {
                self.observe_lease(lease, at)
            }
            (Some(Object::Lease(lease)), None) if namespace(&lease.metadata) == LEASE_NAMESPACE => {
                self.0.remove(name(&lease.metadata));
                false
            }
            _ => false,
        }
    }

    /// Records a lease observed at `observed_at`. Returns whether it has a deadline to track.
    pub fn observe_lease(&mut self, lease: &Arc<Lease>, observed_at: SignedDuration) -> bool {
        let node = name(&lease.metadata);
        let Some(fence_after) = fence_timeout(lease).filter(|_| !is_fenced(lease)) else {
            self.0.remove(node);
            return false;
        };
        let renewed = lease.spec.as_ref().and_then(|spec| spec.renew_time.clone());
        let timeout = failover_timeout(fence_after);
        // Other changes to a lease are not renewals, but the conditional patch needs its latest version.
        let before =
            self.0.get(node).filter(|previous| previous.renewed == renewed && previous.timeout == timeout);
        let observed_at = before.map_or(observed_at, |previous| previous.observed_at);
        self.0
            .insert(node.to_owned(), Observation { lease: Arc::clone(lease), renewed, observed_at, timeout });
        true
    }

    /// Returns the patches that mark expired leases, and the next deadline.
    pub fn due(&self, elapsed: SignedDuration, now: Timestamp) -> (Vec<Action>, Option<SignedDuration>) {
        let (mut marks, mut next) = (Vec::new(), None);
        for observation in self.0.values() {
            let deadline = observation.observed_at + observation.timeout;
            if deadline <= elapsed {
                let since = apimachinery::time::format_seconds(now);
                marks.push(guarded_patch(
                    &*observation.lease,
                    json!({"metadata": {"annotations": {FENCED_ANNOTATION: since}}}),
                ));
            } else {
                next = Some(next.map_or(deadline, |next: SignedDuration| next.min(deadline)));
            }
        }
        (marks, next)
    }
}
