//! Creates and expires a schedule's GroupSnapshots. They never overlap, and missed times are made up for with one.

use apimachinery::schedule::Schedule;
use apimachinery::time::human_age;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::cause::{BackupWait, WaitCause};
use plan_core::namespaces::is_self_or_namespace_terminating;
use plan_core::objects::{is_terminating, label, name, namespace};
use plan_core::phases::claim_phase;
use plan_core::{Action, Key, KindName, Object, Plan, Planner, SuggestedFix, World};
use serde_json::json;

use super::expiry::{expire, expired};
use super::snapshot::sources;
use super::unchanged::candidate;
use super::{Comparison, GroupSnapshot, SCHEDULE_LABEL, SnapshotSchedule, SnapshotScheduleStatus, reasons};
use crate::backup::{API_VERSION, USER};
use crate::clock::{is_future, name_suffix, name_time};
use crate::operation::HasStatus;
use crate::restore::held_by;

/// The planner of SnapshotSchedule objects.
pub struct SnapshotSchedulePlanner;

impl SnapshotSchedulePlanner {
    /// Returns whether the schedule's plan can have a wait. Unlike the plan, this visits no complete snapshot.
    pub fn may_wait(world: &World, schedule: &SnapshotSchedule) -> bool {
        let namespace = namespace(&schedule.metadata);
        let is_own = |group: &GroupSnapshot| {
            group.metadata.namespace == schedule.metadata.namespace && group.workload() == schedule.workload()
        };
        schedule.spec.suspend
            || world.group_snapshots.unsettled().any(is_own)
            || sources(world, namespace, schedule.workload()).is_err()
    }
}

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
            Object::GroupSnapshot(group) => {
                // Any snapshot of a workload supersedes the failed ones of all its schedules.
                let failed = world.group_snapshots.unsettled().filter(|other| {
                    other.metadata.namespace == group.metadata.namespace && other.spec == group.spec
                });
                let schedules =
                    failed.chain([&**group]).filter_map(|group| label(&group.metadata, SCHEDULE_LABEL));
                schedules.map(|schedule| Key::new(namespace(&group.metadata), schedule)).collect()
            }
            // Each snapshot changes the finalizers of its PVCs, which concerns no schedule.
            Object::PersistentVolumeClaim(claim)
                if claim_phase(claim) == Some("Bound")
                    && held_by(claim).is_none()
                    && !is_terminating(&claim.metadata) =>
            {
                Vec::new()
            }
            Object::Restore(_)
            | Object::StatefulSet(_)
            | Object::Deployment(_)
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
        let times = snapshots(world, schedule).filter_map(GroupSnapshot::taken_at);
        status.last_successful_time = times.filter(|time| !is_future(*time, now)).max().map(Time);
        if schedule.spec.suspend {
            plan.wait(schedule, schedule, reasons::SUSPENDED, BackupWait::Suspended { restored_from: None });
            plan.suggest_fix(SuggestedFix::Unsuspend);
        } else {
            // Expire first, because a quota may reject the creation, which ends the plan.
            expire(world, schedule, now, &mut plan);
            start_due_run(world, schedule, now, &mut status, &mut plan);
        }
        // Writing the other fields too could undo the result of a comparison.
        plan.actions.extend(schedule.update(|stored| *stored = status).actions);
        plan
    }

    fn status_summary(&self, world: &World, object: &Object, now: Timestamp) -> Option<String> {
        let Object::SnapshotSchedule(schedule) = object else { return None };
        let age = schedule.status.last_successful_time.as_ref().map(|time| human_age(time.0, now));
        let last = age.map(|age| format!("; the last complete snapshot is {age} old")).unwrap_or_default();
        let cron = cron(schedule)?;
        let needed = expired(world, schedule, now).into_iter().filter(|(_, is_needed)| *is_needed);
        let kept = needed.fold(String::new(), |text, (group, _)| {
            let group = name(&group.metadata);
            format!(
                "{text}; groupsnapshot/{group} has writes that no later snapshot has, and stays until you delete it"
            )
        });
        let activity = match schedule.status.comparison {
            Some(Comparison::Running) => "is comparing the volumes with the last snapshot, and ",
            _ => "",
        };
        Some(format!("{activity}runs next at {}{last}{kept}", cron.format_local(cron.next(now)?)))
    }
}

