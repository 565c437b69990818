//! Gives the volumes on disk the node's view of their PVs.

use std::fmt;
use std::sync::Arc;

use informers::Informers;
use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::snapshots::work::handle;
use plan_core::storage::provisioner::is_provisioned_by_stead;
use storage_plan::placement::check_mount;
use volumes::{Cluster, SnapshotSource, VolumeSpec, Volumes};

pub(crate) struct View {
    pub(crate) node: String,
    pub(crate) informers: Arc<Informers>,
}

impl View {
    fn volume(&self, name: &str) -> Option<Arc<PersistentVolume>> {
        self.informers.world().volumes.get("", name).filter(|volume| is_provisioned_by_stead(volume)).cloned()
    }

    fn snapshot_source(&self, name: &str) -> Option<SnapshotSource> {
        let world = self.informers.world();
        let content = world.snapshot_contents.iter().find(|content| handle(content) == name)?;
        let taken_at = content.status.as_ref().and_then(|status| status.creation_time);
        Some(SnapshotSource {
            volume: content.spec.source.volume_handle.clone()?,
            taken_at: taken_at.unwrap_or(0),
        })
    }
}

impl Cluster for View {
    fn spec(&self, name: &str) -> Option<VolumeSpec> {
        let snapshot = self.snapshot_source(name);
        let volume = self.volume(snapshot.as_ref().map_or(name, |source| &source.volume))?;
        Some(VolumeSpec { snapshot, ..VolumeSpec::from_volume(&volume) })
    }

    /// Unlike a mount, a capture ignores the lock of a move, which makes its own last one under that lock.
    fn check_writable(&self, volumes: &Volumes, name: &str) -> Result<(), String> {
        let Some(volume) = self.volume(name) else { return Ok(()) };
        let placement = volumes.placement(name).map_err(|error| error.to_string())?;
        check_mount(&volume, &self.node, placement.as_ref()).map_err(|error| error.to_string())
    }
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View").field("node", &self.node).finish_non_exhaustive()
    }
}
