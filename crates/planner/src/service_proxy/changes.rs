//! What changed since a proxy was brought up to date last.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;

use crate::endpoint_slice::service_of;
use crate::objects::is_terminating;
use crate::pods::{address, is_ready, is_terminal};
use crate::world::{Change, Key, Object, World};

/// Services and pods to look at again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PendingChanges {
    pub(super) services: BTreeSet<Key>,
    pub(super) pods: BTreeSet<Key>,
}

impl PendingChanges {
    /// Everything there is.
    pub fn all(world: &World) -> Self {
        let services = world.services.iter().map(|service| Key::from_meta(&service.metadata));
        let pods = world.pods.iter().map(|pod| Key::from_meta(&pod.metadata));
        Self { services: services.collect(), pods: pods.collect() }
    }

    /// Notes what a change concerns; answers whether rules may follow from it.
    pub fn record(&mut self, change: &Change) -> bool {
        match change.new.as_ref().or(change.old.as_ref()) {
            Some(Object::Service(service)) => {
                self.services.insert(Key::from_meta(&service.metadata));
                true
            }
            Some(Object::EndpointSlice(_)) => {
                let services = change.old.iter().chain(&change.new).filter_map(|object| match object {
                    Object::EndpointSlice(slice) => service_of(slice),
                    _ => None,
                });
                self.services.extend(services);
                true
            }
            Some(Object::Pod(pod)) => {
                let has_changed = endpoint_state(change.old.as_ref()) != endpoint_state(change.new.as_ref());
                if has_changed {
                    self.record_pod(Key::from_meta(&pod.metadata));
                }
                has_changed
            }
            // Load balancers may have its address.
            Some(Object::Node(_)) => true,
            _ => false,
        }
    }

    /// Adds what another one has.
    pub fn extend(&mut self, other: Self) {
        self.services.extend(other.services);
        self.pods.extend(other.pods);
    }

    /// Notes that a pod may be another one than before, or stand otherwise.
    pub fn record_pod(&mut self, pod: Key) {
        self.pods.insert(pod);
    }
}

/// What of a pod decides whether it gets connections.
fn endpoint_state(pod: Option<&Object>) -> Option<([Option<&str>; 2], [bool; 3])> {
    let Some(Object::Pod(pod)) = pod else { return None };
    let pod: &Pod = pod;
    let identity = [pod.metadata.uid.as_deref(), address(pod)];
    Some((identity, [is_ready(pod), is_terminating(&pod.metadata), is_terminal(pod)]))
}
