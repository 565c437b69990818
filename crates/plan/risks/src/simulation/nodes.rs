//! Does the work of the remaining nodes: starts and stops pods, provisions volumes and activates standby copies.

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use plan_core::identity::object_ref;
use plan_core::objects::{label, name, namespace};
use plan_core::pods::{claim_names, container_statuses, is_ready, is_terminal, node_name, ready_since};
use plan_core::references::missing_object;
use plan_core::storage::actions::{self, VolumeAction};
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner::{HOSTNAME_LABEL, disk};
use plan_core::world::to_value;
use plan_core::{Key, World};
use serde_json::json;
use storage_plan::failover::stop;
use storage_plan::placement::{Copies, LocalCopy, Location, Replica, home, moved_annotations};
use storage_plan::standby;
use storage_plan::volume_move::{MovePhase, Step, VolumeMove, VolumeMoveSpec, next_step, promotion};

use super::{Simulation, Task};
use crate::loss::is_up;

/// The time for the API writes, the promotion and the sandbox that precede a pod's containers.
const START_OVERHEAD: SignedDuration = SignedDuration::from_secs(5);
/// A pod that became Ready later than this after its start has probably failed a probe in between.
const MAX_READINESS_DELAY: SignedDuration = SignedDuration::from_mins(10);

