//! Counts only the time that the leader has seen pass.
//!
//! The leader records the time regularly. If two records are too far apart, the clock has stepped or no leader has run,
//! and nothing tells which. Such a gap ages no copy until a user confirms the clock.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::objects::annotation;
use stead_api::backup::retention::Span;

use super::{CeilingClock, ClockGap, interval};
use crate::backup::BackupSchedule;

/// The annotation of a BackupSchedule with a time up to which the gaps count after all.
pub const CONFIRMED_ANNOTATION: &str = "stead.dev/clock-confirmed-at";
/// The longest time between two records.
const MAX_HEARTBEAT: SignedDuration = SignedDuration::from_mins(15);
/// The delay of a record on a busy machine.
const TOLERANCE: SignedDuration = SignedDuration::from_secs(10);
/// Further gaps are merged, which can only delay a removal.
const MAX_GAPS: usize = 32;

/// Returns the time between two records.
pub(super) fn heartbeat(limit: SignedDuration) -> SignedDuration {
    interval(limit).min(MAX_HEARTBEAT)
}

/// Returns the gaps up to `now` that delay a removal, oldest first. The last one may not be recorded yet.
pub(super) fn gaps(schedule: &BackupSchedule, limit: SignedDuration, now: Timestamp) -> Vec<Span> {
    let Some(clock) = &schedule.status.clock else { return Vec::new() };
    let recorded = clock.gaps.iter().filter_map(|gap| Some((gap.from.as_ref()?.0, gap.to.as_ref()?.0)));
    let last = clock.time.as_ref().map_or(now, |time| time.0);
    let new = (now.duration_since(last) > heartbeat(limit) * 2 + TOLERANCE).then_some((last, now));
    let confirmed = annotation(&schedule.metadata, CONFIRMED_ANNOTATION).and_then(apimachinery::time::parse);
    // A clock that is set back takes the end of a gap with it.
    let clipped = recorded.chain(new).map(|(from, to)| from.max(confirmed.unwrap_or(from))..=to.min(now));
    let mut gaps = Vec::from_iter(clipped.filter(|gap| gap.start() < gap.end()));
    let horizon = count_back(&gaps, limit, now);
    gaps.retain(|gap| *gap.end() > horizon);
    if gaps.len() > MAX_GAPS {
        let oldest = gaps.remove(0);
        gaps[0] = *oldest.start()..=*gaps[0].end();
    }
    gaps
}

/// Returns the time, in whole seconds, that lies `age` before `now` without the gaps.
pub(super) fn count_back(gaps: &[Span], age: SignedDuration, now: Timestamp) -> Timestamp {
    let mut end = now;
    let mut left = age;
    for gap in gaps.iter().rev() {
        let counted = end.duration_since(*gap.end()).max(SignedDuration::ZERO);
        if counted >= left {
            break;
        }
        left -= counted;
        end = end.min(*gap.start());
    }
    Timestamp::from_second(end.as_second() - left.as_secs()).unwrap_or(Timestamp::MIN)
}

/// Returns the next record of a schedule if one is due, and otherwise the time until then.
pub(super) fn next_record(
    schedule: &BackupSchedule,
    limit: SignedDuration,
    now: Timestamp,
) -> Result<CeilingClock, SignedDuration> {
    let last = schedule.status.clock.as_ref().and_then(|clock| clock.time.as_ref());
    match last.map(|last| now.duration_since(last.0)) {
        Some(age) if !age.is_negative() && age < heartbeat(limit) => Err(heartbeat(limit) - age),
        _ => {
            let record = |gap: Span| ClockGap { from: Some(Time(*gap.start())), to: Some(Time(*gap.end())) };
            let gaps = gaps(schedule, limit, now).into_iter().map(record).collect();
            Ok(CeilingClock { time: Some(Time(now)), gaps })
        }
    }
}
