//! Combines the backups of a [`History`](super::choice::History) into one cluster.
//!
//! The last backup of the whole cluster supplies all objects. Each consistency group then gets its data from the newest
//! backup that has all of its volumes, together with its workloads and their configuration from that backup.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::meta::ObjectExt;
use apimachinery::value::{items, text};
use plan_core::workload::WorkloadRef;
use serde_json::Value;

use super::is_core;
use crate::backup::gaps::{Gap, GapKind};
use crate::backup::stored::StoredVolume;
use crate::group;
use crate::restore::adapt::{CLAIM, api_version, is_built_in, kind};
use crate::restore::selection::{select, world_of};

const DEFINITION: &str = "CustomResourceDefinition";
/// The kinds that controllers derive from a workload, and that determine which pods it starts.
const DERIVED_KINDS: [&str; 5] = ["ControllerRevision", "Deployment", "Pod", "ReplicaSet", "StatefulSet"];

/// The contents of a cluster that is being recovered. Backups must be offered to it newest first.
#[derive(Clone, Debug, Default)]
pub struct Assembly {
    /// All objects.
    pub objects: Vec<Value>,
    /// The data that no backup has supplied.
    pub gaps: Vec<Gap>,
    /// The ID of the backup of each volume that does not come from the base, by the volume's name.
    pub sources: BTreeMap<String, String>,
    /// The volumes of the base whose PVCs had other volumes in those backups.
    pub dropped: BTreeSet<String>,
    /// The [labels](StoredVolume::label) of the PVCs that have no complete copy yet.
    open: BTreeSet<String>,
}

impl Assembly {
    /// Begins with the contents of the base.
    pub fn new(objects: Vec<Value>, catalog: &[StoredVolume], gaps: Vec<Gap>) -> Self {
        let missing = gaps.iter().filter(|gap| gap.kind == GapKind::Missing).map(|gap| gap.name.clone());
        // Only the labels of other data than PVCs have a colon.
        let open = catalog.iter().map(StoredVolume::label).chain(missing).filter(|name| !name.contains(':'));
        Self { open: open.collect(), objects, gaps, ..Self::default() }
    }

    /// Returns the volumes of a backup that belong to complete groups, and whose PVCs have no complete copy yet.
    pub fn wanted<'c>(&self, catalog: &'c [StoredVolume]) -> Vec<&'c StoredVolume> {
        catalog.iter().filter(|copy| !copy.is_group_partial && self.open.contains(&copy.label())).collect()
    }

    /// Keeps the complete groups of the base, unless a later backup has supplied them.
    pub fn keep(&mut self, catalog: &[StoredVolume]) {
        for copy in self.wanted(catalog) {
            self.open.remove(&copy.label());
        }
    }

    /// Returns whether an earlier backup can contribute anything.
    pub fn is_partial(&self) -> bool {
        !self.open.is_empty() || self.lacks_unclaimed()
    }

    /// Returns whether a snapshot or a volume without a PVC is missing.
    pub fn lacks_unclaimed(&self) -> bool {
        self.gaps.iter().any(is_unclaimed)
    }

    /// Takes the missing snapshots and volumes without a PVC that are among the `names` in a backup. No pod has
    /// changed them since.
    pub fn take_unclaimed(&mut self, backup: &str, names: &[String], missing: &[&str]) {
        let is_stored = |gap: &mut Gap| {
            is_unclaimed(gap) && names.contains(&gap.volume) && !missing.contains(&&*gap.name)
        };
        self.sources.extend(self.gaps.extract_if(.., is_stored).map(|gap| (gap.volume, backup.to_owned())));
    }

    /// Takes the [wanted](Self::wanted) volumes of a backup, and their part of its objects.
    pub fn take(&mut self, backup: &str, wanted: &[&StoredVolume], saved: &[Value]) {
        let namespaces: BTreeSet<&str> = wanted.iter().map(|copy| &*copy.namespace).collect();
        for namespace in namespaces {
            // An earlier namespace with the same name may have had another owner.
            let uids =
                [saved, &self.objects].map(|all| find(all, "Namespace", "", namespace).map(ObjectExt::uid));
            if uids[0] != uids[1] {
                continue;
            }
            let copies = Vec::from_iter(wanted.iter().filter(|copy| copy.namespace == namespace));
            self.replace_workloads(namespace, &copies.iter().map(|copy| &*copy.claim).collect(), saved);
            for copy in copies {
                self.replace_volume(backup, copy, saved);
            }
        }
    }

    fn replace_volume(&mut self, backup: &str, copy: &StoredVolume, saved: &[Value]) {
        let Some(claim) = find(saved, CLAIM, &copy.namespace, &copy.claim) else { return };
        let Some(volume) = find(saved, "PersistentVolume", "", &copy.volume) else { return };
        let current = find(&self.objects, CLAIM, &copy.namespace, &copy.claim);
        let bound = current.map_or("", |claim| text(&claim["spec"]["volumeName"])).to_owned();
        if bound != copy.volume {
            self.objects.retain(|object| !is_core(object, "PersistentVolume") || object.name() != bound);
            self.dropped.insert(bound);
        }
        self.put(&[claim, volume]);
        self.gaps.retain(|gap| gap.name != copy.label() && !gap.is_path_of(&copy.label()));
        self.gaps.extend(copy.excluded_gaps());
        self.open.remove(&copy.label());
        self.sources.insert(copy.volume.clone(), backup.to_owned());
    }

    /// An object that a group with newer data also uses stays as it is.
    fn replace_workloads(&mut self, namespace: &str, claims: &BTreeSet<&str>, saved: &[Value]) {
        let definitions =
            Vec::from_iter(self.objects.iter().filter(|object| kind(object) == DEFINITION).cloned());
        let in_namespace = |objects: &[Value]| -> Vec<Value> {
            let own = objects.iter().filter(|object| object.namespace() == namespace).cloned();
            own.chain(definitions.clone()).collect()
        };
        let current = in_namespace(&self.objects);
        let saved = in_namespace(saved);
        let is_settled = |claim: &str| !self.open.contains(&format!("{namespace}/{claim}"));
        let newer = of_groups(&current, namespace, |all| all.iter().all(|claim| is_settled(claim)));
        let mut taken = of_groups(&saved, namespace, |all| all.iter().any(|claim| claims.contains(&**claim)));
        // The address of an older Service may belong to another one by now.
        taken.retain(|object| {
            !is_core(object, CLAIM)
                && !is_core(object, "Service")
                && (is_built_in(object) || definitions.iter().any(|definition| defines(definition, object)))
                && !newer.iter().any(|other| is_same(object, other))
        });
        let replaced = current.iter().filter(|object| taken.iter().any(|other| is_same(object, other)));
        let outdated = descendants(&current, replaced.collect());
        self.objects.retain(|object| !outdated.iter().any(|other| is_same(object, other)));
        let mut restored = descendants(&saved, taken.iter().collect());
        restored.retain(|object| kind(object) != "Pod");
        restored.extend(&taken);
        self.put(&restored);
    }

    fn put(&mut self, objects: &[&Value]) {
        for object in objects {
            self.objects.retain(|other| !is_same(object, other));
            self.objects.push((*object).clone());
        }
    }
}

