//! CronJob schedules, in a time zone with daylight saving time.

#![cfg_attr(fuzzing, no_main)]

use apimachinery::schedule::Schedule;

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    let schedule = Schedule::parse(str::from_utf8(input).ok()?, Some("Europe/Berlin")).ok()?;
    let start = apimachinery::time::parse("2026-03-29T00:30:00Z")?;
    let next = schedule.next(start)?;
    assert!(next > start);
    assert_eq!(schedule.latest(start, next), Some(next));
    Some(())
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    vec!["*/5 0-23/2 1,15 jan-DEC ?", "30 2 29 2 sun", "@every 1h30m", "@weekly"]
}
