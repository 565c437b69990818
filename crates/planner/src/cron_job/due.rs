//! Which job is due.

use apimachinery::schedule::Schedule;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::CronJobSpec;

use super::CronJobView;

/// More missed times than this are not counted.
const MAX_MISSED: usize = 100;

/// A time for which a job is to be made now.
pub(super) struct ScheduledRun {
    pub(super) at: Timestamp,
    /// How many times before it have passed without a job, up to [`MAX_MISSED`].
    pub(super) missed: usize,
}

pub(super) fn schedule(spec: &CronJobSpec) -> Result<Schedule, String> {
    Schedule::parse(&spec.schedule, spec.time_zone.as_deref())
}

/// The newest time that has passed since the last job, unless it is too late for it.
pub(super) fn due(view: &CronJobView<'_>, schedule: &Schedule) -> Option<ScheduledRun> {
    let meta = &view.cron.metadata;
    let last_schedule_time = view.cron.status.as_ref().and_then(|status| status.last_schedule_time.as_ref());
    let last = last_schedule_time.or(meta.creation_timestamp.as_ref()).map_or(view.now, |time| time.0);
    let deadline = view.spec.starting_deadline_seconds.map(SignedDuration::from_secs);
    let earliest = deadline.and_then(|deadline| view.now.checked_sub(deadline).ok());
    // What is due in the very second in which it becomes too late still counts.
    let earliest = earliest.and_then(|at| at.checked_sub(SignedDuration::from_secs(1)).ok());
    let at = schedule.latest(earliest.map_or(last, |earliest| earliest.max(last)), view.now)?;
    Some(ScheduledRun { at, missed: schedule.count(last, at, MAX_MISSED + 1).saturating_sub(1) })
}

/// How many times were missed, in words.
pub(super) fn format_missed(missed: usize) -> String {
    match missed {
        1 => "1 time".to_owned(),
        count if count < MAX_MISSED => format!("{count} times"),
        _ => format!("{MAX_MISSED} times or more"),
    }
}
