//! Parses timestamp-prefixed log lines.

use jiff::Timestamp;

/// Splits a line into its timestamp and the container's output. Returns `None` if there is no timestamp.
pub(crate) fn split(line: &[u8]) -> Option<(Timestamp, &[u8])> {
    let end = line.iter().position(|byte| *byte == b' ')?;
    let timestamp = std::str::from_utf8(&line[..end]).ok()?.parse().ok()?;
    Some((timestamp, &line[end + 1..]))
}
