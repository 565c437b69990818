//! Predicts when each backup expires, assuming that its schedule keeps running.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::schedule::Schedule;
use jiff::civil::Weekday;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, ToSpan};
use plan_core::objects::{name, namespace};
use plan_core::recovery::Purpose;
use plan_core::{Key, World};

use super::PruneSpec;
use super::expiry::{Candidate, Verdict, decide};
use crate::backup::ceiling::{self, Ceiling};
use crate::backup::retention::Retention;
use crate::backup::schedule::cron;
use crate::backup::{BackupRepository, BackupSchedule, SYSTEM_NAMESPACE, resolve_repository};

/// The number of future backups or periods that a prediction follows.
const MAX_STEPS: usize = 10_000;

/// The time from which a prune removes a backup, or the reason why none does.
pub type Expiry = Result<Timestamp, Never>;

/// The reason why a backup does not expire.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Never {
    /// No schedule made it.
    #[error("it is a manual backup")]
    Manual,
    /// Another cluster or a clone made it, or may need it.
    #[error("it belongs to another cluster")]
    OtherCluster,
    /// The schedule with this name was deleted.
    #[error("its schedule {0} no longer exists")]
    NoSchedule(String),
    /// The schedule with this name writes elsewhere.
    #[error("its schedule {0} no longer uses this repository")]
    FormerRepository(String),
    /// The schedule with this name does not run.
    #[error("its schedule {0} is suspended")]
    Suspended(String),
    /// The schedule with this name has no retention, or one that reaches too far to predict.
    #[error("its schedule {0} keeps all backups")]
    KeepsAll(String),
    /// No later backup has the data of these volumes.
    #[error("it is the last copy of {}", if .0.is_empty() { "a volume".to_owned() } else { .0.join(", ") })]
    LastCopy(Vec<String>),
    /// Later backups lack one of its volumes.
    #[error("it is the last complete backup of a workload")]
    LastComplete,
    /// A ceiling has had to leave it.
    #[error("the ceiling cannot remove it: see `stead status`")]
    BeyondCeiling,
}

/// Returns whether a schedule stores its backups in a repository.
fn writes_to(world: &World, schedule: &BackupSchedule, repository: &BackupRepository) -> bool {
    std::iter::once(&schedule.spec.repository).chain(&schedule.spec.also_to).any(|reference| {
        let found = resolve_repository(world, namespace(&schedule.metadata), reference);
        found.is_ok_and(|found| found.metadata.name == repository.metadata.name)
    })
}

/// Returns the expiry of each backup in a repository of `cluster`.
pub fn forecast(
    world: &World,
    repository: &BackupRepository,
    oldest_first: &[Candidate],
    cluster: &str,
    now: Timestamp,
) -> Vec<Expiry> {
    let mut expiries: Vec<Expiry> = vec![Err(Never::OtherCluster); oldest_first.len()];
    let mut series = BTreeMap::<_, Vec<usize>>::new();
    for (index, backup) in oldest_first.iter().enumerate().rev() {
        if backup.cluster.as_deref() == Some(cluster) && !backup.is_diverged {
            series.entry((backup.schedule.as_deref(), &backup.namespace)).or_default().push(index);
        }
    }
    for ((schedule, _), indices) in series {
        let predicted = match find_schedule(world, repository, schedule) {
            Ok((schedule, cron)) => of_series(oldest_first, &indices, schedule, &cron, cluster, now),
            Err(never) => vec![Err(never); indices.len()],
        };
        for (index, expiry) in indices.into_iter().zip(predicted) {
            expiries[index] = with_ceilings(world, repository, &oldest_first[index], expiry, now);
        }
    }
    expiries
}

fn find_schedule<'w>(
    world: &'w World,
    repository: &BackupRepository,
    tag: Option<&str>,
) -> Result<(&'w BackupSchedule, Schedule), Never> {
    let (ns, schedule_name) = tag.and_then(|tag| tag.split_once('/')).ok_or(Never::Manual)?;
    let named = || schedule_name.to_owned();
    let schedule = world.backup_schedules.get(ns, schedule_name).ok_or_else(|| Never::NoSchedule(named()))?;
    if !writes_to(world, schedule, repository) {
        Err(Never::FormerRepository(named()))
    } else if schedule.spec.retention.is_empty() {
        Err(Never::KeepsAll(named()))
    } else {
        let is_running = !schedule.spec.suspend && Purpose::of(world) == Purpose::Production;
        Ok((schedule, cron(schedule).filter(|_| is_running).ok_or_else(|| Never::Suspended(named()))?))
    }
}

