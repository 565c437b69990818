//! Branches: copies in namespaces of their own, which developers can be given.
//!
//! A refresh takes snapshots, and has a Restore write them into the branch's volumes. A database whose files must not
//! reach the branch first runs in a hidden namespace. [`next_step`] decides, and the backup controller executes.
//! [`BranchPlanner`] starts refreshes and ends branches.
//!
//! **Invariant: the source's data of a scrubbed database is written only to a hidden namespace.**

pub mod isolation;
mod primaries;
mod steps;
#[cfg(test)]
mod tests;

use apimachinery::schedule::Schedule;
use apimachinery::time::human_age;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Namespace;
use plan_core::cause::WaitCause;
use plan_core::identity::object_ref;
use plan_core::objects::{annotation, delete, is_terminating, label, name, namespace, uid};
use plan_core::storage::provisioner::volume_name_for;
use plan_core::{Action, Key, KindName, Object, Plan, Planner, World};
use serde_json::json;
pub use stead_api::branch::*;

pub use self::primaries::primaries;
pub use self::steps::{Step, next_step, restore_for};
use crate::backup::{self, API_VERSION};
use crate::group::SKIP_TRASH_ANNOTATION;
use crate::group::snapshot::do_plan_expiry;
use crate::operation::branch::begin;

/// The age at which a dry run is deleted.
const DRY_RUN_TTL: SignedDuration = SignedDuration::from_hours(1);

/// The `waiting_on` reasons for Branches.
pub mod reasons {
    /// The branch is being created or refreshed.
    pub const REFRESHING: &str = "Refreshing";
    /// The branch's last refresh failed.
    pub const FAILED: &str = "RefreshFailed";
}

/// Starts the refreshes of Branches, and deletes those that have expired or lost their namespace.
pub struct BranchPlanner;

impl Planner for BranchPlanner {
    fn name(&self) -> &'static str {
        "branch-controller"
    }

    fn user(&self) -> &'static str {
        backup::USER
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[(API_VERSION, "Branch")]
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        let meta = object.metadata();
        let owner = |meta| annotation(meta, OWNER)?.split_once('/').map(|(ns, name)| Key::new(ns, name));
        match object {
            Object::Branch(_) => vec![Key::from_meta(meta)],
            Object::Namespace(_) => Vec::from_iter(owner(meta)),
            Object::PersistentVolumeClaim(_) => {
                Vec::from_iter(world.namespaces.get("", namespace(meta)).and_then(|own| owner(&own.metadata)))
            }
            Object::GroupSnapshot(_) => world
                .branches
                .in_namespace(namespace(meta))
                .map(|one| Key::from_meta(&one.metadata))
                .collect(),
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let Some(branch) = world.branches.get(&key.namespace, &key.name) else { return plan };
        let branch = &**branch;
        if branch.has_work() {
            plan.wait(branch, branch, reasons::REFRESHING, WaitCause::Branch(describe(branch, now)));
        } else if branch.status.phase == BranchPhase::Failed {
            plan.wait(branch, branch, reasons::FAILED, WaitCause::Branch(describe(branch, now)));
        }
        if is_terminating(&branch.metadata) {
            return plan;
        }
        let end = end_of(branch);
        if end.is_some_and(|end| end <= now) || has_lost_namespace(world, branch) {
            plan.actions.push(delete(branch));
            return plan;
        }
        end.into_iter().for_each(|end| plan.requeue(end.duration_since(now)));
        plan.actions.extend(skip_trash(world, &key.name, branch));
        if !branch.has_work() {
            do_plan_refresh(branch, now, &mut plan);
            do_plan_snapshots(world, branch, &mut plan);
        }
        plan
    }

    fn status_summary(&self, _world: &World, object: &Object, now: Timestamp) -> Option<String> {
        let Object::Branch(branch) = object else { return None };
        Some(describe(branch, now))
    }
}

