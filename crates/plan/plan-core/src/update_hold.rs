//! Holds the update of a StatefulSet or Deployment until its data has a snapshot. `storage_plan::update` takes it.
//!
//! A held workload records the new revision, so that `rollout undo` works as usual. It keeps scaling and replacing pods
//! with the active one, and does not advance `status.observedGeneration`, so that clients keep waiting.
//!
//! **Invariant: no pod of the new revision is created before its snapshots are complete or skipped.** No change counts
//! as harmless: a restart can pull another image, and an old version can migrate the data as well.

use std::collections::BTreeSet;

use apimachinery::annotations::{EXCLUDE_FROM_BACKUP, SKIP_SNAPSHOT, SNAPSHOT_BEFORE_UPDATE};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{Deployment, DeploymentCondition};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use stead_api::backup::{BackupSchedule, Phase, ProtectedWorkload};
use stead_api::group::GroupSnapshot;

use crate::cause::{RolloutWait, Waiting};
use crate::identity::{Key, object_ref};
use crate::namespaces::is_self_or_namespace_terminating;
use crate::objects::{annotation, controller_of, name, namespace, uid};
use crate::phases::claim_phase;
use crate::plan::Plan;
use crate::pods::{is_running_and_ready, unready_since};
use crate::related::{self, Related};
use crate::storage::matching::volume_of;
use crate::storage::provisioner::is_provisioned_by_stead;
use crate::suggested_fix::SuggestedFix;
use crate::workload::{Revision, Workload, WorkloadRef};
use crate::world::{Object, World};
use crate::{group, template};

/// The `waiting_on` reasons for held updates.
pub mod reasons {
    /// The update begins when the snapshot is complete.
    pub const AWAITING_SNAPSHOT: &str = "UpdateWaitsForSnapshot";
    /// The snapshot has failed, and the workload requires it.
    pub const SNAPSHOT_FAILED: &str = "UpdateSnapshotFailed";
    /// The only pod of a Deployment keeps running until its node has the images of the new one.
    pub const PREPARING: &str = "UpdateWaitsForImages";
    /// The only pod of a Deployment keeps running, because the new one could not start.
    pub const CANNOT_START: &str = "NewPodCannotStart";
}

/// The condition of a workload whose update has not begun, with one of the [`reasons`]. Unlike the other conditions, it
/// is about the current spec even if `status.observedGeneration` is older.
pub const HELD: &str = "stead.dev/UpdateHeld";
/// The time for which an optional snapshot delays an update. A required one counts as late after it.
pub const SNAPSHOT_TIMEOUT: SignedDuration = SignedDuration::from_secs(60);

/// The part of a workload's name that fits into the names of its snapshots and Secrets.
const MAX_PREFIX_LEN: usize = 30;
/// The number of related databases that an update snapshots, so that a large release is not quadratic.
const MAX_DATABASES: usize = 8;
/// The annotation of a ReplicaSet with the revision number under which its rollout has completed.
pub const SERVED: &str = "stead.dev/served";
/// The reason of a Deployment's `Progressing` condition once its rollout is complete.
pub const NEW_REPLICA_SET_AVAILABLE: &str = "NewReplicaSetAvailable";

/// The effect of a failed snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// The update is held.
    Required,
    /// The update is held, unless the workload has a pod that is not Ready or a volume without snapshots.
    Protective,
    /// The update continues without it.
    BestEffort,
}

/// A change of the pod template that has not begun, and that needs a snapshot.
pub struct PendingUpdate<'w> {
    /// The workload.
    pub workload: Workload<'w>,
    /// The revision that has written the data.
    pub active: Revision<'w>,
    /// The time from which the update may begin without the snapshots that it lacks. The maximum means never.
    pub optional_from: Timestamp,
    /// The name of the GroupSnapshot. Further changes share it until one of them begins.
    pub snapshot_name: String,
    /// The GroupSnapshot, once it exists.
    pub snapshot: Option<&'w GroupSnapshot>,
}

/// Returns the policy of a workload that gets snapshots before its updates.
pub fn policy(world: &World, workload: Workload<'_>) -> Option<Policy> {
    if let Some(value) = annotation(workload.metadata(), SNAPSHOT_BEFORE_UPDATE) {
        return (value == "true").then_some(Policy::Required);
    }
    let ns = workload.namespace();
    let mut schedules = world.backup_schedules.iter();
    if !schedules.any(|schedule| schedule.spec.protection.is_some() && schedule.covers(ns)) {
        return None;
    }
    // An application without volumes is protected through its database.
    let is_protected = gets_snapshots(world, workload)
        || (protection(world, workload).is_none()
            && workload.claims(world).next().is_none()
            && world.claims.in_namespace(ns).next().is_some()
            && databases(world, workload).iter().any(|database| gets_snapshots(world, database.workload)));
    is_protected.then_some(Policy::Protective)
}

