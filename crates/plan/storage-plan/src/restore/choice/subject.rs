//! The facts from which the choice is made.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use plan_core::World;
use plan_core::holds::held_by;
use plan_core::objects::{is_terminating, label, name, uid};
use plan_core::snapshots::types::VolumeSnapshot;
use plan_core::snapshots::{self, work};
use plan_core::storage::claim_record;
use plan_core::storage::matching::{is_bound, volume_name, volume_of};
use plan_core::storage::provisioner::{PROVISIONER, is_provisioned_by_stead};

use super::Members;
use crate::backup::pair::Pair;
use crate::copies::list::{CopyList, ListedCopy};
use crate::copies::{CopyName, Lineage, Origin, Position, Role, StoredCopy, Version, Versions, in_order};
use crate::group::SNAPSHOT_LABEL;
use crate::group::snapshot::versions;
use crate::restore::Restore;

/// The time within which the deletions of PVCs count as one event.
pub(crate) const DELETION_SPREAD: SignedDuration = SignedDuration::from_mins(2);

/// A consistency group with the copies of its PVCs.
#[derive(Clone, Debug, Default)]
pub struct Subject {
    /// The namespace of all members.
    pub namespace: String,
    /// The argument of `stead restore` that selects it, such as `sts/db`.
    pub argument: String,
    /// The name for messages.
    pub name: String,
    /// The PVCs that have a volume or a copy, by name.
    pub claims: BTreeMap<String, Claim>,
    /// The command to which messages add `--from`, unless that is the restore of the whole group.
    pub advised_command: Option<String>,
    pub(super) is_deleted: bool,
    pub(super) last_backups: BTreeMap<String, String>,
    /// The backups in which a check has found damage, as the name of the repository and the ID.
    pub(super) damaged_backups: BTreeSet<(String, String)>,
    /// The names of the repositories that are the second one of a schedule.
    pub(super) second_repositories: BTreeSet<String>,
    pub(super) snapshots: Vec<Snapshot>,
}

/// A PVC name and its copies.
#[derive(Clone, Debug, Default)]
pub struct Claim {
    /// The PV, if the PVC exists and is bound.
    pub volume: Option<String>,
    /// The copies of all volumes that it has had.
    pub list: CopyList,
    /// Whether the PVC exists, bound or not.
    pub(super) exists: bool,
    /// The time at which the bound PVC was created.
    pub(super) created: Option<Timestamp>,
    /// The name that it shares with the PVCs of the other replicas, or else its own.
    pub(super) family: String,
    pub(super) is_replica: bool,
    /// Whether the group is incomplete without it. The PVC of a replica that was scaled down and deleted is not.
    pub(super) is_required: bool,
    /// Whether stead did not provision its volume, which no node therefore lists.
    pub(super) is_external: bool,
    /// Whether a Restore has replaced the data of its current volume.
    pub(super) was_restored: bool,
    /// Whether an unfinished restore has marked it, so that its volume may be empty or from another time.
    pub(super) is_marked: bool,
}

/// A GroupSnapshot, or a VolumeSnapshot that is in none.
#[derive(Clone, Debug, Default)]
pub(super) struct Snapshot {
    pub(super) name: String,
    pub(super) is_group: bool,
    /// The first and the last instant that it captures.
    pub(super) first: Timestamp,
    pub(super) last: Timestamp,
    /// The VolumeSnapshot of each PVC.
    pub(super) parts: BTreeMap<String, SnapshotPart>,
    /// A VolumeSnapshot of the group that has been deleted.
    pub(super) missing_part: Option<String>,
}

#[derive(Clone, Debug)]
pub(super) struct SnapshotPart {
    pub(super) name: String,
    /// Its name on disk.
    pub(super) handle: String,
    /// Its node, if the reader may see that.
    pub(super) node: Option<String>,
    /// The position that its GroupSnapshot has recorded, if no node has reported it.
    pub(super) position: Option<Position>,
}

