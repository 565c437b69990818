//! Status conditions of StatefulSets and DaemonSets, derived from the actions and waits in their plans, for use with
//! `kubectl wait`.
//!
//! Upstream sets no conditions on these kinds. The names follow a Deployment's (`pkg/controller/deployment/util`), and
//! `Stalled` follows kstatus (`sigs.k8s.io/cli-utils`). Helm and Flux give up on a stalled object, so `Stalled` is
//! reserved for problems that cannot resolve on their own or have lasted a long time.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::StatefulSetCondition;
use k8s_openapi::api::core::v1::Pod;
use plan_core::numbers::time;
use plan_core::objects::{is_terminating, name};
use plan_core::pods::{has_failed_before, is_ready, is_stuck_reason, stuck_reason};
use plan_core::update_hold::{self, HELD};
use plan_core::{Action, EventType, ObjectRef, Plan, RejectedWrite, Waiting};

use crate::stateful_set::reasons::{BEING_DELETED, ON_DELETE, PARTITION_HOLDS, PAUSED};

/// All desired replicas are available.
pub const AVAILABLE: &str = "Available";
/// Work remains, and it is proceeding or may still proceed without intervention.
pub const PROGRESSING: &str = "Progressing";
/// Progressing: see the condition `Stalled`, which has the same message.
pub const STALLED: &str = "Stalled";

/// The longest a single wait may last before the workload counts as stalled (a Deployment's default
/// `progressDeadlineSeconds`).
pub const PROGRESS_DEADLINE: SignedDuration = SignedDuration::from_mins(10);

/// Condition reasons. `Progressing`, and `Stalled` after [`PROGRESS_DEADLINE`], may also carry a container's waiting
/// reason (`ImagePullBackOff`, `CrashLoopBackOff` and so on) or `Unschedulable`.
pub mod reasons {
    /// `Available`: all replicas are available.
    pub const ALL_REPLICAS_AVAILABLE: &str = "AllReplicasAvailable";
    /// `Available`: some replicas are unavailable.
    pub const REPLICAS_UNAVAILABLE: &str = "ReplicasUnavailable";
    /// `Progressing`: replicas are being created.
    pub const SCALING_UP: &str = "ScalingUp";
    /// `Progressing`: replicas are being removed.
    pub const SCALING_DOWN: &str = "ScalingDown";
    /// `Progressing`: pods of another revision are being replaced.
    pub const ROLLING_OUT: &str = "RollingOut";
    /// `Progressing`: all pods exist, but some are unavailable.
    pub const WAITING_FOR_PODS: &str = "WaitingForPods";
    /// Progressing: PVCs are being expanded to their template's size, highest ordinal first; the message has the count.
    pub const GROWING_CLAIMS: &str = "GrowingClaims";
    /// `Progressing`: the API server rejected a pod or PVC. The message is the API error.
    pub const FAILED_CREATE: &str = "FailedCreate";
    /// `Progressing`: nothing is left to do.
    pub const COMPLETE: &str = "Complete";
    /// `Progressing`: see the condition `Stalled`.
    pub const STALLED: &str = "Stalled";
    /// `Stalled`: no problem needs manual intervention.
    pub const NOT_STALLED: &str = "NotStalled";
    /// Stalled: one step has been blocked for more than 10 minutes.
    pub const PROGRESS_DEADLINE_EXCEEDED: &str = "ProgressDeadlineExceeded";
}

/// Reasons for waits that only a change to the workload itself can end.
const HOLD_REASONS: [&str; 4] = [PAUSED, PARTITION_HOLDS, ON_DELETE, BEING_DELETED];

/// Returns whether the wait is intentional, such as a paused rollout.
pub(crate) fn is_hold(waiting: &Waiting) -> bool {
    HOLD_REASONS.contains(&waiting.reason)
}

/// The status, reason and message of a condition.
pub(crate) struct ConditionState {
    is_true: bool,
    reason: String,
    message: String,
}

impl ConditionState {
    pub(crate) fn new(is_true: bool, reason: &str, message: impl Into<String>) -> Self {
        Self { is_true, reason: reason.to_owned(), message: message.into() }
    }

    /// Returns `Progressing=True` with the message of the plan's first unintentional wait.
    pub(crate) fn in_progress(reason: &str, plan: &Plan) -> Self {
        let first = plan.waiting_on.iter().find(|waiting| !is_hold(waiting));
        Self::new(true, reason, first.and_then(Waiting::condition_message).unwrap_or_default())
    }

    /// Returns `Progressing=False` for a workload that is complete or intentionally on hold.
    pub(crate) fn idle(plan: &Plan) -> Self {
        match plan.waiting_on.iter().find(|waiting| is_hold(waiting)) {
            Some(hold) => Self::new(false, hold.reason, hold.condition_message().unwrap_or_default()),
            None => Self::new(false, reasons::COMPLETE, ""),
        }
    }

