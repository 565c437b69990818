//! A node for a pod that is being made.

use std::sync::Arc;

use planner::{Object, scheduler};
use serde_json::Value;

use crate::informers::Informers;

/// Room on a node, until it is dropped: by then the informers' world holds the pod, or there is none.
pub(crate) struct Reservation {
    informers: Arc<Informers>,
    pod: Object,
    /// The node's name.
    pub(crate) node: String,
}

impl Reservation {
    /// Room for an object that is about to be made, when it is one that needs some and can have it at once.
    pub(crate) fn acquire(object: &Value, informers: &Arc<Informers>) -> Option<Self> {
        let (version, kind) = scheduler::SCHEDULED_KIND;
        let kind = registry::by_gvk(version, kind).filter(|kind| object["kind"] == kind.kind)?;
        if !scheduler::can_reserve(&informers.world()) {
            return None;
        }
        // As the API will complete it: what a container may use at most, it also asks for.
        let mut complete = object.clone();
        kind.strategy.set_defaults(&mut complete);
        let pod = Object::read(scheduler::SCHEDULED_KIND, complete).ok()?;
        let node = informers.reserve(&pod)?;
        Some(Self { informers: Arc::clone(informers), pod, node })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.informers
            .change(|world| scheduler::unreserve(world, &self.pod, &self.node).into_iter().collect());
    }
}
