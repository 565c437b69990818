//! The steps that hand volumes over: the switch of a move, and a promotion.

use std::collections::BTreeSet;

use futures::FutureExt;
use futures::future::{join, join_all, try_join_all};
use plan_core::World;
use plan_core::fencing::is_lost;
use plan_core::objects::name;
use storage_plan::placement::{DiskStep, Obstacle, Placement};
use storage_plan::volume_move::{MoveError, MovePhase, Step, VolumeMove, VolumeMoveExt, fail, promotion};
use tokio_util::sync::CancellationToken;

use super::Task;
use crate::volume_moves::nanoseconds;
use crate::volume_moves::placement::{Session, complete_commits};
use crate::volume_moves::transfers::{Source, Transfers};
use crate::{Error, ErrorContext, Result};

impl Task<'_> {
    /// Opens the placement of each volume on its source and the target, and completes any earlier handoff.
    async fn open_placements(&self, sources: &[Source], target: &str) -> Result<Vec<Session<'_>>> {
        let mut sessions = Vec::new();
        for source in sources {
            let nodes = BTreeSet::from([source.node.clone(), target.to_owned()]);
            let mut session = Session::open(self.cx, &source.replica.name, &nodes).await;
            session.require(&source.node)?;
            session.require(target)?;
            if let Some(obstacle) = session.repair().await? {
                return Err(Error::Other(obstacle.to_string()));
            }
            sessions.push(session);
        }
        Ok(sessions)
    }

    /// Copies the last changes while the sources keep pods away, and hands the volumes over.
    pub(super) async fn switch(&self, current: &VolumeMove) -> Result<()> {
        let sources = self.sources(current)?;
        let target = &*current.status.target_node;
        // A transfer fails to open if an earlier attempt has activated its replica, which the repair then discovers.
        let transfers = Transfers::open(self.cx, current, &sources, target).await;
        let mut sessions = self.open_placements(&sources, target).await?;
        if self.sources(current)? != sources {
            return Ok(());
        }
        let mut transfers = transfers?;
        // A pod that started after the last capture would write to the source, and the target would lack those writes.
        let locks = sessions.iter_mut().zip(&sources).map(|(session, source)| session.lock(&source.node));
        try_join_all(Vec::from_iter(locks)).await?;
        crate::volume_moves::reverts::check(self.cx, &sessions, target)?;
        transfers.ensure_verified(self.cx, current).await?;
        if current.status.attempts > 1 {
            // A capture is faster, but the source may lack the space to stage the changes.
            transfers.precopy(self.cx, current).await?;
        }
        let now = self.cx.now();
        transfers.capture().await?;
        transfers.commit(nanoseconds(now)).await?;
        transfers.close();
        try_join_all(Vec::from_iter(sessions.iter_mut().map(|session| session.refresh(target)))).await?;
        // The move may have been cancelled during the copy. This is the last check before the source gives up its
        // volume.
        if !matches!(self.plan(&self.cx.informers.world()), Some((Step::Switch, _))) {
            return Ok(());
        }
        let mut records = Vec::new();
        for (source, session) in sources.iter().zip(&mut sessions) {
            let world = self.cx.informers.world();
            let volume = world.volumes.get("", &session.volume).context("the PV was deleted")?;
            let handoff = Placement::handoff(&world, volume, &session.copies, (target, nanoseconds(now)));
            records.push(session.execute(&source.node, vec![DiskStep::Record(handoff)]));
        }
        try_join_all(records).await?;
        let ended = CancellationToken::new();
        let repairing = repair_all(&mut sessions).inspect(|_| ended.cancel());
        let (repaired, released) = join(repairing, self.release_pods(&ended)).await;
        repaired.and(released)?;
        if !self.sources(current)?.is_empty() {
            return Err(Error::Other(format!("node {target} did not activate its copy")));
        }
        Ok(())
    }

    /// Enters the next phase as soon as all PVs point at the target, while the old copies are still being retired.
    async fn release_pods(&self, cancel: &CancellationToken) -> Result<()> {
        let next = self.cx.wait_for(|world| {
            self.plan(world).filter(|(_, current)| current.remaining(world).next().is_none())
        });
        match cancel.run_until_cancelled(next).await {
            Some((Step::Write(plan), _)) => self.write(&plan).await,
            _ => Ok(()),
        }
    }

    pub(super) async fn promote(&self, current: &VolumeMove) -> Result<()> {
        let (volumes, assigned, nodes) = {
            let world = self.cx.informers.world();
            let nodes = plan_core::nodes::workload_nodes(&world)
                .map(|node| name(&node.metadata))
                .filter(|node| !is_lost(&world, node));
            let assigned = promotion::target(&world, current, &promotion::unit(&world, current))
                .map_err(|error| Error::Rejected(error.to_string()))?;
            (
                volumes_of(&world, current),
                assigned.to_owned(),
                nodes.map(str::to_owned).collect::<BTreeSet<_>>(),
            )
        };
        let mut sessions = Vec::new();
        for volume in &volumes {
            sessions.push(Session::open(self.cx, volume, &nodes).await);
        }
        for node in &nodes {
            // Any node may have the newest replicas, but only the assigned one must respond.
            if *node == assigned || sessions.iter().all(|session| session.copies.contains_key(node)) {
                complete_commits(&mut sessions, node).await?;
            }
        }
        // A promotion is never taken back, so the user must learn of damage while a backup is still an alternative.
        if current.status.phase == MovePhase::Pending && !current.spec.accept_damage {
            let chosen = {
                let world = self.cx.informers.world();
                let copies = copies_of(&sessions);
                promotion::choose(&world, current, &promotion::unit(&world, current), &copies)
                    .map(str::to_owned)
            };
            if let Ok(node) = chosen
                && let Some(error) = self.find_damage(current, &copies_of(&sessions), &node).await?
            {
                return self.write(&fail(current, &error.to_string(), self.cx.now())).await;
            }
        }
        repair_all(&mut sessions).await?;
        let plan = {
            let world = self.cx.informers.world();
            let Some((Step::Promote, current)) = self.plan(&world) else { return Ok(()) };
            // The group may have changed.
            if volumes_of(&world, &current) != volumes {
                return Ok(());
            }
            promotion::plan(&world, &current, &copies_of(&sessions), self.cx.now())
        };
        self.write(&plan).await?;
        match repair_all(&mut sessions).await? {
            Some(obstacle) if current.status.phase == MovePhase::Switching => {
                Err(Error::Other(obstacle.to_string()))
            }
            _ => Ok(()),
        }
    }

    /// Returns the error for the first replica that fails its checksums.
    async fn find_damage(
        &self,
        current: &VolumeMove,
        copies: &promotion::CopiesByVolume,
        node: &str,
    ) -> Result<Option<MoveError>> {
        let early = &self.cx.moves.early_checks;
        let checks = Vec::from_iter(
            copies
                .iter()
                .map(|(volume, copies)| early.find_damage(&*self.cx.nodes, node, volume, copies.get(node))),
        );
        Ok(try_join_all(checks).await?.into_iter().flatten().next().map(|damage| MoveError::StandbyDamaged {
            namespace: self.reference.namespace.clone(),
            claim: current.spec.claim_name.clone(),
            node: node.to_owned(),
            file: damage.file,
            offset: damage.offset,
        }))
    }
}

/// Returns the names of the PVs of a promotion, in the order of their PVCs.
fn volumes_of(world: &World, current: &VolumeMove) -> Vec<String> {
    let volumes = promotion::unit(world, current).volumes.into_values();
    volumes.map(|(_, volume)| name(&volume.metadata).to_owned()).collect()
}

fn copies_of(sessions: &[Session<'_>]) -> promotion::CopiesByVolume {
    sessions.iter().map(|session| (session.volume.clone(), session.copies.clone())).collect()
}

/// Repairs all volumes, even if that fails for some. Returns an obstacle that a promotion could remove.
async fn repair_all(sessions: &mut [Session<'_>]) -> Result<Option<Obstacle>> {
    let mut lost = None;
    for result in join_all(sessions.iter_mut().map(Session::repair)).await {
        match result? {
            // Only an admin can decide whether to trust that node.
            Some(obstacle @ Obstacle::Disputed(_)) => return Err(Error::Rejected(obstacle.to_string())),
            Some(obstacle) if !matches!(obstacle, Obstacle::CopyLost(_)) => {
                return Err(Error::Other(obstacle.to_string()));
            }
            obstacle => lost = lost.or(obstacle),
        }
    }
    Ok(lost)
}
