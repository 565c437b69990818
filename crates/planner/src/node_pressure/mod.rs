//! Node-pressure eviction for low memory or disk space (`pkg/kubelet/eviction`).
//!
//! The node agent measures usage and applies this module's decisions: which [thresholds](Thresholds) are met, which
//! conditions to report ([`Pressure`]), which images to delete ([`ImageRecords`]), and which pod to evict
//! ([`select_victim`]). Pods are also evicted for exceeding [their own limits](over_limit). An evicted pod is Failed:
//! its controller recreates it, and the data on its PVCs is kept.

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

/// The time for which a pressure condition stays True after its threshold was last met
/// (`--eviction-pressure-transition-period`).
pub const TRANSITION_PERIOD: SignedDuration = SignedDuration::from_mins(5);
/// Pods of this priority or a higher one are never evicted (upstream: `SystemCriticalPriority`).
const SYSTEM_CRITICAL_PRIORITY: i32 = 2_000_000_000;

/// Event and status reasons.
pub mod reasons {
    /// The status and event reason of an evicted pod.
    pub const EVICTED: &str = "Evicted";
    /// The reason of the `DisruptionTarget` condition after a node-pressure eviction.
    pub const TERMINATION_BY_KUBELET: &str = "TerminationByKubelet";
    /// Node event: an eviction threshold is met.
    pub const EVICTION_THRESHOLD_MET: &str = "EvictionThresholdMet";
    /// Node event: deleting unused images did not free enough disk space.
    pub const FREE_DISK_SPACE_FAILED: &str = "FreeDiskSpaceFailed";
    /// Node event: image garbage collection has failed repeatedly.
    pub const IMAGE_GC_FAILED: &str = "ImageGCFailed";
}

/// A decision to evict a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Eviction {
    /// The pod's `status.message`.
    pub message: String,
    /// Whether the cause is node pressure rather than the pod's own limit (KEP-3329).
    pub is_disruption: bool,
}

/// A node pressure condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// `MemoryPressure`.
    MemoryPressure,
    /// `DiskPressure`.
    DiskPressure,
}

impl Condition {
    /// All pressure conditions.
    pub const ALL: [Self; 2] = [Self::MemoryPressure, Self::DiskPressure];

    /// The condition's type.
    pub fn name(self) -> &'static str {
        match self {
            Self::MemoryPressure => "MemoryPressure",
            Self::DiskPressure => "DiskPressure",
        }
    }

    /// Returns the condition's reason, its message, and the reason of the transition event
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

/// The time at which each pressure condition was last observed.
#[derive(Clone, Debug, Default)]
pub struct Pressure(BTreeMap<Condition, Timestamp>);

impl Pressure {
    /// Records the thresholds that are currently met.
    pub fn observe(&mut self, thresholds: &[ThresholdMet], now: Timestamp) {
        self.0.extend(thresholds.iter().map(|threshold| (threshold.resource.condition(), now)));
    }

    /// Returns the conditions to report. The transition period prevents flapping.
    pub fn conditions(&self, transition_period: SignedDuration, now: Timestamp) -> Vec<Condition> {
        let recent = self
            .0
            .iter()
            .filter(|(_, observed_at)| now.duration_since(**observed_at).abs() < transition_period);
        recent.map(|(condition, _)| *condition).collect()
    }
}

/// Checks whether a node under pressure admits the pod. Critical pods are always admitted. Under memory pressure alone,
/// so are pods that are not BestEffort or that tolerate the taint.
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

/// Returns whether the pod is exempt from eviction (`IsCriticalPod`). There are no static pods, so the static pod
/// annotation has no effect.
fn is_critical(pod: &Pod) -> bool {
    spec(pod).and_then(|spec| spec.priority).unwrap_or_default() >= SYSTEM_CRITICAL_PRIORITY
}

#[cfg(test)]
mod tests;