impl Claim {
    /// Returns the copies that this cluster has made. Those of one volume are ordered newest first.
    pub(super) fn own_copies(&self) -> impl Iterator<Item = &ListedCopy> {
        self.list.items.iter().filter(|item| item.cluster.is_none())
    }

    pub(super) fn is_current(&self, item: &ListedCopy) -> bool {
        self.volume.as_ref() == Some(&item.copy.volume)
    }

    fn live(&self) -> Option<&ListedCopy> {
        self.own_copies().find(|item| item.copy.role == Role::Live && self.is_current(item))
    }

    /// Returns whether no node that responded has the PVC's volume on a working disk.
    pub fn is_gone(&self) -> bool {
        !self.is_external && self.live().is_none_or(|live| live.is_on_failed_disk)
    }

    /// Returns the newest standby copy of the PVC's volume, if that [is gone](Self::is_gone).
    pub(super) fn standby_if_lost(&self) -> Option<&ListedCopy> {
        let standby = self.own_copies().find(|item| item.copy.role == Role::Standby && self.is_current(item));
        standby.filter(|_| self.is_gone())
    }

    /// Returns the time of the last [dated](ListedCopy::is_dated) copy of a volume.
    pub(super) fn last_time_of(&self, volume: &str) -> Option<Timestamp> {
        let dated = self.list.items.iter().filter(|item| item.copy.volume == volume && item.is_dated());
        dated.map(|item| item.copy.version.time).max()
    }

    /// Returns a volume itself, or else its newest copy.
    pub(super) fn newest_of(&self, volume: &str) -> Option<&ListedCopy> {
        let copies = || self.own_copies().filter(|item| item.copy.volume == volume);
        copies().find(|item| item.copy.role == Role::Live).or_else(|| copies().next())
    }

    /// Returns the lineage with which a volume has continued.
    pub(super) fn lineage_of(&self, volume: &str) -> Lineage {
        self.newest_of(volume).map(|item| item.copy.version.lineage.clone()).unwrap_or_default()
    }

    /// Returns the volumes that the PVC no longer has, the latest first.
    pub(super) fn former_volumes(&self) -> Vec<&String> {
        let former = self.own_copies().filter(|item| !self.is_current(item));
        let names: BTreeSet<&String> = former.map(|item| &item.copy.volume).collect();
        let mut names = Vec::from_iter(names);
        names.sort_by_cached_key(|volume| {
            let end = self.last_time_of(volume).max(self.lineage_of(volume).forked_at());
            Reverse(end.unwrap_or(Timestamp::MAX))
        });
        let newest = |volume: &str| self.newest_of(volume).map(|item| &item.copy.version);
        let ends =
            names.into_iter().map(|name| (name, newest(name).filter(|version| version.position.is_some())));
        let ordered = in_order(ends, |(_, end): &(&String, Option<&Version>)| {
            Versions::from_iter(end.map(|end| ("", end)))
        });
        ordered.into_iter().map(|(name, _)| name).collect()
    }

    /// Returns the volume that the PVC has, or had last.
    pub(super) fn last_volume(&self) -> Option<&String> {
        self.volume.as_ref().or_else(|| self.former_volumes().first().copied())
    }
}

impl Subject {
    /// Combines the objects of a group with the copies of the PVCs that [`Members::unlisted_claims`] has named.
    pub fn new(world: &World, members: &Members, lists: BTreeMap<String, CopyList>) -> Self {
        let mut subject = Self {
            namespace: members.namespace.clone(),
            argument: members.argument.clone(),
            name: members.name(),
            is_deleted: members.is_deleted,
            last_backups: members.last_backups.clone(),
            ..Self::default()
        };
        let mut snapshots = BTreeMap::new();
        for (claim_name, list) in lists {
            let claim = read_claim(world, members, &claim_name, list);
            // A new PVC has no data yet.
            if claim.volume.is_none() && claim.list.items.is_empty() {
                continue;
            }
            for part in world.snapshots.of_claim(&members.namespace, &claim_name) {
                add_snapshot(&mut snapshots, world, members, (&claim_name, &claim), part);
            }
            subject.claims.insert(claim_name, claim);
        }
        subject.snapshots = snapshots.into_values().collect();
        for repository in world.backup_repositories.iter() {
            let damaged = repository.status.damaged_backups.iter();
            subject
                .damaged_backups
                .extend(damaged.map(|id| (name(&repository.metadata).to_owned(), id.clone())));
        }
        subject.second_repositories = Pair::all(world).map(|pair| pair.second.to_owned()).collect();
        subject
    }

