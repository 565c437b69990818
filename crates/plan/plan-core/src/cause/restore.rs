//! The causes for which a restore waits.

use stead_api::restore::RestorePhase;

/// A wait of a Restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreWait {
    /// A step is running.
    Running {
        /// The current phase.
        phase: RestorePhase,
        /// The progress of the download, or empty.
        progress: String,
    },
    /// A step failed and is being retried.
    Retrying {
        /// The current phase.
        phase: RestorePhase,
        /// The error message.
        error: String,
    },
    /// A PVC has no volume yet.
    ClaimUnbound,
    /// A move is switching a PVC to another copy.
    ClaimMoving,
    /// The node that has the staged data is not Ready.
    NodeNotReady,
    /// A pod still uses a PVC.
    PodTerminating,
    /// A StatefulSet of a rehearsal is not Ready.
    SetNotReady,
    /// A Deployment of a rehearsal is not Ready.
    DeploymentNotReady,
    /// The restore has failed.
    Failed {
        /// The error message.
        error: String,
    },
}
