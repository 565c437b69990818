//! The facts that warnings need and API objects lack: how full volumes and disks are, the state of pods, clocks, and
//! certificates.
//!
//! The crate `usage-sampler` collects them. A missing entry is unknown, and a node that stops responding keeps its last
//! values.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use plan_core::Key;
use plan_core::objects::uid;
use plan_core::storage::provisioner::{disk, is_provisioned_by_stead};
use serde::{Deserialize, Serialize};
use storage_plan::change_tracking::TrackingReport;

/// The latest measurements of a cluster. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measurements {
    /// The volumes, by PVC.
    pub volumes: BTreeMap<Key, VolumeMeasurement>,
    /// The nodes, by name.
    pub nodes: BTreeMap<String, NodeMeasurement>,
    /// The certificate of each TLS Secret, or `None` if it cannot be parsed.
    pub secrets: BTreeMap<Key, Option<Certificate>>,
}

impl Measurements {
    /// Returns the usage of a PVC, and never that of an earlier one with its name.
    pub fn of_claim(&self, claim: &PersistentVolumeClaim) -> Option<&VolumeMeasurement> {
        self.volumes.get(&Key::from_meta(&claim.metadata)).filter(|volume| volume.uid == uid(&claim.metadata))
    }

    /// Returns the state of a pod, if its own node has reported it.
    pub fn of_pod(&self, pod: &Pod) -> Option<&PodMeasurement> {
        self.nodes.get(plan_core::pods::node_name(pod)?)?.pods.get(uid(&pod.metadata))
    }

    /// Returns the disk of `node` that stores a volume, if stead provisioned it.
    pub fn disk_of(&self, node: &str, volume: &PersistentVolume) -> Option<&DiskMeasurement> {
        if !is_provisioned_by_stead(volume) {
            return None;
        }
        let mut disks = self.nodes.get(node)?.disks.iter();
        disks.find(|measured| measured.volume_paths.iter().any(|path| path.as_deref() == disk(volume)))
    }
}

/// The sustained change of a [`Level`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Trend {
    /// There are too few samples.
    #[default]
    Unknown,
    /// The usage is constant, falling or periodic.
    Stable,
    /// The usage rises by this amount per day.
    Rising(u64),
}

/// The usage of bytes or inodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Level {
    /// The amount in use. It can exceed a capacity that is not enforced.
    pub used: u64,
    /// The usable amount, or 0 if there is no limit.
    pub capacity: u64,
    /// The sustained change of `used`.
    pub trend: Trend,
}

impl Level {
    /// The percentage above which a volume or disk is reported.
    pub const WARNING_PERCENT: u64 = 85;

    /// Returns the unused amount.
    pub fn available(&self) -> u64 {
        self.capacity.saturating_sub(self.used)
    }

    /// Returns the percentage in use, rounded up as by df(1).
    pub fn percent(&self) -> u64 {
        if self.capacity == 0 {
            return 0;
        }
        u64::try_from((u128::from(self.used) * 100).div_ceil(self.capacity.into())).unwrap_or(u64::MAX)
    }

    /// Returns the time until the capacity is reached, if the usage is rising.
    pub fn full_in(&self) -> Option<Duration> {
        let Trend::Rising(per_day) = self.trend else { return None };
        if self.capacity == 0 {
            return None;
        }
        let seconds = (u128::from(self.available()) * 86_400).checked_div(per_day.into())?;
        u64::try_from(seconds).ok().map(Duration::from_secs)
    }
}

/// The usage of a PVC's volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeMeasurement {
    /// The PVC's uid.
    pub uid: String,
    /// The node that measured it.
    pub node: String,
    /// The PVC's `status.capacity` before the measurement, in bytes.
    pub size: u64,
    /// The bytes. The capacity of a directory is its own size, however full its disk is.
    pub bytes: Level,
    /// The inodes. A directory has no limit of its own.
    pub inodes: Level,
    /// The bytes per second that were added between the last two samples.
    pub write_rate: u64,
    /// The API's response to the last automatic expansion, if it was rejected.
    pub growth_error: Option<String>,
    /// The state of its change tracking, if it has been copied recently.
    pub tracking: Option<TrackingReport>,
}

/// The state of a node's machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeMeasurement {
    /// One entry for each file system that responded, the data directory's first.
    pub disks: Vec<DiskMeasurement>,
    /// The pods by uid, unless the node did not respond to the last request.
    pub pods: BTreeMap<String, PodMeasurement>,
    /// The traffic to its pods from each other node, by name, if both take part in the probes.
    pub pod_traffic: BTreeMap<String, PodTraffic>,
    /// Whether `disks` lacks one that has not responded yet.
    pub is_partial: bool,
    /// The clock, unless the node did not respond to the last request.
    pub clock: Option<ClockMeasurement>,
    /// stead's certificates, by their names in `stead certificate ls`, and those of an external etcd, by path.
    pub certificates: Option<BTreeMap<String, Certificate>>,
}

/// The result of the probes from the pod network of one node to that of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodTraffic {
    /// There have been too few probes.
    Unknown,
    /// Packets of all sizes arrive.
    Arrives,
    /// Small packets arrive, but not those of this many bytes, which is the MTU of the pods.
    FullSizeLost(u16),
    /// No packet arrives.
    Lost,
}

/// The state of a running pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodMeasurement {
    /// Its listening TCP sockets. It is also empty if they are unknown.
    pub listeners: Vec<SocketAddr>,
    /// The time for which `listeners` has been seen unchanged. It is zero if they are unknown.
    pub listeners_age: Duration,
    /// The share of the time since the last sample in which a container reached its CPU limit, by its name.
    pub throttled_percent: BTreeMap<String, u64>,
    /// The time in which it waited for memory.
    pub memory_stall: StallMeasurement,
    /// The time in which it waited for disks.
    pub io_stall: StallMeasurement,
}

/// The percentages of time in which a pod could do no work for lack of a resource. They are 0 if they are unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StallMeasurement {
    /// The moving average over a minute.
    pub last_minute: u8,
    /// The moving average over five minutes.
    pub last_five_minutes: u8,
}

/// The usage of a file system with the data directory or with volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskMeasurement {
    /// The data directory, or else the first `--volume-path` on this file system.
    pub path: String,
    /// The `--volume-path`s on this file system; `None` is the data directory.
    pub volume_paths: Vec<Option<String>>,
    /// The bytes.
    pub bytes: Level,
    /// The inodes.
    pub inodes: Level,
}

/// A reading of a node's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockMeasurement {
    /// Whether this is the leader's clock.
    pub is_leader: bool,
    /// How far the clock is ahead of the leader's.
    pub offset: SignedDuration,
    /// The sum of the clock's latest steps. A suspend is not a step.
    pub stepped_by: SignedDuration,
    /// The time since the last step.
    pub since_step: Duration,
}

impl ClockMeasurement {
    /// A step may have been a correction, so it counts as evidence of a wrong clock only for this long.
    pub const STEP_REPORTED_FOR: Duration = Duration::from_hours(1);
}

/// The subject and validity of a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Certificate {
    /// The common name, or else the first DNS name.
    pub subject: String,
    /// The start of the validity period.
    pub not_before: Timestamp,
    /// The end of the validity period.
    pub not_after: Timestamp,
}
