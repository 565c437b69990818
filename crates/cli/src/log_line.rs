//! Lines of a log that begin with their times.

use jiff::Timestamp;

/// The time of a line, and what the container wrote; `None` for a line without a time.
pub(crate) fn split(line: &[u8]) -> Option<(Timestamp, &[u8])> {
    let end = line.iter().position(|byte| *byte == b' ')?;
    let timestamp = std::str::from_utf8(&line[..end]).ok()?.parse().ok()?;
    Some((timestamp, &line[end + 1..]))
}
