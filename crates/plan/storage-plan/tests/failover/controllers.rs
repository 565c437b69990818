//! Runs the real decisions on a leader's objects and on the reports of its nodes' disks.

use std::rc::Rc;

use k8s_openapi::api::core::v1::Pod;
use plan_core::objects::name;
use plan_core::state_restore::check_start;
use plan_core::{Action, Key, Planner, World};
use storage_plan::failover::stop;
use storage_plan::operation::HasStatus;
use storage_plan::placement::{
    Copies, DiskStep, Location, Obstacle, PlacementPlanner, Promotion, Repair, check, check_mount,
    commit_interrupted, next_repair, preserve_replica,
};
use storage_plan::standby::{StandbyPlanner, sync_group};
use storage_plan::volume_move::{self, MovePhase, VolumeMove, after_failure, fail, holder, promotion};

use crate::checks::Violation;
use crate::clock::timestamp;
use crate::failed_reads;
use crate::ids::{Ids, MAX_MACHINES, NAMES, id_of};
use crate::manifests::{NAMESPACE, VOLUME, VOLUMES};
use crate::memo::memoize;
use crate::objects::{Condition, Objects, index_of};
use crate::site::{Site, Step};

/// The next thing that the storage controllers do.
pub(crate) enum Work {
    /// Replace the objects with these.
    Write(Step, Rc<Objects>),
    /// On this node, execute these steps for the volume with this index.
    Disk(usize, usize, Vec<DiskStep>),
    /// Copy the volume to this node, and then replace the objects.
    Transfer(usize, Rc<Objects>),
    /// Copy the last changes to this node, and hand the volume over.
    Switch(usize),
}

/// A sync of the standby copy that is possible.
#[derive(Clone, PartialEq)]
pub(crate) struct Job {
    pub(crate) source: usize,
    pub(crate) target: usize,
    /// The indexes of its volumes.
    pub(crate) volumes: Vec<usize>,
    pub(crate) shutdown: Option<String>,
    /// Whether the StandbyCopy has a sync time. A new object has none.
    pub(crate) is_recorded: bool,
}

pub(crate) struct Decisions {
    time: i64,
    pub(crate) work: Option<Work>,
    pub(crate) sync: Option<Job>,
    pub(crate) can_schedule: bool,
    pub(crate) can_start: bool,
    pub(crate) failed_reads: Result<(), Violation>,
}

impl Site {
    pub(crate) fn copies(&self, leader: usize, index: usize) -> Copies {
        let connected = self.connected(leader).into_iter();
        connected.map(|id| (NAMES[id].to_owned(), self.machines[id].disk.slots[index].report())).collect()
    }

    pub(crate) fn decisions(&self, leader: usize) -> Rc<Decisions> {
        let objects = self.objects(leader);
        let connected = self.connected(leader);
        let disks: [_; MAX_MACHINES] =
            std::array::from_fn(|id| connected.contains(id).then(|| self.machines[id].disk.report_key()));
        let now = self.clock.now;
        let decide = || {
            let failed = connected.filter(|id| self.machines[id].disk.has_failed);
            Rc::new(
                View {
                    objects,
                    world: objects.world(),
                    copies: objects.indexes().map(|index| self.copies(leader, index)).collect(),
                    failed,
                    now,
                }
                .decide(),
            )
        };
        // The time appears in writes, but causes none.
        let decisions = memoize(&(objects, &disks), decide);
        if decisions.work.is_none() || decisions.time == now {
            decisions
        } else {
            memoize(&(objects, &disks, now), decide)
        }
    }
}

struct View<'a> {
    objects: &'a Objects,
    world: World,
    /// The reports for each volume.
    copies: Vec<Copies>,
    /// The nodes whose disks reject writes, whether or not they have reported that.
    failed: Ids,
    now: i64,
}

