//! Room for pods that are being made (the scheduling framework's `Reserve` and `Unreserve`).

use serde_json::Value;

use super::cluster::Cluster;
use super::{gates, needs_scheduling, spec, volumes};
use crate::objects::{name, namespace};
use crate::world::{Change, KindName, Object, World};

/// The kind of objects that nodes have room for.
pub const SCHEDULED_KIND: KindName = ("v1", "Pod");

/// Whether pods that are being made can have room: nobody waits for a node. Those who do come first, and some of them
/// may be on their way to one already. Who is gated wants none yet.
pub fn can_reserve(world: &World) -> bool {
    world.pods.aggregate().pending(&world.pods).all(|pod| !gates(pod).is_empty())
}

/// Chooses a node for a pod that a controller is about to make, and counts the pod there until [`unreserve`]. It can
/// then be made with its node: one write in place of two.
///
/// `None` when the pod has to wait for something, or others do ([`can_reserve`]), and when its RuntimeClass may ask for
/// more than the pod says: the API completes it.
pub fn reserve(world: &mut World, pod: &Object) -> Option<String> {
    let Object::Pod(pod) = pod else { return None };
    // A LimitRange says what the pod asks for where it does not: that is known when it is made.
    let may_grow = world.has_partial("LimitRange", namespace(&pod.metadata))
        || spec(pod).is_some_and(|spec| spec.runtime_class_name.is_some());
    if !needs_scheduling(pod) || may_grow || !gates(pod).is_empty() || !can_reserve(world) {
        return None;
    }
    // Who else wants a claim for one pod alone finds out by looking at pods, and this is none yet.
    let claims = volumes::pod_claims(world, pod).ok().filter(volumes::PodClaims::are_bound_and_shareable)?;
    let cluster = Cluster::new(world, &[]);
    let index = cluster.select_node(pod, &claims).ok()?;
    let node = name(&cluster.node(index).metadata).to_owned();
    world.pods.aggregate_mut().reserve(pod, &node);
    Some(node)
}

/// Puts a pod that is about to be made on its node.
pub fn assign(pod: &mut Value, node: &str) {
    pod["spec"]["nodeName"] = node.into();
}

/// Gives back what [`reserve`] has given: the world holds the pod by now, or there is none. Answers with one who waits
/// and may have been refused for it, as a change, so that the scheduler looks again.
pub fn unreserve(world: &mut World, pod: &Object, node: &str) -> Option<Change> {
    let Object::Pod(pod) = pod else { return None };
    world.pods.aggregate_mut().unreserve(pod, node);
    let pending = world.pods.aggregate().pending(&world.pods).next().cloned().map(Object::Pod);
    pending.map(|pod| Change { old: Some(pod.clone()), new: Some(pod) })
}
