//! Keeps volumes that are over their size out of their disk's [reserve](super::reserve).
//!
//! A directory without a quota has no limit, and many outgrow their request harmlessly. Its writers are therefore
//! stopped only if it keeps growing while the disk is nearly full.

use std::time::Duration;

/// The free space above which no volume is measured.
const MAX_WATCHED_BYTES: u64 = 16 << 30;
/// The bytes per second that a writer can put into the page cache.
const MAX_WRITE_RATE: u64 = 2 << 30;
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(25);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The state of a disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disk {
    /// The available space.
    pub free: u64,
    /// Its [reserve](super::reserve).
    pub reserve: u64,
}

impl Disk {
    /// Returns the time within which no writer can use up half of the reserve.
    pub fn poll_interval(self) -> Duration {
        let margin = self.free.saturating_sub(self.reserve / 2);
        Duration::from_millis(margin / (MAX_WRITE_RATE / 1000)).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)
    }

    /// Returns whether to measure the volumes. `peak` is the most free space since they were last measured. Measuring
    /// visits every file, so it follows the loss of space instead of a timer.
    pub fn needs_scan(self, peak: u64) -> bool {
        let step = (peak / 8).max(self.reserve / 64);
        self.free < MAX_WATCHED_BYTES && peak.saturating_sub(self.free) > step
    }
}

/// The state of a volume, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Volume {
    /// The capacity of its PV.
    pub size: u64,
    /// Its measured usage.
    pub used: u64,
    /// Its usage before the disk reached its reserve, or else when it was first measured.
    pub baseline: u64,
    /// Whether its writers are stopped.
    pub is_stopped: bool,
}

/// Returns whether the writers of a volume must be stopped, or stay so.
pub fn must_stop(disk: Disk, volume: Volume) -> bool {
    if volume.is_stopped {
        return volume.used > volume.size && disk.free < disk.reserve + disk.reserve / 4;
    }
    // The tolerance spares a database that has outgrown its size long ago, and writes at its usual pace.
    let limit = volume.size.max(volume.baseline).saturating_add(disk.reserve / 8);
    disk.free < disk.reserve && volume.used > limit
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESERVE: u64 = 800;

    #[test]
    fn only_growth_beyond_the_size_into_the_reserve_stops_a_volume() {
        for (free, size, baseline, used, is_stopped, expected) in [
            (900, 16, 0, 5000, false, false),
            (700, 16, 4800, 5000, false, true),
            (700, 9000, 0, 5000, false, false),
            (0, 16, 4950, 5000, false, false),
            (900, 16, 5000, 5000, true, true),
            (1000, 16, 0, 5000, true, false),
            (0, 5000, 0, 5000, true, false),
        ] {
            let volume = Volume { size, used, baseline, is_stopped };
            assert_eq!(must_stop(Disk { free, reserve: RESERVE }, volume), expected, "{free} {volume:?}");
        }
    }

    #[test]
    fn steady_and_large_disks_are_not_scanned() {
        let needs_scan = |free, peak| Disk { free, reserve: RESERVE }.needs_scan(peak);
        assert!(needs_scan(800, 1000) && needs_scan(0, 20) && needs_scan(700, u64::MAX));
        assert!(!needs_scan(990, 1000) && !needs_scan(0, 5) && !needs_scan(50 << 30, u64::MAX));
    }
}
