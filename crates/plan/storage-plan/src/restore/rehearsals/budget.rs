//! Limits the bytes that the rehearsals of a protection download in each calendar month.

use apimachinery::quantity::Quantity;
use jiff::Timestamp;
use jiff::tz::Offset;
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

/// The bytes that rehearsals may download, before compression.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// Those of a month.
    pub monthly: u64,
    /// Those of one rehearsal. What exceeds a month's is taken from the next.
    largest: u64,
}

impl Budget {
    /// The default suffices to rehearse `data_size` bytes of volumes once: in a month, or in two if the repository is
    /// remote, where verification has the other half.
    pub fn new(protection: &Protection, data_size: u64, is_remote: bool) -> Self {
        let configured =
            protection.rehearsal_budget.as_ref().and_then(|budget| Quantity::parse(&budget.0).ok());
        let largest =
            configured.map_or(data_size.max(MIN_DEFAULT_BYTES), |budget| budget.value().unsigned_abs());
        Self {
            monthly: if is_remote && configured.is_none() { largest.div_ceil(2) } else { largest },
            largest,
        }
    }

    pub(super) fn admits(self, size: u64, used: u64) -> bool {
        size <= if used == 0 { self.largest } else { self.monthly.saturating_sub(used) }
    }
}

/// Returns the budget as of a backup, or `None` if the schedule's rehearsals have none.
pub(super) fn of_backup(world: &World, schedule: &BackupSchedule, backup: &Backup) -> Option<Budget> {
    let data_size = backup.status.volume_sizes.values().copied().fold(0, u64::saturating_add);
    let repository = world.backup_repositories.get("", &backup.status.repository);
    let is_remote = repository.is_some_and(|repository| !repository.spec.url.starts_with('/'));
    Some(Budget::new(budgeted(schedule)?, data_size, is_remote))
}

/// A rehearsal that the schedule names follows every backup.
fn budgeted(schedule: &BackupSchedule) -> Option<&Protection> {
    if schedule.spec.rehearsal.is_some() { None } else { schedule.spec.protection.as_ref() }
}

/// Returns the namespaces that the budget excludes in every month.
pub fn oversized<'w>(world: &'w World, schedule: &'w BackupSchedule) -> Vec<Oversized<'w>> {
    let Some(backup) = super::latest_backup(world, schedule) else { return Vec::new() };
    let Some(Budget { largest: budget, .. }) = of_backup(world, schedule, backup) else { return Vec::new() };
    if backup.status.size <= budget {
        return Vec::new();
    }
    let turns = super::turns(world, schedule, backup).into_iter().filter(|turn| turn.size > budget);
    turns.map(|turn| Oversized { namespace: turn.namespace, size: turn.size, budget }).collect()
}

/// Returns the downloads of the current month: those in the status, those of later Restores, and the
/// excess of the last month. A rehearsal counts in
/// full once it has its size, so one that fails before it reads the backup costs nothing.
pub(super) fn usage(world: &World, schedule: &BackupSchedule, now: Timestamp) -> RehearsalUsage {
    if budgeted(schedule).is_none() {
        return RehearsalUsage::default();
    }
    let month = |time: Timestamp| {
        let date = Offset::UTC.to_datetime(time);
        i64::from(date.year()) * 12 + i64::from(date.month())
    };
    let is_current = |time: &Time| month(time.0) == month(now);
    let mut recorded = schedule.status.rehearsal_usage.clone().unwrap_or_default();
    if let Some(time) = recorded.time.take_if(|time| !is_current(time)) {
        let budget =
            super::latest_backup(world, schedule).and_then(|backup| of_backup(world, schedule, backup));
        let excess =
            budget.filter(|budget| budget.monthly < budget.largest && month(time.0) + 1 == month(now));
        recorded.bytes = excess.map_or(0, |budget| recorded.bytes.saturating_sub(budget.monthly));
    }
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
