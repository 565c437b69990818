//! The rolling update of one replica that writes to a `ReadWriteOnce` PVC or a `hostPath` ([`plan_core::replacement`]).

use plan_core::cause::RolloutWait;
use plan_core::replacement::order::Unprepared;
use plan_core::update_hold::{self, is_rolled_out};
use plan_core::workload::Workload;
use plan_core::{Plan, SuggestedFix};

use super::rollout::{ReplicaSetId, Rollout};
use super::{conditions, reasons, recreate, revisions};

/// Plans the next step: none until the new pod could start, and then those of `Recreate`.
pub(super) fn step(rollout: &mut Rollout<'_>, plan: &mut Plan) {
    let Some(update) = Unprepared::of(rollout.world, Workload::Deployment(rollout.deployment)) else {
        return recreate::step(rollout, plan);
    };
    // The return to an earlier ReplicaSet creates none, which would start the progress deadline.
    if let Some(new) = rollout.new.as_ref().filter(|_| is_rolled_out(rollout.deployment)) {
        let message = format!("Found new replica set {:?}", new.name());
        conditions::set_progressing(rollout, "True", reasons::FOUND_NEW_REPLICA_SET, message);
    }
    revisions::ensure_new(rollout);
    rollout.scale_to(ReplicaSetId::New, 0);
    report(rollout, &update, plan);
}

/// Reports why the old pod keeps running.
pub(super) fn report(rollout: &Rollout<'_>, update: &Unprepared<'_>, plan: &mut Plan) {
    let deployment = rollout.deployment;
    let Some(obstacle) = update.obstacle.clone() else {
        return plan.wait(deployment, deployment, update_hold::reasons::PREPARING, RolloutWait::NewPodImages);
    };
    let cause = RolloutWait::NewPodCannotStart { obstacle };
    plan.wait(deployment, deployment, update_hold::reasons::CANNOT_START, cause);
    plan.suggest_fix(SuggestedFix::CorrectTemplate);
}
