//! Disks that reject all writes, as their nodes report them in the [`StorageReport`].
//!
//! A full or slow disk has not failed. An unmounted one has only if the pods' mounts of it have returned errors.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use serde::{Deserialize, Serialize};

use super::capacity::{DiskReport, STORAGE, StorageReport};
use super::provisioner::{disk, is_on_node, is_provisioned_by_stead};
use crate::objects::annotation;
use crate::world::World;

/// The interval between the probes of a disk.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// The delay before a probe that has failed is repeated.
pub const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The number of consecutive errors after which a disk has failed.
const FAILURE_THRESHOLD: u32 = 3;
/// The longest time from the failure of a disk to its report.
pub const DETECTION_TIME: Duration =
    PROBE_INTERVAL.saturating_add(RETRY_DELAY.saturating_mul(FAILURE_THRESHOLD - 1));

/// The error with which a disk rejects writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskError {
    /// `EROFS`.
    ReadOnly,
    /// `EIO`, or an error that only a later release knows.
    #[serde(other)]
    Io,
}

/// The failure of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskFailure {
    /// The first error.
    pub error: DiskError,
    /// The time of that error on the node's clock. No write has succeeded since.
    pub since: Timestamp,
}

impl DiskFailure {
    /// Describes the failure of a `--volume-path`, or of the data directory for `None`.
    pub fn describe(&self, path: Option<&str>) -> String {
        let disk = path.map_or("the disk of the data directory".to_owned(), |path| format!("disk {path}"));
        match self.error {
            DiskError::ReadOnly => format!("{disk} has failed: its file system is read-only"),
            DiskError::Io => format!("{disk} has failed: its file system returns I/O errors"),
        }
    }
}

/// The consecutive errors of one disk's probes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Probes {
    first: Option<DiskFailure>,
    count: u32,
}

impl Probes {
    /// Records the result of a probe. One success ends a failure.
    pub fn record(&mut self, error: Option<DiskError>, now: Timestamp) {
        let Some(error) = error else { return *self = Self::default() };
        self.first.get_or_insert(DiskFailure { error, since: now });
        self.count = self.count.saturating_add(1);
    }

    /// Returns whether the probe must be repeated before anything is reported. After a restart, the report would
    /// otherwise declare a failed disk healthy.
    pub fn is_inconclusive(&self) -> bool {
        (1..FAILURE_THRESHOLD).contains(&self.count)
    }

    /// Returns the failure, if there have been enough errors.
    pub fn failure(&self) -> Option<DiskFailure> {
        if self.is_inconclusive() { None } else { self.first }
    }
}

/// A node's confirmation that no process uses a volume, and that none starts while the request lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopConfirmation {
    /// The time of the request, which identifies it.
    pub request: Timestamp,
    /// The time on the node's clock by which the processes had exited.
    pub time: Timestamp,
}

/// Returns the disks that the node reports as failed.
pub fn failed_disks(node: &Node) -> Vec<DiskReport> {
    // The scheduler calls this for each pod and node, so the report of a healthy node is not parsed.
    if !annotation(&node.metadata, STORAGE).is_some_and(|report| report.contains("\"failure\"")) {
        return Vec::new();
    }
    let mut disks = StorageReport::of(node).unwrap_or_default().disks;
    disks.retain(|disk| disk.failure.is_some());
    disks
}

/// Returns the failure of a node's disk; `None` selects the data directory's.
pub fn of_disk(node: &Node, path: Option<&str>) -> Option<DiskFailure> {
    failed_disks(node).into_iter().find(|disk| disk.path.as_deref() == path)?.failure
}

/// Returns the node of a volume that stead provisioned and the failure of its disk, if that has failed.
pub fn of_volume<'w>(world: &'w World, volume: &PersistentVolume) -> Option<(&'w Node, DiskFailure)> {
    if !is_provisioned_by_stead(volume) {
        return None;
    }
    let mut failures = world.nodes.iter().filter_map(|node| Some((&**node, of_disk(node, disk(volume))?)));
    failures.find(|(node, _)| is_on_node(volume, node))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_errors_are_a_failure_which_dates_from_the_first() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut probes = Probes::default();
        for (second, error) in
            (0..).zip([Some(DiskError::Io), Some(DiskError::Io), None, Some(DiskError::Io)])
        {
            probes.record(error, at(second));
            assert_eq!((probes.failure(), probes.is_inconclusive()), (None, error.is_some()));
        }
        probes.record(Some(DiskError::ReadOnly), at(4));
        for second in [5, 6] {
            probes.record(Some(DiskError::ReadOnly), at(second));
            assert_eq!(probes.failure(), Some(DiskFailure { error: DiskError::Io, since: at(3) }));
            assert!(!probes.is_inconclusive());
        }
        probes.record(None, at(7));
        assert_eq!(probes, Probes::default());
    }
}
