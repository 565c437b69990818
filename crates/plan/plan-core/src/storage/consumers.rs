//! The pods that use a PVC.

use k8s_openapi::api::core::v1::Pod;

use crate::objects::is_terminating;
use crate::pods::{is_terminal, node_name};
use crate::world::World;

/// Returns a scheduled, non-terminal pod that mounts the PVC. Unscheduled pods are ignored: they cannot be scheduled
/// while the PVC is terminating, so they would block it forever. Pods that have shut down and remain only because of a
/// finalizer are also ignored: they may own the PVC and be waiting for its deletion.
pub fn first_consumer<'w>(world: &'w World, namespace: &'w str, claim: &str) -> Option<&'w Pod> {
    consumers(world, namespace, claim).next()
}

/// Returns all pods that use the PVC, as defined by [`first_consumer`].
pub fn consumers<'w>(world: &'w World, namespace: &'w str, claim: &str) -> impl Iterator<Item = &'w Pod> {
    let pods = world.pods.mounting(namespace, claim);
    pods.filter(|pod| node_name(pod).is_some() && !is_terminal(pod) && !is_shut_down(pod))
}

/// Returns whether only the pod's API object remains. The node deletes a pod with a zero grace period once its
/// processes have exited (`podIsShutDown`).
pub fn is_shut_down(pod: &Pod) -> bool {
    is_terminating(&pod.metadata) && pod.metadata.deletion_grace_period_seconds == Some(0)
}
