//! Stores the last known extents of a file, each with the query that first found it.
//!
//! Queries of the live file and of older snapshots may alternate: a range that differs between two of them differs
//! between two consecutive ones. A map need not be durable, because it is valid for one mount only.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::path::Path;
use std::sync::Mutex;
use std::time::SystemTime;

use super::random;
use super::trees::word;
use crate::{Changes, Mark};

/// A map consists of records of three words: the mount with the latest mark, and then the spans.
const RECORD_BYTES: usize = 24;

static UPDATING: Mutex<()> = Mutex::new(());

/// A range that starts at the end of the previous one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) end: u64,
    /// Ranges with the same position and identity have the same content.
    pub(super) identity: u64,
    /// The sequence number of the last change.
    pub(super) changed_in: u64,
}

/// Records the current spans, and returns the changes since a mark.
pub(super) fn update(path: &Path, mount: u64, current: &[Span], since: Option<Mark>) -> io::Result<Changes> {
    let _updating = UPDATING.lock();
    let (mut mark, known) =
        load(path, mount).unwrap_or((Mark { history: random(), sequence: 0 }, Vec::new()));
    let since = since.filter(|since| since.history == mark.history && since.sequence <= mark.sequence);
    let spans = merge(&known, current, mark.sequence + 1);
    if spans == known {
        File::open(path)?.set_modified(SystemTime::now())?;
    } else {
        mark.sequence += 1;
        store(path, mount, mark, &spans)?;
    }
    Ok(Changes { ranges: since.map(|since| changed_after(&spans, since.sequence)), mark: Some(mark) })
}

/// Removes maps, which invalidates their marks.
pub(super) fn remove(dir: &Path, is_selected: impl Fn(&Path) -> bool) {
    let _updating = UPDATING.lock();
    let maps = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    maps.filter(|map| is_selected(map)).for_each(|map| drop(fs::remove_file(map)));
}

fn merge(mut known: &[Span], mut current: &[Span], sequence: u64) -> Vec<Span> {
    let mut merged = Vec::<Span>::with_capacity(current.len());
    while let Some(&Span { end, identity, .. }) = current.first() {
        let old = known.first();
        let end = old.map_or(end, |old| old.end.min(end));
        let changed_in = old.filter(|old| old.identity == identity).map_or(sequence, |old| old.changed_in);
        merged.pop_if(|last| (last.identity, last.changed_in) == (identity, changed_in));
        merged.push(Span { end, identity, changed_in });
        known = &known[usize::from(old.is_some_and(|old| old.end == end))..];
        current = &current[usize::from(current[0].end == end)..];
    }
    merged
}

fn changed_after(spans: &[Span], sequence: u64) -> Vec<Range<u64>> {
    let (mut ranges, mut start) = (Vec::<Range<u64>>::new(), 0);
    for span in spans {
        if span.changed_in > sequence {
            let adjacent = ranges.pop_if(|last| last.end == start);
            ranges.push(adjacent.map_or(start, |last| last.start)..span.end);
        }
        start = span.end;
    }
    ranges
}

fn load(path: &Path, mount: u64) -> Option<(Mark, Vec<Span>)> {
    let bytes = fs::read(path).ok()?;
    let mut records = bytes.chunks_exact(RECORD_BYTES).map(|record| [0, 8, 16].map(|at| word(record, at)));
    let [_, history, sequence] = records.next().filter(|header| header[0] == mount)?;
    let spans = records.map(|[end, identity, changed_in]| Span { end, identity, changed_in });
    Some((Mark { history, sequence }, spans.collect()))
}

fn store(path: &Path, mount: u64, mark: Mark, spans: &[Span]) -> io::Result<()> {
    let partial = path.with_file_name("partial");
    let mut out = BufWriter::new(File::create(&partial)?);
    let spans = spans.iter().flat_map(|span| [span.end, span.identity, span.changed_in]);
    for word in [mount, mark.history, mark.sequence].into_iter().chain(spans) {
        out.write_all(&word.to_le_bytes())?;
    }
    out.flush()?;
    fs::rename(partial, path)
}
