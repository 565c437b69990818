//! The VolumeMove kind.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, MicroTime, ObjectMeta};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::Progress;
use crate::meta::is_terminating;

/// The only user that may change the location of a PV and the class of a PVC.
pub const USER: &str = "system:serviceaccount:kube-system:volume-move-controller";

/// Moves the data of a PVC to another node or StorageClass. Deleting the object cancels the move.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VolumeMove {
    /// Standard object metadata.
    #[schemars(with = "crate::upstream::ObjectMeta")]
    pub metadata: ObjectMeta,
    /// The request. It is immutable.
    pub spec: VolumeMoveSpec,
    /// The progress and result.
    pub status: VolumeMoveStatus,
}

/// The PVC to move, and its destination.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeMoveSpec {
    /// The name of the PVC. The other local volumes of its pods move to the same node.
    pub claim_name: String,
    /// The node to move to, or whose standby copy to promote.
    pub to_node: Option<String>,
    /// The node to leave, for any other that fits.
    pub from_node: Option<String>,
    /// The new StorageClass of the named PVC.
    pub storage_class_name: Option<String>,
    /// Whether to continue with the standby copy because the volume is lost. This loses the writes since its last sync.
    pub promote: bool,
    /// Whether a promotion uses a standby copy that fails its checksums.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accept_damage: bool,
    /// The hazards despite which the volumes move. Without `DataOutsideVolumes`, the move fails before any change if a
    /// pod would leave data outside PVCs on its node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accept: Vec<String>,
}

/// The step that a move is in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum MovePhase {
    /// The move is waiting for its turn.
    #[default]
    #[serde(alias = "")]
    Pending,
    /// The data is copied while the pods run.
    Copying,
    /// The pods are evicted.
    Stopping,
    /// The last changes are copied, and the new copies become writable.
    Switching,
    /// The pods start on the new copies.
    Starting,
    /// The move succeeded.
    Completed,
    /// The move failed, and is not retried.
    #[serde(other)]
    Failed,
}

/// The progress and result of a move.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeMoveStatus {
    /// `Pending`, `Copying`, `Stopping`, `Switching`, `Starting`, `Completed` or `Failed`.
    pub phase: MovePhase,
    /// The time at which the phase began.
    #[schemars(with = "Option<crate::upstream::MicroTime>")]
    pub last_transition_time: Option<MicroTime>,
    /// The current obstacle or the last error.
    pub message: String,
    /// The node that receives the volumes.
    pub target_node: String,
    /// The nodes that were selected earlier, and could not take the volumes or the pods.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rejected_nodes: Vec<RejectedNode>,
    /// The volumes that move.
    pub volumes: Vec<MovedVolume>,
    /// The progress of the copy.
    pub progress: Option<Progress>,
    /// The number of times that the pods were stopped.
    pub attempts: u32,
    /// Whether the move completes only when the pods are Ready again.
    pub awaits_pods: bool,
    /// The duration of the first copy, once it is complete.
    pub copy_milliseconds: Option<u64>,
    /// The time from the termination of the old pods until new ones could start.
    pub downtime_milliseconds: Option<u64>,
    /// For a promotion, the time up to which the standby copy has all writes.
    #[schemars(with = "Option<crate::upstream::MicroTime>")]
    pub sync_time: Option<MicroTime>,
    /// `Reconciling` until the end; then `Complete`, or `Failed` and `Stalled`. The API server derives them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<crate::upstream::Condition>")]
    pub conditions: Vec<Condition>,
}

/// A node that turned out to be unsuitable during a copy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RejectedNode {
    /// The name of the node.
    pub name: String,
    /// The error.
    pub message: String,
    /// The time of the error.
    #[schemars(with = "Option<crate::upstream::MicroTime>")]
    pub time: Option<MicroTime>,
}

/// One volume of a move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct MovedVolume {
    /// The name of the PVC.
    pub claim: String,
    /// The name of the PV.
    pub volume: String,
    /// The node that had the volume before.
    pub source_node: String,
    /// The new StorageClass, if it changes.
    pub storage_class_name: Option<String>,
    /// For a promotion, the name under which the source node keeps the old data.
    pub kept_as: Option<String>,
}

crate::resource!(VolumeMove, NamespaceResourceScope, "volumemoves");

impl MovedVolume {
    /// Describes the new class, if any, and the target `node`.
    pub fn destination(&self, node: &str) -> String {
        let class = self.storage_class_name.as_ref().map(|class| format!("StorageClass {class} on "));
        format!("{}node {node}", class.unwrap_or_default())
    }
}

impl VolumeMoveSpec {
    /// Returns a VolumeMove with this spec and a generated name.
    pub fn manifest(&self, namespace: &str) -> serde_json::Value {
        let metadata =
            serde_json::json!({"generateName": format!("{}-", self.claim_name), "namespace": namespace});
        serde_json::json!({"apiVersion": crate::API_VERSION, "kind": "VolumeMove", "metadata": metadata, "spec": self})
    }
}

impl VolumeMove {
    /// Returns whether the move is neither finished nor being deleted.
    pub fn is_running(&self) -> bool {
        self.status.phase < MovePhase::Completed && !is_terminating(&self.metadata)
    }

    /// Returns whether the move names the PVC or takes it along.
    pub fn includes(&self, claim: &str) -> bool {
        self.spec.claim_name == claim || self.status.volumes.iter().any(|moved| moved.claim == claim)
    }

    /// Describes the state in the status, after the object's name.
    pub fn summary(&self) -> String {
        let VolumeMoveStatus { phase, message, target_node: node, progress, .. } = &self.status;
        match (phase, progress) {
            (MovePhase::Failed, _) => format!("has failed: {message}"),
            (MovePhase::Completed, _) => {
                format!("is complete: pvc/{} is on node {node}", self.spec.claim_name)
            }
            _ if !message.is_empty() => format!("is {message}"),
            (MovePhase::Pending, _) => "is checking the request".to_owned(),
            (MovePhase::Copying, Some(progress)) => format!("is copying data to node {node}: {progress}"),
            (MovePhase::Copying, None) => format!("is copying data to node {node}"),
            (MovePhase::Stopping, _) => "is stopping pods".to_owned(),
            (MovePhase::Switching, _) => format!("is switching to the copy on node {node}"),
            (MovePhase::Starting, _) => format!("is starting pods on node {node}"),
        }
    }

    /// Returns the time at which the current phase began.
    pub fn phase_start(&self) -> Option<Timestamp> {
        self.status.last_transition_time.as_ref().map(|time| time.0)
    }
}
