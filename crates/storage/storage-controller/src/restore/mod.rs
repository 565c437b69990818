//! Executes Restores, one [`Step`] at a time.
//!
//! The status records the progress, but grants nothing: after a restart, permissions are checked again and the data
//! to restore is derived again from the spec.

mod access;
mod adapt;
mod cleanup;
mod custom;
mod gitops;
mod migrate;
mod objects;
mod rehearsal;
mod resolve;
mod selection;
mod source;
mod staging;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use backoff::Backoff;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use planner::objects::{is_terminating, name, namespace};
use planner::world::object_ref;
use planner::{Action, EventType, World};
use serde_json::{Value, json};
use storage_plan::restore::{Restore, RestorePhase, Step, next_step, release};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::Context;
use access::Requester;
use source::Source;

/// The delays between attempts at a step.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// The time for which a step is retried as long as no data has been replaced. Later steps are retried indefinitely.
const RETRY_PERIOD: Duration = Duration::from_secs(120);

/// An error that a retry cannot fix.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Fatal(String);

/// A running restore.
struct Job {
    cx: Arc<Context>,
    /// The object when the task started. [`Job::current`] has the current status.
    restore: Arc<Restore>,
    /// The namespace that receives the data.
    namespace: String,
    requester: Requester,
    cancel: CancellationToken,
}

/// Runs a restore until it has finished or is deleted, and cleans up.
pub(crate) async fn run(cx: Arc<Context>, restore: Arc<Restore>, cancel: CancellationToken) -> Result<()> {
    let requester = Requester::new(&cx, &restore);
    let job =
        Job { namespace: restore.target_namespace(), cx, restore, requester, cancel: cancel.child_token() };
    let stop_transfers = job.cancel.clone().drop_guard();
    let deleted = job.cx.wait_for(|world| {
        job.find(world).is_none_or(|restore| is_terminating(&restore.metadata)).then_some(())
    });
    tokio::select! {
        biased;
        () = cancel.cancelled() => return Ok(()),
        () = deleted => {}
        result = job.drive() => result?,
    }
    drop(stop_transfers);
    job.clean_up().await
}

fn is_fatal(error: &anyhow::Error) -> bool {
    if let Some(kube::Error::Api(status)) = error.downcast_ref() {
        return matches!(status.code, 400 | 403 | 404 | 413 | 422);
    }
    error.is::<Fatal>()
        || matches!(
            error.downcast_ref(),
            Some(
                restic_repo::Error::Damaged { .. }
                    | restic_repo::Error::Corrupt { .. }
                    | restic_repo::Error::Unknown { .. }
            )
        )
}

impl Job {
    fn find<'w>(&self, world: &'w World) -> Option<&'w Arc<Restore>> {
        let meta = &self.restore.metadata;
        world.restores.get(namespace(meta), name(meta)).filter(|found| found.metadata.uid == meta.uid)
    }

    fn current(&self) -> Arc<Restore> {
        Arc::clone(self.find(&self.cx.informers.world()).unwrap_or(&self.restore))
    }

    async fn drive(&self) -> Result<()> {
        let (mut source, mut backoff, mut failing_since) = (None, BACKOFF, None);
        while self.current().is_running() {
            let Err(error) = self.step(&mut source).await else {
                (backoff, failing_since) = (BACKOFF, None);
                continue;
            };
            let phase = self.current().status.phase;
            let must_continue = matches!(phase, RestorePhase::Replacing | RestorePhase::Starting)
                || matches!(error.downcast_ref(), Some(restic_repo::Error::Locked { .. }));
            let is_overdue = failing_since.get_or_insert_with(Instant::now).elapsed() > RETRY_PERIOD;
            if is_fatal(&error) || (is_overdue && !must_continue) {
                return self.finish(Some(format!("{error:#}"))).await;
            }
            self.patch_status(json!({"message": format!("{error:#}")})).await?;
            tokio::time::sleep(backoff.next_delay()).await;
        }
        Ok(())
    }

    async fn step(&self, source: &mut Option<Source>) -> Result<()> {
        let source = match source {
            Some(source) => source,
            None => source.insert(self.load_source().await?),
        };
        let restore = self.current();
        let step = next_step(&self.cx.informers.world(), &restore);
        match &step {
            Step::Resolve => self.resolve(source).await,
            Step::CreateClaim(claim) => self.create_claim(source, claim).await,
            Step::Stage => {
                self.stage(source).await?;
                self.save_reverted_objects(source).await?;
                self.enter(RestorePhase::Stopping).await
            }
            Step::Replace => {
                self.replace().await?;
                self.enter(RestorePhase::Starting).await
            }
            Step::Start => {
                self.restore_objects(source).await?;
                self.release_claims().await?;
                // Pruning need not wait for the test.
                source.backup = None;
                match restore.spec.rehearsal {
                    Some(_) => self.enter(RestorePhase::Testing).await,
                    None => self.finish(None).await,
                }
            }
            Step::Test => {
                self.with_deadline("the command", self.run_command()).await??;
                self.finish(None).await
            }
            Step::Write(actions) => self.write(actions).await,
            Step::Wait(blocker, _) => {
                let changed = self.cx.wait_for(|world| (next_step(world, &restore) != step).then_some(()));
                self.with_deadline(&planner::objects::display_name(blocker), changed).await
            }
            Step::Enter(phase) => self.enter(*phase).await,
            Step::Fail(message) => bail!(Fatal(message.clone())),
        }
    }

    async fn write(&self, actions: &[Action]) -> Result<()> {
        for action in actions {
            self.cx.executor.execute_action(action).await?;
        }
        Ok(())
    }

    async fn release_claims(&self) -> Result<()> {
        let restore = self.current();
        let actions = release(&self.cx.informers.world(), &restore);
        self.write(&actions).await
    }

    async fn patch_status(&self, status: Value) -> Result<()> {
        self.cx.patch_status(&object_ref(&*self.restore), status).await
    }

    async fn enter(&self, phase: RestorePhase) -> Result<()> {
        let mut volumes = self.current().status.volumes.clone();
        // From the first exchange to the last, the volumes are from different times.
        if phase >= RestorePhase::Replacing {
            volumes.iter_mut().for_each(|volume| volume.incomplete = phase == RestorePhase::Replacing);
        }
        self.patch_status(json!({"phase": phase, "volumes": volumes, "message": null, "progress": null,
            "replaced": phase > RestorePhase::Replacing,
            "lastTransitionTime": Time(self.cx.now())}))
            .await
    }

    async fn finish(&self, error: Option<String>) -> Result<()> {
        let now = self.cx.now();
        let created = self.restore.metadata.creation_timestamp.as_ref().map_or(now, |time| time.0);
        let seconds = now.duration_since(created).as_secs();
        let (phase, reason, event_type) = match error {
            Some(_) => (RestorePhase::Failed, "Failed", EventType::Warning),
            None => (RestorePhase::Completed, "Complete", EventType::Normal),
        };
        let message = error.clone().unwrap_or_else(|| format!("completed in {seconds} s"));
        self.patch_status(json!({"phase": phase, "message": error, "progress": null,
            "durationSeconds": seconds, "lastTransitionTime": Time(now)}))
            .await?;
        if !self.restore.spec.dry_run {
            self.cx.event(&object_ref(&*self.restore), event_type, reason, &message);
        }
        Ok(())
    }
}
