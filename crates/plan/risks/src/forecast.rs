//! Plays a loss: first without a user, and then with the commands that a user would run.

use std::collections::BTreeSet;

use explain::writes::Outage;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use plan_core::World;
use plan_core::fencing::LEASE_NAMESPACE;
use plan_core::fencing::witnesses::WitnessReport;
use plan_core::identity::object_ref;
use plan_core::image_sharing::Imports;
use plan_core::nodes::{DECLARED_OFF, OUT_OF_SERVICE, pods_on, taints};
use plan_core::objects::name;
use plan_core::pods::{node_name, ready_since};
use plan_core::scheduling::move_target::check_move_target;
use plan_core::storage::inventory::bound_claim;
use planner::fencing::LeaseObservations;
use serde_json::json;
use storage_plan::placement::home;
use storage_plan::restore::hazards::PARTIAL_GROUP;
use storage_plan::standby;
use storage_plan::volume_move::{VolumeMoveSpec, moves_of};

use crate::control_plane::{self, ControlPlane};
use crate::loss::{Loss, is_up, local_path};
use crate::report::Subject;
use crate::simulation::{HORIZON, Simulation};
use crate::workload::{Member, Workload, serving_node};

/// The time until a new leader runs the controllers, with the default election timeout.
const ELECTION_TIME: SignedDuration = SignedDuration::from_secs(5);

/// The commands that a user has run so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Unattended,
    /// `stead node off`, with a quorum restored if necessary.
    DeclaredOff,
    /// `stead volume promote` as well.
    Promoted,
}

/// The consequences of one loss for the whole cluster.
pub(crate) struct Forecast<'w> {
    pub(crate) world: &'w World,
    pub(crate) loss: &'w Loss,
    pub(crate) now: Timestamp,
    pub(crate) control_plane: ControlPlane,
    /// The nodes that stop their pods because the API is down.
    pub(crate) self_fenced: BTreeSet<String>,
    pub(crate) imports: Imports<'w>,
    destroyed: BTreeSet<String>,
    /// The settled cluster after each stage that is possible.
    stages: Vec<Simulation<'w>>,
}

impl<'w> Forecast<'w> {
    pub(crate) fn new(world: &'w World, loss: &'w Loss, workloads: &[Workload<'_>], now: Timestamp) -> Self {
        let control_plane = ControlPlane::after(world, loss);
        let delay =
            if control_plane == ControlPlane::Electing { ELECTION_TIME } else { SignedDuration::ZERO };
        // Objects store whole seconds.
        let start = Timestamp::from_second(now.as_second() + 1).unwrap_or(now) + delay;
        let mut simulation = Simulation::new(world, loss, start);
        let destroyed = simulation.lost_volumes.clone();
        let self_fenced = BTreeSet::new();
        let stages = Vec::new();
        let imports = Imports::new(world);
        let mut this = Self { world, loss, now, control_plane, self_fenced, imports, destroyed, stages };
        if this.control_plane.is_up() {
            this.fence(&mut simulation);
        } else {
            this.self_fenced = control_plane::self_fenced(world, loss);
        }
        if this.control_plane != ControlPlane::Lost {
            this.stages.push(simulation.clone());
            this.declare_off(&mut simulation);
            this.stages.push(simulation.clone());
            this.promote(&mut simulation, workloads);
        }
        this.stages.push(simulation);
        this
    }

    /// Marks each lost node's lease when it expires, if enough witnesses remain.
    fn fence(&self, simulation: &mut Simulation<'_>) {
        let mut observations = LeaseObservations::default();
        let mut elapsed = SignedDuration::ZERO;
        for lease in
            self.loss.nodes.iter().filter_map(|node| simulation.world.leases.get(LEASE_NAMESPACE, node))
        {
            observations.observe_lease(lease, elapsed);
        }
        let nodes = self.world.nodes.iter().map(|node| name(&node.metadata).to_owned());
        let reports: Vec<WitnessReport> = nodes
            .filter(|node| is_up(self.world, node) && !self.loss.nodes.contains(node))
            .map(|witness| WitnessReport {
                witness,
                silence: SignedDuration::MAX,
                contact_age: None,
                latency: SignedDuration::ZERO,
            })
            .collect();
        while let (_, Some(deadline)) = observations.due(elapsed, simulation.now) {
            simulation.run_for(deadline - elapsed);
            elapsed = deadline;
            let expired = observations.due(elapsed, simulation.now).0.into_iter();
            simulation
                .execute(expired.filter(|lease| lease.policy.is_confirmed(&reports)).map(|lease| lease.mark));
        }
        simulation.settle();
    }

    fn declare_off(&self, simulation: &mut Simulation<'_>) {
        simulation.settle();
        for node in &self.loss.nodes {
            let Some(node) = simulation.world.nodes.get("", node).cloned() else { continue };
            let off = json!({"key": OUT_OF_SERVICE, "value": DECLARED_OFF, "effect": "NoExecute"});
            let all = Vec::from_iter(taints(&node).iter().map(|taint| json!(taint)).chain([off]));
            simulation.patch(&object_ref(&*node), &json!({"spec": {"taints": all}}));
        }
        simulation.settle();
    }

    /// Promotes the standby copies of the members whose data no other member is known to have.
    fn promote(&self, simulation: &mut Simulation<'_>, workloads: &[Workload<'_>]) {
        for workload in workloads.iter().filter(|workload| workload.replicates().is_none()) {
            for member in &workload.members {
                let lost = member.volumes.iter().find(|(claim, volume)| {
                    simulation.is_lost(volume)
                        && standby::of_volume(self.world, volume).is_some()
                        && !moves_of(&simulation.world, claim).any(|running| running.spec.promote)
                });
                let Some((claim, _)) = lost else { continue };
                let claim_name = name(&claim.metadata).to_owned();
                let accept = vec![PARTIAL_GROUP.to_owned()];
                let spec = VolumeMoveSpec { claim_name, promote: true, accept, ..VolumeMoveSpec::default() };
                simulation.create(spec.manifest(&workload.subject.namespace));
            }
        }
        simulation.settle();
    }

