//! Renders the planners' typed causes as sentences.

use apimachinery::time::human_duration;
use plan_core::Waiting;
use plan_core::cause::Sentence::{self, Clause, Named, Predicate};
use plan_core::cause::{DeletionWait, JobWait, SchedulingWait, StorageWait, WaitCause};
use plan_core::identity::display_name;
use plan_core::nodes::OUT_OF_SERVICE;

/// Describes a wait in one sentence, for a context that already identifies the waiter.
pub fn wait_message(waiting: &Waiting) -> String {
    sentence(waiting).in_context(&waiting.waiter)
}

/// Describes a wait, without advice.
pub(crate) fn sentence(waiting: &Waiting) -> Sentence {
    let blocker = &waiting.blocker.name;
    match &waiting.cause {
        WaitCause::Rollout(wait) => wait.sentence(blocker),
        WaitCause::Attach(wait) => crate::csi::sentence(wait, blocker),
        WaitCause::Hold(hold) => hold.sentence(),
        WaitCause::Job(wait) => job(wait, blocker),
        WaitCause::DeliveryFailed { error } => Predicate(format!("is not receiving notifications: {error}")),
        WaitCause::Backup(wait) => crate::backup::sentence(wait),
        WaitCause::Deletion(wait) => deletion(wait, waiting),
        WaitCause::Storage(wait) => storage(wait, waiting),
        WaitCause::Move(wait) => crate::volume_move::move_sentence(wait, waiting),
        WaitCause::Standby(wait) => crate::volume_move::standby_sentence(wait),
        WaitCause::Restore(wait) => crate::restore::sentence(wait, blocker),
        WaitCause::Branch(state) => Predicate(state.clone()),
        WaitCause::Scheduling(wait) => scheduling(wait, blocker),
        WaitCause::OldPodRunning => Clause(format!("new pods are created once {blocker} has terminated")),
        WaitCause::NewPodsUnavailable { available, total } => {
            Clause(format!("{available} of {total} pods of replicaset/{blocker} are available"))
        }
        WaitCause::TooFewCopies { pod, quorum, available, total } => {
            let verb = if *available == 1 { "is" } else { "are" };
            Clause(format!(
                "{pod}, whose data is on the lost node {blocker}, will be rebuilt on another node \
             once {quorum} of {total} replicas are available to copy from; {available} {verb} now"
            ))
        }
        WaitCause::ScalingDisabled { target } => {
            Predicate(format!("does not scale {}, which has 0 replicas", display_name(target)))
        }
        WaitCause::CannotScale { target, error } => {
            Predicate(format!("cannot scale {}: {error}", display_name(target)))
        }
        WaitCause::CannotComputeReplicas { target, error } => {
            Predicate(format!("cannot compute the replica count of {}: {error}", display_name(target)))
        }
        WaitCause::NamesTaken { conflict } => {
            let conflict = conflict.as_deref().unwrap_or("a name is already in use");
            Clause(format!("its kind is not served: {conflict} by {blocker}"))
        }
        WaitCause::Reported { message } => Clause(message.clone()),
    }
}

fn job(wait: &JobWait, blocker: &str) -> Sentence {
    match wait {
        JobWait::Deleting => Predicate("is being deleted".to_owned()),
        JobWait::Suspended => Predicate("is suspended (spec.suspend) and runs no pods".to_owned()),
        JobWait::ManagedBy { manager } => Predicate(format!("is managed by {manager}")),
        JobWait::Backoff { seconds } => {
            Predicate(format!("creates the next pod in {seconds} s, backing off after a failure"))
        }
        JobWait::PodsRunning { count: 1 } => Clause(format!("{blocker} has not finished yet")),
        JobWait::PodsRunning { count } => {
            Clause(format!("{count} pods have not finished yet, including {blocker}"))
        }
        JobWait::PodTerminating => Clause(format!("{blocker} is still terminating")),
        JobWait::Failed { reason, message } => {
            Predicate(format!("has failed permanently: {message} ({reason})"))
        }
        JobWait::Rehearsal => crate::backup::suspended_in_rehearsal(),
        JobWait::ScheduleSuspended => Predicate("is suspended (spec.suspend)".to_owned()),
        JobWait::InvalidSchedule { error } => Clause(format!("its schedule is invalid: {error}")),
        JobWait::ConcurrencyForbidden { due } => Clause(format!(
            "the job scheduled for {due} is waiting for job/{blocker} to finish because \
             spec.concurrencyPolicy is Forbid"
        )),
        JobWait::LastJobFailed => Clause(format!("its last job, {blocker}, has failed")),
    }
}

