//! Helpers for reading a pod's status (`pkg/api/v1/pod/util.go`, `pkg/controller/statefulset/stateful_set_utils.go`).

use std::borrow::Cow;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodCondition, PodSpec, Volume};
use serde_json::json;

use crate::ephemeral_volumes;
use crate::identity::object_ref;
use crate::objects::{controller_of, uid};
use crate::plan::Action;

/// Container waiting reasons that need user intervention.
const STUCK_REASONS: &[&str] = &[
    "CrashLoopBackOff",
    "CreateContainerConfigError",
    "CreateContainerError",
    "ErrImageNeverPull",
    "ErrImagePull",
    "ImageInspectError",
    "ImagePullBackOff",
    "InvalidImageName",
    "RunContainerError",
];

/// Returns the phase, or an empty string if it is unset.
pub fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|s| s.phase.as_deref()).unwrap_or_default()
}

/// Returns a container's `fieldPath` for events (upstream: `GenerateContainerRef`).
pub fn field_path(pod: &Pod, container: &str) -> String {
    let spec = pod.spec.as_ref();
    let is_init = spec.is_some_and(|s| s.init_containers.iter().flatten().any(|c| c.name == container));
    let is_ephemeral =
        spec.is_some_and(|s| s.ephemeral_containers.iter().flatten().any(|c| c.name == container));
    let list = match (is_init, is_ephemeral) {
        (true, _) => "initContainers",
        (_, true) => "ephemeralContainers",
        _ => "containers",
    };
    format!("spec.{list}{{{container}}}")
}

/// Returns the container name in an event's `fieldPath`.
pub fn container_of(field_path: &str) -> Option<&str> {
    field_path.split_once('{').and_then(|(_, remaining)| remaining.strip_suffix('}'))
}

/// Returns whether the phase is Succeeded or Failed.
pub fn is_terminal(pod: &Pod) -> bool {
    matches!(phase(pod), "Failed" | "Succeeded")
}

/// Returns the spec. The API rejects pods without one.
pub fn spec(pod: &Pod) -> Option<&PodSpec> {
    pod.spec.as_ref()
}

/// Returns whether an init container is a sidecar (KEP-753). On regular containers, the same policy only controls
/// restarts.
pub fn is_sidecar(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}

/// The containers that run as long as the pod does.
pub fn long_running_containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    let spec = spec(pod);
    let init = spec.into_iter().flat_map(|spec| spec.init_containers.iter().flatten());
    spec.into_iter().flat_map(|spec| &spec.containers).chain(init.filter(|container| is_sidecar(container)))
}

/// The node that the pod is bound to.
pub fn node_name(pod: &Pod) -> Option<&str> {
    spec(pod)?.node_name.as_deref().filter(|node| !node.is_empty())
}

/// The pod's address, once it has one.
pub fn address(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.pod_ip.as_deref().filter(|ip| !ip.is_empty())
}

/// The condition of this type.
pub fn condition<'a>(pod: &'a Pod, kind: &str) -> Option<&'a PodCondition> {
    pod.status.as_ref()?.conditions.as_ref()?.iter().find(|c| c.type_ == kind)
}

/// The condition of a pod that is about to be terminated by a disruption (KEP-3329).
pub const DISRUPTION_TARGET: &str = "DisruptionTarget";

/// The condition of a pod whose resize the node has not admitted (KEP-1287).
pub const RESIZE_PENDING: &str = "PodResizePending";
/// The condition of a pod whose resize is being applied.
pub const RESIZE_IN_PROGRESS: &str = "PodResizeInProgress";

