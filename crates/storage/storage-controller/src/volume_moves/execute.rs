//! Executes the steps of a VolumeMove.

mod handoff;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use backoff::Backoff;
use client::send_json;
use http::Method;
use planner::objects::{namespace, uid};
use planner::world::object_ref;
use planner::{ObjectRef, Plan, World};
use serde_json::json;
use storage_plan::placement::{generation, home};
use storage_plan::volume_move::{
    MovePhase, Step, VolumeMove, VolumeMoveExt, after_failure, fail, next_step, target_volume,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use volumes::VolumeSpec;

use super::milliseconds;
use super::transfers::{Source, Transfers};
use crate::Context;

/// The delays after a failed step. They are short, because the pods may be down.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(3));
/// The number of passes before the pods are stopped, if each is much shorter than the last.
const MAX_CATCH_UP_PASSES: usize = 5;
/// A pass that takes less than this leaves few enough changes.
const SHORT_PASS: Duration = Duration::from_secs(1);

/// An error that another attempt would repeat.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Rejected(String);

/// Runs a move until it ends.
pub(crate) async fn run(cx: Arc<Context>, initial: Arc<VolumeMove>, cancel: CancellationToken) -> Result<()> {
    let task = Task { cx: &cx, reference: object_ref(&*initial), cancel };
    let mut backoff = BACKOFF;
    while let Err(error) = task.run().await {
        cx.moves.survey_needed.notify_one();
        let plan = {
            let (world, message, now) = (cx.informers.world(), format!("{error:#}"), cx.now());
            let Some(current) = task.find(&world) else { break };
            if is_permanent(&error) && current.status.phase == MovePhase::Copying {
                fail(&current, &message, now)
            } else {
                after_failure(&world, &current, &message, now)
            }
        };
        task.write(&plan).await?;
        task.cancel.run_until_cancelled(tokio::time::sleep(backoff.next_delay())).await;
    }
    Ok(())
}

fn is_permanent(error: &anyhow::Error) -> bool {
    use volume_sync::Error::{NoSpace, Unsupported};
    error.is::<Rejected>() || matches!(error.downcast_ref(), Some(NoSpace(_) | Unsupported { .. }))
}

struct Task<'a> {
    cx: &'a Context,
    reference: ObjectRef,
    cancel: CancellationToken,
}

