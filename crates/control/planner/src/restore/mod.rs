//! Restores into the running cluster: from a backup, from snapshots, or from the trash.
//!
//! New data is staged beside a volume while its pods still run. The restore then *holds* the PVCs ([`HOLD`]), deletes
//! their pods, has the nodes exchange the data, and releases the PVCs. Workloads are not scaled and PVCs are not
//! recreated, so retention policies, autoscalers and GitOps tools cannot interfere. [`next_step`] decides, and the
//! backup controller executes. **Invariant: no pod starts on a held PVC, and a PVC is released only with all of its old
//! data or all of the new.**

pub mod placement;
mod rehearsals;
mod steps;
#[cfg(test)]
mod tests;
mod types;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;

pub use apimachinery::names::parse_selection;
pub use rehearsals::RehearsalPlanner;
pub use steps::{Step, is_ephemeral_claim, next_step, release, replace_waiting_pods, unmanaged_pod};
pub use types::{
    Rehearsal, Restore, RestorePhase, RestoreSpec, RestoreStatus, RestoredVolume, ScheduledRehearsal,
};

use crate::cause::WaitCause;
use crate::objects::{annotation, delete, has_finalizer, is_terminating, name, namespace, uid};
use crate::world::object_ref;
use crate::{Key, KindName, Object, Plan, Planner, SuggestedFix, Waiting, World, backup};

/// The annotation that keeps pods from starting on a PVC. Its value is the Restore's `NAMESPACE/NAME`.
pub const HOLD: &str = "stead.dev/restoring";
/// The finalizer of a Restore that has something to clean up.
pub const FINALIZER: &str = "stead.dev/restore";
/// The label of a rehearsal's namespace. Its value is the Restore's uid.
pub const REHEARSAL_LABEL: &str = "stead.dev/rehearsal";
/// The NetworkPolicy that isolates a copy.
pub const ISOLATION_POLICY: &str = "stead-isolation";
/// The annotation of a NetworkPolicy that overrides all others and also applies to connections to the pod's node.
pub const EXCLUSIVE_POLICY: &str = "stead.dev/exclusive";
/// The age at which a dry run is deleted.
const DRY_RUN_TTL: SignedDuration = SignedDuration::from_hours(1);

/// The `waiting_on` reasons for Restores.
pub mod reasons {
    /// The restore is in progress.
    pub const RESTORING: &str = "Restoring";
    /// The restore or rehearsal has failed.
    pub const FAILED: &str = "RestoreFailed";
}

/// A wait of a Restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreWait {
    /// A step is running.
    Running {
        /// The current phase.
        phase: RestorePhase,
        /// The progress of the download, or empty.
        progress: String,
    },
    /// A step failed and is being retried.
    Retrying {
        /// The current phase.
        phase: RestorePhase,
        /// The error message.
        error: String,
    },
    /// A PVC has no volume yet.
    ClaimUnbound,
    /// A move is switching a PVC to another copy.
    ClaimMoving,
    /// A pod still uses a PVC.
    PodTerminating,
    /// A StatefulSet of a rehearsal is not Ready.
    SetNotReady,
    /// The restore has failed.
    Failed {
        /// The error message.
        error: String,
    },
}

/// Returns the Restore that holds the PVC.
pub fn held_by(claim: &PersistentVolumeClaim) -> Option<Key> {
    let (namespace, name) = annotation(&claim.metadata, HOLD)?.split_once('/')?;
    Some(Key::new(namespace, name))
}

impl RestorePhase {
    /// Describes the phase after the word "is".
    pub fn activity(self) -> &'static str {
        match self {
            Self::Pending => "checking the request",
            Self::Provisioning => "creating PVCs",
            Self::Staging => "copying data",
            Self::Stopping => "stopping pods",
            Self::Replacing => "replacing volumes",
            Self::Starting => "restoring objects",
            Self::Testing => "testing the copy",
            Self::Completed | Self::Failed => "cleaning up",
        }
    }
}

impl Restore {
    /// Returns the namespace whose data is restored.
    pub fn source_namespace(&self) -> &str {
        let own = namespace(&self.metadata);
        self.spec.from_namespace.as_deref().filter(|_| own == backup::SYSTEM_NAMESPACE).unwrap_or(own)
    }

