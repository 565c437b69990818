//! The state that an operator keeps beside the data: the roles of the members, and the identity in a status.
//!
//! An operator believes that state, and not the data. If it takes a member that lagged at the time of a copy for the
//! primary, it rewinds the others to that member. A backup has the state in its objects, and other copies have a
//! [`record`].
//!
//! **Invariant: an operator never sees restored data under other roles or another identity than it had.**

pub mod patroni;
pub mod record;

use apimachinery::meta::ObjectExt;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::World;
use plan_core::objects::{label, name};
use plan_core::operator::{self, Kinds, ResourceRef};
use plan_core::pods::claim_names;
use serde_json::{Map, Value};

use super::Rejection;
use super::adapt::{CLAIM, id, kind};
use super::check::Selected;
use super::hazards::{self, Hazard};
use crate::backup::selection::is_excluded;

/// The annotation of a custom resource that a restore has paused, and that it resumes at its end.
pub const PAUSED_BY_RESTORE: &str = "stead.dev/paused-by-restore";

/// The hazard of a copy that does not record the roles of its members.
const UNKNOWN_PRIMARY: &str = "UnknownPrimary";

/// Returns whether a label can tell the primary from the replicas, such as `cnpg.io/instanceRole` or `spilo-role`.
fn is_role(label: &str) -> bool {
    label.to_lowercase().ends_with("role")
}

fn status_fields<'f>(object: &Value, fields: impl Iterator<Item = &'f str>) -> Map<String, Value> {
    fields.filter_map(|field| Some((field.to_owned(), object["status"].get(field)?.clone()))).collect()
}

/// Returns the fields of a custom resource's status that belong to its data.
pub fn identity(kinds: &Kinds<'_>, object: &Value) -> Map<String, Value> {
    kinds.of_object(object).map(|known| status_fields(object, known.identity())).unwrap_or_default()
}

/// Returns the first of these status fields that has another value than in `saved`.
fn changed_field<'f>(
    live: &Value,
    saved: &Value,
    mut fields: impl Iterator<Item = &'f str>,
) -> Option<&'f str> {
    fields.find(|field| {
        let values = saved["status"].get(field).zip(live["status"].get(field));
        values.is_some_and(|(then, now)| then != now)
    })
}

/// Checks the identity of an existing custom resource against its saved form.
///
/// # Errors
///
/// Fails if it has another one, as it does after it was applied again.
pub fn check_identity(kinds: &Kinds<'_>, live: &Value, saved: &Value) -> Result<(), Rejection> {
    let changed = kinds.of_object(saved).and_then(|known| changed_field(live, saved, known.identity()));
    let Some(field) = changed.map(str::to_owned) else { return Ok(()) };
    Err(Rejection::OtherIdentity { resource: id(live), field, namespace: live.namespace().to_owned() })
}

/// Checks the primary of an existing custom resource against its saved form.
///
/// # Errors
///
/// Fails if it has changed.
pub fn check_primary(kinds: &Kinds<'_>, live: &Value, saved: &Value) -> Result<(), Rejection> {
    let changed = kinds.of_object(saved).and_then(|known| changed_field(live, saved, known.primary()));
    let Some(field) = changed else { return Ok(()) };
    let resource = id(live);
    let change = format!(
        "status.{field} of {resource} has changed from {} to {}",
        saved["status"][field], live["status"][field]
    );
    Err(Rejection::OtherRoles { change, resource, namespace: live.namespace().to_owned() })
}

/// Returns the existing PVCs that get data, and their pods, each with its kind.
fn live_parts<'w>(
    world: &'w World,
    ns: &'w str,
    source: &Selected<'_>,
) -> Vec<(&'static str, &'w ObjectMeta)> {
    let claims = source.claims.iter().filter_map(|claim| world.claims.get(ns, claim));
    let pods = world.pods.in_namespace(ns);
    let pods = pods.filter(|pod| claim_names(pod).any(|claim| source.claims.contains(&*claim)));
    claims.map(|claim| (CLAIM, &claim.metadata)).chain(pods.map(|pod| ("Pod", &pod.metadata))).collect()
}

