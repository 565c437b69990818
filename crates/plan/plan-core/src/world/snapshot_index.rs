//! Indexes snapshots by their source and by whether they still need attention.
//!
//! `stead protect` keeps about a hundred snapshots of each volume, so they outnumber all other objects. Code that runs
//! periodically or after each change must use these lookups instead of a pass over a snapshot table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_api::backup::Phase;
use stead_api::group::GroupSnapshot;
use stead_api::workload::WorkloadRef;

use super::{Aggregate, Object, Table};
use crate::identity::Key;
use crate::objects::{is_terminating, namespace};
use crate::snapshots::types::{VolumeSnapshot, VolumeSnapshotContent};

/// One of the three kinds of snapshot object.
pub trait Snapshot {
    /// Returns whether the snapshot is complete, has no error, and is not being deleted.
    fn is_settled(&self) -> bool;

    /// Returns the workload, PVC or volume that was copied.
    fn source(&self) -> Option<Key>;
}

impl Snapshot for GroupSnapshot {
    fn is_settled(&self) -> bool {
        self.status.phase == Phase::Completed && !is_terminating(&self.metadata)
    }

    fn source(&self) -> Option<Key> {
        Some(Key::new(namespace(&self.metadata), &self.workload().argument()))
    }
}

impl Snapshot for VolumeSnapshot {
    fn is_settled(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.ready_to_use == Some(true) && status.error.is_none())
            && !is_terminating(&self.metadata)
    }

    fn source(&self) -> Option<Key> {
        let claim = self.spec.source.persistent_volume_claim_name.as_deref()?;
        Some(Key::new(namespace(&self.metadata), claim))
    }
}

impl Snapshot for VolumeSnapshotContent {
    fn is_settled(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.ready_to_use == Some(true) && status.error.is_none())
            && !is_terminating(&self.metadata)
    }

    fn source(&self) -> Option<Key> {
        Some(Key::new("", self.spec.source.volume_handle.as_deref()?))
    }
}

impl Object {
    /// Returns whether this is a complete snapshot, for which no controller has work and which waits for nothing.
    pub fn is_settled(&self) -> bool {
        match self {
            Self::GroupSnapshot(snapshot) => snapshot.is_settled(),
            Self::VolumeSnapshot(snapshot) => snapshot.is_settled(),
            Self::VolumeSnapshotContent(content) => content.is_settled(),
            _ => false,
        }
    }
}

/// The index of one snapshot table.
#[derive(Clone, Debug, Default)]
pub struct SnapshotIndex {
    unsettled: BTreeSet<Arc<Key>>,
    by_source: BTreeMap<Key, BTreeSet<Arc<Key>>>,
}

impl<K: Snapshot> Aggregate<K> for SnapshotIndex {
    fn update(&mut self, key: &Arc<Key>, old: Option<&K>, new: Option<&K>) {
        if new.is_some_and(|new| !new.is_settled()) {
            self.unsettled.insert(Arc::clone(key));
        } else {
            self.unsettled.remove(key);
        }
        if let Some(source) = old.and_then(K::source)
            && let Some(keys) = self.by_source.get_mut(&source)
        {
            keys.remove(key);
            if keys.is_empty() {
                self.by_source.remove(&source);
            }
        }
        if let Some(source) = new.and_then(K::source) {
            self.by_source.entry(source).or_default().insert(Arc::clone(key));
        }
    }

    fn unsettled(&self) -> Option<&BTreeSet<Arc<Key>>> {
        Some(&self.unsettled)
    }
}

impl<K> Table<K, (), SnapshotIndex> {
    /// Returns the snapshots that are not [settled](Snapshot::is_settled), by namespace and name.
    pub fn unsettled(&self) -> impl Iterator<Item = &K> {
        self.resolve(Some(&self.aggregate().unsettled))
    }

    fn of_source<'a>(&'a self, source: &Key) -> impl Iterator<Item = &'a K> + use<'a, K> {
        self.resolve(self.aggregate().by_source.get(source))
    }

    fn resolve<'a>(&'a self, keys: Option<&'a BTreeSet<Arc<Key>>>) -> impl Iterator<Item = &'a K> {
        keys.into_iter().flatten().filter_map(|key| self.get_key(key)).map(|snapshot| &**snapshot)
    }
}

impl Table<GroupSnapshot, (), SnapshotIndex> {
    /// Returns the snapshots whose spec names this workload, by name.
    pub fn of_workload<'a>(
        &'a self,
        namespace: &str,
        workload: WorkloadRef<'_>,
    ) -> impl Iterator<Item = &'a GroupSnapshot> + use<'a> {
        self.of_source(&Key::new(namespace, &workload.argument()))
    }

    /// Returns the namespace and name of each workload that has snapshots. It need not exist any more.
    pub fn workloads(&self) -> impl Iterator<Item = (&str, WorkloadRef<'_>)> {
        let first = self.aggregate().by_source.values().filter_map(|keys| self.get_key(keys.first()?));
        first.map(|snapshot| (namespace(&snapshot.metadata), snapshot.workload()))
    }
}

impl Table<VolumeSnapshot, (), SnapshotIndex> {
    /// Returns the snapshots of the PVCs that have had this name, by name.
    pub fn of_claim<'a>(
        &'a self,
        namespace: &str,
        claim: &str,
    ) -> impl Iterator<Item = &'a VolumeSnapshot> + use<'a> {
        self.of_source(&Key::new(namespace, claim))
    }
}

impl Table<VolumeSnapshotContent, (), SnapshotIndex> {
    /// Returns whether a volume has any snapshot.
    pub fn has_volume(&self, volume: &str) -> bool {
        self.aggregate().by_source.contains_key(&Key::new("", volume))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::World;

    const KIND: crate::KindName = (stead_api::API_VERSION, "GroupSnapshot");

    proptest! {
        #[test]
        fn index_matches_full_scan(
            steps in prop::collection::vec((0_u8..6, prop::option::of((0_u8..3, any::<bool>()))), 0..30)
        ) {
            let mut world = World::default();
            for (revision, (name, state)) in (1_u64..).zip(steps) {
                let Some((set, is_complete)) = state else {
                    world.remove(KIND, &Key::new("shop", &name.to_string()), revision);
                    continue;
                };
                let snapshot = json!({"metadata": {"name": name.to_string(), "namespace": "shop"},
                    "spec": {"statefulSet": set.to_string()},
                    "status": {"phase": if is_complete { "Completed" } else { "Failed" }}});
                world.apply(KIND, snapshot).unwrap();
            }
            let table = &world.group_snapshots;
            let all = || table.iter().map(|snapshot| &**snapshot);
            prop_assert!(table.unsettled().eq(all().filter(|snapshot| !snapshot.is_settled())));
            prop_assert_eq!(world.unsettled_objects().len(), table.unsettled().count());
            let workloads: BTreeSet<_> = all().map(|snapshot| ("shop", snapshot.workload())).collect();
            prop_assert!(table.workloads().eq(workloads.iter().copied()));
            for (namespace, workload) in workloads {
                let expected = all().filter(|snapshot| snapshot.workload() == workload);
                prop_assert!(table.of_workload(namespace, workload).eq(expected));
            }
        }
    }
}
