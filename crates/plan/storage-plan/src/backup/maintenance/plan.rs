//! Verifies and then prunes each repository of a schedule after its backups, reports failures, and deletes old objects.

use jiff::{SignedDuration, Timestamp};
use plan_core::cause::BackupWait;
use plan_core::namespaces::is_self_or_namespace_terminating;
use plan_core::objects::{annotation, controller_ref, delete, label, name, namespace};
use plan_core::recovery::Purpose;
use plan_core::{Action, Key, KindName, Object, Plan, Planner, SuggestedFix, World};
use serde_json::{Value, json};

use super::reasons::{DAMAGED, FAILED, IN_PROGRESS};
use super::{BackupMaintenance, copy};
use crate::backup::pair::{Pair, is_up, name_of};
use crate::backup::recovery::TEMPORARY_ANNOTATION;
use crate::backup::schedule::is_dated_ahead;
use crate::backup::{API_VERSION, BackupSchedule, Phase, SCHEDULE_LABEL, SYSTEM_NAMESPACE, USER, pace};
use crate::clock::{is_future, was_written_before};

/// The number of finished objects that are kept of each operation and schedule.
const HISTORY_LIMIT: usize = 3;
/// The time that a client has to read the result of a listing or a dry run.
const QUERY_TTL: SignedDuration = SignedDuration::from_mins(5);

/// The planner of BackupMaintenance objects.
pub struct MaintenancePlanner;

impl Planner for MaintenancePlanner {
    fn name(&self) -> &'static str {
        "backup-maintenance-controller"
    }

    fn user(&self) -> &'static str {
        USER
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[(API_VERSION, "BackupMaintenance")]
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        if matches!(object, Object::BackupRepository(_)) {
            return Pair::all(world).map(|pair| Key::from_meta(&pair.schedule.metadata)).collect();
        }
        if matches!(object, Object::Namespace(system) if name(&system.metadata) == SYSTEM_NAMESPACE) {
            return world
                .backup_schedules
                .iter()
                .map(|schedule| Key::from_meta(&schedule.metadata))
                .collect();
        }
        if !matches!(object, Object::Backup(_) | Object::BackupSchedule(_) | Object::BackupMaintenance(_)) {
            return Vec::new();
        }
        let namespace = namespace(object.metadata());
        let schedules = world.backup_schedules.in_namespace(namespace).map(|schedule| &schedule.metadata);
        let runs = world.backup_maintenances.in_namespace(namespace).map(|run| &run.metadata);
        schedules.chain(runs).map(Key::from_meta).collect()
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        if let Some(schedule) = world.backup_schedules.get(&key.namespace, &key.name) {
            plan_schedule(world, schedule, now, &mut plan);
        }
        let Some(run) = world.backup_maintenances.get(&key.namespace, &key.name) else { return plan };
        plan.actions.extend(remove_temporary_repository(world, run));
        let run = &**run;
        let message = run.status.message.clone();
        if !run.status.phase.is_finished() {
            plan.wait(
                run,
                run,
                IN_PROGRESS,
                BackupWait::InProgress { progress: run.status.progress, message },
            );
        } else if run.needs_attention(world) {
            let reason = if found_damage(run) { DAMAGED } else { FAILED };
            plan.wait(run, run, reason, BackupWait::Failed { error: message });
            if found_damage(run) {
                let repository = run.spec.repository.clone();
                let all_namespaces = key.namespace == SYSTEM_NAMESPACE;
                plan.suggest_fix(SuggestedFix::CreateBackup { repository, all_namespaces });
            }
        } else if !is_self_or_namespace_terminating(world, &run.metadata) {
            match time_to_live(run, world, now) {
                Some(left) if left.is_positive() => plan.requeue(left),
                Some(_) => plan.actions.push(delete(run)),
                None => {}
            }
        }
        plan
    }

    fn status_summary(&self, _world: &World, object: &Object, _now: Timestamp) -> Option<String> {
        let Object::BackupMaintenance(run) = object else { return None };
        Some(format!("has finished: {}", run.status.message))
    }
}