impl View<'_> {
    fn decide(&self) -> Decisions {
        let mut sync = self.objects.indexes().find_map(|index| self.sync_job(index));
        let mut work = self.complete_commit().or_else(|| self.repair_or_plan());
        if let Some(job) = &sync {
            match self.prepare_replicas(&job.volumes, job.target) {
                Some(steps) => work = work.or(steps),
                None => sync = None,
            }
        }
        let home = self.objects.home();
        let node = &self.objects.nodes[home];
        let claim = self.world.claims.get(NAMESPACE, VOLUME).expect("a PVC");
        let takes_pods = node.condition == Condition::Ready
            && !node.is_cordoned
            && self.objects.volumes_away_from(home).is_empty();
        let is_at_home = self.objects.pod.is_some_and(|pod| pod.id.node == home);
        let can_mount = self.objects.indexes().all(|index| {
            self.objects.homes[index] == home
                && self.is_writable(index)
                && stop::check_disk(&self.world, self.objects.volume(index)).is_ok()
        });
        Decisions {
            time: self.now,
            failed_reads: self.objects.indexes().try_for_each(|index| {
                failed_reads::check(&self.world, self.objects.volume(index), &self.copies[index])
            }),
            work,
            sync,
            can_schedule: takes_pods && holder(&self.world, claim).is_none(),
            can_start: is_at_home && can_mount && check_start(&self.world, &Pod::default()).is_ok(),
        }
    }

    /// The records are in the data directory.
    fn rejects(&self, node: usize, steps: &[DiskStep]) -> bool {
        let needs_disk =
            |step: &DiskStep| self.objects.layout.disk.is_none() || !matches!(step, DiskStep::Record(_));
        self.failed.contains(node) && steps.iter().any(needs_disk)
    }

    fn is_writable(&self, index: usize) -> bool {
        let home = NAMES[self.objects.homes[index]];
        self.copies[index].get(home).is_some_and(|copy| {
            copy.has_volume && check_mount(self.objects.volume(index), home, copy.placement.as_ref()).is_ok()
        })
    }

    /// Returns the commit that completes an interrupted sync.
    fn complete_commit(&self) -> Option<Work> {
        self.copies[0].keys().filter(|node| !self.failed.contains(id_of(node))).find_map(|node| {
            let replicas =
                Vec::from_iter(VOLUMES.into_iter().zip(self.copies.iter().map(|copies| &copies[node])));
            let behind = commit_interrupted(&replicas).pop()?;
            Some(Work::Disk(id_of(node), index_of(behind), vec![DiskStep::CommitReplica]))
        })
    }

    fn repair_or_plan(&self) -> Option<Work> {
        let mut obstacles = Vec::new();
        for index in self.objects.indexes() {
            match next_repair(&self.world, VOLUMES[index], &self.copies[index]) {
                None => {}
                Some(Repair::Wait(obstacle)) => obstacles.push(obstacle),
                Some(Repair::Disk(node, steps)) if self.rejects(id_of(&node), &steps) => {
                    obstacles.push(Obstacle::NoResponse(node));
                }
                Some(repair) => return self.repair(index, repair),
            }
        }
        self.plan(obstacles.iter().min_by_key(|obstacle| matches!(obstacle, Obstacle::CopyLost(_))))
    }

    fn after(&self, actions: &[Action]) -> Objects {
        let mut objects = self.objects.clone();
        actions.iter().for_each(|action| objects.execute(action, self.now));
        objects
    }

    fn write(&self, step: Step, actions: &[Action]) -> Option<Work> {
        let objects = self.after(actions);
        (objects != *self.objects).then(|| Work::Write(step, Rc::new(objects)))
    }

    fn repair(&self, index: usize, repair: Repair) -> Option<Work> {
        match repair {
            Repair::Wait(_) => None,
            Repair::Write(action) => self.write(Step::PlanStandby, &[action]),
            Repair::Disk(node, steps) => Some(Work::Disk(id_of(&node), index, steps)),
            Repair::Locate(transition) => {
                let write =
                    check::write(&self.world, self.objects.volume(index), &self.copies[index], &transition);
                self.write(Step::ChangeLocation, &[write.expect("a safe transition")])
            }
            Repair::PointAt(owner) => {
                let mut objects = self.objects.clone();
                objects.point_at(index, &self.world, &owner, self.now);
                Some(Work::Write(Step::PointAt(objects.homes[index]), Rc::new(objects)))
            }
        }
    }

    /// Returns the first work of the planners and the moves. `obstacle` is what keeps the repairs from continuing.
    fn plan(&self, obstacle: Option<&Obstacle>) -> Option<Work> {
        let run = |planner: &dyn Planner, key: &str, step| {
            self.write(
                step,
                &planner.plan(&self.world, &Key::new(NAMESPACE, key), timestamp(self.now)).actions,
            )
        };
        run(&StandbyPlanner, "", Step::PlanStandby)
            .or_else(|| run(&PlacementPlanner, VOLUME, Step::DeletePod))
            .or_else(|| {
                self.objects.running_moves().find_map(|current| self.continue_move(current, obstacle))
            })
    }

    fn sync_job(&self, index: usize) -> Option<Job> {
        let copy = self.objects.standby(index)?;
        let group = sync_group(&self.world, copy)?;
        Some(Job {
            source: id_of(group.source),
            target: id_of(&copy.spec.node_name),
            shutdown: group.shutdown.map(str::to_owned),
            is_recorded: group.members.iter().all(|(member, _)| member.sync_time().is_some()),
            volumes: group.members.iter().map(|(_, volume)| index_of(name(&volume.metadata))).collect(),
        })
    }

    /// Returns the work that must precede a copy to the target, if any. Returns `None` if the copy is impossible.
    fn prepare_replicas(&self, volumes: &[usize], target: usize) -> Option<Option<Work>> {
        let mut work = None;
        for &index in volumes {
            let copies = &self.copies[index];
            let has_failed_disk =
                self.failed.contains(self.objects.homes[index]) || self.failed.contains(target);
            if has_failed_disk || !self.is_writable(index) || copies.get(NAMES[target])?.has_volume {
                return None;
            }
            let steps = preserve_replica(&self.world, self.objects.volume(index), copies, NAMES[target])?;
            work = work.or((!steps.is_empty()).then_some(Work::Disk(target, index, steps)));
        }
        Some(work)
    }

    fn continue_move(&self, current: &VolumeMove, obstacle: Option<&Obstacle>) -> Option<Work> {
        let now = timestamp(self.now);
        let transfer = |work: &dyn Fn(usize) -> Work| {
            let target = id_of(&current.status.target_node);
            let remaining = self.objects.volumes_away_from(target).into_iter().map(|(index, _)| index);
            match self.prepare_replicas(&Vec::from_iter(remaining), target) {
                Some(steps) => Some(steps.unwrap_or_else(|| work(target))),
                None => self
                    .update_move(current, &after_failure(&self.world, current, "no transfer", now).actions),
            }
        };
        match volume_move::next_step(&self.world, current, now) {
            volume_move::Step::Wait(..) => None,
            volume_move::Step::Write(plan) => self.update_move(current, &plan.actions),
            volume_move::Step::Copy => {
                let plan = current.update(|status| status.copy_milliseconds = Some(1000));
                transfer(&|target| Work::Transfer(target, Rc::new(self.after(&plan.actions))))
            }
            volume_move::Step::CatchUp(plan) => {
                transfer(&|target| Work::Transfer(target, Rc::new(self.after(&plan.actions))))
            }
            volume_move::Step::Evict(target) => self.write(
                Step::DeletePod,
                &[Action::Delete { target, resource_version: None, grace_period: None }],
            ),
            volume_move::Step::Switch => transfer(&Work::Switch),
            volume_move::Step::Promote => self.promote(current, obstacle),
        }
    }

    fn promote(&self, current: &VolumeMove, obstacle: Option<&Obstacle>) -> Option<Work> {
        let now = timestamp(self.now);
        let target = promotion::target(&self.world, current, &promotion::unit(&self.world, current));
        self.copies[0].get(target.expect("a target"))?;
        let plan = match obstacle {
            Some(disputed @ Obstacle::Disputed(_)) => fail(current, &disputed.to_string(), now),
            None | Some(Obstacle::CopyLost(_)) => {
                let copies = VOLUMES.into_iter().map(str::to_owned).zip(self.copies.clone()).collect();
                promotion::plan(&self.world, current, &copies, now)
            }
            Some(_) => return None,
        };
        self.update_move(current, &plan.actions)
    }

    fn update_move(&self, current: &VolumeMove, actions: &[Action]) -> Option<Work> {
        let objects = self.after(actions);
        if objects == *self.objects {
            return None;
        }
        let own_name = name(&current.metadata);
        let promotion = |objects: &Objects| {
            objects.indexes().find_map(|index| Location::of(objects.volume(index)).promotion)
        };
        let was_promoting = promotion(self.objects).is_some();
        let status =
            &objects.moves().find(|other| name(&other.metadata) == own_name).expect("the move").status;
        let step = match promotion(&objects) {
            Some(Promotion::To(handoff)) if !was_promoting && own_name.starts_with("promote-") => {
                Step::PromoteAutomatically(id_of(&handoff.node))
            }
            Some(Promotion::To(handoff)) if !was_promoting => Step::PromoteOnRequest(id_of(&handoff.node)),
            _ if current.spec.promote
                && current.status.phase == MovePhase::Pending
                && status.phase == MovePhase::Stopping =>
            {
                Step::ChooseCopy(id_of(&status.target_node))
            }
            _ => Step::UpdateMove(status.phase),
        };
        Some(Work::Write(step, Rc::new(objects)))
    }
}
