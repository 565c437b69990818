//! Reserves node capacity for a pod that is being created.

use std::sync::Arc;

use plan_core::Object;
use plan_core::scheduling::reservation;
use serde_json::Value;

use crate::informers::Informers;

/// Reserved capacity on a node. It is released on drop, when the pod is in the cache or its creation has failed.
pub(crate) struct Reservation {
    informers: Arc<Informers>,
    pod: Object,
    /// The node's name.
    pub(crate) node: String,
}

impl Reservation {
    /// Reserves capacity if the object is a pod that can be scheduled immediately.
    pub(crate) fn acquire(object: &Value, informers: &Arc<Informers>) -> Option<Self> {
        let (version, kind) = reservation::SCHEDULED_KIND;
        let kind = registry::by_gvk(version, kind).filter(|kind| object["kind"] == kind.kind)?;
        if !reservation::can_reserve(&informers.world()) {
            return None;
        }
        // Apply the server's defaults, which set missing requests to the limits.
        let mut complete = object.clone();
        kind.strategy.set_defaults(&mut complete);
        let pod = Object::read(reservation::SCHEDULED_KIND, complete).ok()?;
        let node = informers.reserve(&pod)?;
        Some(Self { informers: Arc::clone(informers), pod, node })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.informers
            .change(|world| reservation::unreserve(world, &self.pod, &self.node).into_iter().collect());
    }
}
