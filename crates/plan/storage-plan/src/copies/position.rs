//! The place of a captured state in the history of its data, which no clock affects.
//!
//! The owner of a volume numbers its captures on a *branch*. It begins a new branch at each start, because a reverted
//! disk would repeat the numbers of the old one, and whenever the volume continues from other data.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The number of ancestors, and of discarded branches, that a position keeps. Earlier copies count as diverged.
const MAX_BRANCHES: usize = 64;

/// A capture on a branch. Its text is the branch in hexadecimal, a dot, and the sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Point {
    /// The random ID of the branch.
    pub branch: u64,
    /// The number of the capture. A branch continues the numbers of its parent.
    pub sequence: u64,
}

impl Point {
    /// Returns whether `other` is this capture or an earlier one of the same branch.
    fn reaches(self, other: Self) -> bool {
        self.branch == other.branch && self.sequence >= other.sequence
    }
}

/// The writes that a copy has, and those that were given up on the way to it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Position {
    /// The last capture whose writes the copy has.
    pub point: Point,
    /// The last capture that the copy has of each earlier branch, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<Point>,
    /// The ends of the branches whose writes a restore or a promotion has given up, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub discarded: Vec<Point>,
    /// Whether pods may have written to the copy since that capture. No other copy is then known to have its writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_open: bool,
}

impl Position {
    /// Returns the beginning of a history.
    pub fn root(branch: u64) -> Self {
        let point = Point { branch, sequence: 0 };
        Self { point, ancestors: Vec::new(), discarded: Vec::new(), is_open: false }
    }

    /// Returns the beginning of a new branch that has the writes of this position.
    #[must_use]
    pub fn child(&self, branch: u64) -> Self {
        let ancestors = self.history().take(MAX_BRANCHES).collect();
        Self {
            point: Point { branch, ..self.point },
            ancestors,
            discarded: self.discarded.clone(),
            is_open: false,
        }
    }

    /// Returns the capture with this number on the same branch.
    #[must_use]
    pub fn at(&self, sequence: u64) -> Self {
        Self { point: Point { sequence, ..self.point }, is_open: false, ..self.clone() }
    }

    /// Returns the position of a copy to which pods may have written since this capture.
    #[must_use]
    pub fn open(self) -> Self {
        Self { is_open: true, ..self }
    }

    /// Records that a restore has put this data in the place of `replaced`. The position must be a new [`Self::child`].
    #[must_use]
    pub fn replacing(mut self, replaced: &Self) -> Self {
        let earlier = std::mem::take(&mut self.discarded);
        for point in replaced.known().chain(earlier) {
            if !self.known().any(|known| known.reaches(point)) {
                self.discarded.push(point);
            }
        }
        self.discarded.truncate(MAX_BRANCHES);
        self
    }

    /// Returns the beginning of the branch of a promoted replica, which gives up all later captures of its source.
    #[must_use]
    pub fn promoted(&self, branch: u64) -> Self {
        self.child(branch).replacing(&self.at(u64::MAX))
    }

    /// Returns the beginning of the branch of a volume that has only the writes up to `kept`, which is one of its own
    /// captures. It has none of them after it was emptied.
    #[must_use]
    pub fn diverged(&self, kept: Option<Point>, branch: u64) -> Self {
        let mut history = self.history().skip_while(|point| !kept.is_some_and(|kept| point.reaches(kept)));
        let parent = history.next().and(kept).map(|point| Self {
            point,
            ancestors: history.collect(),
            ..Self::root(0)
        });
        parent.map_or(Self::root(branch), |parent| parent.child(branch)).replacing(self)
    }

    /// Returns whether this copy has all writes of the other.
    pub fn includes(&self, other: &Self) -> bool {
        if other.is_open {
            return self.is_open && self.point == other.point;
        }
        self.history().any(|point| point.reaches(other.point))
    }

    /// Returns whether this copy came after the other: it descends from it, or a restore or a promotion has given the
    /// other's writes up.
    pub fn follows(&self, other: &Self) -> bool {
        if self.point == other.point {
            return self.is_open && !other.is_open;
        }
        self.known().any(|point| point.reaches(other.point))
    }

    /// Returns whether both know of a common branch.
    pub fn is_related(&self, other: &Self) -> bool {
        self.known().any(|point| other.known().any(|theirs| theirs.branch == point.branch))
    }

    /// Returns whether it may have had more branches than it keeps.
    pub fn is_truncated(&self) -> bool {
        self.ancestors.len().max(self.discarded.len()) >= MAX_BRANCHES
    }

    fn history(&self) -> impl Iterator<Item = Point> {
        std::iter::once(self.point).chain(self.ancestors.iter().copied())
    }

    fn known(&self) -> impl Iterator<Item = Point> {
        self.history().chain(self.discarded.iter().copied())
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}.{}", self.branch, self.sequence)
    }
}

/// The error for text that is not a [`Point`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a branch with a sequence number")]
pub struct InvalidPoint(String);

impl FromStr for Point {
    type Err = InvalidPoint;

    fn from_str(text: &str) -> Result<Self, InvalidPoint> {
        let parse = || {
            let (branch, sequence) = text.split_once('.')?;
            Some(Self { branch: u64::from_str_radix(branch, 16).ok()?, sequence: sequence.parse().ok()? })
        };
        parse().ok_or_else(|| InvalidPoint(text.to_owned()))
    }
}

impl TryFrom<String> for Point {
    type Error = InvalidPoint;

    fn try_from(text: String) -> Result<Self, InvalidPoint> {
        text.parse()
    }
}

impl From<Point> for String {
    fn from(point: Point) -> Self {
        point.to_string()
    }
}