    /// Returns the cluster after a stage, or after the last one that is possible.
    pub(crate) fn at(&self, stage: Stage) -> &Simulation<'w> {
        &self.stages[(stage as usize).min(self.stages.len() - 1)]
    }

    pub(crate) fn destroys(&self, volume: &PersistentVolume) -> bool {
        self.destroyed.contains(name(&volume.metadata))
    }

    pub(crate) fn loses_data(&self, member: &Member<'_>) -> bool {
        member.volumes.iter().any(|(_, volume)| self.destroys(volume))
    }

    /// Returns whether the loss itself stops a member or destroys its data.
    pub(crate) fn hits(&self, member: &Member<'_>) -> bool {
        self.loses_data(member) || member.node.is_some_and(|node| self.loss.nodes.contains(node))
    }

    /// Returns whether the workload reports, before the loss, that it accepts no writes.
    pub(crate) fn has_write_outage(&self, workload: &Workload<'_>) -> bool {
        let Subject { kind, namespace, name } = &workload.subject;
        let set = self.world.stateful_sets.get(namespace, name);
        kind == "StatefulSet" && set.is_some_and(|set| Outage::of(self.world, set, self.now).is_some())
    }

    fn has_api(&self, stage: Stage) -> bool {
        self.control_plane.is_up() || (stage != Stage::Unattended && self.control_plane != ControlPlane::Lost)
    }

    /// Returns the seconds for which each member is down, or `None` if it stays down or comes back empty.
    pub(crate) fn downtimes(&self, stage: Stage, workload: &Workload<'_>) -> Vec<Option<u64>> {
        let simulation = self.at(stage);
        let of_pod = |pod: &Pod| {
            let node = serving_node(&simulation.world, pod)?;
            if self.loss.nodes.contains(node) || (!self.has_api(stage) && self.self_fenced.contains(node)) {
                return None;
            }
            if !simulation.is_new(pod) {
                return Some(0);
            }
            let seconds = ready_since(pod)?.as_second().abs_diff(self.now.as_second());
            (!is_contested(simulation, node)).then_some(seconds)
        };
        let of_member = |member: &Member<'_>| {
            let has_data =
                member.node.is_some() && !member.volumes.iter().any(|(_, volume)| simulation.is_lost(volume));
            if !has_data {
                return None;
            }
            workload.pods(&simulation.world, member).into_iter().filter_map(of_pod).min()
        };
        workload.members.iter().map(of_member).collect()
    }

    /// Returns the seconds from the commands of a stage until enough members are up.
    pub(crate) fn time_after_commands(&self, stage: Stage, workload: &Workload<'_>) -> u64 {
        // A stage ends when the cluster has settled after its commands.
        let commands_at = self.at(stage).now.duration_since(self.now) - HORIZON;
        self.outage(stage, workload).unwrap_or(0).saturating_sub(commands_at.unsigned_abs().as_secs())
    }

    /// Returns the seconds until enough members are up, or `None` if that needs a later stage.
    pub(crate) fn outage(&self, stage: Stage, workload: &Workload<'_>) -> Option<u64> {
        let downtimes = self.downtimes(stage, workload);
        BTreeSet::from_iter(downtimes.iter().flatten().copied()).into_iter().find(|time| {
            let up = Vec::from_iter(downtimes.iter().map(|down| down.is_some_and(|down| down <= *time)));
            workload.is_in_service(&up, self.has_api(stage))
        })
    }
}

/// Returns whether a pod stays pending only because other replacements reached the node first. Their real order is
/// a race, so none of them can count on the node.
pub(crate) fn is_contested(simulation: &Simulation<'_>, target: &str) -> bool {
    let world = &simulation.world;
    let Some(node) = world.nodes.get("", target) else { return false };
    let can_follow = |volume: &PersistentVolume| {
        let claim =
            bound_claim(world, name(&volume.metadata)).and_then(|(ns, claim)| world.claims.get(&ns, &claim));
        let is_promoting = claim.is_some_and(|claim| moves_of(world, claim).next().is_some());
        is_promoting && standby::node_of(world, volume) == Some(target)
    };
    let arrivals =
        Vec::from_iter(pods_on(world, target).map(|pod| &**pod).filter(|pod| simulation.is_new(pod)));
    let mut pending = world.pods.iter().filter(|pod| node_name(pod).is_none() && simulation.is_new(pod));
    pending.any(|pod| {
        let volumes = simulation.volumes_of(pod);
        let are_here =
            volumes.iter().all(|volume| local_path(volume).is_none() || home(world, volume) == target);
        (are_here || volumes.into_iter().any(can_follow))
            && check_move_target(world, &[pod], &[], node).is_err()
            && check_move_target(world, &[pod], &arrivals, node).is_ok()
    })
}
