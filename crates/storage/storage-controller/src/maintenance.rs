//! Runs a BackupMaintenance. A new leader repeats an interrupted one from its start.

mod execute;
mod recover;

use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::quantity::Quantity;
pub use execute::execute;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use planner::objects::{label, namespace};
use planner::world::object_ref;
use serde_json::json;
use storage_plan::backup::maintenance::{BackupMaintenance, BackupMaintenanceStatus};
use storage_plan::backup::{Phase, Progress, SCHEDULE_LABEL};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{Context, Failure, blocking};

/// Keeps a status well below etcd's request limit.
const MAX_LISTED_BACKUPS: usize = 2000;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The time for which a lock of another program or an unreachable repository is retried.
const MANUAL_RETRY_TIMEOUT: Duration = Duration::from_secs(6);
const SCHEDULED_RETRY_TIMEOUT: Duration = Duration::from_mins(5);

pub(crate) async fn run(
    cx: Arc<Context>,
    run: Arc<BackupMaintenance>,
    cancel: CancellationToken,
) -> anyhow::Result<()> {
    let target = object_ref(&*run);
    if run.status.start_time.is_none() {
        cx.patch_status(&target, json!({"phase": Phase::Running, "startTime": Time(cx.now())})).await?;
    }
    let work = async {
        match &run.spec.recover {
            Some(spec) => recover::run(&cx, &run, spec, &cancel).await,
            None => retry(&cx, &run, &cancel).await,
        }
    };
    let Some(status) = cancel.run_until_cancelled(work).await.filter(|_| !cancel.is_cancelled()) else {
        return Ok(());
    };
    let mut status = BackupMaintenanceStatus { completion_time: Some(Time(cx.now())), ..status? };
    status.backups.drain(..status.backups.len().saturating_sub(MAX_LISTED_BACKUPS));
    if let Some(reason) = status.reason.as_deref().filter(|_| !run.spec.is_query()) {
        cx.event(&target, planner::EventType::Warning, reason, &status.message);
    }
    let mut patch = json!(status);
    patch["progress"] = json!(null);
    cx.patch_status(&target, patch).await
}

/// Returns the final status.
async fn retry(
    cx: &Context,
    run: &Arc<BackupMaintenance>,
    cancel: &CancellationToken,
) -> anyhow::Result<BackupMaintenanceStatus> {
    let is_scheduled = label(&run.metadata, SCHEDULE_LABEL).is_some();
    let timeout = if is_scheduled { SCHEDULED_RETRY_TIMEOUT } else { MANUAL_RETRY_TIMEOUT };
    let mut failing_since = None;
    loop {
        let failure = match attempt(cx, run, cancel).await {
            Ok(status) => return Ok(status),
            Err(failure) => failure,
        };
        // The cluster's own operations take turns for as long as they need.
        if failure.reason == Failure::LOCKED && restic_repo::Lock::is_any_held() {
            failing_since = None;
        }
        if !failure.is_transient() || failing_since.get_or_insert_with(Instant::now).elapsed() >= timeout {
            let (reason, message) = (Some(failure.reason.to_owned()), failure.message);
            return Ok(BackupMaintenanceStatus {
                phase: Phase::Failed,
                reason,
                message,
                ..Default::default()
            });
        }
        cx.patch_status(&object_ref(&**run), json!({"message": failure.message, "progress": null})).await?;
        // The random part separates two operations that keep seeing each other's lock.
        tokio::time::sleep(RETRY_DELAY.mul_f64(rand::random_range(0.5..1.5))).await;
    }
}

async fn attempt(
    cx: &Context,
    run: &Arc<BackupMaintenance>,
    cancel: &CancellationToken,
) -> Result<BackupMaintenanceStatus, Failure> {
    let opening = cx.open_repository(namespace(&run.metadata), &run.spec.repository);
    let repository = with_progress(cx, run, || (0, 0), opening).await?;
    let (report, counters) = watch::channel((0, 0));
    let (limit, started, cancel) = (bandwidth_limit(cx, run), Instant::now(), cancel.clone());
    let observer = move |done: u64, total| {
        report.send_replace((done, total));
        let allowed_at = Duration::from_secs(done.checked_div(limit.unwrap_or(0)).unwrap_or(0));
        if let Some(delay) = allowed_at.checked_sub(started.elapsed()) {
            Handle::current().block_on(cancel.run_until_cancelled(tokio::time::sleep(delay)));
        }
        if cancel.is_cancelled() || report.is_closed() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    };
    let clock = cx.clock.clone();
    let (cluster, object) = (cx.cluster_id(), Arc::clone(run));
    let work = blocking(move || {
        execute(&repository, &object.spec, (&cluster, namespace(&object.metadata)), &clock, &observer)
    });
    with_progress(cx, run, || *counters.borrow(), work).await
}

/// Returns the limit of the run's schedule, in bytes per second.
fn bandwidth_limit(cx: &Context, run: &BackupMaintenance) -> Option<u64> {
    let world = cx.informers.world();
    let schedule =
        world.backup_schedules.get(namespace(&run.metadata), label(&run.metadata, SCHEDULE_LABEL)?)?;
    Quantity::parse(&schedule.spec.bandwidth_limit.as_ref()?.0).ok()?.value().try_into().ok()
}

/// Awaits `work`, and meanwhile writes the bytes done and the total, or an outage of the repository, to the status.
async fn with_progress<T>(
    cx: &Context,
    run: &BackupMaintenance,
    counters: impl Fn() -> (u64, u64),
    work: impl Future<Output = T>,
) -> T {
    let started = Instant::now();
    let (mut work, mut last_done) = (pin!(work), 0);
    loop {
        if let Ok(result) = tokio::time::timeout(PROGRESS_INTERVAL, &mut work).await {
            return result;
        }
        let (done, total) = counters();
        let is_stalled = std::mem::replace(&mut last_done, done) == done;
        let status = match cx.find_repository(namespace(&run.metadata), &run.spec.repository) {
            Ok(repository) if is_stalled && repository.status.reason == Failure::UNAVAILABLE => {
                json!({"message": repository.status.message, "progress": null})
            }
            _ if total > 0 => {
                json!({"message": "", "progress": Progress::new(done, total, started.elapsed())})
            }
            _ => continue,
        };
        // A failed update does not affect the work.
        let _ = cx.patch_status(&object_ref(run), status).await;
    }
}
