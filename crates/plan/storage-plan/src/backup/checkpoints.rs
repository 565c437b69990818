//! Decides when a scheduled backup stores its finished groups, while it uploads a volume for the first time.
//!
//! **Invariant: a checkpoint names all other volumes as missing**, so it is a partial backup to every release.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use backoff::Backoff;
use plan_core::storage::matching::capacity;
use plan_core::{Key, World};

use super::gaps::{Gap, GapKind};
use super::selection::Source;

/// The time that a group must take before it is worth a checkpoint.
const MIN_DELAY: Duration = Duration::from_secs(15);
/// The intervals between checkpoints, which limit their number.
const INTERVALS: Backoff =
    Backoff::new(Duration::from_mins(1), Duration::from_hours(1)).with_immediate_retry();

/// The checkpoints of one attempt. Its times are readings of a monotonic clock.
#[derive(Clone, Debug, Default)]
pub struct Checkpoints {
    /// The names of the volumes that earlier backups have.
    known: BTreeSet<String>,
    count: u32,
    /// The time of the last one.
    last: Duration,
    /// The number of its volumes.
    volumes: usize,
}

impl Checkpoints {
    /// Starts an attempt. `known` has the names of the volumes that earlier backups have.
    pub fn new(known: BTreeSet<String>) -> Self {
        Self { known, ..Self::default() }
    }

    /// Returns whether a group has a volume that is uploaded in full.
    pub fn is_new(&self, group: &[Source]) -> bool {
        group.iter().any(|source| !self.known.contains(&source.volume))
    }

    /// Moves the new groups to the end, the smallest first. `used` has the bytes in the PVCs that have been measured.
    pub fn sort(&self, groups: &mut [Vec<Source>], world: &World, used: &BTreeMap<Key, u64>) {
        let size = |source: &Source| {
            let measured = source.claim.as_ref().and_then(|claim| used.get(claim)).copied();
            let limit =
                world.volumes.get("", &source.volume).map(|volume| capacity(volume).value().unsigned_abs());
            measured.or(limit).unwrap_or(u64::MAX)
        };
        groups.sort_by_cached_key(|group| {
            self.is_new(group).then(|| group.iter().map(size).fold(0, u64::saturating_add))
        });
    }

    /// Returns the time after which the `finished` volumes are stored, if `group` is still being captured by then.
    pub fn delay(&self, group: &[Source], finished: usize, now: Duration) -> Option<Duration> {
        let due = self.last + INTERVALS.delay(self.count);
        (finished > self.volumes && self.is_new(group)).then(|| due.saturating_sub(now).max(MIN_DELAY))
    }

    /// Records a checkpoint with this number of volumes.
    pub fn record(&mut self, volumes: usize, now: Duration) {
        self.count += 1;
        self.last = now;
        self.volumes = volumes;
    }
}

/// Returns the gaps of a checkpoint for the groups that are not finished.
pub fn gaps(unfinished: &[Vec<Source>]) -> impl Iterator<Item = Gap> {
    unfinished.iter().flatten().map(|source| source.gap(GapKind::Missing, "it had not been uploaded yet"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn group(name: &str) -> Vec<Source> {
        vec![Source { volume: name.to_owned(), claim: Some(Key::new("ns", name)), ..Source::default() }]
    }

    #[test]
    fn known_groups_come_first_and_new_ones_by_size() {
        let mut world = World::default();
        for name in ["unmeasured", "small", "large"] {
            let volume = json!({"metadata": {"name": name}, "spec": {"capacity": {"storage": "1Ki"}}});
            world.apply(("v1", "PersistentVolume"), volume).unwrap();
        }
        let used = [("large", 5000), ("small", 10), ("known", 9000)]
            .map(|(name, bytes)| (Key::new("ns", name), bytes));
        let mut groups = ["orphan", "large", "unmeasured", "small", "known"].map(group);
        Checkpoints::new(["known".to_owned()].into()).sort(&mut groups, &world, &used.into());
        assert_eq!(groups, ["known", "small", "unmeasured", "large", "orphan"].map(group));
    }

    #[test]
    fn checkpoint_needs_more_volumes_than_the_last_and_a_slow_first_upload() {
        let mut checkpoints = Checkpoints::new(["known".to_owned()].into());
        let seconds = Duration::from_secs;
        assert_eq!(checkpoints.delay(&group("new"), 0, seconds(0)), None);
        assert_eq!(checkpoints.delay(&group("known"), 1, seconds(100)), None);
        assert_eq!(checkpoints.delay(&group("new"), 1, seconds(100)), Some(MIN_DELAY));
        checkpoints.record(1, seconds(115));
        assert_eq!(checkpoints.delay(&group("new"), 1, seconds(120)), None);
        assert_eq!(checkpoints.delay(&group("new"), 2, seconds(120)), Some(seconds(55)));
    }
}
