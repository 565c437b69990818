//! The built-in alerts: the problems that deserve a notification, with the explanations of `stead why`.
//!
//! **Invariant: a warning about a namespaced object names no object of another namespace.**
//!
//! **Invariant: events and logs change only a warning's text, its cover, and the Jobs that are known to have ended.**
//! The events that raise an alert are part of the [`Evidence`] instead.

mod archive;
mod backups;
mod containers;
mod coverage;
mod evictions;
mod evidence;
mod jobs;
mod listing;
mod logs;
mod measured;
mod nodes;
mod protection;
mod receivers;
mod recovery;
mod recovery_window;
mod replicas;
mod standby;
mod stuck;
#[cfg(test)]
mod tests;
mod warning;
mod workloads;

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Event;
use plan_core::namespaces::{is_disposable, is_namespace_terminating};
use plan_core::objects::namespace;
use plan_core::{Change, Key, Object, World};
use planner::alert::Alert;

use crate::Explainer;
use crate::measurements::Measurements;
pub use evidence::Evidence;
pub use listing::{ListedWarning, list};
pub use logs::LogRequest;
pub(crate) use logs::Logs;
pub use protection::Protection;
pub(crate) use replicas::is_starting;
pub use warning::{AlertName, Subject, Warning};
pub(crate) use workloads::subject_of;

/// The annotation of an Alert that has the `spec.key` of the alert that covers it.
pub const COVERED_BY: &str = "stead.dev/covered-by";

/// The state that warnings are derived from.
pub struct Inputs<'a> {
    /// The cluster's objects.
    pub world: &'a World,
    /// The events, in any order. The first evaluation needs those of Jobs and CronJobs.
    pub events: &'a [Event],
    /// The latest measurements.
    pub measurements: &'a Measurements,
    /// The alerts that are firing.
    pub firing: &'a [&'a Alert],
    /// The time for which a problem must persist. Past failures are reported for multiples of it.
    pub delay: SignedDuration,
    /// The current time.
    pub now: Timestamp,
}

impl<'a> Inputs<'a> {
    fn is_firing(&self, key: &Key) -> bool {
        self.firing
            .iter()
            .any(|alert| alert.spec.key == key.name && namespace(&alert.metadata) == key.namespace)
    }

    /// Returns whether `time` is less than so many delays ago. The distance counts in both directions, so that a clock
    /// step does not prolong an alert.
    fn is_recent(&self, time: Timestamp, delays: i32) -> bool {
        self.now.duration_since(time).abs() < self.delay.saturating_mul(delays)
    }

    /// Returns an explainer for a warning in `namespace`, or about the cluster if that is empty.
    fn explainer(&self, namespace: &str) -> Explainer<'a> {
        let scope = (!namespace.is_empty()).then(|| namespace.to_owned());
        Explainer { scope, ..Explainer::new(self.world, self.events, self.now) }
    }
}

/// Returns the [`Warning::key`] of an alert.
fn key_of(alert: &Alert) -> Key {
    Key::new(namespace(&alert.metadata), &alert.spec.key)
}

/// The result of one evaluation.
#[derive(Debug, Default)]
pub struct Evaluation {
    /// The current problems, most urgent first. Their keys are unique.
    pub warnings: Vec<Warning>,
    /// The problems that are neither observed nor known to have ended. Their alerts keep their state.
    pub unchanged: BTreeSet<Key>,
}

/// Evaluates the built-in alerts, and keeps the evidence that the world lacks: deleted objects, waiting times, logs.
#[derive(Default)]
pub struct Evaluator {
    jobs: jobs::Outcomes,
    evictions: evictions::Evictions,
    stuck: stuck::Waits,
    logs: Logs,
    protection: Option<BTreeMap<Subject, Protection>>,
}

/// A finished Job or an evicted pod, which may be deleted before the next evaluation.
pub struct Observation(Observed);

enum Observed {
    Job(jobs::FinishedJob),
    Eviction(evictions::Eviction),
}

impl Observation {
    /// Returns the part of a change that the [`Evaluator`] must know, if any.
    pub fn of(world: &World, change: &Change) -> Option<Self> {
        let observed = match change.new.as_ref()? {
            Object::Job(job) => {
                Observed::Job(jobs::FinishedJob::after_change(world, change.old.as_ref(), job)?)
            }
            Object::Pod(pod) => Observed::Eviction(evictions::Eviction::of(world, pod)?),
            _ => return None,
        };
        Some(Self(observed))
    }
}

impl Evaluator {
    /// Records an observation. They must be passed in order.
    pub fn observe(&mut self, observation: Observation) {
        match observation.0 {
            Observed::Job(job) => self.jobs.record(job),
            Observed::Eviction(eviction) => self.evictions.record(eviction),
        }
    }

    /// Stores the response to one of [`Warning::logs`] for later evaluations.
    pub fn add_log(&mut self, request: &LogRequest, log: &str) {
        self.logs.add(request, log);
    }

    /// Replaces the evidence. Before the first call, no `Stuck` alert resolves.
    pub fn set_evidence(&mut self, evidence: Evidence) {
        self.stuck.set_evidence(evidence);
    }

    /// Replaces the prediction. The protection of the workloads that it omits holds.
    pub fn set_protection(&mut self, protection: BTreeMap<Subject, Protection>) {
        self.protection = Some(protection);
    }

    /// Returns the current problems.
    pub fn evaluate(&mut self, inputs: &Inputs<'_>) -> Evaluation {
        let mut found = Evaluation::default();
        // Causes come before the warnings that they cover.
        nodes::evaluate(inputs, &mut found);
        measured::evaluate(inputs, &mut found);
        self.jobs.evaluate(inputs, &self.logs, &mut found);
        self.evictions.evaluate(inputs, &mut found);
        workloads::evaluate(inputs, &self.logs, &mut found);
        receivers::evaluate(inputs, &mut found);
        backups::evaluate(inputs, &mut found);
        recovery::evaluate(inputs, &mut found);
        archive::evaluate(inputs, &mut found);
        recovery_window::evaluate(inputs, &mut found);
        standby::evaluate(inputs, &mut found);
        let mut keys = BTreeSet::new();
        // This reports only the present problems that the ones above do not.
        self.stuck.evaluate(inputs, &mut found);
        protection::evaluate(inputs, self.protection.as_ref(), &mut found);
        found.warnings.retain(|warning| {
            !is_namespace_terminating(inputs.world, &warning.key.namespace)
                && !is_disposable(inputs.world, &warning.key.namespace)
                && keys.insert(warning.key.clone())
        });
        found.unchanged.retain(|key| !keys.contains(key));
        coverage::cover_shared_causes(inputs, &mut found.warnings);
        found.warnings.sort_by_key(|warning| (warning.severity, warning.name));
        found.warnings.iter_mut().for_each(jobs::read_retained_logs);
        self.logs.sync(&mut found.warnings);
        found
    }
}
