//! Derives steps from an object's metadata, conditions and container states.

use apimachinery::meta::ObjectExt;
use apimachinery::value::{items, text};
use jiff::SignedDuration;
use node_plan::write_report;
use planner::conditions;
use serde_json::Value;

use super::{Rank, Step, StepTime, display_name};

/// Conditions that are redundant, or that every pod passes immediately.
const SKIPPED_CONDITIONS: &[&str] = &["PodReadyToStartContainers"];
/// The conditions that the controllers of StatefulSets and DaemonSets keep.
const WORKLOAD_CONDITIONS: &[&str] = &[conditions::AVAILABLE, conditions::PROGRESSING, conditions::STALLED];

/// The steps of one object, in the order in which they happen within one second.
pub fn steps(object: &Value) -> Vec<Step> {
    let subject = display_name(text(&object["kind"]), object.name());
    let mut collector = StepCollector { subject, steps: Vec::new() };
    let created = StepTime::read(&object["metadata"]["creationTimestamp"]);
    let revision_suffix = match object["revision"].as_i64() {
        Some(revision) => format!("created as revision {revision}"),
        None => "created".to_owned(),
    };
    collector.push(created, Rank::Created, revision_suffix);
    for condition in matching_conditions(object, |kind| kind == "PodScheduled") {
        collector.condition(object, condition, created);
    }
    for (lists, rest) in [(["initContainerStatuses"].as_slice(), "Initialized"), (CONTAINERS, "")] {
        for status in lists.iter().flat_map(|field| items(&object["status"][*field])) {
            collector.container(text(&status["name"]), &status["lastState"]);
            collector.container(text(&status["name"]), &status["state"]);
        }
        for condition in matching_conditions(object, |kind| kind == rest) {
            collector.condition(object, condition, created);
        }
    }
    for condition in matching_conditions(object, |kind| kind != "PodScheduled" && kind != "Initialized") {
        collector.condition(object, condition, created);
    }
    collector.deletion(object);
    collector.steps
}

/// The status lists of containers that run concurrently.
const CONTAINERS: &[&str] = &["containerStatuses", "ephemeralContainerStatuses"];

fn matching_conditions(object: &Value, predicate: impl Fn(&str) -> bool) -> impl Iterator<Item = &Value> {
    let all = items(&object["status"]["conditions"]).iter();
    all.filter(move |condition| predicate(text(&condition["type"])))
}

/// Returns a colon and the first line of `cause`, or an empty string.
pub fn cause_suffix(cause: &str) -> String {
    match cause.trim().lines().next() {
        None | Some("") => String::new(),
        Some(first) => format!(": {}", first.trim_end()),
    }
}

/// Describes a stall without the pod's own problem, which has its own steps and may keep changing.
pub(super) fn stalled(message: &str) -> String {
    let message = message.find(NOT_READY).map_or(message, |at| &message[..at + NOT_READY.len() - 1]);
    format!("{}{}", conditions::STALLED, cause_suffix(message))
}

/// The text between the pod's name and its problem in a `Stalled` message.
const NOT_READY: &str = " is not Ready:";

struct StepCollector {
    subject: String,
    steps: Vec<Step>,
}

impl StepCollector {
    fn push(&mut self, step_time: Option<StepTime>, rank: Rank, description: String) {
        if let Some(step_time) = step_time {
            self.steps.push(Step::new(step_time, self.subject.clone(), description, rank));
        }
    }