/// Returns the parsed schedule, which the API has validated.
pub(super) fn cron(schedule: &SnapshotSchedule) -> Option<Schedule> {
    Schedule::parse(&schedule.spec.schedule, schedule.spec.time_zone.as_deref()).ok()
}

/// Returns the schedule's snapshots of its current workload.
pub(super) fn snapshots<'w>(
    world: &'w World,
    schedule: &'w SnapshotSchedule,
) -> impl Iterator<Item = &'w GroupSnapshot> {
    let all = world.group_snapshots.of_workload(namespace(&schedule.metadata), schedule.workload());
    all.filter(|group| {
        label(&group.metadata, SCHEDULE_LABEL) == Some(name(&schedule.metadata))
            && !is_terminating(&group.metadata)
    })
}

/// Returns the latest scheduled time that has had no run, and requeues the schedule for the next.
fn due_time(schedule: &SnapshotSchedule, now: Timestamp, plan: &mut Plan) -> Option<Timestamp> {
    let cron = cron(schedule)?;
    let last =
        schedule.status.last_schedule_time.as_ref().or(schedule.metadata.creation_timestamp.as_ref())?.0;
    let due = if is_future(last, now) {
        Timestamp::from_second(now.as_second()).ok()
    } else {
        cron.latest(last, now)
    };
    if let Some(next) = cron.next(due.unwrap_or(last)) {
        plan.requeue(next.duration_since(now));
    }
    due
}

/// Starts the run that is due: with a comparison if the latest snapshot may still be current, or else with a new one.
fn start_due_run(
    world: &World,
    schedule: &SnapshotSchedule,
    now: Timestamp,
    status: &mut SnapshotScheduleStatus,
    plan: &mut Plan,
) {
    let meta = &schedule.metadata;
    let due = due_time(schedule, now, plan);
    if !world.is_hidden("PersistentVolume")
        && let Err(message) = sources(world, namespace(meta), schedule.workload())
    {
        plan.wait(schedule, schedule, reasons::SOURCE_UNAVAILABLE, WaitCause::Reported { message });
        return;
    }
    let due = match status.comparison {
        None => due,
        Some(Comparison::Running) => None,
        Some(Comparison::Changed) => due.or(status.last_schedule_time.as_ref().map(|time| time.0)),
    };
    let Some(due) = due else { return };
    let runs: Vec<_> = snapshots(world, schedule).map(|group| &group.metadata).collect();
    let snapshot_name = format!("{}-{}", name(meta), name_suffix(name_time(due, &runs)));
    if world.group_snapshots.get(namespace(meta), &snapshot_name).is_some() {
        status.comparison = None;
    } else if snapshots(world, schedule).any(GroupSnapshot::has_work) {
        return;
    } else if status.comparison.is_none() && candidate(world, schedule, now).is_some() {
        status.comparison = Some(Comparison::Running);
    } else {
        plan.actions.push(create_snapshot(schedule, &snapshot_name));
        status.comparison = None;
    }
    status.last_schedule_time = Some(Time(due));
}

pub(super) fn create_snapshot(schedule: &SnapshotSchedule, snapshot_name: &str) -> Action {
    let meta = &schedule.metadata;
    let mut labels = json!({SCHEDULE_LABEL: name(meta)});
    if let Some(value) = label(meta, crate::protection::LABEL) {
        labels[crate::protection::LABEL] = value.into();
    }
    Action::Create(json!({
        "apiVersion": API_VERSION, "kind": "GroupSnapshot",
        "metadata": {"name": snapshot_name, "namespace": namespace(meta), "labels": labels},
        "spec": schedule.workload().to_spec(),
    }))
}
