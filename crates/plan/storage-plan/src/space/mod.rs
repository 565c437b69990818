//! Decides who gets the last space of a disk.
//!
//! As a disk fills, periodic snapshots are thinned first ([`crate::protection`]), and then the [`trash`] gives way.
//! The [`reserve`] is only for volumes that are within their size ([`over_size`]).

pub mod over_size;
pub mod trash;

/// The upper limit of the tenth of a disk that is its reserve. Automatic growth ends at the same point.
const MAX_RESERVE: u64 = 2 << 30;
/// The least reserve, up to a quarter of the disk. A fast writer would use up a smaller one before it is stopped.
const MIN_RESERVE: u64 = 256 << 20;

/// Returns the free bytes of a disk that a volume over its size must leave. They exceed `eviction_threshold`, below
/// which the node would accept no pods.
pub fn reserve(total: u64, eviction_threshold: u64) -> u64 {
    let above_eviction = eviction_threshold.saturating_add(eviction_threshold / 2).min(total / 2);
    (total / 10).clamp(MIN_RESERVE.min(total / 4), MAX_RESERVE).max(above_eviction)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_is_a_tenth_within_limits_and_precedes_disk_pressure() {
        for (total_mib, expected_mib) in [(1000, 500), (4000, 750), (10_000, 1000), (1_000_000, 2048)] {
            assert_eq!(reserve(total_mib << 20, 500 << 20), expected_mib << 20, "{total_mib}");
        }
        assert_eq!(reserve(1000, 0), 250);
    }
}
