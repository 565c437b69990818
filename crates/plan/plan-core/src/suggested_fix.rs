//! The fixes that planners attach to waits. The `explain` crate renders them as advice and commands.

use crate::identity::ObjectRef;

/// An action that ends a [`Waiting`](crate::Waiting). Names refer to objects in the waiter's namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SuggestedFix {
    /// Resume the paused StatefulSet.
    ResumeStatefulSet,
    /// Resume the paused Deployment.
    ResumeDeployment,
    /// Let the waiting workload's update continue without the named GroupSnapshot.
    SkipSnapshot(String),
    /// Correct the pod template of the waiting Deployment, or its strategy.
    CorrectTemplate,
    /// Set the StatefulSet's partition to 0.
    LowerPartition,
    /// Delete the named outdated pod, which its controller recreates.
    ReplacePod(String),
    /// Rename the waiting CRD, or delete the blocking one.
    RenameDefinition,
    /// Clear `spec.suspend` of the waiting Job, CronJob or schedule.
    Unsuspend,
    /// Delete and recreate the failed Job.
    RecreateJob,
    /// Start another backup.
    CreateBackup {
        /// The repository; empty for the default.
        repository: String,
        /// Whether to back up the whole cluster.
        all_namespaces: bool,
    },
    /// Repair the AlertReceiver, and send a test message.
    TestReceiver,
    /// Delete the Restore that is not making progress.
    CancelRestore,
    /// Repeat the failed Restore, and delete it.
    RepeatRestore,
    /// Delete the VolumeMove that is not making progress.
    CancelMove,
    /// Repeat the failed VolumeMove, and delete it.
    RepeatMove,
    /// Delete the blocking PVC, which occupies an ephemeral volume's name.
    DeleteConflictingClaim,
    /// Check the snapshotter sidecar of the named CSI driver.
    CheckSnapshotter(String),
    /// Repair or unregister an unreachable aggregated API server.
    CheckApiServices,
    /// Start a lost replica with empty volumes.
    StartEmpty {
        /// The replica's pod.
        pod: String,
        /// The PersistentVolumes to retain.
        volumes: Vec<String>,
        /// The PVCs to delete.
        claims: Vec<String>,
    },
    /// Scale this target of the waiting HPA up from zero.
    ScaleUp(ObjectRef),
    /// Create the HPA's target, or refer to another.
    CorrectScaleTarget,
    /// Delete the waiting HPA, which shares its pods with another.
    DeleteAutoscaler,
    /// Install a server for custom or external metrics.
    InstallMetricsAdapter,
    /// Set resource requests in the pod template of the HPA's target.
    SetRequests {
        /// The resource name, such as `cpu`.
        resource: String,
    },
}
