//! The end of a pod: its containers stop, then its sandbox, its volumes, and only then its name is free.

use jiff::{SignedDuration, Timestamp};

use k8s_openapi::api::core::v1::{Container, Pod};

use super::snapshot::{Record, Sandbox, Snapshot, Volumes};
use super::{PodAction, PodPlan};
use crate::node_pressure::reasons;
use crate::pods::is_sidecar;

/// No container is killed without having been asked to end before, in seconds.
const MIN_GRACE_PERIOD: i64 = 1;

/// A pod that is being deleted, or is gone from the API: stop everything, give everything back, and only
/// then let the name go. Nothing of it runs when [`PodAction::Finish`] is reached.
pub(super) fn plan_removal(snapshot: &Snapshot<'_>, now: Timestamp, plan: &mut PodPlan) {
    if !plan_kills(snapshot, remaining_grace_period(snapshot.pod, snapshot.removed, now), plan) {
        return;
    }
    match snapshot.sandbox {
        Sandbox::Absent => {}
        Sandbox::Starting { .. } => return,
        Sandbox::Alive { .. } | Sandbox::Dead => {
            plan.actions.extend([PodAction::StopSandbox, PodAction::RemoveSandbox]);
        }
    }
    match snapshot.volumes {
        Volumes::Preparing => return,
        Volumes::Absent => {}
        Volumes::Waiting { .. } | Volumes::Ready => plan.actions.push(PodAction::TeardownVolumes),
    }
    plan.actions.push(PodAction::Finish);
}

/// A pod that has Succeeded or Failed: nothing runs on, its sandbox and volumes are given back. Its logs stay until it
/// is deleted, or until the node needs their room; its exit codes stay in its status.
pub(super) fn plan_terminal_cleanup(snapshot: &Snapshot<'_>, plan: &mut PodPlan) {
    if !plan_stop(snapshot, plan) {
        return;
    }
    if matches!(snapshot.sandbox, Sandbox::Alive { .. } | Sandbox::Dead) {
        plan.actions.push(PodAction::StopSandbox);
    }
    // The status that is written before this plan is carried out is the final one.
    if snapshot.sandbox == Sandbox::Dead {
        plan.actions.push(PodAction::RemoveSandbox);
    }
    if matches!(snapshot.volumes, Volumes::Waiting { .. } | Volumes::Ready) {
        plan.actions.push(PodAction::TeardownVolumes);
    }
}

/// Stops what runs of a pod that is not to run any more; answers whether nothing does.
pub(super) fn plan_stop(snapshot: &Snapshot<'_>, plan: &mut PodPlan) -> bool {
    let spec_grace = snapshot.spec().termination_grace_period_seconds.unwrap_or(30);
    // Others need at once what an evicted pod has (`immediateEvictionGracePeriodSeconds`).
    let is_evicted = plan.status.reason.as_deref() == Some(reasons::EVICTED);
    plan_kills(snapshot, if is_evicted { spec_grace.min(MIN_GRACE_PERIOD) } else { spec_grace }, plan)
}

/// Asks for every living container to be stopped; answers whether none is left.
fn plan_kills(snapshot: &Snapshot<'_>, grace: i64, plan: &mut PodPlan) -> bool {
    let alive: Vec<_> = snapshot.records.iter().filter(|r| r.is_alive()).collect();
    for record in alive.iter().filter(|record| !snapshot.is_killing(record)) {
        let message = format!("Stopping container {}", record.id.name);
        let after = predecessors(snapshot, record, &alive);
        plan.actions.push(PodAction::KillContainer { id: record.id.clone(), grace, message, after });
    }
    if !alive.is_empty() {
        let names: Vec<&str> = alive.iter().map(|r| r.id.name.as_str()).collect();
        let message = format!("stopping {} (at most {grace} s)", names.join(", "));
        plan.wait(snapshot, "ContainersTerminating", message);
    }
    alive.is_empty()
}

/// Who has ended when a container is told to: nobody, unless it is a sidecar. Those end after the containers, and the
/// last one first (KEP-753).
fn predecessors(snapshot: &Snapshot<'_>, record: &Record, alive: &[&Record]) -> Vec<String> {
    let sidecar_index = |record: &Record| {
        let sidecar = |c: &Container| c.name == record.id.name && is_sidecar(c);
        snapshot.init_containers().iter().position(sidecar)
    };
    let Some(own_index) = sidecar_index(record) else { return Vec::new() };
    let first = alive
        .iter()
        .filter(|other| sidecar_index(other).is_none_or(|sidecar_index| sidecar_index > own_index));
    first.map(|other| other.id.name.clone()).collect()
}

/// What is left of a pod's grace period, in seconds: the deletion timestamp is when it ends. A pod that is
/// gone from the API (`removed`) was deleted with no grace, and still gets the least there is: one second
/// (`calculateEffectiveGracePeriod` of `pkg/kubelet/pod_workers.go`). A pod that [wants no notice] gets none.
///
/// [wants no notice]: wants_no_notice
pub fn remaining_grace_period(pod: &Pod, removed: bool, now: Timestamp) -> i64 {
    if has_zero_grace_period(pod) {
        return 0;
    }
    let meta = &pod.metadata;
    let Some(deadline) = meta.deletion_timestamp.as_ref().filter(|_| !removed) else {
        return MIN_GRACE_PERIOD;
    };
    let requested = meta.deletion_grace_period_seconds.unwrap_or(30);
    // The timestamp has whole seconds: round up, so that a period is never cut short.
    let remaining = deadline.0.duration_since(now) + SignedDuration::from_millis(999);
    remaining.as_secs().min(requested).max(MIN_GRACE_PERIOD)
}

/// A pod whose own grace period is 0: "stop immediately via the kill signal (no opportunity to shut down)", as
/// the API says of `terminationGracePeriodSeconds`. Upstream's kubelet waits a second or two all the same, and
/// may: there the successor does not wait for its predecessor's end.
pub fn has_zero_grace_period(pod: &Pod) -> bool {
    pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds) == Some(0)
}
