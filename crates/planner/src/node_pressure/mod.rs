//! What a node does when its memory or its disk run short (`pkg/kubelet/eviction`, "Node-pressure Eviction").
//!
//! The node measures, and does what is answered here: whether something is [short](Thresholds), what the node says of
//! itself then ([`Pressure`]), which images it can do without ([`ImageRecords`]), and which pod has to go
//! ([`select_victim`]). Pods also go for [limits of their own](over_limit). One that is evicted has failed: who made it
//! makes it again, and what lies on its claims stays.

mod images;
mod limits;
mod rank;
mod signals;

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Pod, Taint};

pub use images::{ImageGcPolicy, ImageRecords};
pub use limits::{has_limits, over_limit};
pub use rank::{ContainerUsage, DiskUsage, PodUsage, select_victim};
pub use signals::{
    Capacity, DEFAULT_THRESHOLDS, Observations, Resource, ThresholdError, ThresholdMet, Thresholds,
};

use crate::nodes::condition;
use crate::pods::spec;
use crate::scheduler::{Rejection, tolerates};

/// How long a node says that something is short after it was last so (`--eviction-pressure-transition-period`).
pub const TRANSITION_PERIOD: SignedDuration = SignedDuration::from_mins(5);
/// Pods of this priority or a higher one are never evicted (upstream: `SystemCriticalPriority`).
const SYSTEM_CRITICAL_PRIORITY: i32 = 2_000_000_000;

/// What events and statuses say.
pub mod reasons {
    /// Of a pod that failed, and of the event on it.
    pub const EVICTED: &str = "Evicted";
    /// Of the pod's condition `DisruptionTarget`, when the node was short of something.
    pub const TERMINATION_BY_KUBELET: &str = "TerminationByKubelet";
    /// An event on a node: something is short.
    pub const EVICTION_THRESHOLD_MET: &str = "EvictionThresholdMet";
    /// An event on a node: images that nobody uses are not enough to free the disk.
    pub const FREE_DISK_SPACE_FAILED: &str = "FreeDiskSpaceFailed";
    /// An event on a node: that has happened again.
    pub const IMAGE_GC_FAILED: &str = "ImageGCFailed";
}

/// Why a pod has to leave the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Eviction {
    /// The status's message.
    pub message: String,
    /// It is for the node's sake, and not for a limit of the pod's own (KEP-3329).
    pub is_disruption: bool,
}

/// What a node says when something is short.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// `MemoryPressure`.
    MemoryPressure,
    /// `DiskPressure`.
    DiskPressure,
}

impl Condition {
    /// Both.
    pub const ALL: [Self; 2] = [Self::MemoryPressure, Self::DiskPressure];

    /// The condition's type.
    pub fn name(self) -> &'static str {
        match self {
            Self::MemoryPressure => "MemoryPressure",
            Self::DiskPressure => "DiskPressure",
        }
    }

    /// Its reason and its message, and the reason of the event when it begins to be so
    /// (`pkg/kubelet/nodestatus/setters.go`).
    pub fn reasons_and_message(self, is_true: bool) -> [&'static str; 3] {
        match (self, is_true) {
            (Self::MemoryPressure, true) => [
                "KubeletHasInsufficientMemory",
                "kubelet has insufficient memory available",
                "NodeHasInsufficientMemory",
            ],
            (Self::MemoryPressure, false) => [
                "KubeletHasSufficientMemory",
                "kubelet has sufficient memory available",
                "NodeHasSufficientMemory",
            ],
            (Self::DiskPressure, true) => {
                ["KubeletHasDiskPressure", "kubelet has disk pressure", "NodeHasDiskPressure"]
            }
            (Self::DiskPressure, false) => {
                ["KubeletHasNoDiskPressure", "kubelet has no disk pressure", "NodeHasNoDiskPressure"]
            }
        }
    }
}

/// What was short lately.
#[derive(Clone, Debug, Default)]
pub struct Pressure(BTreeMap<Condition, Timestamp>);

impl Pressure {
    /// Notes what is short now.
    pub fn observe(&mut self, thresholds: &[ThresholdMet], now: Timestamp) {
        self.0.extend(thresholds.iter().map(|threshold| (threshold.resource.condition(), now)));
    }

    /// What the node says of itself: a shortage that comes and goes is told once.
    pub fn conditions(&self, transition_period: SignedDuration, now: Timestamp) -> Vec<Condition> {
        let recent = self
            .0
            .iter()
            .filter(|(_, observed_at)| now.duration_since(**observed_at).abs() < transition_period);
        recent.map(|(condition, _)| *condition).collect()
    }
}

/// Whether a node that says what is short takes the pod all the same: when the pod is critical, and, where only memory
/// is short, when it asks for some or bears the taint.
pub(crate) fn admit(node: &Node, pod: &Pod) -> Result<(), Rejection> {
    let is_true =
        |kind: &Condition| condition(node, kind.name()).is_some_and(|current| current.status == "True");
    let current: Vec<&str> =
        Condition::ALL.iter().filter(|kind| is_true(kind)).map(|kind| kind.name()).collect();
    if current.is_empty()
        || is_critical(pod)
        || (current == ["MemoryPressure"] && tolerates_memory_pressure(pod))
    {
        return Ok(());
    }
    let message = format!("The node had condition: [{}]. ", current.join(" "));
    Err(Rejection { reason: reasons::EVICTED.to_owned(), message })
}

fn tolerates_memory_pressure(pod: &Pod) -> bool {
    let class = pod.status.as_ref().and_then(|status| status.qos_class.as_deref());
    let taint = Taint {
        key: "node.kubernetes.io/memory-pressure".to_owned(),
        effect: "NoSchedule".to_owned(),
        ..Taint::default()
    };
    let tolerations = spec(pod).and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default();
    class.is_some_and(|class| class != "BestEffort")
        || tolerations.iter().any(|toleration| tolerates(toleration, &taint))
}

/// Whether the machine needs the pod more than it needs room (`IsCriticalPod`). There are no static pods here: whoever
/// annotates a pod as one gains nothing.
fn is_critical(pod: &Pod) -> bool {
    spec(pod).and_then(|spec| spec.priority).unwrap_or_default() >= SYSTEM_CRITICAL_PRIORITY
}

#[cfg(test)]
mod tests;
