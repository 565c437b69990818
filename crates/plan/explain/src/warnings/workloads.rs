//! Crash loops, OOM kills, outages of writes, and stalled or degraded workloads. A workload has one warning for all.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::jobs::finished;
use plan_core::objects::{controller_of, is_terminating, name, namespace};
use plan_core::pods::{is_running_and_ready, is_terminal};
use plan_core::stateful_sets::ordinals::replicas;
use plan_core::{Key, Plan, Planner, World, update_hold};
use planner::alert::Severity;
use planner::conditions::reasons::FAILED_CREATE;
use planner::conditions::{AVAILABLE, PROGRESSING, STALLED};
use planner::job::JobPlanner;

use super::containers::Crash;
use super::replicas::{cannot_start, disk_error, has_failed, true_reason};
use super::{AlertName, Evaluation, Inputs, LogRequest, Logs, Subject, Warning, coverage};
use crate::writes::Outage;
use crate::{Cause, Chain, Explainer};

/// The number of pods that a warning explains.
const MAX_PODS: usize = 3;

struct Workload<'w> {
    subject: Subject,
    set: Option<&'w StatefulSet>,
    pods: Vec<&'w Pod>,
    /// The kind and name of the controller that cannot create its pods, unless that is a StatefulSet.
    refused: Option<(&'static str, &'w str)>,
    /// Whether it is a Deployment whose update cannot begin without the user.
    is_blocked: bool,
    /// The scheduler's plan, which all workloads share because it covers all pods.
    scheduling: Rc<OnceCell<Plan>>,
}

pub(super) fn evaluate(inputs: &Inputs<'_>, logs: &Logs, found: &mut Evaluation) {
    for workload in workloads(inputs) {
        if let Some(warning) = workload.warning(inputs, logs, &found.warnings) {
            found.warnings.push(warning);
        } else if !workload.has_recovered() && inputs.is_firing(&workload.key()) {
            found.unchanged.insert(workload.key());
        }
    }
}

fn workloads<'w>(inputs: &Inputs<'w>) -> impl Iterator<Item = Workload<'w>> {
    let world = inputs.world;
    let sets = world
        .stateful_sets
        .iter()
        .map(|set| (namespace(&set.metadata), ("StatefulSet", name(&set.metadata))));
    let mut pods: BTreeMap<_, Vec<&Pod>> = sets.map(|set| (set, Vec::new())).collect();
    for pod in world.pods.iter() {
        pods.entry((namespace(&pod.metadata), owner(world, "Pod", &pod.metadata))).or_default().push(pod);
    }
    let mut refused = BTreeMap::new();
    for (kind, meta) in refused_controllers(inputs) {
        let workload = (namespace(meta), owner(world, kind, meta));
        pods.entry(workload).or_default();
        refused.insert(workload, (kind, name(meta)));
    }
    let scheduling = Rc::default();
    pods.into_iter().map(move |((ns, (kind, name)), pods)| {
        let set = world
            .stateful_sets
            .get(ns, name)
            .filter(|set| kind == "StatefulSet" && !is_terminating(&set.metadata));
        let deployment = world.deployments.get(ns, name).filter(|_| kind == "Deployment");
        let hold = deployment.and_then(|deployment| update_hold::hold_of(deployment)?.reason.as_deref());
        Workload {
            is_blocked: hold.is_some_and(update_hold::is_blocked),
            subject: Subject::new(kind, ns, name),
            set: set.map(|set| &**set),
            pods,
            refused: refused.remove(&(ns, (kind, name))),
            scheduling: Rc::clone(&scheduling),
        }
    })
}

/// Returns the controllers whose pods the API server rejects.
fn refused_controllers<'w>(inputs: &Inputs<'w>) -> Vec<(&'static str, &'w ObjectMeta)> {
    let Inputs { world, now, .. } = *inputs;
    // Each kind has its own type of condition.
    macro_rules! with_condition {
        ($table:ident, $kind:literal) => {
            world.$table.iter().filter_map(|object| {
                let mut conditions = object.status.as_ref()?.conditions.iter().flatten();
                conditions
                    .any(|c| c.reason.as_deref() == Some(FAILED_CREATE))
                    .then_some(($kind, &object.metadata))
            })
        };
    }
    // A Job has no such condition, but its planner keeps requesting the first pod.
    let jobs = world.jobs.iter().filter(|job| {
        finished(job).is_none()
            && world.pods.owned_by(&job.metadata).next().is_none()
            && crate::step::planned_pod(&JobPlanner.plan(world, &Key::from_meta(&job.metadata), now))
                .is_some()
    });
    with_condition!(replica_sets, "ReplicaSet")
        .chain(with_condition!(replication_controllers, "ReplicationController"))
        .chain(with_condition!(daemon_sets, "DaemonSet"))
        .chain(jobs.map(|job| ("Job", &job.metadata)))
        .collect()
}

