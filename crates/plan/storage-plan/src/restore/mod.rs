//! Restores into the running cluster: from a backup, from snapshots, or from the trash.
//!
//! New data is staged beside a volume while its pods still run. The restore then *holds* the PVCs ([`HOLD`]), deletes
//! the pods that could write to them, has the nodes exchange the data, and releases the PVCs. Workloads are not scaled
//! and PVCs are not recreated, so retention policies, autoscalers and GitOps tools cannot interfere. [`next_step`]
//! decides, and the backup controller executes. **Invariant: no pod starts on a held PVC, and a PVC is released only
//! with all of its old data or all of the new.**

pub mod access;
pub mod adapt;
pub mod application;
pub mod capacity;
pub mod certificates;
pub mod check;
pub mod choice;
pub mod custom;
pub mod deleted;
pub mod generated;
pub mod hazards;
pub mod migrate;
#[cfg(test)]
mod object_tests;
pub mod operators;
pub mod placement;
pub mod production;
mod promoted;
pub mod quota;
pub mod rehearsals;
mod rejection;
pub mod replaced;
pub mod revert;
pub mod revisions;
pub mod selection;
mod steps;
#[cfg(test)]
mod tests;

pub use apimachinery::names::parse_selection;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
pub use plan_core::cause::RestoreWait;
use plan_core::cause::WaitCause;
pub use plan_core::holds::held_by;
use plan_core::identity::object_ref;
use plan_core::nodes::is_ready;
use plan_core::objects::{controller_of, delete, is_terminating, namespace};
use plan_core::{Key, KindName, Object, Plan, Planner, SuggestedFix, Waiting, World};
pub use stead_api::restore::*;

use crate::backup;
pub(crate) use promoted::release_promoted;
pub use rehearsals::RehearsalPlanner;
pub use rejection::Rejection;
pub use steps::{
    Step, is_ephemeral_claim, lasting_failure, next_step, release, release_claim, replace_waiting_pods,
    unmanaged_pod,
};

/// The age at which a dry run is deleted.
const DRY_RUN_TTL: SignedDuration = SignedDuration::from_hours(1);

/// The `waiting_on` reasons for Restores.
pub mod reasons {
    /// A restore is running; pods wait for the PVCs that it holds.
    pub const RESTORING: &str = "Restoring";
    /// The restore or rehearsal failed; PVCs with incomplete data stay unusable.
    pub const FAILED: &str = "RestoreFailed";
}

/// Reports what Restores are waiting for, and deletes abandoned dry runs.
pub struct RestorePlanner;

impl Planner for RestorePlanner {
    fn name(&self) -> &'static str {
        "restore-controller"
    }

    fn user(&self) -> &'static str {
        backup::USER
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[(backup::API_VERSION, "Restore")]
    }

    fn keys(&self, _world: &World, object: &Object) -> Vec<Key> {
        match object {
            Object::Restore(restore) => vec![Key::from_meta(&restore.metadata)],
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let Some(restore) = world.restores.get(&key.namespace, &key.name) else { return plan };
        let restore = &**restore;
        let RestoreStatus { phase, message, progress, .. } = restore.status.clone();
        if restore.spec.dry_run {
            let created = restore.metadata.creation_timestamp.as_ref().map_or(now, |time| time.0);
            match DRY_RUN_TTL - now.duration_since(created) {
                remaining if remaining.is_positive() => plan.requeue(remaining),
                _ if is_terminating(&restore.metadata) => {}
                _ => plan.actions.push(delete(restore)),
            }
        } else if phase == RestorePhase::Failed && !is_superseded(restore, world) {
            let message = match restore.status.passed.join(", ") {
                none if none.is_empty() => message,
                passed => format!("{message}; {passed} passed"),
            };
            plan.wait(
                restore,
                restore,
                reasons::FAILED,
                WaitCause::Restore(RestoreWait::Failed { error: message }),
            );
            plan.suggest_fix(SuggestedFix::RepeatRestore);
        } else if restore.has_work() {
            let waiter = object_ref(restore);
            let (blocker, wait) = match next_step(world, restore) {
                Step::Wait(blocker, wait) if !world.is_hidden("PersistentVolume") => (blocker, wait),
                Step::Stage | Step::Replace if let Some(node) = unready_node(world, restore) => {
                    (object_ref(node), RestoreWait::NodeNotReady)
                }
                _ if message.is_empty() => (waiter.clone(), RestoreWait::Running { phase, progress }),
                _ => (waiter.clone(), RestoreWait::Retrying { phase, error: message }),
            };
            let since = restore.status.last_transition_time.as_ref().map(|time| time.0);
            let fix = (wait == RestoreWait::NodeNotReady).then_some(SuggestedFix::CancelRestore);
            let cause = WaitCause::Restore(wait);
            plan.waiting_on.push(Waiting { waiter, blocker, reason: reasons::RESTORING, cause, since, fix });
        }
        plan
    }

    fn status_summary(&self, _world: &World, object: &Object, _now: Timestamp) -> Option<String> {
        let Object::Restore(restore) = object else { return None };
        Some(match restore.status.phase {
            _ if restore.spec.dry_run => "is a dry run".to_owned(),
            RestorePhase::Failed => format!("failed and has been repeated since: {}", restore.status.message),
            _ => {
                let limits =
                    restore.status.unproven.iter().map(|limit| format!("; it could not prove {limit}"));
                format!("completed in {} s{}", restore.status.duration_seconds?, String::from_iter(limits))
            }
        })
    }
}

/// Returns a node that is not Ready, and on which the restore stages data.
fn unready_node<'w>(world: &'w World, restore: &Restore) -> Option<&'w Node> {
    let nodes = restore.status.volumes.iter().filter_map(|volume| world.nodes.get("", &volume.node));
    nodes.map(|node| &**node).find(|node| !is_ready(node))
}

/// Returns whether a later attempt at the same restore exists.
fn is_superseded(restore: &Restore, world: &World) -> bool {
    if restore.spec.rehearses_backup() && controller_of(&restore.metadata).is_some() {
        return rehearsals::is_repeated(world, restore);
    }
    world.restores.in_namespace(namespace(&restore.metadata)).any(|other| {
        other.metadata.creation_timestamp > restore.metadata.creation_timestamp
            && other.status.phase >= RestorePhase::Completed
            && !other.spec.dry_run
            && other.source_namespace() == restore.source_namespace()
            && other.spec.rehearsal.is_some() == restore.spec.rehearsal.is_some()
            && other.spec.rehearses_backup() == restore.spec.rehearses_backup()
            && other.spec.to_namespace == restore.spec.to_namespace
            && other.spec.only == restore.spec.only
    })
}
