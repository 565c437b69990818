//! The waits that raise no alert. Every other wait does, including any that a planner adds later.

use plan_core::cause::{BackupWait, HoldWait, JobWait, RolloutWait, StorageWait, WaitCause};
use plan_core::objects::controller_of;
use plan_core::{ObjectRef, SuggestedFix, Waiting, World};
use storage_plan::backup::BackupExt;
use storage_plan::operation::Reason;
use storage_plan::restore::RestoreWait;
use storage_plan::standby::StandbyWait;
use storage_plan::volume_move::MoveWait;

/// Returns whether a user has requested the wait, or it is for work whose duration has no limit.
pub(crate) fn is_expected(world: &World, waiting: &Waiting) -> bool {
    let ObjectRef { namespace, name, .. } = &waiting.waiter;
    match &waiting.cause {
        WaitCause::Hold(hold) => !matches!(hold, HoldWait::DeletingWithPods | HoldWait::DeletingStatefulSet),
        WaitCause::Job(JobWait::ManagedBy { .. } | JobWait::PodsRunning { .. } | JobWait::Backoff { .. })
        | WaitCause::Rollout(RolloutWait::MinReadySeconds { .. } | RolloutWait::PodsUnavailable { .. })
        | WaitCause::Rollout(RolloutWait::NewPodImages)
        | WaitCause::Job(JobWait::Rehearsal)
        | WaitCause::Backup(BackupWait::Rehearsal)
        | WaitCause::Branch(_)
        | WaitCause::NewPodsUnavailable { .. }
        | WaitCause::ScalingDisabled { .. }
        | WaitCause::Storage(StorageWait::SnapshotCopying)
        | WaitCause::Restore(RestoreWait::Running { .. } | RestoreWait::ClaimMoving)
        | WaitCause::Move(MoveWait::Queued | MoveWait::VolumeBusy) => true,
        // A CronJob keeps failed Jobs as its history, and has a wait of its own if the latest has failed.
        WaitCause::Job(JobWait::Failed { .. }) => {
            let owner = world.jobs.get(namespace, name).and_then(|job| controller_of(&job.metadata));
            owner.is_some_and(|owner| owner.kind == "CronJob")
        }
        WaitCause::Backup(BackupWait::InProgress { message, .. }) => {
            let backup = world.backups.get(namespace, name);
            let run = world.backup_maintenances.get(namespace, name);
            let is_queued =
                run.is_some_and(|run| run.status.reason.as_deref() == Some(Reason::Queued.as_str()));
            message.is_empty()
                || is_queued
                || backup.is_some_and(|backup| backup.queued_behind(world).is_some())
        }
        WaitCause::Rollout(
            RolloutWait::UpdateSnapshot { is_in_time, .. } | RolloutWait::RelatedSnapshots { is_in_time },
        ) => *is_in_time,
        WaitCause::Standby(StandbyWait::FirstSync { error, .. }) => error.is_empty(),
        WaitCause::Move(MoveWait::Reported(_)) => waiting.fix.is_none(),
        // No user has asked for this suspension.
        WaitCause::Backup(BackupWait::Suspended { restored_from: Some(_) }) => false,
        _ => waiting.fix == Some(SuggestedFix::Unsuspend),
    }
}
