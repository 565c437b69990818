//! Schedules the daily check of a repository, and names the backups that it looks for.
//!
//! Objects record a backup when it is made. Without a check, they would keep vouching for it after its bucket has been
//! emptied, or replaced by a new one of the same name.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use plan_core::objects::status_patch;
use plan_core::{Plan, World};
use serde_json::json;

use super::{BackupRepository, LastBackup};

/// The annotation that makes a BackupMaintenance with `spec.list` also check the repository.
pub const ANNOTATION: &str = "stead.dev/check-repository";
/// The time between two checks.
const INTERVAL: SignedDuration = SignedDuration::from_hours(24);
/// The length of a backup's ID. Users can write annotations, and must not be able to fill a repository's status.
const ID_LEN: usize = 8;

/// Requests a check when one is due.
pub(super) fn do_plan(repository: &BackupRepository, now: Timestamp, plan: &mut Plan) {
    let status = &repository.status;
    if !status.initialized || status.check_requested {
        return;
    }
    let age = status.last_check_time.as_ref().map(|last| now.duration_since(last.0));
    match age {
        // A time that was recorded while the clock was far ahead must not stop the checks until then.
        Some(age) if age.abs() < INTERVAL => plan.requeue(INTERVAL - age),
        _ => plan.actions.push(status_patch(repository, &json!({"checkRequested": true}))),
    }
}

/// Returns the IDs of the backups in a repository that objects record.
///
/// A check must call this before it lists the repository, or a backup that finishes meanwhile seems missing.
pub fn recorded_ids(world: &World, repository: &str) -> BTreeSet<String> {
    recorded(world, |other| other == repository)
}

/// Returns the IDs of the backups that objects record in the other repositories. This one may have copies of them.
pub fn recorded_elsewhere(world: &World, repository: &str) -> BTreeSet<String> {
    recorded(world, |other| other != repository)
}

fn recorded(world: &World, is_selected: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let sets = world.stateful_sets.iter().map(|set| &set.metadata);
    let records = sets.chain(world.claims.iter().map(|claim| &claim.metadata)).filter_map(LastBackup::of);
    let annotated = records.filter(|last| is_selected(&last.repository)).map(|last| last.id);
    let backups = world.backups.iter().filter(|backup| is_selected(&backup.status.repository));
    annotated.chain(backups.map(|backup| backup.status.id.clone())).filter(|id| id.len() == ID_LEN).collect()
}
