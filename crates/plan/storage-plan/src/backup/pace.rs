//! The pace of a protection with the default schedule: hourly backups unless they are slow, and daily maintenance.

use std::cmp::Reverse;

use apimachinery::schedule::Schedule;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use plan_core::World;
use plan_core::objects::annotation;

use super::schedule::is_dated_ahead;
use super::{Backup, BackupSchedule, Phase};
use crate::clock::is_future;

/// An hourly schedule.
pub const HOURLY: &str = "15 * * * *";
/// The times of the maintenance, and the schedule that earlier releases gave a protection.
pub const NIGHTLY: &str = "15 3 * * *";
/// The annotation of a Backup that `stead protect` has started. It may repair a repository, or be the first in one.
pub const REQUESTED: &str = "stead.dev/requested";
/// The time between the starts of two backups, as a multiple of their duration.
const SPACING: i32 = 10;
/// The longest such time. The next full hour then follows within a day.
const MAX_SPACING: SignedDuration = SignedDuration::from_hours(23);

/// Returns the schedule of a new protection, whose second backup follows an hour after its first.
pub fn hourly_from(now: Timestamp) -> String {
    format!("{} * * * *", Offset::UTC.to_datetime(now).minute())
}

/// Returns whether a schedule is a protection with one time in each hour. Other schedules run at each of their times.
pub fn is_paced(schedule: &BackupSchedule) -> bool {
    let minute = schedule.spec.schedule.strip_suffix(" * * * *");
    schedule.spec.protection.is_some() && minute.is_some_and(|minute| minute.parse::<u8>().is_ok())
}

/// The time after a backup in which no other is due.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rest {
    /// The start of that backup.
    pub(super) start: Timestamp,
    pub(super) end: Timestamp,
}

impl Rest {
    /// Returns the rest after a protection's last complete backup. One slow backup, such as the first, has a short one.
    pub(super) fn after_last(world: &World, schedule: &BackupSchedule, now: Timestamp) -> Option<Self> {
        let own = world.backups.owned_by(&schedule.metadata);
        let complete = own
            .filter(|backup| backup.status.phase == Phase::Completed && !is_dated_ahead(world, backup, now));
        let mut spans = Vec::from_iter(complete.filter_map(|backup| span(backup)));
        spans.sort_by_key(|span| Reverse(*span));
        let [(start, last), (_, former), ..] = spans[..] else { return None };
        let spacing = last.min(former).saturating_mul(SPACING).min(MAX_SPACING);
        Some(Self { start, end: start.checked_add(spacing).ok()? })
    }

    /// Returns the rest in which a schedule skips its times.
    pub(super) fn of(world: &World, schedule: &BackupSchedule, now: Timestamp) -> Option<Self> {
        is_paced(schedule).then(|| Self::after_last(world, schedule, now))?
    }

    pub(super) fn includes(self, time: Timestamp) -> bool {
        self.start < time && time <= self.end
    }
}

fn span(backup: &Backup) -> Option<(Timestamp, SignedDuration)> {
    let start = backup.status.start_time.as_ref()?.0;
    Some((start, backup.finished_at()?.duration_since(start)))
}

/// Returns whether a backup gets a verification, a prune or a rehearsal, if the last one was created at `last`.
pub fn is_followed(
    schedule: &BackupSchedule,
    backup: &Backup,
    last: Option<Timestamp>,
    now: Timestamp,
) -> bool {
    // A time that was recorded while the clock was far ahead must not stop the maintenance until then.
    let last = last.filter(|last| is_paced(schedule) && !is_future(*last, now));
    let last = last.filter(|_| annotation(&backup.metadata, REQUESTED).is_none());
    let nightly = Schedule::parse(NIGHTLY, schedule.spec.time_zone.as_deref());
    match (last, &backup.status.start_time, nightly) {
        (Some(last), Some(started), Ok(nightly)) => nightly.latest(last, started.0).is_some(),
        _ => true,
    }
}
