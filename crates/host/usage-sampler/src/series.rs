//! The identity and the points of a time series.

use plan_core::workload::WorkloadRef;
use serde::{Deserialize, Serialize};

/// The kind of object that a series describes. The serialized names are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Kind {
    #[serde(rename = "n")]
    Node,
    #[serde(rename = "p")]
    Pod,
    #[serde(rename = "v")]
    Claim,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Node => "Node",
            Self::Pod => "Pod",
            Self::Claim => "PersistentVolumeClaim",
        }
    }
}

/// The series that are stored together. The fields of nodes are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group {
    pub(crate) namespace: String,
    pub(crate) namespace_uid: String,
    /// The name of the StatefulSet, or [`DEPLOYMENT_PREFIX`] and that of the Deployment; empty for other pods and PVCs.
    pub(crate) set: String,
}

/// No name of a StatefulSet has a colon.
const DEPLOYMENT_PREFIX: &str = "deploy:";

impl Group {
    /// Returns the value of [`Group::set`] for a workload.
    pub(crate) fn set_of(workload: WorkloadRef<'_>) -> String {
        match workload {
            WorkloadRef::StatefulSet(name) => name.to_owned(),
            WorkloadRef::Deployment(name) => format!("{DEPLOYMENT_PREFIX}{name}"),
            // Its pods and PVCs have only series of their own.
            WorkloadRef::Custom(_) => String::new(),
        }
    }

    /// Reads a value of [`Group::set`].
    pub(crate) fn workload(set: &str) -> Option<WorkloadRef<'_>> {
        match set.strip_prefix(DEPLOYMENT_PREFIX) {
            Some(name) => Some(WorkloadRef::Deployment(name)),
            None if set.is_empty() => None,
            None => Some(WorkloadRef::StatefulSet(set)),
        }
    }
}

/// Identifies a series by name, so that it continues when a pod is replaced.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SeriesId {
    pub(crate) group: Group,
    pub(crate) kind: Kind,
    pub(crate) name: String,
}

/// The values at one time. Those that do not apply to the kind are 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Point {
    pub(crate) microcores: u64,
    pub(crate) memory: u64,
    pub(crate) used: u64,
    pub(crate) capacity: u64,
}

/// Combines points into the mean CPU usage, the highest memory usage and the last disk usage.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Aggregate {
    total: Point,
    count: u64,
}

impl From<Point> for Aggregate {
    fn from(total: Point) -> Self {
        Self { total, count: 1 }
    }
}

impl Aggregate {
    pub(crate) fn merge(&mut self, later: Self) {
        let microcores = self.total.microcores.saturating_add(later.total.microcores);
        self.total = Point { microcores, memory: self.total.memory.max(later.total.memory), ..later.total };
        self.count += later.count;
    }

    pub(crate) fn point(&self) -> Option<Point> {
        Some(Point { microcores: self.total.microcores.checked_div(self.count)?, ..self.total })
    }
}
