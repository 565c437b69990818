//! Compares the copies of a volume: live, standby, superseded, snapshot, backup and trash.
//!
//! Time alone cannot do that. A volume that was restored from Monday's backup on Wednesday is more recent than
//! Tuesday's standby copy, and yet lacks its writes. So each copy also has a [`Lineage`].
//!
//! **Invariant: stead never overwrites, deletes or passes over the newest copy of a volume, unless the user has named
//! that copy.** Every such decision goes through [`compare`].

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// An event after which a volume continued from earlier data: a restore, a rollback or a promotion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fork {
    /// The time of the data from which the volume continued.
    pub from: Timestamp,
    /// The time of the event, which also identifies it.
    pub at: Timestamp,
}

/// The forks that led to a copy, oldest first. It is empty for data from releases that recorded none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage(pub Vec<Fork>);

impl Lineage {
    /// Returns whether the volume has never continued from earlier data.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The writes that a copy has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The history of the data.
    pub lineage: Lineage,
    /// The copy has all writes of its lineage up to this time.
    pub time: Timestamp,
}

impl Version {
    /// Returns the lineage of a volume that continues from this copy.
    pub fn fork(&self, at: Timestamp) -> Lineage {
        Lineage(self.lineage.0.iter().copied().chain([Fork { from: self.time, at }]).collect())
    }

    fn includes(&self, other: &Self) -> bool {
        let later_forks = self.lineage.0.strip_prefix(&other.lineage.0[..]);
        later_forks.is_some_and(|forks| other.time <= forks.first().map_or(self.time, |fork| fork.from))
    }
}

/// The relation of one copy to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// Both have the same writes.
    Same,
    /// It has all writes of the other, and may have more.
    Newer,
    /// The other has all its writes, and may have more.
    Older,
    /// Each may have writes that the other lacks.
    Diverged,
}

impl Relation {
    /// Returns whether the copy has all writes of the other, which is therefore redundant.
    pub fn covers(self) -> bool {
        matches!(self, Self::Same | Self::Newer)
    }
}

/// Returns the relation of `copy` to `other`, which are copies of the same volume.
pub fn compare(copy: &Version, other: &Version) -> Relation {
    match (copy.includes(other), other.includes(copy)) {
        (true, true) => Relation::Same,
        (true, false) => Relation::Newer,
        (false, true) => Relation::Older,
        (false, false) => Relation::Diverged,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(lineage: Lineage, second: i64) -> Version {
        Version { lineage, time: Timestamp::from_second(second).unwrap() }
    }

    #[test]
    fn restored_volume_covers_only_the_copies_up_to_its_backup() {
        let [backup, standby] = [10, 20].map(|second| version(Lineage::default(), second));
        let [restored, drill] =
            [30, 31].map(|at| version(backup.fork(Timestamp::from_second(at).unwrap()), 40));
        assert_eq!(compare(&backup, &backup), Relation::Same);
        assert_eq!(compare(&backup, &standby), Relation::Older);
        assert_eq!(compare(&restored, &backup), Relation::Newer);
        assert_eq!(compare(&restored, &standby), Relation::Diverged);
        assert_eq!(compare(&restored, &drill), Relation::Diverged);
    }
}