/// Returns the time from which a policy lets an update do without a workload's snapshot.
fn optional_from(world: &World, workload: Workload<'_>, policy: Option<Policy>) -> Timestamp {
    match policy {
        Some(Policy::Required) => Timestamp::MAX,
        Some(Policy::Protective) if supports_snapshots(world, workload) => {
            // A pod that is starting, or that fails one probe while it is frozen, must not release the update.
            let unready = workload.pods(world).into_iter().filter(|pod| !is_running_and_ready(pod));
            let since = unready.filter_map(unready_since).min();
            since.and_then(|since| since.checked_add(SNAPSHOT_TIMEOUT).ok()).unwrap_or(Timestamp::MAX)
        }
        _ => Timestamp::MIN,
    }
}

fn supports_snapshots(world: &World, workload: Workload<'_>) -> bool {
    let names = claims_before_update(world, workload);
    let claims = names.iter().filter_map(|claim| world.claims.get(workload.namespace(), claim));
    claims.filter_map(|claim| volume_of(world, claim)).all(is_provisioned_by_stead)
}

/// A protection lists a new workload only after its next measurement, and the first update may come sooner.
fn gets_snapshots(world: &World, workload: Workload<'_>) -> bool {
    if let Some(entry) = protection(world, workload) {
        return entry.snapshots;
    }
    let ns = workload.namespace();
    let selects = |schedule: &BackupSchedule| {
        schedule.covers(ns)
            && schedule.spec.protection.as_ref().is_some_and(|one| one.selects(workload.reference()))
    };
    // A new template may have no bound PVC yet.
    let active = if workload.is_observed() { None } else { workload.active_revision(world) };
    let previous = active.iter().flat_map(Revision::shared_claims);
    let previous = previous.filter_map(|claim| world.claims.get(ns, claim)).map(|claim| &**claim);
    world.backup_schedules.iter().any(|schedule| selects(schedule))
        && !crate::namespaces::is_disposable(world, ns)
        && workload.claims(world).chain(previous).any(|claim| {
            claim_phase(claim) == Some("Bound")
                && annotation(&claim.metadata, EXCLUDE_FROM_BACKUP) != Some("true")
        })
}

fn protected(world: &World) -> impl Iterator<Item = &ProtectedWorkload> {
    world.backup_schedules.iter().flat_map(|schedule| &schedule.status.protected)
}

fn protection<'w>(world: &'w World, workload: Workload<'_>) -> Option<&'w ProtectedWorkload> {
    let entries = protected(world).filter(|entry| entry.is_about(workload.namespace(), workload.reference()));
    entries.max_by_key(|entry| entry.snapshots)
}

/// Returns the related databases that get a snapshot before a workload's update. One that has opted out, or whose disk
/// has no room for snapshots, gets none.
pub fn databases<'w>(world: &'w World, workload: Workload<'w>) -> Vec<Related<'w>> {
    let mut databases = related::databases(world, workload);
    databases.retain(|database| match annotation(database.workload.metadata(), SNAPSHOT_BEFORE_UPDATE) {
        Some(value) => value == "true",
        None => protection(world, database.workload).is_none_or(|entry| entry.snapshots),
    });
    databases.truncate(MAX_DATABASES);
    databases
}

/// Returns the PVCs of a workload's group, with those that its running pods mount but its new template does not.
pub fn claims_before_update(world: &World, workload: Workload<'_>) -> BTreeSet<String> {
    let ns = workload.namespace();
    let mut claims = group::of_workload(world, ns, workload.reference()).unwrap_or_default().claims;
    if let Some(active) = workload.active_revision(world) {
        let mounted = active.shared_claims().filter_map(|claim| world.claims.get(ns, claim));
        let own = mounted.filter(|claim| !group::is_standalone(claim));
        claims.extend(own.map(|claim| name(&claim.metadata).to_owned()));
    }
    claims
}

/// Returns whether the rollout of the active revision has completed, even if its pods have failed since.
pub fn has_served(workload: Workload<'_>, active: &Revision<'_>) -> bool {
    match workload {
        Workload::StatefulSet(set) => {
            let current = set.status.as_ref().and_then(|status| status.current_revision.as_deref());
            current == Some(name(active.metadata))
        }
        Workload::Deployment(deployment) => {
            is_rolled_out(deployment)
                || annotation(active.metadata, SERVED) == Some(&active.number.to_string())
        }
    }
}