    /// Returns the namespace that receives the data.
    pub fn target_namespace(&self) -> String {
        if self.spec.rehearsal.is_some() {
            return format!("rehearsal-{}", self.short_uid());
        }
        self.spec.to_namespace.as_deref().unwrap_or(self.source_namespace()).to_owned()
    }

    /// Returns whether the original is left unchanged.
    pub fn is_copy(&self) -> bool {
        self.target_namespace() != self.source_namespace()
    }

    /// Returns whether the restore is neither finished nor being deleted.
    pub fn is_running(&self) -> bool {
        self.status.phase < RestorePhase::Completed && !is_terminating(&self.metadata)
    }

    /// Returns whether the backup controller has steps to execute.
    pub fn has_work(&self) -> bool {
        self.is_running() || has_finalizer(&self.metadata, FINALIZER)
    }

    /// Returns the value of [`HOLD`] for this restore.
    pub fn hold_value(&self) -> String {
        format!("{}/{}", namespace(&self.metadata), name(&self.metadata))
    }

    /// Returns the first group of the uid, for derived names.
    pub fn short_uid(&self) -> &str {
        uid(&self.metadata).split('-').next().unwrap_or_default()
    }

    /// Returns whether a later attempt at the same restore exists.
    fn is_superseded(&self, world: &World) -> bool {
        world.restores.in_namespace(namespace(&self.metadata)).any(|other| {
            other.metadata.creation_timestamp > self.metadata.creation_timestamp
                && other.status.phase >= RestorePhase::Completed
                && !other.spec.dry_run
                && other.source_namespace() == self.source_namespace()
                && other.spec.rehearsal.is_some() == self.spec.rehearsal.is_some()
                && (&other.spec.only, &other.spec.to_namespace) == (&self.spec.only, &self.spec.to_namespace)
        })
    }
}

/// Reports what Restores are waiting for, and deletes abandoned dry runs.
pub struct RestorePlanner;

impl Planner for RestorePlanner {
    fn name(&self) -> &'static str {
        "restore-controller"
    }

    fn user(&self) -> &'static str {
        backup::USER
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[(backup::API_VERSION, "Restore")]
    }

    fn keys(&self, _world: &World, object: &Object) -> Vec<Key> {
        match object {
            Object::Restore(restore) => vec![Key::from_meta(&restore.metadata)],
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let Some(restore) = world.restores.get(&key.namespace, &key.name) else { return plan };
        let (restore, RestoreStatus { phase, message, progress, .. }) = (&**restore, restore.status.clone());
        if restore.spec.dry_run {
            let created = restore.metadata.creation_timestamp.as_ref().map_or(now, |time| time.0);
            match DRY_RUN_TTL - now.duration_since(created) {
                remaining if remaining.is_positive() => plan.requeue(remaining),
                _ if is_terminating(&restore.metadata) => {}
                _ => plan.actions.push(delete(restore)),
            }
        } else if phase == RestorePhase::Failed && !restore.is_superseded(world) {
            plan.wait(
                restore,
                restore,
                reasons::FAILED,
                WaitCause::Restore(RestoreWait::Failed { error: message }),
            );
            plan.suggest_fix(SuggestedFix::RepeatRestore);
        } else if restore.has_work() {
            let waiter = object_ref(restore);
            let (blocker, wait) = match next_step(world, restore) {
                Step::Wait(blocker, wait) if !world.is_hidden("PersistentVolume") => (blocker, wait),
                _ if message.is_empty() => (waiter.clone(), RestoreWait::Running { phase, progress }),
                _ => (waiter.clone(), RestoreWait::Retrying { phase, error: message }),
            };
            let since = restore.status.last_transition_time.as_ref().map(|time| time.0);
            let cause = WaitCause::Restore(wait);
            plan.waiting_on.push(Waiting {
                waiter,
                blocker,
                reason: reasons::RESTORING,
                cause,
                since,
                fix: None,
            });
        }
        plan
    }

    fn status_summary(&self, _world: &World, object: &Object, _now: Timestamp) -> Option<String> {
        let Object::Restore(restore) = object else { return None };
        Some(match restore.status.phase {
            _ if restore.spec.dry_run => "is a dry run".to_owned(),
            RestorePhase::Failed => format!("failed and has been repeated since: {}", restore.status.message),
            _ => format!("completed in {} s", restore.status.duration_seconds?),
        })
    }
}
