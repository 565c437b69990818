//! The self-fencing deadline, after which a node that has lost contact must stop its pods.
//!
//! Before replacing an unreachable node's pods, the control plane must know that they have stopped. The node therefore
//! writes a deadline to a file and extends it after each acknowledged heartbeat. The shims kill their pods when it
//! passes, even if stead is not running. Without the file, fencing is disabled.
//!
//! The deadline is a time since boot, as in /proc/uptime: that clock cannot be set and keeps running during suspend.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

/// The name of the deadline file in the shims' socket directory.
pub const FILE: &str = "fence";

/// Returns the time since boot.
///
/// # Errors
///
/// Fails if /proc/uptime cannot be read or parsed.
pub fn uptime() -> io::Result<Duration> {
    let text = std::fs::read_to_string("/proc/uptime")?;
    seconds(text.split_whitespace().next().unwrap_or_default())
        .ok_or_else(|| io::Error::other(format!("cannot parse /proc/uptime: {text:?}")))
}

/// Returns the deadline, or `None` if fencing is disabled. An unreadable deadline counts as expired.
pub fn read(file: &Path) -> Option<Duration> {
    match std::fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        text => Some(text.ok().and_then(|text| seconds(text.trim())).unwrap_or_default()),
    }
}

/// Writes the deadline.
///
/// # Errors
///
/// Fails if the file cannot be written; the previous deadline then stays in effect.
pub fn write(file: &Path, deadline: Duration) -> io::Result<()> {
    // The first deadline is written before any pod has created the directory.
    file.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    let text = format!("{}.{:09}", deadline.as_secs(), deadline.subsec_nanos());
    atomic_file::write_unsynced(file, text.as_bytes(), 0o644)
}

fn seconds(text: &str) -> Option<Duration> {
    Duration::try_from_secs_f64(text.parse().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadline_round_trips_and_invalid_content_counts_as_expired() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(FILE);
        assert_eq!(read(&file), None);
        write(&file, Duration::from_millis(12_500)).unwrap();
        assert_eq!(read(&file), Some(Duration::from_millis(12_500)));
        for invalid in ["", "soon", "-1", "NaN"] {
            std::fs::write(&file, invalid).unwrap();
            assert_eq!(read(&file), Some(Duration::ZERO), "{invalid:?}");
        }
    }

    #[test]
    fn uptime_is_monotonic() {
        let start = uptime().unwrap();
        assert!(!start.is_zero());
        assert!(uptime().unwrap() >= start);
    }
}
