//! Limits a rehearsal to the unused part of the original namespace's ResourceQuotas.

use std::sync::Arc;

use apimachinery::quantity::Quantity;
use jiff::Timestamp;
use plan_core::World;
use plan_core::quota::tracker::QuotaTracker;
use plan_core::quota::usage::{QuotaAmounts, QuotaItem};
use plan_core::world::to_value;
use serde_json::Value;

use super::Rejection;

pub(crate) fn pods_and_claims(world: &World, namespace: &str) -> Vec<QuotaItem> {
    let pods = world.pods.in_namespace(namespace).map(|pod| QuotaItem::Pod(Arc::clone(pod)));
    pods.chain(world.claims.in_namespace(namespace).map(|claim| QuotaItem::Claim(Arc::clone(claim))))
        .collect()
}

/// Checks that the namespace's quotas would admit the given number of each pod and PVC.
///
/// # Errors
///
/// Fails with the first quota that is exceeded.
pub fn check(
    world: &World,
    namespace: &str,
    added: &[(QuotaItem, u64)],
    now: Timestamp,
) -> Result<(), Rejection> {
    /// The number of replicas beyond which only the quotas of the rehearsal's namespace apply.
    const MAX_REPLICAS: u64 = 1000;
    let existing = pods_and_claims(world, namespace);
    for quota in world.resource_quotas.in_namespace(namespace) {
        let mut tracker = QuotaTracker::compute(quota, &existing);
        for item in added.iter().flat_map(|(item, count)| (0..MAX_REPLICAS.min(*count)).map(move |_| item)) {
            let charged = tracker.charge(&QuotaAmounts::new(), item, None, now);
            charged.map_err(|reason| Rejection::Quota { namespace: namespace.to_owned(), reason })?;
            tracker.apply_change(None, Some(item));
        }
    }
    Ok(())
}

/// Returns the namespace's quotas, reduced by the usage of its pods and PVCs.
pub fn unused(world: &World, namespace: &str, now: Timestamp) -> Vec<Value> {
    let existing = pods_and_claims(world, namespace);
    let mut quotas = Vec::new();
    for quota in world.resource_quotas.in_namespace(namespace) {
        let mut reduced = to_value(&**quota);
        for (resource, used) in QuotaTracker::compute(quota, &existing).used(now) {
            let hard = &mut reduced["spec"]["hard"][&*resource];
            *hard =
                Quantity::from_value(hard).unwrap_or(used).minus(used).max(Quantity::ZERO).to_string().into();
        }
        quotas.push(reduced);
    }
    quotas
}
