//! The rules for restoring a custom resource together with the PVCs that it owns.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use plan_core::World;
use plan_core::objects::{annotation, is_terminating, name, uid};
use plan_core::operator::{Kinds, ResourceRef, api_group, custom_controller};
use plan_core::stateful_sets::ordinal_of_claim;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Rejection;
use super::adapt::{CLAIM, api_version, id, is_built_in, kind};
use super::check::Selected;
use super::hazards::{self, Hazard, PARTIAL_GROUP};
use super::selection::select;
use crate::backup::EXCLUDE_ANNOTATION;

/// Returns the only custom resource that matches `KIND[.GROUP]/NAME`.
pub(super) fn find<'o>(objects: &'o [Value], entry: &str) -> Option<&'o Value> {
    let (_, name) = entry.split_once('/')?;
    let mut matches = objects.iter().filter(|object| {
        object.name() == name && reference(object).is_named_by(entry) && !is_built_in(object)
    });
    let first = matches.next()?;
    matches.next().is_none().then_some(first)
}

/// Returns the custom resource that an object names with a label.
pub(super) fn link<'o>(kinds: &Kinds<'o>, object: &'o Value) -> Option<ResourceRef<'o>> {
    kinds.linked(|key| object.label(key))
}

/// Returns the reference to a custom resource.
pub(super) fn reference(object: &Value) -> ResourceRef<'_> {
    ResourceRef { group: api_group(api_version(object)), kind: kind(object), name: object.name() }
}

/// Returns `root`, the objects that it owns or that name it with a label, and the Secrets that its spec names. A part
/// with data of its own stands for the whole resource.
pub(super) fn members<'o>(objects: &'o [Value], root: &'o Value) -> Vec<&'o Value> {
    let kinds = Kinds::of_objects(objects);
    let whole = kinds.of_object(root).and_then(|_| find(objects, &link(&kinds, root)?.argument()));
    let root = whole.unwrap_or(root);
    let mut found = Vec::new();
    let mut seen = BTreeSet::from([root.uid()]);
    let mut pending = vec![root];
    pending.extend(
        objects
            .iter()
            .filter(|other| link(&kinds, other) == Some(reference(root)) && seen.insert(other.uid())),
    );
    while let Some(owner) = pending.pop() {
        found.push(owner);
        let is_owned = |object: &Value| object.owner_references().iter().any(|to| to["uid"] == owner.uid());
        pending.extend(objects.iter().filter(|object| is_owned(object) && seen.insert(object.uid())));
    }
    let secrets = objects.iter().filter(|object| kind(object) == "Secret");
    found.extend(secrets.filter(|secret| names_secret(&root["spec"], secret.name())));
    found
}

/// Recognizes the conventional references, such as `secretName: NAME` and `superuserSecret: {name: NAME}`.
fn names_secret(value: &Value, secret: &str) -> bool {
    match value {
        Value::Array(items) => items.iter().any(|item| names_secret(item, secret)),
        Value::Object(fields) => fields.iter().any(|(field, value)| {
            ((value == secret || value["name"] == secret) && field.to_lowercase().contains("secret"))
                || names_secret(value, secret)
        }),
        _ => false,
    }
}

fn controller(object: &Value) -> Option<OwnerReference> {
    custom_controller(&ObjectMeta::deserialize(&object["metadata"]).ok()?).cloned()
}

/// Returns the PVCs of each pod that a custom resource controls.
pub fn claims_by_pod(objects: &[Value]) -> Vec<Vec<String>> {
    let pods = objects.iter().filter(|object| kind(object) == "Pod" && controller(object).is_some());
    pods.map(registry::nodes::claims).collect()
}

/// Returns a reference to the custom resource that controlled a saved object, if `namespace` still has it.
///
/// A running operator ignores a PVC without that reference. The PVCs of a recreated resource must have none:
/// CloudNativePG recognizes a restore by its unowned PVCs (`reconcileRestoredCluster`).
pub fn live_owner(world: &World, saved: &Value, namespace: &str) -> Option<Value> {
    let OwnerReference { api_version, kind, name, .. } = controller(saved)?;
    let live = world.find(&format!("{kind}.{}", api_group(&api_version)), namespace, &name)?;
    let meta = Some(live.metadata()).filter(|meta| !is_terminating(meta))?;
    Some(json!({"apiVersion": api_version, "kind": kind, "name": name, "uid": uid(meta), "controller": true}))
}

