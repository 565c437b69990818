//! Decides how long the entries of the trash stay.
//!
//! **Invariant: no entry is removed within [`MIN_RETENTION`], so that a full disk never prevents a prompt undo.**

use std::time::Duration;

use crate::copies::{CopyName, Origin};

/// The time for which data that may be in no other copy stays, unless live data needs its space.
pub const RETENTION: Duration = Duration::from_hours(30 * 24);
/// The time for which every entry stays.
pub const MIN_RETENTION: Duration = Duration::from_hours(24);
/// The upper limit of the tenth of a disk that scheduled snapshots leave free.
const MAX_SNAPSHOT_RESERVE: u64 = 5 << 30;

/// Returns how long the entry with this name stays. It `is_ephemeral` if its PVC belonged to a pod.
pub fn retention(name: &str, is_ephemeral: bool) -> Duration {
    // The name of a PV that was adopted from a copy has a marker too, but then ends with another.
    let is_redundant = CopyName::parse(name).is_some_and(|copy| match copy.origin {
        Origin::Moved => copy.has_numeric_tag(),
        Origin::DiscardedStandby => copy.tag.is_empty(),
        Origin::Superseded | Origin::Replaced | Origin::KeptStandby => false,
    });
    if is_redundant || is_ephemeral { MIN_RETENTION } else { RETENTION }
}

/// Returns the free bytes below which the trash gives way: before scheduled snapshots are skipped, and before the
/// disk's [reserve](super::reserve) is reached.
pub fn threshold(total: u64, reserve: u64) -> u64 {
    (total / 10).min(MAX_SNAPSHOT_RESERVE).max(reserve + reserve / 2)
}

/// Returns the indices of the entries to remove in order to free `missing` bytes or inodes. `sizes` has the oldest
/// entry first. An entry whose removal would make no difference stays.
pub fn select(sizes: &[u64], missing: u64) -> Vec<usize> {
    let mut selected = Vec::new();
    let mut freed = 0_u64;
    for (index, size) in sizes.iter().enumerate() {
        if freed < missing {
            selected.push(index);
            freed = freed.saturating_add(*size);
        }
    }
    let Some(mut excess) = freed.checked_sub(missing) else {
        selected.retain(|index| sizes[*index] > missing / 100);
        return selected;
    };
    selected.reverse();
    selected.retain(|index| excess.checked_sub(sizes[*index]).map(|rest| excess = rest).is_none());
    selected.reverse();
    selected
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_redundant_and_ephemeral_data_expires_after_a_day() {
        for name in ["pvc-1", "pvc-1.replaced-9f", "pvc-1-superseded-2", "pvc-1-standby-7", "snapshot-1"] {
            assert_eq!(retention(name, false), RETENTION, "{name}");
        }
        for (name, is_ephemeral) in [("pvc-1-moved-3", false), ("pvc-1-standby", false), ("pvc-1", true)] {
            assert_eq!(retention(name, is_ephemeral), MIN_RETENTION, "{name}");
        }
    }

    #[test]
    fn oldest_entries_give_way_unless_that_makes_no_difference() {
        for (sizes, missing, expected) in [
            (&[500, 500, 500][..], 0, &[][..]),
            (&[500, 500, 500], 600, &[0, 1]),
            (&[1, 900, 500], 600, &[1]),
            (&[1, 300], 600, &[1]),
            (&[1, 2], 600, &[]),
        ] {
            assert_eq!(select(sizes, missing), expected, "{sizes:?} {missing}");
        }
    }
}
