//! Until when pods may run on a machine that cannot say that it lives.
//!
//! Whoever gives out a node's pods anew after a silence must know that none of them runs any more. So the node promises
//! to end them by itself, and writes down here until when they may run; each time it has been heard, that is later.
//! The shims look at the file, and end their pods when its time is over: no stead needs to live for that. Without the
//! file there is no promise.
//!
//! The time is that since the machine's boot, as /proc/uptime has it: nobody sets it, and it goes on while the machine
//! sleeps.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

/// The file's name, beside the shims' sockets.
pub const FILE: &str = "fence";

/// The time since the machine's boot.
///
/// # Errors
/// When the kernel does not say.
pub fn uptime() -> io::Result<Duration> {
    let text = std::fs::read_to_string("/proc/uptime")?;
    seconds(text.split_whitespace().next().unwrap_or_default())
        .ok_or_else(|| io::Error::other(format!("/proc/uptime says {text:?}")))
}

/// Until when pods may run. `None` where nobody has promised to end them. What cannot be read has no time left.
pub fn read(file: &Path) -> Option<Duration> {
    match std::fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        text => Some(text.ok().and_then(|text| seconds(text.trim())).unwrap_or_default()),
    }
}

/// Lets pods run until then.
///
/// # Errors
/// When the file cannot be written: what it said before holds.
pub fn write(file: &Path, deadline: Duration) -> io::Result<()> {
    // The first promise comes before the first pod.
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
