//! Failed Jobs, including deleted ones. A CronJob has one warning for all its Jobs.
//!
//! A deleted Job is known from memory. After a restart it is known from its firing alert or, if there is none yet, from
//! the event that its controller recorded.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Event, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use plan_core::jobs::{condition, finished};
use plan_core::objects::{controller_of, is_terminating, name, namespace};
use plan_core::pods::{container_statuses, phase};
use plan_core::{Key, Object, Planner, World};
use planner::alert::Severity;
use planner::job::JobPlanner;

use super::{AlertName, Evaluation, Inputs, LogRequest, Logs, Subject, Warning, key_of};
use crate::{Cause, Explainer, Fix, Remedy, container, last_observed, message, namespace_flag};

/// The number of alert delays for which a Job that was deleted by its TTL is reported.
const EXPIRED_DELAYS: i32 = 60;
/// The number of deleted Jobs whose outcome is kept.
const MAX_DELETED: usize = 256;
/// The event reasons of a failed Job (`k8s.io/api/batch/v1`).
const FAILURE_REASONS: [&str; 5] = [
    "BackoffLimitExceeded",
    "DeadlineExceeded",
    "FailedIndexes",
    "MaxFailedIndexesExceeded",
    "PodFailurePolicy",
];

enum Evidence {
    Success,
    /// The failed Job and its last failed pod.
    Objects(Arc<Job>, Option<Arc<Pod>>),
    /// The explanation from an event.
    Event(Cause),
    /// An alert that was firing without other evidence.
    Alert,
}

struct Outcome {
    time: Timestamp,
    evidence: Evidence,
    /// The time at which the Job was first missing.
    deleted: Option<Timestamp>,
}

/// The latest outcome of each CronJob, and of each Job without one.
#[derive(Default)]
pub(super) struct Outcomes {
    latest: BTreeMap<Subject, Outcome>,
    has_recovered: bool,
}

pub(super) fn cron_job_of(job: &Job) -> Option<&OwnerReference> {
    controller_of(&job.metadata).filter(|owner| owner.kind == "CronJob")
}

fn subject_of(job: &Job) -> Subject {
    let ns = namespace(&job.metadata);
    cron_job_of(job).map_or_else(
        || Subject::new("Job", ns, name(&job.metadata)),
        |cron| Subject::new("CronJob", ns, &cron.name),
    )
}

fn key(subject: &Subject) -> Key {
    subject.key(AlertName::JobFailed, "")
}

/// Makes the log commands of a Job's warning work after its pods are deleted, which often precedes the notification.
pub(super) fn read_retained_logs(warning: &mut Warning) {
    if matches!(warning.subject.kind.as_str(), "Job" | "CronJob") {
        warning.chain.map_commands(&|command| match command.starts_with("stead logs ")
            && !command.contains(" --since")
        {
            true => format!("{} --since 168h", command.trim_end_matches(" --previous")),
            false => command.to_owned(),
        });
    }
}

/// A Job that has finished. It keeps the last failed pod, which may be deleted before the next evaluation.
pub(super) struct FinishedJob {
    job: Arc<Job>,
    failed_pod: Option<Arc<Pod>>,
    /// Whether the Job was seen to finish. It is then the latest, even if the clock was set back.
    is_latest: bool,
}

impl FinishedJob {
    fn of(world: &World, job: &Arc<Job>) -> Option<Self> {
        finished(job)?;
        let failed = world.pods.owned_by(&job.metadata).filter(|pod| phase(pod) == "Failed");
        let last = failed.max_by_key(|pod| pod.metadata.creation_timestamp.as_ref().map(|time| time.0));
        Some(Self { job: Arc::clone(job), failed_pod: last.cloned(), is_latest: false })
    }

    /// Returns a changed Job, unless it is unfinished or had finished before.
    pub(super) fn after_change(world: &World, old: Option<&Object>, job: &Arc<Job>) -> Option<Self> {
        match old {
            Some(Object::Job(old)) if old.metadata.uid == job.metadata.uid => {
                if finished(old) == finished(job) {
                    return None;
                }
                Some(Self { is_latest: true, ..Self::of(world, job)? })
            }
            _ => Self::of(world, job),
        }
    }
}

impl Outcomes {
    /// Returns the outcomes of only the Jobs that exist.
    pub(super) fn existing(world: &World) -> Self {
        let mut outcomes = Self { has_recovered: true, ..Self::default() };
        outcomes.record_existing(world);
        outcomes
    }

    fn record_existing(&mut self, world: &World) {
        world.jobs.iter().filter_map(|job| FinishedJob::of(world, job)).for_each(|job| self.record(job));
    }

