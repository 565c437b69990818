//! Records the clock of a ceiling, creates its operations, and passes it on to the generated databases.

use apimachinery::hash::fnv1a_32;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use plan_core::cause::WaitCause;
use plan_core::objects::{delete, is_terminating, label, name, namespace, status_patch};
use plan_core::{Action, Key, KindName, Object, Plan, Planner, World};
use serde_json::json;

use super::{Ceiling, CeilingResult, CeilingSpec, clock, exceeded, interval, is_enforced, logs, reasons};
use crate::backup::maintenance::BackupMaintenance;
use crate::backup::{API_VERSION, BackupSchedule, Phase, SCHEDULE_LABEL, USER};
use crate::clock::{name_suffix, was_written_before};

/// The time after which an operation that has failed or left copies is repeated, on the nodes and in a repository.
const NODES_RETRY: SignedDuration = SignedDuration::from_mins(2);
const REPOSITORY_RETRY: SignedDuration = SignedDuration::from_hours(1);

/// The planner of `spec.keepAtMost`. Its keys are those of BackupSchedules, and of the ConfigMaps of databases.
pub struct CeilingPlanner;

impl Planner for CeilingPlanner {
    fn name(&self) -> &'static str {
        "backup-ceiling-controller"
    }

    fn user(&self) -> &'static str {
        USER
    }

    fn acts_on(&self) -> &'static [KindName] {
        // With schedules here, `stead status` would report each routine write as a step that has not been taken.
        &[(API_VERSION, "BackupMaintenance")]
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        let own = Key::from_meta(object.metadata());
        let with_ceilings = || {
            let schedules = world.backup_schedules.iter().filter(|one| one.spec.keep_at_most.is_some());
            schedules.map(|schedule| Key::from_meta(&schedule.metadata))
        };
        match object {
            Object::BackupSchedule(schedule) if schedule.spec.keep_at_most.is_some() => {
                let maps = world.config_maps.iter().filter(|map| logs::Log::of_config_map(map).is_some());
                maps.map(|map| Key::from_meta(&map.metadata)).chain([own]).collect()
            }
            Object::BackupSchedule(_) => vec![own],
            Object::ConfigMap(map) if logs::Log::of_config_map(map).is_some() => vec![own],
            Object::BackupMaintenance(run) if run.status.phase.is_finished() => {
                let schedule = ceiling_of(run).and(label(&run.metadata, SCHEDULE_LABEL));
                with_ceilings().chain(schedule.map(|schedule| Key::new(&own.namespace, schedule))).collect()
            }
            Object::Backup(backup) if backup.status.phase.is_finished() => with_ceilings().collect(),
            Object::BackupRepository(_) => with_ceilings().collect(),
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        // A quota that rejects an operation must not stop the clock.
        let mut plan = Plan { independent: true, ..Plan::default() };
        if let Some(map) = world.config_maps.get(&key.namespace, &key.name) {
            plan.actions.extend(logs::publish(world, map));
        }
        let schedule = world.backup_schedules.get(&key.namespace, &key.name).map(|schedule| &**schedule);
        let Some((schedule, ceiling)) = schedule.and_then(|one| Some((one, Ceiling::of(one, now)?))) else {
            plan.actions.extend(runs(world, key).map(delete));
            let recorded = schedule.filter(|schedule| schedule.status.clock.is_some());
            plan.actions.extend(recorded.map(|schedule| status_patch(schedule, &json!({"clock": null}))));
            return plan;
        };
        match clock::next_record(schedule, ceiling.limit, now) {
            Ok(record) => {
                plan.actions.push(status_patch(schedule, &json!({"clock": record})));
                plan.requeue(clock::heartbeat(ceiling.limit));
            }
            Err(delay) => plan.requeue(delay),
        }
        let targets = targets(world, schedule);
        let is_enforced = is_enforced(world, schedule);
        for run in runs(world, key) {
            // An operation that waits must not outlast the user's change of mind.
            let is_too_strict = !is_enforced || before(run) > Some(ceiling.before);
            if !targets.contains(&&*run.spec.repository) || is_too_strict && !run.status.phase.is_finished() {
                plan.actions.push(delete(run));
            }
        }
        for target in targets.into_iter().filter(|_| is_enforced) {
            do_plan_target(world, schedule, &ceiling, target, now, &mut plan);
        }
        for found in exceeded(world, schedule, now) {
            let message = format!("{}; run `stead {}`", found.message, found.command);
            plan.wait(schedule, schedule, reasons::EXCEEDED, WaitCause::Reported { message });
        }
        plan
    }
}

/// Returns the names of the repositories to which a ceiling applies, and an empty one for the nodes.
fn targets<'w>(world: &'w World, schedule: &BackupSchedule) -> Vec<&'w str> {
    let repositories = world.backup_repositories.iter();
    let used = repositories.filter(|one| one.status.initialized && one.allows(namespace(&schedule.metadata)));
    used.map(|repository| name(&repository.metadata)).chain([""]).collect()
}

fn ceiling_of(run: &BackupMaintenance) -> Option<&CeilingSpec> {
    run.spec.prune.as_ref().filter(|prune| !prune.dry_run)?.ceiling.as_ref()
}

