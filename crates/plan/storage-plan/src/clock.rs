//! Keeps schedules running, and their failures visible, after a step of the clock.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::objects::name;
pub(crate) use stead_api::backup::retention::MAX_CLOCK_STEP;

/// Returns whether a time is so far ahead that it, or `now`, was read from a wrong clock.
pub(crate) fn is_future(time: Timestamp, now: Timestamp) -> bool {
    time.duration_since(now) > MAX_CLOCK_STEP
}

/// Returns whether the last write of an object has preceded that of another, which no clock affects.
pub(crate) fn was_written_before(object: &ObjectMeta, other: &ObjectMeta) -> bool {
    let revision = |meta: &ObjectMeta| meta.resource_version.as_ref()?.parse::<u64>().ok();
    revision(object).zip(revision(other)).is_some_and(|(own, theirs)| own < theirs)
}

/// Returns the end of the name of a schedule's run.
pub(crate) fn name_suffix(time: Timestamp) -> String {
    time.strftime("%Y%m%d-%H%M%S").to_string()
}

/// Returns the time in the name of the run that is due, given the schedule's existing runs.
///
/// A clock that was set back passes the same times again. A run of that name which is not the latest is therefore an
/// earlier one, and the next second is used.
pub(crate) fn name_time(due: Timestamp, runs: &[&ObjectMeta]) -> Timestamp {
    let is_taken = |time: &Timestamp| {
        let suffix = name_suffix(*time);
        let named = runs.iter().find(|run| name(run).ends_with(&suffix));
        named.is_some_and(|named| runs.iter().any(|other| was_written_before(named, other)))
    };
    let mut seconds =
        std::iter::successors(Some(due), |time| time.checked_add(SignedDuration::from_secs(1)).ok());
    seconds.find(|time| !is_taken(time)).unwrap_or(due)
}
