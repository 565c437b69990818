//! Selects the objects and PVCs of a restore from those of one namespace in a backup.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt;
use plan_core::World;
use plan_core::objects::{annotation, name};
use plan_core::operator::{self, Kinds};
use plan_core::stateful_sets::ordinal_of_claim;
use plan_core::workload::{Workload, WorkloadRef};
use registry::rbac::USER_ACCOUNT_PREFIX;
use registry::serving_cert::{self, CA_SECRET, SECRET_ANNOTATION};
use serde_json::{Value, json};

use super::adapt::{self, CLAIM, id, kind};
use super::{Rejection, Restore, certificates, custom, generated};
use crate::group;
use crate::manifests::{accounts, dependencies};
use crate::restore::{is_ephemeral_claim, parse_selection};

/// Kinds that controllers derive from other objects, or that describe past operations.
const DERIVED_KINDS: &[&str] =
    &["ControllerRevision", "Endpoints", "EndpointSlice", "Event", "Job", "Lease", "VolumeSnapshot"];
/// The kind of the objects that [`plan_core::operator::definitions`] adds to those of a namespace.
const DEFINITION: &str = "CustomResourceDefinition";
/// The kinds that others depend on, in creation order. Workloads come last.
const CREATION_ORDER: &[&str] = &[
    "ResourceQuota",
    "LimitRange",
    "NetworkPolicy",
    "ServiceAccount",
    "Secret",
    "ConfigMap",
    "Role",
    "RoleBinding",
    "Service",
    CLAIM,
];

/// Returns a world with the workloads and PVCs among `objects`.
pub fn world_of<'o>(objects: impl IntoIterator<Item = &'o Value>) -> World {
    world_with(objects, |kind| [CLAIM, DEFINITION].contains(&kind) || adapt::pod_spec_pointer(kind).is_some())
}

/// Returns a world with the objects whose kind is wanted.
pub fn world_with<'o>(
    objects: impl IntoIterator<Item = &'o Value>,
    is_wanted: impl Fn(&str) -> bool,
) -> World {
    add_objects(World::default(), objects, is_wanted)
}

/// Returns the world as it is once the missing workloads and PVCs among `objects` have returned.
pub(super) fn with_missing(world: &World, objects: &[Value]) -> World {
    let is_missing = |object: &&Value| world.find(kind(object), object.namespace(), object.name()).is_none();
    let is_wanted = |kind: &str| kind == CLAIM || adapt::pod_spec_pointer(kind).is_some();
    add_objects(world.clone(), objects.iter().filter(is_missing), is_wanted)
}

fn add_objects<'o>(
    mut world: World,
    objects: impl IntoIterator<Item = &'o Value>,
    is_wanted: impl Fn(&str) -> bool,
) -> World {
    for object in objects {
        let known =
            World::KINDS.iter().find(|known| object["apiVersion"] == known.0 && kind(object) == known.1);
        if let Some(known) = known.filter(|known| is_wanted(known.1)) {
            // An object that this release cannot decode is in no group.
            world.apply(*known, object.clone()).ok();
        }
    }
    world
}

/// Returns the selected objects in creation order.
///
/// # Errors
///
/// Fails if an entry of `only` matches no object.
pub fn select(objects: &[Value], only: &[String]) -> Result<Vec<Value>, Rejection> {
    let world = world_of(objects);
    let kinds = Kinds::of_objects(objects);
    let find = |wanted: &str, name: &str| {
        objects.iter().find(|o| adapt::is_built_in(o) && kind(o) == wanted && o.name() == name)
    };
    let mut wanted = BTreeSet::new();
    for entry in only {
        let built_in = parse_selection(entry).and_then(|(kind, name)| find(kind, name));
        let root = built_in
            .or_else(|| custom::find(objects, entry))
            .ok_or_else(|| Rejection::NotInBackup(entry.clone()))?;
        let mut roots = if built_in.is_some() { vec![root] } else { custom::members(objects, root) };
        for group in groups_of(&world, root, &roots) {
            roots.extend(group.workloads().filter_map(|workload| find(workload.kind(), workload.name())));
            roots.extend(group.claims.iter().filter_map(|claim| find(CLAIM, claim)));
            let cron_jobs = group.cron_jobs(&world);
            roots.extend(cron_jobs.iter().filter_map(|cron_job| find("CronJob", name(&cron_job.metadata))));
        }
        let mut members = roots.clone();
        for workload in roots.into_iter().filter(|root| adapt::pod_spec_pointer(kind(root)).is_some()) {
            let with_template = match kind(workload) {
                "Pod" => Some(json!({"spec": {"template": workload}})),
                "CronJob" => Some(workload["spec"]["jobTemplate"].clone()),
                _ => None,
            };
            let workload = with_template.as_ref().unwrap_or(workload);
            members.extend(dependencies::dependencies(workload, objects));
            members.extend(mounted_claims(workload).filter_map(|claim| find(CLAIM, claim)));
        }
        // An operator recreates its pods, Services and roles.
        members.retain(|member| built_in.is_some() || is_restorable(&kinds, member));
        wanted.extend(members.into_iter().chain([root]).map(id));
    }
    let is_selected = |object: &&Value| {
        let claim = world.claims.get(object.namespace(), object.name());
        let is_ephemeral = kind(object) == CLAIM && claim.is_some_and(|claim| is_ephemeral_claim(claim));
        !is_ephemeral
            && if only.is_empty() { is_restorable(&kinds, object) } else { wanted.contains(&id(object)) }
    };
    let mut selected: Vec<Value> = objects.iter().filter(is_selected).cloned().collect();
    sort(&mut selected);
    Ok(selected)
}

