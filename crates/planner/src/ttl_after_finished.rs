//! Deletes finished Jobs after their `ttlSecondsAfterFinished` (`pkg/controller/ttlafterfinished`).

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;

use crate::Planner;
use crate::objects::is_terminating;
use crate::plan::{Action, Plan};
use crate::world::{Key, KindName, Object, World, object_ref};

/// The TTL-after-finished controller.
pub struct TtlAfterFinished;

impl Planner for TtlAfterFinished {
    fn name(&self) -> &'static str {
        "ttl-after-finished-controller"
    }

    fn user(&self) -> &'static str {
        "system:serviceaccount:kube-system:ttl-after-finished-controller"
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[("batch/v1", "Job")]
    }

    fn keys(&self, _world: &World, object: &Object) -> Vec<Key> {
        match object {
            Object::Job(job) if expiry_time(job).is_some() => vec![Key::from_meta(&job.metadata)],
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let Some(job) = world.jobs.get(&key.namespace, &key.name) else { return plan };
        let Some(expires_at) = expiry_time(job) else { return plan };
        let remaining = expires_at.duration_since(now);
        if remaining.is_positive() {
            plan.requeue(remaining);
        } else {
            plan.actions.push(Action::Delete {
                target: object_ref(&**job),
                // The precondition prevents the deletion if the TTL was just extended.
                resource_version: job.metadata.resource_version.clone(),
                grace_period: None,
            });
        }
        plan
    }
}

/// Returns the time at which to delete the Job, if it has finished and has a TTL.
fn expiry_time(job: &Job) -> Option<Timestamp> {
    let seconds = job.spec.as_ref()?.ttl_seconds_after_finished?;
    let condition_type = crate::job::finished(job).filter(|_| !is_terminating(&job.metadata))?;
    let finished_at = crate::job::condition(job, condition_type)?.last_transition_time.as_ref()?.0;
    finished_at.checked_add(SignedDuration::from_secs(seconds.into())).ok()
}
