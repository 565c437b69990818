//! Compares the copies of a volume: live, standby, superseded, snapshot, backup and trash.
//!
//! Time alone cannot do that. A volume that was restored from Monday's backup on Wednesday is more recent than
//! Tuesday's standby copy, and yet lacks its writes. Clocks also step. So each copy has a [`Position`]. One that was
//! stored without a position has only its time and its [`Lineage`].
//!
//! **Invariant: stead never overwrites, deletes or passes over the newest copy of a volume, unless the user has named
//! that copy.** [`compare`] tells whether a copy is redundant, and [`rank`] which one to continue with.

pub mod list;
mod name;
mod position;
mod rank;

use std::cmp::Ordering;

use jiff::{SignedDuration, Timestamp};
use plan_core::storage::claim_record::ClaimRecord;
use serde::{Deserialize, Serialize};

pub use self::name::{CopyName, Origin};
pub use self::position::{InvalidPoint, Point, Position};
pub use self::rank::{Ranking, Versions, in_order, order, rank};

/// The number of forks that a lineage keeps. A copy from before them counts as diverged.
const MAX_FORKS: usize = 32;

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

    /// Returns the time of the last fork.
    pub fn forked_at(&self) -> Option<Timestamp> {
        self.0.last().map(|fork| fork.at)
    }

    /// Returns the version of the copy to which pods wrote. It has all writes of its lineage, whatever any clock shows.
    pub fn head(&self) -> Version {
        Version { lineage: self.clone(), time: Timestamp::MAX, position: None }
    }

    /// Returns the version that the volume had at `time`, without a position.
    pub fn as_of(&self, time: Timestamp) -> Version {
        let lineage = Self(self.0.iter().copied().filter(|fork| fork.at <= time).collect());
        Version { lineage, time, position: None }
    }
}

/// The writes that a copy has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The history of the data.
    pub lineage: Lineage,
    /// The time of the capture. It orders only copies without a position.
    pub time: Timestamp,
    /// The place in the history, unless the copy was stored without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<Position>,
}

impl Version {
    /// Returns the lineage of a volume that continues from this copy.
    pub fn fork(&self, at: Timestamp) -> Lineage {
        // Forks stay in order if a clock is behind.
        let latest = self.lineage.forked_at().unwrap_or_default().max(self.time);
        let at = at.max(latest.checked_add(SignedDuration::from_nanos(1)).unwrap_or(at));
        let mut forks = [&self.lineage.0[..], &[Fork { from: self.time, at }]].concat();
        if forks.len() > MAX_FORKS {
            let dropped = forks.remove(0);
            forks[0].from = forks[0].from.min(dropped.from);
        }
        Lineage(forks)
    }

    /// Returns whether only their times can compare two copies.
    pub fn is_compared_by_time(&self, other: &Self) -> bool {
        self.position.is_none() || other.position.is_none()
    }

    /// Returns [`Ordering::Greater`] if this copy came after the other, and `None` if they have no rank.
    fn order(&self, other: &Self) -> Option<Ordering> {
        let Some((own, theirs)) = self.position.as_ref().zip(other.position.as_ref()) else {
            return Some(by_recency(self, other));
        };
        match (own.follows(theirs), theirs.follows(own)) {
            (true, false) => Some(Ordering::Greater),
            (false, true) => Some(Ordering::Less),
            _ => (own.point == theirs.point).then_some(Ordering::Equal),
        }
    }

    fn includes(&self, other: &Self) -> bool {
        if let Some((own, theirs)) = self.position.as_ref().zip(other.position.as_ref()) {
            return own.includes(theirs);
        }
        let mut forks = self.lineage.0.iter();
        let descends = other.lineage.forked_at().is_none_or(|at| forks.any(|fork| fork.at == at));
        descends && other.time <= forks.next().map_or(self.time, |fork| fork.from)
    }
}

/// The relation of one copy to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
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

/// Orders copies without a position. Of two that have diverged, the volume continued with the one that forked last.
fn by_recency(copy: &Version, other: &Version) -> Ordering {
    match compare(copy, other) {
        Relation::Same => Ordering::Equal,
        Relation::Newer => Ordering::Greater,
        Relation::Older => Ordering::Less,
        Relation::Diverged => copy.lineage.forked_at().cmp(&other.lineage.forked_at()),
    }
}

/// The purpose of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    /// The data under the PV's name.
    Live,
    /// A replica that a standby sync or a move has committed.
    Standby,
    /// Data under another name, which no timer deletes.
    Superseded,
    /// A snapshot.
    Snapshot,
    /// A volume in a backup.
    Backup,
    /// An entry of the trash.
    Trash,
}

/// A copy on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredCopy {
    /// Its purpose.
    pub role: Role,
    /// Its name on disk.
    pub name: String,
    /// The PV of which it is a copy.
    pub volume: String,
    /// The PVC's namespace.
    pub namespace: String,
    /// The PVC's name.
    pub claim: String,
    /// The writes that it has.
    pub version: Version,
    /// The last labels and annotations of the PVC, if its deletion has moved the volume to the trash.
    #[serde(default, rename = "deletedClaim", skip_serializing_if = "Option::is_none")]
    pub deleted_claim: Option<Box<ClaimRecord>>,
}

impl StoredCopy {
    /// Returns whether it is a snapshot in the trash.
    pub fn is_deleted_snapshot(&self) -> bool {
        self.role == Role::Trash && volume_of_copy(&self.name) != self.volume && self.name != self.volume
    }

    /// Returns whether a restore or a rollback has replaced this data, which the user therefore gave up.
    pub fn is_replaced(&self) -> bool {
        self.has_origin(Origin::Replaced)
    }

    /// Returns whether its name is that of a copy of its PV with this origin.
    pub fn has_origin(&self, origin: Origin) -> bool {
        CopyName::matches(&self.name, &self.volume, origin)
    }
}

/// Returns the PV from whose name the name of a copy on disk is derived.
pub fn volume_of_copy(name: &str) -> &str {
    CopyName::parse(name).map_or(name, |copy| copy.volume)
}

/// Converts the capture time of a replica or a snapshot.
pub fn from_nanoseconds(time: i64) -> Timestamp {
    Timestamp::from_nanosecond(time.into()).unwrap_or_default()
}

#[cfg(test)]
mod tests;