impl Simulation<'_> {
    pub(super) fn responds(&self, node: &str) -> bool {
        !self.loss.nodes.contains(node) && is_up(&self.world, node)
    }

    /// Returns whether the pod was created after the loss.
    pub(crate) fn is_new(&self, pod: &Pod) -> bool {
        let old = self.before.pods.get(namespace(&pod.metadata), name(&pod.metadata));
        old.is_none_or(|old| old.metadata.uid != pod.metadata.uid)
    }

    pub(crate) fn is_lost(&self, volume: &PersistentVolume) -> bool {
        self.lost_volumes.contains(name(&volume.metadata))
    }

    pub(crate) fn volumes_of(&self, pod: &Pod) -> Vec<&PersistentVolume> {
        let claims =
            claim_names(pod).filter_map(|claim| self.world.claims.get(namespace(&pod.metadata), &claim));
        claims.filter_map(|claim| volume_of(&self.world, claim)).collect()
    }

    /// A pod uses its whole grace period, unless it was killed because of a failed disk. It becomes Ready only if its
    /// predecessor was, and takes as long.
    pub(super) fn sync_pod(&mut self, key: &Key) {
        let pod = self.world.pods.get(&key.namespace, &key.name).cloned();
        let Some(pod) = pod.filter(|pod| node_name(pod).is_some_and(|node| self.responds(node))) else {
            return;
        };
        let target = object_ref(&*pod);
        if let Some(end) = &pod.metadata.deletion_timestamp {
            let is_stopped =
                self.volumes_of(&pod).into_iter().any(|volume| stop::check_start(volume).is_err());
            if is_stopped || end.0 <= self.now {
                return self.delete(&target, Some(0));
            }
            self.tasks.insert((end.0, Task::Pod(key.clone())));
            return;
        }
        let has_data = !self.volumes_of(&pod).into_iter().any(|volume| self.is_lost(volume));
        let is_complete =
            || pod.spec.as_ref().and_then(|spec| missing_object(&self.world, &key.namespace, spec)).is_none();
        let starts = self.is_new(&pod) && has_data && is_complete() && !is_ready(&pod) && !is_terminal(&pod);
        let Some(old) = self.predecessor(&pod).filter(|old| starts && is_ready(old)) else { return };
        let Some(started) = pod.status.as_ref().and_then(|status| status.start_time.as_ref()) else {
            return self.patch(&target, &json!({"status": {"startTime": self.now}}));
        };
        let remaining = startup_time(old) - self.now.duration_since(started.0);
        if remaining.is_positive() {
            self.tasks.insert((self.after(remaining), Task::Pod(key.clone())));
        } else {
            let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": self.now});
            self.patch(&target, &json!({"status": {"phase": "Running", "conditions": [ready]}}));
        }
    }

    pub(super) fn sync_storage(&mut self) {
        self.confirm_stops();
        let nodes =
            self.world.nodes.iter().map(|node| name(&node.metadata)).filter(|node| self.responds(node));
        for action in Vec::from_iter(nodes.flat_map(|node| actions::plan(&self.world, node, "/volumes"))) {
            if let VolumeAction::ProvisionVolume { volume, .. } = action {
                self.create(to_value(&*volume));
            }
        }
        let promotions =
            self.world.volume_moves.iter().filter(|found| found.spec.promote && found.is_running());
        for current in Vec::from_iter(promotions.cloned()) {
            match next_step(&self.world, &current, self.now) {
                Step::Write(plan) => self.execute(plan.actions),
                Step::Promote => self.promote(&current),
                _ => {}
            }
        }
    }

    fn promote(&mut self, current: &VolumeMove) {
        let mut copies = promotion::CopiesByVolume::new();
        for part in promotion::unit(&self.world, current).parts() {
            let volumes = part.volumes.values().map(|(_, volume)| *volume);
            // The volumes of a pod are always captured at one instant, but a new group may not have been yet.
            let synced = volumes.clone().filter_map(|volume| self.standby_copy(volume)?.sync_time()).min();
            let captured = synced.and_then(|time| time.as_nanosecond().try_into().ok());
            copies.extend(
                volumes.map(|volume| (name(&volume.metadata).to_owned(), self.copies(volume, captured))),
            );
        }
        self.execute(promotion::plan(&self.world, current, &copies, self.now).actions);
        for moved in &current.status.volumes {
            let volume = self.world.volumes.get("", &moved.volume);
            if volume.is_some_and(|volume| Location::of(volume).promotion.is_some()) {
                self.relocate(&moved.volume, &current.status.target_node);
            }
        }
    }

    /// Returns what the nodes would report about a volume.
    fn copies(&self, volume: &PersistentVolume, captured: Option<i64>) -> Copies {
        let source = LocalCopy { has_volume: !self.is_lost(volume), ..LocalCopy::default() };
        let mut copies = Copies::from([(home(&self.world, volume).to_owned(), source)]);
        if let Some(copy) = self.standby_copy(volume) {
            let replica = Some(Replica { committed: captured, prepared: None });
            copies.insert(copy.spec.node_name.clone(), LocalCopy { replica, ..LocalCopy::default() });
        }
        copies.retain(|node, _| self.responds(node));
        copies
    }

    /// Returns the standby copy of a volume, if it is complete and survives the loss.
    pub(crate) fn standby_copy(&self, volume: &PersistentVolume) -> Option<&standby::StandbyCopy> {
        let node = standby::node_of(self.before, volume)?;
        let survives = self.responds(node) && !self.loss.includes(node, disk(volume));
        standby::of_volume(self.before, volume).filter(|copy| survives && copy.sync_time().is_some())
    }

    /// Points a PV at a node that has its data.
    pub(crate) fn relocate(&mut self, volume: &str, node: &str) {
        let Some(target) = self.world.find("PersistentVolume", "", volume) else { return };
        let host = self.world.nodes.get("", node).and_then(|node| label(&node.metadata, HOSTNAME_LABEL));
        let selects = json!({"key": HOSTNAME_LABEL, "operator": "In", "values": [host.unwrap_or(node)]});
        let generation = self.world.volumes.get("", volume).map_or(0, |old| Location::of(old).generation);
        let patch = json!({"metadata": {"annotations": moved_annotations(generation, self.now)},
            "spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [selects]}]}}}});
        self.lost_volumes.remove(volume);
        self.patch(&target.reference(), &patch);
    }

    /// Returns the move with its target and volumes, if the move controller would begin to copy.
    pub(crate) fn start_move(&mut self, ns: &str, spec: &VolumeMoveSpec) -> Option<VolumeMove> {
        let mut manifest = spec.manifest(ns);
        let id = format!("simulated-{}", self.revision);
        manifest["metadata"]["name"] = id.as_str().into();
        self.create(manifest);
        let get = |world: &World| world.volume_moves.get(ns, &id).map(|found| VolumeMove::clone(found));
        if let Step::Write(plan) = next_step(&self.world, &get(&self.world)?, self.now) {
            self.execute(plan.actions);
        }
        let started = get(&self.world)?;
        self.delete(&object_ref(&started), None);
        (started.status.phase == MovePhase::Copying).then_some(started)
    }
}

/// Returns the time that a pod's init containers ran, plus the time from its last container's start until it was Ready.
fn startup_time(pod: &Pod) -> SignedDuration {
    let states = || container_statuses(pod).filter_map(|status| status.state.as_ref());
    let init = states().filter_map(|state| {
        let run = state.terminated.as_ref()?;
        Some(run.finished_at.as_ref()?.0.duration_since(run.started_at.as_ref()?.0).abs())
    });
    let started = states().filter_map(|state| Some(state.running.as_ref()?.started_at.as_ref()?.0)).max();
    let delay = ready_since(pod).zip(started).map(|(ready, started)| ready.duration_since(started));
    let delay = delay.unwrap_or_default().clamp(SignedDuration::ZERO, MAX_READINESS_DELAY);
    init.fold(START_OVERHEAD + delay, SignedDuration::saturating_add)
}
