//! Fills the history's week with the timeline entries of earlier snapshots, and with usage samples.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use jiff::{SignedDuration, Timestamp};

use crate::template::{Template, Uids};

const WEEK: SignedDuration = SignedDuration::from_hours(7 * 24);
const SNAPSHOT_INTERVAL: SignedDuration = SignedDuration::from_mins(15);
const USAGE_INTERVAL: SignedDuration = SignedDuration::from_mins(5);
/// The size to which the leader reduces a full stream.
const STREAM_BYTES: usize = 48 << 20;
const SEGMENT_BYTES: usize = 2 << 20;
const SECONDS_PER_DAY: i64 = 86_400;

/// Returns whether the leader has stored any usage samples.
pub(crate) fn has_usage(data_dir: &Path) -> Result<bool> {
    let dir = data_dir.join("history/usage");
    Ok(dir.exists() && !read_records(&dir)?.is_empty())
}

/// Repeats the entries about the objects with these uids, and the latest usage samples.
pub(crate) fn multiply(data_dir: &Path, snapshots: &Uids) -> Result<()> {
    let timeline = data_dir.join("history/timeline");
    let mut entries = read_records(&timeline)?;
    entries.retain(|entry| uid_of(entry).is_some_and(|uid| snapshots.contains(uid)));
    repeat(&timeline, &entries, snapshots, SNAPSHOT_INTERVAL)?;

    let usage = data_dir.join("history/usage");
    let mut samples = read_records(&usage)?;
    let latest = samples.iter().filter_map(|sample| time_of(sample)).max();
    samples.retain(|sample| time_of(sample) == latest);
    repeat(&usage, &samples, &Uids::new(), USAGE_INTERVAL)
}

/// Returns the lines of all segments of a stream, each with its line break.
fn read_records(dir: &Path) -> Result<Vec<String>> {
    let mut records = Vec::new();
    for segment in fs::read_dir(dir)? {
        // The leader may have renamed a temporary file meanwhile.
        let text = fs::read_to_string(segment?.path()).unwrap_or_default();
        records.extend(text.split_inclusive('\n').map(str::to_owned));
    }
    Ok(records)
}

fn uid_of(entry: &str) -> Option<&str> {
    entry.split_once(r#""uid":""#)?.1.split('"').next()
}

fn time_of(record: &str) -> Option<Timestamp> {
    Timestamp::from_microsecond(record.split_once('\t')?.0.parse().ok()?).ok()
}

/// Writes segments with a copy of `records` for each `interval` of the last week, as far as the stream holds them.
fn repeat(dir: &Path, records: &[String], uids: &Uids, interval: SignedDuration) -> Result<()> {
    let first = records.iter().filter_map(|record| time_of(record)).min();
    let first = first.with_context(|| format!("{} has no records to copy", dir.display()))?;
    let round = records.concat();
    let template = Template::new(&round, uids);
    let ages = (1..).map(|number| interval * number).take_while(|age| *age <= WEEK);
    let mut ages: Vec<_> = ages.take(STREAM_BYTES / round.len()).collect();
    ages.reverse();
    let day = |age: &SignedDuration| (first - *age).as_second() / SECONDS_PER_DAY;
    let rounds_per_segment = (SEGMENT_BYTES / round.len()).max(1);
    for ages in ages.chunk_by(|a, b| day(a) == day(b)).flat_map(|day| day.chunks(rounds_per_segment)) {
        // The name consists of the creation time, a random number and the generation.
        let name = format!("{}_0_0", (first - ages[0]).as_microsecond());
        fs::write(dir.join(name), ages.iter().map(|age| template.render(*age)).collect::<String>())?;
    }
    Ok(())
}
