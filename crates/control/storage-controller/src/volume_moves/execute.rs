//! Executes the steps of a VolumeMove.

mod handoff;

use std::sync::Arc;

use http::Method;
use informers::{Executor, send_json};
use plan_core::identity::object_ref;
use plan_core::{ObjectRef, Plan, World};
use serde_json::json;
use storage_plan::operation::HasStatus;
use storage_plan::placement::{Location, home};
use storage_plan::volume_move::{MovePhase, Step, VolumeMove, VolumeMoveExt, next_step, target_volume};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use volumes::VolumeSpec;

use super::transfers::{Source, Transfers};
use super::{images, milliseconds};
use crate::driver::Execute;
use crate::{Context, Error, Result, decisions};

impl Execute for VolumeMove {
    type Cache = ();

    async fn execute(
        self: &Arc<Self>,
        cx: &Arc<Context>,
        step: &Step,
        (): &mut (),
        cancel: &CancellationToken,
    ) -> Result<Plan> {
        let task = Task { cx, object: self, reference: object_ref(&**self), cancel };
        task.run(self, step).await.inspect_err(|_| cx.moves.survey_needed.notify_one())?;
        Ok(Plan::default())
    }

    /// Only copies are abandoned at once. The other steps are short, and some hand over several volumes.
    fn is_critical(step: &Step) -> bool {
        !matches!(step, Step::Copy | Step::CatchUp(_))
    }

    fn log_decisions(&self, previous: &Self) {
        if self.status.phase != previous.status.phase {
            decisions::move_phase(self);
        }
    }

    fn executor(cx: &Context) -> &Executor {
        &cx.moves.executor
    }
}

struct Task<'a> {
    cx: &'a Context,
    object: &'a VolumeMove,
    reference: ObjectRef,
    cancel: &'a CancellationToken,
}

impl Task<'_> {
    fn plan(&self, world: &World) -> Option<(Step, Arc<VolumeMove>)> {
        let current =
            self.object.latest(world).filter(|found| found.is_running() && !self.cancel.is_cancelled())?;
        Some((next_step(world, current, self.cx.now()), Arc::clone(current)))
    }

    async fn write(&self, plan: &Plan) -> Result<()> {
        Ok(self.cx.moves.executor.execute(plan).await?)
    }

    async fn run(&self, current: &VolumeMove, step: &Step) -> Result<()> {
        match step {
            Step::Write(_) if current.status.phase == MovePhase::Pending => {
                let _starting = self.cx.moves.starting.lock().await;
                let Some((Step::Write(plan), _)) = self.plan(&self.cx.informers.world()) else {
                    return Ok(());
                };
                self.write(&plan).await
            }
            Step::Write(plan) => self.write(plan).await,
            Step::Switch => self.switch(current).await,
            Step::Promote => self.promote(current).await,
            Step::Evict(pod) => self.evict(pod).await,
            Step::Copy => self.copy(current).await,
            Step::CatchUp(_) => self.catch_up(current).await,
            Step::Wait(..) => unreachable!("the driver waits"),
        }
    }

    /// Returns the volumes that have yet to move.
    fn sources(&self, current: &VolumeMove) -> Result<Vec<Source>> {
        let world = self.cx.informers.world();
        let target = world.nodes.get("", &current.status.target_node);
        let target = target.ok_or_else(|| Error::Other("the target node was deleted".to_owned()))?;
        let sources = current.remaining(&world).map(|(moved, volume)| {
            let new = target_volume(&world, &self.reference.namespace, moved, target)
                .map_err(|error| Error::Rejected(error.to_string()))?;
            let node = home(&world, volume).to_owned();
            Ok(Source {
                node,
                generation: Location::of(volume).generation,
                replica: VolumeSpec::from_volume(&new),
            })
        });
        sources.collect()
    }

    /// Opens the transfers, and clears the message of an earlier wait or error.
    async fn resume(&self, current: &VolumeMove) -> Result<Transfers> {
        self.check_new_class(current).await?;
        images::fetch_for_move(self.cx, current).await.map_err(|error| match error {
            images::Error::Unavailable { .. } => Error::Rejected(error.to_string()),
            images::Error::Disconnected(..) => Error::Other(error.to_string()),
        })?;
        let transfers =
            Transfers::open(self.cx, current, &self.sources(current)?, &current.status.target_node).await?;
        self.cx.update_status(current, |status| status.message.clear()).await?;
        Ok(transfers)
    }

    /// Checks that quotas and admission policies allow the PVC to have its new StorageClass.
    async fn check_new_class(&self, current: &VolumeMove) -> Result<()> {
        let Some(class) = &current.spec.storage_class_name else { return Ok(()) };
        let ns = &self.reference.namespace;
        let claim = &current.spec.claim_name;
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
                Err(Error::Rejected(status.message))
            }
            response => Ok(response.map(drop)?),
        }
    }

    async fn copy(&self, current: &VolumeMove) -> Result<()> {
        if self.cx.moves.first_copies.available_permits() == 0 {
            let message = "waiting for other moves to finish copying".to_owned();
            self.cx.update_status(current, |status| status.message = message).await?;
        }
        let _permit = self.cx.moves.first_copies.acquire().await.expect("the semaphore is never closed");
        let start = Instant::now();
        let mut transfers = self.resume(current).await?;
        transfers.copy_and_verify(self.cx, current).await?;
        transfers.keep();
        self.cx
            .update_status(current, |status| status.copy_milliseconds = Some(milliseconds(start.elapsed())))
            .await
    }

    async fn catch_up(&self, current: &VolumeMove) -> Result<()> {
        let mut transfers = self.resume(current).await?;
        transfers.ensure_verified(self.cx, current).await?;
        transfers.catch_up(self.cx, current).await?;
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
            Err(kube::Error::Api(status)) => {
                return Err(Error::Other(format!("cannot evict pod/{name}: {}", status.message)));
            }
            response => drop(response?),
        }
        self.cx.moves.executor.refresh(pod).await?;
        Ok(())
    }
}
