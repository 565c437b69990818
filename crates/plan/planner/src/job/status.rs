//! Job status, which counts every finished pod exactly once (`trackJobStatusAndRemoveFinalizers`).
//!
//! First the pod's UID is recorded, then its finalizer is removed, and once that is observed the UID is replaced by a
//! counter increment. An Indexed Job records successes by index immediately.

use k8s_openapi::api::batch::v1::{Job, JobCondition, JobStatus, UncountedTerminatedPods};
use k8s_openapi::api::core::v1::Pod;
use plan_core::cause::JobWait;
use plan_core::identity::object_ref;
use plan_core::numbers::{self, time, unless_zero};
use plan_core::objects::{remove_finalizer, uid};
use plan_core::pods::phase;
use plan_core::world::to_value;
use plan_core::{Action, EventType, Plan, SuggestedFix, World};

use super::counts::{PodCounts, uncounted};
use super::failure_policy::{FailureAction, failure_action};
use super::outcome::{JobOutcome, deadline_remaining};
use super::{JobView, TRACKING_FINALIZER, backoff, is_tracked, last_failure, pods, reasons};

/// The maximum number of UIDs in `uncountedTerminatedPods` (`MaxUncountedPods`).
const MAX_UNCOUNTED_PODS: usize = 500;

/// An event for a status change: type, reason and message.
type PendingEvent = (EventType, String, String);

/// Writes the status if it has changed, then removes the finalizers of the pods that it records.
pub(super) fn do_plan_status(
    view: &JobView<'_>,
    counts: &PodCounts,
    outcome: Option<&JobOutcome>,
    plan: &mut Plan,
) {
    let mut status = view.status.clone();
    let mut events = Vec::new();
    count_pods(view, &mut status);
    let mut to_release = track_finished_pods(view, counts, outcome, &mut status);
    if outcome.is_none() {
        pods::keep_until_replaced(view, counts, &mut to_release, plan);
    }
    let recorded = last_failure::take_pod(view, outcome, &mut to_release);
    match outcome {
        Some(outcome) => set_outcome_conditions(view, outcome, &mut status, &mut events),
        None if !view.is_deleting => sync_suspended(view, &mut status, &mut events),
        None => {}
    }
    if status.start_time.is_none() && (!view.is_suspended() || outcome.is_some()) {
        status.start_time = Some(time(view.now));
    }
    let writes_status = status != view.status;
    if writes_status {
        let job = Job { status: Some(status), ..view.job.clone() };
        plan.actions.push(Action::ReplaceStatus(to_value(&job)));
        let involved_object = object_ref(view.job);
        events
            .into_iter()
            .for_each(|(kind, reason, message)| plan.record(&involved_object, kind, &reason, message));
    }
    plan.actions.extend(to_release.into_iter().map(|pod| remove_finalizer(pod, TRACKING_FINALIZER)));
    // A status write changes the Job's resourceVersion, so the record then waits for the next plan.
    if let Some(pod) = recorded.filter(|_| !writes_status) {
        last_failure::do_plan_record(view, pod, plan);
    }
    if let Some(remaining) =
        deadline_remaining(view).filter(|remaining| remaining.is_positive() && outcome.is_none())
    {
        plan.requeue(remaining);
    }
}

fn count_pods(view: &JobView<'_>, status: &mut JobStatus) {
    status.active = unless_zero(numbers::count(view.active().count()));
    status.ready = Some(pods::ready_count(view));
    status.terminating = Some(numbers::count(view.terminating().count()));
}