/// Returns whether a Deployment's status reports a complete rollout. A hold removes that condition.
pub fn is_rolled_out(deployment: &Deployment) -> bool {
    let mut conditions = deployment.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.reason.as_deref() == Some(NEW_REPLICA_SET_AVAILABLE))
}

/// Returns a Deployment's condition [`HELD`].
pub fn hold_of(deployment: &Deployment) -> Option<&DeploymentCondition> {
    deployment.status.as_ref()?.conditions.iter().flatten().find(|condition| condition.type_ == HELD)
}

/// Returns the wait that the condition [`HELD`] reports.
pub fn reported_wait(plan: &Plan) -> Option<&Waiting> {
    let is_pending = |reason| [reasons::AWAITING_SNAPSHOT, reasons::PREPARING].contains(&reason);
    plan.waiting_on.iter().find(|waiting| is_blocked(waiting.reason) || is_pending(waiting.reason))
}

/// Returns whether a hold with this reason needs the user's attention.
pub fn is_blocked(reason: &str) -> bool {
    [reasons::SNAPSHOT_FAILED, reasons::CANNOT_START].contains(&reason)
}

/// Returns a prefix for the names of a workload's objects, which a successor with the same name does not share.
pub fn name_prefix(workload: Workload<'_>) -> String {
    let name = name(workload.metadata()).replace('.', "-");
    format!("{name:.MAX_PREFIX_LEN$}-{}", template::hash(uid(workload.metadata()).as_bytes()))
}

impl<'w> PendingUpdate<'w> {
    /// Returns the workload's pending update. Only the template that a Restore writes needs no snapshot.
    pub fn of(world: &'w World, workload: Workload<'w>) -> Option<Self> {
        if workload.is_observed() {
            return None;
        }
        let mut policy = policy(world, workload).or_else(|| policy_of_running_snapshot(world, workload))?;
        let active = workload.active_revision(world)?;
        let template = workload.template()?;
        let snapshot_name = format!("{}-r{}", name_prefix(workload), active.number);
        let is_exempt = active.has_template(template)
            || annotation(workload.metadata(), SKIP_SNAPSHOT) == Some(&snapshot_name)
            || is_self_or_namespace_terminating(world, workload.metadata())
            || is_paused_deployment(workload)
            || is_being_restored(world, workload)
            || !has_data(world, workload);
        if is_exempt {
            return None;
        }
        // These repair a broken workload, which is also when its snapshots fail.
        if active.is_same_version(template) || is_undo(&workload.revisions(world), template, &active.template)
        {
            policy = Policy::BestEffort;
        }
        let snapshot = world.group_snapshots.get(workload.namespace(), &snapshot_name).map(|found| &**found);
        let mut from = optional_from(world, workload, Some(policy));
        if let Some(own) = snapshot.filter(|own| own.taken_at().is_some()) {
            from = from.min(related_optional_from(world, workload, own));
        }
        Some(Self { workload, active, optional_from: from, snapshot_name, snapshot })
    }

    /// Returns the pending update if it must not begin yet.
    pub fn held(world: &'w World, workload: Workload<'w>) -> Option<Self> {
        let is_complete =
            |snapshot: &GroupSnapshot| snapshot.taken_at().is_some() && !snapshot.awaits_related();
        Self::of(world, workload).filter(|update| !update.snapshot.is_some_and(is_complete))
    }

    /// Reports the hold.
    pub fn report(&self, world: &World, now: Timestamp, plan: &mut Plan) {
        let is_failed = |snapshot: &GroupSnapshot| snapshot.status.phase == Phase::Failed;
        let complete = self.snapshot.filter(|own| own.taken_at().is_some());
        let awaited = match complete {
            Some(own) => {
                let related = world.group_snapshots.owned_by(&own.metadata).map(|snapshot| &**snapshot);
                related.filter(|snapshot| snapshot.taken_at().is_none()).max_by_key(|one| is_failed(one))
            }
            None => self.snapshot,
        };
        let is_in_time = awaited.or(complete).is_some_and(|snapshot| {
            let created = snapshot.metadata.creation_timestamp.as_ref().map_or(now, |time| time.0);
            !is_failed(snapshot) && now.duration_since(created) < SNAPSHOT_TIMEOUT
        });
        let snapshot = self.snapshot_name.clone();
        let cause = match complete {
            Some(_) => RolloutWait::RelatedSnapshots { is_in_time },
            None => RolloutWait::UpdateSnapshot { snapshot: snapshot.clone(), is_in_time },
        };
        let has_failed = self.optional_from == Timestamp::MAX && awaited.is_some_and(is_failed);
        let waiter = self.workload.object_ref();
        plan.waiting_on.push(Waiting {
            blocker: awaited.map_or_else(|| waiter.clone(), object_ref),
            waiter,
            reason: if has_failed { reasons::SNAPSHOT_FAILED } else { reasons::AWAITING_SNAPSHOT },
            cause: cause.into(),
            since: None,
            fix: Some(SuggestedFix::SkipSnapshot(snapshot)),
        });
    }
}

