//! Segment files and their records.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

const SECONDS_PER_DAY: i64 = 86_400;

/// One line of a segment: `MICROSECONDS <tab> GROUP <tab> DATA`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The time that the record describes. It must not be later than the time of the append.
    pub time: Timestamp,
    /// A path such as `NAMESPACE/WORKLOAD`. A full stream drops the oldest records of its largest groups.
    pub group: &'a str,
    /// One line of text.
    pub data: &'a str,
}

impl<'a> Record<'a> {
    /// Parses a line with its terminator. Returns `None` if a crash has cut it off or left a hole in it.
    pub fn parse(line: &'a [u8]) -> Option<Self> {
        let text = str::from_utf8(line.strip_suffix(b"\n")?).ok().filter(|text| !text.contains('\0'))?;
        let (time, rest) = text.split_once('\t')?;
        let (group, data) = rest.split_once('\t')?;
        Some(Self { time: Timestamp::from_microsecond(time.parse().ok()?).ok()?, group, data })
    }

    /// Returns the record as a line. Separators within its fields become spaces.
    pub fn encode(&self) -> String {
        let (group, data) = (self.group.replace(['\t', '\n', '\0'], " "), self.data.replace('\n', " "));
        format!("{}\t{group}\t{data}\n", self.time.as_microsecond())
    }
}

/// Identifies a segment on all servers: its creation time in microseconds, and a random number.
pub(crate) type SegmentId = (i64, u32);

/// A file of records that one leader appended on one day. Of two copies, the greater one is more recent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Segment {
    pub(crate) id: SegmentId,
    /// Increases with each compaction. Copies of the same generation differ only in length.
    pub(crate) generation: u64,
    pub(crate) length: u64,
}

impl Segment {
    pub(super) fn new(now: Timestamp) -> Self {
        Self { id: (now.as_microsecond(), rand::random()), generation: 0, length: 0 }
    }

    /// Returns the next generation. The step is random, so that two leaders do not choose the same one.
    pub(super) fn compacted(self, length: u64) -> Self {
        Self { generation: self.generation + 1 + u64::from(rand::random::<u32>()), length, ..self }
    }

    pub(super) fn day(&self) -> i64 {
        self.id.0.div_euclid(SECONDS_PER_DAY * 1_000_000)
    }

    pub(super) fn file_name(&self) -> String {
        format!("{}_{}_{}", self.id.0, self.id.1, self.generation)
    }

    /// Returns `None` for another file, or one that was just removed.
    fn from_entry(entry: &fs::DirEntry) -> Option<io::Result<Self>> {
        let name = entry.file_name();
        let mut parts = name.to_str()?.splitn(3, '_');
        let id = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        let generation = parts.next()?.parse().ok()?;
        match fs::metadata(entry.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            file => Some(file.map(|file| Self { id, generation, length: file.len() })),
        }
    }
}

/// Returns the number of days since 1970 in UTC.
pub(super) fn day(time: Timestamp) -> i64 {
    time.as_second().div_euclid(SECONDS_PER_DAY)
}

/// Returns the latest generation of each segment in a directory, oldest first.
pub(super) fn list(dir: &Path) -> io::Result<Vec<Segment>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    // Replication would delete the other servers' copies of a segment that is left out.
    let mut segments = entries.iter().filter_map(Segment::from_entry).collect::<io::Result<Vec<_>>>()?;
    segments.sort_by_key(|segment| (segment.id, std::cmp::Reverse(segment.generation)));
    segments.dedup_by_key(|segment| segment.id);
    Ok(segments)
}

/// Passes each intact record of a file to `visit`, with its line.
pub(super) fn read(path: &Path, visit: &mut dyn FnMut(Record<'_>, &[u8])) -> io::Result<()> {
    let (mut file, mut line) = (BufReader::new(File::open(path)?), Vec::new());
    while file.read_until(b'\n', &mut line)? > 0 {
        if let Some(record) = Record::parse(&line) {
            visit(record, &line);
        }
        line.clear();
    }
    Ok(())
}
