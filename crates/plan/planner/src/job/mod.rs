//! The Job controller, which runs pods to completion (`pkg/controller/job`).
//!
//! Each pod has a finalizer until the Job's status counts it, so every pod is counted exactly once. Pod names are
//! derived from the Job and a sequence number (`names`), so retrying a create whose response was lost cannot add a
//! duplicate. As upstream, a deleted pod is replaced, even though it may later turn out to have succeeded.

mod backoff;
mod counts;
mod failure_policy;
mod indexes;
mod last_failure;
mod orphan_pods;
mod outcome;
mod pods;
mod status;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobCondition, JobSpec, JobStatus};
use k8s_openapi::api::core::v1::Pod;
use plan_core::cause::JobWait;
use plan_core::jobs::{COMPLETION_INDEX, condition, finished};
use plan_core::namespaces::is_self_or_namespace_terminating;
use plan_core::objects::{
    annotation, controller_of, has_finalizer, is_terminating, name, namespace, selector,
};
use plan_core::pods::{is_terminal, phase};
use plan_core::{Key, KindName, Object, Plan, Planner, World};

use crate::check;
use crate::controller_ref::OwnedObjects;
pub use last_failure::{Exit, LastFailure};

/// The reasons in a Job plan's `waiting_on`.
pub mod reasons {
    /// The Job has running or pending pods.
    pub const PODS_RUNNING: &str = "PodsRunning";
    /// A pod failed; the retry backoff doubles from 10 s to at most 10 min.
    pub const BACKING_OFF: &str = "BackingOff";
    /// Pods are still terminating.
    pub const PODS_TERMINATING: &str = "PodsTerminating";
    /// The Job has `suspend: true`.
    pub const SUSPENDED: &str = "JobSuspended";
    /// The Job failed permanently; its `Failed` condition names the limit.
    pub const FAILED: &str = "JobFailed";
    /// `spec.managedBy` names an external controller.
    pub const MANAGED_BY_OTHERS: &str = "ManagedByOthers";
    /// The job, or its namespace, is being deleted.
    pub const BEING_DELETED: &str = "BeingDeleted";
}

/// The finalizer of a pod that its job has not counted yet.
pub(crate) const TRACKING_FINALIZER: &str = "batch.kubernetes.io/job-tracking";
/// The `spec.managedBy` value of the built-in controller.
const CONTROLLER_NAME: &str = "kubernetes.io/job-controller";

/// The Job controller.
pub struct JobPlanner;

impl Planner for JobPlanner {
    fn name(&self) -> &'static str {
        "job-controller"
    }

    fn user(&self) -> &'static str {
        "system:serviceaccount:kube-system:job-controller"
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[("batch/v1", "Job")]
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        match object {
            Object::Job(job) => {
                let mut keys = vec![Key::from_meta(&job.metadata)];
                keys.extend(orphan_pods::keys_for_job(world, job));
                keys
            }
            Object::Pod(pod) => match controller_of(&pod.metadata) {
                Some(owner) if owner.kind == "Job" => {
                    let key = Key::new(namespace(&pod.metadata), &owner.name);
                    orphan_pods::key(world, pod).into_iter().chain([key]).collect()
                }
                Some(_) => Vec::new(),
                None => {
                    orphan_pods::key(world, pod).into_iter().chain(jobs_that_select(world, pod)).collect()
                }
            },
            Object::Namespace(ns) => {
                let jobs = world.jobs.in_namespace(name(&ns.metadata));
                jobs.map(|job| Key::from_meta(&job.metadata)).collect()
            }
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        if let Some(pod) = orphan_pods::pod(world, key) {
            plan.actions.extend(orphan_pods::release(world, pod));
            return plan;
        }
        let Some(job) = world.jobs.get(&key.namespace, &key.name) else { return plan };
        let Some(spec) = job.spec.clone() else { return plan };
        if let Some(manager) = external_manager(&spec) {
            plan.wait(
                &**job,
                &**job,
                reasons::MANAGED_BY_OTHERS,
                JobWait::ManagedBy { manager: manager.to_owned() },
            );
            return plan;
        }
        if finished(job).is_some() {
            status::explain_failure(world, job, &mut plan);
            return plan;
        }
        let pods = world.pods.controlled_by(&job.metadata).map(|(pod, _)| pod);
        let pods = pods.chain(world.pods.uncontrolled(&key.namespace));
        let owned = OwnedObjects::classify(
            &job.metadata,
            &selector(&spec.selector),
            pods,
            is_terminal_or_terminating,
        );
        let is_deleting = is_self_or_namespace_terminating(world, &job.metadata);
        if !is_deleting && owned.do_plan_with_finalizer(&**job, TRACKING_FINALIZER, &mut plan) {
            return plan;
        }
        let status = job.status.clone().unwrap_or_default();
        let view = JobView { world, job, spec, status, pods: owned.owned, is_deleting, now };
        plan_job(&view, &mut plan);
        debug_assert_eq!(check::jobs::violations(world, key, &plan), Vec::<String>::new());
        plan
    }

    fn violations(&self, world: &World, key: &Key, plan: &Plan, _now: Timestamp) -> Vec<String> {
        check::jobs::violations(world, key, plan)
    }

    fn status_summary(&self, _world: &World, object: &Object, _now: Timestamp) -> Option<String> {
        let Object::Job(job) = object else { return None };
        let succeeded = job.status.as_ref().and_then(|status| status.succeeded).unwrap_or(0);
        let pods = if succeeded == 1 { "pod has" } else { "pods have" };
        (finished(job)? == "Complete").then(|| format!("is complete: {succeeded} {pods} succeeded"))
    }
}

