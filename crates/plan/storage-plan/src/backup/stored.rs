//! The copies of volumes that a backup holds.

use std::collections::{BTreeMap, BTreeSet};

use plan_core::workload::Workload;
use plan_core::{Key, ObjectRef, World};
use serde::{Deserialize, Serialize};

use super::excluded_paths;
use super::gaps::{Gap, GapKind};
use super::selection::Source;
use crate::copies::{Version, compare, in_order};

/// The annotation of a PVC or PV whose directory was replaced on purpose. Its value is the ID of its last backup.
pub const REPLACED_ANNOTATION: &str = "stead.dev/replaced-since-backup";
/// The number of PVs that the record of a backup names.
const MAX_RECORDED_VOLUMES: usize = 100;

/// The copy of a volume in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StoredVolume {
    /// The namespace of the PVC; empty without one.
    pub namespace: String,
    /// The name of the PVC; empty for a retained or orphaned volume.
    pub claim: String,
    /// The name of the PV, and of its directory in the backup.
    pub volume: String,
    /// The first PVC of its consistency group, which identifies the group within the backup and the namespace.
    pub group: String,
    /// Whether the backup lacks another volume of the group.
    pub is_group_partial: bool,
    /// The writes that the copy has.
    pub version: Version,
    /// The bytes in its files. Backups of 0.4.0 and earlier have 0.
    pub size: u64,
    /// Whether the PVC is deleted with its pod.
    pub is_ephemeral: bool,
    /// Whether this is a `local` or CSI volume without files.
    pub is_blank: bool,
    /// The directory of a `local` or CSI volume. Backups of 0.2.0 lack it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root: Option<Root>,
    /// The paths that the PVC's annotation has excluded from this copy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub excluded_paths: Vec<String>,
}

/// The top directory of a volume that stead did not provision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Root {
    /// Its inode number and creation time.
    pub identity: String,
    /// The number of path components below its mount point.
    pub mount_depth: usize,
}

/// A sign that a path no longer leads to a volume's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Replaced {
    /// A mount point has disappeared from the path.
    #[error("its disk is not mounted")]
    Unmounted,
    /// The files are gone, and the directory is not known to be the same.
    #[error("its directory is empty")]
    Blank,
}

impl StoredVolume {
    /// Returns the record of a source, without its group.
    pub fn new(world: &World, source: &Source, version: Version) -> Self {
        let (namespace, claim) =
            source.claim.clone().map(|key| (key.namespace, key.name)).unwrap_or_default();
        let is_ephemeral = world
            .claims
            .get(&namespace, &claim)
            .is_some_and(|claim| crate::restore::is_ephemeral_claim(claim));
        Self { namespace, claim, volume: source.volume.clone(), version, is_ephemeral, ..Self::default() }
    }

    /// Returns the name for users, as in [`Gap::name`].
    pub fn label(&self) -> String {
        match self.claim.is_empty() {
            true => format!("pv:{}", self.volume),
            false => format!("{}/{}", self.namespace, self.claim),
        }
    }

    /// Returns whether two copies in one backup belong to the same consistency group.
    pub fn is_grouped_with(&self, other: &Self) -> bool {
        self.volume == other.volume
            || !self.group.is_empty() && (&self.namespace, &self.group) == (&other.namespace, &other.group)
    }

    /// Returns whether this copy makes `other` redundant, and excludes no path that `other` has.
    pub fn covers(&self, other: &Self) -> bool {
        let is_excluded_there =
            |path: &String| excluded_paths::contains(&other.excluded_paths, path.as_bytes());
        self.supersedes(other) && self.excluded_paths.iter().all(is_excluded_there)
    }

    /// Returns whether `other` may expire in favour of this copy. A recreated PVC is another volume, unless it was
    /// restored from `other`. The user wants no backup of an excluded path, so its last one expires too.
    fn supersedes(&self, other: &Self) -> bool {
        let is_restored = || {
            let has_fork = self.version.lineage.0.iter().any(|fork| fork.from == other.version.time);
            (has_fork || !self.version.is_compared_by_time(&other.version)) && self.label() == other.label()
        };
        (self.volume == other.volume || is_restored())
            && compare(&self.version, &other.version).covers()
            && (!self.is_group_partial || other.is_group_partial)
            && (!self.is_blank || other.is_blank)
    }

