//! Creates a schedule's Backups. They never overlap, and missed times are made up for with one backup.

use apimachinery::meta::ObjectExt;
use apimachinery::quantity::Quantity;
use apimachinery::schedule::Schedule;
use apimachinery::time::human_age;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use plan_core::cause::BackupWait;
use plan_core::identity::object_ref;
use plan_core::namespaces::is_self_or_namespace_terminating;
use plan_core::objects::{annotation, controller_ref, guarded_patch, name, namespace, status_patch};
use plan_core::recovery::Purpose;
use plan_core::{Action, EventType, Key, KindName, Object, Plan, Planner, SuggestedFix, World};
use serde_json::json;

use super::new_data;
use super::pace::{self, Rest};
use super::retry::{self, Retry};
use super::{
    API_VERSION, Backup, BackupSchedule, BackupSpec, Phase, SCHEDULE_LABEL, SUSPENDED_BY_RESTORE, USER,
    reasons, resolve_repository,
};
use crate::backup::BackupExt;
use crate::clock::{is_future, name_suffix, name_time, was_written_before};

/// The longest time after a scheduled time before a backup that is not running counts as overdue.
const OVERDUE_AFTER: SignedDuration = SignedDuration::from_hours(1);
/// The same for a running backup of a schedule that skips its times while backups are slow.
const PACED_DURATION: SignedDuration = SignedDuration::from_hours(24);
/// The interval at which the missing volumes of a partial backup are checked for a retry.
const VOLUME_CHECK_INTERVAL: SignedDuration = SignedDuration::from_mins(1);

/// The planner of BackupSchedule objects.
pub struct BackupSchedulePlanner;

impl Planner for BackupSchedulePlanner {
    fn name(&self) -> &'static str {
        "backup-schedule-controller"
    }

    fn user(&self) -> &'static str {
        USER
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[(API_VERSION, "BackupSchedule")]
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        let all = || world.backup_schedules.iter().map(|schedule| Key::from_meta(&schedule.metadata));
        match object {
            Object::BackupSchedule(schedule) => vec![Key::from_meta(&schedule.metadata)],
            Object::Backup(backup) => {
                all().filter(|key| key.namespace == namespace(&backup.metadata)).collect()
            }
            Object::BackupRepository(_) => all().collect(),
            Object::Pod(pod) if new_data::may_have(pod) => protections(world, namespace(&pod.metadata)),
            Object::Restore(restore) => protections(world, &restore.target_namespace()),
            Object::Namespace(system) if name(&system.metadata) == super::SYSTEM_NAMESPACE => all().collect(),
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let Some(schedule) = world.backup_schedules.get(&key.namespace, &key.name) else { return plan };
        let schedule = &**schedule;
        let meta = &schedule.metadata;
        if is_self_or_namespace_terminating(world, meta) {
            return plan;
        }
        let mut status = schedule.status.clone();
        status.last_successful_time = last_success(world, schedule, now).map(Time);
        let is_rehearsal = Purpose::of(world) == Purpose::Rehearsal;
        status.overdue = !schedule.spec.suspend
            && !is_rehearsal
            && next_deadline(world, schedule, now).is_some_and(|(_, deadline)| deadline <= now);
        let restored_from = annotation(meta, SUSPENDED_BY_RESTORE).map(str::to_owned);
        if schedule.spec.suspend {
            plan.wait(schedule, schedule, reasons::SUSPENDED, BackupWait::Suspended { restored_from });
            plan.suggest_fix(SuggestedFix::Unsuspend);
        } else if is_rehearsal {
            plan.wait(schedule, schedule, reasons::SUSPENDED, BackupWait::Rehearsal);
        } else {
            if restored_from.is_some() {
                let patch = json!({"metadata": {"annotations": {SUSPENDED_BY_RESTORE: null}}});
                plan.actions.push(guarded_patch(schedule, patch));
            }
            let retry = retry::next(world, schedule, last_success(world, schedule, now), now);
            let started = start_due_backup(world, schedule, now, &mut plan)
                .or_else(|| start_retry(world, schedule, retry?, now, &mut plan))
                .or_else(|| start_for_new_data(world, schedule, now, &mut plan));
            if let Some(due) = started {
                status.last_schedule_time = Some(Time(due));
            }
            report_problems(world, schedule, retry, now, &mut plan);
        }
        if status != schedule.status {
            // Other planners write the other fields.
            let patch = json!({"lastScheduleTime": status.last_schedule_time,
                "lastSuccessfulTime": status.last_successful_time, "overdue": status.overdue});
            plan.actions.push(status_patch(schedule, &patch));
        }
        plan
    }

    fn status_summary(&self, world: &World, object: &Object, now: Timestamp) -> Option<String> {
        let Object::BackupSchedule(schedule) = object else { return None };
        let last = last_success(world, schedule, now).map(|time| human_age(time, now));
        let last = last.map(|age| format!("; the last complete backup is {age} old")).unwrap_or_default();
        let cron = cron(schedule)?;
        let after = Rest::of(world, schedule, now).map_or(now, |rest| rest.end.max(now));
        Some(format!("runs next at {}{last}", cron.format_local(cron.next(after)?)))
    }
}