/// Moves UIDs whose finalizers are removed into the counters, and records newly finished pods. Returns the pods whose
/// finalizers can be removed.
fn track_finished_pods<'w>(
    view: &JobView<'w>,
    counts: &PodCounts,
    outcome: Option<&JobOutcome>,
    status: &mut JobStatus,
) -> Vec<&'w Pod> {
    let pending = status.uncounted_terminated_pods.take().unwrap_or_default();
    let tracked_uids: Vec<&str> =
        view.pods.iter().filter(|pod| is_tracked(pod)).map(|pod| uid(&pod.metadata)).collect();
    let count = |pending: Option<Vec<String>>, number: &mut Option<i32>| {
        let (still_tracked, released): (Vec<String>, Vec<String>) =
            pending.unwrap_or_default().into_iter().partition(|uid| tracked_uids.contains(&uid.as_str()));
        *number = unless_zero(number.unwrap_or(0).saturating_add(numbers::count(released.len())));
        still_tracked
    };
    let mut succeeded = count(pending.succeeded, &mut status.succeeded);
    let mut failed = count(pending.failed, &mut status.failed);
    let recorded_uids = uncounted(view);
    let mut to_release = Vec::new();
    for pod in view.pods.iter().copied().filter(|pod| can_remove_finalizer(view, counts, outcome, pod)) {
        if to_release.len() + succeeded.len() + failed.len() >= MAX_UNCOUNTED_PODS {
            break;
        }
        to_release.push(pod);
        let is_countable = view.index_count().is_none() || view.index(pod).is_some();
        if recorded_uids.contains(uid(&pod.metadata)) || !is_countable {
            continue;
        }
        let fails_with_the_job = outcome.is_some_and(|outcome| !outcome.is_success);
        if phase(pod) == "Succeeded" {
            // An Indexed Job records the success by index instead.
            succeeded.extend(view.index_count().is_none().then(|| uid(&pod.metadata).to_owned()));
        } else if (view.has_failed(pod) || fails_with_the_job)
            && failure_action(view, pod) != FailureAction::Ignore
        {
            failed.push(uid(&pod.metadata).to_owned());
        }
    }
    if view.index_count().is_some() {
        status.succeeded = unless_zero(counts.succeeded);
        status.completed_indexes = Some(counts.succeeded_indexes.to_string()).filter(|text| !text.is_empty());
        status.failed_indexes = counts.failed_indexes.as_ref().map(ToString::to_string);
    }
    let list = |uids: Vec<String>| Some(uids).filter(|uids| !uids.is_empty());
    status.uncounted_terminated_pods =
        Some(UncountedTerminatedPods { failed: list(failed), succeeded: list(succeeded) });
    to_release
}

/// Returns whether the pod's tracking finalizer can be removed (`canRemoveFinalizer`).
fn can_remove_finalizer(
    view: &JobView<'_>,
    counts: &PodCounts,
    outcome: Option<&JobOutcome>,
    pod: &Pod,
) -> bool {
    if !is_tracked(pod) {
        return false;
    }
    if view.is_deleting || phase(pod) == "Succeeded" {
        return true;
    }
    if outcome.is_some() {
        // Active pods are deleted first.
        return !super::is_active(pod);
    }
    if !view.has_failed(pod) {
        return false;
    }
    // Keep an index's last failed pod, because its replacement continues the failure count.
    let is_needed = |index: i32| {
        let is_finished = counts.succeeded_indexes.contains(index)
            || counts.failed_indexes.as_ref().is_some_and(|failed| failed.contains(index));
        let is_replaced = view.active().any(|other| view.index(other) == Some(index));
        let last = backoff::last_failed(view, index);
        !is_finished && !is_replaced && last.is_some_and(|last| uid(&last.metadata) == uid(&pod.metadata))
    };
    view.limit_per_index().is_none() || !view.index(pod).is_some_and(is_needed)
}

