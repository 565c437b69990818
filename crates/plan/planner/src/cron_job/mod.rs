//! The CronJob controller, which creates Jobs on a schedule (`pkg/controller/cronjob`).
//!
//! A Job is named after its scheduled minute, so it cannot be created twice. If runs were missed (stead was down or the
//! CronJob was suspended), only the most recent one is started, unless `startingDeadlineSeconds` has passed.

mod due;
mod jobs;
mod status;

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, Job};
use plan_core::cause::JobWait;
use plan_core::namespaces::is_self_or_namespace_terminating;
use plan_core::objects::{controller_of, name, namespace};
use plan_core::recovery::Purpose;
use plan_core::{Key, KindName, Object, Plan, Planner, SuggestedFix, World};
use storage_plan::backup::SYSTEM_NAMESPACE;

use due::ScheduledRun;

/// The reasons in a CronJob plan's `waiting_on`.
pub mod reasons {
    /// The CronJob has `suspend: true`.
    pub const SUSPENDED: &str = "CronJobSuspended";
    /// A Job is due, the previous one is still running, and `concurrencyPolicy` is Forbid.
    pub const JOB_ALREADY_ACTIVE: &str = "JobAlreadyActive";
    /// The last Job failed. The next one starts on schedule.
    pub const LAST_JOB_FAILED: &str = "LastJobFailed";
    /// The schedule or time zone cannot be parsed.
    pub const INVALID_SCHEDULE: &str = "InvalidSchedule";
    /// The CronJob, or its namespace, is being deleted.
    pub const BEING_DELETED: &str = "BeingDeleted";
    /// Event: runs were missed, for example while stead was down; the latest starts unless its deadline has passed.
    pub const MISSED_SCHEDULE: &str = "MissSchedule";
}

/// The CronJob controller.
pub struct CronJobPlanner;

impl Planner for CronJobPlanner {
    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn user(&self) -> &'static str {
        "system:serviceaccount:kube-system:cronjob-controller"
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[("batch/v1", "CronJob")]
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        match object {
            Object::CronJob(cron) => vec![Key::from_meta(&cron.metadata)],
            Object::Job(job) => {
                let owner = controller_of(&job.metadata).filter(|owner| owner.kind == "CronJob");
                owner.map(|owner| Key::new(namespace(&job.metadata), &owner.name)).into_iter().collect()
            }
            // This namespace has the purpose of the cluster.
            Object::Namespace(ns) if name(&ns.metadata) == SYSTEM_NAMESPACE => {
                world.cron_jobs.iter().map(|cron| Key::from_meta(&cron.metadata)).collect()
            }
            Object::Namespace(ns) => {
                let crons = world.cron_jobs.in_namespace(name(&ns.metadata));
                crons.map(|cron| Key::from_meta(&cron.metadata)).collect()
            }
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let Some(cron) = world.cron_jobs.get(&key.namespace, &key.name) else { return plan };
        let jobs = world.jobs.controlled_by(&cron.metadata).map(|(job, _)| job).collect();
        let view = CronJobView { world, cron, spec: cron.spec.clone(), jobs, now };
        let start = view.start_due_job(&mut plan);
        status::do_plan_status(&view, start.as_ref(), &mut plan);
        jobs::do_plan_history(&view, &mut plan);
        plan
    }

    fn status_summary(&self, _world: &World, object: &Object, now: Timestamp) -> Option<String> {
        let Object::CronJob(cron) = object else { return None };
        let spec = &cron.spec;
        let schedule = due::schedule(spec).ok()?;
        Some(match schedule.next(now) {
            Some(next) => format!("creates its next job at {}", schedule.format_local(next)),
            None => format!("never creates a job: no date matches {:?}", spec.schedule),
        })
    }
}

/// A CronJob and its jobs.
struct CronJobView<'w> {
    world: &'w World,
    cron: &'w CronJob,
    spec: CronJobSpec,
    jobs: Vec<&'w Arc<Job>>,
    now: Timestamp,
}

impl CronJobView<'_> {
    /// Creates the Job that is due, if allowed, and returns its scheduled run.
    fn start_due_job(&self, plan: &mut Plan) -> Option<ScheduledRun> {
        let cron = self.cron;
        if is_self_or_namespace_terminating(self.world, &cron.metadata) {
            plan.wait(cron, cron, reasons::BEING_DELETED, JobWait::Deleting);
            return None;
        }
        if self.spec.suspend == Some(true) {
            plan.wait(cron, cron, reasons::SUSPENDED, JobWait::ScheduleSuspended);
            plan.suggest_fix(SuggestedFix::Unsuspend);
            return None;
        }
        if Purpose::of(self.world) == Purpose::Rehearsal {
            plan.wait(cron, cron, reasons::SUSPENDED, JobWait::Rehearsal);
            return None;
        }
        let schedule = match due::schedule(&self.spec) {
            Ok(schedule) => schedule,
            Err(error) => {
                plan.wait(cron, cron, reasons::INVALID_SCHEDULE, JobWait::InvalidSchedule { error });
                return None;
            }
        };
        if let Some(next) = schedule.next(self.now) {
            // Wait at least 1 ms so that rounding cannot trigger the requeue early.
            plan.requeue(next.duration_since(self.now).max(SignedDuration::from_millis(1)));
        }
        self.report_last_failure(plan);
        let due = due::due(self, &schedule)?;
        let running = jobs::active(self);
        if self.spec.concurrency_policy.as_deref() == Some("Forbid")
            && let Some(first) = running.first()
        {
            let cause = JobWait::ConcurrencyForbidden { due: schedule.format_local(due.at) };
            plan.wait(cron, &***first, reasons::JOB_ALREADY_ACTIVE, cause);
            return None;
        }
        if self.spec.concurrency_policy.as_deref() == Some("Replace") {
            running.iter().for_each(|job| jobs::delete(self, job, plan));
        }
        jobs::create(self, &schedule, &due, plan);
        Some(due)
    }

    /// Adds a wait that points to the last finished Job if it failed.
    fn report_last_failure(&self, plan: &mut Plan) {
        let ended = self.jobs.iter().filter(|job| plan_core::jobs::finished(job).is_some());
        let last = ended.max_by_key(|job| jobs::start_order(job));
        if let Some(job) = last.filter(|job| plan_core::jobs::finished(job) == Some("Failed")) {
            plan.wait_since(None, self.cron, &***job, reasons::LAST_JOB_FAILED, JobWait::LastJobFailed);
        }
    }
}