fn is_unclaimed(gap: &Gap) -> bool {
    gap.kind == GapKind::Missing && gap.name.contains(':')
}

/// Returns the workloads of the groups whose PVCs are wanted, with all that a restore would bring back for them.
fn of_groups(
    objects: &[Value],
    namespace: &str,
    is_wanted: impl Fn(&BTreeSet<String>) -> bool,
) -> Vec<Value> {
    let groups = group::groups(&world_of(objects), namespace);
    let wanted = groups.iter().filter(|group| is_wanted(&group.claims));
    let workloads =
        wanted.flat_map(|group| group.workloads().chain(group.custom_resources().map(WorkloadRef::Custom)));
    // The pods and PVCs of a custom resource can outlast it.
    workloads.filter_map(|workload| select(objects, &[workload.argument()]).ok()).flatten().collect()
}

/// Returns the objects of the [`DERIVED_KINDS`] that the `owners` own, also indirectly.
fn descendants<'o>(objects: &'o [Value], owners: Vec<&Value>) -> Vec<&'o Value> {
    let mut owners: Vec<&str> = owners.into_iter().map(ObjectExt::uid).collect();
    let mut left = Vec::from_iter(objects.iter().filter(|object| DERIVED_KINDS.contains(&kind(object))));
    let mut found = Vec::new();
    while let Some(owner) = owners.pop() {
        let is_owned = |object: &mut &Value| {
            items(&object["metadata"]["ownerReferences"]).iter().any(|reference| reference["uid"] == owner)
        };
        for object in left.extract_if(.., is_owned) {
            owners.push(object.uid());
            found.push(object);
        }
    }
    found
}

fn find<'o>(objects: &'o [Value], kind: &str, namespace: &str, name: &str) -> Option<&'o Value> {
    let mut named = objects.iter().filter(|object| object.name() == name && object.namespace() == namespace);
    named.find(|object| is_core(object, kind))
}

fn api_group(object: &Value) -> &str {
    api_version(object).split_once('/').map_or("", |(group, _)| group)
}

fn defines(definition: &Value, object: &Value) -> bool {
    definition["spec"]["group"] == api_group(object) && definition["spec"]["names"]["kind"] == kind(object)
}

fn is_same(object: &Value, other: &Value) -> bool {
    object.name() == other.name()
        && object.namespace() == other.namespace()
        && kind(object) == kind(other)
        && api_group(object) == api_group(other)
}
