//! Limits the writes that joined nodes may make beyond upstream's NodeRestriction (`registry::nodes`).
//!
//! The role `stead:joined-node` grants whole resources. These rules narrow it to the objects and fields that the node's
//! own planners write, which is why they are in this crate. Changes are checked against allowlists, so a new field is
//! denied by default. The API server loads the objects from [`lookups`] into a [`World`] and calls [`admit`].

mod csi;
mod node;
mod storage;

use std::collections::BTreeSet;

use serde_json::Value;

use crate::releases;
use crate::world::World;
pub use csi::{audience_lookups, driver_requests_audience};

/// A write by a node.
#[derive(Clone, Copy, Debug)]
pub struct NodeWrite<'a> {
    /// The name of the node.
    pub node: &'a str,
    /// False for a single server's own node, and for one whose certificate an administrator issued.
    pub has_joined: bool,
    /// The resource with its group, such as `volumesnapshotcontents.snapshot.storage.k8s.io`.
    pub resource: &'a str,
    /// The submitted object; null for a delete.
    pub new: &'a Value,
    /// The stored object; null for a create.
    pub old: &'a Value,
}

/// Objects that a decision depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lookup {
    /// The kind, such as `Node`.
    pub kind: &'static str,
    /// The namespace and name; `None` for all objects of the kind.
    pub key: Option<(String, String)>,
}

impl Lookup {
    const NODES: Self = Self { kind: "Node", key: None };

    fn one(kind: &'static str, namespace: &str, name: &str) -> Self {
        Self { kind, key: Some((namespace.to_owned(), name.to_owned())) }
    }
}

/// The reason why a write is denied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The node may not do this. The text continues `node "NAME" `.
    Forbidden(String),
    /// The PVC of this name was deleted while its volume was being provisioned.
    ClaimGone(String),
}

const CONTENTS: &str = "volumesnapshotcontents.snapshot.storage.k8s.io";

/// Returns whether these rules cover the resource.
pub fn covers(resource: &str) -> bool {
    matches!(resource, "nodes" | "persistentvolumes" | "persistentvolumeclaims" | CONTENTS)
}

/// Returns the objects that [`admit`] needs. Loaded objects may refer to others: call this until nothing is new.
pub fn lookups(write: &NodeWrite<'_>, world: &World) -> Vec<Lookup> {
    match write.resource {
        "nodes" => node::lookups(write),
        "persistentvolumes" => storage::volume_lookups(write, world),
        "persistentvolumeclaims" => storage::claim_lookups(write, world),
        CONTENTS => storage::content_lookups(write),
        _ => Vec::new(),
    }
}

/// Checks a write that upstream's NodeRestriction has admitted.
///
/// # Errors
/// When the write exceeds what the node needs.
pub fn admit(write: &NodeWrite<'_>, world: &World) -> Result<(), Denial> {
    match write.resource {
        "nodes" => admit_release(write).and_then(|()| node::admit(write, world)),
        "persistentvolumes" => storage::admit_volume(write, world),
        // Other nodes get this far only for the PVCs of their own pods, as upstream.
        "persistentvolumeclaims" if write.has_joined => storage::admit_claim(write, world),
        CONTENTS => storage::admit_content(write, world),
        _ => Ok(()),
    }
}

/// Denies the first status of an outdated node, which makes its join fail.
fn admit_release(write: &NodeWrite<'_>) -> Result<(), Denial> {
    let [old, new] = [write.old, write.new]
        .map(|node| node["status"]["nodeInfo"]["kubeletVersion"].as_str().unwrap_or_default());
    match releases::outdated_version(new) {
        Some(release) if old.is_empty() => Err(Denial::Forbidden(format!(
            "runs stead {release}, which cannot join: install the server's release"
        ))),
        _ => Ok(()),
    }
}

fn require(condition: bool, otherwise: impl Into<String>) -> Result<(), Denial> {
    if condition { Ok(()) } else { Err(Denial::Forbidden(otherwise.into())) }
}

/// The keys that lead to a field.
type FieldPath<'a> = &'a [&'a str];

/// Fields that the API server overwrites or checks itself.
const SYSTEM_FIELDS: &[FieldPath<'static>] = &[
    &["apiVersion"],
    &["kind"],
    &["metadata", "name"],
    &["metadata", "uid"],
    &["metadata", "creationTimestamp"],
    &["metadata", "resourceVersion"],
    &["metadata", "managedFields"],
];

/// Denies a write that changes anything outside the `allowed` fields.
fn only_changes(write: &NodeWrite<'_>, allowed: &[FieldPath<'_>]) -> Result<(), Denial> {
    check_changes(write, &|path| allowed.iter().chain(SYSTEM_FIELDS).any(|field| path.starts_with(field)))
}

fn check_changes(write: &NodeWrite<'_>, is_allowed: &dyn Fn(&[&str]) -> bool) -> Result<(), Denial> {
    match denied_change(write.new, write.old, &[], is_allowed) {
        Some(field) => Err(Denial::Forbidden(format!("is not allowed to set or change {field}"))),
        None => Ok(()),
    }
}

/// Returns the first field below `path` that differs and is not allowed to.
fn denied_change(
    new: &Value,
    old: &Value,
    path: &[&str],
    is_allowed: &dyn Fn(&[&str]) -> bool,
) -> Option<String> {
    if new == old {
        return None;
    }
    let maps = [new, old].into_iter().filter_map(Value::as_object);
    let keys: BTreeSet<&str> = maps.flat_map(|map| map.keys().map(String::as_str)).collect();
    if keys.is_empty() {
        return (!is_allowed(path)).then(|| path.join("."));
    }
    keys.into_iter().find_map(|key| denied_change(&new[key], &old[key], &[path, &[key]].concat(), is_allowed))
}
