//! Parses the times that users write in flags and queries.

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp, ToSpan};

use super::EARLIEST;

const ADVICE: &str = "use an age such as 90m or 7d, or a time such as 13:14, 'yesterday 18:00' or \
                      '2026-01-02 09:30+01:00', which is in UTC unless it has an offset";
const LAST_SECOND: Time = Time::constant(23, 59, 59, 0);

/// Parses a bound of a time range: an age (`12h`, `7d`), a day (`2026-01-02`, `yesterday`, `today`), a day and a time,
/// or a time of day, which stands for its latest occurrence. A day alone stands for its start. A time without an offset
/// is in UTC.
///
/// # Errors
///
/// Returns a message with the accepted forms.
pub fn parse_bound(text: &str, now: Timestamp) -> Result<Timestamp, &'static str> {
    parse(text, now, Time::midnight()).ok_or(ADVICE)
}

/// Like [`parse_bound`], but a day alone stands for its last second.
///
/// # Errors
///
/// Returns a message with the accepted forms.
pub fn parse_end(text: &str, now: Timestamp) -> Result<Timestamp, &'static str> {
    parse(text, now, LAST_SECOND).ok_or(ADVICE)
}

fn parse(text: &str, now: Timestamp, default_time: Time) -> Option<Timestamp> {
    // Messages print times with this suffix.
    let text = text.trim_end_matches(" UTC");
    let text = &text.replace(" +", "+").replace(" -", "-");
    let time = if let Some(age) = crate::duration::parse_with_days(text.trim_end_matches(" ago")) {
        before(now, age)
    } else if let Some(rest) = text.strip_prefix("yesterday") {
        on_recent_day(now, 1, rest, default_time)
    } else if let Some(rest) = text.strip_prefix("today") {
        on_recent_day(now, 0, rest, default_time)
    } else if matches!(text.find(':'), Some(1 | 2)) {
        latest_occurrence(now, text)
    } else {
        with_date(text, default_time)
    };
    time.filter(|time| *time >= EARLIEST)
}

fn before(now: Timestamp, age: SignedDuration) -> Option<Timestamp> {
    if age.is_negative() {
        return None;
    }
    now.checked_sub(age).ok()
}

/// Parses a time of day with an optional offset, such as `9:30` or `13:14:15+02:00`.
fn time_of_day(text: &str) -> Option<(Time, Offset)> {
    let padding = match text.find(':')? {
        1 => "0",
        _ => "",
    };
    let text = format!("2000-01-01T{padding}{text}");
    let pieces = Pieces::parse(&text).ok()?;
    let offset = pieces.to_numeric_offset();
    // A zone's name would be ignored.
    if offset.is_none() && pieces.time_zone_annotation().is_some() {
        return None;
    }
    Some((pieces.time()?, offset.unwrap_or(Offset::UTC)))
}

/// Returns a time `days` days before today. The offset of that time also decides which day it is today.
fn on_recent_day(now: Timestamp, days: i8, rest: &str, default_time: Time) -> Option<Timestamp> {
    let (time, offset) = match rest {
        "" => (default_time, Offset::UTC),
        _ => time_of_day(rest.strip_prefix(' ')?)?,
    };
    let day = offset.to_datetime(now).date().checked_sub(days.days()).ok()?;
    offset.to_timestamp(day.to_datetime(time)).ok()
}

fn latest_occurrence(now: Timestamp, text: &str) -> Option<Timestamp> {
    let (time, offset) = time_of_day(text)?;
    let today = offset.to_timestamp(offset.to_datetime(now).date().to_datetime(time)).ok()?;
    if today <= now {
        return Some(today);
    }
    before(today, SignedDuration::from_hours(24))
}

fn with_date(text: &str, default_time: Time) -> Option<Timestamp> {
    if let Ok(time) = text.parse() {
        return Some(time);
    }
    // A zone's name would be ignored.
    if text.contains('[') {
        return None;
    }
    let civil = match Pieces::parse(text).ok()?.time() {
        Some(_) => text.parse::<DateTime>().ok()?,
        None => text.parse::<Date>().ok()?.to_datetime(default_time),
    };
    Offset::UTC.to_timestamp(civil).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::format_seconds;

    const NOW: &str = "2026-01-10T12:00:00Z";

    #[test]
    fn times_are_ages_days_or_clock_times() {
        let now = NOW.parse().unwrap();
        for (text, expected) in [
            ("1h", "2026-01-10T11:00:00Z"),
            ("90m ago", "2026-01-10T10:30:00Z"),
            ("7d", "2026-01-03T12:00:00Z"),
            ("1d12h", "2026-01-09T00:00:00Z"),
            ("9:30", "2026-01-10T09:30:00Z"),
            ("13:14", "2026-01-09T13:14:00Z"),
            ("23:00:05", "2026-01-09T23:00:05Z"),
            ("13:00+02:00", "2026-01-10T11:00:00Z"),
            ("today 9:30", "2026-01-10T09:30:00Z"),
            ("yesterday 18:00", "2026-01-09T18:00:00Z"),
            ("yesterday 18:00 -05:00", "2026-01-09T23:00:00Z"),
            // There it is already 11 January.
            ("yesterday 18:00+13:00", "2026-01-10T05:00:00Z"),
            ("2026-01-02 09:30", "2026-01-02T09:30:00Z"),
            ("2026-01-02 09:30:05 UTC", "2026-01-02T09:30:05Z"),
            ("2026-01-02T09:30:00+01:00", "2026-01-02T08:30:00Z"),
        ] {
            for parse in [parse_bound, parse_end] {
                assert_eq!(parse(text, now).map(format_seconds).as_deref(), Ok(expected), "{text}");
            }
        }
    }

    #[test]
    fn day_stands_for_its_start_or_its_end() {
        let now = NOW.parse().unwrap();
        for (text, day) in
            [("2026-01-02", "2026-01-02"), ("yesterday", "2026-01-09"), ("today", "2026-01-10")]
        {
            assert_eq!(parse_bound(text, now).map(format_seconds), Ok(format!("{day}T00:00:00Z")));
            assert_eq!(parse_end(text, now).map(format_seconds), Ok(format!("{day}T23:59:59Z")));
        }
    }

    #[test]
    fn other_text_is_rejected() {
        let now = NOW.parse().unwrap();
        let ages = ["", "12", "d", "-1h", "-1d", "1d-1h", "1h1d", "999999d"];
        let times = ["25:00", "2026-13-01", "soon", "yesterday18:00", "today 9"];
        let zones = ["13:14[Europe/Berlin]", "2026-01-02 09:30[Europe/Berlin]", "13:14 CET"];
        for text in [&ages[..], &times, &zones].concat() {
            assert_eq!(parse_bound(text, now), Err(ADVICE), "{text}");
        }
    }
}
