//! The typed causes of waits. The `explain` crate turns them into sentences.
//!
//! A cause does not repeat the waiter or the blocker, which are fields of [`Waiting`](crate::Waiting). Condition
//! messages are API data that planners write, so their wording is in this crate, in `condition_message.rs`.

mod attach;
mod backup;
mod condition_message;
mod restore;
mod standby;
mod volume_move;
mod workload;

use std::time::Duration;

use apimachinery::quantity::Quantity;
use jiff::Timestamp;

use crate::identity::ObjectRef;
use crate::suggested_fix::SuggestedFix;
pub use attach::AttachWait;
pub use backup::BackupWait;
pub use condition_message::Sentence;
pub use restore::RestoreWait;
pub use standby::StandbyWait;
pub use volume_move::MoveWait;
pub use workload::{ExpansionObstacle, ExpansionProgress, HoldWait, JobWait, RolloutWait};

/// The cause of a wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitCause {
    /// A wait for a workload's pods or PVCs.
    Rollout(RolloutWait),
    /// A wait for a CSI volume to be attached or detached.
    Attach(AttachWait),
    /// A wait of a Job or CronJob.
    Job(JobWait),
    /// A wait of a backup, its schedule or its repository.
    Backup(BackupWait),
    /// A wait that blocks the deletion of an object.
    Deletion(DeletionWait),
    /// A wait of a PVC, PV or snapshot.
    Storage(StorageWait),
    /// A wait of a Restore.
    Restore(RestoreWait),
    /// A refresh of a Branch that is running or has failed, described after the Branch's name.
    Branch(String),
    /// A wait of a VolumeMove.
    Move(MoveWait),
    /// A problem of a StandbyCopy.
    Standby(StandbyWait),
    /// A wait that concerns a pod's placement on a node.
    Scheduling(SchedulingWait),
    /// An intentional wait that only a change to the workload ends.
    Hold(HoldWait),
    /// An old pod blocks a `Recreate` rollout.
    OldPodRunning,
    /// The Deployment's new ReplicaSet has unavailable pods.
    NewPodsUnavailable {
        /// The number of available pods.
        available: i32,
        /// The desired number of pods.
        total: i32,
    },
    /// Too few replicas are available to rebuild the one on the lost node.
    TooFewCopies {
        /// The blocked pod.
        pod: String,
        /// The number of available replicas required.
        quorum: i64,
        /// The number of available replicas.
        available: i64,
        /// The desired number of pods.
        total: i64,
    },
    /// The HPA's target has no replicas.
    ScalingDisabled {
        /// The scale target.
        target: ObjectRef,
    },
    /// The HPA cannot read or update its target's scale.
    CannotScale {
        /// The scale target.
        target: ObjectRef,
        /// The error message.
        error: String,
    },
    /// The HPA cannot evaluate its metrics.
    CannotComputeReplicas {
        /// The scale target.
        target: ObjectRef,
        /// The error message.
        error: String,
    },
    /// Another CRD has one of the CRD's names.
    NamesTaken {
        /// The message of the `NamesAccepted` condition.
        conflict: Option<String>,
    },
    /// The last notification to the AlertReceiver failed.
    DeliveryFailed {
        /// The error message.
        error: String,
    },
    /// A failure that the planner also records in an event or status. The wait's reason identifies it.
    Reported {
        /// The text written to the API.
        message: String,
    },
}

/// A wait that blocks the deletion of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeletionWait {
    /// Dependents block a foreground deletion.
    Dependents {
        /// The number of such objects, including the blocker.
        count: usize,
    },
    /// Custom resources of the CRD remain.
    CustomResources {
        /// The number of such objects, including the blocker.
        count: usize,
    },
    /// Objects remain in the namespace.
    NamespaceContent {
        /// The number of such objects, including the blocker.
        count: usize,
    },
    /// The namespace's content is kept for a grace period.
    NamespaceGracePeriod {
        /// The remaining time in seconds.
        seconds: i64,
    },
    /// An aggregated API server has not deleted the namespace's content.
    AggregatedServer {
        /// The error message.
        error: String,
    },
    /// A cluster-scoped object refers to a namespaced owner.
    NamespacedOwner,
    /// The pod's node cannot confirm its termination.
    NodeLost,
    /// A Service uses an address of the ServiceCIDR.
    AddressInUse,
}