impl Task<'_> {
    fn find(&self, world: &World) -> Option<Arc<VolumeMove>> {
        let found = world.volume_moves.get(&self.reference.namespace, &self.reference.name)?;
        (uid(&found.metadata) == self.reference.uid && found.is_running()).then(|| Arc::clone(found))
    }

    fn plan(&self, world: &World) -> Option<(Step, Arc<VolumeMove>)> {
        let current = self.find(world).filter(|_| !self.cancel.is_cancelled())?;
        Some((next_step(world, &current, self.cx.now()), current))
    }

    async fn write(&self, plan: &Plan) -> Result<()> {
        Ok(self.cx.moves.executor.execute(plan).await?)
    }

    async fn run(&self) -> Result<()> {
        loop {
            let starting = self.cx.moves.starting.lock().await;
            let Some((step, current)) = self.plan(&self.cx.informers.world()) else { return Ok(()) };
            let is_start = current.status.phase == MovePhase::Pending && matches!(step, Step::Write(_));
            let _starting = is_start.then_some(starting);
            match step {
                // These hand over several volumes, and get time to complete after a cancellation.
                Step::Switch => self.switch(&current).await?,
                Step::Promote => self.promote(&current).await?,
                Step::Write(plan) => self.write(&plan).await?,
                Step::Evict(pod) => self.evict(&pod).await?,
                Step::Copy => self.unless_cancelled(self.copy(&current)).await?,
                Step::CatchUp(_) => self.unless_cancelled(self.catch_up(&current)).await?,
                Step::Wait(ref blocker, ref wait) => {
                    let message = wait.message(blocker, namespace(&current.metadata));
                    self.unless_cancelled(self.wait(&step, message)).await?;
                }
            }
        }
    }

    async fn unless_cancelled(&self, work: impl Future<Output = Result<()>>) -> Result<()> {
        self.cancel.run_until_cancelled(work).await.unwrap_or(Ok(()))
    }

    async fn wait(&self, step: &Step, message: String) -> Result<()> {
        self.cx.patch_status(&self.reference, json!({"message": message})).await?;
        self.cx.wait_for(|world| self.plan(world).is_none_or(|(next, _)| next != *step).then_some(())).await;
        Ok(())
    }

    /// Returns the volumes that have yet to move.
    fn sources(&self, current: &VolumeMove) -> Result<Vec<Source>> {
        let world = self.cx.informers.world();
        let target =
            world.nodes.get("", &current.status.target_node).context("the target node was deleted")?;
        let sources = current.remaining(&world).map(|(moved, volume)| {
            let new = target_volume(&world, &self.reference.namespace, moved, target).map_err(Rejected)?;
            let node = home(&world, volume).to_owned();
            Ok(Source { node, generation: generation(volume), replica: VolumeSpec::from_volume(&new) })
        });
        sources.collect()
    }

    /// Opens the transfers, and clears the message of an earlier wait or error.
    async fn resume(&self, current: &VolumeMove) -> Result<Transfers> {
        self.check_new_class(current).await?;
        let transfers =
            Transfers::open(self.cx, &self.sources(current)?, &current.status.target_node).await?;
        self.cx.patch_status(&self.reference, json!({"message": null})).await?;
        Ok(transfers)
    }

    /// Checks that quotas and admission policies allow the PVC to have its new StorageClass.
    async fn check_new_class(&self, current: &VolumeMove) -> Result<()> {
        let Some(class) = &current.spec.storage_class_name else { return Ok(()) };
        let (ns, claim) = (&self.reference.namespace, &current.spec.claim_name);
        let path = format!("/api/v1/namespaces/{ns}/persistentvolumeclaims/{claim}?dryRun=All");
        match send_json(
            &self.cx.moves.client,
            Method::PATCH,
            &path,
            &json!({"spec": {"storageClassName": class}}),
        )
        .await
        {
            Err(kube::Error::Api(status)) if matches!(status.code, 400 | 403 | 422) => {
                bail!(Rejected(status.message))
            }
            response => Ok(response.map(drop)?),
        }
    }

    async fn copy(&self, current: &VolumeMove) -> Result<()> {
        if self.cx.moves.first_copies.available_permits() == 0 {
            self.cx
                .patch_status(
                    &self.reference,
                    json!({"message": "waiting for other moves to finish copying"}),
                )
                .await?;
        }
        let _permit = self.cx.moves.first_copies.acquire().await?;
        let start = Instant::now();
        let mut transfers = self.resume(current).await?;
        transfers.precopy(self.cx, &self.reference).await?;
        transfers.keep();
        self.cx
            .patch_status(&self.reference, json!({"copyMilliseconds": milliseconds(start.elapsed())}))
            .await
    }

    async fn catch_up(&self, current: &VolumeMove) -> Result<()> {
        let (mut transfers, mut previous) = (self.resume(current).await?, Duration::MAX);
        for _ in 0..MAX_CATCH_UP_PASSES {
            let start = Instant::now();
            transfers.precopy(self.cx, &self.reference).await?;
            if start.elapsed() < SHORT_PASS || start.elapsed() > previous / 4 * 3 {
                break;
            }
            previous = start.elapsed();
        }
        let next = self.plan(&self.cx.informers.world());
        if let Some((Step::CatchUp(plan), _)) = next {
            self.write(&plan).await?;
        }
        transfers.keep();
        Ok(())
    }

    async fn evict(&self, pod: &ObjectRef) -> Result<()> {
        let ObjectRef { namespace, name, uid, .. } = pod;
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction",
            "metadata": {"name": name, "namespace": namespace}, "deleteOptions": {"preconditions": {"uid": uid}}});
        let path = format!("/api/v1/namespaces/{namespace}/pods/{name}/eviction");
        match send_json(&self.cx.moves.client, Method::POST, &path, &eviction).await {
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
            Err(kube::Error::Api(status)) => bail!("cannot evict pod/{name}: {}", status.message),
            response => drop(response?),
        }
        self.cx.moves.executor.refresh(pod).await?;
        Ok(())
    }
}