/// Returns a patch that adds or replaces a condition. It writes the whole list, so it has a resourceVersion
/// precondition.
pub fn status_with_condition(pod: &Pod, condition: PodCondition) -> Action {
    let current = pod.status.as_ref().and_then(|status| status.conditions.clone());
    let mut conditions = current.unwrap_or_default();
    match conditions.iter_mut().find(|existing| existing.type_ == condition.type_) {
        Some(existing) => *existing = condition,
        None => conditions.push(condition),
    }
    let meta = json!({"uid": uid(&pod.metadata), "resourceVersion": pod.metadata.resource_version});
    let patch = json!({"metadata": meta, "status": {"conditions": conditions}});
    Action::PatchStatus { target: object_ref(pod), patch }
}

/// Whether the pod has the condition Ready.
pub fn is_ready(pod: &Pod) -> bool {
    condition(pod, "Ready").is_some_and(|c| c.status == "True")
}

/// Whether the pod runs and is Ready.
pub fn is_running_and_ready(pod: &Pod) -> bool {
    phase(pod) == "Running" && is_ready(pod)
}

/// Returns the time at which the pod became Ready, if it is Ready.
pub fn ready_since(pod: &Pod) -> Option<Timestamp> {
    let ready = condition(pod, "Ready").filter(|c| c.status == "True")?;
    ready.last_transition_time.as_ref().map(|time| time.0)
}

/// Returns the time until the pod counts as available: `None` if it is not Ready, zero if it is available. A missing
/// transition time counts as now.
pub fn available_in(pod: &Pod, min_ready_seconds: i32, now: Timestamp) -> Option<SignedDuration> {
    is_running_and_ready(pod).then(|| time_until_available(ready_since(pod), min_ready_seconds, now))
}

pub(crate) fn time_until_available(
    ready_since: Option<Timestamp>,
    min_ready_seconds: i32,
    now: Timestamp,
) -> SignedDuration {
    let needed = SignedDuration::from_secs(min_ready_seconds.max(0).into());
    if needed.is_zero() {
        return needed;
    }
    let elapsed = ready_since.map_or(SignedDuration::ZERO, |since| now.duration_since(since));
    (needed - elapsed).max(SignedDuration::ZERO)
}

/// Whether the pod has been Ready for long enough.
pub fn is_available(pod: &Pod, min_ready_seconds: i32, now: Timestamp) -> bool {
    available_in(pod, min_ready_seconds, now).is_some_and(|remaining| remaining.is_zero())
}

/// The statuses of the init containers, then of the containers.
pub fn container_statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let status = pod.status.as_ref();
    let init = status.and_then(|s| s.init_container_statuses.as_deref()).unwrap_or_default();
    let main = status.and_then(|s| s.container_statuses.as_deref()).unwrap_or_default();
    init.iter().chain(main)
}

/// The time before an unschedulable pod counts as stuck. Its PVCs or a node may be about to appear.
pub const UNSCHEDULABLE_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(5);

/// The stuck reason of a pod that fits no node.
const UNSCHEDULABLE: &str = "Unschedulable";

/// Whether this is a reason for which pods are stuck.
pub fn is_stuck_reason(reason: &str) -> bool {
    reason == UNSCHEDULABLE || STUCK_REASONS.contains(&reason)
}

/// Returns the reason and message if the pod needs user intervention: an image pull error, a crash loop, a bad
/// reference, or no suitable node. A pod that is merely not Ready yet is not stuck.
pub fn stuck_reason(pod: &Pod, now: Timestamp) -> Option<(&str, &str)> {
    if unschedulable_grace_remaining(pod, now).is_some_and(|remaining| !remaining.is_positive()) {
        let message = condition(pod, "PodScheduled").and_then(|existing| existing.message.as_deref());
        return Some((UNSCHEDULABLE, message.unwrap_or_default()));
    }
    let waiting = container_statuses(pod).filter_map(|c| c.state.as_ref()?.waiting.as_ref());
    let mut stuck = waiting.filter_map(|waiting| {
        let reason = waiting.reason.as_deref().filter(|reason| STUCK_REASONS.contains(reason))?;
        Some((reason, waiting.message.as_deref().unwrap_or_default()))
    });
    stuck.next()
}

