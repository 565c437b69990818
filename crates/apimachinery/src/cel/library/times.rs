//! Parts of moments and of spans of time. Without a time zone it is UTC.

use jiff::civil::DateTime;

use super::{Entry, Outcome};
use crate::cel::value::Value::{self, Duration, Int, String, Timestamp};
use crate::cel::work::{Fault, Work};
use crate::schedule;

pub(super) const FUNCTIONS: &[Entry] = &[
    ("(timestamp).getFullYear(): int", year),
    ("(timestamp).getFullYear(string): int", year),
    ("(timestamp).getMonth(): int", month),
    ("(timestamp).getMonth(string): int", month),
    ("(timestamp).getDate(): int", date),
    ("(timestamp).getDate(string): int", date),
    ("(timestamp).getDayOfMonth(): int", day_of_month),
    ("(timestamp).getDayOfMonth(string): int", day_of_month),
    ("(timestamp).getDayOfWeek(): int", day_of_week),
    ("(timestamp).getDayOfWeek(string): int", day_of_week),
    ("(timestamp).getDayOfYear(): int", day_of_year),
    ("(timestamp).getDayOfYear(string): int", day_of_year),
    ("(timestamp).getHours(): int", hours),
    ("(timestamp).getHours(string): int", hours),
    ("(timestamp).getMinutes(): int", minutes),
    ("(timestamp).getMinutes(string): int", minutes),
    ("(timestamp).getSeconds(): int", seconds),
    ("(timestamp).getSeconds(string): int", seconds),
    ("(timestamp).getMilliseconds(): int", milliseconds),
    ("(timestamp).getMilliseconds(string): int", milliseconds),
    ("(duration).getHours(): int", hours),
    ("(duration).getMinutes(): int", minutes),
    ("(duration).getSeconds(): int", seconds),
    ("(duration).getMilliseconds(): int", milliseconds),
];

/// Returns the UTC offset in seconds, at a Unix time, of a zone such as `Europe/Berlin`, `+02:00`, `-7:30`
fn offset(name: &str, at: i64) -> Result<i32, Fault> {
    let (sign, digits) = match name.as_bytes().first() {
        Some(b'-') => (-1, &name[1..]),
        Some(b'+') => (1, &name[1..]),
        _ => (1, name),
    };
    let offset = digits.split_once(':').and_then(|(hours, minutes)| {
        let seconds = hours
            .parse::<i32>()
            .ok()?
            .checked_mul(60)?
            .checked_add(minutes.parse().ok()?)?
            .checked_mul(60)?;
        seconds.checked_mul(sign)
    });
    match offset {
        Some(offset) => Ok(offset),
        None if matches!(name, "" | "Local") => Ok(0),
        None => {
            let at = jiff::Timestamp::from_second(at).unwrap_or(jiff::Timestamp::MAX);
            Ok(schedule::zone(name).map_err(Fault::new)?.to_offset(at).seconds())
        }
    }
}

fn civil(args: &[Value<'_>], work: &mut Work) -> Result<(i64, DateTime), Fault> {
    match args {
        [Timestamp(value)] => Ok(value.civil(0)),
        [Timestamp(value), String(name)] => {
            // Loading a time zone parses its rules.
            work.charge(100)?;
            Ok(value.civil(offset(name, value.seconds())?))
        }
        _ => Err(Fault::new("no such overload")),
    }
}

fn part<'a>(args: &[Value<'a>], work: &mut Work, part: fn(DateTime) -> i64) -> Outcome<'a> {
    Ok(Int(part(civil(args, work)?.1)))
}

fn year<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    Ok(Int(civil(args, work)?.0))
}

fn month<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    part(args, work, |moment| i64::from(moment.month()) - 1)
}

fn date<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    part(args, work, |moment| moment.day().into())
}

fn day_of_month<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    part(args, work, |moment| i64::from(moment.day()) - 1)
}

fn day_of_week<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    part(args, work, |moment| moment.weekday().to_sunday_zero_offset().into())
}

fn day_of_year<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    part(args, work, |moment| i64::from(moment.day_of_year()) - 1)
}

fn hours<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    match args {
        [Duration(span)] => Ok(Int(span.as_hours())),
        _ => part(args, work, |moment| moment.hour().into()),
    }
}

fn minutes<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    match args {
        [Duration(span)] => Ok(Int(span.as_mins())),
        _ => part(args, work, |moment| moment.minute().into()),
    }
}

fn seconds<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    match args {
        [Duration(span)] => Ok(Int(span.as_secs())),
        _ => part(args, work, |moment| moment.second().into()),
    }
}

fn milliseconds<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    match args {
        [Duration(span)] => Ok(Int(i64::try_from(span.as_millis()).unwrap_or(i64::MAX))),
        _ => part(args, work, |moment| moment.millisecond().into()),
    }
}
