//! A point-in-time copy of a volume: a VolumeSnapshot that is deleted after it has been read.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use planner::snapshot::types::{VolumeSnapshot, VolumeSnapshotClass, VolumeSnapshotContent};
use registry::bootstrap::PROVISIONER;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::task::TaskTracker;
use volumes::{VolumeError, Volumes};

/// The label of snapshots that are taken for a backup.
const BACKUP_LABEL: &str = "stead.dev/for-backup";

/// Creates and deletes temporary snapshots.
#[derive(Clone)]
pub(super) struct Snapshotter {
    pub(super) client: kube::Client,
    pub(super) volumes: Volumes,
    pub(super) runtime: Handle,
    /// The class of the snapshots.
    pub(super) class: String,
    /// Allows one snapshot at a time, since each may need as much space as its volume.
    pub(super) semaphore: Arc<Semaphore>,
    /// Tracks snapshot deletions in progress.
    pub(super) cleanup_tasks: TaskTracker,
}

/// A snapshot that is deleted on drop.
pub(super) struct TemporarySnapshot {
    snapshotter: Snapshotter,
    /// The snapshot and its permit, which is released after deletion.
    snapshot: Option<(VolumeSnapshot, OwnedSemaphorePermit)>,
    handle: String,
}

/// Returns the first VolumeSnapshotClass with stead's driver, regardless of the default. Creates one if there is none.
pub(super) async fn class(client: &kube::Client) -> Result<String> {
    let api: Api<VolumeSnapshotClass> = Api::all(client.clone());
    let existing = api.list(&ListParams::default()).await?.items;
    if let Some(class) = existing.iter().find(|class| class.driver == PROVISIONER) {
        return Ok(class.name_any());
    }
    let metadata = ObjectMeta { generate_name: Some("backup-".to_owned()), ..ObjectMeta::default() };
    let new = VolumeSnapshotClass {
        metadata,
        driver: PROVISIONER.to_owned(),
        deletion_policy: "Delete".to_owned(),
    };
    let created = api.create(&PostParams::default(), &new).await;
    Ok(created.context("cannot create a VolumeSnapshotClass")?.name_any())
}

impl Snapshotter {
    /// Deletes snapshots left behind by a killed backup.
    pub(super) async fn remove_leftovers(&self) -> Result<()> {
        let api: Api<VolumeSnapshot> = Api::all(self.client.clone());
        for leftover in api.list(&ListParams::default().labels(BACKUP_LABEL)).await?.items {
            self.remove(&leftover).await?;
        }
        Ok(())
    }

    /// Waits for the previous snapshot to be deleted, then takes a new one. As for any snapshot, pods that write to the
    /// volume are frozen meanwhile.
    pub(super) async fn take(&self, namespace: &str, claim: &str) -> Result<Arc<TemporarySnapshot>> {
        let permit = Arc::clone(&self.semaphore).acquire_owned().await?;
        let manifest = json!({
            "metadata": {"generateName": "backup-", "namespace": namespace, "labels": {BACKUP_LABEL: "true"}},
            "spec": {
                "source": {"persistentVolumeClaimName": claim},
                "volumeSnapshotClassName": self.class,
            },
        });
        let snapshot = match crate::volume::create_and_wait(&self.client, manifest).await {
            Ok(snapshot) => snapshot,
            Err(error) => {
                // Otherwise the snapshot would be retried forever, running the pod's snapshot hooks each time.
                if let Err(cleanup_error) = self.remove_leftovers().await {
                    eprintln!(
                        "stead: a VolumeSnapshot of PVC {namespace}/{claim} remains until the next backup: \
                         {cleanup_error:#}"
                    );
                }
                return Err(error.context(format!("cannot take a snapshot of PVC {namespace}/{claim}")));
            }
        };
        let handle = self.handle(&snapshot).await?;
        Ok(Arc::new(TemporarySnapshot {
            snapshotter: self.clone(),
            snapshot: Some((snapshot, permit)),
            handle,
        }))
    }

    /// Returns whether the PVC exists and is not being deleted.
    pub(super) async fn has_claim(&self, namespace: &str, claim: &str) -> Result<bool> {
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), namespace);
        let existing = claims.get_opt(claim).await?;
        Ok(existing.is_some_and(|claim| claim.metadata.deletion_timestamp.is_none()))
    }

    async fn handle(&self, snapshot: &VolumeSnapshot) -> Result<String> {
        let status = snapshot.status.clone().unwrap_or_default();
        let content = status.bound_volume_snapshot_content_name.context("the snapshot has no content")?;
        let contents: Api<VolumeSnapshotContent> = Api::all(self.client.clone());
        let status = contents.get(&content).await?.status.unwrap_or_default();
        status.snapshot_handle.context("the snapshot has no data")
    }

    /// Deletes a snapshot and its data. The data bypasses the trash, because the source volume still exists.
    async fn remove(&self, snapshot: &VolumeSnapshot) -> Result<()> {
        let (namespace, name) = (snapshot.namespace().unwrap_or_default(), snapshot.name_any());
        if let Ok(handle) = self.handle(snapshot).await {
            let volumes = self.volumes.clone();
            match tokio::task::spawn_blocking(move || volumes.discard_snapshot(&handle)).await? {
                // A killed backup may already have deleted the data.
                Ok(()) | Err(VolumeError::Missing { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let snapshots: Api<VolumeSnapshot> = Api::namespaced(self.client.clone(), &namespace);
        snapshots.delete(&name, &DeleteParams::default()).await?;
        // The class may have the Retain deletion policy.
        let contents: Api<VolumeSnapshotContent> = Api::all(self.client.clone());
        if let Some(content) = snapshot.status.clone().and_then(|s| s.bound_volume_snapshot_content_name) {
            let _ = contents.delete(&content, &DeleteParams::default()).await;
        }
        Ok(())
    }
}

impl TemporarySnapshot {
    /// Returns the path of the snapshot's data: a directory, or the image of a block device.
    pub(super) fn data_path(&self) -> Result<PathBuf> {
        Ok(self.snapshotter.volumes.data_path(&self.handle)?)
    }
}

impl Drop for TemporarySnapshot {
    fn drop(&mut self) {
        let Some((snapshot, permit)) = self.snapshot.take() else { return };
        let snapshotter = self.snapshotter.clone();
        let removal = async move {
            if let Err(error) = snapshotter.remove(&snapshot).await {
                eprintln!(
                    "stead: volumesnapshot/{} stays until the next backup: {error:#}",
                    snapshot.name_any()
                );
            }
            drop(permit);
        };
        self.snapshotter.cleanup_tasks.spawn_on(removal, &self.snapshotter.runtime);
    }
}
