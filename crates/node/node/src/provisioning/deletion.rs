//! Moves deleted volumes to the trash, and empties it.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::objects::annotation;
use plan_core::storage::claim_record;
use plan_core::{Action, ObjectRef};
use storage_plan::group::SKIP_TRASH_ANNOTATION;
use storage_plan::space::trash::RETENTION;
use tokio::time::{sleep, timeout};

use super::failure::Failure;
use crate::host::Host;
use crate::work::blocking;

/// The interval between checks for expired trash.
const TRASH_CHECK_INTERVAL: Duration = Duration::from_secs(45);
/// The delay after its release up to which the time of a deletion counts as that of the data.
const PROMPT_DELETION: Duration = Duration::from_secs(2);
/// The time for which expired snapshots are collected before a pass.
const BATCH_DELAY: Duration = Duration::from_secs(2);

/// Moves a volume's data to the trash, then deletes its object. The data is moved only once: the object may stay in the
/// cache for a while, during which a user may already have restored the data.
pub(super) async fn delete(host: &Host, volume: ObjectRef, disk: Option<String>) -> Result<(), Failure> {
    let failed = |message: String| Failure::new("VolumeFailedDelete", message);
    if !host.trashed.lock().contains(&volume.uid) {
        let name = volume.name.clone();
        let volumes = Arc::clone(&host.volumes);
        let object = host.informers.world().volumes.get("", &name).cloned();
        let skips_trash = object
            .as_ref()
            .is_some_and(|object| annotation(&object.metadata, SKIP_TRASH_ANNOTATION) == Some("true"));
        let deleted = blocking(move || {
            let disk = volumes.on_disk(disk.as_deref().map(Path::new))?;
            let record =
                object.as_ref().and_then(|object| annotation(&object.metadata, claim_record::ANNOTATION));
            disk.set_claim_record(&name, record);
            let released = object.as_deref().and_then(claim_record::released_at).map(SystemTime::from);
            // That time has only whole seconds, so the node's own is better after a prompt deletion.
            if let Some(time) =
                released.filter(|time| time.elapsed().is_ok_and(|delay| delay > PROMPT_DELETION))
            {
                disk.set_end_of_writes(&name, time)?;
            }
            // The task that empties the trash does the slow removal. Backdating covers a restart before that.
            disk.delete(&name, SystemTime::now() - if skips_trash { RETENTION } else { Duration::ZERO })
        })
        .await;
        deleted.map_err(|e| failed(e.to_string()))?;
        if skips_trash {
            host.expired_snapshots.add(volume.name.clone());
        }
        host.trashed.lock().insert(volume.uid.clone());
    }
    let delete = Action::Delete { target: volume, resource_version: None, grace_period: None };
    match host.provisioner.executor.execute_action(&delete).await {
        Err(error) if !error.is_stale() => Err(failed(error.to_string())),
        _ => Ok(()),
    }
}

/// Applies the reclaim policy to a new volume whose PVC was deleted before the PV could be created.
pub(super) async fn discard(host: &Host, volume: &PersistentVolume) -> Result<(), String> {
    let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
    if policy != Some("Delete") {
        return Ok(());
    }
    let name = volume.metadata.name.clone().unwrap_or_default();
    let volumes = Arc::clone(&host.volumes);
    blocking(move || volumes.delete(&name, SystemTime::now()))
        .await
        .map(drop)
        .map_err(|error| error.to_string())
}

pub(super) async fn empty_trash(host: &Arc<Host>) {
    let started = std::time::Instant::now();
    let mut clock = pod_logs::ExpiryClock::default();
    loop {
        // A clock that is ahead must not delete data early. The rest of the clean-up does not depend on it.
        let now = clock.check(jiff::Timestamp::now(), started.elapsed()).map(SystemTime::from);
        let volumes = Arc::clone(&host.volumes);
        let snapshots = host.expired_snapshots.take();
        match blocking(move || volumes.expire_trash(now, &snapshots)).await {
            Ok(removed) if removed.is_empty() => {}
            Ok(removed) => tracing::info!("emptied from the trash: {}", removed.join(", ")),
            Err(error) => tracing::warn!("cannot empty the volume trash: {error}"),
        }
        let volumes = Arc::clone(&host.volumes);
        if let Err(error) = blocking(move || volumes.expire_partial_volumes(SystemTime::now())).await {
            tracing::warn!("cannot remove the partial volumes of abandoned restores: {error}");
        }
        if timeout(TRASH_CHECK_INTERVAL, host.expired_snapshots.added.notified()).await.is_ok() {
            // Snapshots expire in batches, and each pass visits all that remain.
            sleep(BATCH_DELAY).await;
        }
    }
}