/// Returns the parsed schedule, which the API has validated.
pub(super) fn cron(schedule: &BackupSchedule) -> Option<Schedule> {
    Schedule::parse(&schedule.spec.schedule, schedule.spec.time_zone.as_deref()).ok()
}

/// Returns the protections that cover a namespace.
fn protections(world: &World, ns: &str) -> Vec<Key> {
    let covering =
        world.backup_schedules.iter().filter(|one| one.spec.protection.is_some() && one.covers(ns));
    covering.map(|schedule| Key::from_meta(&schedule.metadata)).collect()
}

fn is_running(world: &World, schedule: &BackupSchedule) -> bool {
    world.backups.owned_by(&schedule.metadata).any(|backup| !backup.status.phase.is_finished())
}

/// Plans the Backup that is due, and returns its scheduled time.
fn start_due_backup(
    world: &World,
    schedule: &BackupSchedule,
    now: Timestamp,
    plan: &mut Plan,
) -> Option<Timestamp> {
    let cron = cron(schedule)?;
    let meta = &schedule.metadata;
    let spec = &schedule.spec;
    let last = schedule.status.last_schedule_time.as_ref().or(meta.creation_timestamp.as_ref())?.0;
    // A time that was recorded while the clock was far ahead must not stop backups until then.
    let due = if is_future(last, now) {
        Timestamp::from_second(now.as_second()).ok()
    } else if spec.protection.is_some() && schedule.status.last_schedule_time.is_none() {
        Some(last)
    } else {
        cron.latest(last, now)
    };
    if let Some(next) = cron.next(due.unwrap_or(last)) {
        plan.requeue(next.duration_since(now));
    }
    let due = due.filter(|due| !Rest::of(world, schedule, now).is_some_and(|rest| rest.includes(*due)));
    let runs: Vec<_> = world.backups.owned_by(meta).map(|backup| &backup.metadata).collect();
    let backup = scheduled_backup(schedule, &name_suffix(name_time(due?, &runs)));
    if world.backups.get(namespace(meta), backup.name()).is_none() {
        if is_running(world, schedule) {
            return None;
        }
        plan.actions.push(Action::Create(backup));
    }
    due
}

/// Plans the Backup of a retry if that is due, and returns its time.
fn start_retry(
    world: &World,
    schedule: &BackupSchedule,
    retry: Retry,
    now: Timestamp,
    plan: &mut Plan,
) -> Option<Timestamp> {
    let Retry::At(time) = retry else {
        plan.requeue(VOLUME_CHECK_INTERVAL);
        return None;
    };
    if time > now {
        plan.requeue(time.duration_since(now));
        return None;
    }
    let mut backup = scheduled_backup(schedule, &name_suffix(time));
    backup["metadata"]["annotations"] = json!({retry::ANNOTATION: "true"});
    if world.backups.get(namespace(&schedule.metadata), backup.name()).is_none() {
        let message = format!("retrying the incomplete backup as backup/{}", backup.name());
        plan.actions.push(Action::Create(backup));
        plan.record(&object_ref(schedule), EventType::Normal, "Retrying", message);
    }
    Some(time)
}

/// Plans the Backup of new or restored data if that is due, and returns its time.
fn start_for_new_data(
    world: &World,
    schedule: &BackupSchedule,
    now: Timestamp,
    plan: &mut Plan,
) -> Option<Timestamp> {
    let time = new_data::due(world, schedule, now).filter(|_| !is_running(world, schedule))?;
    if time > now {
        plan.requeue(time.duration_since(now));
        return None;
    }
    let mut backup = scheduled_backup(schedule, &name_suffix(time));
    backup["metadata"]["annotations"] = json!({new_data::ANNOTATION: "true"});
    if world.backups.get(namespace(&schedule.metadata), backup.name()).is_none() {
        plan.actions.push(Action::Create(backup));
    }
    Some(time)
}

/// Returns the limit of a schedule in bytes per second.
pub fn bandwidth_limit(schedule: &BackupSchedule) -> Option<u64> {
    Quantity::parse(&schedule.spec.bandwidth_limit.as_ref()?.0).ok()?.value().try_into().ok()
}

/// Returns a new Backup of a schedule, whose name ends with `suffix`.
pub fn scheduled_backup(schedule: &BackupSchedule, suffix: &str) -> serde_json::Value {
    let BackupSchedule { metadata: meta, spec, .. } = schedule;
    let metadata = ObjectMeta {
        name: Some(format!("{}-{suffix}", name(meta))),
        namespace: meta.namespace.clone(),
        labels: Some([(SCHEDULE_LABEL.to_owned(), name(meta).to_owned())].into()),
        owner_references: Some(vec![controller_ref(schedule)]),
        ..ObjectMeta::default()
    };
    let spec = BackupSpec {
        repository: spec.repository.clone(),
        all_namespaces: spec.all_namespaces,
        bandwidth_limit: spec.bandwidth_limit.clone(),
    };
    Backup::manifest(&metadata, &spec)
}

