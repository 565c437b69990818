//! Creates a rehearsal for the latest complete backup of each schedule that requests one.

pub mod budget;
mod results;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use plan_core::namespaces::is_self_or_namespace_terminating;
use plan_core::objects::{
    annotation, controller_of, controller_ref, delete, guarded_patch, name, namespace, status_patch,
};
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::world::to_value;
use plan_core::{Action, Key, Object, Plan, Planner, World};
use serde_json::json;

pub(super) use self::results::is_repeated;
pub use self::results::{has_passed, passed};
use super::{Rehearsal, Restore, RestoreSpec};
use crate::backup::{self, Backup, BackupSchedule, Phase, pace};

/// The annotation of a Backup that has had its rehearsal, so that deleting the Restore does not start another.
const REHEARSED: &str = "stead.dev/rehearsed";

/// The planner of scheduled rehearsals. Its keys are BackupSchedules.
pub struct RehearsalPlanner;

impl Planner for RehearsalPlanner {
    fn name(&self) -> &'static str {
        "rehearsal-controller"
    }

    fn user(&self) -> &'static str {
        backup::USER
    }

    fn keys(&self, _world: &World, object: &Object) -> Vec<Key> {
        let meta = object.metadata();
        match object {
            Object::BackupSchedule(_) => vec![Key::from_meta(meta)],
            Object::Backup(_) | Object::Restore(_) => {
                controller_of(meta).map(|owner| Key::new(namespace(meta), &owner.name)).into_iter().collect()
            }
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let Some(schedule) = world.backup_schedules.get(&key.namespace, &key.name) else { return plan };
        let usage = budget::usage(world, schedule, now);
        // This precedes the deletions, which would otherwise lose downloads that are not recorded yet.
        if usage.time.is_some() && schedule.status.rehearsal_usage.as_ref() != Some(&usage) {
            plan.actions.push(status_patch(&**schedule, &json!({"rehearsalUsage": usage})));
        }
        let owned = world.restores.owned_by(&schedule.metadata).map(|restore| &**restore);
        let (running, mut finished): (Vec<_>, Vec<_>) = owned.partition(|restore| restore.has_work());
        finished.sort_by_key(|restore| restore.metadata.creation_timestamp.clone());
        plan.actions.extend(results::expired(world, &finished).into_iter().map(delete));
        let latest =
            latest_backup(world, schedule).filter(|backup| annotation(&backup.metadata, REHEARSED).is_none());
        let Some(latest) = latest else { return plan };
        let last = finished.last().and_then(|last| last.metadata.creation_timestamp.as_ref());
        if world.restores.get(&key.namespace, name(&latest.metadata)).is_some() {
            plan.actions
                .push(guarded_patch(latest, json!({"metadata": {"annotations": {REHEARSED: "true"}}})));
        } else if running.is_empty()
            && pace::is_followed(schedule, latest, last.map(|time| time.0), now)
            && !schedule.spec.suspend
            && !is_self_or_namespace_terminating(world, &schedule.metadata)
            && let Some(selected) = select(world, schedule, latest, &finished, usage.bytes)
        {
            let spec = RestoreSpec {
                repository: Some(match schedule.spec.also_to {
                    Some(_) => latest.status.repository.clone(),
                    None => schedule.spec.repository.clone(),
                }),
                backup: Some(latest.status.id.clone()),
                ..selected
            };
            let mut restore = to_value(&Restore { spec, ..Restore::default() });
            restore["metadata"] = json!({"name": latest.metadata.name, "namespace": key.namespace,
                "ownerReferences": [controller_ref(&**schedule)]});
            plan.actions.push(Action::Create(restore));
        }
        plan
    }
}

/// The protected workloads of one namespace. They are rehearsed together, because an application is rarely Ready
/// without its database.
struct Turn<'w> {
    namespace: &'w str,
    workloads: Vec<Workload<'w>>,
    /// The bytes of their volumes in the backup.
    size: u64,
}

fn latest_backup<'w>(world: &'w World, schedule: &'w BackupSchedule) -> Option<&'w Backup> {
    let backups = world.backups.owned_by(&schedule.metadata).map(|backup| &**backup);
    backups
        .filter(|backup| backup.status.phase == Phase::Completed)
        .max_by_key(|backup| backup.metadata.creation_timestamp.clone())
}

/// Returns the workloads that can be rehearsed from a backup, by namespace.
fn turns<'w>(world: &'w World, schedule: &'w BackupSchedule, backup: &Backup) -> Vec<Turn<'w>> {
    let mut by_namespace = BTreeMap::<&str, Vec<_>>::new();
    for entry in &schedule.status.protected {
        if entry.rehearsal
            && schedule.covers(&entry.namespace)
            && let Some(reference) = WorkloadRef::parse(&entry.workload)
            && let Some(workload) = Workload::find(world, &entry.namespace, reference)
            && crate::protection::recorded_backup(world, workload)
                .is_some_and(|last| last.id == backup.status.id)
        {
            by_namespace.entry(&entry.namespace).or_default().push(workload);
        }
    }
    let turn = |(namespace, workloads): (&'w str, Vec<Workload<'w>>)| {
        let claims = workloads.iter().flat_map(|workload| workload.claims(world));
        let claims: BTreeSet<_> =
            claims.map(|claim| format!("{namespace}/{}", name(&claim.metadata))).collect();
        let sizes = claims.iter().filter_map(|claim| backup.status.volume_sizes.get(claim));
        Turn { namespace, workloads, size: sizes.copied().fold(0, u64::saturating_add) }
    };
    by_namespace.into_iter().map(turn).collect()
}

/// Selects the workload that the schedule names. Otherwise selects the namespace whose last rehearsal is the oldest,
/// among those that fit into the rest of the month's budget. One that does not fit is thus first in a later month.
fn select(
    world: &World,
    schedule: &BackupSchedule,
    backup: &Backup,
    oldest_first: &[&Restore],
    used: u64,
) -> Option<RestoreSpec> {
    if let Some(named) = schedule.spec.rehearsal.clone() {
        return Some(RestoreSpec {
            only: vec![named.workload().argument()],
            from_namespace: named.namespace,
            rehearsal: Some(Rehearsal {
                command: named.command,
                timeout_seconds: named.timeout_seconds,
                ..Rehearsal::default()
            }),
            ..RestoreSpec::default()
        });
    }
    let budget = budget::of_backup(world, schedule, backup)?;
    let last: BTreeMap<_, _> = oldest_first
        .iter()
        .map(|restore| (restore.source_namespace(), &restore.metadata.creation_timestamp))
        .collect();
    let fitting = turns(world, schedule, backup).into_iter().filter(|turn| budget.admits(turn.size, used));
    let next = fitting.min_by_key(|turn| last.get(turn.namespace).copied())?;
    Some(RestoreSpec {
        only: next.workloads.iter().map(|workload| workload.reference().argument()).collect(),
        from_namespace: schedule.spec.all_namespaces.then(|| next.namespace.to_owned()),
        rehearsal: Some(Rehearsal {
            min_ready_seconds: Some(Rehearsal::MIN_READY_SECONDS),
            ..Rehearsal::default()
        }),
        ..RestoreSpec::default()
    })
}