/// Returns the kind and name of the workload that a pod, ReplicaSet or Job belongs to, or else of the object itself.
fn owner<'w>(world: &'w World, kind: &'w str, meta: &'w ObjectMeta) -> (&'w str, &'w str) {
    let direct =
        controller_of(meta).or_else(|| meta.owner_references.as_ref()?.first()).filter(|_| kind == "Pod");
    let (kind, name) = direct.map_or((kind, name(meta)), |owner| (&owner.kind, &owner.name));
    let parent = match kind {
        "ReplicaSet" => {
            world.replica_sets.get(namespace(meta), name).and_then(|set| controller_of(&set.metadata))
        }
        "Job" => world.jobs.get(namespace(meta), name).and_then(|job| super::jobs::cron_job_of(job)),
        _ => None,
    };
    parent.map_or((kind, name), |owner| (&owner.kind, &owner.name))
}

/// Returns the subject of the warnings about an object.
pub(crate) fn subject_of(world: &World, kind: &str, meta: &ObjectMeta) -> Subject {
    let (kind, name) = owner(world, kind, meta);
    Subject::new(kind, namespace(meta), name)
}

impl Workload<'_> {
    fn is_job(&self) -> bool {
        matches!(self.subject.kind.as_str(), "Job" | "CronJob")
    }

    /// The crashes of a Job's pods and its eventual failure are one problem.
    fn key(&self) -> Key {
        self.subject.key(if self.is_job() { AlertName::JobFailed } else { AlertName::CrashLoop }, "")
    }

    /// The replacement of a failed pod is no recovery until it is Ready.
    fn has_recovered(&self) -> bool {
        let is_settled =
            |pod: &&Pod| is_running_and_ready(pod) || is_terminal(pod) || is_terminating(&pod.metadata);
        self.set.map_or_else(|| self.pods.iter().all(is_settled), |set| true_reason(set, AVAILABLE).is_some())
    }

    fn has_failed(&self, inputs: &Inputs<'_>, pod: &Pod) -> bool {
        // Other owners replace a pod without waiting for it, and a pod without an owner is no service.
        let is_ignored = is_terminal(pod) || is_terminating(&pod.metadata) || self.subject.kind == "Pod";
        match self.set {
            None if is_ignored => false,
            None if self.is_job() => cannot_start(inputs, pod),
            _ => has_failed(inputs, pod),
        }
    }

    fn ready_count(&self) -> usize {
        self.pods.iter().filter(|pod| is_running_and_ready(pod)).count()
    }

    fn warning(&self, inputs: &Inputs<'_>, logs: &Logs, causes: &[Warning]) -> Option<Warning> {
        let pods = self.pods.iter().copied();
        let mut crashes: Vec<Crash<'_>> = pods.clone().filter_map(|pod| Crash::find(inputs, pod)).collect();
        let mut failed: Vec<&Pod> = pods.filter(|pod| self.has_failed(inputs, pod)).collect();
        crashes.sort_by_key(|crash| (!crash.is_looping, !crash.is_oom));
        // Writes may pause for as long as a member takes for an ordinary start or stop.
        let outage = self.set.and_then(|set| Outage::of(inputs.world, set, inputs.now));
        let outage =
            outage.filter(|outage| outage.is_lasting && (outage.is_fully_ready || !failed.is_empty()));
        let (alert, problem) = self.problem(&crashes, outage.as_ref(), !failed.is_empty())?;
        failed.extend(crashes.iter().map(|crash| crash.pod));
        // The severity must not change between two crashes, when a pod is briefly Ready.
        let is_down =
            self.ready_count() == crashes.iter().filter(|crash| is_running_and_ready(crash.pod)).count();
        let is_critical = (is_down || outage.is_some() || alert == AlertName::OomKilled) && !self.is_job();
        let disk = failed.iter().find_map(|pod| disk_error(inputs.world, pod));
        crashes.truncate(MAX_PODS);
        let mut explainer = Explainer { logs: Some(logs), ..inputs.explainer(&self.subject.namespace) };
        explainer.scheduling = Rc::clone(&self.scheduling);
        let explanation = self.explain(&mut explainer, &crashes, &failed);
        let summary = format!("{} {problem}", self.subject);
        let severity = if is_critical { Severity::Critical } else { Severity::Warning };
        // No other alert covers an outage, because a database is expected to survive the loss of a node.
        if alert == AlertName::WritesUnavailable {
            let warning = Warning::new(alert, severity, self.subject.clone(), Cause::new(summary));
            return Some(Warning { chain: Chain { causes: explanation }, ..warning });
        }
        let warning =
            Warning::new(alert, severity, self.subject.clone(), Cause::new(summary).because(explanation));
        // A full volume does not explain an OOM kill.
        let causes = if alert == AlertName::OomKilled { &[] } else { causes };
        Some(Warning {
            key: self.key(),
            is_immediate: alert == AlertName::OomKilled,
            covered_by: coverage::of_pods(inputs.world, &failed, causes),
            shared_cause: disk.or_else(|| coverage::shared_fix(&warning.chain)),
            logs: crashes.iter().filter_map(|crash| LogRequest::new(crash.pod, crash.status)).collect(),
            ..warning
        })
    }

    /// Returns the most specific alert that applies, and the predicate of its summary.
    fn problem(
        &self,
        crashes: &[Crash<'_>],
        outage: Option<&Outage<'_>>,
        has_failed_pods: bool,
    ) -> Option<(AlertName, String)> {
        if let Some(first) = crashes.first() {
            let (alert, problem) = match first.is_oom {
                true => (AlertName::OomKilled, "ran out of memory"),
                false => (AlertName::CrashLoop, "is in a crash loop"),
            };
            let count = crashes.iter().filter(|crash| crash.is_oom == first.is_oom).count();
            let pods = if count == 1 { String::new() } else { format!(" in {count} pods") };
            return Some((alert, format!("{problem}{pods} (container {})", first.status.name)));
        }
        if let Some(outage) = outage {
            return Some((AlertName::WritesUnavailable, outage.predicate()));
        }
        if self.refused.is_some() {
            return Some((AlertName::WorkloadDegraded, "cannot create its pods".to_owned()));
        }
        if self.is_blocked && !has_failed_pods {
            return Some((AlertName::WorkloadDegraded, "cannot be updated".to_owned()));
        }
        let Some(set) = self.set else {
            let problem = if self.is_job() { "has a pod that cannot start" } else { "is degraded" };
            return has_failed_pods.then(|| (AlertName::WorkloadDegraded, problem.to_owned()));
        };
        let (alert, state) = if true_reason(set, STALLED).is_some() {
            (AlertName::StatefulSetStalled, "stalled")
        } else if has_failed_pods || true_reason(set, PROGRESSING) == Some(FAILED_CREATE) {
            (AlertName::StatefulSetDegraded, "degraded")
        } else {
            return None;
        };
        Some((alert, format!("is {state}: {} of {} pods are Ready", self.ready_count(), replicas(set))))
    }

    fn explain(&self, explainer: &mut Explainer<'_>, crashes: &[Crash<'_>], failed: &[&Pod]) -> Vec<Cause> {
        let Subject { kind, namespace, name: workload } = &self.subject;
        let mut causes = Vec::new();
        if (self.set.is_some() || self.is_blocked) && crashes.first().is_none_or(Crash::is_backing_off) {
            causes = explainer.explain(kind, namespace, workload).causes;
            causes.retain(|cause| !cause.is_healthy());
        }
        causes.extend(self.refused.map(|(kind, name)| explainer.explain_object(kind, namespace, name)));
        for crash in crashes {
            let pod = name(&crash.pod.metadata);
            if !crash.is_backing_off() {
                causes.push(crash.explain(explainer));
            } else if !explainer.has_visited("Pod", namespace, pod) {
                causes.push(explainer.explain_object("Pod", namespace, pod));
            }
        }
        for pod in failed.iter().filter(|_| crashes.is_empty()).take(MAX_PODS) {
            if is_running_and_ready(pod) && !is_terminating(&pod.metadata) {
                causes.extend(explainer.unavailable_disk(pod).into_iter().flat_map(|cause| cause.because));
            } else if !explainer.has_visited("Pod", namespace, name(&pod.metadata)) {
                causes.push(explainer.explain_object("Pod", namespace, name(&pod.metadata)));
            }
        }
        causes
    }
}