/// A Job and its pods.
struct JobView<'w> {
    world: &'w World,
    job: &'w Job,
    spec: JobSpec,
    /// The stored status.
    status: JobStatus,
    /// All of the Job's pods, including finished and terminating ones.
    pods: Vec<&'w Pod>,
    /// Whether the job, or its namespace, is being deleted.
    is_deleting: bool,
    now: Timestamp,
}

impl<'w> JobView<'w> {
    /// Returns the running and pending pods (`FilterActivePods`).
    fn active(&self) -> impl Iterator<Item = &'w Pod> {
        self.pods.iter().copied().filter(|pod| is_active(pod))
    }

    /// The pods that are being deleted and have not ended.
    fn terminating(&self) -> impl Iterator<Item = &'w Pod> {
        self.pods.iter().copied().filter(|pod| is_terminating(&pod.metadata) && !is_terminal(pod))
    }

    fn is_suspended(&self) -> bool {
        self.spec.suspend == Some(true)
    }

    /// Returns the number of completion indexes, or `None` if the Job is not Indexed.
    fn index_count(&self) -> Option<i32> {
        let is_indexed = self.spec.completion_mode.as_deref() == Some("Indexed");
        self.spec.completions.filter(|_| is_indexed)
    }

    /// Returns the pod's completion index if it is in range.
    fn index(&self, pod: &Pod) -> Option<i32> {
        index(pod).filter(|index| self.index_count().is_some_and(|completions| *index < completions))
    }

    /// Returns `backoffLimitPerIndex` for an Indexed Job.
    fn limit_per_index(&self) -> Option<i32> {
        self.spec.backoff_limit_per_index.filter(|_| self.index_count().is_some())
    }

    /// Whether a pod that is being deleted is replaced only when it has ended (`onlyReplaceFailedPods`).
    fn replaces_only_failed(&self) -> bool {
        self.spec.pod_replacement_policy.as_deref() == Some("Failed")
            || self.spec.pod_failure_policy.is_some()
    }

    /// Returns whether the pod counts as failed. A terminating pod may never reach the Failed phase.
    fn has_failed(&self, pod: &Pod) -> bool {
        let is_deleted =
            is_terminating(&pod.metadata) && !self.replaces_only_failed() && phase(pod) != "Succeeded";
        phase(pod) == "Failed" || is_deleted
    }

    /// The job's condition of this type, if it is True.
    fn condition(&self, kind: &str) -> Option<&JobCondition> {
        condition(self.job, kind)
    }
}

fn plan_job(view: &JobView<'_>, plan: &mut Plan) {
    let counts = counts::PodCounts::compute(view);
    let outcome = outcome::decide(view, &counts);
    // Write the status first, so that a pod is recorded before its finalizer is removed.
    status::do_plan_status(view, &counts, outcome.as_ref(), plan);
    if view.is_deleting {
        plan.wait(view.job, view.job, reasons::BEING_DELETED, JobWait::Deleting);
        return;
    }
    match &outcome {
        Some(outcome) => pods::delete_active(view, outcome, plan),
        None => pods::do_plan_pods(view, &counts, plan),
    }
    status::report_waits(view, plan);
}

/// Returns whether the pod is neither finished nor terminating.
fn is_active(pod: &Pod) -> bool {
    !is_terminal_or_terminating(pod)
}

fn is_terminal_or_terminating(pod: &Pod) -> bool {
    is_terminal(pod) || is_terminating(&pod.metadata)
}

fn is_tracked(pod: &Pod) -> bool {
    has_finalizer(&pod.metadata, TRACKING_FINALIZER)
}

/// Parses the pod's completion index annotation.
fn index(pod: &Pod) -> Option<i32> {
    annotation(&pod.metadata, COMPLETION_INDEX)?.parse::<i32>().ok().filter(|index| *index >= 0)
}

fn external_manager(spec: &JobSpec) -> Option<&str> {
    spec.managed_by.as_deref().filter(|manager| *manager != CONTROLLER_NAME)
}

/// Returns the Jobs that may adopt an orphaned pod.
fn jobs_that_select(world: &World, pod: &Pod) -> Vec<Key> {
    let can_adopt = |job: &Job| {
        let selects = |spec: &JobSpec| selector(&spec.selector).matches(&pod.metadata.labels);
        finished(job).is_none() && !is_terminating(&job.metadata) && job.spec.as_ref().is_some_and(selects)
    };
    let jobs = world.jobs.in_namespace(namespace(&pod.metadata));
    jobs.filter(|job| can_adopt(job)).map(|job| Key::from_meta(&job.metadata)).collect()
}
