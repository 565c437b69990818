//! The response of `volumecopies`, which `stead volume copies` prints.

use std::cmp::Reverse;

use jiff::Timestamp;
use plan_core::World;
use plan_core::storage::{claim_record, disk_failure, provisioner};
use serde::{Deserialize, Serialize};

use super::{Relation, Role, StoredCopy, Version, Versions, compare, in_order};

/// The copies of one PVC on all nodes and in all repositories.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CopyList {
    /// The copies, newest first.
    pub items: Vec<ListedCopy>,
    /// The nodes and repositories that could not be read, and may have more.
    pub unreadable: Vec<String>,
}

/// A copy and its place.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedCopy {
    /// `node/NAME` or `backuprepository/NAME`.
    pub location: String,
    /// The relation to the first copy in the list.
    pub relation: Relation,
    /// The copy. The name of a backup is its ID.
    #[serde(flatten)]
    pub copy: StoredCopy,
    /// Whether its backup lacks another PVC of its consistency group.
    #[serde(default, rename = "isGroupPartial", skip_serializing_if = "std::ops::Not::not")]
    pub is_group_partial: bool,
    /// The ID of the cluster that made its backup, if that is another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Whether it is a retained volume with the time of its release, instead of the current time.
    #[serde(default, rename = "isReleased", skip_serializing_if = "std::ops::Not::not")]
    pub is_released: bool,
    /// Whether its disk rejects all writes.
    #[serde(default, rename = "isOnFailedDisk", skip_serializing_if = "std::ops::Not::not")]
    pub is_on_failed_disk: bool,
    /// The paths that its backup excludes.
    #[serde(default, rename = "excludedPaths", skip_serializing_if = "Vec::is_empty")]
    pub excluded_paths: Vec<String>,
}

impl ListedCopy {
    /// Returns a copy that has not been compared yet.
    pub fn new(location: String, copy: StoredCopy) -> Self {
        Self {
            location,
            relation: Relation::Diverged,
            copy,
            is_group_partial: false,
            cluster: None,
            is_released: false,
            is_on_failed_disk: false,
            excluded_paths: Vec::new(),
        }
    }

    /// Returns the version by which it is compared. A live volume has all writes of its lineage, whatever the time.
    pub fn version(&self) -> Version {
        let version = self.copy.version.clone();
        if self.copy.role == Role::Live { Version { time: Timestamp::MAX, ..version } } else { version }
    }

    /// Returns whether its time is that of its data. A volume that may be in use reports the current time.
    pub fn is_dated(&self) -> bool {
        self.copy.role != Role::Live || self.is_released
    }

    /// Gives a retained volume the time at which its PVC has ended, which its node does not know.
    pub fn date_if_released(&mut self, world: &World) {
        let Some(volume) = world.volumes.get("", &self.copy.name) else { return };
        if let (Role::Live, Some(time)) = (self.copy.role, claim_record::released_at(volume)) {
            self.copy.version.time = time;
            self.is_released = true;
        }
    }

    /// Records whether its node reports the disk of its PV as failed.
    pub fn check_disk(&mut self, world: &World) {
        let node = self.location.strip_prefix("node/").and_then(|node| world.nodes.get("", node));
        let path = world.volumes.get("", &self.copy.volume).map(|volume| provisioner::disk(volume));
        self.is_on_failed_disk =
            node.zip(path).is_some_and(|(node, path)| disk_failure::of_disk(node, path).is_some());
    }
}

impl CopyList {
    /// Orders and compares the copies from each location. Those of the `bound` PV come first.
    pub fn new(
        bound: Option<&str>,
        locations: Vec<(String, Option<Vec<StoredCopy>>)>,
        now: Timestamp,
    ) -> Self {
        let mut list = Self::default();
        for (location, copies) in locations {
            let listed = |copy| ListedCopy::new(location.clone(), copy);
            match copies {
                Some(copies) => list.items.extend(copies.into_iter().map(listed)),
                None => list.unreadable.push(location),
            }
        }
        list.ordered(bound, now)
    }

