//! Finds the objects of a backup that give access, and decides whether a missing one was revoked.
//!
//! **Invariant: access that was deleted while its workload lived on returns only with `spec.restoreAccess`.**

#[cfg(test)]
mod tests;

use apimachinery::meta::ObjectExt;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::objects::{is_terminating, uid};
use plan_core::operator::api_group;
use plan_core::{Object, World};
use registry::rbac::USER_ACCOUNT_PREFIX;
use serde_json::Value;

use super::adapt::{api_version, id, is_built_in, kind, pod_spec};
use super::{Restore, RestorePhase, custom, parse_selection};
use crate::manifests::dependencies::{dependencies, references};
use crate::manifests::{accounts, list};

/// The time within which one command deletes the objects of a manifest.
const ONE_COMMAND: SignedDuration = SignedDuration::from_secs(5);
/// The time by which a `creationTimestamp` can precede the creation.
const TIMESTAMP_PRECISION: SignedDuration = SignedDuration::from_secs(1);
/// The start of the user names of controllers.
const CONTROLLER_PREFIX: &str = "system:serviceaccount:kube-system:";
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

/// An object of a backup that gives access.
pub struct Grant<'a> {
    object: &'a Value,
    /// The workloads whose restore brings it back.
    returns_with: Vec<&'a Value>,
    /// The workloads to which it belongs, or else the Namespace.
    pub owners: Vec<&'a Value>,
}

impl<'a> Grant<'a> {
    /// Returns the grant, if the object gives access.
    pub fn of(world: &World, restore: &Restore, saved: &Saved<'a>, object: &'a Value) -> Option<Self> {
        if !gives_access(world, saved.objects, object) {
            return None;
        }
        let workloads =
            Vec::from_iter(saved.objects.iter().filter(|one| WORKLOAD_KINDS.contains(&kind(one))));
        let own = users(&workloads, saved.objects, object);
        // An Ingress belongs to the workloads of its Services, but only the restore of a namespace selects it.
        let is_backend = |one: &&Value| kind(one) == "Service" && routes_to(&object["spec"], one.name());
        let services = saved.objects.iter().filter(is_backend);
        let behind = Vec::from_iter(services.flat_map(|service| users(&workloads, saved.objects, service)));
        let selected =
            Vec::from_iter(restore.spec.only.iter().filter_map(|entry| find(saved.objects, entry)));
        let returns_with = [&own[..], &selected[..]].concat();
        let owners = [own, behind, selected, workloads].into_iter().find(|owners| !owners.is_empty());
        Some(Self { object, returns_with, owners: owners.unwrap_or_else(|| vec![saved.namespace]) })
    }

    /// Returns whether an owner has existed ever since the object last did.
    pub fn has_living_owner(&self, world: &World, restore: &Restore, saved: &Saved<'_>) -> bool {
        let has_returned_with = |earlier: &Restore| {
            let mut named = earlier.spec.only.iter().filter_map(|entry| find(saved.objects, entry));
            earlier.spec.only.is_empty() || named.any(|named| self.returns_with.contains(&named))
        };
        self.owners.iter().any(|owner| {
            live_metadata(world, owner).is_some_and(|live| {
                uid(&live) == owner.uid() || earlier_restores(world, restore, &live).any(has_returned_with)
            })
        })
    }

    /// Returns whether the entries of a timeline show that a user deleted the object while an owner lived on. Either
    /// may have been created again since the backup.
    pub fn was_deleted_alone(&self, world: &World, timeline: &[Value]) -> bool {
        let Some((revoked, user)) = last_deletion(timeline, self.object) else { return false };
        // A controller only continues the deletion of a namespace or an owner, however long that takes.
        let is_controller = user.starts_with(CONTROLLER_PREFIX) && !user.contains(USER_ACCOUNT_PREFIX);
        let has_lived_on = |owner: &&Value| {
            let created = live_metadata(world, owner).and_then(|live| live.creation_timestamp);
            created.is_some_and(|created| revoked.duration_since(created.0) >= TIMESTAMP_PRECISION)
                || last_deletion(timeline, owner)
                    .is_some_and(|(end, _)| end.duration_since(revoked) > ONE_COMMAND)
        };
        !is_controller && self.owners.iter().any(has_lived_on)
    }
}

/// Returns the metadata of the object that now has an owner's name, unless it is terminating.
fn live_metadata(world: &World, owner: &Value) -> Option<ObjectMeta> {
    let qualified = format!("{}.{}", kind(owner), api_group(api_version(owner)));
    let is_custom = !WORKLOAD_KINDS.contains(&kind(owner)) && !is_built_in(owner);
    let live = world.find(if is_custom { &qualified } else { kind(owner) }, owner.namespace(), owner.name());
    live.as_ref().map(Object::metadata).filter(|live| !is_terminating(live)).cloned()
}

/// Returns the time and the user of the last deletion of an object with this kind and name.
fn last_deletion<'t>(timeline: &'t [Value], object: &Value) -> Option<(Timestamp, &'t str)> {
    let deletions = timeline.iter().filter(|entry| {
        entry["what"] == "deleted" && entry["kind"] == kind(object) && entry["name"] == object.name()
    });
    deletions.filter_map(|entry| Some((entry["time"].as_str()?.parse().ok()?, entry["user"].as_str()?))).max()
}

/// Returns the notice about an object that gives access again.
pub fn notice(object: &Value) -> String {
    format!("{} returns with its workload, and gives access again", id(object))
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
