//! Limits the bytes that the rehearsals of a protection download in each calendar month.

use apimachinery::quantity::Quantity;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::World;

use crate::backup::{Backup, BackupSchedule, Protection, RehearsalUsage};

/// The lowest default budget, with which small installations rehearse every night.
pub const MIN_DEFAULT_BYTES: u64 = 50 << 30;

/// A namespace that is never rehearsed, because it is larger than the whole budget.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Oversized<'w> {
    /// Its name.
    pub namespace: &'w str,
    /// The bytes of its rehearsal.
    pub size: u64,
    /// The monthly budget in bytes.
    pub budget: u64,
}

/// Returns the monthly budget in bytes. The default suffices to rehearse `data_size` bytes of volumes once.
pub fn monthly(protection: &Protection, data_size: u64) -> u64 {
    let configured = protection.rehearsal_budget.as_ref().and_then(|budget| Quantity::parse(&budget.0).ok());
    configured.map_or(data_size.max(MIN_DEFAULT_BYTES), |budget| budget.value().unsigned_abs())
}

/// Returns the monthly budget as of a backup, or `None` if the schedule's rehearsals have none.
pub(super) fn of_backup(schedule: &BackupSchedule, backup: &Backup) -> Option<u64> {
    let data_size = backup.status.volume_sizes.values().copied().fold(0, u64::saturating_add);
    Some(monthly(budgeted(schedule)?, data_size))
}

/// A rehearsal that the schedule names follows every backup.
fn budgeted(schedule: &BackupSchedule) -> Option<&Protection> {
    if schedule.spec.rehearsal.is_some() { None } else { schedule.spec.protection.as_ref() }
}

/// Returns the namespaces that the budget excludes in every month.
pub fn oversized<'w>(world: &'w World, schedule: &'w BackupSchedule) -> Vec<Oversized<'w>> {
    let Some(backup) = super::latest_backup(world, schedule) else { return Vec::new() };
    let Some(budget) = of_backup(schedule, backup) else { return Vec::new() };
    if backup.status.size <= budget {
        return Vec::new();
    }
    let turns = super::turns(world, schedule, backup).into_iter().filter(|turn| turn.size > budget);
    turns.map(|turn| Oversized { namespace: turn.namespace, size: turn.size, budget }).collect()
}

/// Returns the downloads of the current month: those in the status, and those of later Restores. A rehearsal counts in
/// full once it has its size, so one that fails before it reads the backup costs nothing.
pub(super) fn usage(world: &World, schedule: &BackupSchedule, now: Timestamp) -> RehearsalUsage {
    if budgeted(schedule).is_none() {
        return RehearsalUsage::default();
    }
    let month = |time: Timestamp| time.strftime("%Y-%m").to_string();
    let is_current = |time: &Time| month(time.0) == month(now);
    let recorded = schedule.status.rehearsal_usage.clone();
    let recorded = recorded.filter(|usage| usage.time.as_ref().is_some_and(is_current)).unwrap_or_default();
    let mut usage = recorded.clone();
    for restore in world.restores.owned_by(&schedule.metadata) {
        let created = &restore.metadata.creation_timestamp;
        if let Some(size) = restore.status.download_size
            && *created > recorded.time
            && created.as_ref().is_some_and(is_current)
        {
            usage.bytes = usage.bytes.saturating_add(size);
            usage.time = usage.time.max(created.clone());
        }
    }
    usage
}