/// Returns the existing workloads that a restore in place names. Of a custom resource, that is only its name.
pub fn existing_workloads(world: &World, restore: &Restore) -> Vec<Value> {
    let ns = restore.source_namespace();
    let find = |entry: &String| match WorkloadRef::parse(entry)? {
        WorkloadRef::Custom(resource) if operator::exists(world, ns, resource) => {
            let definition = operator::definition(world, resource.group, resource.kind)?;
            Some(json!({"apiVersion": definition.served_version()?, "kind": definition.spec.names.kind,
                "metadata": {"name": resource.name, "namespace": ns}}))
        }
        workload => Workload::find(world, ns, workload).map(Workload::to_value),
    };
    if restore.is_copy() { Vec::new() } else { restore.spec.only.iter().filter_map(find).collect() }
}

/// Adds the workloads whose PVCs a backup has without them, because they were deleted then and applied again later.
pub fn add_missing_owners(objects: &mut Vec<Value>, workloads: &[Value]) {
    for workload in workloads {
        if objects.iter().any(|object| id(object) == id(workload)) {
            continue;
        }
        objects.push(workload.clone());
        let selected = select(objects, &[id(workload)]).unwrap_or_default();
        if selected.iter().all(|object| kind(object) != CLAIM) {
            objects.pop();
        }
    }
}

/// Puts objects into creation order.
pub fn sort(objects: &mut [Value]) {
    objects.sort_by_key(|object| {
        CREATION_ORDER.iter().position(|first| *first == kind(object)).unwrap_or(usize::MAX)
    });
}

/// Returns the consistency groups of a workload, or of the members of a custom resource.
fn groups_of(world: &World, root: &Value, members: &[&Value]) -> Vec<group::Group> {
    if adapt::is_built_in(root) {
        let workload = WorkloadRef::new(kind(root), root.name());
        return Vec::from_iter(
            workload.and_then(|workload| group::of_workload(world, root.namespace(), workload)),
        );
    }
    let mut groups = group::groups(world, root.namespace());
    groups.retain(|group| {
        members.iter().any(|member| match kind(member) {
            "StatefulSet" => group.stateful_sets.contains(member.name()),
            "Pod" => group.pods.contains(member.name()),
            CLAIM => group.claims.contains(member.name()),
            _ => false,
        })
    });
    groups
}

/// Drops the serving certificates that the selected Services will get anyway. A copy also gets its own CA, and only
/// those ordered certificates that its pods use, so that it cannot impersonate the original.
pub fn without_reissued(mut objects: Vec<Value>, is_copy: bool) -> Vec<Value> {
    let requested: BTreeSet<String> =
        objects.iter().filter_map(|object| object.annotation(SECRET_ANNOTATION)).map(str::to_owned).collect();
    let references = objects.iter().filter_map(adapt::pod_spec).flat_map(dependencies::references);
    let used: BTreeSet<String> =
        references.filter(|to| to.kind == "Secret").map(|to| to.name.to_owned()).collect();
    objects.retain(|object| match (kind(object), object.name()) {
        ("Secret", name) if is_copy && certificates::is_issued(object) => used.contains(name),
        _ if !serving_cert::is_managed(object) => true,
        ("Secret", CA_SECRET) => !is_copy,
        ("Secret", name) => !requested.contains(name),
        _ => requested.is_empty(),
    });
    objects
}

/// Returns the PVCs of the replicas that were added to the restored StatefulSets after the backup.
pub fn newer_replicas<'w>(world: &'w World, namespace: &'w str, objects: &[Value]) -> Vec<&'w str> {
    let saved = world_of(objects);
    let claims = world.claims.in_namespace(namespace).map(|claim| &claim.metadata);
    claims
        .filter(|meta| annotation(meta, crate::backup::EXCLUDE_ANNOTATION) != Some("true"))
        .map(name)
        .filter(|claim| saved.claims.get(namespace, claim).is_none())
        .filter(|claim| saved.stateful_sets.iter().any(|set| ordinal_of_claim(set, claim).is_some()))
        .collect()
}