fn before(run: &BackupMaintenance) -> Option<Timestamp> {
    Some(ceiling_of(run)?.before.as_ref()?.0)
}

/// Returns the operations that apply the ceiling of a schedule, in the order of their last changes.
///
/// They have no owner, so that one which waits for a former repository delays no other operation of the schedule.
pub fn runs<'w>(
    world: &'w World,
    schedule: &Key,
) -> impl DoubleEndedIterator<Item = &'w BackupMaintenance> + use<'w> {
    let all = world.backup_maintenances.iter().map(|run| &**run);
    let mut own = Vec::from_iter(all.filter(|run| {
        ceiling_of(run).is_some()
            && namespace(&run.metadata) == schedule.namespace
            && label(&run.metadata, SCHEDULE_LABEL) == Some(&*schedule.name)
            && !is_terminating(&run.metadata)
    }));
    own.sort_by_key(|run| run.metadata.resource_version.as_ref().and_then(|text| text.parse::<u64>().ok()));
    own.into_iter()
}

/// Returns the last operation of a schedule that has completed on a repository, or on the nodes for an empty name.
pub(super) fn last_completed<'w>(
    world: &'w World,
    schedule: &Key,
    target: &str,
) -> Option<&'w BackupMaintenance> {
    runs(world, schedule).rfind(|run| run.spec.repository == target && run.status.phase == Phase::Completed)
}

/// Returns the result of the operation that has preceded this one.
pub fn previous_result<'w>(world: &'w World, run: &BackupMaintenance) -> Option<&'w CeilingResult> {
    let schedule = Key::new(namespace(&run.metadata), label(&run.metadata, SCHEDULE_LABEL)?);
    last_completed(world, &schedule, &run.spec.repository)?.status.ceiling.as_ref()
}

fn do_plan_target(
    world: &World,
    schedule: &BackupSchedule,
    ceiling: &Ceiling,
    target: &str,
    now: Timestamp,
    plan: &mut Plan,
) {
    let key = Key::from_meta(&schedule.metadata);
    let mut own = Vec::from_iter(runs(world, &key).filter(|run| run.spec.repository == target));
    if own.iter().any(|run| !run.status.phase.is_finished()) {
        return;
    }
    let last = own.pop();
    let completed = last_completed(world, &key, target).map(|run| name(&run.metadata));
    plan.actions.extend(own.into_iter().filter(|run| Some(name(&run.metadata)) != completed).map(delete));
    let delay = last.map_or(SignedDuration::ZERO, |last| time_until_due(world, schedule, ceiling, last, now));
    if delay.is_positive() {
        return plan.requeue(delay);
    }
    let place =
        if target.is_empty() { "nodes".to_owned() } else { format!("{:08x}", fnv1a_32(target.bytes())) };
    let run_name = format!("{}-ceiling-{place}-{}", key.name, name_suffix(now));
    if world.backup_maintenances.get(&key.namespace, &run_name).is_some() {
        return plan.requeue(SignedDuration::from_secs(1));
    }
    let spec = CeilingSpec {
        keep_at_most: schedule.spec.keep_at_most.clone().unwrap_or_default(),
        before: Some(Time(ceiling.before)),
        all_namespaces: ceiling.scope.is_none(),
        nodes: target.is_empty(),
    };
    plan.actions.push(Action::Create(json!({
        "apiVersion": API_VERSION, "kind": "BackupMaintenance",
        "metadata": {"name": run_name, "namespace": key.namespace, "labels": {SCHEDULE_LABEL: key.name}},
        "spec": {"repository": target, "prune": {"ceiling": spec}},
    })));
}

fn time_until_due(
    world: &World,
    schedule: &BackupSchedule,
    ceiling: &Ceiling,
    last: &BackupMaintenance,
    now: Timestamp,
) -> SignedDuration {
    if ceiling_of(last).map(|spec| &spec.keep_at_most) != schedule.spec.keep_at_most.as_ref() {
        return SignedDuration::ZERO;
    }
    let advance = ceiling.before.duration_since(before(last).unwrap_or_default()).abs();
    let regular = interval(ceiling.limit) - advance;
    if last.status.ceiling.as_ref().is_some_and(|result| result.kept.is_empty()) {
        return regular;
    }
    // A finding must end soon after the user has removed its cause.
    let finished = last.status.completion_time.as_ref().map_or(now, |time| time.0);
    let waited = now.duration_since(finished).abs();
    if last.spec.repository.is_empty() {
        return regular.min(NODES_RETRY - waited);
    }
    let is_later = |other: &ObjectMeta| was_written_before(&last.metadata, other);
    let backups = world.backups.iter().filter(|backup| backup.status.phase == Phase::Completed);
    let prunes = world
        .backup_maintenances
        .iter()
        .filter(|run| !run.status.removed.is_empty() && !run.spec.is_query() && ceiling_of(run).is_none());
    let mut changes = backups.map(|backup| &backup.metadata).chain(prunes.map(|run| &run.metadata));
    if changes.any(is_later) { SignedDuration::ZERO } else { regular.min(REPOSITORY_RETRY - waited) }
}