/// Describes a branch after its name.
pub fn describe(branch: &Branch, now: Timestamp) -> String {
    let status = &branch.status;
    let created = branch.metadata.creation_timestamp.as_ref().map_or(now, |time| time.0);
    let mut text = format!("is a copy of {}, {} old", branch.source(), human_age(created, now));
    text += &match &status.last_refresh_time {
        Some(time) => format!(", refreshed {} ago", human_age(time.0, now)),
        None => ", without data".to_owned(),
    };
    if let Some(end) = &branch.spec.expires_at {
        text += &format!(", expires in {}", human_age(now, end.0.max(now)));
    }
    let detail = if status.message.is_empty() { &status.progress } else { &status.message };
    match status.phase {
        _ if is_terminating(&branch.metadata) => format!("{text}; it is being removed"),
        BranchPhase::Planned => "is a dry run".to_owned(),
        BranchPhase::Ready => text,
        BranchPhase::Failed if status.evicted_from.is_some() => format!("{text}: {detail}"),
        BranchPhase::Failed => format!("{text}; its last refresh failed: {detail}"),
        phase if detail.is_empty() => format!("{text}; it is {}", phase.activity()),
        phase => format!("{text}; it is {}: {detail}", phase.activity()),
    }
}

/// Returns whether a namespace was created for this Branch.
pub fn owns(branch: &Branch, found: &Namespace) -> bool {
    label(&found.metadata, LABEL) == Some(uid(&branch.metadata))
}

/// Returns the writes after which the volumes of a branch's namespace are deleted with their PVCs, without the trash.
pub fn skip_trash(world: &World, ns: &str, branch: &Branch) -> Vec<Action> {
    if !world.namespaces.get("", ns).is_some_and(|found| owns(branch, found)) {
        return Vec::new();
    }
    // A PV with another name existed before its PVC, and may have other data.
    let volumes =
        world.claims.in_namespace(ns).filter_map(|claim| world.volumes.get("", &volume_name_for(claim)));
    let patch = json!({"metadata": {"annotations": {SKIP_TRASH_ANNOTATION: "true"}},
        "spec": {"persistentVolumeReclaimPolicy": "Delete"}});
    volumes
        .filter(|volume| annotation(&volume.metadata, SKIP_TRASH_ANNOTATION).is_none())
        .map(|volume| Action::Patch { target: object_ref(&**volume), patch: patch.clone() })
        .collect()
}

/// Returns the writes that delete all snapshots of a branch.
pub fn delete_snapshots(world: &World, branch: &Branch) -> Vec<Action> {
    let mut plan = Plan::default();
    world.group_snapshots.owned_by(&branch.metadata).for_each(|own| do_plan_expiry(world, own, &mut plan));
    plan.actions
}

fn end_of(branch: &Branch) -> Option<Timestamp> {
    let created = branch.metadata.creation_timestamp.as_ref().filter(|_| branch.spec.dry_run);
    let abandoned = created.and_then(|created| created.0.checked_add(DRY_RUN_TTL).ok());
    abandoned.or(branch.spec.expires_at.as_ref().map(|time| time.0))
}

fn has_lost_namespace(world: &World, branch: &Branch) -> bool {
    let found = world.namespaces.get("", name(&branch.metadata));
    branch.status.namespace_uid.as_deref().is_some_and(|own| {
        found.is_none_or(|found| uid(&found.metadata) != own || is_terminating(&found.metadata))
    })
}

fn do_plan_refresh(branch: &Branch, now: Timestamp, plan: &mut Plan) {
    let (spec, status) = (&branch.spec, &branch.status);
    if spec.dry_run {
        return;
    }
    let is_requested = status.phase == BranchPhase::Planned || spec.refresh != status.observed_refresh;
    let schedule =
        spec.schedule.as_deref().and_then(|cron| Schedule::parse(cron, spec.time_zone.as_deref()).ok());
    // The clock may have stepped back since.
    let last = status.last_transition_time.as_ref().map_or(now, |time| time.0.min(now));
    match schedule.and_then(|schedule| schedule.next(last)) {
        _ if is_requested => plan.actions.extend(begin(branch, now, |_| {}).actions),
        Some(due) if due <= now => {
            plan.actions.extend(begin(branch, now, |status| status.scheduled = true).actions);
        }
        Some(due) => plan.requeue(due.duration_since(now)),
        None => {}
    }
}

/// Keeps a snapshot only while it is its workload's newest, from which the next one stores only the changes.
fn do_plan_snapshots(world: &World, branch: &Branch, plan: &mut Plan) {
    for own in world.group_snapshots.owned_by(&branch.metadata).filter(|own| !is_terminating(&own.metadata)) {
        let mut all = world.group_snapshots.of_workload(namespace(&own.metadata), own.workload());
        if own.taken_at().is_none() || all.any(|other| other.taken_at() > own.taken_at()) {
            do_plan_expiry(world, own, plan);
        }
    }
}
