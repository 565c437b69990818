//! Applies the rule of [`crate::copies`] to syncs and cleanups.
//!
//! A copy that may have writes that the volume lacks is kept under another name. No sync therefore waits for the user.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::World;
use plan_core::objects::name;
use serde::{Deserialize, Serialize};

use super::reverts::{SyncMarks, replaced_reverted_to, reverted_to};
use super::{Copies, DiskStep, LocalCopy, Location, Placement, home};
use crate::copies::{CopyName, Lineage, Origin, Position, StoredCopy, Version, compare, from_nanoseconds};

/// The lineages of a node's copies of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// The lineage of the data under the volume's name.
    pub volume: Lineage,
    /// The lineage of the replica.
    pub replica: Lineage,
    /// The last capture of the data under the volume's name. It is open.
    pub volume_position: Option<Position>,
    /// The position of the replica's last commit.
    pub replica_position: Option<Position>,
    /// The file that is damaged, if the replica has lost one of its records. The other fields have what remains.
    pub damaged_record: Option<String>,
    /// The latest entries of the trash, without snapshots.
    pub trash: Vec<StoredCopy>,
    /// The names of those that do not expire.
    pub held: Vec<String>,
    /// The records of syncs; `None` from a release that has none.
    pub marks: Option<SyncMarks>,
}

impl LocalCopy {
    /// Returns the version of the replica, if it is complete. `assumed` stands in for a lineage that is not recorded.
    pub fn replica_version(&self, assumed: &Lineage) -> Option<Version> {
        let lineage = self.history.as_ref().map(|history| &history.replica);
        Some(version(lineage, assumed, from_nanoseconds(self.replica_time()?)))
    }

    /// Returns the lineage of the data under the volume's name, unless the node's release records none.
    pub fn lineage(&self) -> Option<&Lineage> {
        self.history.as_ref().map(|history| &history.volume)
    }

    pub(super) fn trash(&self) -> impl Iterator<Item = &StoredCopy> {
        self.history.iter().flat_map(|history| &history.trash)
    }
}

pub(super) fn version(recorded: Option<&Lineage>, assumed: &Lineage, time: Timestamp) -> Version {
    recorded.map_or_else(
        || assumed.as_of(time),
        |lineage| Version { lineage: lineage.clone(), time, position: None },
    )
}

/// Returns whether the writable copy, `live`, has all writes of another copy, or the user has given them up.
pub(super) fn is_redundant(
    volume: &PersistentVolume,
    live: &LocalCopy,
    lineage: Option<&Lineage>,
    time: Timestamp,
) -> bool {
    // A PVC that a restored state shows as Pending gets an empty volume with the old one's name. That volume has none
    // of the writes from before its creation, so it must not cause the old copies to be removed.
    if !live.has_volume || volume.metadata.creation_timestamp.as_ref().is_some_and(|created| time < created.0)
    {
        return false;
    }
    let Some(own) = live.lineage() else {
        let assumed = Location::of(volume).recovered.map(|recovered| recovered.lineage()).unwrap_or_default();
        return compare(&assumed.head(), &assumed.as_of(time)).covers();
    };
    let replaced = live.trash().filter(|entry| entry.is_replaced()).map(|entry| &entry.version.lineage);
    replaced.chain([own]).any(|kept| compare(&kept.head(), &version(lineage, kept, time)).covers())
}

/// Returns whether a node has all writes of a copy of a volume without a PV: in the volume itself, or in the trash
/// because the user has deleted or replaced it.
pub(super) fn is_covered(volume: &str, copies: &Copies, lineage: Option<&Lineage>, time: Timestamp) -> bool {
    let covers = |kept: &Lineage| compare(&kept.head(), &version(lineage, kept, time)).covers();
    copies.values().any(|copy| {
        let mut given_up = copy.trash().filter(|entry| entry.name == volume || entry.is_replaced());
        (copy.has_volume && copy.lineage().is_none_or(covers))
            || given_up.any(|entry| covers(&entry.version.lineage))
    })
}

/// Returns the steps that `node` must execute before its replica is overwritten or discarded: none if it is redundant.
/// Returns `None` if the replica must stay as it is, because the volume is unavailable or the node cannot rename it.
pub fn preserve_replica(
    world: &World,
    volume: &PersistentVolume,
    copies: &Copies,
    node: &str,
) -> Option<Vec<DiskStep>> {
    let home = home(world, volume);
    let copy = copies.get(node)?;
    let Some(time) = copy.replica_time() else { return Some(Vec::new()) };
    // While the volume is unavailable, the replica may be the last copy.
    let live = copies.get(home).filter(|live| live.has_volume)?;
    let lineage = copy.history.as_ref().map(|history| &history.replica);
    // A reverted or emptied volume keeps its lineage, so only the marks show that a sync would overwrite newer data.
    if is_redundant(volume, live, lineage, from_nanoseconds(time))
        && reverted_to(world, name(&volume.metadata), copies, node).is_none()
        && replaced_reverted_to(world, name(&volume.metadata), live, (node, copy)).is_none()
    {
        return Some(Vec::new());
    }
    // The record keeps pods from the data while that has the volume's name.
    let current =
        Placement { generation: Location::of(volume).generation, node: home.to_owned(), replica: None };
    let kept = DiskStep::SetAside(CopyName::kept_standby(name(&volume.metadata), from_nanoseconds(time)));
    (!copy.has_volume).then(|| vec![DiskStep::Record(current), DiskStep::ActivateReplica(time), kept])
}

/// Returns the step that keeps the source of a move in the trash for as long as `is_needed` holds for it.
pub(super) fn hold_moved(copy: &LocalCopy, is_needed: impl Fn(&Version) -> bool) -> Option<DiskStep> {
    let held = &copy.history.as_ref()?.held;
    copy.trash().filter(|entry| entry.has_origin(Origin::Moved)).find_map(|entry| {
        let is_held = is_needed(&entry.version);
        (is_held != held.contains(&entry.name)).then(|| DiskStep::HoldTrashed(entry.name.clone(), is_held))
    })
}

/// Returns the node and the time of a replica that a restore of the data from `time` would pass over, because the
/// volume itself is lost.
pub fn passed_over<'c>(copies: &'c Copies, home: &str, time: Timestamp) -> Option<(&'c str, Timestamp)> {
    if copies.get(home).is_some_and(|live| live.has_volume) {
        return None;
    }
    let replicas =
        copies.iter().filter_map(|(node, copy)| Some((&**node, copy.replica_version(&Lineage::default())?)));
    let newer = replicas.filter(|(_, replica)| !compare(&replica.lineage.as_of(time), replica).covers());
    newer.map(|(node, replica)| (node, replica.time)).max_by_key(|(_, time)| *time)
}
