//! Executes the steps of a VolumeMove.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use client::send_json;
use http::Method;
use jiff::Timestamp;
use planner::fencing::is_lost;
use planner::objects::{name, namespace, uid};
use planner::placement::protocol::Command;
use planner::placement::{DiskStep, Obstacle, Placement, generation, home};
use planner::volume_move::{
    MovePhase, Step, Unit, VolumeMove, after_failure, fail, next_step, promotion, target_volume,
};
use planner::world::object_ref;
use planner::{ObjectRef, Plan, World};
use serde_json::json;
use tokio_util::sync::CancellationToken;
use volumes::VolumeSpec;

use super::placement::{Session, complete_commits};
use super::transfers::{Source, Transfers};
use super::{milliseconds, nanoseconds};
use crate::Context;

/// The number of passes before the pods are stopped, if each is much shorter than the last.
const MAX_CATCH_UP_PASSES: usize = 5;
/// A pass that takes less than this leaves few enough changes.
const SHORT_PASS: Duration = Duration::from_secs(1);

/// An error that another attempt would repeat.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Rejected(String);

/// Runs a move until it ends or a step fails.
pub(crate) async fn run(cx: Arc<Context>, initial: Arc<VolumeMove>, cancel: CancellationToken) -> Result<()> {
    let task = Task { cx: &cx, reference: object_ref(&*initial), cancel };
    let Err(error) = task.run().await else { return Ok(()) };
    cx.moves.survey_needed.notify_one();
    let plan = {
        let (world, message, now) = (cx.informers.world(), format!("{error:#}"), Timestamp::now());
        let Some(current) = task.find(&world) else { return Ok(()) };
        if is_permanent(&error) && current.status.phase == MovePhase::Copying {
            fail(&current, &message, now)
        } else {
            after_failure(&world, &current, &message, now)
        }
    };
    task.write(&plan).await?;
    Err(error)
}

fn is_permanent(error: &anyhow::Error) -> bool {
    use transfer::Error::{NoSpace, Unsupported};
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
        Some((next_step(world, &current, Timestamp::now()), current))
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
                    self.unless_cancelled(self.wait(&step, wait.message(blocker))).await?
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

    /// Opens the placement of each volume on its source and the target, and completes any earlier handoff.
    async fn open_placements(&self, sources: &[Source], target: &str) -> Result<Vec<Session<'_>>> {
        let mut sessions = Vec::new();
        for source in sources {
            let nodes = BTreeSet::from([source.node.clone(), target.to_owned()]);
            let mut session = Session::open(self.cx, &source.replica.name, &nodes).await;
            session.require(&source.node)?;
            session.require(target)?;
            if let Some(obstacle) = session.repair().await? {
                bail!("{obstacle}");
            }
            sessions.push(session);
        }
        Ok(sessions)
    }

    /// Copies the last changes while the sources keep pods away, and hands the volumes over.
    async fn switch(&self, current: &VolumeMove) -> Result<()> {
        let (sources, target) = (self.sources(current)?, &*current.status.target_node);
        // A transfer fails to open if an earlier attempt has activated its replica, which the repair then discovers.
        let transfers = Transfers::open(self.cx, &sources, target).await;
        let mut sessions = self.open_placements(&sources, target).await?;
        if self.sources(current)? != sources {
            return Ok(());
        }
        let mut transfers = transfers?;
        for (source, session) in sources.iter().zip(&mut sessions) {
            session.run(&source.node, Command::Lock).await?;
        }
        let now = Timestamp::now();
        transfers.capture().await?;
        transfers.commit(nanoseconds(now)).await?;
        transfers.close();
        for session in &mut sessions {
            // Read the replica's new state.
            session.run(target, Command::Execute(Vec::new())).await?;
        }
        if !matches!(self.plan(&self.cx.informers.world()), Some((Step::Switch, _))) {
            return Ok(());
        }
        for (source, session) in sources.iter().zip(&mut sessions) {
            let handoff = {
                let world = self.cx.informers.world();
                let volume = world.volumes.get("", &session.volume).context("the PV was deleted")?;
                Placement::handoff(&world, volume, &session.copies, (target, nanoseconds(now)), now)
            };
            session.run(&source.node, Command::Execute(vec![DiskStep::Record(handoff)])).await?;
        }
        repair_all(&mut sessions).await?;
        if !self.sources(current)?.is_empty() {
            bail!("node {target} did not activate its copy");
        }
        Ok(())
    }

    async fn promote(&self, current: &VolumeMove) -> Result<()> {
        let (volumes, target, nodes) = {
            let world = self.cx.informers.world();
            let unit = Unit::of(&world, namespace(&current.metadata), &current.spec.claim_name);
            let volumes: Vec<String> =
                unit.volumes.values().map(|(_, pv)| name(&pv.metadata).to_owned()).collect();
            let nodes =
                world.nodes.iter().map(|node| name(&node.metadata)).filter(|node| !is_lost(&world, node));
            let target = promotion::target(&world, current, &unit).map_err(Rejected)?;
            (volumes, target.to_owned(), nodes.map(str::to_owned).collect::<BTreeSet<_>>())
        };
        let mut sessions = Vec::new();
        for volume in &volumes {
            sessions.push(Session::open(self.cx, volume, &nodes).await);
        }
        complete_commits(&mut sessions, &target).await?;
        repair_all(&mut sessions).await?;
        let copies =
            sessions.iter().map(|session| (session.volume.clone(), session.copies.clone())).collect();
        let plan = {
            let world = self.cx.informers.world();
            let Some((Step::Promote, current)) = self.plan(&world) else { return Ok(()) };
            promotion::plan(&world, &current, &copies, Timestamp::now())
        };
        self.write(&plan).await?;
        match repair_all(&mut sessions).await? {
            Some(obstacle) if current.status.phase == MovePhase::Switching => bail!("{obstacle}"),
            _ => Ok(()),
        }
    }
}

/// Repairs all volumes, even if that fails for some. Returns an obstacle that a promotion could remove.
async fn repair_all(sessions: &mut [Session<'_>]) -> Result<Option<Obstacle>> {
    let mut lost = None;
    for result in futures::future::join_all(sessions.iter_mut().map(Session::repair)).await {
        match result? {
            Some(obstacle @ Obstacle::NoResponse(_)) => bail!("{obstacle}"),
            obstacle => lost = lost.or(obstacle),
        }
    }
    Ok(lost)
}
