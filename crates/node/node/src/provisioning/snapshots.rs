//! Takes and deletes the snapshots of local volumes.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use node_storage::{GroupWriters, PodWriters};
use plan_core::objects::{annotation, label};
use plan_core::snapshots::types::VolumeSnapshotContent;
use plan_core::snapshots::work::{self, SnapshotStep, SnapshotWork};
use plan_core::{Action, ObjectRef};
use storage_plan::group::{SCHEDULE_LABEL, SKIP_TRASH_ANNOTATION};
use storage_plan::space::trash::RETENTION;
use tokio_util::sync::CancellationToken;
use tunnel::service::ServiceStream;
use volumes::{SnapshotSource, VolumeError, VolumeSpec, Volumes, Writers};

use super::failure::Failure;
use crate::clock::now;
use crate::host::Host;
use crate::work::blocking;

/// Creates, finds or deletes a snapshot's data, and records the result on its object.
pub(super) async fn snapshot(
    host: &Arc<Host>,
    work: SnapshotWork,
    cancellation: CancellationToken,
    leader: Option<ServiceStream>,
) -> Result<(), Failure> {
    let content = host.informers.world().snapshot_contents.get("", &work.content.name).cloned();
    // The content was deleted, so there is nothing to do.
    let Some(content) = content else { return Ok(()) };
    let volumes = Arc::clone(&host.volumes);
    let handle = work.handle.clone();
    let result = match work.step {
        SnapshotStep::Delete { on_success } => {
            // The task that empties the trash does the slow removal. Backdating covers a restart before that.
            let skips_trash = annotation(&content.metadata, SKIP_TRASH_ANNOTATION) == Some("true");
            let deleted_at = SystemTime::now() - if skips_trash { RETENTION } else { Duration::ZERO };
            let deleted = blocking(move || delete_snapshot(&volumes, &handle, deleted_at)).await;
            if skips_trash && deleted.is_ok() {
                host.expired_snapshots.add(work.handle);
            }
            deleted.map(|()| *on_success)
        }
        SnapshotStep::Import => {
            blocking(move || volumes.describe(&handle)).await.map(|spec| ready(&content, &spec))
        }
        SnapshotStep::Take { volume } => {
            let is_device = content.spec.source_volume_mode.as_deref() == Some("Block");
            let writers =
                PodWriters::new(Arc::clone(host) as _, &volume, snapshot_ref(&content), cancellation);
            let is_scheduled = label(&content.metadata, SCHEDULE_LABEL).is_some();
            let copy = if is_scheduled { Volumes::copy_on_schedule } else { Volumes::copy };
            let taken = blocking(move || {
                let spec = snapshot_spec(volumes.describe(&volume)?, handle, is_device);
                let take = |writers: &dyn Writers| {
                    copy(&volumes, &spec, &volume, writers).and_then(|_| volumes.describe(&spec.name))
                };
                let Some(stream) = leader else { return take(&writers) };
                let group = GroupWriters::new(writers, stream);
                take(&group).inspect(|taken| group.report(&taken.version()))
            });
            taken.await.map(|spec| ready(&content, &spec))
        }
    };
    let (write, failure) = match result {
        Ok(write) => (Some(write), None),
        Err(VolumeError::Cancelled) => return Ok(()),
        Err(error) => {
            let write = work::mark_failed(&content, &now().to_string(), &error.to_string());
            // Events of cluster-scoped objects are stored in `default`, and the error may contain a command's output.
            let message = "the snapshot operation failed; see status.error".to_owned();
            (write, Some(Failure::new("SnapshotCreationFailed", message)))
        }
    };
    if let Some(write) = write {
        match host.provisioner.executor.execute_action(&write).await {
            Err(error) if !error.is_stale() => {
                return Err(Failure::new("SnapshotContentObjectUpdateFailed", error.to_string()));
            }
            _ => {}
        }
    }
    failure.map_or(Ok(()), Err)
}

/// Moves a snapshot to the trash. Its object names no disk, so it is known to be gone only if all disks are mounted.
fn delete_snapshot(volumes: &Volumes, handle: &str, now: SystemTime) -> Result<(), VolumeError> {
    if volumes.delete(handle, now)? || volumes.trash()?.iter().any(|trashed| trashed.name == handle) {
        return Ok(());
    }
    volumes.disk_errors().pop().map_or(Ok(()), Err)
}

fn ready(content: &VolumeSnapshotContent, spec: &VolumeSpec) -> Action {
    let taken_at = spec.snapshot.as_ref().map_or(0, |snapshot| snapshot.taken_at);
    work::mark_ready(content, taken_at, i64::try_from(spec.capacity_bytes).unwrap_or(i64::MAX))
}

/// The VolumeSnapshot of a content.
fn snapshot_ref(content: &VolumeSnapshotContent) -> ObjectRef {
    let snapshot = content.spec.volume_snapshot_ref.clone();
    ObjectRef {
        api_version: "snapshot.storage.k8s.io/v1".to_owned(),
        kind: "VolumeSnapshot".to_owned(),
        namespace: snapshot.namespace.unwrap_or_default(),
        name: snapshot.name.unwrap_or_default(),
        uid: snapshot.uid.unwrap_or_default(),
    }
}

/// Returns the metadata to store with a snapshot: its source volume and that volume's properties.
fn snapshot_spec(source_spec: VolumeSpec, name: String, is_device: bool) -> VolumeSpec {
    let backing = if is_device { volumes::Backing::Image } else { volumes::Backing::Directory };
    let snapshot = Some(SnapshotSource { volume: source_spec.name.clone(), taken_at: 0 });
    VolumeSpec {
        name,
        backing,
        fs_type: None,
        mount_options: Vec::new(),
        enforce_size: false,
        snapshot,
        ..source_spec
    }
}
