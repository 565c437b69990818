//! The leader's tasks. Each returns `None` if a crash or an error has interrupted it.

use planner::objects::{annotation, name, status_patch};
use planner::{Key, Plan, Planner};
use serde_json::json;
use storage_plan::placement::{
    Copies, DiskStep, Obstacle, PROMOTION, Placement, Repair, commit_interrupted, home, next_repair, point_at,
};
use storage_plan::standby::{StandbyPlanner, sync_group};
use storage_plan::volume_move::{Step, VolumeMove, VolumeMoveExt, after_failure, next_step, promotion};

use super::api::{MOVE, NAMESPACE, describe};
use super::{Bug, Simulation, VOLUMES};

/// A volume to sync: its name, its node, and its class on the target.
type Source = (String, String, Option<String>);

impl Simulation {
    fn survive(&self) -> Option<()> {
        (!self.rng.with_probability(self.crash_permille)).then_some(())
    }

    fn count(&mut self, event: &'static str) {
        *self.counts.entry(event).or_default() += 1;
    }

    fn execute(&mut self, plan: &Plan) -> Option<()> {
        plan.actions.iter().try_for_each(|action| self.survive().map(|()| self.api.execute(action)))
    }

    fn on_disk(&mut self, node: &str, volume: &str, step: &DiskStep) -> Option<()> {
        self.survive().filter(|()| !self.nodes[node].is_down)?;
        self.disk(node, volume).execute(step);
        if self.bug == Some(Bug::SupersededCopyIsDeleted) {
            self.disk(node, volume).set_aside.clear();
        }
        Some(())
    }

    pub(super) fn copies(&self, volume: &str) -> Copies {
        let running = self.nodes.iter().filter(|(_, node)| !node.is_down);
        running.map(|(name, node)| ((*name).to_owned(), node.disks[volume].report())).collect()
    }

    /// Returns the obstacles that remain.
    pub(super) fn repair_all(&mut self) -> Option<Vec<Obstacle>> {
        let mut obstacles = Vec::new();
        for volume in VOLUMES {
            while let Some(repair) = next_repair(&self.api.world, volume, &self.copies(volume)) {
                assert_eq!(
                    storage_plan::placement::check::violations(
                        &self.api.world,
                        volume,
                        &self.copies(volume),
                        &repair
                    ),
                    [""; 0]
                );
                if let Repair::Wait(obstacle) = repair {
                    obstacles.push(obstacle);
                    break;
                }
                self.note_divergence(volume);
                self.repair(volume, repair)?;
            }
        }
        Some(obstacles)
    }

    fn repair(&mut self, volume: &str, repair: Repair) -> Option<()> {
        self.survive()?;
        match repair {
            Repair::Disk(node, steps) => {
                steps.iter().try_for_each(|step| self.on_disk(&node, volume, step))?;
            }
            Repair::Write(action) => self.api.execute(&action),
            Repair::PointAt(owner) => {
                let (world, disk) = (&self.api.world, &self.nodes[&*owner.node].disks[volume]);
                let (pv, node) = (world.volumes.get("", volume)?, world.nodes.get("", &owner.node)?);
                let action =
                    point_at(pv, (node, &describe(volume, &disk.class)), owner.generation, self.api.now);
                let is_restored = annotation(&pv.metadata, storage_plan::placement::UNVERIFIED).is_some();
                self.count(if is_restored { "correction after a restore" } else { "switch" });
                self.api.execute(&action);
            }
            Repair::Wait(_) => {}
        }
        Some(())
    }

    fn complete_commits(&mut self, target: &str) -> Option<()> {
        let reports = VOLUMES.map(|volume| self.nodes[target].disks[volume].report());
        let replicas: Vec<_> = VOLUMES.into_iter().zip(&reports).collect();
        commit_interrupted(&replicas)
            .iter()
            .try_for_each(|volume| self.on_disk(target, volume, &DiskStep::CommitReplica))
    }

