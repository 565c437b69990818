//! Counts each workload's backups, verifications and rehearsals by day, because their objects are soon deleted.
//!
//! **Invariant: the write that counts an event also marks it as counted.** An event belongs to the day on which the
//! leader sees it, so only the current month is ever written.

mod month;
pub mod report;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use jiff::tz::Offset;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::objects::{delete, guarded_patch, name, namespace, uid};
use plan_core::phases::claim_phase;
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::{Action, Key, Object, Plan, Planner, World};
use serde_json::json;

pub use self::month::Counts;
use self::month::{Entry, KEY, Month, PREFIX};
use super::maintenance::BackupMaintenance;
use super::pace::Rest;
use super::{Backup, BackupSchedule, Phase, SYSTEM_NAMESPACE, USER, resolve_repository, schedule, selection};
use crate::clock::{MAX_CLOCK_STEP, is_future};
use crate::protection::{OtherData, is_candidate};
use crate::restore::{Restore, rehearsals};

/// The number of months that are kept, which span at least 400 days. A count is safe from a step of the clock.
const MONTHS: usize = 15;
/// The most scheduled times that one outage adds.
const MAX_DUE: usize = 10_000;

/// The planner of the records. It has one key.
pub struct RecordPlanner;

impl Planner for RecordPlanner {
    fn name(&self) -> &'static str {
        "backup-record-controller"
    }

    fn user(&self) -> &'static str {
        USER
    }

    fn keys(&self, _world: &World, object: &Object) -> Vec<Key> {
        let is_relevant = match object {
            Object::BackupSchedule(_) => true,
            Object::Backup(backup) => backup.status.phase.is_finished(),
            Object::BackupMaintenance(run) => is_verification(run),
            Object::Restore(restore) => is_rehearsal(restore),
            Object::ConfigMap(stored) => name(&stored.metadata).starts_with(PREFIX),
            _ => false,
        };
        Vec::from_iter(is_relevant.then(|| Key::new(SYSTEM_NAMESPACE, PREFIX)))
    }

    fn plan(&self, world: &World, _key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let today = Offset::UTC.to_datetime(now).date();
        let first = today.first_of_month();
        let stored = month::all(world);
        let past = Vec::from_iter(stored.range(..=first).rev().map(|(_, one)| *one));
        plan.actions.extend(past.iter().skip(MONTHS).map(|one| delete(*one)));
        let last = past.iter().find_map(|one| Month::read(one)).unwrap_or_else(|| before_any(world, now));
        let subjects = subjects(world);
        let start = if stored.contains_key(&first) { last } else { carry_over(last, &subjects) };
        let mut recorder = Recorder { month: start.clone(), day: today.day(), subjects };
        for schedule in world.backup_schedules.iter() {
            recorder.count_due(world, schedule, now, &mut plan);
        }
        recorder.count_operations(world);
        let mut month = recorder.month;
        if month.workloads != start.workloads {
            month.until = now;
            let data = json!({KEY: json!(month).to_string()});
            plan.actions.push(match stored.get(&first) {
                Some(current) => guarded_patch(*current, json!({"data": data})),
                None => {
                    Action::Create(json!({"apiVersion": "v1", "kind": "ConfigMap", "data": data, "metadata":
                    {"name": format!("{PREFIX}{}", first.strftime("%Y-%m")), "namespace": SYSTEM_NAMESPACE}}))
                }
            });
        }
        plan
    }
}

fn is_verification(run: &BackupMaintenance) -> bool {
    run.spec.verify.is_some() && run.status.phase.is_finished()
}

/// The cleanup of a failed rehearsal records the workloads that have passed.
fn is_rehearsal(restore: &Restore) -> bool {
    restore.spec.rehearses_backup() && !restore.spec.dry_run && !restore.has_work()
}

/// Returns the start of the first record. Older operations belong to no day that it covers.
fn before_any(world: &World, now: Timestamp) -> Month {
    let until = now.checked_sub(MAX_CLOCK_STEP).unwrap_or(now);
    let backups = world.backups.iter().map(|one| (&one.metadata, one.finished_at()));
    let runs =
        world.backup_maintenances.iter().map(|one| (&one.metadata, one.status.completion_time.as_ref()));
    let restores = world.restores.iter().filter(|one| !one.has_work());
    let restores = restores.map(|one| (&one.metadata, one.status.last_transition_time.as_ref()));
    let others = runs.chain(restores).map(|(meta, time)| (meta, time.map(|time| time.0)));
    let older = backups.chain(others).filter(|(_, time)| time.is_some_and(|time| time < until));
    Month { until, counted: older.map(|(meta, _)| uid(meta).to_owned()).collect(), ..Month::default() }
}

fn carry_over(mut month: Month, subjects: &BTreeMap<String, Subject<'_>>) -> Month {
    month.workloads.retain(|id, _| subjects.contains_key(id));
    month.workloads.values_mut().for_each(|entry| entry.days.clear());
    month
}

/// A workload, a custom resource or a PVC with data to back up.
struct Subject<'w> {
    namespace: &'w str,
    /// The creation of its oldest PVC.
    created: Option<Timestamp>,
    claims: BTreeSet<&'w str>,
}

