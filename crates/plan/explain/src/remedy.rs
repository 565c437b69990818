//! The kinds of command that `stead why` advises.
//!
//! The end-to-end tests in `advice.rs` match on [`Remedy`] exhaustively: a new variant does not compile there until it
//! has a case that produces the situation and runs the printed command.

use serde::Serialize;

/// The kind of action that an advised command performs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Remedy {
    /// Prints objects or host state, and changes nothing.
    Inspect,
    /// Prints a container's log.
    Logs,
    /// Runs the command of an exec probe.
    RunProbe,
    /// Opens an object in the user's editor.
    Edit,
    /// Creates a missing Secret or ConfigMap.
    CreateReference,
    /// Adds a missing key to a Secret or ConfigMap.
    AddKey,
    /// Creates a missing image pull Secret.
    CreatePullSecret,
    /// Creates a StatefulSet's governing Service.
    CreateService,
    /// Creates a missing ServiceAccount.
    CreateServiceAccount,
    /// Lowers a namespace's Pod Security level to `baseline`.
    AllowBaseline,
    /// Lifts a namespace's Pod Security level.
    AllowPrivileged,
    /// Sets the failure policy of an unreachable webhook to `Ignore`.
    IgnoreWebhook,
    /// Replaces an image that cannot be pulled.
    SetImage,
    /// Imports an image archive.
    ImportImage,
    /// Repeats a backup that failed, is partial or is overdue.
    CreateBackup,
    /// Declares a recovered cluster a replacement or a rehearsal.
    ConfirmRecovery,
    /// Returns to the image that can read the data.
    RestoreImage,
    /// Creates a generated database in place of a stock server.
    NewDatabase,
    /// Declares that the replicas share no data.
    DeclareSeparate,
    /// Opens a database's client, in which the user runs the printed statement.
    ChangePassword,
    /// Resumes a paused rollout.
    ResumeRollout,
    /// Deletes the failed snapshot that holds an update, so that it is taken again.
    RetrySnapshot,
    /// Lets an update continue without its snapshot.
    SkipSnapshot,
    /// Replaces the pods of a workload whose configuration has changed.
    RestartRollout,
    /// Sets the partition to 0.
    LowerPartition,
    /// Returns to the previous revision.
    UndoRollout,
    /// Returns to the revision and the data from before the last update.
    UndoWithData,
    /// Deletes an outdated pod, which its controller recreates.
    ReplacePod,
    /// Deletes a pod that occupies a replica's name.
    DeleteForeignPod,
    /// Labels a pod so that the StatefulSet adopts it.
    AdoptPod,
    /// Changes the replica count.
    Scale,
    /// Continues, finishes or cancels the import of a database.
    Import,
    /// Brings back a reserved ordinal.
    RestoreOrdinal,
    /// Resumes a Job or CronJob.
    Unsuspend,
    /// Stops a Job that has outlasted the interval of its CronJob.
    DeleteJob,
    /// Deletes one of two autoscalers of the same pods.
    DeleteAutoscaler,
    /// Removes required pod anti-affinity from a template.
    DropAntiAffinity,
    /// Creates a missing StorageClass.
    CreateStorageClass,
    /// Enables volume expansion in a StorageClass.
    AllowExpansion,
    /// Raises the request or the growth limit of a full PVC.
    ExpandClaim,
    /// Deletes the pod that holds a terminating PVC.
    ReleaseClaim,
    /// Restores a volume from the trash.
    UndeleteVolume,
    /// Deletes a failed Restore.
    DeleteRestore,
    /// Lets pods use a PVC whose restore did not finish.
    UseUnrestoredClaim,
    /// Cancels a VolumeMove, or deletes a failed one.
    DeleteMove,
    /// Continues with the standby copy of a lost volume.
    PromoteStandby,
    /// Lets a StatefulSet fail over to its standby copy.
    PromoteAutomatically,
    /// Moves a volume to another node.
    MoveVolume,
    /// Chooses the copy with which a volume continues after a disaster recovery.
    ChooseCopy,
    /// Makes a Released volume available.
    ReuseVolume,
    /// Deletes an unpopulated PVC that holds a terminating snapshot.
    CancelRestore,
    /// Deletes an unused clone that holds its terminating source.
    CancelClone,
    /// Deletes a PVC that occupies an ephemeral volume's name.
    DeleteConflictingClaim,
    /// Restarts a lost replica with empty volumes, retaining the old ones.
    StartEmpty,
    /// Discards a rebuilt replica's volume in favour of its old one.
    RevertToVolume,
    /// Deletes the PersistentVolume of a lost node.
    ForgetVolume,
    /// Sets a label that a pod requires on a node.
    LabelNode,
    /// Makes a node schedulable.
    Uncordon,
    /// Removes a node's taint.
    RemoveTaint,
    /// Restarts stead with its node.
    StartNode,
    /// Restarts stead with unsafe sysctls allowed.
    AllowSysctls,
    /// Starts the host's time synchronization.
    EnableNtp,
    /// Replaces stead's own certificates.
    RotateCertificates,
    /// Updates a TLS Secret from files.
    ReplaceCertificate,
    /// Installs the ingress controller.
    InstallIngress,
    /// Ends the backoff of a failed certificate order.
    RetryOrder,
    /// Deletes unused images.
    PruneImages,
    /// Declares a node powered off.
    NodeOff,
    /// Removes a joined node.
    RemoveNode,
    /// Deletes a pod without confirmation from its node.
    ForceDeletePod,
}

impl Remedy {
    /// Returns whether the command can destroy or pass over data, or let two pods run with one identity.
    pub(crate) fn endangers_data(self) -> bool {
        matches!(
            self,
            Self::ChooseCopy
                | Self::ConfirmRecovery
                | Self::NodeOff
                | Self::ForceDeletePod
                | Self::StartEmpty
        ) || self.data_loss().is_some()
    }

    /// Returns the warning that is printed with a command that destroys data.
    pub fn data_loss(self) -> Option<&'static str> {
        Some(match self {
            Self::ReleaseClaim | Self::DeleteConflictingClaim => {
                "this deletes the PVC's data, unless its reclaim policy is Retain"
            }
            Self::RevertToVolume => "this deletes the data written since the rebuild",
            Self::UndoWithData => "this loses the writes since the update",
            Self::PromoteStandby => "this loses the writes since the last sync",
            Self::CancelRestore => "this deletes the snapshot's data, unless its deletion policy is Retain",
            Self::CancelClone => "this deletes the source's data, unless its reclaim policy is Retain",
            Self::ForgetVolume => "the cluster loses access to its data",
            Self::RemoveNode => "the cluster loses access to the data of its volumes",
            Self::DeleteForeignPod => "this deletes the data that it keeps outside PVCs",
            Self::PruneImages => "this deletes unused imported images, which cannot be pulled again",
            _ => return None,
        })
    }
}
