//! Stores the last known extents of a file, each with the query that first found it.
//!
//! Queries of the live file and of older snapshots may alternate: a range that differs between two of them differs
//! between two consecutive ones. A map need not be durable, because it is valid for one mount only. A second
//! file has the nonces of the earlier marks.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::SystemTime;

use parking_lot::Mutex;

use super::trees::word;
use crate::{Changes, Mark, nonce};

/// Increase it when the meaning of a map changes. An upgrade then invalidates all marks.
pub(super) const FORMAT: u32 = 2;
/// A mark expires after this many later ones, which takes over a week at a sync every two seconds.
const MAX_MARKS: u64 = 1 << 20;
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
    let first = || (Mark { history: nonce(), sequence: 0 }, Vec::new());
    let (mut mark, known) = load(path, mount).unwrap_or_else(first);
    let since =
        since.filter(|since| *since == mark || since.sequence < mark.sequence && was_issued(path, *since));
    let spans = merge(&known, current, mark.sequence + 1);
    if spans == known {
        File::open(path)?.set_modified(SystemTime::now())?;
    } else {
        record_issued(path, mark)?;
        mark = Mark { history: nonce(), sequence: mark.sequence + 1 };
        store(path, mount, mark, &spans)?;
    }
    Ok(Changes { ranges: since.map(|since| changed_after(&spans, since.sequence)), mark: Some(mark) })
}

fn nonce_offset(mark: Mark) -> u64 {
    mark.sequence % MAX_MARKS * size_of::<u64>() as u64
}

fn record_issued(map: &Path, mark: Mark) -> io::Result<()> {
    let nonces =
        File::options().write(true).create(true).truncate(false).open(map.with_extension("marks"))?;
    nonces.write_all_at(&mark.history.to_le_bytes(), nonce_offset(mark))
}

fn was_issued(map: &Path, mark: Mark) -> bool {
    let mut found = [0; size_of::<u64>()];
    let nonces = File::open(map.with_extension("marks"));
    let read = nonces.and_then(|nonces| nonces.read_exact_at(&mut found, nonce_offset(mark)));
    read.is_ok() && found == mark.history.to_le_bytes()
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
    let mut ranges = Vec::<Range<u64>>::new();
    let mut start = 0;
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
    let mut records =
        bytes.as_chunks::<RECORD_BYTES>().0.iter().map(|record| [0, 8, 16].map(|at| word(record, at)));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mark_is_rejected_after_its_history_was_reverted() {
        let dir = tempfile::tempdir().unwrap();
        let map = dir.path().join("map");
        let query = |identities: [u64; 2], since| {
            let spans = [0, 1].map(|at| Span { end: at as u64 + 1, identity: identities[at], changed_in: 0 });
            update(&map, 1, &spans, since).unwrap()
        };
        let common = query([1, 1], None).mark;
        let saved = fs::read(&map).unwrap();
        let lost = query([2, 1], common).mark;
        fs::write(&map, saved).unwrap();
        for identity in [3, 4] {
            assert_eq!(query([1, identity], lost).ranges, None);
            assert_eq!(query([1, identity], common).ranges, Some(vec![Range { start: 1, end: 2 }]));
        }
    }
}
