//! The causes of workload controllers' waits.

use apimachinery::quantity::Quantity;

/// A wait for a workload's pods or PVCs. StatefulSets and DaemonSets report it in their conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RolloutWait {
    /// An update needs a snapshot of the data first.
    UpdateSnapshot {
        /// The name of the GroupSnapshot.
        snapshot: String,
        /// Whether it exists, and has neither failed nor become late.
        is_in_time: bool,
    },
    /// An update has its own snapshot, and needs those of the related databases.
    RelatedSnapshots {
        /// Whether they have neither failed nor become late.
        is_in_time: bool,
    },
    /// The old pod of a Deployment keeps running until the images of the new one are present.
    NewPodImages,
    /// The old pod of a Deployment keeps running, because the new one could not start.
    NewPodCannotStart {
        /// The first obstacle, as a clause.
        obstacle: String,
    },
    /// Pods are not available.
    PodsUnavailable {
        /// The number of such objects, including the blocker.
        count: usize,
    },
    /// A terminating pod of another owner has the replica's name.
    NameHeldByTerminatingPod,
    /// A pod of another owner has the replica's name.
    NameHeldByForeignPod,
    /// The replica's previous PVC is terminating.
    OldClaimTerminating {
        /// The blocked pod.
        pod: String,
    },
    /// The replica's PVC is owned by its previous pod.
    OldClaimStale {
        /// The blocked pod.
        pod: String,
    },
    /// The blocking pod is terminating.
    PodTerminating {
        /// The pod that is next in order, or `None` if only the StatefulSet itself waits.
        next: Option<String>,
    },
    /// The blocking pod is not Ready.
    PodNotReady {
        /// The pod that is next in order, or `None` if only the StatefulSet itself waits.
        next: Option<String>,
    },
    /// The blocking pod has not been Ready for long enough.
    MinReadySeconds {
        /// The pod that is next in order, or `None` if only the StatefulSet itself waits.
        next: Option<String>,
        /// The value of `spec.minReadySeconds`.
        seconds: i32,
    },
    /// The next pod to delete is one of several unready pods.
    CondemnedUnhealthy,
    /// An unavailable remaining pod blocks a scale-down.
    SurvivorUnavailable {
        /// The blocked pod.
        pod: String,
    },
    /// An unavailable pod blocks a rolling update.
    UpdateBlocked {
        /// The blocked pod.
        pod: String,
    },
    /// The blocking PVC is expanding.
    ClaimExpanding {
        /// The new size, if this plan requests it.
        size: Option<Quantity>,
        /// The progress across all PVCs.
        progress: ExpansionProgress,
    },
    /// A PVC cannot be expanded to its template's size.
    ClaimCannotExpand {
        /// The PVC's name.
        claim: String,
        /// The template's size.
        size: Quantity,
        /// The reason why the PVC cannot be expanded.
        obstacle: ExpansionObstacle,
        /// The progress across all PVCs.
        progress: ExpansionProgress,
    },
    /// A node's previous daemon pod is terminating.
    DaemonTerminating {
        /// The node's name.
        node: String,
    },
    /// A node's daemon pods keep failing.
    DaemonBackoff {
        /// The node's name.
        node: String,
        /// The remaining time in seconds.
        seconds: i64,
        /// The number of consecutive failures.
        failures: u32,
    },
}

/// An intentional wait that only a change to the workload ends. It is also reported in conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HoldWait {
    /// The workload is terminating.
    DeletingWithPods,
    /// The StatefulSet is terminating.
    DeletingStatefulSet,
    /// The StatefulSet's rollout is paused.
    Paused {
        /// The number of outdated pods.
        outdated: usize,
        /// The desired number of pods.
        total: i64,
    },
    /// The StatefulSet's update strategy is `OnDelete`.
    OnDelete {
        /// The number of outdated pods.
        outdated: usize,
        /// The desired number of pods.
        total: i64,
    },
    /// The partition excludes pods from the update.
    Partition {
        /// The partition.
        partition: i64,
        /// The number of outdated pods below the partition.
        blocked: usize,
        /// The desired number of pods.
        total: i64,
    },
    /// The DaemonSet's update strategy is `OnDelete`.
    DaemonOnDelete {
        /// The number of outdated pods.
        outdated: usize,
        /// The number of nodes that should run a pod.
        nodes: usize,
    },
    /// The Deployment is paused.
    DeploymentPaused,
}

/// A wait of a Job or CronJob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobWait {
    /// The Job or CronJob is terminating.
    Deleting,
    /// The Job is suspended.
    Suspended,
    /// An external controller manages the Job.
    ManagedBy {
        /// The value of `spec.managedBy`.
        manager: String,
    },
    /// The Job is backing off after a pod failure.
    Backoff {
        /// The remaining time in seconds.
        seconds: i64,
    },
    /// Pods are still running.
    PodsRunning {
        /// The number of such objects, including the blocker.
        count: usize,
    },
    /// The blocking pod is terminating.
    PodTerminating,
    /// The Job has the `Failed` condition.
    Failed {
        /// The condition's reason.
        reason: String,
        /// The condition's message.
        message: String,
    },
    /// The CronJob is suspended.
    ScheduleSuspended,
    /// The cluster is a rehearsal, in which no CronJob runs.
    Rehearsal,
    /// The CronJob's schedule cannot be parsed.
    InvalidSchedule {
        /// The error message.
        error: String,
    },
    /// An active Job delays the next one.
    ConcurrencyForbidden {
        /// The scheduled time, in the CronJob's time zone.
        due: String,
    },
    /// The CronJob's last Job has failed.
    LastJobFailed,
}

/// The progress of expanding a StatefulSet's PVCs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpansionProgress {
    /// The number of PVCs that have reached their template's size.
    pub done: usize,
    /// The number of existing PVCs.
    pub total: usize,
}

/// The reason why a PVC cannot be expanded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpansionObstacle {
    /// The named StorageClass does not allow expansion.
    StorageClass(String),
    /// The named PV is a manually created local or hostPath volume.
    StaticVolume(String),
}