/// Sets the interim outcome condition, and the terminal one once all pods have finished and are counted.
fn set_outcome_conditions(
    view: &JobView<'_>,
    outcome: &JobOutcome,
    status: &mut JobStatus,
    events: &mut Vec<PendingEvent>,
) {
    let [interim, terminal] = outcome.conditions();
    set_condition(view, status, interim, "True", &outcome.reason, &outcome.message);
    let pending = status.uncounted_terminated_pods.as_ref();
    let is_counted = pending.is_none_or(|pending| pending.failed.is_none() && pending.succeeded.is_none());
    let is_finished = view.pods.iter().all(|pod| !is_tracked(pod) && plan_core::pods::is_terminal(pod));
    if !is_counted || !is_finished {
        return;
    }
    set_condition(view, status, terminal, "True", &outcome.reason, &outcome.message);
    if outcome.is_success {
        status.completion_time = Some(time(view.now));
        events.push((EventType::Normal, "Completed".to_owned(), "Job completed".to_owned()));
    } else {
        events.push((EventType::Warning, outcome.reason.clone(), outcome.message.clone()));
    }
}

/// Updates the `Suspended` condition. Resuming resets the start time.
fn sync_suspended(view: &JobView<'_>, status: &mut JobStatus, events: &mut Vec<PendingEvent>) {
    let mut record = |reason: &str, message: &str| {
        events.push((EventType::Normal, reason.to_owned(), message.to_owned()));
    };
    let was_suspended = view.condition("Suspended").is_some();
    match (was_suspended, view.is_suspended()) {
        (false, true) => {
            set_condition(view, status, "Suspended", "True", "JobSuspended", "Job suspended");
            record("Suspended", "Job suspended");
        }
        (true, false) => {
            set_condition(view, status, "Suspended", "False", "JobResumed", "Job resumed");
            status.start_time = Some(time(view.now));
            record("Resumed", "Job resumed");
        }
        _ => {}
    }
}

/// Replaces the condition of this type, unless its status is unchanged.
fn set_condition(
    view: &JobView<'_>,
    status: &mut JobStatus,
    kind: &str,
    value: &str,
    reason: &str,
    message: &str,
) {
    let text = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let condition = JobCondition {
        last_probe_time: Some(time(view.now)),
        last_transition_time: Some(time(view.now)),
        message: text(message),
        reason: text(reason),
        status: value.to_owned(),
        type_: kind.to_owned(),
    };
    let conditions = status.conditions.get_or_insert_default();
    match conditions.iter_mut().find(|existing| existing.type_ == kind) {
        Some(existing) if existing.status == value => {}
        Some(existing) => *existing = condition,
        None => conditions.push(condition),
    }
}

/// Reports what the Job is waiting for.
pub(super) fn report_waits(view: &JobView<'_>, plan: &mut Plan) {
    let job = view.job;
    if view.is_suspended() {
        plan.wait(job, job, reasons::SUSPENDED, JobWait::Suspended);
        plan.suggest_fix(SuggestedFix::Unsuspend);
    }
    let active: Vec<&Pod> = view.active().collect();
    if let Some(first) = active.first() {
        let cause = JobWait::PodsRunning { count: active.len() };
        plan.wait_since(None, job, *first, reasons::PODS_RUNNING, cause);
    } else if let Some(first) = view.terminating().next() {
        plan.wait(job, first, reasons::PODS_TERMINATING, JobWait::PodTerminating);
    }
}

/// Reports why a Job failed, pointing to its last failed pod.
pub(super) fn explain_failure(world: &World, job: &Job, plan: &mut Plan) {
    let Some(failed) = plan_core::jobs::condition(job, "Failed") else { return };
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let cause = JobWait::Failed { reason: text(&failed.reason), message: text(&failed.message) };
    let owned = world.pods.controlled_by(&job.metadata).map(|(pod, _)| pod);
    let failed_pods = owned.filter(|pod| phase(pod) == "Failed");
    match failed_pods.max_by_key(|pod| backoff::finished_at(pod)) {
        Some(pod) => plan.wait_since(None, job, &**pod, reasons::FAILED, cause),
        None => plan.wait_since(None, job, job, reasons::FAILED, cause),
    }
    plan.suggest_fix(SuggestedFix::RecreateJob);
}
