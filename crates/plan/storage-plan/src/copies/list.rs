//! The response of `volumecopies`, which `stead volume copies` prints.

use std::cmp::Reverse;

use jiff::Timestamp;
use plan_core::World;
use plan_core::storage::{claim_record, disk_failure, provisioner};
use serde::{Deserialize, Serialize};

use super::{Relation, Role, StoredCopy, compare};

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
        }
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
        let version = |copy: &StoredCopy| match copy.role {
            Role::Live => copy.version.lineage.head(),
            _ => copy.version.clone(),
        };
        list.items.sort_by_cached_key(|ListedCopy { copy, .. }| {
            Reverse((Some(&*copy.volume) == bound, copy.version.lineage.forked_at(), version(copy).time))
        });
        if let Some(newest) = list.items.first().map(|item| item.copy.clone()) {
            for item in list.items.iter_mut().filter(|item| item.copy.volume == newest.volume) {
                item.relation = compare(&version(&item.copy), &version(&newest));
            }
        }
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copies::{Lineage, volume_of_copy};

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