    /// Records the outcome of a Job.
    pub(super) fn record(&mut self, FinishedJob { job, failed_pod, is_latest }: FinishedJob) {
        let subject = subject_of(&job);
        if is_latest {
            self.latest.remove(&subject);
        }
        let Some(end) = finished(&job).and_then(|kind| condition(&job, kind)) else { return };
        let Some(time) = end.last_transition_time.as_ref().map(|time| time.0) else { return };
        let evidence = match self.latest.get(&subject).map(|known| &known.evidence) {
            // The pod may have been deleted since.
            Some(Evidence::Objects(known, _)) if known.metadata.uid == job.metadata.uid => return,
            _ if end.type_ == "Complete" => Evidence::Success,
            _ => Evidence::Objects(job, failed_pod),
        };
        self.insert(subject, time, evidence);
    }

    fn insert(&mut self, subject: Subject, time: Timestamp, evidence: Evidence) {
        if self.latest.get(&subject).is_none_or(|known| known.time <= time) {
            self.latest.insert(subject, Outcome { time, evidence, deleted: None });
        }
    }

    /// Restores the outcomes of the Jobs that were deleted before a restart.
    fn recover(&mut self, inputs: &Inputs<'_>) {
        for (subject, time, evidence) in inputs.events.iter().filter_map(|event| from_event(inputs, event)) {
            if self.latest.get(&subject).is_none_or(|known| known.time < time) {
                self.insert(subject, time, evidence);
            }
        }
        for alert in inputs.firing.iter().filter(|alert| !alert.status.recovering) {
            let subject =
                Subject::new(&alert.spec.subject.kind, namespace(&alert.metadata), &alert.spec.subject.name);
            let Some(since) = &alert.status.since else { continue };
            if key(&subject) != key_of(alert) {
                continue;
            }
            if !self.latest.get(&subject).is_some_and(|known| matches!(known.evidence, Evidence::Objects(..)))
            {
                self.insert(subject, since.0, Evidence::Alert);
            }
        }
    }

    pub(super) fn evaluate(&mut self, inputs: &Inputs<'_>, logs: &Logs, found: &mut Evaluation) {
        for job in inputs.world.jobs.iter() {
            // A retry is no recovery until it has succeeded.
            let is_retry = finished(job).is_none() && cron_job_of(job).is_none();
            found
                .unchanged
                .extend(is_retry.then(|| key(&subject_of(job))).filter(|key| inputs.is_firing(key)));
        }
        if !std::mem::replace(&mut self.has_recovered, true) {
            self.record_existing(inputs.world);
            self.recover(inputs);
        }
        let mut deleted = 0;
        self.latest.retain(|subject, outcome| {
            let is_current = outcome.is_current(inputs, subject);
            deleted += usize::from(is_current && outcome.deleted.is_some());
            is_current && (outcome.deleted.is_none() || deleted <= MAX_DELETED)
        });
        for (subject, outcome) in &self.latest {
            let (cause, logs) = match &outcome.evidence {
                Evidence::Success => continue,
                Evidence::Alert => {
                    found.unchanged.insert(key(subject));
                    continue;
                }
                Evidence::Event(cause) => (cause.clone(), Vec::new()),
                Evidence::Objects(job, pod) => explain(inputs, logs, job, pod.as_ref()),
            };
            let prefix = if subject.kind == "CronJob" { "the last job of " } else { "" };
            found.warnings.push(Warning {
                summary: format!("{prefix}{subject} failed"),
                is_immediate: true,
                logs,
                ..Warning::new(AlertName::JobFailed, Severity::Warning, subject.clone(), cause)
            });
        }
    }
}

impl Outcome {
    /// Returns whether the outcome still describes its subject.
    fn is_current(&mut self, inputs: &Inputs<'_>, Subject { kind, namespace, name }: &Subject) -> bool {
        let world = inputs.world;
        if kind == "CronJob" {
            return world.cron_jobs.get(namespace, name).is_some_and(|cron| {
                let success = cron.status.as_ref().and_then(|status| status.last_successful_time.as_ref());
                success
                    .into_iter()
                    .chain(&cron.metadata.creation_timestamp)
                    .all(|time| time.0 <= self.time || time.0 > inputs.now)
            });
        }
        let delays = match &self.evidence {
            Evidence::Success => return false,
            Evidence::Objects(job, _) => {
                if world.jobs.get(namespace, name).is_some_and(|live| live.metadata.uid == job.metadata.uid) {
                    return true;
                }
                let lifetime = self.deleted.get_or_insert(inputs.now).duration_since(self.time).as_secs();
                let ttl = job.spec.as_ref().and_then(|spec| spec.ttl_seconds_after_finished);
                // Any other deletion acknowledges the failure.
                if ttl.is_some_and(|ttl| lifetime >= i64::from(ttl)) { EXPIRED_DELAYS } else { 1 }
            }
            // A Job that is running again takes over the alert.
            _ if world.jobs.get(namespace, name).is_some() => return false,
            Evidence::Event(_) | Evidence::Alert => EXPIRED_DELAYS,
        };
        world.namespaces.get("", namespace).is_some() && inputs.is_recent(self.time, delays)
    }
}

