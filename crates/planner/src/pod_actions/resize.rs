//! Other resources for a pod that runs, without a new pod (KEP-1287): the cgroups are changed, or the container is
//! started again where its `resizePolicy` asks for that.
//!
//! What a run has is in its record; what it should have is in the pod's spec. While the node does not give it that, it
//! keeps what it has.

use apimachinery::quantity::Quantity;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod, PodCondition, PodStatus, ResourceRequirements};

use super::containers::kill;
use super::snapshot::{Record, RecordState, Snapshot};
use super::{PodAction, PodPlan};
use crate::numbers::time;
use crate::pods::{RESIZE_IN_PROGRESS, RESIZE_PENDING, is_sidecar};

/// What a pod says that is to have other resources.
pub mod reasons {
    /// Others have the resources, and may let go of them.
    pub const DEFERRED: &str = "Deferred";
    /// The node does not have as much.
    pub const INFEASIBLE: &str = "Infeasible";
    /// The kernel refuses, for instance to take away memory that is in use.
    pub const ERROR: &str = "Error";
}

/// What can be resized.
const RESOURCES: [&str; 2] = ["cpu", "memory"];

/// Whether two containers' resources differ in what can be resized.
fn differ(desired: &ResourceRequirements, actual: &ResourceRequirements) -> bool {
    changed_resources(desired, actual).next().is_some()
}

fn changed_resources<'a>(
    desired: &'a ResourceRequirements,
    actual: &'a ResourceRequirements,
) -> impl Iterator<Item = &'static str> + 'a {
    type List = fn(&ResourceRequirements, &str) -> Option<Quantity>;
    let lists: [List; 2] = [
        |resources, name| Quantity::parse(&resources.requests.as_ref()?.get(name)?.0).ok(),
        |resources, name| Quantity::parse(&resources.limits.as_ref()?.get(name)?.0).ok(),
    ];
    RESOURCES
        .into_iter()
        .filter(move |name| lists.iter().any(|list| list(desired, name) != list(actual, name)))
}

/// The containers of a pod whose resources can be changed while it runs.
pub fn resizable_containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    let spec = pod.spec.iter();
    spec.flat_map(|s| s.init_containers.iter().flatten().chain(&s.containers))
}

/// The resources of a container's spec.
fn desired_resources(container: &Container) -> ResourceRequirements {
    container.resources.clone().unwrap_or_default()
}

/// Whether a container of the pod has other resources than its spec asks for.
pub fn is_resizing(pod: &Pod, records: &[Record]) -> bool {
    resizable_containers(pod).any(|container| {
        let runs = records.iter().filter(|record| record.id.name == container.name);
        let latest = runs.max_by_key(|record| record.id.attempt);
        latest.is_some_and(|record| {
            !is_completed_init(pod, record) && differ(&desired_resources(container), &record.resources)
        })
    })
}

/// Returns whether this is the successful run of an init container, which leaves nothing to resize.
fn is_completed_init(pod: &Pod, record: &Record) -> bool {
    let mut init = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    matches!(record.state, RecordState::Exited { exit_code: 0, .. })
        && init.any(|c| c.name == record.id.name && !is_sidecar(c))
}

/// Whether this run of a container has other resources than the next one will have.
pub(super) fn is_resized(snapshot: &Snapshot<'_>, container: &Container, record: &Record) -> bool {
    snapshot.resize_rejection.is_none()
        && resizable_containers(snapshot.pod).any(|c| c.name == container.name)
        && differ(&desired_resources(container), &record.resources)
}

/// Gives running containers what their specs ask for, or says why not.
pub(super) fn plan_resize(snapshot: &Snapshot<'_>, plan: &mut PodPlan) {
    if let Some(rejection) =
        snapshot.resize_rejection.as_ref().filter(|_| is_resizing(snapshot.pod, &snapshot.records))
    {
        return plan.wait(snapshot, rejection.reason, rejection.message.clone());
    }
    for container in resizable_containers(snapshot.pod) {
        let Some(record) = snapshot.latest(&container.name) else { continue };
        let runs = matches!(record.state, RecordState::Running { .. }) && !snapshot.is_killing(record);
        if !runs || !is_resized(snapshot, container, record) {
            continue;
        }
        let error = snapshot.resize_errors.get(&container.name);
        match error.filter(|_| !snapshot.resize_retries.contains(&container.name)) {
            Some(message) => plan.wait(snapshot, reasons::ERROR, message.clone()),
            None => plan.actions.push(resize(snapshot, container, record)),
        }
    }
}

fn resize(snapshot: &Snapshot<'_>, container: &Container, record: &Record) -> PodAction {
    let desired = desired_resources(container);
    let restarts = |resource: &str| {
        let mut policies = container.resize_policy.iter().flatten();
        policies.any(|p| p.resource_name == resource && p.restart_policy == "RestartContainer")
    };
    if !changed_resources(&desired, &record.resources).any(restarts) {
        return PodAction::ResizeContainer { id: record.id.clone() };
    }
    let grace = snapshot.spec().termination_grace_period_seconds.unwrap_or(30);
    kill(record, grace, "resize requires restart".to_owned())
}

/// Says how far a resize is, while there is one (`PodResizePending`, `PodResizeInProgress`).
pub(super) fn set_conditions(
    snapshot: &Snapshot<'_>,
    status: &PodStatus,
    conditions: &mut Vec<PodCondition>,
    now: Timestamp,
) {
    let is_finished =
        matches!(status.phase.as_deref(), Some("Succeeded" | "Failed")) || snapshot.is_terminating();
    let resizes = !is_finished && is_resizing(snapshot.pod, &snapshot.records);
    let rejection = snapshot.resize_rejection.as_ref().filter(|_| resizes);
    let details = rejection.map(|rejection| (rejection.reason.to_owned(), rejection.message.clone()));
    set_or_remove_condition(snapshot, conditions, RESIZE_PENDING, details, now);
    let errors: Vec<&str> = snapshot.resize_errors.values().map(String::as_str).collect();
    let failed = (!errors.is_empty()).then(|| (reasons::ERROR.to_owned(), errors.join("; ")));
    let details = (resizes && rejection.is_none()).then(|| failed.unwrap_or_default());
    set_or_remove_condition(snapshot, conditions, RESIZE_IN_PROGRESS, details, now);
}

/// A condition that is True, with reason and message, or not there.
fn set_or_remove_condition(
    snapshot: &Snapshot<'_>,
    conditions: &mut Vec<PodCondition>,
    type_: &str,
    details: Option<(String, String)>,
    now: Timestamp,
) {
    let before = conditions.iter().position(|c| c.type_ == type_).map(|index| conditions.remove(index));
    let Some((reason, message)) = details else { return };
    let since = before.and_then(|c| c.last_transition_time).unwrap_or_else(|| time(now));
    let non_empty = |text: String| Some(text).filter(|text| !text.is_empty());
    conditions.push(PodCondition {
        type_: type_.to_owned(),
        status: "True".to_owned(),
        reason: non_empty(reason),
        message: non_empty(message),
        observed_generation: snapshot.pod.metadata.generation,
        last_transition_time: Some(since),
        ..PodCondition::default()
    });
}
