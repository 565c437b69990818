//! The causes for which a move waits.

use crate::identity::{ObjectRef, display_name};

/// A wait of a VolumeMove.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveWait {
    /// The move's own description of its state, after its name.
    Reported(String),
    /// Another replica of the workload, or the same PVC, is moved first.
    Queued,
    /// A backup, restore, snapshot or clone uses a volume where it is.
    VolumeBusy,
    /// The state was restored, and the volume's location is not confirmed yet.
    LocationUnconfirmed,
    /// The source or the target is not Ready.
    NodeNotReady,
    /// The pods could not be scheduled to the node of the standby copy, for this reason.
    PodsDoNotFit(String),
    /// The source of a promotion has not been declared fenced yet.
    Fencing,
    /// The source of a promotion has a failed disk, and has not confirmed that the pods have stopped.
    StoppingPods,
    /// A PodDisruptionBudget does not allow the eviction.
    DisruptionBudget,
    /// The StatefulSet would not recreate the pod, because a lower ordinal is not Ready.
    PredecessorNotReady,
    /// A return to a drained node does not stop a replica while another one is down.
    ReplicasNotReady,
    /// The source of a promotion is in a planned reboot.
    Rebooting,
    /// An old pod still uses a volume.
    PodTerminating,
    /// The data has moved, and a new pod is not Ready yet.
    PodNotReady,
    /// The data has moved, and an operator has not recreated the PVC's pod yet.
    PodMissing,
}

impl MoveWait {
    /// Describes the wait after the word "is", for the `status.message` of a move in `namespace`.
    pub fn message(&self, blocker: &ObjectRef, namespace: &str) -> String {
        let event: &str = match self {
            Self::Reported(text) => return text.clone(),
            Self::Queued => "to finish, because replicas move one at a time",
            Self::VolumeBusy if !["", namespace].contains(&&*blocker.namespace) => {
                return format!(
                    "waiting for a {} of another namespace to finish with the volume",
                    blocker.kind
                );
            }
            Self::VolumeBusy => "to finish with the volume",
            Self::LocationUnconfirmed => "to have its location confirmed by the nodes",
            Self::NodeNotReady => "to become Ready",
            Self::PodsDoNotFit(problem) => &format!("to be able to run the pods: {problem}"),
            Self::Fencing => "to be fenced",
            Self::StoppingPods => "to stop the pods of its failed disk",
            Self::DisruptionBudget => "to allow an eviction",
            Self::PredecessorNotReady => "to become Ready, because the StatefulSet starts its pods in order",
            Self::ReplicasNotReady => "to become Ready, because a return must not stop a second replica",
            Self::Rebooting => "to finish its planned reboot, or to be declared off with `stead node off`",
            Self::PodTerminating => "to terminate",
            Self::PodMissing => "to get a new pod from its operator",
            Self::PodNotReady => "to become Ready on the new copy",
        };
        format!("waiting for {} {event}", display_name(blocker))
    }
}