    /// Returns the `Available` state. `suffix` follows the counts in the message.
    pub(crate) fn availability(desired: i64, available: i64, suffix: &str) -> Self {
        let (all, reason) = match available >= desired {
            true => (true, reasons::ALL_REPLICAS_AVAILABLE),
            false => (false, reasons::REPLICAS_UNAVAILABLE),
        };
        Self::new(all, reason, format!("{available} of {desired} {suffix}"))
    }
}

/// The workload state from which conditions are computed.
pub(crate) struct ConditionInputs<'a> {
    /// The current conditions.
    pub(crate) current: &'a [StatefulSetCondition],
    /// Whether the current conditions reflect the current generation.
    pub(crate) is_observed: bool,
    /// The desired pods that are not Ready. Empty if the workload is being deleted.
    pub(crate) unready: Vec<&'a Pod>,
    /// Returns whether a wait needs manual intervention immediately.
    pub(crate) needs_intervention: fn(&Waiting) -> bool,
    pub(crate) now: Timestamp,
}

impl ConditionInputs<'_> {
    /// Returns the updated conditions, preserving those set by other controllers. `progress` computes `Progressing` if
    /// there is no problem. `rejection` is the API error from the last plan.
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
        let hold = update_hold::reported_wait(plan).map(|waiting| {
            (HELD, ConditionState::new(true, waiting.reason, waiting.condition_message().unwrap_or_default()))
        });
        let mut conditions = self.current.to_vec();
        conditions.retain(|condition| condition.type_ != HELD || hold.is_some());
        for (kind, state) in managed.into_iter().chain(hold) {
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

    /// Returns the `Stalled` state if the workload is blocked by a problem that will not resolve on its own.
    fn stalled(&self, plan: &Plan, problem: Option<&ConditionState>) -> Option<ConditionState> {
        let stalled = self.overdue(plan)?;
        let cause = problem.filter(|_| stalled.reason == reasons::PROGRESS_DEADLINE_EXCEEDED);
        Some(
            cause.map_or(stalled, |problem| {
                ConditionState::new(true, &problem.reason, problem.message.clone())
            }),
        )
    }

    /// Returns the current `Stalled` and `Progressing` conditions whose status is `True`.
    fn active_conditions(&self) -> impl Iterator<Item = &StatefulSetCondition> {
        [STALLED, PROGRESSING].into_iter().filter_map(|kind| true_condition(self.current, kind))
    }

    /// Returns `FailedCreate` if the API server rejected a create. The state persists until a plan creates nothing,
    /// because the retry may be rejected too.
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

    /// Returns the state for the first stuck pod. The pod may still recover: its image may be pushed, a server it needs
    /// may come up, or a node may gain capacity.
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
            // A container runs briefly between crashes. Do not report that as a recovery.
            let mut reported = self
                .active_conditions()
                .filter_map(|existing| Some((existing.reason.as_deref()?, existing.message.as_deref()?)));
            let (reason, detail) = reported.find(|(reason, _)| is_stuck_reason(reason))?;
            let still_failing = self.is_observed && remaining_pods().any(has_failed_before);
            still_failing.then(|| ConditionState::new(true, reason, detail))
        })
    }

    /// Returns the state for the first wait that needs intervention or has exceeded the progress deadline.
    fn overdue(&self, plan: &Plan) -> Option<ConditionState> {
        plan.waiting_on.iter().filter(|waiting| !is_hold(waiting)).find_map(|waiting| {
            if (self.needs_intervention)(waiting) {
                return Some(ConditionState::new(
                    true,
                    waiting.reason,
                    waiting.condition_message().unwrap_or_default(),
                ));
            }
            let waited = self.now.duration_since(waiting.since?);
            let minutes = PROGRESS_DEADLINE.as_mins();
            let message = format!(
                "{} (for more than {minutes} minutes)",
                waiting.condition_message().unwrap_or_default()
            );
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

/// Returns the condition of this type if its status is `True`.
fn true_condition<'c>(
    conditions: &'c [StatefulSetCondition],
    kind: &str,
) -> Option<&'c StatefulSetCondition> {
    conditions.iter().find(|condition| condition.type_ == kind && condition.status == "True")
}

/// Records a warning event if `Stalled` is true in `after` but was not in `before`.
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

/// Requeues for the time when the next wait exceeds the progress deadline.
pub(crate) fn requeue_for_deadline(now: Timestamp, plan: &mut Plan) {
    let since = plan.waiting_on.iter().filter(|waiting| !is_hold(waiting));
    let remaining_times = since.filter_map(|w| Some(PROGRESS_DEADLINE - now.duration_since(w.since?)));
    if let Some(remaining) = remaining_times.filter(SignedDuration::is_positive).min() {
        plan.requeue(remaining);
    }
}
