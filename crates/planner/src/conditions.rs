//! What StatefulSets and DaemonSets say of themselves in conditions, made from what their plans do and wait for:
//! `kubectl wait` can watch them.
//!
//! Upstream has none on them. Theirs follow a Deployment's in name (`pkg/controller/deployment/util`), and `Stalled`
//! follows kstatus (`sigs.k8s.io/cli-utils`): Helm and Flux give up what has it, so that it is for what does not go by
//! itself, or has not for long.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::StatefulSetCondition;
use k8s_openapi::api::core::v1::Pod;

use crate::numbers::time;
use crate::objects::{is_terminating, name};
use crate::plan::{Action, EventType, ObjectRef, Plan, RejectedWrite, Waiting};
pub use crate::pods::is_stuck_reason;
use crate::pods::{has_failed_before, is_ready, stuck_reason};
use crate::stateful_set::reasons::{BEING_DELETED, ON_DELETE, PARTITION_HOLDS, PAUSED};

/// Every wanted replica is available.
pub const AVAILABLE: &str = "Available";
/// Something is still to be done, and goes on by itself, or may yet.
pub const PROGRESSING: &str = "Progressing";
/// Something is still to be done, and somebody has to help.
pub const STALLED: &str = "Stalled";

/// How long a set may wait for one thing before that counts as stalled (a Deployment's default
/// `progressDeadlineSeconds`).
pub const PROGRESS_DEADLINE: SignedDuration = SignedDuration::from_mins(10);

/// The reasons of conditions. `Progressing`, and after [`PROGRESS_DEADLINE`] `Stalled`, have besides the reasons for
/// which containers wait (`ImagePullBackOff`, `CrashLoopBackOff` and so on) and `Unschedulable`, word for word.
pub mod reasons {
    /// `Available`: all are.
    pub const ALL_REPLICAS_AVAILABLE: &str = "AllReplicasAvailable";
    /// `Available`: some are not.
    pub const REPLICAS_UNAVAILABLE: &str = "ReplicasUnavailable";
    /// `Progressing`: replicas are being made.
    pub const SCALING_UP: &str = "ScalingUp";
    /// `Progressing`: replicas are being removed.
    pub const SCALING_DOWN: &str = "ScalingDown";
    /// `Progressing`: pods of another revision are being replaced.
    pub const ROLLING_OUT: &str = "RollingOut";
    /// `Progressing`: all pods are there, and not all of them available.
    pub const WAITING_FOR_PODS: &str = "WaitingForPods";
    /// `Progressing`: claims grow to what their templates say.
    pub const GROWING_CLAIMS: &str = "GrowingClaims";
    /// `Progressing`: the API refuses a pod or a claim; the message is what it says.
    pub const FAILED_CREATE: &str = "FailedCreate";
    /// `Progressing`: nothing is left to do.
    pub const COMPLETE: &str = "Complete";
    /// `Progressing`: see the condition `Stalled`.
    pub const STALLED: &str = "Stalled";
    /// `Stalled`: nothing is in the way that would not go by itself.
    pub const NOT_STALLED: &str = "NotStalled";
    /// `Stalled`: one thing has been waited for longer than [`super::PROGRESS_DEADLINE`].
    pub const PROGRESS_DEADLINE_EXCEEDED: &str = "ProgressDeadlineExceeded";
}

/// What nothing but a change of the set itself ends.
const HOLD_REASONS: [&str; 4] = [PAUSED, PARTITION_HOLDS, ON_DELETE, BEING_DELETED];

/// Whether the set is kept so on purpose.
pub(crate) fn is_hold(waiting: &Waiting) -> bool {
    HOLD_REASONS.contains(&waiting.reason)
}

/// What a condition says.
pub(crate) struct ConditionState {
    is_true: bool,
    reason: String,
    message: String,
}

impl ConditionState {
    pub(crate) fn new(is_true: bool, reason: &str, message: impl Into<String>) -> Self {
        Self { is_true, reason: reason.to_owned(), message: message.into() }
    }

    /// `Progressing`, with the first thing that the plan waits for.
    pub(crate) fn in_progress(reason: &str, plan: &Plan) -> Self {
        let first = plan.waiting_on.iter().find(|waiting| !is_hold(waiting));
        Self::new(true, reason, first.map_or("", |waiting| &waiting.message))
    }

