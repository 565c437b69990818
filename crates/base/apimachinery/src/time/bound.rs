//! Parses the times that users write in flags and queries.

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp, ToSpan};

use super::EARLIEST;

const ADVICE: &str = "use an age such as 90m or 7d, or a time such as 13:14, 'yesterday 18:00' or \
                      '2026-01-02 09:30+01:00'";
const LAST_SECOND: Time = Time::constant(23, 59, 59, 0);
const HALF_A_DAY: SignedDuration = SignedDuration::from_hours(12);

/// Parses an age (`12h`, `7d`), a day (`2026-01-02`, `yesterday`, `today`), a day and a time, or a time of day.
#[derive(Clone, Debug)]
pub struct TimeParser {
    /// The current time.
    pub now: Timestamp,
    /// The zone of times without an offset. Its abbreviations, such as `CET`, count as offsets.
    pub zone: TimeZone,
    /// Whether days and times without an offset are rejected.
    pub requires_offset: bool,
}

/// A day and a time as they were written. At least one of them is set.
struct Written {
    day: Option<Day>,
    time: Option<Time>,
    offset: Option<Offset>,
}

#[derive(Clone, Copy)]
enum Day {
    Date(Date),
    BeforeToday(i8),
}

#[derive(Clone, Copy, PartialEq)]
enum Purpose {
    Bound,
    Moment,
}

impl TimeParser {
    /// Creates a parser that reads times without an offset as UTC.
    pub fn utc(now: Timestamp) -> Self {
        Self { now, zone: TimeZone::UTC, requires_offset: false }
    }

    /// Parses a bound of a range. A day stands for its start, and a time of day for its latest occurrence.
    ///
    /// # Errors
    ///
    /// Returns a message with the form to use.
    pub fn bound(&self, text: &str) -> Result<Timestamp, String> {
        self.parse(text, Purpose::Bound)
    }

    /// Parses the moment to which data returns. A day stands for its last second so far. A time of day up to 12
    /// hours ahead stays in the future, because a time in the wrong zone must not select the previous day.
    ///
    /// # Errors
    ///
    /// Returns a message with the form to use.
    pub fn moment(&self, text: &str) -> Result<Timestamp, String> {
        self.parse(text, Purpose::Moment)
    }

    fn parse(&self, text: &str, purpose: Purpose) -> Result<Timestamp, String> {
        let time = match crate::duration::parse_with_days(text.trim_end_matches(" ago")) {
            Some(age) if age.is_negative() => None,
            Some(age) => self.now.checked_sub(age).ok(),
            None => Some(self.resolve(&self.read(text).ok_or(ADVICE)?, purpose)?),
        };
        time.filter(|time| *time >= EARLIEST).ok_or_else(|| ADVICE.to_owned())
    }

    fn read(&self, text: &str) -> Option<Written> {
        let named = text.rsplit_once(' ').and_then(|(rest, name)| Some((rest, self.offset_named(name)?)));
        let text = named.map_or(text, |(rest, _)| rest).replace(" +", "+").replace(" -", "-");
        let written = if let Some(rest) = text.strip_prefix("yesterday") {
            on_recent_day(1, rest)
        } else if let Some(rest) = text.strip_prefix("today") {
            on_recent_day(0, rest)
        } else if matches!(text.find(':'), Some(1 | 2)) {
            time_of_day(&text)
        } else {
            with_date(&text)
        }?;
        Some(Written { offset: written.offset.or(named.map(|(_, offset)| offset)), ..written })
    }

    /// Returns the offset for a name that follows a printed time.
    fn offset_named(&self, name: &str) -> Option<Offset> {
        if name == "UTC" {
            return Some(Offset::UTC);
        }
        let mut recent = self.zone.preceding(self.now).take(2);
        recent.find(|change| change.abbreviation() == name).map(|change| change.offset())
    }

    fn resolve(&self, written: &Written, purpose: Purpose) -> Result<Timestamp, String> {
        let zone = written.offset.map_or_else(|| self.zone.clone(), TimeZone::fixed);
        let today = zone.to_datetime(self.now).date();
        let days_ago = |days: i8| today.checked_sub(days.days()).map_err(|_| ADVICE);
        let default_time = if purpose == Purpose::Bound { Time::midnight() } else { LAST_SECOND };
        let time = written.time.unwrap_or(default_time);
        let date = match written.day {
            Some(Day::Date(date)) => date,
            Some(Day::BeforeToday(days)) => days_ago(days)?,
            None => {
                let ahead = time.duration_since(zone.to_datetime(self.now).time());
                let limit = if purpose == Purpose::Bound { SignedDuration::ZERO } else { HALF_A_DAY };
                days_ago(i8::from(ahead > limit))?
            }
        };
        let civil = date.to_datetime(time);
        let earlier = zone.to_ambiguous_timestamp(civil).earlier().map_err(|_| ADVICE)?;
        let later = zone.to_ambiguous_timestamp(civil).later().map_err(|_| ADVICE)?;
        let example = |instant| with_offset(civil, &zone, instant);
        if written.offset.is_none() && self.requires_offset {
            let (local, utc) = (example(earlier), with_offset(civil, &TimeZone::UTC, earlier));
            return Err(format!(
                "in a script, a time needs an offset, because this machine's zone is not UTC: write {local} or {utc}"
            ));
        }
        if written.time.is_none() {
            return Ok(if date == today { later.min(self.now) } else { later });
        }
        if earlier != later {
            let (first, second) = (example(earlier), example(later));
            return Err(format!("the clocks were changed at that time: write {first} or {second}"));
        }
        Ok(earlier)
    }
}