    fn condition(&mut self, object: &Value, condition: &Value, created: Option<StepTime>) {
        let (kind, status) = (text(&condition["type"]), text(&condition["status"]));
        let step_time = StepTime::read(&condition["lastTransitionTime"]);
        let is_untold = SKIPPED_CONDITIONS.contains(&kind)
            // `Initialized` is trivial without init containers.
            || (kind == "Initialized" && items(&object["status"]["initContainerStatuses"]).is_empty())
            // `ContainersReady` duplicates `Ready` unless a readiness gate fails.
            || (kind == "ContainersReady"
                && matching_conditions(object, |kind| kind == "Ready").any(|ready| ready["status"] == condition["status"]))
            // The initial value is not a transition.
            || (status == "False" && step_time == created && kind != "PodScheduled");
        if is_untold {
            return;
        }
        if matches!(text(&object["kind"]), "StatefulSet" | "DaemonSet") && WORKLOAD_CONDITIONS.contains(&kind)
        {
            return self.condition_of_set(condition, created);
        }
        let cause = match cause_suffix(text(&condition["message"])) {
            none if none.is_empty() => cause_suffix(text(&condition["reason"])),
            cause => cause,
        };
        let (rank, description) = match (kind, status) {
            ("PodScheduled", "True") => match text(&object["spec"]["nodeName"]) {
                "" => (Rank::Scheduled, "scheduled".to_owned()),
                node => (Rank::Scheduled, format!("scheduled to {node}")),
            },
            ("PodScheduled", _) => (Rank::Scheduled, format!("not scheduled{cause}")),
            (plan_core::pods::CONFIG_CHANGED, "True") => {
                (Rank::Condition, format!("configuration changed{cause}"))
            }
            (write_report::CONDITION, "True") => (Rank::Condition, "accepts writes".to_owned()),
            (write_report::CONDITION, _) => (Rank::Condition, format!("accepts no writes{cause}")),
            (kind, "True") => (Rank::Condition, kind.to_owned()),
            (kind, "False") => (Rank::Condition, format!("not {kind}{cause}")),
            (kind, _) => (Rank::Condition, format!("{kind} is not known{cause}")),
        };
        self.push(step_time, rank, description);
    }

    /// Adds a workload condition. Messages can change without a transition, so only that of a stall is included.
    fn condition_of_set(&mut self, condition: &Value, created: Option<StepTime>) {
        let (kind, status) = (text(&condition["type"]), text(&condition["status"]));
        let step_time = StepTime::read(&condition["lastTransitionTime"]);
        let is_first =
            step_time.zip(created).is_some_and(|(step_time, created)| step_time.may_coincide(created));
        let description = match (kind, status) {
            (conditions::STALLED, "True") => stalled(text(&condition["message"])),
            (kind, "True") => kind.to_owned(),
            // The initial value is not a transition.
            _ if is_first => return,
            (conditions::STALLED, _) => format!("not {kind} any more"),
            (kind, _) => format!("not {kind}"),
        };
        self.push(step_time, Rank::Condition, description);
    }

    fn container(&mut self, name: &str, state: &Value) {
        let started = format!("container {name} started");
        self.push(StepTime::read(&state["running"]["startedAt"]), Rank::Started, started.clone());
        let terminated = &state["terminated"];
        self.push(StepTime::read(&terminated["startedAt"]), Rank::Started, started);
        let code = terminated["exitCode"].as_i64().unwrap_or_default();
        let reason = match text(&terminated["reason"]) {
            "" => String::new(),
            reason => format!(" ({reason})"),
        };
        let detail = cause_suffix(text(&terminated["message"]));
        let description = format!("container {name} ended with exit code {code}{reason}{detail}");
        self.push(StepTime::read(&terminated["finishedAt"]), Rank::Terminated, description);
    }

    /// Adds the deletion request. `deletionTimestamp` is the end of the grace period.
    fn deletion(&mut self, object: &Value) {
        let metadata = &object["metadata"];
        let grace = metadata["deletionGracePeriodSeconds"].as_i64().unwrap_or(0);
        let requested_at = StepTime::read(&metadata["deletionTimestamp"]).and_then(|end| {
            let at = end.at.checked_sub(SignedDuration::from_secs(grace)).ok()?;
            Some(StepTime { at, ..end })
        });
        let description = match grace {
            0 => "deletion requested".to_owned(),
            grace => format!("terminating with a grace period of {grace} s"),
        };
        self.push(requested_at, Rank::Stopping, description);
    }
}