/// Returns the time from which an update may do without the databases that have no complete snapshot below `own`.
fn related_optional_from(world: &World, workload: Workload<'_>, own: &GroupSnapshot) -> Timestamp {
    let has_snapshot = |database: Workload<'_>| {
        let mut owned = world.group_snapshots.owned_by(&own.metadata);
        owned.any(|snapshot| snapshot.workload() == database.reference() && snapshot.taken_at().is_some())
    };
    let all = databases(world, workload).into_iter().map(|database| database.workload);
    let lacking = all.filter(|database| !has_snapshot(*database));
    let times = lacking.map(|database| optional_from(world, database, policy(world, database)));
    times.max().unwrap_or(Timestamp::MIN)
}

/// A snapshot that is running still has its time if the protection ends meanwhile.
fn policy_of_running_snapshot(world: &World, workload: Workload<'_>) -> Option<Policy> {
    let prefix = Key::new(workload.namespace(), &format!("{}-r", name_prefix(workload)));
    let mut snapshots = world.group_snapshots.with_prefix(prefix);
    let is_running = snapshots.any(|snapshot| snapshot.has_work() || snapshot.awaits_related());
    let has_opted_out = annotation(workload.metadata(), SNAPSHOT_BEFORE_UPDATE).is_some();
    (is_running && !has_opted_out).then_some(Policy::BestEffort)
}

/// Returns whether `new` first appeared before `active` did, and has not itself been undone.
fn is_undo(history: &[Revision<'_>], new: &PodTemplateSpec, active: &PodTemplateSpec) -> bool {
    let first_seen = |template| {
        let equal = history.iter().filter(|revision| revision.is_same_version(template));
        equal.map(Revision::first_number).min()
    };
    let Some(first) = first_seen(new) else { return false };
    let was_undone = history.iter().any(|older| older.first_number() < first && older.number > first);
    Some(first) < first_seen(active) && !was_undone
}

/// A paused Deployment creates no pods of a new template. Its snapshot is taken when it is resumed.
fn is_paused_deployment(workload: Workload<'_>) -> bool {
    matches!(workload, Workload::Deployment(deployment)
        if deployment.spec.as_ref().is_some_and(|spec| spec.paused == Some(true)))
}

fn is_being_restored(world: &World, workload: Workload<'_>) -> bool {
    world.restores.iter().any(|restore| {
        restore.is_running()
            && restore.status.replaced
            && restore.target_namespace() == workload.namespace()
            && restore.status.reverted.contains(&workload.reference().to_string())
    })
}

/// An application without volumes can migrate a database, in its consistency group or outside.
fn has_data(world: &World, workload: Workload<'_>) -> bool {
    let claims = claims_before_update(world, workload);
    let mut claims = claims.iter().filter_map(|claim| world.claims.get(workload.namespace(), claim));
    claims.any(|claim| claim_phase(claim) == Some("Bound")) || !databases(world, workload).is_empty()
}

/// Returns the workloads of one kind whose hold depends on `object`.
pub fn keys(world: &World, object: &Object, kind: &str) -> Vec<Key> {
    let key = |ns: &str, workload: WorkloadRef<'_>| {
        (workload.kind() == kind).then(|| Key::new(ns, workload.name()))
    };
    match object {
        Object::GroupSnapshot(snapshot) if snapshot.spec.before_update => {
            Vec::from_iter(key(namespace(&snapshot.metadata), snapshot.workload()))
        }
        // The snapshot of a related database.
        Object::GroupSnapshot(snapshot) => {
            let ns = namespace(&snapshot.metadata);
            let owner = controller_of(&snapshot.metadata)
                .and_then(|owner| world.group_snapshots.get(ns, &owner.name));
            Vec::from_iter(owner.and_then(|owner| key(ns, owner.workload())))
        }
        Object::BackupSchedule(schedule) => {
            let entries = schedule.status.protected.iter();
            entries.filter_map(|entry| key(&entry.namespace, WorkloadRef::parse(&entry.workload)?)).collect()
        }
        Object::Restore(restore) => {
            let reverted = restore.status.reverted.iter();
            reverted.filter_map(|id| key(&restore.target_namespace(), WorkloadRef::parse(id)?)).collect()
        }
        _ => Vec::new(),
    }
}
