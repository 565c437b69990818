//! The times in flags, such as `--at` and `--since`. [`apimachinery::time::parse_bound`] lists their forms.

use apimachinery::time::human_age;
use jiff::{SignedDuration, Timestamp};
use stead_console::Out;

/// The time by which a cluster's clock may be ahead of this one's without a warning.
const CLOCK_SKEW: SignedDuration = SignedDuration::from_secs(2);

/// Parses the value of `--at`. A day without a time stands for its end.
pub(crate) fn parse(text: &str) -> Result<Timestamp, &'static str> {
    apimachinery::time::parse_end(text, Timestamp::now())
}

/// Parses a bound of a range. A day without a time stands for its start.
pub(crate) fn parse_bound(text: &str) -> Result<Timestamp, &'static str> {
    apimachinery::time::parse_bound(text, Timestamp::now())
}

/// Prints the time that a flag was taken to mean, if the flag is set.
pub(crate) fn echo(err: &Out, flag: &str, time: Option<Timestamp>) {
    if let Some(time) = time {
        writeln!(err, "{}", describe(flag, time, Timestamp::now()));
    }
}

fn describe(flag: &str, time: Timestamp, now: Timestamp) -> String {
    let text = time.strftime("%Y-%m-%d %H:%M:%S UTC");
    if time.duration_since(now) > CLOCK_SKEW {
        return format!(
            "warning: {flag} is {text}, which is {} in the future; a time without an offset is in UTC",
            human_age(now, time)
        );
    }
    format!("{flag} is {text}, {} ago", human_age(time.min(now), now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn echo_has_the_zone_and_warns_about_the_future() {
        let now = "2026-01-10T12:00:00Z".parse().unwrap();
        let echo = |text| describe("--at", apimachinery::time::parse_end(text, now).unwrap(), now);
        assert_eq!(echo("yesterday 18:00+01:00"), "--at is 2026-01-09 17:00:00 UTC, 19h ago");
        assert_eq!(
            echo("2026-01-10 13:30"),
            "warning: --at is 2026-01-10 13:30:00 UTC, which is 90m in the future; a time without an offset is in UTC"
        );
    }
}
