//! Compares the held PVCs of a takeover that the user has abandoned. Once the lost nodes run, the command is refused.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use plan_core::fencing::is_lost;
use plan_core::nodes::{is_ready, is_silent, workload_nodes};
use plan_core::objects::name;
use plan_core::storage::matching::volume_of;
use plan_core::{Action, Key, Object, Plan, Planner, World};
use serde_json::json;

use super::{is_held, is_uncompared};
use crate::backup::maintenance::BackupMaintenance;
use crate::backup::{API_VERSION, SYSTEM_NAMESPACE, USER};
use crate::placement::Location;

/// The prefix of the names of this planner's BackupMaintenance objects.
const PREFIX: &str = "takeover-abandoned-";
/// The time after which a comparison that has left a PVC held is repeated.
const RETRY_INTERVAL: SignedDuration = SignedDuration::from_mins(1);
/// The interval at which the planner looks for held PVCs that can be compared.
const POLL_INTERVAL: SignedDuration = SignedDuration::from_secs(5);

/// Requests a comparison while a takeover holds PVCs although no node is missing. It has one key.
pub struct ComparisonPlanner;

impl Planner for ComparisonPlanner {
    fn name(&self) -> &'static str {
        "takeover-comparison-controller"
    }

    fn user(&self) -> &'static str {
        USER
    }

    fn keys(&self, _world: &World, object: &Object) -> Vec<Key> {
        let is_relevant = matches!(object, Object::PersistentVolumeClaim(claim) if is_held(claim));
        Vec::from_iter(is_relevant.then(|| Key::new(SYSTEM_NAMESPACE, PREFIX)))
    }

    fn plan(&self, world: &World, _key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let held = Vec::from_iter(world.claims.iter().filter(|claim| is_held(claim)));
        if held.is_empty() {
            return plan;
        }
        plan.requeue(POLL_INTERVAL);
        let has_all_nodes = workload_nodes(world)
            .all(|node| is_ready(node) && !is_silent(node) && !is_lost(world, name(&node.metadata)));
        if has_all_nodes
            && held.iter().any(|claim| is_comparable(world, claim))
            && !has_recent_run(world, now)
        {
            plan.actions.push(Action::Create(json!({
                "apiVersion": API_VERSION, "kind": "BackupMaintenance",
                "metadata": {"generateName": PREFIX, "namespace": SYSTEM_NAMESPACE},
                "spec": {"compare": {}},
            })));
        }
        plan
    }
}

/// Returns whether this planner has created a comparison. No user has then given up a node's copies, and a node that
/// is powered off can still be Ready, so all must respond.
pub fn needs_all_nodes(run: &BackupMaintenance) -> bool {
    run.metadata.generate_name.as_deref() == Some(PREFIX)
}

/// A verdict can end only once it is certain which copy the pod would mount.
fn is_comparable(world: &World, claim: &PersistentVolumeClaim) -> bool {
    is_uncompared(claim) || volume_of(world, claim).is_some_and(|volume| Location::of(volume).is_confirmed())
}

fn has_recent_run(world: &World, now: Timestamp) -> bool {
    let mut runs =
        world.backup_maintenances.in_namespace(SYSTEM_NAMESPACE).filter(|run| run.spec.compare.is_some());
    runs.any(|run| {
        let ended = run.status.completion_time.as_ref().map(|time| now.duration_since(time.0).abs());
        !run.status.phase.is_finished()
            || (needs_all_nodes(run) && ended.is_some_and(|ago| ago < RETRY_INTERVAL))
    })
}