/// Deletes the repository object of a disaster recovery once all nodes are restored.
fn remove_temporary_repository(world: &World, run: &BackupMaintenance) -> Option<Action> {
    let repository = world.backup_repositories.get("", &run.spec.repository)?;
    let mut recoveries = world.backup_maintenances.iter().filter(|run| run.spec.recover.is_some());
    let is_temporary = annotation(&repository.metadata, TEMPORARY_ANNOTATION).is_some();
    (is_temporary && recoveries.all(|run| run.status.phase.is_finished())).then(|| delete(&**repository))
}

fn plan_schedule(world: &World, schedule: &BackupSchedule, now: Timestamp, plan: &mut Plan) {
    if schedule.spec.suspend
        || Purpose::of(world) == Purpose::Rehearsal
        || is_self_or_namespace_terminating(world, &schedule.metadata)
    {
        return;
    }
    let pair = Pair::of(world, schedule);
    // Of two repositories, the copy reports the one that is down.
    if pair.is_none_or(|pair| is_up(world, pair.first)) {
        plan.actions.extend(next_run(world, schedule, None, now).map(Action::Create));
    }
    let Some(pair) = pair else { return };
    copy::do_plan(world, pair, now, plan);
    if is_up(world, pair.second) && copy::has_ended(world, pair, now) {
        let second = schedule.spec.also_to.as_deref();
        plan.actions.extend(next_run(world, schedule, second, now).map(Action::Create));
    }
}

/// Returns the object to create for a schedule's first repository, or for its `second`. Verification comes first,
/// because the damage that it finds stops a prune from removing the older backups.
fn next_run(world: &World, schedule: &BackupSchedule, second: Option<&str>, now: Timestamp) -> Option<Value> {
    let meta = &schedule.metadata;
    let spec = &schedule.spec;
    let is_in_second = |run: &BackupMaintenance| spec.also_to.as_ref() == Some(&run.spec.repository);
    let runs = || {
        let owned = world.backup_maintenances.owned_by(meta);
        owned.filter(|run| run.spec.copy.is_none() && is_in_second(run) == second.is_some())
    };
    let purpose = Purpose::of(world);
    if runs().any(|run| !run.status.phase.is_finished()) {
        return None;
    }
    let object = |backup: &str, operation: &str, options: Value| {
        let run = format!("{backup}-{operation}");
        world.backup_maintenances.get(namespace(meta), &run).is_none().then(|| json!({
            "apiVersion": API_VERSION, "kind": "BackupMaintenance",
            "metadata": {"name": run, "namespace": namespace(meta), "labels": {SCHEDULE_LABEL: name(meta)},
                "ownerReferences": [controller_ref(schedule)]},
            "spec": {"repository": second.unwrap_or(&spec.repository), operation: options},
        }))
    };
    let prune = |backup: &str| {
        if spec.retention.is_empty() || purpose != Purpose::Production {
            return None;
        }
        let options = json!({"retention": schedule.retention(), "schedule": name(meta)});
        object(backup, "prune", options)
    };
    let stored = world
        .backups
        .owned_by(meta)
        .filter(|backup| matches!(backup.status.phase, Phase::Completed | Phase::Partial))
        .filter(|backup| !is_dated_ahead(world, backup, now));
    let newest = stored.max_by_key(|backup| backup.finished_at())?;
    let latest = name(&newest.metadata);
    let ended =
        runs().filter(|run| ran_to_end(run)).filter_map(|run| run.metadata.creation_timestamp.as_ref());
    let is_due = pace::is_followed(
        schedule,
        newest,
        ended.map(|time| time.0).filter(|time| !is_future(*time, now)).max(),
        now,
    );
    let latest = &format!("{latest}{}", if second.is_some() { "-second" } else { "" });
    if spec.verify == Some(false) {
        return prune(latest).filter(|_| is_due);
    }
    let is_past = |run: &BackupMaintenance| !finished_at(run).is_some_and(|(time, _)| is_future(time, now));
    let verifications = || runs().filter(|run| run.spec.verify.is_some() && is_past(run));
    let verified = verifications().max_by_key(|run| finished_at(run));
    verified.and_then(|run| prune(name(&run.metadata).strip_suffix("-verify")?)).or_else(|| {
        let starts =
            verifications().filter(|run| ran_to_end(run)).filter_map(|run| run.status.start_time.as_ref());
        let since = starts.chain(&meta.creation_timestamp).filter(|time| !is_future(time.0, now)).max();
        object(latest, "verify", json!({"since": since})).filter(|_| is_due)
    })
}

