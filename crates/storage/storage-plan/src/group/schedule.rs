//! Creates and expires a schedule's GroupSnapshots. They never overlap, and missed times are made up for with one.

use std::cmp::Reverse;

use apimachinery::schedule::Schedule;
use apimachinery::time::human_age;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use planner::cause::{BackupWait, WaitCause};
use planner::objects::{
    delete, is_self_or_namespace_terminating, is_terminating, label, name, namespace, status_patch,
};
use planner::world::{Key, KindName, Object, World};
use planner::{Action, Plan, Planner, SuggestedFix};
use serde_json::json;

use super::snapshot::{skip_trash, sources};
use super::{GroupSnapshot, SCHEDULE_LABEL, SnapshotSchedule, reasons};
use crate::backup::{API_VERSION, Phase, USER};
use crate::group::GroupSnapshotExt;

/// A last scheduled time further in the future than this was recorded with a wrong clock, and is ignored.
const MAX_CLOCK_STEP: SignedDuration = SignedDuration::from_hours(1);

/// The planner of SnapshotSchedule objects.
pub struct SnapshotSchedulePlanner;

impl Planner for SnapshotSchedulePlanner {
    fn name(&self) -> &'static str {
        "snapshot-schedule-controller"
    }

    fn user(&self) -> &'static str {
        USER
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[(API_VERSION, "SnapshotSchedule")]
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        match object {
            Object::SnapshotSchedule(schedule) => vec![Key::from_meta(&schedule.metadata)],
            Object::GroupSnapshot(_)
            | Object::Restore(_)
            | Object::StatefulSet(_)
            | Object::PersistentVolumeClaim(_) => {
                let schedules = world.snapshot_schedules.in_namespace(namespace(object.metadata()));
                schedules.map(|schedule| Key::from_meta(&schedule.metadata)).collect()
            }
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let Some(schedule) = world.snapshot_schedules.get(&key.namespace, &key.name) else { return plan };
        let schedule = &**schedule;
        if is_self_or_namespace_terminating(world, &schedule.metadata) {
            return plan;
        }
        let mut status = schedule.status.clone();
        status.last_successful_time =
            snapshots(world, schedule).filter_map(GroupSnapshot::taken_at).max().map(Time);
        if schedule.spec.suspend {
            plan.wait(schedule, schedule, reasons::SUSPENDED, BackupWait::Suspended { restored_from: None });
            plan.suggest_fix(SuggestedFix::Unsuspend);
        } else {
            // Expire first, because a quota may reject the creation, which ends the plan.
            expire(world, schedule, &mut plan);
            if let Some(due) = start_due_snapshot(world, schedule, now, &mut plan) {
                status.last_schedule_time = Some(Time(due));
            }
        }
        if status != schedule.status {
            plan.actions.push(status_patch(schedule, &json!(status)));
        }
        plan
    }

    fn status_summary(&self, _world: &World, object: &Object, now: Timestamp) -> Option<String> {
        let Object::SnapshotSchedule(schedule) = object else { return None };
        let age = schedule.status.last_successful_time.as_ref().map(|time| human_age(time.0, now));
        let last = age.map(|age| format!("; the last complete snapshot is {age} old")).unwrap_or_default();
        let cron = cron(schedule)?;
        Some(format!("runs next at {}{last}", cron.format_local(cron.next(now)?)))
    }
}

/// Returns the parsed schedule, which the API has validated.
fn cron(schedule: &SnapshotSchedule) -> Option<Schedule> {
    Schedule::parse(&schedule.spec.schedule, schedule.spec.time_zone.as_deref()).ok()
}

/// Returns the schedule's snapshots of its current StatefulSet.
fn snapshots<'w>(
    world: &'w World,
    schedule: &'w SnapshotSchedule,
) -> impl Iterator<Item = &'w GroupSnapshot> {
    let all = world.group_snapshots.in_namespace(namespace(&schedule.metadata)).map(|group| &**group);
    all.filter(|group| {
        label(&group.metadata, SCHEDULE_LABEL) == Some(name(&schedule.metadata))
            && group.spec.stateful_set == schedule.spec.stateful_set
            && !is_terminating(&group.metadata)
    })
}

/// Plans the GroupSnapshot that is due, and returns its scheduled time.
fn start_due_snapshot(
    world: &World,
    schedule: &SnapshotSchedule,
    now: Timestamp,
    plan: &mut Plan,
) -> Option<Timestamp> {
    let (cron, meta, set) = (cron(schedule)?, &schedule.metadata, &schedule.spec.stateful_set);
    let last = schedule.status.last_schedule_time.as_ref().or(meta.creation_timestamp.as_ref())?.0;
    let due = if last.duration_since(now) > MAX_CLOCK_STEP {
        Timestamp::from_second(now.as_second()).ok()
    } else {
        cron.latest(last, now)
    };
    if let Some(next) = cron.next(due.unwrap_or(last)) {
        plan.requeue(next.duration_since(now));
    }
    if !world.is_hidden("PersistentVolume")
        && let Err(message) = sources(world, namespace(meta), set)
    {
        plan.wait(schedule, schedule, reasons::SOURCE_UNAVAILABLE, WaitCause::Reported { message });
        return None;
    }
    let snapshot_name = format!("{}-{}", name(meta), due?.strftime("%Y%m%d-%H%M%S"));
    if world.group_snapshots.get(namespace(meta), &snapshot_name).is_none() {
        if snapshots(world, schedule).any(GroupSnapshot::has_work) {
            return None;
        }
        plan.actions.push(Action::Create(json!({
            "apiVersion": API_VERSION, "kind": "GroupSnapshot",
            "metadata": {"name": snapshot_name, "namespace": namespace(meta), "labels": {SCHEDULE_LABEL: name(meta)}},
            "spec": {"statefulSet": set},
        })));
    }
    due
}

/// Deletes the complete snapshots that the retention policy does not keep, and all failed ones but the latest.
fn expire(world: &World, schedule: &SnapshotSchedule, plan: &mut Plan) {
    let mut complete: Vec<_> =
        snapshots(world, schedule).filter_map(|group| Some((group.taken_at()?, group))).collect();
    complete.sort_by_key(|(time, _)| Reverse(*time));
    let (times, complete): (Vec<_>, Vec<_>) = complete.into_iter().unzip();
    for (group, is_kept) in complete.into_iter().zip(schedule.spec.retention.keeps(&times)) {
        if !is_kept && !is_in_use(world, group) {
            let members = world.snapshots.owned_by(&group.metadata);
            plan.actions.extend(members.filter_map(|member| skip_trash(world, member)));
            plan.actions.push(delete(group));
        }
    }
    for failed in snapshots(world, schedule).filter(|group| group.status.phase == Phase::Failed) {
        if failed.is_superseded(world) {
            plan.actions.push(delete(failed));
        } else {
            let message = "the latest snapshot failed".to_owned();
            plan.wait(schedule, failed, reasons::FAILED, WaitCause::Reported { message });
        }
    }
}

/// Returns whether a rollback to the snapshot is running.
fn is_in_use(world: &World, group: &GroupSnapshot) -> bool {
    let running =
        world.restores.in_namespace(namespace(&group.metadata)).filter(|restore| restore.is_running());
    running
        .flat_map(|restore| &restore.spec.snapshots)
        .any(|snapshot| group.status.snapshots.contains(snapshot))
}