/// Returns the time until an unschedulable pod counts as stuck, or `None` if it is not unschedulable.
pub fn unschedulable_grace_remaining(pod: &Pod, now: Timestamp) -> Option<SignedDuration> {
    let existing = condition(pod, "PodScheduled")?;
    let is_unschedulable = existing.status == "False" && existing.reason.as_deref() == Some(UNSCHEDULABLE);
    let since = existing.last_transition_time.as_ref().map_or(now, |time| time.0);
    is_unschedulable.then(|| UNSCHEDULABLE_GRACE_PERIOD - now.duration_since(since))
}

/// Returns whether any container has restarted and is not ready.
pub fn has_failed_before(pod: &Pod) -> bool {
    container_statuses(pod).any(|container| container.restart_count > 0 && !container.ready)
}

/// Returns the time at which the pod stopped being Ready, or else its creation time.
pub fn unready_since(pod: &Pod) -> Option<Timestamp> {
    let unready = condition(pod, "Ready").filter(|existing| existing.status != "True");
    let since = unready.and_then(|existing| existing.last_transition_time.as_ref());
    since.or(pod.metadata.creation_timestamp.as_ref()).map(|time| time.0)
}

/// Describes how many of a healthy workload's desired pods are available.
pub fn availability_summary(desired: i64, available: i64) -> String {
    match desired {
        0 => "spec.replicas is 0".to_owned(),
        1 if available == 1 => "its pod is available".to_owned(),
        _ => format!("{available} of {desired} pods are available"),
    }
}

/// Returns the images of the containers and of the image volumes.
pub fn images(spec: &PodSpec) -> impl Iterator<Item = &str> {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let volumes =
        spec.volumes.iter().flatten().filter_map(|volume| volume.image.as_ref()?.reference.as_deref());
    containers.filter_map(|container| container.image.as_deref()).chain(volumes)
}

/// Returns the pod's PVC and generic ephemeral volumes, each with its PVC name.
pub fn claimed_volumes(pod: &Pod) -> impl Iterator<Item = (&Volume, Cow<'_, str>)> {
    let volumes = spec(pod).into_iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(move |volume| {
        let named = volume.persistent_volume_claim.as_ref().map(|claim| Cow::from(&claim.claim_name));
        let generated =
            || volume.ephemeral.is_some().then(|| ephemeral_volumes::claim_name(pod, volume).into());
        named.or_else(generated).map(|claim| (volume, claim))
    })
}

/// Returns whether a DaemonSet controls the pod.
pub fn is_daemon(pod: &Pod) -> bool {
    controller_of(&pod.metadata).is_some_and(|owner| owner.kind == "DaemonSet")
}

/// Returns the names of the pod's PVCs, in volume order.
pub fn claim_names(pod: &Pod) -> impl Iterator<Item = Cow<'_, str>> {
    claimed_volumes(pod).map(|(_, claim)| claim)
}

/// Returns whether a container can write to the PVC behind one of the pod's volumes.
pub fn is_written(spec: &PodSpec, volume: &Volume) -> bool {
    let containers = || spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mut mounts = containers().flat_map(|container| container.volume_mounts.iter().flatten());
    let mut devices = containers().flat_map(|container| container.volume_devices.iter().flatten());
    let has_writer = mounts.any(|mount| mount.name == volume.name && mount.read_only != Some(true))
        || devices.any(|device| device.name == volume.name);
    has_writer && volume.persistent_volume_claim.as_ref().is_none_or(|source| source.read_only != Some(true))
}

/// Returns whether the pod can write to a PVC.
pub fn writes_to(pod: &Pod, claim: &str) -> bool {
    let Some(spec) = spec(pod) else { return false };
    claimed_volumes(pod).any(|(volume, mounted)| mounted == claim && is_written(spec, volume))
}

/// The condition of a pod whose containers started with other data. Its message lists the objects, such as
/// `configmap/a, secret/b`.
pub const CONFIG_CHANGED: &str = "stead.dev/ConfigChanged";