    /// Keeps the copies of the `bound` PV, those from `time` or later, and those that follow one of the latter.
    pub fn retain_since(&mut self, time: Timestamp, bound: Option<&str>) {
        let later = self.items.iter().map(|item| &item.copy.version).filter(|version| version.time >= time);
        let later: Vec<_> = later.filter_map(|version| version.position.clone()).collect();
        self.items.retain(|ListedCopy { copy, .. }| {
            let position = copy.version.position.as_ref();
            Some(&*copy.volume) == bound
                || copy.version.time >= time
                || position.is_some_and(|position| later.iter().any(|other| position.follows(other)))
        });
    }

    /// Orders and compares the items. Those of the `bound` PV come first.
    #[must_use]
    pub fn ordered(self, bound: Option<&str>, now: Timestamp) -> Self {
        let mut list = self;
        // A node takes a name with a suffix for that of a copy that is set aside, even after its adoption.
        for ListedCopy { copy, .. } in &mut list.items {
            if Some(&*copy.name) == bound {
                copy.volume.clone_from(&copy.name);
                if copy.role == Role::Superseded {
                    copy.role = Role::Live;
                    copy.version.time = now;
                }
            }
        }
        let mut items: Vec<_> = list.items.into_iter().map(|item| (item.version(), item)).collect();
        // The copies of different PVs have no rank.
        items.sort_by_key(|(version, item)| Reverse((Some(&*item.copy.volume) == bound, version.time)));
        let mut items = in_order(items, |(version, item)| Versions::from([(&*item.copy.volume, version)]));
        items.sort_by_key(|(_, item)| Some(&*item.copy.volume) != bound);
        if let Some((newest, first)) = items.first().cloned() {
            for (version, item) in items.iter_mut().filter(|(_, item)| item.copy.volume == first.copy.volume)
            {
                item.relation = compare(version, &newest);
            }
        }
        list.items = items.into_iter().map(|(_, item)| item).collect();
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copies::{Lineage, Position, volume_of_copy};

    #[test]
    fn copies_are_ordered_and_attributed_to_a_namespace_by_their_positions() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let copy = |name: &str, branch, sequence, second| StoredCopy {
            role: Role::Snapshot,
            name: name.to_owned(),
            volume: format!("pv{branch}"),
            namespace: String::new(),
            claim: String::new(),
            version: Version {
                time: at(second),
                position: Some(Position::root(branch).at(sequence)),
                ..Version::default()
            },
            deleted_claim: None,
        };
        let copies = vec![copy("foreign", 1, 9, 5), copy("first", 2, 1, 30), copy("second", 2, 2, 10)];
        let mut list = CopyList::new(None, vec![("node/a".to_owned(), Some(copies))], at(40));
        list.retain_since(at(20), None);
        let rows: Vec<_> = list.items.iter().map(|item| (&*item.copy.name, item.relation)).collect();
        assert_eq!(rows, [("second", Relation::Same), ("first", Relation::Older)]);
    }

    #[test]
    fn adopted_copy_is_live_and_newest() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let copy = |role, name: &str, lineage: Lineage| StoredCopy {
            role,
            name: name.to_owned(),
            volume: volume_of_copy(name).to_owned(),
            namespace: String::new(),
            claim: String::new(),
            version: lineage.as_of(at(30)),
            deleted_claim: None,
        };
        let promoted = Lineage::default().as_of(at(10)).fork(at(20));
        let copies = vec![
            copy(Role::Trash, "pv", promoted),
            copy(Role::Standby, "pv-superseded-0", Lineage::default()),
            copy(Role::Superseded, "pv-superseded-0", Lineage::default()),
        ];
        let list = CopyList::new(Some("pv-superseded-0"), vec![("node/a".to_owned(), Some(copies))], at(40));
        let rows: Vec<_> = list.items.iter().map(|item| (item.copy.role, item.relation)).collect();
        assert_eq!(
            rows,
            [
                (Role::Live, Relation::Same),
                (Role::Standby, Relation::Older),
                (Role::Trash, Relation::Diverged)
            ]
        );
    }
}
