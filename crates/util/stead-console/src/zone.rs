//! The time zone of this machine, in which a terminal shows times.
//!
//! Servers, planners and commands all write times in UTC. [`local_times`] converts them just before they are printed.

use std::path::Path;
use std::sync::{LazyLock, OnceLock};

use apimachinery::schedule::time_zone;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use regex::{Captures, Regex};

static DISPLAY_ZONE: OnceLock<TimeZone> = OnceLock::new();

/// A time in UTC after a space, with a flag before it or the rest of a file name after it, if any.
static UTC_TIME: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = concat!(
        r"(?<before>^|[\t (]|(?<flag>--[a-z-]+ ))",
        r"(?<day>[0-9]{4}-[0-9]{2}-[0-9]{2})(?:T(?<exact>[0-9:.]{8,})Z| (?<time>[0-9:]{8}) UTC)",
        r"(?<rest>['/_-]|\.?[A-Za-z0-9])?"
    );
    Regex::new(pattern).expect("the pattern is valid")
});

/// Returns the zone in `TZ` or `/etc/localtime`, or `None` if it is UTC. As in libc, an unknown zone counts as UTC.
pub fn local() -> Option<TimeZone> {
    let setting = std::env::var("TZ").unwrap_or_else(|_| "/etc/localtime".to_owned());
    load(setting.trim_start_matches(':')).filter(|zone| !is_utc(zone, Timestamp::now()))
}

/// Looks up a name in the embedded database first, because the host may have none.
fn load(setting: &str) -> Option<TimeZone> {
    let from_file = || {
        let data = std::fs::read(Path::new("/usr/share/zoneinfo").join(setting)).ok()?;
        TimeZone::tzif("Local", &data).ok()
    };
    time_zone(setting).ok().or_else(from_file).or_else(|| TimeZone::posix(setting).ok())
}

/// London is not UTC even in winter, so that a script does not start to fail in spring.
fn is_utc(zone: &TimeZone, now: Timestamp) -> bool {
    zone.to_offset(now).is_zero() && zone.following(now).take(2).all(|change| change.offset().is_zero())
}

/// Makes the process print times in the local zone.
pub fn display_local() {
    if let Some(zone) = local() {
        DISPLAY_ZONE.get_or_init(|| zone);
    }
}

/// Returns the zone in which the process prints times.
pub fn displayed() -> TimeZone {
    DISPLAY_ZONE.get().cloned().unwrap_or(TimeZone::UTC)
}

/// Converts each `2026-01-02 03:04:05 UTC` and `2026-01-02T03:04:05Z` in a text to the [`displayed`] zone. Arguments of
/// commands, quoted values and a container's output after `|` stay as they are. Convert a table before aligning it.
pub fn local_times(text: &str) -> String {
    DISPLAY_ZONE.get().map_or_else(|| text.to_owned(), |zone| convert(text, zone))
}

fn convert(text: &str, zone: &TimeZone) -> String {
    let replace = |found: &Captures<'_>| in_zone(found, zone).unwrap_or_else(|| found[0].to_owned());
    let mut converted = String::new();
    for line in text.split_inclusive('\n') {
        match line.trim_start().starts_with('|') {
            true => converted.push_str(line),
            false => converted.push_str(&UTC_TIME.replace_all(line, replace)),
        }
    }
    converted
}

fn in_zone(found: &Captures<'_>, zone: &TimeZone) -> Option<String> {
    if found.name("flag").or(found.name("rest")).is_some() {
        return None;
    }
    let time_of_day = found.name("exact").or(found.name("time"))?.as_str();
    let time: Timestamp = format!("{}T{time_of_day}Z", &found["day"]).parse().ok()?;
    let local = time.to_zoned(zone.clone());
    Some(format!("{}{}", &found["before"], local.strftime("%Y-%m-%d %H:%M:%S%.f %Z")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_in_prose_are_converted_and_name_the_zone() {
        let berlin = load("Europe/Berlin").unwrap();
        for (text, expected) in [
            ("backup 1 of 2026-01-02 23:30:05 UTC.\n", "backup 1 of 2026-01-03 00:30:05 CET.\n"),
            ("a\n2026-07-02T03:04:05Z  created", "a\n2026-07-02 05:04:05 CEST  created"),
            ("(2026-01-02T03:04:05.012Z)", "(2026-01-02 04:04:05.012 CET)"),
        ] {
            assert_eq!(convert(text, &berlin), expected);
        }
        for unchanged in [
            "use --until 2026-01-02T03:04:05Z",
            "stead restore db --at '2026-01-02 03:04:05 UTC'",
            "stead new postgres --set recoverTo=2026-01-02T03:04:05Z",
            "  | 2026-01-02 03:04:05 UTC [1] FATAL",
            "restoring /dump 2026-01-02T03:04:05Z.sql",
            "stead restore web --path '/dump 2026-01-02T03:04:05Z'",
            "of 2026-13-02 03:04:05 UTC",
        ] {
            assert_eq!(convert(unchanged, &berlin), unchanged);
        }
    }

    #[test]
    fn zone_is_utc_only_if_it_is_all_year() {
        let winter = "2026-01-10T12:00:00Z".parse().unwrap();
        let is_utc = |setting| is_utc(&load(setting).unwrap(), winter);
        assert_eq!(["UTC", "UTC0", "Atlantic/Reykjavik"].map(is_utc), [true; 3]);
        assert_eq!(["Europe/London", "Asia/Kolkata", "CET-1CEST,M3.5.0,M10.5.0/3"].map(is_utc), [false; 3]);
        assert!(load("Nowhere/Town").is_none());
    }
}