    /// `Progressing`, where nothing is left to do, or nothing is done on purpose.
    pub(crate) fn idle(plan: &Plan) -> Self {
        match plan.waiting_on.iter().find(|waiting| is_hold(waiting)) {
            Some(hold) => Self::new(false, hold.reason, hold.message.clone()),
            None => Self::new(false, reasons::COMPLETE, ""),
        }
    }

    /// `Available`: `suffix` goes on after the numbers.
    pub(crate) fn availability(desired: i64, available: i64, suffix: &str) -> Self {
        let (all, reason) = match available >= desired {
            true => (true, reasons::ALL_REPLICAS_AVAILABLE),
            false => (false, reasons::REPLICAS_UNAVAILABLE),
        };
        Self::new(all, reason, format!("{available} of {desired} {suffix}"))
    }
}

/// A set, as its conditions see it.
pub(crate) struct ConditionInputs<'a> {
    /// The conditions as they stand.
    pub(crate) current: &'a [StatefulSetCondition],
    /// Whether these speak of the spec as it is now.
    pub(crate) is_observed: bool,
    /// The wanted pods that are not Ready; none for a set that is being deleted.
    pub(crate) unready: Vec<&'a Pod>,
    /// Whether somebody has to help at once.
    pub(crate) needs_intervention: fn(&Waiting) -> bool,
    pub(crate) now: Timestamp,
}

impl ConditionInputs<'_> {
    /// The conditions as they are to be: those of others as they are, then its own. `progress`: how it goes where
    /// nothing is in the way. `rejection`: what the API had against the last plan.
    pub(crate) fn conditions(
        &self,
        available: ConditionState,
        progress: impl FnOnce() -> ConditionState,
        rejection: Option<&RejectedWrite>,
        plan: &Plan,
    ) -> Vec<StatefulSetCondition> {
        let problem = self.create_failure(rejection, plan).or_else(|| self.stuck_pod_state(plan));
        let stalled = self.stalled(plan, problem.as_ref());
        let progress = match (&stalled, problem) {
            (Some(stalled), _) => ConditionState::new(false, reasons::STALLED, stalled.message.clone()),
            (None, Some(problem)) => problem,
            (None, None) => progress(),
        };
        let managed = [
            (AVAILABLE, available),
            (PROGRESSING, progress),
            (STALLED, stalled.unwrap_or_else(|| ConditionState::new(false, reasons::NOT_STALLED, ""))),
        ];
        let mut conditions = self.current.to_vec();
        for (kind, state) in managed {
            let desired = condition(kind, state, self.now);
            match conditions.iter_mut().find(|existing| existing.type_ == kind) {
                Some(existing) if existing.status == desired.status => {
                    let since = existing.last_transition_time.take();
                    *existing = StatefulSetCondition { last_transition_time: since, ..desired };
                }
                Some(existing) => *existing = desired,
                None => conditions.push(desired),
            }
        }
        conditions
    }

    /// What keeps the set from its goal and does not go away by itself.
    fn stalled(&self, plan: &Plan, problem: Option<&ConditionState>) -> Option<ConditionState> {
        let stalled = self.overdue(plan)?;
        let cause = problem.filter(|_| stalled.reason == reasons::PROGRESS_DEADLINE_EXCEEDED);
        Some(
            cause.map_or(stalled, |problem| {
                ConditionState::new(true, &problem.reason, problem.message.clone())
            }),
        )
    }

    /// What the conditions that hold say of what is in the way.
    fn active_conditions(&self) -> impl Iterator<Item = &StatefulSetCondition> {
        [STALLED, PROGRESSING].into_iter().filter_map(|kind| true_condition(self.current, kind))
    }

    /// What the API refuses to make. That stands until a plan makes nothing: the next try may be refused as well.
    fn create_failure(&self, rejection: Option<&RejectedWrite>, plan: &Plan) -> Option<ConditionState> {
        if !plan.actions.iter().any(|action| matches!(action, Action::Create(_))) {
            return None;
        }
        if let Some(rejection) = rejection.filter(|rejection| rejection.verb == "create") {
            return Some(ConditionState::new(true, reasons::FAILED_CREATE, rejection.message.as_str()));
        }
        let reported = self
            .active_conditions()
            .find(|existing| existing.reason.as_deref() == Some(reasons::FAILED_CREATE))?;
        Some(ConditionState::new(
            true,
            reasons::FAILED_CREATE,
            reported.message.as_deref().unwrap_or_default(),
        ))
    }

    /// A pod that gets no further as it is. It may yet: an image is pushed, a program finds the server that it needs, a
    /// node gets room.
    fn stuck_pod_state(&self, plan: &Plan) -> Option<ConditionState> {
        let deleted = plan.actions.iter().filter_map(|action| match action {
            Action::Delete { target, .. } if target.kind == "Pod" => Some(target.name.as_str()),
            _ => None,
        });
        let deleted: BTreeSet<&str> = deleted.collect();
        let remaining_pods = || {
            let is_deleting =
                |pod: &Pod| is_terminating(&pod.metadata) || deleted.contains(name(&pod.metadata));
            self.unready.iter().copied().filter(move |pod| !is_ready(pod) && !is_deleting(pod))
        };
        let stuck_pod = remaining_pods().find_map(|pod| {
            let (reason, detail) = stuck_reason(pod, self.now)?;
            let detail = if detail.is_empty() { String::new() } else { format!(": {detail}") };
            let message = format!("{} is not Ready: {reason}{detail}", name(&pod.metadata));
            Some(ConditionState::new(true, reason, message))
        });
        stuck_pod.or_else(|| {
            // Between two crashes a container runs for a while. That is no reason to say that all is well.
            let mut reported = self
                .active_conditions()
                .filter_map(|existing| Some((existing.reason.as_deref()?, existing.message.as_deref()?)));
            let (reason, detail) = reported.find(|(reason, _)| is_stuck_reason(reason))?;
            let still_failing = self.is_observed && remaining_pods().any(has_failed_before);
            still_failing.then(|| ConditionState::new(true, reason, detail))
        })
    }

    /// What somebody has to help with, or anything that has been waited for too long.
    fn overdue(&self, plan: &Plan) -> Option<ConditionState> {
        plan.waiting_on.iter().filter(|waiting| !is_hold(waiting)).find_map(|waiting| {
            if (self.needs_intervention)(waiting) {
                return Some(ConditionState::new(true, waiting.reason, waiting.message.clone()));
            }
            let waited = self.now.duration_since(waiting.since?);
            let minutes = PROGRESS_DEADLINE.as_mins();
            let message = format!("{} (for more than {minutes} minutes)", waiting.message);
            (waited >= PROGRESS_DEADLINE)
                .then(|| ConditionState::new(true, reasons::PROGRESS_DEADLINE_EXCEEDED, message))
        })
    }
}

