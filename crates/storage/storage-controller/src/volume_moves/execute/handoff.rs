//! The steps that hand volumes over: the switch of a move, and a promotion.

use std::collections::BTreeSet;

use planner::fencing::is_lost;
use planner::objects::name;
use storage_plan::placement::protocol::Command;
use storage_plan::placement::{DiskStep, Obstacle, Placement};
use storage_plan::volume_move::{MovePhase, Step, VolumeMove, promotion};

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
        crate::volume_moves::reverts::check(self.cx, &sessions, target)?;
        if current.status.attempts > 1 {
            // A capture is faster, but the source may lack the space to stage the changes.
            transfers.precopy(self.cx, &self.reference).await?;
        }
        let now = self.cx.now();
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
            return Err(Error::Other(format!("node {target} did not activate its copy")));
        }
        Ok(())
    }

    pub(super) async fn promote(&self, current: &VolumeMove) -> Result<()> {
        let (volumes, target, nodes) = {
            let world = self.cx.informers.world();
            let unit = promotion::unit(&world, current);
            let volumes: Vec<String> =
                unit.volumes.values().map(|(_, pv)| name(&pv.metadata).to_owned()).collect();
            let nodes =
                world.nodes.iter().map(|node| name(&node.metadata)).filter(|node| !is_lost(&world, node));
            let target =
                promotion::target(&world, current, &unit).map_err(|error| Error::Rejected(error.to_string()))?;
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
            promotion::plan(&world, &current, &copies, self.cx.now())
        };
        self.write(&plan).await?;
        match repair_all(&mut sessions).await? {
            Some(obstacle) if current.status.phase == MovePhase::Switching => {
                Err(Error::Other(obstacle.to_string()))
            }
            _ => Ok(()),
        }
    }
}

/// Repairs all volumes, even if that fails for some. Returns an obstacle that a promotion could remove.
async fn repair_all(sessions: &mut [Session<'_>]) -> Result<Option<Obstacle>> {
    let mut lost = None;
    for result in futures::future::join_all(sessions.iter_mut().map(Session::repair)).await {
        match result? {
            Some(obstacle) if !matches!(obstacle, Obstacle::CopyLost(_)) => {
                return Err(Error::Other(obstacle.to_string()));
            }
            obstacle => lost = lost.or(obstacle),
        }
    }
    Ok(lost)
}
