//! The times in flags, such as `--at` and `--since`. [`TimeParser`] lists their forms.

use std::cell::Cell;
use std::io::{self, IsTerminal};

use apimachinery::time::{TimeParser, human_age};
use jiff::{SignedDuration, Timestamp};
use stead_console::{Out, zone};

/// The time by which the moment of a restore may be ahead of this machine's clock.
const MOMENT_SKEW: SignedDuration = SignedDuration::from_secs(5);
/// The same for the start of a range, which scripts take from the cluster's objects.
const START_SKEW: SignedDuration = SignedDuration::from_secs(60);

thread_local! {
    /// Whether the command line that is being parsed was typed at a terminal. Clap passes no context to value parsers.
    static IS_TYPED: Cell<bool> = const { Cell::new(false) };
}

/// Runs the parser of the process's own arguments. Any other command line, such as one of the UI, counts as a script.
pub(crate) fn with_process_terminal<T>(parse: impl FnOnce() -> T) -> T {
    IS_TYPED.set(io::stdin().is_terminal());
    let parsed = parse();
    IS_TYPED.set(false);
    parsed
}

fn parser() -> TimeParser {
    let now = Timestamp::now();
    match zone::local() {
        Some(zone) => TimeParser { now, zone, requires_offset: !IS_TYPED.get() },
        None => TimeParser::utc(now),
    }
}

/// Parses the value of `--at`. A day without a time stands for its end.
pub(crate) fn parse(text: &str) -> Result<Timestamp, String> {
    let parser = parser();
    in_the_past(&parser, parser.moment(text)?, MOMENT_SKEW)
}

/// Parses the start of a range. A day without a time stands for its start.
pub(crate) fn parse_start(text: &str) -> Result<Timestamp, String> {
    let parser = parser();
    in_the_past(&parser, parser.bound(text)?, START_SKEW)
}

/// Like [`parse_start`], but the time may be in the future.
pub(crate) fn parse_until(text: &str) -> Result<Timestamp, String> {
    parser().bound(text)
}

fn in_the_past(parser: &TimeParser, time: Timestamp, skew: SignedDuration) -> Result<Timestamp, String> {
    if time.duration_since(parser.now) <= skew {
        return Ok(time);
    }
    let local = time.to_zoned(parser.zone.clone());
    Err(format!(
        "{} is {} in the future: write an earlier time, with its day or its offset, such as 'yesterday 18:00+01:00'",
        local.strftime("%Y-%m-%d %H:%M:%S %Z"),
        human_age(parser.now, time)
    ))
}

/// Prints the time that a flag was taken to mean, if the flag is set.
pub(crate) fn echo(err: &Out, flag: &str, time: Option<Timestamp>) {
    if let Some(time) = time {
        writeln!(err, "{}", describe(flag, time, Timestamp::now()));
    }
}

fn describe(flag: &str, time: Timestamp, now: Timestamp) -> String {
    let text = time.strftime("%Y-%m-%d %H:%M:%S UTC");
    if time.duration_since(now) > MOMENT_SKEW {
        return format!("{flag} is {text}, in {}", human_age(now, time));
    }
    format!("{flag} is {text}, {} ago", human_age(time.min(now), now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn past_time_is_echoed_and_future_time_is_refused() {
        let parser = TimeParser::utc("2026-01-10T12:00:00Z".parse().unwrap());
        let at = |text| in_the_past(&parser, parser.moment(text).unwrap(), MOMENT_SKEW);
        let past = at("yesterday 18:00+01:00").unwrap();
        assert_eq!(describe("--at", past, parser.now), "--at is 2026-01-09 17:00:00 UTC, 19h ago");
        assert_eq!(at("today"), Ok(parser.now));
        for future in ["2026-01-10 13:30", "13:30"] {
            let refusal = at(future).unwrap_err();
            assert!(refusal.starts_with("2026-01-10 13:30:00 UTC is 90m in the future: "), "{refusal}");
        }
    }
}