    /// Returns a gap for each excluded path.
    pub fn excluded_gaps(&self) -> impl Iterator<Item = Gap> {
        self.excluded_paths.iter().map(|path| Gap::of_path(&self.label(), path))
    }

    /// Checks that this copy was read from the same storage as the previous one.
    ///
    /// # Errors
    ///
    /// Returns the sign that it was not.
    pub fn check_continues(&self, previous: &Self) -> Result<(), Replaced> {
        match self.root.as_ref().zip(previous.root.as_ref()) {
            Some((now, before)) if now.identity == before.identity => Ok(()),
            Some((now, before)) if now.mount_depth > before.mount_depth => Err(Replaced::Unmounted),
            _ if self.is_blank && !previous.is_blank => Err(Replaced::Blank),
            _ => Ok(()),
        }
    }
}

/// Orders backups or snapshots, newest first. Those without a rank keep their order.
pub fn newest_first<'v, T>(series: Vec<T>, volumes: impl Fn(&T) -> &'v [StoredVolume]) -> Vec<T> {
    // Only a position shows whether two PVs of one PVC have the same history.
    let named = |copy: &'v StoredVolume| {
        let is_of_claim = copy.version.position.is_some() && !copy.claim.is_empty();
        (if is_of_claim { copy.label() } else { copy.volume.clone() }, &copy.version)
    };
    let entries = series.into_iter().map(|entry| (Vec::from_iter(volumes(&entry).iter().map(named)), entry));
    let ordered =
        in_order(entries, |(copies, _)| copies.iter().map(|(name, version)| (&**name, *version)).collect());
    ordered.into_iter().map(|(_, entry)| entry).collect()
}

/// Applies the newest-copy rule to a series, newest first, with the volumes of each entry and whether a retention
/// policy keeps it. Returns for each entry the copies that would be lost with it.
pub fn irreplaceable<'v>(series: &[(&'v [StoredVolume], bool)]) -> Vec<Vec<&'v StoredVolume>> {
    let mut kept: Vec<&StoredVolume> =
        series.iter().filter(|entry| entry.1).flat_map(|entry| entry.0).collect();
    let needed = |&(volumes, is_kept): &(&'v [StoredVolume], bool)| {
        let at_risk = volumes.iter().filter(|volume| !is_kept && !volume.is_ephemeral);
        let needed: Vec<_> =
            at_risk.filter(|volume| !kept.iter().any(|copy| copy.supersedes(volume))).collect();
        if !needed.is_empty() {
            kept.extend(volumes);
        }
        needed
    };
    series.iter().map(needed).collect()
}

/// Returns whether a backup with these gaps lacks one of the PVCs.
fn lacks_any(gaps: &[Gap], namespace: &str, claims: &BTreeSet<String>) -> bool {
    let missing = gaps.iter().filter(|gap| gap.kind == GapKind::Missing);
    missing
        .filter_map(|gap| gap.name.split_once('/'))
        .any(|(ns, claim)| ns == namespace && claims.contains(claim))
}

/// Returns whether a backup with these gaps is complete for a StatefulSet or PVC: it lacks nothing of its group, and
/// has not skipped all of its data.
pub fn is_complete_for(world: &World, target: &ObjectRef, gaps: &[Gap]) -> bool {
    let namespace = &*target.namespace;
    let is_set = &*target.kind == "StatefulSet";
    let group = match is_set {
        true => crate::group::of_workload(
            world,
            namespace,
            plan_core::workload::WorkloadRef::StatefulSet(&target.name),
        ),
        false => world
            .claims
            .get(namespace, &target.name)
            .map(|_| plan_core::group::of_claim(world, namespace, &target.name)),
    };
    let Some(claims) = group.map(|group| group.claims) else { return false };
    let is_stored = |claim: &String| !gaps.iter().any(|gap| gap.name == format!("{namespace}/{claim}"));
    let has_data =
        if is_set { claims.is_empty() || claims.iter().any(is_stored) } else { is_stored(&target.name) };
    has_data && !lacks_any(gaps, namespace, &claims)
}

