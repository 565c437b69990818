//! Records the result of a round in the status of each BackupSchedule.
//!
//! **Invariant: a schedule's status names only objects in the schedule's scope.**

use std::collections::BTreeMap;

use plan_core::objects::status_patch;
use plan_core::workload::WorkloadRef;
use plan_core::{Action, World};
use serde_json::json;

use super::space::Usage;
use super::thin::{KeptSnapshot, Snapshots};
use super::{Entry, selects};
use crate::backup::BackupSchedule;

/// The number of snapshots that an entry names.
const MAX_NAMED: usize = 3;

/// Returns the writes that make `status.protected` of all schedules current.
pub(super) fn record_entries(
    world: &World,
    usage: &Usage,
    snapshots: &Snapshots<'_>,
    entries: &[Entry],
) -> Vec<Action> {
    let mut actions = Vec::new();
    for schedule in world.backup_schedules.iter() {
        let mut named = BTreeMap::new();
        let mut statuses = Vec::new();
        let is_selected = |Entry { status, .. }: &&Entry| {
            WorkloadRef::parse(&status.workload).is_some_and(|one| selects(schedule, &status.namespace, one))
        };
        for entry in entries.iter().filter(is_selected) {
            let mut status = entry.status.clone();
            if let Some(disk) = entry.short_disk {
                let node = &usage.disks[disk].node;
                if status.snapshots {
                    status.skipped.push(format!("fewer snapshots: node {node} is short of space"));
                }
                let kept =
                    named.entry(disk).or_insert_with(|| name_kept(schedule, node, &snapshots.kept(disk)));
                status.skipped.extend(kept.clone());
            }
            statuses.push(status);
        }
        if statuses != schedule.status.protected {
            actions.push(status_patch(&**schedule, &json!({"protected": statuses})));
        }
    }
    actions
}

fn name_kept(schedule: &BackupSchedule, node: &str, kept: &[KeptSnapshot<'_>]) -> Option<String> {
    let kept: Vec<_> = kept.iter().filter(|snapshot| schedule.covers(snapshot.namespace)).collect();
    if kept.is_empty() {
        return None;
    }
    let describe = |KeptSnapshot { reason, namespace, object }: &KeptSnapshot<'_>| {
        format!("{object} -n {namespace} ({reason})")
    };
    let mut named = Vec::from_iter(kept.iter().take(MAX_NAMED).map(|snapshot| describe(snapshot))).join(", ");
    if kept.len() > MAX_NAMED {
        named += &format!(" and {} more", kept.len() - MAX_NAMED);
    }
    Some(format!("these stay on node {node} until you delete them: {named}"))
}

/// Returns the writes that make `status.protectionError` of all schedules current. Each error of the round has the
/// namespace of its object, which is empty for a PV.
pub fn record_errors(world: &World, errors: &[(String, String)]) -> Vec<Action> {
    let record = |schedule: &BackupSchedule| {
        let is_own = |namespace: &str| {
            schedule.spec.protection.is_some() && (namespace.is_empty() || schedule.covers(namespace))
        };
        let error = errors.iter().find(|(namespace, _)| is_own(namespace)).map(|(_, error)| error.as_str());
        (error.unwrap_or_default() != schedule.status.protection_error)
            .then(|| status_patch(schedule, &json!({"protectionError": error})))
    };
    world.backup_schedules.iter().filter_map(|schedule| record(schedule)).collect()
}