fn report_problems(
    world: &World,
    schedule: &BackupSchedule,
    retry: Option<Retry>,
    now: Timestamp,
    plan: &mut Plan,
) {
    let spec = &schedule.spec;
    let failed = backups(world, schedule).find(|backup| backup.needs_attention(world));
    if let Some((due, deadline)) = next_deadline(world, schedule, now) {
        if deadline > now {
            plan.requeue(deadline.duration_since(now));
        } else {
            plan.wait(schedule, schedule, reasons::OVERDUE, BackupWait::Overdue { due });
            if failed.is_none() && !is_running(world, schedule) {
                let repository = spec.repository.clone();
                let all_namespaces = spec.all_namespaces;
                plan.suggest_fix(SuggestedFix::CreateBackup { repository, all_namespaces });
            }
        }
    }
    if let Some(backup) = failed {
        let reason = if backup.status.phase == Phase::Partial { reasons::PARTIAL } else { reasons::FAILED };
        let cause = match retry {
            Some(Retry::At(time)) => {
                let scheduled = cron(schedule).and_then(|cron| cron.next(now));
                BackupWait::RetryScheduled { time: scheduled.map_or(time, |scheduled| scheduled.min(time)) }
            }
            Some(Retry::AwaitsVolume) => BackupWait::RetryAwaitsVolume,
            None => BackupWait::LastIncomplete,
        };
        plan.wait(schedule, backup, reason, cause);
    } else if !world.is_hidden("BackupRepository") {
        let error = match resolve_repository(world, namespace(&schedule.metadata), &spec.repository) {
            Ok(repository) if repository.status.reason.is_empty() => return,
            Ok(repository) => repository.status.message.clone(),
            Err(error) => error.to_string(),
        };
        plan.wait(schedule, schedule, reasons::REPOSITORY_UNAVAILABLE, BackupWait::Repository { error });
    }
}

/// Returns the Backups with the schedule's scope and repository, including manual ones.
fn backups<'w>(world: &'w World, schedule: &'w BackupSchedule) -> impl Iterator<Item = &'w Backup> {
    let spec = &schedule.spec;
    let namespace = namespace(&schedule.metadata);
    let resolved =
        resolve_repository(world, namespace, &spec.repository).ok().map(|found| name(&found.metadata));
    world.backups.in_namespace(namespace).map(|backup| &**backup).filter(move |backup| {
        backup.spec.all_namespaces == spec.all_namespaces
            && (backup.spec.repository == spec.repository || Some(&*backup.status.repository) == resolved)
    })
}

/// Returns whether a backup has finished in the future, or well after one that has really followed it. It would be the
/// latest one once the clock reaches that time, and so hide the results of new ones.
pub(super) fn is_dated_ahead(world: &World, backup: &Backup, now: Timestamp) -> bool {
    let Some(finished) = backup.finished_at() else { return false };
    let others = world.backups.in_namespace(namespace(&backup.metadata));
    let later = others.filter(|other| was_written_before(&backup.metadata, &other.metadata));
    later.filter_map(|other| other.finished_at()).chain([now]).any(|time| is_future(finished, time))
}

fn last_success(world: &World, schedule: &BackupSchedule, now: Timestamp) -> Option<Timestamp> {
    let complete = backups(world, schedule)
        .filter(|backup| backup.status.phase == Phase::Completed && !is_dated_ahead(world, backup, now));
    let starts = complete.filter_map(|backup| backup.status.start_time.as_ref());
    starts
        .chain(&schedule.status.last_successful_time)
        .map(|time| time.0)
        .filter(|time| !is_future(*time, now))
        .max()
}

/// Returns the first scheduled time after the last complete backup, and the time at which that backup is overdue.
fn next_deadline(world: &World, schedule: &BackupSchedule, now: Timestamp) -> Option<(Timestamp, Timestamp)> {
    let cron = cron(schedule)?;
    let created =
        Some(schedule.metadata.creation_timestamp.as_ref()?.0).filter(|time| !is_future(*time, now));
    let rested = Rest::of(world, schedule, now).map(|rest| rest.end);
    let due = cron.next(last_success(world, schedule, now).max(created).max(rested)?)?;
    let following = cron.next(due)?;
    let deadline = match is_running(world, schedule) {
        true if pace::is_paced(schedule) => due.checked_add(PACED_DURATION).ok()?,
        true => following,
        false => following.min(due.checked_add(OVERDUE_AFTER).ok()?),
    };
    Some((due, deadline))
}
