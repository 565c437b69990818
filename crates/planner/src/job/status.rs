//! A job's status: every pod that has ended is counted once (`trackJobStatusAndRemoveFinalizers`).
//!
//! In three steps: its uid is written down, its finalizer is taken off, and when that is seen it becomes a number. An
//! indexed job counts successes by their indexes, which are written down at once.

use k8s_openapi::api::batch::v1::{Job, JobCondition, JobStatus, UncountedTerminatedPods};
use k8s_openapi::api::core::v1::Pod;

use super::failure_policy::{Meaning, meaning};
use super::tally::{Tally, uncounted};
use super::verdict::{Verdict, rest_of_deadline};
use super::{TRACKING, View, backoff, is_tracked, last_failure, pods, reasons};
use crate::explain::{Fix, Remedy};
use crate::numbers::{self, time, unless_zero};
use crate::objects::{name, remove_finalizer, uid};
use crate::plan::{Action, EventType, Plan};
use crate::pods::phase;
use crate::world::{World, object_ref, to_value};

/// How many pods are written down by their uids at a time (`MaxUncountedPods`).
const MOST_UNCOUNTED: usize = 500;

/// What somebody is told of a change of the status.
type News = (EventType, String, String);

/// Writes the status when it says something else than before, and then takes the finalizers off what it tells of.
pub(super) fn do_plan_status(view: &View<'_>, tally: &Tally, verdict: Option<&Verdict>, plan: &mut Plan) {
    let mut status = view.status.clone();
    let mut news = Vec::new();
    count_pods(view, &mut status);
    let mut let_go = note_ends(view, tally, verdict, &mut status);
    let recorded = last_failure::take_pod(view, verdict, &mut let_go);
    match verdict {
        Some(verdict) => conclude(view, verdict, &mut status, &mut news),
        None if !view.is_going => note_suspension(view, &mut status, &mut news),
        None => {}
    }
    if status.start_time.is_none() && (!view.is_suspended() || verdict.is_some()) {
        status.start_time = Some(time(view.now));
    }
    let writes_status = status != view.status;
    if writes_status {
        let job = Job { status: Some(status), ..view.job.clone() };
        plan.actions.push(Action::ReplaceStatus(to_value(&job)));
        let about = object_ref(view.job);
        news.into_iter().for_each(|(kind, reason, message)| plan.record(&about, kind, &reason, message));
    }
    plan.actions.extend(let_go.into_iter().map(|pod| remove_finalizer(pod, TRACKING)));
    // A status write changes the Job's resourceVersion, so the record then waits for the next plan.
    if let Some(pod) = recorded.filter(|_| !writes_status) {
        last_failure::do_plan_record(view, pod, plan);
    }
    if let Some(rest) = rest_of_deadline(view).filter(|rest| rest.is_positive() && verdict.is_none()) {
        plan.requeue(rest);
    }
}

fn count_pods(view: &View<'_>, status: &mut JobStatus) {
    status.active = unless_zero(numbers::count(view.active().count()));
    status.ready = Some(pods::ready(view));
    status.terminating = Some(numbers::count(view.terminating().count()));
}

/// Makes numbers of the uids whose pods are let go, and writes down who has ended since; answers whose finalizers can
/// go now.
fn note_ends<'w>(
    view: &View<'w>,
    tally: &Tally,
    verdict: Option<&Verdict>,
    status: &mut JobStatus,
) -> Vec<&'w Pod> {
    let told = status.uncounted_terminated_pods.take().unwrap_or_default();
    let held: Vec<&str> =
        view.pods.iter().filter(|pod| is_tracked(pod)).map(|pod| uid(&pod.metadata)).collect();
    let count = |told: Option<Vec<String>>, number: &mut Option<i32>| {
        let (still, gone): (Vec<String>, Vec<String>) =
            told.unwrap_or_default().into_iter().partition(|uid| held.contains(&uid.as_str()));
        *number = unless_zero(number.unwrap_or(0).saturating_add(numbers::count(gone.len())));
        still
    };
    let mut succeeded = count(told.succeeded, &mut status.succeeded);
    let mut failed = count(told.failed, &mut status.failed);
    let known = uncounted(view);
    let mut let_go = Vec::new();
    for pod in view.pods.iter().copied().filter(|pod| can_go(view, tally, verdict, pod)) {
        if let_go.len() + succeeded.len() + failed.len() >= MOST_UNCOUNTED {
            break;
        }
        let_go.push(pod);
        let is_one = view.indexes().is_none() || view.index(pod).is_some();
        if known.contains(uid(&pod.metadata)) || !is_one {
            continue;
        }
        let fails_with_the_job = verdict.is_some_and(|verdict| !verdict.is_success);
        if phase(pod) == "Succeeded" {
            // Of an indexed job the index says it.
            succeeded.extend(view.indexes().is_none().then(|| uid(&pod.metadata).to_owned()));
        } else if (view.has_failed(pod) || fails_with_the_job) && meaning(view, pod) != Meaning::Ignored {
            failed.push(uid(&pod.metadata).to_owned());
        }
    }
    if view.indexes().is_some() {
        status.succeeded = unless_zero(tally.succeeded);
        status.completed_indexes = Some(tally.succeeded_indexes.to_string()).filter(|text| !text.is_empty());
        status.failed_indexes = tally.failed_indexes.as_ref().map(ToString::to_string);
    }
    let list = |uids: Vec<String>| Some(uids).filter(|uids| !uids.is_empty());
    status.uncounted_terminated_pods =
        Some(UncountedTerminatedPods { failed: list(failed), succeeded: list(succeeded) });
    let_go
}