/// The methods of [`BackupMaintenance`] that planners add.
pub trait MaintenanceExt {
    /// Returns whether the operation failed and has not been repeated since.
    fn needs_attention(&self, world: &World) -> bool;
}

impl MaintenanceExt for BackupMaintenance {
    fn needs_attention(&self, world: &World) -> bool {
        self.status.phase == Phase::Failed
            && !self.spec.is_query()
            && !is_copy_of_former_pair(self, world)
            && successors(self, world).next().is_none()
    }
}

/// Returns whether this is a schedule's copy between other repositories than it has now. Nothing repeats that.
fn is_copy_of_former_pair(run: &BackupMaintenance, world: &World) -> bool {
    let schedule = |name: &str| world.backup_schedules.get(namespace(&run.metadata), name);
    run.spec.copy.as_ref().is_some_and(|copy| {
        copy.schedule.as_deref().and_then(schedule).is_some_and(|current| {
            current.spec.repository != run.spec.repository || current.spec.also_to.as_ref() != Some(&copy.to)
        })
    })
}

fn found_damage(current: &BackupMaintenance) -> bool {
    current.status.reason.as_deref() == Some(DAMAGED)
}

fn ran_to_end(current: &BackupMaintenance) -> bool {
    match current.spec.copy.as_ref().is_some_and(|copy| copy.schedule.is_some()) {
        true => current.status.shared.is_some(),
        false => current.status.phase == Phase::Completed || found_damage(current),
    }
}

/// Returns the completion time. Revisions order the runs that finished in the same second.
fn finished_at(current: &BackupMaintenance) -> Option<(Timestamp, Option<u64>)> {
    let revision = current.metadata.resource_version.as_ref().and_then(|revision| revision.parse().ok());
    Some((current.status.completion_time.as_ref()?.0, revision))
}

/// Returns the runs of the same operation on the same repository that finished later.
fn successors<'w>(
    current: &'w BackupMaintenance,
    world: &'w World,
) -> impl Iterator<Item = &'w BackupMaintenance> {
    let namespace = namespace(&current.metadata);
    let series = move |run: &'w BackupMaintenance| {
        let spec = &run.spec;
        let copy = spec.copy.as_ref().map(|copy| (name_of(world, namespace, &copy.to), &copy.schedule));
        let ceiling =
            spec.prune.as_ref().and_then(|prune| prune.ceiling.as_ref()).map(|ceiling| ceiling.nodes);
        let operation = (spec.verify.is_some(), spec.password.is_some(), &spec.recover, copy, ceiling);
        (name_of(world, namespace, &spec.repository), operation)
    };
    world.backup_maintenances.in_namespace(namespace).map(|run| &**run).filter(move |run| {
        !run.spec.is_query()
            && finished_at(run) > finished_at(current)
            && !was_written_before(&run.metadata, &current.metadata)
            && series(run) == series(current)
    })
}

/// Returns `None` for an object to keep. A GitOps tool would recreate and so repeat one that a user named.
fn time_to_live(current: &BackupMaintenance, world: &World, now: Timestamp) -> Option<SignedDuration> {
    let schedule = label(&current.metadata, SCHEDULE_LABEL);
    schedule.or(current.metadata.generate_name.as_deref())?;
    if current.spec.is_query() {
        return Some(QUERY_TTL - now.duration_since(finished_at(current)?.0));
    }
    let later = || successors(current, world).filter(|run| label(&run.metadata, SCHEDULE_LABEL) == schedule);
    // The next verification or copy continues from the last one that ran to its end.
    let is_needed = ran_to_end(current) && !later().any(ran_to_end);
    (later().count() >= HISTORY_LIMIT && !is_needed).then_some(SignedDuration::ZERO)
}