    /// Prepares all replicas and then commits them. Returns their capture time.
    fn sync(&mut self, sources: &[Source], target: &str) -> Option<i64> {
        let time = self.api.now.as_second();
        self.complete_commits(target)?;
        for (volume, source, class) in sources {
            let is_refused = source != target && self.disk(target, volume).volume.is_some();
            self.survive()
                .filter(|()| !is_refused && !self.nodes[&**source].is_down && !self.nodes[target].is_down)?;
            let from = self.disk(source, volume);
            let (data, class) = (from.volume.clone()?, class.as_ref().unwrap_or(&from.class).clone());
            let to = self.disk(target, volume);
            (to.prepared, to.replica_class) = (Some((time, data)), class);
        }
        sources.iter().try_for_each(|(volume, ..)| self.on_disk(target, volume, &DiskStep::CommitReplica))?;
        Some(time)
    }

    pub(super) fn sync_standby(&mut self) -> Option<i64> {
        self.execute(&StandbyPlanner.plan(&self.api.world, &Key::new(NAMESPACE, ""), self.api.now))?;
        let copy = self.api.world.standby_copies.get(NAMESPACE, VOLUMES[0])?.clone();
        let group = sync_group(&self.api.world, &copy)?;
        let sources = group
            .members
            .iter()
            .map(|(_, volume)| (name(&volume.metadata).into(), group.source.into(), None));
        self.sync(&sources.collect::<Vec<_>>(), &copy.spec.node_name)
    }

    pub(super) fn advance_move(&mut self) -> Option<()> {
        let current =
            self.api.world.volume_moves.get(NAMESPACE, MOVE).filter(|found| found.is_running())?.clone();
        let outcome = match next_step(&self.api.world, &current, self.api.now) {
            Step::Write(plan) | Step::CatchUp(plan) => return self.execute(&plan),
            Step::Wait(..) | Step::Evict(_) => Some(()),
            Step::Copy => self
                .survive()
                .map(|()| self.api.execute(&status_patch(&*current, &json!({"copyMilliseconds": 1})))),
            Step::Switch => self.switch(&current),
            Step::Promote => self.promote(&current),
        };
        // A leader that has crashed records no failure.
        if outcome.is_none() && self.rng.with_probability(500) {
            self.execute(&after_failure(&self.api.world, &current, "a fault", self.api.now))?;
        }
        outcome
    }

    fn switch(&mut self, current: &VolumeMove) -> Option<()> {
        self.repair_all().filter(Vec::is_empty)?;
        let (world, target) = (&self.api.world, &*current.status.target_node);
        let sources = current.remaining(world).map(|(moved, volume)| {
            (moved.volume.clone(), home(world, volume).to_owned(), moved.storage_class_name.clone())
        });
        let sources: Vec<Source> = sources.collect();
        let time = self.sync(&sources, target)?;
        if self.bug == Some(Bug::SourceIsNotLocked) {
            self.write();
        }
        for (volume, source, _) in &sources {
            let (world, copies) = (&self.api.world, self.copies(volume));
            let handoff = Placement::handoff(
                world,
                world.volumes.get("", volume)?,
                &copies,
                (target, time),
                self.api.now,
            );
            self.on_disk(source, volume, &DiskStep::Record(handoff))?;
        }
        self.repair_all().map(drop)
    }

    fn promote(&mut self, current: &VolumeMove) -> Option<()> {
        let unit = promotion::unit(&self.api.world, current);
        let target = promotion::target(&self.api.world, current, &unit).ok()?.to_owned();
        self.survive().filter(|()| !self.nodes[&*target].is_down)?;
        self.complete_commits(&target)?;
        self.repair_all()
            .filter(|obstacles| obstacles.iter().all(|obstacle| matches!(obstacle, Obstacle::CopyLost(_))))?;
        (next_step(&self.api.world, current, self.api.now) == Step::Promote).then_some(())?;
        let copies = VOLUMES.map(|volume| (volume.to_owned(), self.copies(volume))).into();
        for action in promotion::plan(&self.api.world, current, &copies, self.api.now).actions {
            self.survive()?;
            self.api.execute(&action);
            // A promotion gives up the writes that the replica lacks, and no others.
            if let planner::Action::Patch { target: volume, patch } = &action
                && patch["metadata"]["annotations"][PROMOTION].is_string()
            {
                self.history(&volume.name).required = self.disk(&target, &volume.name).committed.clone()?.1;
                self.count("promotion");
            }
        }
        self.repair_all().map(drop)
    }
}