/// Formats a time with the offset that a zone has at an instant.
fn with_offset(civil: DateTime, zone: &TimeZone, instant: Timestamp) -> String {
    format!("{civil}{}", instant.to_zoned(zone.clone()).strftime("%:z"))
}

fn on_recent_day(days: i8, rest: &str) -> Option<Written> {
    let day = Some(Day::BeforeToday(days));
    match rest {
        "" => Some(Written { day, time: None, offset: None }),
        _ => Some(Written { day, ..time_of_day(rest.strip_prefix(' ')?)? }),
    }
}

/// Parses a time of day with an optional offset, such as `9:30` or `13:14:15+02:00`.
fn time_of_day(text: &str) -> Option<Written> {
    let padding = match text.find(':')? {
        1 => "0",
        _ => "",
    };
    Some(Written { day: None, ..with_date(&format!("2000-01-01T{padding}{text}"))? })
}

fn with_date(text: &str) -> Option<Written> {
    let pieces = Pieces::parse(text).ok()?;
    let offset = pieces.to_numeric_offset();
    // A zone's name would be ignored.
    if offset.is_none() && pieces.time_zone_annotation().is_some() {
        return None;
    }
    Some(Written { day: Some(Day::Date(pieces.date())), time: pieces.time(), offset })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::format_seconds;

    const NOW: &str = "2026-01-10T12:00:00Z";

    fn utc() -> TimeParser {
        TimeParser::utc(NOW.parse().unwrap())
    }

    fn berlin() -> TimeParser {
        TimeParser { zone: crate::schedule::time_zone("Europe/Berlin").unwrap(), ..utc() }
    }

    #[test]
    fn times_are_ages_days_or_clock_times() {
        for (text, expected) in [
            ("1h", "2026-01-10T11:00:00Z"),
            ("90m ago", "2026-01-10T10:30:00Z"),
            ("7d", "2026-01-03T12:00:00Z"),
            ("1d12h", "2026-01-09T00:00:00Z"),
            ("9:30", "2026-01-10T09:30:00Z"),
            ("1:00:05", "2026-01-10T01:00:05Z"),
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
            for parse in [TimeParser::bound, TimeParser::moment] {
                assert_eq!(parse(&utc(), text).map(format_seconds).as_deref(), Ok(expected), "{text}");
            }
        }
    }

    #[test]
    fn day_stands_for_its_start_or_its_end() {
        for (text, start, end) in [
            ("2026-01-02", "2026-01-02T00:00:00Z", "2026-01-02T23:59:59Z"),
            ("yesterday", "2026-01-09T00:00:00Z", "2026-01-09T23:59:59Z"),
            ("today", "2026-01-10T00:00:00Z", NOW),
        ] {
            assert_eq!(utc().bound(text).map(format_seconds).as_deref(), Ok(start));
            assert_eq!(utc().moment(text).map(format_seconds).as_deref(), Ok(end));
        }
    }

    #[test]
    fn time_of_day_shortly_ahead_is_yesterdays_only_for_a_bound() {
        assert_eq!(utc().bound("13:14").map(format_seconds).unwrap(), "2026-01-09T13:14:00Z");
        assert_eq!(utc().moment("13:14").map(format_seconds).unwrap(), "2026-01-10T13:14:00Z");
        let at_night = TimeParser::utc("2026-01-10T00:30:00Z".parse().unwrap());
        assert_eq!(at_night.moment("23:50").map(format_seconds).unwrap(), "2026-01-09T23:50:00Z");
    }

    #[test]
    fn time_without_an_offset_is_in_the_local_zone() {
        for (text, expected) in [
            ("13:00", NOW),
            ("yesterday", "2026-01-09T22:59:59Z"),
            ("2025-07-01 13:00", "2025-07-01T11:00:00Z"),
            ("2025-10-26 02:30:00 CEST", "2025-10-26T00:30:00Z"),
            ("2025-10-26 02:30:00 CET", "2025-10-26T01:30:00Z"),
            ("2026-01-02 09:30:05 UTC", "2026-01-02T09:30:05Z"),
            ("11:00Z", "2026-01-10T11:00:00Z"),
        ] {
            assert_eq!(berlin().moment(text).map(format_seconds).as_deref(), Ok(expected), "{text}");
        }
        let twice = berlin().moment("2025-10-26 02:30").unwrap_err();
        assert!(twice.ends_with("2025-10-26T02:30:00+02:00 or 2025-10-26T02:30:00+01:00"), "{twice}");
        assert!(berlin().moment("2025-03-30 02:30").is_err());
    }

    #[test]
    fn script_needs_an_offset() {
        let script = TimeParser { requires_offset: true, ..berlin() };
        let refusal = script.moment("13:00").unwrap_err();
        assert!(refusal.ends_with("2026-01-10T13:00:00+01:00 or 2026-01-10T13:00:00+00:00"), "{refusal}");
        assert!(script.bound("yesterday").is_err());
        for text in ["1h", "13:00+01:00", "2026-01-02 09:30:05 UTC", "2026-01-02T09:30:05Z"] {
            assert!(script.moment(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn other_text_is_rejected() {
        let ages = ["", "12", "d", "-1h", "-1d", "1d-1h", "1h1d", "999999d"];
        let times = ["25:00", "2026-13-01", "soon", "yesterday18:00", "today 9"];
        let zones = ["13:14[Europe/Berlin]", "2026-01-02 09:30[Europe/Berlin]", "13:14 CET"];
        for text in [&ages[..], &times, &zones].concat() {
            assert_eq!(utc().bound(text), Err(ADVICE.to_owned()), "{text}");
        }
    }
}