    /// Returns a group whose PVCs are all lost, and have only these copies.
    pub fn of_lost(lists: BTreeMap<String, CopyList>) -> Self {
        let mut subject = Self::default();
        for (name, list) in lists {
            let claim = Claim { list, family: name.clone(), is_required: true, ..Claim::default() };
            subject.claims.insert(name, claim);
        }
        subject
    }

    /// Returns the time of the last restore or promotion of a current volume.
    pub fn forked_at(&self) -> Option<Timestamp> {
        self.claims.values().filter_map(|claim| claim.lineage_of(claim.last_volume()?).forked_at()).max()
    }

    /// Returns whether a restore in place has replaced its data or reverted its workload.
    pub fn is_changed_by(&self, restore: &Restore) -> bool {
        let status = &restore.status;
        // A workload without volumes has no other trace in a restore.
        let is_member = status.reverted.contains(&self.name)
            || status.volumes.iter().any(|volume| self.claims.contains_key(&volume.claim));
        status.replaced && !restore.is_copy() && restore.source_namespace() == self.namespace && is_member
    }

    /// Returns whether all PVCs that the group needs exist, and have valid data.
    pub(super) fn has_all_claims(&self) -> bool {
        let exists = |claim: &Claim| claim.volume.is_some();
        self.claims.values().any(exists)
            && !self.is_marked()
            && self.claims.values().all(|claim| exists(claim) || !claim.is_required)
    }

    /// Returns whether a volume that the group needs is deleted or lost.
    pub(super) fn has_lost_data(&self) -> bool {
        let is_stopped = self.claims.values().all(|claim| !claim.is_required);
        self.claims.values().any(|claim| claim.is_gone() && (claim.is_required || is_stopped))
    }

    /// Returns whether a restore of the group is unfinished.
    pub(super) fn is_marked(&self) -> bool {
        self.claims.values().any(|claim| claim.is_marked)
    }

    pub(super) fn was_restored(&self) -> bool {
        self.claims.values().any(|claim| claim.was_restored)
    }

    /// Returns the nodes and repositories that did not respond.
    pub(super) fn unreadable(&self) -> BTreeSet<&str> {
        self.claims.values().flat_map(|claim| &claim.list.unreadable).map(String::as_str).collect()
    }

    /// Returns the command that restores the group.
    pub(super) fn command(&self) -> String {
        let restore = || format!("stead restore {} -n {}", self.argument, self.namespace);
        self.advised_command.clone().unwrap_or_else(restore)
    }

    /// Returns the advice on how to see all copies.
    pub(super) fn listing(&self) -> String {
        match self.claims.keys().next() {
            Some(claim) => format!("`stead volume copies {claim} -n {}` lists the copies", self.namespace),
            None => "it has no PVCs with data, and `stead status` shows where its data is".to_owned(),
        }
    }
}

/// Returns whether a copy is the volume of a PVC that a restore created, and that was deleted before it was filled.
fn is_placeholder(world: &World, copy: &StoredCopy) -> bool {
    let retained = || claim_record::of_volume(world.volumes.get("", &copy.name)?);
    let has_history = copy.version.position.is_some() || !copy.version.lineage.is_empty();
    !has_history && copy.deleted_claim.as_deref().cloned().or_else(retained).is_some_and(|claim| claim.marked)
}

