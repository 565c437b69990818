//! Finds the objects of a backup that give access, and decides whether a missing one was revoked.
//!
//! **Invariant: access that was deleted while its workload lived on returns only with `spec.restoreAccess`.**

#[cfg(test)]
mod tests;

use apimachinery::meta::ObjectExt;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::objects::{is_terminating, uid};
use plan_core::operator::api_group;
use plan_core::{Object, World};
use serde_json::Value;

use super::adapt::{api_version, id, is_built_in, kind, pod_spec};
use super::{Restore, RestorePhase, custom, parse_selection};
use crate::manifests::dependencies::{dependencies, references};
use crate::manifests::{accounts, list};

/// The built-in kinds to which access belongs.
const WORKLOAD_KINDS: [&str; 4] = ["CronJob", "DaemonSet", "Deployment", "StatefulSet"];
/// The API groups whose routes publish a Service.
const ROUTING_GROUPS: [&str; 3] = ["gateway.networking.k8s.io", "traefik.io", "traefik.containo.us"];

/// The objects of a namespace in a backup.
pub struct Saved<'a> {
    /// The Namespace.
    pub namespace: &'a Value,
    /// The objects in it.
    pub objects: &'a [Value],
}

/// Returns whether an object of a backup stays deleted, if the original's namespace no longer has it.
pub fn is_revocable(world: &World, restore: &Restore, saved: &Saved<'_>, object: &Value) -> bool {
    if restore.spec.restore_access || !gives_access(world, saved.objects, object) {
        return false;
    }
    let workloads = Vec::from_iter(saved.objects.iter().filter(|one| WORKLOAD_KINDS.contains(&kind(one))));
    let own = users(&workloads, saved.objects, object);
    // An Ingress belongs to the workloads of its Services, but only the restore of a namespace selects it.
    let is_backend = |one: &&Value| kind(one) == "Service" && routes_to(&object["spec"], one.name());
    let services = saved.objects.iter().filter(is_backend);
    let behind = Vec::from_iter(services.flat_map(|service| users(&workloads, saved.objects, service)));
    let selected = Vec::from_iter(restore.spec.only.iter().filter_map(|entry| find(saved.objects, entry)));
    let has_returned_with = |earlier: &Restore| {
        let mut named = earlier.spec.only.iter().filter_map(|entry| find(saved.objects, entry));
        earlier.spec.only.is_empty() || named.any(|named| own.contains(&named) || selected.contains(&named))
    };
    let has_lived_on = |saved: &Value| {
        let qualified = format!("{}.{}", kind(saved), api_group(api_version(saved)));
        let is_custom = !WORKLOAD_KINDS.contains(&kind(saved)) && !is_built_in(saved);
        let live =
            world.find(if is_custom { &qualified } else { kind(saved) }, saved.namespace(), saved.name());
        live.as_ref().map(Object::metadata).filter(|live| !is_terminating(live)).is_some_and(|live| {
            uid(live) == saved.uid() || earlier_restores(world, restore, live).any(has_returned_with)
        })
    };
    match [&own, &behind, &selected, &workloads].into_iter().find(|owners| !owners.is_empty()) {
        Some(owners) => owners.iter().copied().any(has_lived_on),
        None => has_lived_on(saved.namespace),
    }
}

/// Returns the warning about an object that stays deleted.
pub fn warning(object: &Value) -> String {
    format!(
        "{} was deleted while its workload existed, and stays deleted: --restore-access brings it back",
        id(object)
    )
}

/// Returns the object that an entry of `spec.only` names.
fn find<'o>(objects: &'o [Value], entry: &str) -> Option<&'o Value> {
    let built_in =
        objects.iter().find(|object| parse_selection(entry) == Some((kind(object), object.name())));
    built_in.or_else(|| custom::find(objects, entry))
}

/// Returns the workloads that depend on an object.
fn users<'o>(workloads: &[&'o Value], objects: &[Value], object: &Value) -> Vec<&'o Value> {
    let depends = |workload: &&Value| {
        let with_template = workload.pointer("/spec/jobTemplate").unwrap_or(workload);
        dependencies(with_template, objects).contains(&object)
    };
    workloads.iter().copied().filter(depends).collect()
}

/// Returns the restores that have brought objects back since a workload or a namespace was created again.
fn earlier_restores<'w>(
    world: &'w World,
    restore: &'w Restore,
    since: &'w ObjectMeta,
) -> impl Iterator<Item = &'w Restore> {
    world.restores.iter().map(|other| &**other).filter(move |other| {
        other.metadata.uid != restore.metadata.uid
            && other.status.phase == RestorePhase::Completed
            && other.status.backup.is_some()
            && !other.spec.dry_run
            && other.target_namespace() == restore.source_namespace()
            && other.status.last_transition_time >= since.creation_timestamp
    })
}

fn gives_access(world: &World, saved: &[Value], object: &Value) -> bool {
    let spec = &object["spec"];
    let mut pods = saved.iter().filter_map(pod_spec);
    match kind(object) {
        "Role" | "RoleBinding" | "Ingress" => true,
        "Service" => {
            spec["type"] == "NodePort" || spec["type"] == "LoadBalancer" || spec["externalIPs"][0].is_string()
        }
        // A pod cannot start without its account, or without a token that it mounts.
        "ServiceAccount" => {
            !accounts::is_default(object) && pods.all(|pod| pod["serviceAccountName"] != object.name())
        }
        "Secret" => {
            accounts::of_token(object).is_some()
                && pods.flat_map(references).all(|to| (to.kind, to.name) != ("Secret", object.name()))
        }
        // The first policy of a namespace only restricts.
        "NetworkPolicy" => {
            let has_rules = ["ingress", "egress"].iter().any(|rules| list(&spec[rules]).next().is_some());
            has_rules && world.network_policies.in_namespace(object.namespace()).next().is_some()
        }
        kind => ROUTING_GROUPS.contains(&api_group(api_version(object))) && kind.contains("Route"),
    }
}

/// Returns whether the spec of an Ingress or a route names a Service.
fn routes_to(value: &Value, service: &str) -> bool {
    value.as_object().into_iter().flatten().any(|(field, value)| {
        let mut items = list(value).chain([value]);
        match field.as_str() {
            "service" | "services" | "backendRefs" => items.any(|backend| backend["name"] == service),
            _ => items.any(|item| routes_to(item, service)),
        }
    })
}
