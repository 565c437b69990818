//! The node's part in deciding which copy of a volume is writable ([`storage_plan::placement`]).

pub mod disk;
mod service;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use k8s_openapi::api::core::v1::Pod;
use planner::claimed_volumes;
use planner::objects::{name, namespace};
use planner::volume_binder::provisioner::is_provisioned_by_stead;
use planner::volume_binder::volume_of;
use storage_plan::placement::check_mount;
use tokio_util::sync::CancellationToken;

use crate::host::{Host, lock};
use crate::volume_plan::VolumeNotReady;

/// The leader's open sessions, by volume.
#[derive(Default)]
pub(crate) struct PlacementSessions(Mutex<BTreeMap<String, Weak<Slot>>>);

/// The state that the successive sessions of one volume share.
#[derive(Default)]
struct Slot {
    /// Ends the latest session.
    superseded: Mutex<CancellationToken>,
    /// Held for the whole of a session.
    exclusive: tokio::sync::Mutex<()>,
    /// Whether pods must not mount the volume.
    is_locked: AtomicBool,
}

impl PlacementSessions {
    /// Ends the volume's previous session. Returns its slot, and the token that ends the new one.
    fn begin(&self, volume: &str) -> (Arc<Slot>, CancellationToken) {
        let mut slots = lock(&self.0);
        slots.retain(|_, slot| slot.strong_count() > 0);
        let (slot, token) =
            (slots.get(volume).and_then(Weak::upgrade).unwrap_or_default(), CancellationToken::new());
        slots.insert(volume.to_owned(), Arc::downgrade(&slot));
        std::mem::replace(&mut *lock(&slot.superseded), token.clone()).cancel();
        (slot, token)
    }

    fn get(&self, volume: &str) -> Option<Arc<Slot>> {
        lock(&self.0).get(volume)?.upgrade()
    }
}

/// Checks that this node has the writable copy of each of the pod's local volumes.
pub(crate) fn check_writable(host: &Host, pod: &Pod) -> Result<(), VolumeNotReady> {
    for (mounted, claim) in claimed_volumes(pod) {
        let volume = {
            let world = host.informers.world();
            let claim = world.claims.get(namespace(&pod.metadata), &claim);
            claim
                .and_then(|claim| volume_of(&world, claim))
                .filter(|volume| is_provisioned_by_stead(volume))
                .cloned()
        };
        let Some(volume) = volume else { continue };
        let not_ready = |reason| VolumeNotReady { volume: mounted.name.clone(), reason };
        let volume_name = name(&volume.metadata);
        // A handoff is recorded before its lock is released, so the lock is read first.
        if host.placement_sessions.get(volume_name).is_some_and(|slot| slot.is_locked.load(Ordering::SeqCst))
        {
            return Err(not_ready(format!("volume {volume_name} is being moved")));
        }
        let placement = host.volumes.placement(volume_name).map_err(|error| not_ready(error.to_string()))?;
        check_mount(&volume, &host.config.name, placement.as_ref())
            .map_err(|error| not_ready(error.to_string()))?;
    }
    Ok(())
}
