//! Whether and when a container that ended is started again.
//!
//! A container may have a policy of its own, and rules for single exit codes (KEP-5307); else the pod's counts. The
//! back-off is upstream's: 10 s, doubled up to 5 minutes, and forgotten after a run of 10 minutes (`pkg/kubelet`
//! `MaxCrashLoopBackOff`, `backOffPeriod`).

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Container, ContainerRestartRule, Pod, PodSpec};

use super::snapshot::{Record, RecordState};

/// What a container's end is answered with, unless a rule says otherwise.
pub(super) fn restart_policy<'a>(spec: &'a PodSpec, container: &'a Container) -> &'a str {
    container.restart_policy.as_deref().or(spec.restart_policy.as_deref()).unwrap_or("Always")
}

/// Whether a container that ended with this code is started again (`ContainerShouldRestart`).
pub(super) fn should_restart(spec: &PodSpec, container: &Container, exit_code: i32) -> bool {
    if rule_action(container, exit_code).is_some() {
        return true;
    }
    match restart_policy(spec, container) {
        "Never" => false,
        "OnFailure" => exit_code != 0,
        _ => true,
    }
}

/// Returns the action of the first rule that matches an exit code: `Restart` or `RestartAllContainers`.
pub(super) fn rule_action(container: &Container, exit_code: i32) -> Option<&str> {
    let mut rules = container.restart_policy_rules.iter().flatten();
    rules.find(|rule| matches(rule, exit_code)).map(|rule| rule.action.as_str())
}

fn matches(rule: &ContainerRestartRule, exit_code: i32) -> bool {
    rule.exit_codes.as_ref().is_some_and(|codes| {
        let is_listed = codes.values.iter().flatten().any(|code| *code == exit_code);
        is_listed == (codes.operator == "In")
    })
}

/// How the word that a container has failed goes on: it is started again, unless it runs once whatever its end is.
pub fn restart_message_suffix(pod: &Pod, container: &Container) -> &'static str {
    let runs_once = pod.spec.as_ref().is_some_and(|spec| restart_policy(spec, container) == "Never");
    let mut rules = container.restart_policy_rules.iter().flatten();
    if runs_once && rules.next().is_none() { "" } else { ", will be restarted" }
}

const INITIAL_BACKOFF: SignedDuration = SignedDuration::from_secs(10);
const MAX_BACKOFF: SignedDuration = SignedDuration::from_mins(5);
const BACKOFF_RESET_PERIOD: SignedDuration = SignedDuration::from_mins(10);

/// How long to wait before the restart number `step` in a row: none for the first, then 10 s, 20 s, 40 s, …,
/// 5 min.
pub fn backoff_delay(step: u32) -> SignedDuration {
    match step {
        0 => SignedDuration::ZERO,
        n => INITIAL_BACKOFF.saturating_mul(1 << (n - 1).min(10)).min(MAX_BACKOFF),
    }
}

/// A restart to come.
pub(super) struct Restart {
    /// When.
    pub(super) at: Timestamp,
    /// How long the back-off is in all.
    pub(super) delay: SignedDuration,
    /// The step to keep with the new run.
    pub(super) step: u32,
}

impl Restart {
    /// Returns whether the backoff is still running. A clock that has stepped back to before the exit ends it.
    pub(super) fn is_pending(&self, now: Timestamp) -> bool {
        now < self.at && self.at.duration_since(now) <= self.delay
    }
}

/// The restart that follows an ended run; `None` while it has not ended.
pub(super) fn next_restart(record: &Record) -> Option<Restart> {
    let RecordState::Exited { started_at, finished_at, .. } = &record.state else { return None };
    let uptime = finished_at.duration_since(*started_at);
    let step = if uptime >= BACKOFF_RESET_PERIOD { 0 } else { record.backoff_step };
    let delay = backoff_delay(step);
    Some(Restart { at: finished_at.saturating_add(delay).ok()?, delay, step: step + 1 })
}