fn condition(kind: &str, state: ConditionState, now: Timestamp) -> StatefulSetCondition {
    StatefulSetCondition {
        type_: kind.to_owned(),
        status: if state.is_true { "True" } else { "False" }.to_owned(),
        reason: Some(state.reason),
        message: Some(state.message).filter(|message| !message.is_empty()),
        last_transition_time: Some(time(now)),
    }
}

/// The condition of this type, if it holds.
fn true_condition<'c>(
    conditions: &'c [StatefulSetCondition],
    kind: &str,
) -> Option<&'c StatefulSetCondition> {
    conditions.iter().find(|condition| condition.type_ == kind && condition.status == "True")
}

/// Tells people that a set has stalled, once: its conditions were as `before`, and are written as `after`.
pub(crate) fn record_stall_event(
    involved_object: &ObjectRef,
    before: &[StatefulSetCondition],
    after: &[StatefulSetCondition],
    plan: &mut Plan,
) {
    let newly_stalled = true_condition(after, STALLED).filter(|_| true_condition(before, STALLED).is_none());
    if let Some(stalled) = newly_stalled {
        let message = stalled.message.clone().unwrap_or_default();
        plan.record(involved_object, EventType::Warning, STALLED, message);
    }
}

/// Looks again when the next wait becomes too long.
pub(crate) fn requeue_for_deadline(now: Timestamp, plan: &mut Plan) {
    let since = plan.waiting_on.iter().filter(|waiting| !is_hold(waiting));
    let remaining_times = since.filter_map(|w| Some(PROGRESS_DEADLINE - now.duration_since(w.since?)));
    if let Some(remaining) = remaining_times.filter(SignedDuration::is_positive).min() {
        plan.requeue(remaining);
    }
}
