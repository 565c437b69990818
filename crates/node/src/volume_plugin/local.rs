//! The plugin for the node's own disks: volumes that stead provisioned, and `local` PersistentVolumes.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::PersistentVolume;
use planner::volume_binder::provisioner::is_provisioned_by_stead;
use volumes::{FsStats, VolumeError};

use super::{Mounted, SetUpRequest, Spec, VolumePlugin};
use crate::host::Host;
use crate::volume_plan::static_volume_path;
use crate::work::blocking;

pub(super) struct LocalPlugin;

#[async_trait]
impl VolumePlugin for LocalPlugin {
    fn supports(&self, spec: &Spec) -> bool {
        matches!(spec, Spec::Persistent(volume) if is_provisioned_by_stead(volume) || static_volume_path(volume).is_some())
    }

    async fn set_up(&self, host: &Arc<Host>, request: &SetUpRequest<'_>) -> Result<Mounted, String> {
        let Spec::Persistent(volume) = request.spec.clone() else {
            return Err("a local volume needs a PersistentVolume".to_owned());
        };
        let (host, is_block) = (Arc::clone(host), request.spec.is_block());
        let path = blocking(move || match static_volume_path(&volume) {
            Some(path) if path.exists() => Ok(path),
            Some(path) => Err(format!("path {} does not exist", path.display())),
            None => open_provisioned(&host, &volume, is_block).map_err(|error| error.to_string()),
        });
        Ok(Mounted { path: path.await?, read_only: request.read_only, supports_fs_group: true })
    }

    async fn tear_down(&self, _host: &Arc<Host>, _pod_uid: &str) -> Result<(), String> {
        // Images stay mounted for the next pod.
        Ok(())
    }

    async fn stats(&self, host: &Arc<Host>, _pod_uid: &str, _name: &str, spec: &Spec) -> Option<FsStats> {
        let Spec::Persistent(volume) = spec else { return None };
        let name = volume.metadata.name.clone().filter(|_| is_provisioned_by_stead(volume))?;
        let volumes = Arc::clone(&host.volumes);
        blocking(move || volumes.stats(&name)).await
    }
}

/// Returns the directory or device of a volume that stead provisioned.
fn open_provisioned(host: &Host, volume: &PersistentVolume, is_block: bool) -> Result<PathBuf, VolumeError> {
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    if is_block { host.volumes.device(name) } else { host.volumes.path(name) }
}
