//! Decides which copy of a local volume is writable.
//!
//! The API alone cannot decide that, because `stead store restore` takes it back in time. So each node that takes part
//! in a move or a promotion keeps a durable [`Placement`] for the volume, and a volume changes hands in this order:
//!
//! 1. The source records a *handoff* to the target, and no longer mounts its copy. For a source that is lost, the
//!    handoff is recorded on the PV instead ([`Location::promotion`]).
//! 2. The target activates its replica and records itself as the owner.
//! 3. The PV is pointed at the target.
//! 4. The old copy moves to the trash, or is kept under another name if the handoff did not include all of its data.
//!
//! [`next_repair`] derives steps 2 to 4 from the nodes' records alone, so they complete after any crash, and again
//! after a restore. **Invariant: a node mounts a volume only if both the PV and its own record name that node
//! ([`check_mount`]).**

mod candidates;
pub mod check;
mod dependents;
mod found;
pub mod kept;
mod location;
mod newest;
mod obstacle;
pub mod protocol;
mod recovered;
mod repair;
mod reset;
pub mod reverts;
#[cfg(test)]
mod scenarios;

use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::World;
use plan_core::objects::name;
use plan_core::scheduling::filter_failures::node_of_volume;
use plan_core::storage::provisioner;
use serde::{Deserialize, Serialize};
pub use stead_api::volume_move::USER;

use crate::copies::{Lineage, Point};
pub use dependents::{
    LOCATION_GATE, PlacementPlanner, after_survey, is_stranded, point_at, point_at_lost, update_claim,
};
pub use location::{
    CHOSEN_NODE, Doubt, Location, Promotion, Transition, mark_after_reset, mark_backup_unusable,
    mark_unverified, moved_annotations,
};
pub(crate) use location::{clear_unsettled, mark_recovered, stop_annotations};
pub use newest::{History, RESTORED_WITHOUT_PATHS, preserve_replica};
pub use obstacle::{Obstacle, diverged_nodes};
pub use recovered::{Newest, Recovered};
pub use repair::{Repair, commit_interrupted, next_repair};

/// The phrase in a pod's FailedMount event if its node does not have the writable copy.
pub const NOT_WRITABLE: &str = "is not writable on this node";
/// The phrase in the errors of a node that lacks a volume's data.
pub const DATA_MISSING: &str = "its data is missing";
/// The phrase in the event on a PVC whose newest copy is on a node that the PV does not name.
pub const DISPUTED: &str = "reports a newer copy";
/// The reason of the event on a PVC if a node cannot read a record of its volume or of a replica.
pub const RECORD_UNREADABLE: &str = "VolumeRecordUnreadable";

/// The reason of the event on a PVC whose volume has no writable copy.
pub const LOCATION_UNKNOWN: &str = "VolumeLocationUnconfirmed";

/// A node's record of the latest owner of a volume that it knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// A number that increases with each change of the owner.
    pub generation: u64,
    /// The owner.
    pub node: String,
    /// In a handoff, the capture time of the replica that the owner activates, in nanoseconds since 1970.
    pub replica: Option<i64>,
}

impl Placement {
    /// Parses the output of `Display`.
    pub fn parse(text: &str) -> Option<Self> {
        let (generation, rest) = text.split_once(',')?;
        let (replica, node) = rest.split_once(',')?;
        let replica = if replica.is_empty() { None } else { Some(replica.parse().ok()?) };
        Some(Self { generation: generation.parse().ok()?, node: node.to_owned(), replica })
    }

    /// Returns the handoff of a volume to the replica on `target`.
    pub fn handoff(
        world: &World,
        volume: &PersistentVolume,
        copies: &Copies,
        (target, replica): (&str, i64),
    ) -> Self {
        let involved = [home(world, volume), target].into_iter().filter_map(|node| copies.get(node));
        let latest =
            involved.map(LocalCopy::known_generation).fold(Location::of(volume).generation, u64::max);
        Self { generation: latest.saturating_add(1), node: target.to_owned(), replica: Some(replica) }
    }

    /// Returns whether `node` owns the volume and has no handoff to complete.
    pub fn is_owned_by(&self, node: &str) -> bool {
        self.node == node && self.replica.is_none()
    }
}

impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let replica = self.replica.map(|time| time.to_string()).unwrap_or_default();
        write!(f, "{},{replica},{}", self.generation, self.node)
    }
}

/// The data and the record that one node has of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LocalCopy {
    /// The node's record. A node that never took part in a move or a promotion has none.
    pub placement: Option<Placement>,
    /// Whether the node has data under the volume's name.
    pub has_volume: bool,
    /// The copy that a transfer writes, and that pods cannot mount.
    pub replica: Option<Replica>,
    /// The versions of both.
    pub history: History,
}

/// The state of a replica. Times are in nanoseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Replica {
    /// The capture time of its data; `None` until the first sync is complete.
    pub committed: Option<i64>,
    /// The capture time of changes that are durable but not applied.
    pub prepared: Option<i64>,
}

