//! API timestamps and human-readable durations. The current time is always passed as an argument.

mod bound;

use std::time::Duration;

use jiff::Timestamp;

pub use self::bound::TimeParser;

const SECOND: u64 = 1;
const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
const YEAR: u64 = 365 * DAY;

/// Go's zero time. Go clients treat it as unset.
pub const ZERO: &str = "0001-01-01T00:00:00Z";

/// The start of the year 0. RFC 3339 cannot express an earlier time in UTC.
const EARLIEST: Timestamp = Timestamp::constant(-62_167_219_200, 0);

/// RFC 3339 in UTC to the second, as `meta/v1.Time` prints: `2026-01-02T03:04:05Z`.
pub fn format_seconds(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// RFC 3339 in UTC with six digits, as `meta/v1.MicroTime` prints: `2026-01-02T03:04:05.000006Z`.
pub fn format_micros(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string()
}

/// Parses RFC 3339: a date, `T`, a time with at least second precision, and `Z` or an offset.
pub fn parse(text: &str) -> Option<Timestamp> {
    // jiff accepts more than RFC 3339 (no seconds, a space for `T`, a zone in brackets); the API must not.
    let bytes = text.as_bytes();
    let has_byte = |index: usize, expected: u8| bytes.get(index) == Some(&expected);
    let digits =
        |range: std::ops::Range<usize>| bytes.get(range).is_some_and(|d| d.iter().all(u8::is_ascii_digit));
    let date = digits(0..4) && has_byte(4, b'-') && digits(5..7) && has_byte(7, b'-') && digits(8..10);
    let time =
        has_byte(10, b'T') && digits(11..13) && has_byte(13, b':') && digits(14..16) && has_byte(16, b':');
    let has_valid_zone = text.ends_with('Z')
        || (bytes.len() >= 25
            && matches!(bytes[bytes.len() - 6], b'+' | b'-')
            && has_byte(bytes.len() - 3, b':')
            && digits(bytes.len() - 2..bytes.len()));
    let after_seconds = matches!(bytes.get(19), Some(b'.' | b'Z' | b'+' | b'-'));
    if !(date && time && digits(17..19) && after_seconds && has_valid_zone) {
        return None;
    }
    text.parse().ok().filter(|time| *time >= EARLIEST)
}

/// Formats a duration like kubectl's AGE column: `45s`, `2m30s`, `5h`, `3d4h`, `400d`, `2y30d`
/// (`k8s.io/apimachinery/pkg/util/duration.HumanDuration`).
pub fn human_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match seconds {
        _ if seconds < 2 * MINUTE => format!("{seconds}s"),
        _ if seconds < 10 * MINUTE => format_two_units(seconds, MINUTE, "m", SECOND, "s"),
        _ if seconds < 3 * HOUR => format!("{}m", seconds / MINUTE),
        _ if seconds < 8 * HOUR => format_two_units(seconds, HOUR, "h", MINUTE, "m"),
        _ if seconds < 2 * DAY => format!("{}h", seconds / HOUR),
        _ if seconds < 8 * DAY => format_two_units(seconds, DAY, "d", HOUR, "h"),
        _ if seconds < 2 * YEAR => format!("{}d", seconds / DAY),
        _ if seconds < 8 * YEAR => format_two_units(seconds, YEAR, "y", DAY, "d"),
        _ => format!("{}y", seconds / YEAR),
    }
}

/// Formats the age of `then` with [`human_duration`]. As in kubectl, a future time is `<invalid>`, apart from a small
/// allowance for clock skew.
pub fn human_age(then: Timestamp, now: Timestamp) -> String {
    let age = now.duration_since(then);
    match Duration::try_from(age) {
        Ok(age) => human_duration(age),
        Err(_) if age.as_secs() >= -1 => "0s".to_owned(),
        Err(_) => "<invalid>".to_owned(),
    }
}

fn format_two_units(seconds: u64, big: u64, big_unit: &str, small: u64, small_unit: &str) -> String {
    match seconds % big / small {
        0 => format!("{}{big_unit}", seconds / big),
        rest => format!("{}{big_unit}{rest}{small_unit}", seconds / big),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_format_in_utc() {
        let time: Timestamp = "2026-01-02T03:04:05.123456789+01:00".parse().expect("a timestamp");
        assert_eq!(format_seconds(time), "2026-01-02T02:04:05Z");
        assert_eq!(format_micros(time), "2026-01-02T02:04:05.123456Z");
        assert_eq!(
            format_micros(parse("2026-01-02T02:04:05Z").expect("a timestamp")),
            "2026-01-02T02:04:05.000000Z"
        );
    }

    #[test]
    fn only_rfc_3339_parses() {
        for good in ["2026-01-02T03:04:05Z", "2026-01-02T03:04:05.5Z", "2026-01-02T03:04:05-07:00"] {
            assert!(parse(good).is_some(), "{good}");
        }
        for bad in [
            "",
            "now",
            "2026-01-02",
            "2026-01-02 03:04:05Z",
            "2026-01-02T03:04Z",
            "2026-01-02T03:04:05",
            "2026-01-02T03:04:05,5Z",
            "2026-01-02T03:04:05.Z",
            "2026-13-02T03:04:05Z",
            "2026-01-02T03:04:05Z[UTC]",
        ] {
            assert!(parse(bad).is_none(), "{bad}");
        }
    }

    #[test]
    fn age_format_matches_kubectl() {
        let check = |seconds, expect: &str| assert_eq!(human_duration(Duration::from_secs(seconds)), expect);
        check(0, "0s");
        check(119, "119s");
        check(120, "2m");
        check(150, "2m30s");
        check(10 * MINUTE + 5, "10m");
        check(3 * HOUR - 1, "179m");
        check(3 * HOUR + 5 * MINUTE, "3h5m");
        check(8 * HOUR + 5 * MINUTE, "8h");
        check(47 * HOUR, "47h");
        check(5 * DAY + 3 * HOUR, "5d3h");
        check(8 * DAY + 3 * HOUR, "8d");
        check(2 * YEAR - DAY, "729d");
        check(2 * YEAR + 30 * DAY, "2y30d");
        check(9 * YEAR, "9y");
    }

    #[test]
    fn age_tolerates_small_clock_skew() {
        let now: Timestamp = "2026-01-02T03:04:05Z".parse().expect("a timestamp");
        assert_eq!(human_age(now - Duration::from_secs(61), now), "61s");
        assert_eq!(human_age(now + Duration::from_millis(900), now), "0s");
        assert_eq!(human_age(now + Duration::from_secs(10), now), "<invalid>");
    }

    #[test]
    fn an_offset_cannot_lead_to_a_negative_year() {
        assert_eq!(parse("0000-01-01T00:00:00+01:00"), None);
        assert_eq!(
            parse("0000-01-01T01:00:00+01:00").map(format_seconds).as_deref(),
            Some("0000-01-01T00:00:00Z")
        );
    }
}
