//! The node's part in deciding which copy of a volume is writable ([`storage_plan::placement`]).

mod disk;
mod service;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use k8s_openapi::api::core::v1::PersistentVolume;
use parking_lot::Mutex;
use plan_core::objects::name;
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner::is_provisioned_by_stead;
use storage_plan::failover::stop;
use storage_plan::placement::check_mount;
use tokio_util::sync::CancellationToken;

use crate::{Error, Storage};
pub use service::{serve, serve_check, serve_copies, serve_expiry};

/// The leader's open sessions, by volume.
#[derive(Default)]
pub(crate) struct Sessions(Mutex<BTreeMap<String, Weak<Slot>>>);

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

impl Sessions {
    /// Ends the volume's previous session. Returns its slot, and the token that ends the new one.
    fn begin(&self, volume: &str) -> (Arc<Slot>, CancellationToken) {
        let mut slots = self.0.lock();
        slots.retain(|_, slot| slot.strong_count() > 0);
        let slot = slots.get(volume).and_then(Weak::upgrade).unwrap_or_default();
        let token = CancellationToken::new();
        slots.insert(volume.to_owned(), Arc::downgrade(&slot));
        std::mem::replace(&mut *slot.superseded.lock(), token.clone()).cancel();
        (slot, token)
    }

    fn get(&self, volume: &str) -> Option<Arc<Slot>> {
        self.0.lock().get(volume)?.upgrade()
    }
}

impl Storage {
    /// Checks that this node has the writable copy of a PVC's volume, if stead has provisioned that.
    ///
    /// # Errors
    ///
    /// Fails if the volume is being moved, or belongs to another node.
    pub fn check_writable(&self, namespace: &str, claim: &str) -> Result<(), Error> {
        let Some(volume) = self.provisioned_volume(namespace, claim) else { return Ok(()) };
        let volume_name = name(&volume.metadata);
        // A handoff is recorded before its lock is released, so the lock is read first.
        if self.sessions.get(volume_name).is_some_and(|slot| slot.is_locked.load(Ordering::SeqCst)) {
            return Err(Error::Locked(volume_name.to_owned()));
        }
        Ok(check_mount(&volume, &self.node, self.volumes.placement(volume_name)?.as_ref())?)
    }

    /// Checks that a pod may mount a PVC's volume.
    ///
    /// # Errors
    ///
    /// Fails like [`Storage::check_writable`], and while the volume's disk is reported as failed.
    pub fn check_mountable(&self, namespace: &str, claim: &str) -> Result<(), Error> {
        if let Some(volume) = self.provisioned_volume(namespace, claim) {
            stop::check_disk(&self.informers.world(), &volume)?;
        }
        self.check_writable(namespace, claim)
    }

    /// Checks that a process may start with a PVC's volume, which its pod may have mounted long ago.
    ///
    /// # Errors
    ///
    /// Fails while the volume's pods must stay stopped.
    pub fn check_start(&self, namespace: &str, claim: &str) -> Result<(), Error> {
        self.provisioned_volume(namespace, claim).map_or(Ok(()), |volume| Ok(stop::check_start(&volume)?))
    }

    fn provisioned_volume(&self, namespace: &str, claim: &str) -> Option<PersistentVolume> {
        let world = self.informers.world();
        let volume = volume_of(&world, world.claims.get(namespace, claim)?)?;
        is_provisioned_by_stead(volume).then(|| volume.clone())
    }
}
