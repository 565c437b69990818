//! The disks that nodes report, and whether a volume fits on them.
//!
//! A report may be outdated, so it only guides placement. The node checks again when it creates the volume.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use apimachinery::size::format_bytes;
use k8s_openapi::api::core::v1::Node;
use serde::{Deserialize, Serialize};

use super::disk_failure::{DiskFailure, StopConfirmation};
use super::parameters::{Backing, Parameters};
use crate::objects::annotation;

/// The Node annotation with a [`StorageReport`]. A single node that uses neither other disks nor quotas lacks it,
/// unless its disk has failed.
pub const STORAGE: &str = "stead.dev/storage";

/// The state of a node's disks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StorageReport {
    /// The data directory's disk and the allowed paths.
    pub disks: Vec<DiskReport>,
    /// The UIDs of the PVCs whose last provisioning attempt failed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub failed_claims: BTreeSet<String>,
    /// The volumes whose pods the node has stopped on request, by the name of their PV.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub stopped_volumes: BTreeMap<String, StopConfirmation>,
    /// The amounts to free on the data directory's disk, while it is below an eviction threshold.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shortfall: Option<Shortfall>,
}

/// The amounts that must be freed on a disk. Both are 0 if they are unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Shortfall {
    /// The bytes.
    pub bytes: u64,
    /// The inodes.
    pub inodes: u64,
}

impl Shortfall {
    /// Rounds the amounts up, so that they are easy to read and change rarely.
    pub fn rounded(bytes: u64, inodes: u64) -> Self {
        let round_up = |amount: u64, unit| amount.checked_next_multiple_of(unit).unwrap_or(amount);
        Self { bytes: round_up(bytes, 16 << 20), inodes: round_up(inodes, 1000) }
    }
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.bytes, self.inodes) {
            (0, 0) => f.write_str("space"),
            (bytes, 0) => f.write_str(&format_bytes(bytes)),
            (0, inodes) => write!(f, "{inodes} inodes"),
            (bytes, inodes) => write!(f, "{} and {inodes} inodes", format_bytes(bytes)),
        }
    }
}

/// The state of one disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DiskReport {
    /// The `--volume-path`, or `None` for the data directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The StorageClasses that share the disk.
    pub classes: Vec<String>,
    /// The bytes available for volumes.
    pub free_bytes: u64,
    /// Whether the file system enforces project quotas.
    pub project_quotas: bool,
    /// The reason why the disk cannot be used, with the fix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether the node's release detects a failure of the disk, and reports a [`Shortfall`].
    pub probed: bool,
    /// The failure of the disk. `error` then describes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<DiskFailure>,
}

impl StorageReport {
    /// Returns the node's report, if it has a valid one.
    pub fn of(node: &Node) -> Option<Self> {
        serde_json::from_str(annotation(&node.metadata, STORAGE)?).ok()
    }
}

/// Returns the node's report on a disk; `None` selects the data directory's.
pub fn disk_report(node: &Node, disk: Option<&str>) -> Option<DiskReport> {
    StorageReport::of(node)?.disks.into_iter().find(|report| report.path.as_deref() == disk)
}

/// Returns the free bytes of a disk, if the node reports it as available.
pub fn free_bytes(node: &Node, disk: Option<&str>) -> Option<u64> {
    disk_report(node, disk).filter(|report| report.error.is_none()).map(|report| report.free_bytes)
}

/// The reason why a node cannot store a volume. The message follows the node's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unfit {
    /// The node's settings do not list the class's path.
    NotAllowed {
        /// The class's path.
        path: String,
    },
    /// The disk is not mounted, or has failed.
    Unavailable {
        /// The disk's path, or `the data directory`.
        path: String,
        /// The node's error.
        reason: String,
    },
    /// The class enforces sizes, and the file system cannot.
    NoQuotas {
        /// The disk's path, or `the data directory`.
        path: String,
    },
    /// The disk has too little free space.
    NoSpace {
        /// The required bytes.
        needed: u64,
        /// The free bytes.
        free: u64,
    },
}

impl Unfit {
    /// Returns the scheduler's reason. It has no amounts, so that conditions do not change with every report.
    pub fn summary(&self) -> String {
        match self {
            Self::NotAllowed { path } => format!("node(s) did not have {path} as a --volume-path"),
            Self::Unavailable { path, .. } => {
                format!("node(s) reported that {path} is not mounted or has failed")
            }
            Self::NoQuotas { path } => format!("node(s) did not have project quotas on {path}"),
            Self::NoSpace { .. } => "node(s) did not have enough free storage".to_owned(),
        }
    }
}

impl fmt::Display for Unfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotAllowed { path } => write!(f, "does not have {path} as a --volume-path"),
            Self::Unavailable { reason, .. } => write!(f, "reports that {reason}"),
            Self::NoQuotas { path } => write!(f, "has no project quotas on {path}, which enforceSize needs"),
            Self::NoSpace { needed, free } => {
                write!(f, "has {} free, but {} is needed", format_bytes(*free), format_bytes(*needed))
            }
        }
    }
}

/// Checks that the node can store a new volume. A directory whose size is not enforced needs no free space, because
/// many manifests request sizes meant for larger disks.
///
/// # Errors
///
/// Returns the first obstacle.
pub fn check(node: &Node, parameters: &Parameters, bytes: u64) -> Result<(), Unfit> {
    let path = parameters.path.clone().unwrap_or_else(|| "the data directory".to_owned());
    let needs_space = parameters.backing == Backing::Image || parameters.enforce_size;
    match disk_report(node, parameters.path.as_deref()) {
        None if parameters.path.is_some() => Err(Unfit::NotAllowed { path }),
        Some(DiskReport { error: Some(reason), .. }) => Err(Unfit::Unavailable { path, reason }),
        None | Some(DiskReport { project_quotas: false, .. }) if parameters.enforce_size => {
            Err(Unfit::NoQuotas { path })
        }
        Some(disk) if needs_space && disk.free_bytes < bytes => {
            Err(Unfit::NoSpace { needed: bytes, free: disk.free_bytes })
        }
        _ => Ok(()),
    }
}
