//! Selects the supposedly unchanged data that a copy compares anyway, so that a missed write is found within a week.
//!
//! Each segment of each file has a fixed second of the week, and is due in the first pass after it. The only state is
//! therefore a time, and files that grow, appear or are renamed make no segment miss its turn.

use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::{DirEntry, FileKey, Mark, OpenFile, Proof, SEGMENT_BYTES, Tracker};

/// The time in which every segment is due once.
pub const PERIOD_SECONDS: u64 = 7 * 24 * 60 * 60;
/// The period divided by the golden ratio, and coprime to it, which spreads consecutive segments evenly.
const STRIDE_SECONDS: u64 = 373_787;

/// The time up to which a copy has been scrubbed, in seconds since 1970. The default is for a copy without marks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor(pub u64);

/// One pass over a tree. Nothing is due in the default pass.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scrub {
    start: u64,
    seconds: u64,
}

impl Scrub {
    /// Returns the pass for the time since `cursor`.
    pub fn new(cursor: Cursor, now: SystemTime) -> Self {
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let start = if cursor == Cursor::default() { now } else { cursor.0.min(now) };
        Self { start, seconds: now - start }
    }

    /// Returns the cursor to store with the copy once all due ranges have been compared.
    pub fn cursor(&self) -> Cursor {
        Cursor(self.start + self.seconds)
    }

    /// Returns the sorted, disjoint ranges of a file that are due. They start at multiples of [`SEGMENT_BYTES`].
    pub fn due(&self, key: FileKey, size: u64) -> Vec<Range<u64>> {
        let mut ranges = Vec::<Range<u64>>::new();
        let mut second = blocks::hash::fingerprint(0, &key.inode.to_le_bytes()) % PERIOD_SECONDS;
        for start in (0..if self.seconds == 0 { 0 } else { size }).step_by(SEGMENT_BYTES) {
            second = (second + STRIDE_SECONDS) % PERIOD_SECONDS;
            if (second + PERIOD_SECONDS - self.start % PERIOD_SECONDS) % PERIOD_SECONDS < self.seconds {
                let end = size.min(start + SEGMENT_BYTES as u64);
                match ranges.last_mut() {
                    Some(last) if last.end == start => last.end = end,
                    _ => ranges.push(start..end),
                }
            }
        }
        ranges
    }
}

/// Checks blocks that were read from a live file, and differed from an intact copy that has `proof`. If no known write
/// explains one of them, reports that to the tracker and returns true. The caller updates its copy in either case.
pub fn confirm(
    tracker: &dyn Tracker,
    file: &OpenFile,
    listed: &DirEntry<'_>,
    proof: Proof,
    differing: &[Range<u64>],
) -> bool {
    let missed = match (differing.first(), proof.mark) {
        (None, _) => None,
        (Some(_), Some(since)) => first_unreported(tracker, file, listed.key, since, differing),
        (Some(first), None) => (proof.is_current && file.has_version(&listed.version)).then_some(first.start),
    };
    missed.inspect(|offset| tracker.report_missed_write(file, *offset)).is_some()
}

/// Returns the start of the first block to which the tracker knows of no write.
fn first_unreported(
    tracker: &dyn Tracker,
    file: &OpenFile,
    key: FileKey,
    since: Mark,
    differing: &[Range<u64>],
) -> Option<u64> {
    let mut unexplained = differing.to_vec();
    // A live query may leave a concurrent write to the next one.
    for _ in 0..2 {
        if unexplained.is_empty() {
            return None;
        }
        let written = tracker.changes(file, key, Some(since), true).ranges?;
        unexplained.retain(|block| {
            let next = written.get(written.partition_point(|range| range.end <= block.start));
            next.is_none_or(|range| range.start >= block.end)
        });
    }
    // A truncated part reads as zeros.
    let size = file.file.metadata().map_or(0, |now| if now.is_file() { now.len() } else { file.size });
    unexplained.iter().find(|block| block.end.min(file.size) <= size).map(|block| block.start)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::time::Duration;

    use super::*;
    use crate::{Changes, Root};

    const KEY: FileKey = FileKey { device: 0, inode: 12 };

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn each_segment_of_a_growing_file_is_due_once_a_week_in_even_shares() {
        let mut cursor = Cursor(1_000_000);
        let mut counts = vec![0; 4096];
        for hour in 0..168 {
            let scrub = Scrub::new(cursor, at(cursor.0 + 3600));
            let due = scrub.due(KEY, (1 << 30) + (hour << 20)).into_iter();
            let due: Vec<_> = due.flat_map(|range| range.step_by(SEGMENT_BYTES)).collect();
            assert!((18..36).contains(&due.len()), "{}", due.len());
            for offset in due.into_iter().filter(|offset| *offset < 1 << 30) {
                counts[offset as usize / SEGMENT_BYTES] += 1;
            }
            cursor = scrub.cursor();
        }
        assert_eq!(counts, [1; 4096]);
    }

    #[test]
    fn cursor_follows_the_clock() {
        for (cursor, now, bytes) in [(0, 5_000_000, 0), (9_000_000, 5, 0), (5, 9_000_000, 1_000_001)] {
            let scrub = Scrub::new(Cursor(cursor), at(now));
            let due: u64 = scrub.due(KEY, 1_000_001).iter().map(|range| range.end - range.start).sum();
            assert_eq!((due, scrub.cursor()), (bytes, Cursor(now)));
        }
    }

    #[derive(Debug)]
    struct Scripted(Mutex<Vec<Option<Range<u64>>>>, Mutex<Option<u64>>);

    impl Tracker for Scripted {
        fn changes(&self, _: &OpenFile, _: FileKey, mark: Option<Mark>, _: bool) -> Changes {
            Changes { ranges: self.0.lock().unwrap().remove(0).map(|range| vec![range]), mark }
        }

        fn report_missed_write(&self, _: &OpenFile, offset: u64) {
            *self.1.lock().unwrap() = Some(offset);
        }
    }

    #[test]
    fn only_an_unexplained_difference_is_reported() {
        for (responses, size, expected) in [
            ([Some(0..8), Some(16..24)], 24, Some(8)),
            ([Some(0..8), Some(12..13)], 24, None),
            ([Some(0..8), None], 24, None),
            ([Some(0..8), Some(0..8)], 10, None),
        ] {
            let (source, listing) = listed_file();
            let file = OpenFile::new(source.reopen().unwrap(), "file".into(), 24);
            file.file.set_len(size).unwrap();
            let tracker = Scripted(Mutex::new(responses.to_vec()), Mutex::default());
            let proof = Proof { is_current: false, mark: Some(Mark { history: 1, sequence: 1 }) };
            let is_missed = confirm(&tracker, &file, &listing.root(), proof, &[0..8, 8..16]);
            assert_eq!((is_missed, *tracker.1.lock().unwrap()), (expected.is_some(), expected));
        }
    }

    fn listed_file() -> (tempfile::NamedTempFile, crate::Listing) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let listing = Root::open(file.path()).unwrap().scan(true).unwrap();
        (file, listing)
    }

    #[test]
    fn difference_in_an_untracked_file_is_reported_while_its_version_is_current() {
        let (source, listing) = listed_file();
        let file = OpenFile::new(source.reopen().unwrap(), "file".into(), 0);
        let is_missed = |is_current| {
            let proof = Proof { is_current, mark: None };
            confirm(&crate::FullScan, &file, &listing.root(), proof, &[0..8, 8..16])
        };
        assert!(is_missed(true));
        assert!(!is_missed(false));
        file.file.set_len(1).unwrap();
        assert!(!is_missed(true));
    }
}