/// Returns the outcome of a deleted Job from its event, unless an alert has reported it.
fn from_event(inputs: &Inputs<'_>, event: &Event) -> Option<(Subject, Timestamp, Evidence)> {
    let world = inputs.world;
    let object = &event.involved_object;
    let ns = namespace(&event.metadata);
    let job = object.name.as_deref()?;
    let reason = event.reason.as_deref()?;
    if object.kind.as_deref() != Some("Job") || world.jobs.get(ns, job).is_some() {
        return None;
    }
    let time = last_observed(event)?;
    let subject = former_cron_job(inputs, ns, job)
        .map_or_else(|| Subject::new("Job", ns, job), |cron| Subject::new("CronJob", ns, cron));
    if reason == "Completed" {
        return Some((subject, time, Evidence::Success));
    }
    let is_reported = world.alerts.in_namespace(ns).any(|alert| {
        // A Job that was started by hand and deleted by its TTL leaves no other trace of its CronJob.
        (key_of(alert) == key(&subject) || alert.spec.description.starts_with(&format!("job/{job} ")))
            && alert.status.resolved_at.as_ref().is_none_or(|end| end.0 >= time)
    });
    (FAILURE_REASONS.contains(&reason) && !is_reported).then(|| {
        let command = format!(
            "stead timeline {}{}",
            crate::fix::shell_quote(&format!("job/{job}")),
            namespace_flag(ns)
        );
        let cause = Cause::new(format!("job/{job} failed ({reason}) and was deleted")).output(message(event));
        (subject, time, Evidence::Event(cause.fix(Fix::run(Remedy::Inspect, "read its history", command))))
    })
}

/// Returns the CronJob whose events report that it created or deleted the Job, or after which the Job is named.
fn former_cron_job<'a>(inputs: &Inputs<'a>, ns: &str, job: &'a str) -> Option<&'a str> {
    let named = job.rsplit_once('-').filter(|(cron, minute)| {
        minute.parse::<u64>().is_ok() && inputs.world.cron_jobs.get(ns, cron).is_some()
    });
    named.map(|(cron, _)| cron).or_else(|| {
        let event = inputs.events.iter().find(|event| {
            event.involved_object.kind.as_deref() == Some("CronJob")
                && namespace(&event.metadata) == ns
                && message(event).rsplit(' ').next() == Some(job)
        });
        event?.involved_object.name.as_deref()
    })
}

/// Explains a failed Job, and returns the logs that the explanation lacks.
fn explain(
    inputs: &Inputs<'_>,
    logs: &Logs,
    job: &Arc<Job>,
    pod: Option<&Arc<Pod>>,
) -> (Cause, Vec<LogRequest>) {
    let ns = namespace(&job.metadata);
    let job_name = name(&job.metadata);
    let exists =
        inputs.world.jobs.get(ns, job_name).is_some_and(|live| live.metadata.uid == job.metadata.uid);
    let has_pod = pod.is_none_or(|pod| {
        inputs.world.pods.get(ns, name(&pod.metadata)).is_some_and(|pod| !is_terminating(&pod.metadata))
    });
    let past = (!exists || !has_pod).then(|| {
        let mut past = World::default();
        past.apply_object(Arc::clone(job).into());
        // The Job itself records a pod that it deletes.
        if let Some(pod) = pod.filter(|pod| !is_terminating(&pod.metadata)) {
            past.apply_object(Arc::clone(pod).into());
        }
        past
    });
    let world = past.as_ref().unwrap_or(inputs.world);
    let mut explainer = Explainer { world, logs: Some(logs), ..inputs.explainer(ns) };
    let waits = JobPlanner.plan(world, &Key::new(ns, job_name), inputs.now).waiting_on;
    let mut cause =
        explainer.explain_waits(waits).pop().unwrap_or_else(|| Cause::new(format!("job/{job_name} failed")));
    if !exists {
        cause = cause.fix("the job has been deleted; correct the cause before it runs again");
    }
    let Some(pod) = pod else { return (cause, Vec::new()) };
    let failed = container_statuses(pod)
        .find(|c| container::last_termination(c).is_some_and(|end| end.exit_code != 0));
    if let Some(status) = failed {
        let read = container::logs_fix("read its log", pod, &status.name, "");
        cause.fix = Some(read.then(cause.fix.take().unwrap_or_default()));
    }
    (cause, failed.and_then(|status| LogRequest::new(pod, status)).into_iter().collect())
}