/// Compares the role labels of the restored PVCs, and of their pods, with those in `saved`. Returns a hazard if that
/// lacks them.
///
/// # Errors
///
/// Fails if one has changed. The operator would keep the current primary, which may have lagged at the time of the
/// copy.
pub fn check_roles(
    world: &World,
    namespace: &str,
    saved: &[Value],
    source: &Selected<'_>,
) -> Result<Option<Hazard>, Rejection> {
    let kinds = Kinds::of(world);
    let mut with_roles = None;
    let mut is_recorded = false;
    for (part_kind, live) in live_parts(world, namespace, source) {
        let Some(resource) = resource_of_part(world, &kinds, namespace, live) else { continue };
        let exists = operator::exists(world, namespace, resource);
        // The pods of a deleted resource go with it, but the next resource of that name adopts the PVCs.
        if !exists && part_kind != CLAIM {
            continue;
        }
        if live.labels.iter().flatten().any(|(key, _)| is_role(key)) {
            with_roles = Some(resource);
        }
        let Some(object) = saved.iter().find(|one| kind(one) == part_kind && one.name() == name(live)) else {
            continue;
        };
        is_recorded = true;
        if let Some(change) = changed_role(live, object) {
            let resource = if exists { resource.to_string() } else { claims_of(world, namespace, resource) };
            return Err(Rejection::OtherRoles { change, resource, namespace: namespace.to_owned() });
        }
    }
    let Some(resource) = with_roles else { return Ok(None) };
    Ok((!is_recorded && source.claims.len() > 1).then(|| {
        let message = format!(
            "the copy does not record which member of {resource} was the primary: if that has changed since, the \
             writes that the current primary lacked then are lost"
        );
        hazards::new(UNKNOWN_PRIMARY, message, "confirms that the primary is the same")
    }))
}

/// Returns the custom resource of a PVC or pod, also through a StatefulSet in between.
fn resource_of_part<'w>(
    world: &'w World,
    kinds: &Kinds<'w>,
    namespace: &str,
    part: &'w ObjectMeta,
) -> Option<ResourceRef<'w>> {
    kinds.resource_of(part).or_else(|| {
        let owner = plan_core::objects::controller_of(part).filter(|owner| owner.kind == "StatefulSet")?;
        kinds.resource_of(&world.stateful_sets.get(namespace, &owner.name)?.metadata)
    })
}

fn changed_role(live: &ObjectMeta, saved: &Value) -> Option<String> {
    let mut roles = saved.meta_map("labels").into_iter().flatten().filter(|(key, _)| is_role(key));
    roles.find_map(|(key, then)| {
        let now = label(live, key).filter(|now| then != now)?;
        Some(format!("the label {key} of {} has changed from {then} to {now:?}", id(saved)))
    })
}

/// Returns the arguments for all PVCs of a custom resource.
fn claims_of(world: &World, namespace: &str, resource: ResourceRef<'_>) -> String {
    let kinds = Kinds::of(world);
    let claims = world.claims.in_namespace(namespace).map(|claim| &claim.metadata);
    let own = claims.filter(|meta| kinds.resource_of(meta) == Some(resource));
    own.map(|meta| format!("pvc/{}", name(meta))).collect::<Vec<_>>().join(" ")
}

/// Checks the existing members against the record of a snapshot from which all of its members are restored.
///
/// # Errors
///
/// Fails if a custom resource has gained a PVC. It cannot be emptied, because operators initialize a PVC only once.
pub fn check_members(
    world: &World,
    namespace: &str,
    recorded: &[Value],
    source: &Selected<'_>,
) -> Result<(), Rejection> {
    let members = Vec::from_iter(recorded.iter().filter(|object| kind(object) == CLAIM).map(ObjectExt::name));
    if !members.iter().all(|claim| source.claims.contains(claim)) {
        return Ok(());
    }
    let restored = crate::group::groups(world, namespace).into_iter();
    for group in restored.filter(|group| members.iter().any(|claim| group.claims.contains(*claim))) {
        let others = group.claims.iter().filter(|claim| !source.claims.contains(claim.as_str()));
        for claim in others.filter_map(|claim| world.claims.get(namespace, claim)) {
            if let Some(owner) = Kinds::of(world).resource_of(&claim.metadata)
                && !is_excluded(world, claim)
            {
                let claim = name(&claim.metadata).to_owned();
                return Err(Rejection::NewerReplica { claim, owner: owner.to_string() });
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::restore::selection::world_of;

    #[test]
    fn a_copy_without_roles_is_a_hazard() {
        let claims = [("pg-1", "primary"), ("pg-2", "replica")].map(|(name, role)| {
            let labels = json!({"cnpg.io/cluster": "pg", "cnpg.io/instanceRole": role});
            json!({"apiVersion": "v1", "kind": CLAIM, "metadata": {"name": name, "namespace": "ns", "labels": labels}})
        });
        let source = Selected { objects: &[], claims: ["pg-1", "pg-2"].into() };
        let check = |saved: &[Value]| check_roles(&world_of(&claims), "ns", saved, &source).unwrap();
        assert_eq!(check(&[]).unwrap().reason, UNKNOWN_PRIMARY);
        assert_eq!(check(&claims), None);
    }
}