fn deletion(wait: &DeletionWait, waiting: &Waiting) -> Sentence {
    let object = display_name(&waiting.blocker);
    let blocker = &waiting.blocker.name;
    match wait {
        DeletionWait::Dependents { count: 1 } => {
            Predicate(format!("cannot be deleted until its dependent {object} is deleted"))
        }
        DeletionWait::Dependents { count } => Predicate(format!(
            "cannot be deleted until its {count} dependents are deleted, including \
             {object}"
        )),
        DeletionWait::CustomResources { count: 1 } => {
            Predicate(format!("cannot be deleted until its custom resource {object} is deleted"))
        }
        DeletionWait::CustomResources { count } => Predicate(format!(
            "cannot be deleted until its {count} custom resources are deleted, \
             including {object}"
        )),
        DeletionWait::NamespaceContent { count: 1 } => {
            Predicate(format!("cannot be deleted until {object} is deleted"))
        }
        DeletionWait::NamespaceContent { count } => Predicate(format!(
            "cannot be deleted until its {count} objects are deleted, including \
             {object}"
        )),
        DeletionWait::NamespaceGracePeriod { seconds } => Named(format!(
            "has just been deleted: its content, including {object}, is deleted in {seconds} s"
        )),
        DeletionWait::AggregatedServer { error } => {
            Named(format!("is waiting for another API server: {error}"))
        }
        DeletionWait::NamespacedOwner => Named(format!(
            "is cluster-scoped and cannot be owned by the namespaced {object}: it will never be \
             collected"
        )),
        DeletionWait::NodeLost => Named(format!(
            "will be removed once node {blocker} confirms that its processes have stopped, or the \
             node is marked as shut down ({OUT_OF_SERVICE})"
        )),
        DeletionWait::AddressInUse => Clause(format!("a Service still uses its address {blocker}")),
    }
}

fn storage(wait: &StorageWait, waiting: &Waiting) -> Sentence {
    let waiter = &waiting.waiter.name;
    let blocker = &waiting.blocker.name;
    let namespace = &waiting.blocker.namespace;
    match wait {
        StorageWait::ClaimInUse => {
            Clause(format!("pvc/{waiter} will be deleted once pod/{blocker} no longer uses it"))
        }
        StorageWait::VolumeInUse => {
            Named(format!("will be deleted once PVC {namespace}/{blocker} is deleted"))
        }
        StorageWait::Expanding { from, to } => {
            Clause(format!("pvc/{waiter} is expanding from {from} to {to}"))
        }
        StorageWait::ResizingFileSystem { from, to } => Clause(format!(
            "pvc/{waiter} is expanding from {from} to {to}: the volume has been expanded, and its \
             file system is being resized"
        )),
        StorageWait::NoResizer { from, to, class } => Clause(format!(
            "pvc/{waiter} is expanding from {from} to {to}: no built-in resizer supports \
             StorageClass {class:?}"
        )),
        StorageWait::SnapshotCopying => Clause("its data is being copied".to_owned()),
        StorageWait::SnapshotDriver { driver } => Predicate(format!("is waiting for {driver}")),
        StorageWait::SnapshotFailed { error } => {
            Predicate(format!("failed on the last attempt and will be retried: {error}"))
        }
        StorageWait::SnapshotInUse => Predicate(format!("will be deleted once pvc/{blocker} is populated")),
        StorageWait::SnapshotDeleting => Predicate("will be deleted once its data is removed".to_owned()),
        StorageWait::ContentInUse => {
            Predicate(format!("will be deleted once volumesnapshot {namespace}/{blocker} is deleted"))
        }
        StorageWait::ContentDeleting => Clause("the node is deleting its data".to_owned()),
    }
}

fn scheduling(wait: &SchedulingWait, blocker: &str) -> Sentence {
    match wait {
        SchedulingWait::Gated { gates } => {
            Clause(format!("scheduling gates must be removed first: {}", gates.join(", ")))
        }
        SchedulingWait::Restoring => Clause(format!("it stays stopped until restore/{blocker} has finished")),
        SchedulingWait::NoNodeFits { message, .. } => Clause(message.clone()),
        SchedulingWait::Preempting { count: 1, node } => {
            Clause(format!("a lower-priority pod must terminate first on node {node}"))
        }
        SchedulingWait::Preempting { count, node } => {
            Clause(format!("{count} lower-priority pods must terminate first on node {node}"))
        }
        SchedulingWait::ClaimContended => {
            Clause("its ReadWriteOncePod volume is being assigned to another pod".to_owned())
        }
        SchedulingWait::ClaimNotCreated => Clause(format!("PVC {blocker} has not been created yet")),
        SchedulingWait::ClaimUnbound => Clause(format!("PVC {blocker} has no volume yet")),
        SchedulingWait::ClaimProvisioning { node } => {
            Clause(format!("PVC {blocker} must get its volume on node {node} before the pod is bound"))
        }
        SchedulingWait::ClaimBinding { volume } => {
            Clause(format!("PVC {blocker} has volume {volume}, but is not Bound yet"))
        }
        SchedulingWait::TaintTolerated { taint, remaining } => {
            let remaining = human_duration(*remaining);
            Predicate(format!("will be evicted in {remaining} unless node {blocker} loses the taint {taint}"))
        }
    }
}
