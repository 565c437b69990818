//! Whether a job has come to its end, and how.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use super::View;
use super::indexes::Indexes;
use super::tally::Tally;
use crate::pods::{container_statuses, phase};

/// How a job ends. It is written down before its pods are ended, and the last word follows when they have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    /// Whether the job has done what it was made for.
    pub(super) is_success: bool,
    /// One word.
    pub(super) reason: String,
    /// One sentence.
    pub(super) message: String,
}

impl Verdict {
    /// The condition that tells of it first, and the one that is the last word.
    pub(super) fn conditions(&self) -> [&'static str; 2] {
        if self.is_success { ["SuccessCriteriaMet", "Complete"] } else { ["FailureTarget", "Failed"] }
    }
}

/// How the job ends, if it does. What was written down once stays.
pub(super) fn verdict(view: &View<'_>, tally: &Tally) -> Option<Verdict> {
    let written = [(true, "SuccessCriteriaMet"), (false, "FailureTarget")];
    let written = written.into_iter().find_map(|(is_success, kind)| {
        let held = view.condition(kind)?;
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        Some(Verdict { is_success, reason: text(&held.reason), message: text(&held.message) })
    });
    written.or_else(|| failure(view, tally)).or_else(|| success(view, tally))
}

fn failure(view: &View<'_>, tally: &Tally) -> Option<Verdict> {
    let failed = |reason: &str, message: String| {
        Some(Verdict { is_success: false, reason: reason.to_owned(), message })
    };
    if let Some(why) = &tally.fatal {
        return failed("PodFailurePolicy", why.clone());
    }
    let limit = view.spec.backoff_limit.unwrap_or(6);
    if tally.failed > limit || has_restarted_too_often(view, limit) {
        return failed("BackoffLimitExceeded", "Job has reached the specified backoff limit".to_owned());
    }
    if rest_of_deadline(view).is_some_and(|rest| !rest.is_positive()) {
        return failed("DeadlineExceeded", "Job was active longer than specified deadline".to_owned());
    }
    let lost = tally.failed_indexes.as_ref().map_or(0, Indexes::count);
    if view.spec.max_failed_indexes.is_some_and(|most| lost > most) {
        let message = "Job has exceeded the specified maximal number of failed indexes";
        return failed("MaxFailedIndexesExceeded", message.to_owned());
    }
    if lost > 0 && view.indexes().is_some_and(|all| lost.saturating_add(tally.succeeded) >= all) {
        return failed("FailedIndexes", "Job has failed indexes".to_owned());
    }
    None
}

fn success(view: &View<'_>, tally: &Tally) -> Option<Verdict> {
    let succeeded =
        |reason: &str, message: String| Verdict { is_success: true, reason: reason.to_owned(), message };
    if let Some(rule) = fitting_rule(view, tally) {
        return Some(succeeded("SuccessPolicy", format!("Matched rules at index {rule}")));
    }
    // Without a number of completions any success is enough, once all others have ended, too.
    let is_enough = tally.succeeded >= view.spec.completions.unwrap_or(1);
    let message = "Reached expected number of succeeded pods".to_owned();
    (is_enough && view.active().next().is_none()).then(|| succeeded("CompletionsReached", message))
}

/// The number of the first rule of the success policy that is met.
fn fitting_rule(view: &View<'_>, tally: &Tally) -> Option<usize> {
    let completions = view.indexes()?;
    let rules = &view.spec.success_policy.as_ref()?.rules;
    rules.iter().position(|rule| match &rule.succeeded_indexes {
        Some(indexes) => {
            let asked = Indexes::parse(indexes, completions);
            let met = asked.common(&tally.succeeded_indexes);
            let count = rule.succeeded_count.unwrap_or(i32::MAX).min(asked.count());
            met > 0 && met >= count
        }
        None => rule.succeeded_count.is_some_and(|count| tally.succeeded > 0 && tally.succeeded >= count),
    })
}

/// Containers that are started again in their pods count, too, where the template asks for that.
fn has_restarted_too_often(view: &View<'_>, limit: i32) -> bool {
    let template = view.spec.template.spec.as_ref();
    if template.and_then(|spec| spec.restart_policy.as_deref()) != Some("OnFailure") {
        return false;
    }
    let runs = |pod: &&&Pod| matches!(phase(pod), "Running" | "Pending");
    let restarts = view.pods.iter().filter(runs).flat_map(|pod| container_statuses(pod));
    let restarts: i32 = restarts.map(|container| container.restart_count).fold(0, i32::saturating_add);
    restarts >= limit.max(1)
}

/// How much longer the job may run, where there is a limit and it runs.
pub(super) fn rest_of_deadline(view: &View<'_>) -> Option<SignedDuration> {
    let seconds = view.spec.active_deadline_seconds.filter(|_| !view.is_suspended())?;
    let since = view.status.start_time.as_ref().map_or(view.now, |time| Timestamp::min(time.0, view.now));
    Some(SignedDuration::from_secs(seconds) - view.now.duration_since(since))
}
