//! Applies the rule of [`crate::copies`] to syncs and cleanups.
//!
//! A copy that may have writes that the volume lacks is kept under another name. No sync therefore waits for the user.

use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::World;
use plan_core::objects::{annotation, name};
use serde::{Deserialize, Serialize};

use super::reverts::{SyncMarks, replaced_reverted_to, reverted_to};
use super::{Copies, DiskStep, LocalCopy, Location, Placement, home};
use crate::copies::{CopyName, Lineage, Origin, Position, StoredCopy, Version, compare, from_nanoseconds};

/// The annotation of a PV that was restored from a backup with excluded paths, with that backup's [`Version`] as JSON.
/// The volume follows the copies from before that backup, but may lack those paths.
pub const RESTORED_WITHOUT_PATHS: &str = "stead.dev/restored-without-paths";

/// The versions of a node's copies of a volume.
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
    /// The records of syncs.
    pub marks: SyncMarks,
}

impl LocalCopy {
    /// Returns the version of the replica, if it is complete.
    pub fn replica_version(&self) -> Option<Version> {
        Some(Version {
            lineage: self.history.replica.clone(),
            time: from_nanoseconds(self.replica_time()?),
            position: self.history.replica_position.clone(),
        })
    }

    /// Returns the version of the data under the volume's name. The source of a handoff ends at its last sync.
    pub fn volume_version(&self) -> Option<Version> {
        let head = Version { position: self.history.volume_position.clone(), ..self.history.volume.head() };
        let version = match self.placement.as_ref().and_then(|record| record.replica) {
            Some(time) => {
                let position = head.position.map(|open| open.at(open.point.sequence));
                Version { time: from_nanoseconds(time), position, ..head }
            }
            None => head,
        };
        self.has_volume.then_some(version)
    }
}

/// A copy that is discarded or expires if another has its writes.
#[derive(Clone, Copy)]
pub(super) enum Leftover<'a> {
    /// The complete replica of this node.
    Replica(&'a LocalCopy),
    /// The source of a handoff.
    Moved(&'a Version),
}

impl Leftover<'_> {
    fn version(self) -> Version {
        match self {
            Self::Replica(copy) => copy.replica_version().unwrap_or_default(),
            Self::Moved(version) => version.clone(),
        }
    }

    /// Returns whether `kept`, to which pods wrote, provably has all its writes.
    fn is_in(self, kept: &Version) -> bool {
        let own = self.version();
        match (self, &own.position, &kept.position) {
            // Snapshots after the last sync have later numbers, although the pods had stopped.
            (Self::Moved(_), Some(moved), Some(position)) if own.lineage == kept.lineage => {
                position.includes(&moved.at(0))
            }
            (_, Some(own), Some(position)) => position.includes(own),
            (_, Some(_), None) => false,
            (Self::Replica(copy), None, _) if copy.history.damaged_record.is_some() => false,
            // A restore or a promotion from another copy may have passed this one over because of a wrong clock.
            (_, None, _) => {
                own.lineage.forked_at() == kept.lineage.forked_at()
                    || (compare(&kept.lineage.head(), &own).covers()
                        && kept.lineage.0.iter().any(|fork| fork.from == own.time))
            }
        }
    }

    /// Returns whether the writable copy, `live`, has all its writes, or the user has given them up.
    pub(super) fn is_redundant(self, volume: &PersistentVolume, live: &LocalCopy) -> bool {
        let Some(current) = live.volume_version() else { return false };
        // A PVC that a restored state shows as Pending gets an empty volume with the old one's name and lineage. Of a
        // copy without a position, only the time shows that it is from the old volume.
        let own = self.version();
        let created = volume.metadata.creation_timestamp.as_ref();
        if own.position.is_none() && created.is_some_and(|created| own.time < created.0) {
            return false;
        }
        let mut replaced = live.history.trash.iter().filter(|entry| entry.is_replaced());
        let backup = annotation(&volume.metadata, RESTORED_WITHOUT_PATHS);
        let backup = backup.and_then(|backup| serde_json::from_str::<Version>(backup).ok());
        let may_have_more = backup.is_some_and(|backup| compare(&backup, &own).covers());
        (self.is_in(&current) && !may_have_more) || replaced.any(|entry| self.is_in(&entry.version))
    }

    /// Returns whether a node has all its writes, for a volume without a PV: in the volume itself, or in the trash
    /// because the user has deleted or replaced it.
    pub(super) fn is_covered(self, volume: &str, copies: &Copies) -> bool {
        copies.values().any(|copy| {
            let given_up =
                copy.history.trash.iter().filter(|entry| entry.name == volume || entry.is_replaced());
            copy.volume_version()
                .iter()
                .chain(given_up.map(|entry| &entry.version))
                .any(|kept| self.is_in(kept))
        })
    }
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
    let volume_name = name(&volume.metadata);
    let copy = copies.get(node)?;
    let Some(time) = copy.replica_time() else { return Some(Vec::new()) };
    // While the volume is unavailable, the replica may be the last copy.
    let live = copies.get(home).filter(|live| live.has_volume)?;
    // An emptied volume keeps its version, so only the marks show that a sync would overwrite newer data.
    if Leftover::Replica(copy).is_redundant(volume, live)
        && reverted_to(world, volume_name, copies, node).is_none()
        && replaced_reverted_to(world, volume_name, live, (node, copy)).is_none()
    {
        return Some(Vec::new());
    }
    // The record keeps pods from the data while that has the volume's name.
    let current =
        Placement { generation: Location::of(volume).generation, node: home.to_owned(), replica: None };
    let kept = DiskStep::SetAside(CopyName::kept_standby(volume_name, from_nanoseconds(time)));
    (!copy.has_volume).then(|| vec![DiskStep::Record(current), DiskStep::ActivateReplica(time), kept])
}

/// Returns the step that keeps the source of a move in the trash for as long as it is not redundant.
pub(super) fn hold_moved(copy: &LocalCopy, is_redundant: impl Fn(Leftover<'_>) -> bool) -> Option<DiskStep> {
    let History { trash, held, .. } = &copy.history;
    trash.iter().filter(|entry| entry.has_origin(Origin::Moved)).find_map(|entry| {
        let is_held = !is_redundant(Leftover::Moved(&entry.version));
        (is_held != held.contains(&entry.name)).then(|| DiskStep::HoldTrashed(entry.name.clone(), is_held))
    })
}
