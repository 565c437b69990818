//! Selects what remains of a backup that has expired, but has the newest copy of some volumes.
//!
//! A *remnant* has the consistency groups of those volumes in one namespace, and that namespace's objects. It is
//! stored as a backup of the namespace, so no release takes it for one of the cluster.

use std::collections::BTreeMap;

use apimachinery::meta::ObjectExt;
use serde_json::Value;

use crate::backup::SYSTEM_NAMESPACE;
use crate::backup::gaps::{Gap, GapKind};
use crate::backup::stored::StoredVolume;
use crate::restore::adapt::{api_version, kind};

/// The contents of a remnant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remnant {
    /// The namespace of its PVCs. It is empty for volumes without one.
    namespace: String,
    /// Its volumes.
    pub volumes: Vec<StoredVolume>,
    /// The other volumes of the namespace.
    pub gaps: Vec<Gap>,
}

/// Returns the remnants of a backup with these volumes, of which those with the `needed` labels have no other copy.
pub fn select(volumes: &[StoredVolume], needed: &[String]) -> Vec<Remnant> {
    let needed = Vec::from_iter(volumes.iter().filter(|copy| needed.contains(&copy.label())));
    let mut by_namespace = BTreeMap::<&str, Remnant>::new();
    for copy in volumes.iter().filter(|copy| needed.iter().any(|other| other.namespace == copy.namespace)) {
        let empty = || Remnant { namespace: copy.namespace.clone(), volumes: Vec::new(), gaps: Vec::new() };
        let remnant = by_namespace.entry(&copy.namespace).or_insert_with(empty);
        if needed.iter().any(|other| other.is_grouped_with(copy)) {
            remnant.volumes.push(copy.clone());
        } else {
            // Otherwise a restore of the namespace would bring it back empty.
            let (name, volume) = (copy.label(), copy.volume.clone());
            let reason = "it has expired".to_owned();
            remnant.gaps.push(Gap { kind: GapKind::Missing, name, volume, reason, ..Gap::default() });
        }
    }
    by_namespace.into_values().collect()
}

impl Remnant {
    /// Returns the namespace to which it is limited. Only administrators may see the volumes without a PVC.
    pub fn scope(&self) -> &str {
        if self.namespace.is_empty() { SYSTEM_NAMESPACE } else { &self.namespace }
    }

    /// Returns whether a name such as [`Gap::name`] is that of something in its namespace.
    pub fn has_name(&self, name: &str) -> bool {
        name.split_once('/').is_some_and(|(start, _)| start.rsplit(':').next() == Some(&*self.namespace))
    }

    /// Returns whether it has an object of the backup. Those are the same as in a backup of the namespace.
    pub fn has_object(&self, object: &Value) -> bool {
        let is_own = |namespace: &str| !namespace.is_empty() && namespace == self.namespace;
        match (api_version(object), kind(object)) {
            ("v1", "Namespace") => is_own(object.name()),
            ("v1", "PersistentVolume") => {
                self.volumes.iter().any(|copy| copy.volume == object.name())
                    || object["spec"]["claimRef"]["namespace"].as_str().is_some_and(is_own)
            }
            ("storage.k8s.io/v1", "StorageClass") => true,
            (_, "GroupSnapshot" | "VolumeSnapshot") => false,
            _ => is_own(object.namespace()),
        }
    }
}