impl LocalCopy {
    fn generation(&self) -> u64 {
        self.placement.as_ref().map_or(0, |placement| placement.generation)
    }

    /// Returns the latest generation of which the node knows. A standby has no record, but the mark of its source.
    fn known_generation(&self) -> u64 {
        self.generation().max(self.history.marks.received.map_or(0, |mark| mark.generation))
    }

    /// Returns the capture time of the replica, if it is complete.
    pub fn replica_time(&self) -> Option<i64> {
        self.replica?.committed
    }
}

/// The copies of one volume, by node. Nodes that did not respond are absent.
pub type Copies = BTreeMap<String, LocalCopy>;

/// An atomic and durable change to a node's copies of a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskStep {
    /// Replace the node's record.
    Record(Placement),
    /// Apply the replica's prepared changes.
    CommitReplica,
    /// Turn the replica into the volume, if it has this capture time.
    ActivateReplica(i64),
    /// Remove the replica permanently.
    DiscardReplica,
    /// Move the volume to the trash under this name.
    Trash(String),
    /// Keep the volume under this name.
    SetAside(String),
    /// Replace the lineage of a replica that is about to be promoted, and begin its branch.
    ForkReplica(Lineage),
    /// Set whether this entry of the trash is exempt from expiry.
    HoldTrashed(String, bool),
    /// Turn this entry of the trash into the volume.
    Undelete(String),
    /// Replace the lineage of the volume.
    ForkVolume(Lineage),
    /// Replace the volume's mark for this target node, unless its disk is full. It fails on a failed disk.
    MarkVolume(String, reverts::SyncMark),
    /// Replace the replica's mark.
    MarkReplica(reverts::SyncMark),
    /// Begin a branch of the volume that has only the writes up to this capture ([`Position::diverged`]).
    ///
    /// [`Position::diverged`]: crate::copies::Position::diverged
    Diverge(Option<Point>),
}

/// Returns the node that a PV points at, which may no longer exist.
pub fn home<'w>(world: &'w World, volume: &'w PersistentVolume) -> &'w str {
    provisioner::node_of(world, volume).or_else(|| node_of_volume(volume)).unwrap_or_default()
}

/// The reason why a node must not mount the named volume.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants")]
pub enum MountError {
    #[error("volume {volume} {NOT_WRITABLE}: it has been handed over to node {node}")]
    HandedOver { volume: String, node: String },
    #[error("volume {0} {NOT_WRITABLE}: it is being moved")]
    Moving(String),
    #[error("volume {0} {NOT_WRITABLE}: it is being replaced by its standby copy")]
    Promoting(String),
    #[error("volume {0} {NOT_WRITABLE}: it may have a copy that is newer than the backup")]
    Comparing(String),
    #[error("volume {0} {NOT_WRITABLE}: it may have moved before the state was reset or restored")]
    Unverified(String),
    #[error("volume {0} {NOT_WRITABLE}: its PV has an invalid generation, so it may have moved")]
    InvalidGeneration(String),
    #[error(
        "volume {0} {NOT_WRITABLE}: a disk has failed, and its pods stay stopped until the promotion has ended"
    )]
    Stopped(String),
    #[error("volume {volume} {NOT_WRITABLE}: {problem}")]
    DiskFailed { volume: String, problem: String },
}

/// Checks that `node`, whose record is `placement`, has the writable copy of a volume whose PV selects that node.
///
/// # Errors
///
/// Fails if it does not, or if that is unknown.
pub fn check_mount(
    volume: &PersistentVolume,
    node: &str,
    placement: Option<&Placement>,
) -> Result<(), MountError> {
    let name = name(&volume.metadata).to_owned();
    let location = Location::of(volume);
    // The node's record comes first, because a restored PV can still select the former owner, and both nodes would
    // then write. A write after a handoff would be missing from the target's copy.
    Err(match placement {
        Some(placement) if placement.node != node => {
            MountError::HandedOver { volume: name, node: placement.node.clone() }
        }
        Some(placement) if placement.replica.is_some() => MountError::Moving(name),
        _ if location.promotion.is_some() => MountError::Promoting(name),
        _ if location.is_comparing() => MountError::Comparing(name),
        _ if location.has_invalid_generation => MountError::InvalidGeneration(name),
        _ if !location.is_confirmed() => MountError::Unverified(name),
        _ => return crate::failover::stop::check_start(volume),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_format_of_a_placement_is_stable() {
        for (text, replica) in [("7,,node-b", None), ("7,1500,node-b", Some(1500))] {
            let placement = Placement { generation: 7, node: "node-b".to_owned(), replica };
            assert_eq!(placement.to_string(), text);
            assert_eq!(Placement::parse(text), Some(placement));
        }
        assert!(["", "7", "7,b", "x,,b", "7,x,b"].iter().all(|text| Placement::parse(text).is_none()));
    }
}
