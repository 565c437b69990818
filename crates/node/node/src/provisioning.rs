//! Executes the volume actions of `plan_core::storage::actions`. Upstream leaves this to an
//! external provisioner.

mod copies;
pub(crate) mod creation;
pub(crate) mod deletion;
pub(crate) mod expansion;
pub(crate) mod expired_snapshots;
pub(crate) mod failure;
mod group_copy;
pub(crate) mod group_requests;
pub(crate) mod host_paths;
mod pod_mounts;
mod report;
pub(crate) mod snapshots;

use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use plan_core::snapshots::work::SnapshotStep;
use plan_core::storage::actions::{self, VolumeAction};
use plan_core::world::to_value;
use plan_core::{Action, EventType, Object};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tunnel::service::ServiceStream;
use volumes::VolumeSpec;

use self::creation::{create_volume, warn_if_larger_than_disk};
use self::deletion::{delete, discard, empty_trash};
use self::expansion::expand;
use self::failure::{Failure, FailureReporter, PROVISIONING_FAILED, involved_object};
use self::snapshots::snapshot;
use crate::host::Host;
use crate::snapshot_hooks;
use crate::work::blocking;
use copies::Copies;

/// The backoff after a failure.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));

/// Reconciles PVCs and volumes. Never returns.
pub(crate) async fn run(host: Arc<Host>) {
    let changed = Arc::new(Notify::new());
    let waker = Arc::clone(&changed);
    host.informers.on_change(move |_, change| {
        let object = change.new.as_ref().or(change.old.as_ref());
        if matches!(
            object,
            Some(
                Object::PersistentVolumeClaim(_)
                    | Object::PersistentVolume(_)
                    | Object::StorageClass(_)
                    | Object::Node(_)
                    | Object::Pod(_)
                    | Object::VolumeSnapshot(_)
                    | Object::VolumeSnapshotContent(_)
            )
        ) {
            waker.notify_one();
        }
    });
    let volumes = Arc::clone(&host.volumes);
    if let Err(error) = blocking(move || volumes.remove_unfinished_copies()).await {
        tracing::warn!("cannot remove unfinished volume copies: {error}");
    }
    let reporter = FailureReporter::default();
    let report = report::run(&host, reporter.failed_claims.subscribe());
    tokio::join!(provision(&host, &changed, reporter), empty_trash(&host), report, host_paths::run(&host));
}

async fn provision(host: &Arc<Host>, changed: &Notify, mut reporter: FailureReporter) {
    let mut backoff = BACKOFF;
    let mut copies = Copies::new();
    // Run the `after-snapshot` hooks of interrupted copies before starting new ones.
    let resuming = snapshot_hooks::resume_interrupted(host);
    let mut has_resumed = false;
    tokio::pin!(resuming);
    loop {
        let actions = {
            let dir = host.config.volumes_dir.display().to_string();
            let world = host.informers.world();
            host.trashed.lock().retain(|uid| world.find_uid("PersistentVolume", uid).is_some());
            actions::plan(&world, &host.config.name, &dir)
        };
        copies.cancel_unplanned(&actions);
        reporter.forget_unplanned(&actions);
        let started = Instant::now();
        let mut failed = false;
        for action in actions {
            let object = involved_object(&action);
            if copies.is_running(&object) {
                continue;
            }
            if copies_data(&action) {
                if has_resumed {
                    copies.start(host, action, started);
                }
                continue;
            }
            let result = execute(host, action, CancellationToken::new(), None).await;
            failed |= result.is_err();
            reporter.report(host, &object, result);
        }
        // Retry on a timer, because there is no notification when disk space is freed.
        let retry_delay = if failed {
            backoff.next_delay()
        } else {
            backoff.reset();
            Duration::MAX
        };
        let retry = copies.next_retry(started);
        tokio::select! {
            () = changed.notified() => {}
            () = host.group_copies.added.notified() => {}
            () = &mut resuming, if !has_resumed => has_resumed = true,
            (object, result) = copies.next() => reporter.report(host, &object, result),
            () = copies::sleep_until_opt(retry) => {}
            () = tokio::time::sleep(retry_delay) => {}
        }
    }
}

/// Returns whether the action copies a whole volume, which can be slow.
fn copies_data(action: &VolumeAction) -> bool {
    match action {
        VolumeAction::ProvisionVolume { source, .. } => source.is_some(),
        VolumeAction::Snapshot(work) => matches!(work.step, SnapshotStep::Take { .. }),
        VolumeAction::DeleteVolume { .. } | VolumeAction::Expand(_) => false,
    }
}

/// Executes a planned action. A copy stops soon after `cancellation` is cancelled. The snapshot of a group
/// has a stream to the `leader`.
async fn execute(
    host: &Arc<Host>,
    action: VolumeAction,
    cancellation: CancellationToken,
    leader: Option<ServiceStream>,
) -> Result<(), Failure> {
    match action {
        VolumeAction::ProvisionVolume { claim, volume, source } => {
            let failed = |message: String| Failure::new(PROVISIONING_FAILED, message);
            let name = volume.metadata.name.clone().unwrap_or_default();
            let path = create_volume(host, &claim, &volume, source, cancellation).await?;
            let mut volume = *volume;
            if let Some(local) = volume.spec.as_mut().and_then(|s| s.local.as_mut()) {
                local.path = path.display().to_string();
            }
            match host.provisioner.executor.execute_action(&Action::Create(to_value(&volume))).await {
                Err(error) if error.is_not_found() => discard(host, &volume).await.map_err(failed),
                Err(error) if !error.is_stale() => Err(failed(error.to_string())),
                _ => {
                    let message = format!("Successfully provisioned volume {name}");
                    host.provisioner.recorder.record(
                        &claim,
                        EventType::Normal,
                        "ProvisioningSucceeded",
                        &message,
                    );
                    warn_if_larger_than_disk(
                        host,
                        &claim,
                        &name,
                        VolumeSpec::from_volume(&volume).capacity_bytes,
                    );
                    Ok(())
                }
            }
        }
        VolumeAction::DeleteVolume { volume, disk } => delete(host, volume, disk).await,
        VolumeAction::Expand(expansion) => expand(host, expansion).await,
        VolumeAction::Snapshot(work) => snapshot(host, work, cancellation, leader).await,
    }
}