/// Returns the restored custom resource that an existing object refers to.
fn restored_owner<'o>(objects: &'o [Value], owner: &OwnerReference) -> Option<&'o Value> {
    find(objects, &format!("{}.{}/{}", owner.kind, api_group(&owner.api_version), owner.name))
}

/// Returns the warnings about custom resources without PVCs.
///
/// # Errors
///
/// Fails if `only` names a custom resource without PVCs. That is merely a warning if `only` also names a workload or
/// a PVC with data, because some operators set no owner references.
pub fn check_has_claims(objects: &[Value], only: &[String]) -> Result<Vec<String>, Rejection> {
    let has_claims = |entry: &String| {
        select(objects, std::slice::from_ref(entry)).is_ok_and(|all| all.iter().any(|o| kind(o) == CLAIM))
    };
    let (resources, others): (Vec<_>, Vec<_>) =
        only.iter().partition(|entry| registry::names_custom_resource(entry));
    let mut warnings = Vec::new();
    for entry in resources.into_iter().filter(|entry| !has_claims(entry)) {
        if !others.iter().copied().any(has_claims) {
            return Err(Rejection::OwnsNoClaim(entry.clone()));
        }
        warnings.push(format!("{entry} owns no PVC in the backup"));
    }
    Ok(warnings)
}

/// Returns the warnings about existing custom resources whose PVCs are replaced. Fails if `only` selects one that has
/// a PVC newer than the backup. Such a PVC is never emptied: the resource keeps its spec, so the PVC stays in use, and
/// operators initialize it only once.
pub(super) fn check(
    world: &World,
    namespace: &str,
    source: &Selected<'_>,
    only: &[String],
    hazards: &mut Vec<Hazard>,
) -> Result<BTreeSet<String>, Rejection> {
    let claims = world.claims.in_namespace(namespace).map(|claim| &claim.metadata);
    let claims = claims.filter(|meta| annotation(meta, EXCLUDE_ANNOTATION) != Some("true"));
    let owner_of_set = |claim: &str| {
        let mut sets = world.stateful_sets.in_namespace(namespace);
        custom_controller(&sets.find(|set| ordinal_of_claim(set, claim).is_some())?.metadata)
    };
    let (replaced, kept): (Vec<_>, Vec<_>) = claims
        .filter_map(|meta| Some((name(meta), custom_controller(meta).or_else(|| owner_of_set(name(meta)))?)))
        .partition(|(claim, _)| source.claims.contains(claim));
    let mut problems = BTreeSet::new();
    for (claim, owner) in kept {
        if source.objects.iter().any(|object| kind(object) == CLAIM && object.name() == claim) {
            continue;
        }
        let display_name = format!("{}/{}", owner.kind.to_lowercase(), owner.name);
        if restored_owner(source.objects, owner).is_some() {
            let problem = format!("pvc/{claim} of {display_name} did not exist at the time of the backup");
            if !only.is_empty() {
                return Err(Rejection::NewerReplica { claim: claim.to_owned(), owner: display_name });
            }
            // The restore of a namespace keeps all newer objects.
            problems.insert(format!(
                "{problem} and keeps its newer data, which can break replication: remove that replica and its PVC"
            ));
        } else if replaced.iter().any(|(_, other)| other.uid == owner.uid) {
            problems.insert(format!(
                "only some PVCs of {display_name} are restored, which can break replication: select \
                 {display_name} to restore all of them"
            ));
        }
    }
    let owners = replaced.iter().filter_map(|(_, owner)| restored_owner(source.objects, owner));
    hazards.extend(
        problems.into_iter().map(|problem| hazards::new(PARTIAL_GROUP, problem, "restores the others")),
    );
    Ok(owners.map(|owner| format!("{} keeps its current spec and status", id(owner))).collect())
}