/// Returns the names of the PVs of a StatefulSet or PVC among the `stored` volumes, unless they are too many for an
/// annotation.
pub fn volumes_of(world: &World, target: &ObjectRef, stored: &[StoredVolume]) -> Option<Vec<String>> {
    let set = world.stateful_sets.get(&target.namespace, &target.name).map(|set| Workload::StatefulSet(set));
    let is_own = |volume: &&StoredVolume| match &*target.kind {
        "StatefulSet" => set.is_some_and(|set| set.has_claim(&volume.claim)),
        _ => volume.claim == target.name,
    };
    let own = stored.iter().filter(|volume| volume.namespace == *target.namespace).filter(is_own);
    let names: Vec<String> = own.map(|volume| volume.volume.clone()).collect();
    (names.len() <= MAX_RECORDED_VOLUMES).then_some(names)
}

/// Sets the group of each volume in a backup with these gaps.
pub fn assign_groups(world: &World, volumes: &mut [StoredVolume], gaps: &[Gap]) {
    let namespaces: BTreeSet<&str> = volumes.iter().map(|volume| &*volume.namespace).collect();
    let mut groups = BTreeMap::new();
    for group in namespaces.into_iter().flat_map(|namespace| crate::group::groups(world, namespace)) {
        let first = group.claims.first().cloned().unwrap_or_default();
        let entry = (first, lacks_any(gaps, &group.namespace, &group.claims));
        groups.extend(group.claims.iter().map(|claim| (Key::new(&group.namespace, claim), entry.clone())));
    }
    for volume in volumes {
        let found = groups.remove(&Key::new(&volume.namespace, &volume.claim));
        (volume.group, volume.is_group_partial) = found.unwrap_or_else(|| (volume.claim.clone(), false));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lineage_outranks_the_clock_and_links_a_restored_pvc() {
        let time = |second| jiff::Timestamp::from_second(second).unwrap();
        let copy = |volume: &str, version| StoredVolume {
            claim: "data".to_owned(),
            volume: volume.to_owned(),
            version,
            ..StoredVolume::default()
        };
        let [first, second] = [50, 60].map(|at| Version { time: time(at), ..Version::default() });
        let restored = Version { lineage: first.fork(time(20)), time: time(30), position: None };
        let old = copy("old", first);
        assert!(copy("old", restored.clone()).covers(&old) && copy("new", restored.clone()).covers(&old));
        assert!(!copy("new", second).covers(&old));
        let series = [[old], [copy("old", restored)]];
        assert_eq!(newest_first(vec![0, 1], |index| &series[*index]), [1, 0]);
    }

    #[test]
    fn excluded_path_keeps_no_backup_from_expiring() {
        let copy = |second, paths: &str| StoredVolume {
            version: Version { time: jiff::Timestamp::from_second(second).unwrap(), ..Version::default() },
            excluded_paths: excluded_paths::parse(paths).unwrap(),
            ..StoredVolume::default()
        };
        let copies =
            [copy(5, "a"), copy(4, "a,b"), copy(3, "a/x"), copy(2, ""), copy(1, "")].map(|copy| [copy]);
        let series = Vec::from_iter(copies.iter().enumerate().map(|(index, copy)| (&copy[..], index == 0)));
        assert_eq!(Vec::from_iter(irreplaceable(&series).iter().map(Vec::len)), [0; 5]);
        assert_eq!(
            copies.each_ref().map(|[other]| copies[0][0].covers(other)),
            [true, true, false, false, false]
        );
    }

    #[test]
    fn unmounted_disk_differs_from_an_emptied_volume() {
        let copy = |root: Option<(&str, usize)>, is_blank| StoredVolume {
            root: root.map(|(identity, mount_depth)| Root { identity: identity.to_owned(), mount_depth }),
            is_blank,
            ..StoredVolume::default()
        };
        for (root, is_blank, expected) in [
            (Some(("disk", 0)), true, Ok(())),
            (Some(("mount point", 2)), true, Err(Replaced::Unmounted)),
            (Some(("mount point", 2)), false, Err(Replaced::Unmounted)),
            (Some(("new disk", 0)), true, Err(Replaced::Blank)),
            (Some(("new disk", 0)), false, Ok(())),
            (None, true, Err(Replaced::Blank)),
            (None, false, Ok(())),
        ] {
            assert_eq!(
                copy(root, is_blank).check_continues(&copy(Some(("disk", 0)), false)),
                expected,
                "{root:?}"
            );
        }
        assert_eq!(copy(None, true).check_continues(&copy(None, true)), Ok(()));
    }
}
