//! Runs the planners that respond to a failure on a copy of the world, with a simulated clock.

mod api;
mod disks;
mod nodes;

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use plan_core::fencing::LEASE_NAMESPACE;
use plan_core::objects::name;
use plan_core::storage::disk_failure::DETECTION_TIME;
use plan_core::world::heartbeats::Heartbeats;
use plan_core::world::to_value;
use plan_core::{Change, Key, Object, Planner, World};
use serde_json::json;

use crate::loss::{Loss, is_up};

/// The planners that decide where pods run, in the order of their turns.
const PLANNERS: [&dyn Planner; 10] = [
    &planner::node_lifecycle::NodeLifecycle,
    &planner::taint_eviction::TaintEviction,
    &planner::pod_gc::PodGarbageCollector,
    &planner::fencing::Fencing,
    &planner::stateful_set::StatefulSetPlanner,
    &planner::replica_set::ReplicaSetPlanner,
    &planner::rebuild::Rebuild,
    &planner::volume_binder::VolumeBinder,
    &planner::scheduler::Scheduler,
    &storage_plan::standby::StandbyPlanner,
];
/// The simulated time and the number of tasks after which a pod that is still down counts as not recovering.
pub(crate) const HORIZON: SignedDuration = SignedDuration::from_hours(1);
const MAX_TASKS: usize = 100_000;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    /// Run one of [`PLANNERS`].
    Plan(usize, Key),
    /// Report the disks that were lost at this time.
    FailedDisks(Timestamp),
    /// Start or remove a pod.
    Pod(Key),
    /// Provision volumes and promote copies. This comes last, so that other pods take their capacity first.
    Storage,
}

#[derive(Clone)]
pub(crate) struct Simulation<'w> {
    before: &'w World,
    loss: &'w Loss,
    pub(crate) world: World,
    pub(crate) now: Timestamp,
    /// The names of the PVs whose data is lost, and has not been replaced by a standby copy.
    pub(crate) lost_volumes: BTreeSet<String>,
    tasks: BTreeSet<(Timestamp, Task)>,
    revision: u64,
}

impl<'w> Simulation<'w> {
    /// Starts at the instant of the loss, when the lost nodes have just sent their last heartbeats.
    pub(crate) fn new(before: &'w World, loss: &'w Loss, now: Timestamp) -> Self {
        let lost = before.volumes.iter().filter(|volume| loss.destroys(before, volume));
        let lost_volumes = lost.map(|volume| name(&volume.metadata).to_owned()).collect();
        let revisions = before
            .unsettled_objects()
            .into_iter()
            .filter_map(|object| object.metadata().resource_version.as_ref()?.parse().ok());
        let world = before.clone();
        let revision = revisions.max().unwrap_or(0);
        let mut this = Self { before, loss, world, now, lost_volumes, tasks: BTreeSet::new(), revision };
        // A node without a recorded heartbeat never times out.
        this.world.heartbeats = Heartbeats::default();
        for node in &loss.nodes {
            let change = Change { old: None, new: before.find("Node", "", node) };
            this.world.heartbeats.observe(&change, now);
            this.notify(Some(change));
            if is_up(before, node) {
                this.renew_lease(node);
            }
        }
        if loss.has_disks() {
            this.tasks.insert((now.saturating_add(DETECTION_TIME).unwrap_or(now), Task::FailedDisks(now)));
        }
        this
    }

    fn renew_lease(&mut self, node: &str) {
        let old = self.world.leases.get(LEASE_NAMESPACE, node).map(|lease| to_value(&**lease));
        let mut lease = old.unwrap_or_else(
            || json!({"kind": "Lease", "metadata": {"namespace": LEASE_NAMESPACE, "name": node}}),
        );
        lease["spec"]["renewTime"] = apimachinery::time::format_micros(self.now).into();
        self.put(lease);
    }

    /// Runs until nothing is left to do.
    pub(crate) fn settle(&mut self) {
        self.run_for(HORIZON);
    }

    pub(crate) fn run_for(&mut self, duration: SignedDuration) {
        let end = self.after(duration);
        for _ in 0..MAX_TASKS {
            let is_due = self.tasks.first().is_some_and(|(time, _)| *time <= end);
            let Some((time, task)) = is_due.then(|| self.tasks.pop_first()).flatten() else { break };
            self.now = self.now.max(time);
            match &task {
                Task::Plan(index, key) => {
                    let plan = PLANNERS[*index].plan(&self.world, key, self.now);
                    self.tasks.extend(plan.requeue_after.map(|delay| (self.after(delay), task)));
                    self.execute(plan.actions);
                }
                Task::FailedDisks(since) => self.report_failed_disks(*since),
                Task::Pod(key) => self.sync_pod(key),
                Task::Storage => self.sync_storage(),
            }
        }
        self.now = end;
    }

    fn after(&self, delay: SignedDuration) -> Timestamp {
        self.now.checked_add(delay).unwrap_or(Timestamp::MAX)
    }

    fn notify(&mut self, change: Option<Change>) {
        for object in change.into_iter().flat_map(|change| [change.old, change.new]).flatten() {
            for (index, planner) in PLANNERS.iter().enumerate() {
                let keys = planner.keys(&self.world, &object).into_iter();
                self.tasks.extend(keys.map(|key| (self.now, Task::Plan(index, key))));
            }
            if let Object::Pod(pod) = &object {
                self.tasks.insert((self.now, Task::Pod(Key::from_meta(&pod.metadata))));
            }
            self.tasks.insert((self.now, Task::Storage));
        }
    }
}