/// Returns the objects of a backup that a user created, and might expect a restore of `restored` to bring back.
pub fn omitted<'o>(saved: &'o [Value], restored: &[Value], only: &[String]) -> Vec<&'o Value> {
    let kinds = Kinds::of_objects(saved);
    let workloads = || restored.iter().filter(|object| object["spec"]["template"].is_object());
    let has_no_selector = |name: &str| {
        restored.iter().any(|o| kind(o) == "Service" && o.name() == name && o["spec"]["selector"].is_null())
    };
    let is_expected = |object: &Value| match kind(object) {
        DEFINITION => false,
        "Endpoints" => has_no_selector(object.name()),
        "EndpointSlice" => object.label("kubernetes.io/service-name").is_some_and(has_no_selector),
        "SnapshotSchedule" if object.label(crate::protection::LABEL).is_some() => false,
        "SnapshotSchedule"
            if workloads().any(|one| {
                ["statefulSet", "deployment"].iter().any(|field| object["spec"][field] == one.name())
            }) =>
        {
            true
        }
        _ if !only.is_empty() => {
            workloads().any(|workload| dependencies::is_namespace_wide(workload, object))
        }
        // These record past operations, or are recreated.
        "Alert" | "Backup" | "BackupMaintenance" | "ConfigMap" | "Pod" | "Restore" | "StandbyCopy"
        | "VolumeMove" => false,
        "Secret" if accounts::of_token(object).is_none() => false,
        _ => !is_restorable(&kinds, object),
    };
    let ids: BTreeSet<String> = restored.iter().map(id).collect();
    let independent =
        saved.iter().filter(|object| !has_controller(&kinds, object) && !object.is_terminating());
    independent.filter(|object| !ids.contains(&id(object)) && is_expected(object)).collect()
}

/// Returns a warning for each of the `restored` workloads that has data outside PVCs in `world`.
pub fn unprotected_paths(world: &World, namespace: &str, restored: &[Value]) -> Vec<String> {
    let warning = |object: &Value| {
        let reference = WorkloadRef::new(kind(object), object.name())?;
        let paths = plan_core::inventory::of_workload(world, Workload::find(world, namespace, reference)?);
        let list = plan_core::inventory::list(&paths);
        (!paths.is_empty())
            .then(|| format!("{reference} has data outside PVCs, which is not restored: {list}"))
    };
    restored.iter().filter_map(warning).collect()
}

/// Returns the objects of a backup that only the restore of the whole namespace would bring back.
pub fn unselected<'o>(saved: &'o [Value], restored: &[Value]) -> Vec<&'o Value> {
    let ids: BTreeSet<String> = restored.iter().map(id).collect();
    let is_recreated = |object: &Value| {
        dependencies::is_namespace_default(object)
            || serving_cert::is_managed(object)
            || generated::is_role_record(object, saved)
            || is_owned_by_workload(object)
    };
    let kinds = Kinds::of_objects(saved);
    let others = saved.iter().filter(|object| !ids.contains(&id(object)));
    others.filter(|object| is_restorable(&kinds, object) && !is_recreated(object)).collect()
}

/// Returns whether stead maintains the object for a StatefulSet or a pod, or keeps it with a PVC.
pub(super) fn is_owned_by_workload(object: &Value) -> bool {
    let is_derived_from = |owner: &Value| match kind(object) {
        "Secret" => matches!(kind(owner), "StatefulSet" | CLAIM),
        _ => kind(owner) == "Pod",
    };
    object.owner_references().iter().any(is_derived_from)
}

pub(super) fn mounted_claims(workload: &Value) -> impl Iterator<Item = &str> {
    let volumes = workload["spec"]["template"]["spec"]["volumes"].as_array().into_iter().flatten();
    volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
}

/// Strimzi's owner references lack `controller: true`.
fn has_controller(kinds: &Kinds<'_>, object: &Value) -> bool {
    !object.controller_uid().is_empty()
        || (custom::link(kinds, object).is_some() && !object.owner_references().is_empty())
}

/// Returns whether the restore of a whole namespace includes the object.
pub(super) fn is_restorable(kinds: &Kinds<'_>, object: &Value) -> bool {
    let is_derived = match kind(object) {
        _ if !adapt::is_built_in(object) => false,
        "Pod" => matches!(object["status"]["phase"].as_str(), Some("Succeeded" | "Failed")),
        // A recreated account has another uid, so the user's token would not work.
        "ServiceAccount" | "RoleBinding" => object.name().starts_with(USER_ACCOUNT_PREFIX),
        DEFINITION => true,
        "ConfigMap" => object.name() == "kube-root-ca.crt",
        // A backup in a hook contains a pending revision, which would make Helm refuse every upgrade.
        "Secret" if adapt::is_helm_revision(object) => object["metadata"]["labels"]["status"]
            .as_str()
            .is_some_and(|status| status.starts_with("pending-")),
        "Secret" => {
            accounts::of_token(object).is_some_and(|account| account.starts_with(USER_ACCOUNT_PREFIX))
                || object["type"] == adapt::UNDO_TYPE
        }
        kind => DERIVED_KINDS.contains(&kind) || object["apiVersion"] == crate::backup::API_VERSION,
    };
    // An operator cannot recreate generated passwords or data.
    let is_recreated = has_controller(kinds, object) && !matches!(kind(object), "Secret" | CLAIM);
    !is_derived && !is_recreated && !object.is_terminating()
}
