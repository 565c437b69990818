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
    next_repair, preserve_replica,
};
use storage_plan::standby::{StandbyPlanner, sync_group};
use storage_plan::volume_move::{self, MovePhase, VolumeMove, after_failure, fail, holder, promotion};

use crate::checks::Violation;
use crate::clock::timestamp;
use crate::failed_reads;
use crate::ids::{Ids, MAX_MACHINES, NAMES, id_of};
use crate::manifests::{NAMESPACE, VOLUME};
use crate::memo::memoize;
use crate::objects::{Condition, Objects};
use crate::site::{Site, Step};

/// The next thing that the storage controllers do.
pub(crate) enum Work {
    /// Replace the objects with these.
    Write(Step, Rc<Objects>),
    /// Execute these steps on this node.
    Disk(usize, Vec<DiskStep>),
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
    pub(crate) fn copies(&self, leader: usize) -> Copies {
        let connected = self.connected(leader).into_iter();
        connected.map(|id| (NAMES[id].to_owned(), self.machines[id].disk.report())).collect()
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
                View { objects, world: objects.world(), copies: self.copies(leader), failed, now }.decide(),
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
    copies: Copies,
    /// The nodes whose disks reject writes, whether or not they have reported that.
    failed: Ids,
    now: i64,
}

impl View<'_> {
    fn decide(&self) -> Decisions {
        let mut sync = self.sync_job();
        let mut work = match next_repair(&self.world, VOLUME, &self.copies) {
            None => self.plan(None),
            Some(Repair::Wait(obstacle)) => self.plan(Some(&obstacle)),
            Some(Repair::Disk(node, steps)) if self.rejects(id_of(&node), &steps) => {
                self.plan(Some(&Obstacle::NoResponse(node)))
            }
            Some(repair) => self.repair(repair),
        };
        if let Some(job) = &sync {
            match self.prepare_replica(job.target) {
                Some(steps) if steps.is_empty() => {}
                Some(steps) => work = work.or(Some(Work::Disk(job.target, steps))),
                None => sync = None,
            }
        }
        let home = self.objects.home;
        let node = &self.objects.nodes[home];
        let claim = self.world.claims.get(NAMESPACE, VOLUME).expect("a PVC");
        let takes_pods = node.condition == Condition::Ready && !node.is_cordoned;
        let is_at_home = self.objects.pod.is_some_and(|pod| pod.id.node == home);
        let can_mount = self.is_writable() && stop::check_disk(&self.world, self.objects.volume()).is_ok();
        Decisions {
            time: self.now,
            failed_reads: failed_reads::check(&self.world, self.objects.volume(), &self.copies),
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

    fn is_writable(&self) -> bool {
        let home = NAMES[self.objects.home];
        self.copies.get(home).is_some_and(|copy| {
            copy.has_volume && check_mount(self.objects.volume(), home, copy.placement.as_ref()).is_ok()
        })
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

    fn repair(&self, repair: Repair) -> Option<Work> {
        match repair {
            Repair::Wait(_) => None,
            Repair::Write(action) => self.write(Step::PlanStandby, &[action]),
            Repair::Disk(node, steps) => Some(Work::Disk(id_of(&node), steps)),
            Repair::Locate(transition) => {
                let write = check::write(&self.world, self.objects.volume(), &self.copies, &transition);
                self.write(Step::ChangeLocation, &[write.expect("a safe transition")])
            }
            Repair::PointAt(owner) => {
                let mut objects = self.objects.clone();
                objects.point_at(&self.world, &owner, self.now);
                Some(Work::Write(Step::PointAt(objects.home), Rc::new(objects)))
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

    fn sync_job(&self) -> Option<Job> {
        let copy = self.objects.standby()?;
        let group = sync_group(&self.world, copy)?;
        Some(Job {
            source: id_of(group.source),
            target: id_of(&copy.spec.node_name),
            shutdown: group.shutdown.map(str::to_owned),
            is_recorded: copy.sync_time().is_some(),
        })
    }

    /// Returns the steps that must precede a copy to the target, or `None` if that is impossible.
    fn prepare_replica(&self, target: usize) -> Option<Vec<DiskStep>> {
        let has_failed_disk = self.failed.contains(self.objects.home) || self.failed.contains(target);
        if has_failed_disk || !self.is_writable() || self.copies.get(NAMES[target])?.has_volume {
            return None;
        }
        preserve_replica(&self.world, self.objects.volume(), &self.copies, NAMES[target])
    }

    fn continue_move(&self, current: &VolumeMove, obstacle: Option<&Obstacle>) -> Option<Work> {
        let now = timestamp(self.now);
        let transfer = |work: &dyn Fn(usize) -> Work| {
            let target = id_of(&current.status.target_node);
            match self.prepare_replica(target) {
                Some(steps) if steps.is_empty() => Some(work(target)),
                Some(steps) => Some(Work::Disk(target, steps)),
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
        self.copies.get(target.expect("a target"))?;
        let plan = match obstacle {
            Some(disputed @ Obstacle::Disputed(_)) => fail(current, &disputed.to_string(), now),
            None | Some(Obstacle::CopyLost(_)) => {
                promotion::plan(&self.world, current, &[(VOLUME.to_owned(), self.copies.clone())].into(), now)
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
        let was_promoting = Location::of(self.objects.volume()).promotion.is_some();
        let status =
            &objects.moves().find(|other| name(&other.metadata) == own_name).expect("the move").status;
        let step = match Location::of(objects.volume()).promotion {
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