/// Returns the subjects by their keys in a [`Month`].
fn subjects(world: &World) -> BTreeMap<String, Subject<'_>> {
    let workloads = Workload::all(world).filter(|workload| is_candidate(world, *workload));
    let workloads =
        workloads.map(|one| (one.namespace(), one.reference().argument(), Vec::from_iter(one.claims(world))));
    let others = OtherData::all(world).into_iter().map(|data| {
        let argument = data.workload().map_or_else(|| data.subject(), WorkloadRef::argument);
        (data.namespace(), argument, Vec::from_iter(data.claims()))
    });
    let has_data = |claim: &&PersistentVolumeClaim| {
        matches!(claim_phase(claim), Some("Bound" | "Lost")) && !selection::is_excluded(world, claim)
    };
    let mut subjects = BTreeMap::new();
    for (namespace, argument, mut claims) in workloads.chain(others) {
        claims.retain(has_data);
        let created = claims.iter().filter_map(|claim| created(&claim.metadata)).min();
        let claims = claims.into_iter().map(|claim| name(&claim.metadata)).collect();
        subjects.insert(format!("{namespace}/{argument}"), Subject { namespace, created, claims });
    }
    subjects
}

fn created(meta: &ObjectMeta) -> Option<Timestamp> {
    meta.creation_timestamp.as_ref().map(|time| time.0)
}

struct Recorder<'w> {
    month: Month,
    day: i8,
    subjects: BTreeMap<String, Subject<'w>>,
}

impl Recorder<'_> {
    /// Adds the counts that `change` returns for each subject.
    fn count(&mut self, mut change: impl FnMut(&str, &Subject<'_>, &mut Entry) -> Option<Counts>) {
        for (id, subject) in &self.subjects {
            let mut entry = self.month.workloads.get(id).cloned().unwrap_or_default();
            if let Some(counts) = change(id, subject, &mut entry) {
                entry.claims.extend(subject.claims.iter().map(|claim| (*claim).to_owned()));
                entry.add(self.day, counts);
                self.month.workloads.insert(id.clone(), entry);
            }
        }
    }

    fn count_due(&mut self, world: &World, schedule: &BackupSchedule, now: Timestamp, plan: &mut Plan) {
        let Some(cron) = schedule::cron(schedule) else { return };
        if let Some(next) = cron.next(now) {
            plan.requeue(next.duration_since(now));
        }
        // The clock was far ahead.
        let until = Some(self.month.until).filter(|until| !is_future(*until, now));
        let until = until.unwrap_or_else(|| now.checked_sub(MAX_CLOCK_STEP).unwrap_or(now));
        let after = created(&schedule.metadata).map_or(until, |created| created.max(until));
        let rest = Rest::of(world, schedule, now);
        let times = std::iter::successors(cron.next(after), |time| cron.next(*time));
        let times = times.take_while(|time| *time <= now).take(MAX_DUE);
        let times = Vec::from_iter(times.filter(|time| !rest.is_some_and(|rest| rest.includes(*time))));
        let key = format!("{}/{}", namespace(&schedule.metadata), name(&schedule.metadata));
        self.count(|_, subject, entry| {
            let own = times.iter().filter(|time| Some(**time) > subject.created).count();
            let due = u32::try_from(own).ok().filter(|due| *due > 0 && schedule.covers(subject.namespace))?;
            let was_served = entry.awaited.insert(key.clone());
            Some(Counts { due, missed: due - u32::from(was_served), ..Counts::default() })
        });
    }

    fn count_operations(&mut self, world: &World) {
        let counted = std::mem::take(&mut self.month.counted);
        let mut existing = BTreeSet::new();
        let mut is_new = |meta: &ObjectMeta| {
            existing.insert(uid(meta).to_owned());
            !counted.contains(uid(meta))
        };
        let stored =
            world.backups.iter().filter(|one| matches!(one.status.phase, Phase::Completed | Phase::Partial));
        stored.filter(|one| is_new(&one.metadata)).for_each(|backup| self.count_backup(backup));
        let runs =
            world.backup_maintenances.iter().filter(|run| is_verification(run) && is_new(&run.metadata));
        runs.for_each(|run| self.count_verification(world, run));
        let restores = world.restores.iter().filter(|one| is_rehearsal(one) && is_new(&one.metadata));
        restores.for_each(|restore| self.count_rehearsal(restore));
        self.month.counted = existing;
    }

    fn count_backup(&mut self, backup: &Backup) {
        let status = &backup.status;
        self.count(|_, subject, entry| {
            let labels =
                Vec::from_iter(subject.claims.iter().map(|claim| format!("{}/{claim}", subject.namespace)));
            // A PVC that was added meanwhile is neither stored nor a gap.
            let is_stored = labels.iter().any(|label| status.volume_sizes.contains_key(label))
                && !status.gaps.iter().any(|gap| labels.contains(&gap.name));
            is_stored.then(|| {
                entry.awaited.clear();
                entry.repositories.insert(status.repository.clone());
                Counts { made: 1, ..Counts::default() }
            })
        });
    }

    fn count_verification(&mut self, world: &World, run: &BackupMaintenance) {
        let scope = namespace(&run.metadata);
        let Ok(repository) = resolve_repository(world, scope, &run.spec.repository) else { return };
        let passed = u32::from(run.status.phase == Phase::Completed);
        self.count(|_, subject, entry| {
            let is_covered = [SYSTEM_NAMESPACE, subject.namespace].contains(&scope)
                && entry.repositories.contains(name(&repository.metadata));
            is_covered.then(|| Counts {
                verifications_passed: passed,
                verifications_failed: 1 - passed,
                ..Counts::default()
            })
        });
    }

    fn count_rehearsal(&mut self, restore: &Restore) {
        let source = restore.source_namespace();
        let only = &restore.spec.only;
        self.count(|id, subject, _| {
            let own = WorkloadRef::parse(id.split_once('/')?.1)?;
            let passed = u32::from(rehearsals::has_passed(restore, own));
            let is_selected =
                only.is_empty() || only.iter().any(|entry| WorkloadRef::parse(entry) == Some(own));
            (subject.namespace == source && is_selected).then(|| Counts {
                rehearsals_passed: passed,
                rehearsals_failed: 1 - passed,
                ..Counts::default()
            })
        });
    }
}