/// Predicts the backups of one schedule and scope, given by their indices with the newest first.
fn of_series(
    all: &[Candidate],
    indices: &[usize],
    schedule: &BackupSchedule,
    cron: &Schedule,
    cluster: &str,
    now: Timestamp,
) -> Vec<Expiry> {
    let schedule_name = name(&schedule.metadata).to_owned();
    // Whatever the strictest policy leaves besides the newest backup, no later prune removes.
    let retention = Retention { keep_last: Some(1), ..Retention::default() };
    let strictest = PruneSpec { retention, schedule: Some(schedule_name.clone()), ..PruneSpec::default() };
    let verdicts = decide(all, &strictest, (cluster, namespace(&schedule.metadata)), now).unwrap_or_default();
    let regular =
        Vec::from_iter(indices.iter().map(|index| &all[*index]).filter(|backup| !backup.is_remnant));
    let newest = regular.iter().find(|backup| backup.time <= now).map(|backup| &backup.id);
    let retention = schedule.retention();
    let predict = |index: &usize| {
        let backup = &all[*index];
        match verdicts.get(*index) {
            Some(Verdict::Newest(labels)) => Err(Never::LastCopy(labels.clone())),
            Some(Verdict::Keep) if backup.time <= now && Some(&backup.id) != newest => {
                Err(Never::LastComplete)
            }
            Some(Verdict::Keep | Verdict::Remove) => {
                // Partial backups do not displace a complete one.
                let rivals =
                    regular.iter().filter(|other| other.missing.is_empty() || !backup.missing.is_empty());
                let later = Vec::from_iter(rivals.map(|other| other.time).filter(|time| *time > backup.time));
                by_policy(&retention, cron, backup, &later, now)
                    .ok_or_else(|| Never::KeepsAll(schedule_name.clone()))
            }
            Some(Verdict::Ignore) | None => Err(Never::OtherCluster),
        }
    };
    indices.iter().map(predict).collect()
}

/// Returns the time of the first future backup after which no rule keeps this one.
fn by_policy(
    retention: &Retention,
    cron: &Schedule,
    backup: &Candidate,
    later: &[Timestamp],
    now: Timestamp,
) -> Option<Timestamp> {
    let next = cron.next(now.max(backup.time))?;
    let lacking = (retention.keep_last.unwrap_or(0) as usize).saturating_sub(later.len() + 1);
    let mut expiry =
        std::iter::successors(Some(next), |time| cron.next(*time)).take(MAX_STEPS).nth(lacking)?;
    if let Some(within) = &retention.keep_within {
        let end =
            backup.finished_at.max(backup.time).checked_add(apimachinery::duration::parse(within)?).ok()?;
        expiry = expiry.max(cron.next(end)?);
    }
    for (count, period) in [
        (retention.keep_hourly, Period::Hour),
        (retention.keep_daily, Period::Day),
        (retention.keep_weekly, Period::Week),
        (retention.keep_monthly, Period::Month),
        (retention.keep_yearly, Period::Year),
    ] {
        let Some(count) = count else { continue };
        let ends = BTreeSet::from_iter(later.iter().chain([&next]).map(|time| period.end(*time)));
        // A rule keeps only the last backup of a period.
        if !ends.contains(&period.end(backup.time)) {
            let first_of_next =
                |time: &Timestamp| cron.next(period.end(*time)? - SignedDuration::from_secs(1));
            let lacking = (count as usize).saturating_sub(ends.len());
            expiry =
                expiry.max(std::iter::successors(Some(next), first_of_next).take(MAX_STEPS).nth(lacking)?);
        }
    }
    Some(expiry)
}

/// A calendar period in UTC.
#[derive(Clone, Copy)]
enum Period {
    Hour,
    Day,
    Week,
    Month,
    Year,
}

impl Period {
    /// Returns the start of the period after the one that contains `time`.
    fn end(self, time: Timestamp) -> Option<Timestamp> {
        let civil = TimeZone::UTC.to_datetime(time);
        let date = civil.date();
        let end = match self {
            Self::Hour => date.at(civil.hour(), 0, 0, 0).checked_add(1.hour()),
            Self::Day => date.tomorrow().map(Into::into),
            Self::Week => date.nth_weekday(1, Weekday::Monday).map(Into::into),
            Self::Month => date.last_of_month().tomorrow().map(Into::into),
            Self::Year => date.last_of_year().tomorrow().map(Into::into),
        };
        TimeZone::UTC.to_timestamp(end.ok()?).ok()
    }
}

/// Moves the expiry of one of the cluster's own backups forward to that under the strictest ceiling.
fn with_ceilings(
    world: &World,
    repository: &BackupRepository,
    backup: &Candidate,
    mut expiry: Expiry,
    now: Timestamp,
) -> Expiry {
    for schedule in world.backup_schedules.iter().filter(|schedule| ceiling::is_enforced(world, schedule)) {
        let Some(Ceiling { scope, before, .. }) = Ceiling::of(schedule, now) else { continue };
        let ns = scope.as_deref().unwrap_or(SYSTEM_NAMESPACE);
        if expiry == Err(Never::OtherCluster)
            || !repository.allows(ns)
            || scope.is_some() && scope != backup.namespace
        {
            continue;
        }
        let mut runs = ceiling::runs(world, &Key::from_meta(&schedule.metadata));
        let last = runs
            .rfind(|run| run.spec.repository == name(&repository.metadata) && run.status.ceiling.is_some());
        let mut kept =
            last.into_iter().flat_map(|run| &run.status.ceiling).flat_map(|result| &result.kept_backups);
        if kept.any(|id| backup.id.starts_with(id)) {
            expiry = expiry.map_err(|_| Never::BeyondCeiling);
        } else if let Ok(end) = now.checked_add(backup.time.duration_since(before).max(SignedDuration::ZERO))
        {
            expiry = Ok(expiry.map_or(end, |time| time.min(end)));
        }
    }
    expiry
}

#[cfg(test)]
mod tests;
