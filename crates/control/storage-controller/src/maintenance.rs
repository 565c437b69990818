//! Runs a BackupMaintenance. A new leader repeats an interrupted one from its start.

mod ceiling;
mod compare;
mod copy;
mod execute;
mod list;
mod nodes;
mod parts;
mod recover;
mod smaller;
#[cfg(test)]
mod tests;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use plan_core::Plan;
use plan_core::objects::{annotation, label, name, namespace};
use storage_plan::backup::maintenance::{BackupMaintenance, BackupMaintenanceStatus};
use storage_plan::backup::{Progress, SCHEDULE_LABEL, check};
use storage_plan::operation::Reason;
use storage_plan::operation::maintenance::{YIELDING, finish, yields_to_restore};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::driver::Execute;
use crate::{Context, Error, ErrorContext, Result, blocking};
pub use execute::execute;

impl Execute for BackupMaintenance {
    type Cache = ();

    async fn execute(
        self: &Arc<Self>,
        cx: &Arc<Context>,
        (): &(),
        (): &mut (),
        cancel: &CancellationToken,
    ) -> Result<Plan> {
        let ceiling = self.spec.prune.as_ref().and_then(|prune| prune.ceiling.as_ref());
        if let Some(spec) = ceiling.filter(|ceiling| ceiling.nodes) {
            let result = nodes::run(cx, self, spec).await?;
            return Ok(finish(&cx.latest(self), result, cx.now()));
        }
        let result = match &self.spec.recover {
            Some(spec) => recover::run(cx, self, spec, cancel).await?,
            None if self.spec.compare.is_some() => compare::run(cx, self).await,
            None => attempt_until_restore(cx, self, cancel).await.map_err(|error| match error.reason() {
                // The cluster's own operations take turns for as long as they need.
                Reason::Locked if restic_repo::Lock::is_any_held() => {
                    Error::Classified(Reason::Queued, error.to_string())
                }
                _ => error,
            })?,
        };
        Ok(finish(&cx.latest(self), result, cx.now()))
    }
}

/// Runs an attempt, and interrupts a prune as soon as a restore needs its repository. That is safe at any step.
async fn attempt_until_restore(
    cx: &Context,
    run: &Arc<BackupMaintenance>,
    cancel: &CancellationToken,
) -> Result<BackupMaintenanceStatus> {
    let interrupt = cancel.child_token();
    let mut work = Box::pin(attempt(cx, run, &interrupt));
    tokio::select! {
        biased;
        result = &mut work => return result,
        () = cx.wait_for(|world| yields_to_restore(run, world).then_some(())) => {}
    }
    tracing::info!(
        object.namespace = namespace(&run.metadata),
        object.name = name(&run.metadata),
        "interrupting the prune for a restore"
    );
    interrupt.cancel();
    // The prune releases its own lock after its last deletion, so the restore never reads beside it.
    work.await.map_err(|_| Error::Classified(Reason::Queued, YIELDING.to_owned()))
}

async fn attempt(
    cx: &Context,
    run: &Arc<BackupMaintenance>,
    cancel: &CancellationToken,
) -> Result<BackupMaintenanceStatus> {
    if let Some(spec) = &run.spec.password {
        let step = Box::pin(cx.change_password(&run.spec.repository, spec));
        return with_progress(cx, run, || (0, 0), step).await.map(execute::completed);
    }
    let opening = cx.open_repository(namespace(&run.metadata), &run.spec.repository);
    let repository = with_progress(cx, run, || (0, 0), opening).await?;
    let described = cx.find_repository(namespace(&run.metadata), &run.spec.repository)?;
    if run.spec.list.is_some() && annotation(&run.metadata, check::ANNOTATION).is_some() {
        with_progress(cx, run, || (0, 0), cx.check_backups(&described, &repository)).await?;
    }
    let (report, counters) = watch::channel((0, 0));
    let limit = bandwidth_limit(cx, run);
    let started = Instant::now();
    let cancel = cancel.clone();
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
    if let Some(spec) = &run.spec.copy {
        let work = Box::pin(copy::run(cx, (run, spec), repository, observer));
        return with_progress(cx, run, || *counters.borrow(), work).await.context("cannot copy the backups");
    }
    let clock = cx.clock.clone();
    let ancestry = cx.ancestry();
    let cluster = execute::Cluster {
        world: cx.informers.snapshot(),
        repository: Arc::clone(&described),
        run: Arc::clone(run),
    };
    let work = blocking(move || execute::execute_in(&repository, (&ancestry, &cluster), &clock, &observer));
    let result = with_progress(cx, run, || *counters.borrow(), work).await?;
    // The operation's own result must not be lost: the next check finds the same.
    if !run.spec.is_query()
        && let Err(error) = cx.record_losses(&described, &result, run.spec.verify.is_some()).await
    {
        tracing::warn!("cannot record the result with the repository: {error}");
    }
    Ok(result)
}

/// Returns the limit of the run's schedule, in bytes per second.
fn bandwidth_limit(cx: &Context, run: &BackupMaintenance) -> Option<u64> {
    let world = cx.informers.world();
    let schedule =
        world.backup_schedules.get(namespace(&run.metadata), label(&run.metadata, SCHEDULE_LABEL)?)?;
    storage_plan::backup::bandwidth_limit(schedule)
}

/// Awaits `work`, and meanwhile writes the bytes done and the total, or an outage of a repository, to the status.
async fn with_progress<T>(
    cx: &Context,
    run: &BackupMaintenance,
    counters: impl Fn() -> (u64, u64),
    work: impl Future<Output = T>,
) -> T {
    let mut last_done = 0;
    let report = |status: &mut BackupMaintenanceStatus, elapsed| {
        let (done, total) = counters();
        let is_stalled = std::mem::replace(&mut last_done, done) == done;
        let references = [&run.spec.repository].into_iter().chain(run.spec.copy.iter().map(|copy| &copy.to));
        let mut used = references.filter_map(|one| cx.find_repository(namespace(&run.metadata), one).ok());
        (status.message, status.progress) =
            match used.find(|repository| repository.status.reason == Reason::Unavailable.as_str()) {
                Some(repository) if is_stalled => (repository.status.message.clone(), None),
                _ if total > 0 => (String::new(), Some(Progress::new(done, total, elapsed))),
                _ => return,
            };
        status.reason = None;
    };
    cx.with_progress(run, work, report).await
}