fn read_claim(world: &World, members: &Members, claim_name: &str, mut list: CopyList) -> Claim {
    let bound = world.claims.get(&members.namespace, claim_name).filter(|claim| is_bound(claim));
    let volume = bound.and_then(|claim| volume_name(claim));
    list.items.retain(|item| Some(&*item.copy.name) == volume || !is_placeholder(world, &item.copy));
    let was_restored = volume.is_some_and(|volume| {
        let is_replaced = |name: &str| CopyName::matches(name, volume, Origin::Replaced);
        let mut restores = world.restores.iter().filter(|restore| restore.status.replaced);
        restores.any(|restore| restore.status.volumes.iter().any(|entry| is_replaced(&entry.staged_as)))
    });
    let family = members.family_of(claim_name);
    let object = bound.and_then(|claim| volume_of(world, claim));
    Claim {
        volume: volume.map(str::to_owned),
        list,
        exists: world.claims.get(&members.namespace, claim_name).is_some(),
        created: bound.and_then(|claim| claim.metadata.creation_timestamp.as_ref()).map(|time| time.0),
        family: family.unwrap_or(claim_name).to_owned(),
        is_replica: family.is_some(),
        is_required: bound.is_some() || members.claims.contains(claim_name),
        is_external: object.is_some_and(|volume| !is_provisioned_by_stead(volume)),
        was_restored,
        is_marked: bound.is_some_and(|claim| held_by(claim).is_some()),
    }
}

fn is_usable(part: &VolumeSnapshot) -> bool {
    snapshots::is_ready(part) && !is_terminating(&part.metadata)
}

/// Adds a VolumeSnapshot to the entry of its GroupSnapshot, or as an entry of its own.
fn add_snapshot(
    found: &mut BTreeMap<(bool, String), Snapshot>,
    world: &World,
    members: &Members,
    (claim_name, claim): (&str, &Claim),
    part: &VolumeSnapshot,
) -> Option<()> {
    let content = snapshots::ready_content(world, part);
    // A CSI driver keeps its snapshots where a restore cannot read them.
    let is_on_node = content.is_none_or(|content| content.spec.driver == PROVISIONER);
    if !is_usable(part) || !is_on_node {
        return None;
    }
    let snapshot = read_snapshot(world, &members.namespace, part)?;
    let part_name = name(&part.metadata);
    let handle = content.map_or_else(|| format!("snapshot-{}", uid(&part.metadata)), work::handle);
    let is_unlisted = snapshot.is_group && claim.own_copies().all(|item| item.copy.name != handle);
    let group = world.group_snapshots.get(&members.namespace, &snapshot.name).filter(|_| is_unlisted);
    let part = SnapshotPart {
        name: part_name.to_owned(),
        handle,
        position: group.and_then(|group| versions(group).remove(part_name)?.position),
        node: content.and_then(|content| label(&content.metadata, snapshots::MANAGED_BY)).map(str::to_owned),
    };
    let entry = found.entry((snapshot.is_group, snapshot.name.clone())).or_insert(snapshot);
    entry.parts.insert(claim_name.to_owned(), part);
    Some(())
}

/// Describes the complete snapshot to which a VolumeSnapshot belongs.
fn read_snapshot(world: &World, namespace: &str, part: &VolumeSnapshot) -> Option<Snapshot> {
    let part_name = name(&part.metadata);
    let Some(group_name) = label(&part.metadata, SNAPSHOT_LABEL) else {
        let time: Timestamp = part.status.as_ref()?.creation_time.as_ref()?.parse().ok()?;
        return Some(Snapshot { name: part_name.to_owned(), first: time, last: time, ..Snapshot::default() });
    };
    let group = world.group_snapshots.get(namespace, group_name)?;
    let parts = &group.status.snapshots;
    // The parts of an earlier attempt are from another instant.
    if parts.iter().all(|other| other != part_name) {
        return None;
    }
    let is_missing =
        |other: &&String| world.snapshots.get(namespace, other).is_none_or(|other| !is_usable(other));
    Some(Snapshot {
        name: group_name.to_owned(),
        is_group: true,
        first: group.first_taken_at()?,
        last: group.taken_at()?,
        parts: BTreeMap::new(),
        missing_part: parts.iter().find(is_missing).cloned(),
    })
}
