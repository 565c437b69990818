//! Which images go first when the disk fills up (`pkg/kubelet/images/image_gc_manager.go`).

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};

use super::signals::Capacity;

/// Images that came this lately stay: a container may be about to use them (`imageMinimumGCAge`).
const MIN_AGE: SignedDuration = SignedDuration::from_mins(2);

/// How full the disk may be before images go, and how full it may be then, in percent
/// (`--image-gc-high-threshold`, `--image-gc-low-threshold`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageGcPolicy {
    /// From here on images go; 100 for never.
    pub high: u8,
    /// They go until no more than this is used.
    pub low: u8,
}

impl Default for ImageGcPolicy {
    fn default() -> Self {
        Self { high: 85, low: 80 }
    }
}

impl ImageGcPolicy {
    /// How many percent of the disk are used.
    pub fn used_percent(disk: Capacity) -> u64 {
        let available =
            u128::from(disk.available.min(disk.capacity)) * 100 / u128::from(disk.capacity.max(1));
        100 - u64::try_from(available).unwrap_or(100)
    }

    /// Whether images have to go.
    pub fn is_exceeded(self, disk: Capacity) -> bool {
        self.high < 100 && disk.capacity > 0 && Self::used_percent(disk) >= self.high.into()
    }

    /// How many bytes must be available again once they have.
    pub fn target_available(self, disk: Capacity) -> u64 {
        let bytes = u128::from(disk.capacity) * u128::from(100 - self.low.min(100)) / 100;
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }
}

/// When images came, and when they were last used.
#[derive(Clone, Debug, Default)]
pub struct ImageRecords(BTreeMap<String, ImageRecord>);

#[derive(Clone, Copy, Debug)]
struct ImageRecord {
    added_at: Timestamp,
    last_used: Option<Timestamp>,
}

impl ImageRecords {
    /// Takes in which images there are now: their ids, when they came, and whether something uses them. Others are
    /// forgotten.
    pub fn observe(&mut self, images: impl IntoIterator<Item = (String, Timestamp, bool)>, now: Timestamp) {
        let before = std::mem::take(&mut self.0);
        let records = images.into_iter().map(|(id, added_at, is_used)| {
            let last_used =
                if is_used { Some(now) } else { before.get(&id).and_then(|record| record.last_used) };
            (id, ImageRecord { added_at, last_used })
        });
        self.0 = records.collect();
    }

    /// The ids of those that nothing used when they were last noted, which was at `now`, and that did not just come:
    /// first the one that has not been used for longest.
    pub fn unused(&self, now: Timestamp) -> Vec<String> {
        let is_collectable = |record: &ImageRecord| {
            record.last_used != Some(now) && now.duration_since(record.added_at) >= MIN_AGE
        };
        let mut candidates: Vec<(&String, &ImageRecord)> =
            self.0.iter().filter(|(_, record)| is_collectable(record)).collect();
        candidates.sort_by_key(|(_, record)| (record.last_used, record.added_at));
        candidates.into_iter().map(|(id, _)| id.clone()).collect()
    }
}