/// A wait of a PVC, PV or snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StorageWait {
    /// A pod uses the terminating PVC.
    ClaimInUse,
    /// The terminating PV is bound to a PVC.
    VolumeInUse,
    /// The PVC's volume is being expanded.
    Expanding {
        /// The current capacity.
        from: Quantity,
        /// The requested capacity.
        to: Quantity,
    },
    /// The PVC's file system is being resized.
    ResizingFileSystem {
        /// The current capacity.
        from: Quantity,
        /// The requested capacity.
        to: Quantity,
    },
    /// The expansion needs an external resizer.
    NoResizer {
        /// The current capacity.
        from: Quantity,
        /// The requested capacity.
        to: Quantity,
        /// The PVC's StorageClass.
        class: String,
    },
    /// The snapshot is being taken.
    SnapshotCopying,
    /// A CSI driver has not finished creating or deleting the snapshot.
    SnapshotDriver {
        /// The driver's name.
        driver: String,
    },
    /// The last attempt to take the snapshot failed.
    SnapshotFailed {
        /// The error message.
        error: String,
    },
    /// A PVC is being restored from the terminating snapshot.
    SnapshotInUse,
    /// The terminating snapshot's content still exists.
    SnapshotDeleting,
    /// The terminating VolumeSnapshotContent is bound to a snapshot.
    ContentInUse,
    /// The node is deleting the VolumeSnapshotContent's data.
    ContentDeleting,
}

/// A wait that concerns a pod's placement on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchedulingWait {
    /// The pod has scheduling gates.
    Gated {
        /// The gates' names.
        gates: Vec<String>,
    },
    /// A restore is replacing the data that the pod could write to.
    Restoring,
    /// Every node fails a filter.
    NoNodeFits {
        /// The number of nodes.
        nodes: usize,
        /// The message of the `PodScheduled` condition.
        message: String,
    },
    /// Preempted pods are terminating.
    Preempting {
        /// The number of such objects, including the blocker.
        count: usize,
        /// The node's name.
        node: String,
    },
    /// Another pod is being assigned the `ReadWriteOncePod` PVC.
    ClaimContended,
    /// An ephemeral volume's PVC does not exist yet.
    ClaimNotCreated,
    /// A PVC with immediate binding is unbound.
    ClaimUnbound,
    /// A PVC needs a volume on the selected node.
    ClaimProvisioning {
        /// The node's name.
        node: String,
    },
    /// A PVC has a volume but is not Bound.
    ClaimBinding {
        /// The PV's name.
        volume: String,
    },
    /// The pod tolerates a `NoExecute` taint for a limited time.
    TaintTolerated {
        /// The taint's key.
        taint: String,
        /// The time until the eviction.
        remaining: Duration,
    },
}

impl From<RolloutWait> for WaitCause {
    fn from(wait: RolloutWait) -> Self {
        Self::Rollout(wait)
    }
}

impl From<JobWait> for WaitCause {
    fn from(wait: JobWait) -> Self {
        Self::Job(wait)
    }
}

impl From<DeletionWait> for WaitCause {
    fn from(wait: DeletionWait) -> Self {
        Self::Deletion(wait)
    }
}

impl From<StorageWait> for WaitCause {
    fn from(wait: StorageWait) -> Self {
        Self::Storage(wait)
    }
}

impl From<SchedulingWait> for WaitCause {
    fn from(wait: SchedulingWait) -> Self {
        Self::Scheduling(wait)
    }
}

impl From<HoldWait> for WaitCause {
    fn from(wait: HoldWait) -> Self {
        Self::Hold(wait)
    }
}

/// A dependency that blocks an object. Conditions, events and `stead why` are derived from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// The blocked object.
    pub waiter: ObjectRef,
    /// The blocking object; equal to `waiter` if the cause is internal.
    pub blocker: ObjectRef,
    /// A CamelCase reason, such as `PredecessorNotReady`. Each planner documents its reasons.
    pub reason: &'static str,
    /// The details of the wait.
    pub cause: WaitCause,
    /// The start of the wait, if known.
    pub since: Option<Timestamp>,
    /// A suggested fix, shown by `stead why`.
    pub fix: Option<SuggestedFix>,
}