/// Whether a pod need not wait for the job any more (`canRemoveFinalizer`).
fn can_go(view: &View<'_>, tally: &Tally, verdict: Option<&Verdict>, pod: &Pod) -> bool {
    if !is_tracked(pod) {
        return false;
    }
    if view.is_going || phase(pod) == "Succeeded" {
        return true;
    }
    if verdict.is_some() {
        // Those that still run are ended first.
        return !super::is_active(pod);
    }
    if !view.has_failed(pod) {
        return false;
    }
    // The successor of the last one goes on counting where it ended.
    let is_needed = |index: i32| {
        let is_over = tally.succeeded_indexes.has(index)
            || tally.failed_indexes.as_ref().is_some_and(|failed| failed.has(index));
        let is_replaced = view.active().any(|other| view.index(other) == Some(index));
        let last = backoff::last_failed(view, index);
        !is_over && !is_replaced && last.is_some_and(|last| uid(&last.metadata) == uid(&pod.metadata))
    };
    view.limit_per_index().is_none() || !view.index(pod).is_some_and(is_needed)
}

/// Tells how the job ends; for good once all its pods have ended and are counted.
fn conclude(view: &View<'_>, verdict: &Verdict, status: &mut JobStatus, news: &mut Vec<News>) {
    let [first, last] = verdict.conditions();
    set(view, status, first, "True", &verdict.reason, &verdict.message);
    let told = status.uncounted_terminated_pods.as_ref();
    let is_counted = told.is_none_or(|told| told.failed.is_none() && told.succeeded.is_none());
    let is_over = view.pods.iter().all(|pod| !is_tracked(pod) && crate::pods::is_terminal(pod));
    if !is_counted || !is_over {
        return;
    }
    set(view, status, last, "True", &verdict.reason, &verdict.message);
    if verdict.is_success {
        status.completion_time = Some(time(view.now));
        news.push((EventType::Normal, "Completed".to_owned(), "Job completed".to_owned()));
    } else {
        news.push((EventType::Warning, verdict.reason.clone(), verdict.message.clone()));
    }
}

/// The clock of a job stands still while it is suspended.
fn note_suspension(view: &View<'_>, status: &mut JobStatus, news: &mut Vec<News>) {
    let mut tell = |reason: &str, message: &str| {
        news.push((EventType::Normal, reason.to_owned(), message.to_owned()));
    };
    let was_suspended = view.condition("Suspended").is_some();
    match (was_suspended, view.is_suspended()) {
        (false, true) => {
            set(view, status, "Suspended", "True", "JobSuspended", "Job suspended");
            tell("Suspended", "Job suspended");
        }
        (true, false) => {
            set(view, status, "Suspended", "False", "JobResumed", "Job resumed");
            status.start_time = Some(time(view.now));
            tell("Resumed", "Job resumed");
        }
        _ => {}
    }
}

/// Puts a condition in the place of the one of its type, unless that says the same.
fn set(view: &View<'_>, status: &mut JobStatus, kind: &str, holds: &str, reason: &str, message: &str) {
    let text = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let condition = JobCondition {
        last_probe_time: Some(time(view.now)),
        last_transition_time: Some(time(view.now)),
        message: text(message),
        reason: text(reason),
        status: holds.to_owned(),
        type_: kind.to_owned(),
    };
    let conditions = status.conditions.get_or_insert_default();
    match conditions.iter_mut().find(|held| held.type_ == kind) {
        Some(held) if held.status == holds => {}
        Some(held) => *held = condition,
        None => conditions.push(condition),
    }
}

/// Says what the job waits for.
pub(super) fn wait(view: &View<'_>, plan: &mut Plan) {
    let job = view.job;
    if view.is_suspended() {
        plan.wait(job, job, reasons::SUSPENDED, "it is suspended (spec.suspend) and runs no pods".to_owned());
        let (flag, name) =
            (crate::explain::flag(crate::objects::namespace(&job.metadata)), name(&job.metadata));
        plan.advise(Fix::run(
            Remedy::Unsuspend,
            "let it run",
            format!(r#"stead patch job {name}{flag} -p '{{"spec":{{"suspend":false}}}}'"#),
        ));
    }
    let active: Vec<&Pod> = view.active().collect();
    if let Some(first) = active.first() {
        let pod = name(&first.metadata);
        let message = match active.len() {
            1 => format!("{pod} has not ended yet"),
            count => format!("{count} pods have not ended yet, {pod} among them"),
        };
        plan.wait_since(None, job, *first, reasons::PODS_RUNNING, message);
    } else if let Some(first) = view.terminating().next() {
        let message = format!("{} is being deleted and has not ended yet", name(&first.metadata));
        plan.wait(job, first, reasons::PODS_TERMINATING, message);
    }
}

/// Why a job has failed for good, with the pod that failed last.
pub(super) fn explain_failure(world: &World, job: &Job, plan: &mut Plan) {
    let Some(failed) = super::condition(job, "Failed") else { return };
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let message = format!("it has failed for good: {} ({})", text(&failed.message), text(&failed.reason));
    let own = world.pods.controlled_by(&job.metadata).map(|(pod, _)| pod);
    let ended = own.filter(|pod| phase(pod) == "Failed");
    match ended.max_by_key(|pod| backoff::ended_at(pod)) {
        Some(pod) => plan.wait_since(None, job, &**pod, reasons::FAILED, message),
        None => plan.wait_since(None, job, job, reasons::FAILED, message),
    }
    plan.advise(
        "mend the cause, delete the job and make it anew: a job that has ended runs no more".to_owned(),
    );
}
