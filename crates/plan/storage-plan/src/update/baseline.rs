//! Records the ConfigMaps, Secrets and CronJobs of a workload's active revision.
//!
//! `kubectl apply` and Helm change them just before the pod template, so the snapshot is too late to save them. The
//! record follows a change once the pods have restarted with it, or once it has lasted for [`SETTLE_TIME`].

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::configuration::{CONFIG_MAP, SECRET, all_references};
use plan_core::identity::object_ref;
use plan_core::namespaces::is_self_or_namespace_terminating;
use plan_core::objects::{annotation, name, namespace, owners, uid};
use plan_core::pod_owners::PodOwner;
use plan_core::update_hold::{self, name_prefix};
use plan_core::workload::{Revision, Workload};
use plan_core::{Action, Key, Object, Plan, Planner, World};
use serde_json::{Value, json};

use super::saved::{SavedObjects, configuration};
use crate::group;

/// The annotation with the number of the recorded revision.
const REVISION: &str = "stead.dev/revision";
/// The annotation with the time since which the configuration has differed from the record.
const CHANGED_AT: &str = "stead.dev/changed-at";
/// A change of the configuration belongs to an update that follows within this time.
const SETTLE_TIME: SignedDuration = SignedDuration::from_mins(10);

fn secret_name(workload: Workload<'_>) -> String {
    format!("{}-baseline", name_prefix(workload))
}

/// Returns the recorded configuration of a revision.
pub(super) fn read(world: &World, workload: Workload<'_>, revision: &Revision<'_>) -> Option<Vec<Value>> {
    let secret = world.secrets.get(workload.namespace(), &secret_name(workload))?;
    let is_current = annotation(&secret.metadata, REVISION) == Some(&revision.number.to_string());
    if !is_current {
        return None;
    }
    Some(SavedObjects::read(secret)?.objects)
}

/// The planner. A key names a workload, such as `sts/db`.
pub struct BaselinePlanner;

impl Planner for BaselinePlanner {
    fn name(&self) -> &'static str {
        "update-baseline-controller"
    }

    fn user(&self) -> &'static str {
        super::USER
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        let mut workloads = match object {
            Object::ConfigMap(map) => users(world, CONFIG_MAP, &map.metadata),
            Object::Secret(secret) => users(world, SECRET, &secret.metadata),
            Object::CronJob(cron_job) => group_members(world, cron_job),
            _ => return super::workload_keys(world, object),
        };
        workloads.retain(|workload| update_hold::policy(world, *workload).is_some());
        workloads.iter().map(|workload| super::key_of(workload.namespace(), workload.reference())).collect()
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        if let Some(workload) = super::find(world, key)
            && workload.is_observed()
            && update_hold::policy(world, workload).is_some()
            && !is_self_or_namespace_terminating(world, workload.metadata())
            && let Some(active) = workload.active_revision(world)
            && workload.template().is_some_and(|template| active.is_same_version(template))
        {
            do_plan_record(world, workload, &active, now, &mut plan);
        }
        plan
    }
}

/// Returns the workloads whose record may have a ConfigMap or Secret, or be that Secret.
fn users<'w>(world: &'w World, resource: &str, object: &'w ObjectMeta) -> Vec<Workload<'w>> {
    let uses = |spec: &PodSpec| {
        let mut pull_secrets = spec.image_pull_secrets.iter().flatten();
        all_references(spec).iter().any(|(used, _)| *used == (resource, name(object)))
            || (resource == SECRET && pull_secrets.any(|secret| secret.name == name(object)))
    };
    let mut users = Vec::from_iter(Workload::in_namespace(world, namespace(object)).filter(|workload| {
        workload.pod_spec().is_some_and(uses)
            || owners(object).iter().any(|owner| owner.uid == uid(workload.metadata()))
    }));
    for cron_job in world.cron_jobs.in_namespace(namespace(object)) {
        if PodOwner::of_cron_job(cron_job).and_then(|owner| owner.pod_spec()).is_some_and(uses) {
            users.extend(group_members(world, cron_job));
        }
    }
    users
}

/// Returns the workloads of the groups that a CronJob may belong to.
fn group_members<'w>(world: &'w World, cron_job: &'w CronJob) -> Vec<Workload<'w>> {
    let ns = namespace(&cron_job.metadata);
    let Some(owner) = PodOwner::of_cron_job(cron_job) else { return Vec::new() };
    if owner.claims().next().is_none() && owner.label_values(group::LABEL).next().is_none() {
        return Vec::new();
    }
    let mut members = Vec::new();
    for group in group::groups(world, ns) {
        if group.cron_jobs(world).iter().any(|member| member.metadata.name == cron_job.metadata.name) {
            members.extend(group.workloads().filter_map(|member| Workload::find(world, ns, member)));
        }
    }
    members
}

fn do_plan_record(
    world: &World,
    workload: Workload<'_>,
    active: &Revision<'_>,
    now: Timestamp,
    plan: &mut Plan,
) {
    let mut current =
        SavedObjects { objects: configuration(world, workload, active), ..SavedObjects::default() };
    current.truncate();
    let mut desired = current.to_secret(&secret_name(workload), &workload.object_ref());
    desired["metadata"]["annotations"][REVISION] = active.number.to_string().into();
    let Some(secret) = world.secrets.get(workload.namespace(), &secret_name(workload)) else {
        return plan.actions.extend((!current.objects.is_empty()).then_some(Action::Create(desired)));
    };
    let target = object_ref(&**secret);
    let recorded = read(world, workload, active);
    let changed_at = annotation(&secret.metadata, CHANGED_AT).and_then(|text| text.parse::<Timestamp>().ok());
    if changed_at.is_none() && recorded.as_ref() == Some(&current.objects) {
        return;
    }
    // An object that did not exist before is recorded at once.
    if recorded.iter().flatten().any(|object| !current.objects.contains(object)) {
        let Some(changed_at) = changed_at else {
            let patch = json!({"metadata": {"uid": target.uid, "annotations": {CHANGED_AT: now}}});
            return plan.actions.push(Action::Patch { target, patch });
        };
        let remaining = SETTLE_TIME - now.duration_since(changed_at).abs();
        let oldest_pod =
            workload.pods(world).iter().filter_map(|pod| pod.metadata.creation_timestamp.clone()).min();
        if remaining.is_positive() && oldest_pod.is_none_or(|created| created.0 <= changed_at) {
            return plan.requeue(remaining);
        }
    }
    desired["metadata"]["uid"] = target.uid.clone().into();
    desired["metadata"]["annotations"][CHANGED_AT] = Value::Null;
    plan.actions.push(Action::Patch { target, patch: desired });
}
