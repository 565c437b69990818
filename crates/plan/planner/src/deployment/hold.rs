//! Reconciles a Deployment whose update waits for a snapshot ([`plan_core::update_hold`]).

use plan_core::identity::object_ref;
use plan_core::objects::{annotation, name};
use plan_core::replacement::order::Unprepared;
use plan_core::update_hold::{PendingUpdate, SERVED, is_rolled_out};
use plan_core::{Action, Plan};
use serde_json::json;

use super::rollout::{ReplicaSetId, Rollout};
use super::{replace, revisions, scale, status};

/// Records the new revision without pods, and scales the earlier ones.
pub(super) fn do_plan(mut rollout: Rollout<'_>, update: &PendingUpdate<'_>, plan: &mut Plan) {
    rollout.is_held = true;
    revisions::ensure_new(&mut rollout);
    if rollout.old.iter().any(|set| set.replicas() > 0) {
        scale::scale(&mut rollout);
    } else if let Some(index) = rollout.old.iter().position(|set| set.name() == name(update.active.metadata))
    {
        rollout.scale_to(ReplicaSetId::Old(index), rollout.replicas());
    }
    // The progress deadline starts when the hold ends.
    rollout.conditions.retain(|condition| condition.type_ != crate::conditions::PROGRESSING);
    rollout.do_plan_writes(plan);
    plan.actions.extend(record_served(&rollout, update));
    match Unprepared::of(rollout.world, update.workload) {
        Some(unprepared) => replace::report(&rollout, &unprepared, plan),
        None => update.report(rollout.world, rollout.now, plan),
    }
    status::do_plan_status(&rollout, plan);
}

/// Returns the write that keeps what the `Progressing` condition says about the active revision.
fn record_served(rollout: &Rollout<'_>, update: &PendingUpdate<'_>) -> Option<Action> {
    let number = update.active.number.to_string();
    if !is_rolled_out(rollout.deployment) || annotation(update.active.metadata, SERVED) == Some(&number) {
        return None;
    }
    let active = rollout.old.iter().find(|set| set.name() == name(update.active.metadata))?.current?;
    let patch = json!({"metadata": {"uid": active.metadata.uid, "annotations": {SERVED: number}}});
    Some(Action::Patch { target: object_ref(active), patch })
}
