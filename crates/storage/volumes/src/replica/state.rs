//! A replica's state, in `replica.json`, and the detection of damage to its records.
//!
//! The link `committed` exists while the state has a commit. It tells a lost state from that of a first copy.

use std::path::{Path, PathBuf};

use blocks::hash::Hash;
use serde::{Deserialize, Serialize};
use storage_plan::copies::{Point, Position};

use crate::files::sync;
use crate::stored::{self, Stored};
use crate::sync_marks::{RECEIVED, received_mark};
use crate::{Replica, VolumeError, positions, record, sector_file};

const STATE_FILE: &str = "replica.json";
const COMMITTED: &str = "committed";

/// The instants that a replica holds. Times are in nanoseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "the stored flags are independent")]
pub struct SyncState {
    /// The time of the last commit. If the state is lost, it is that of the sync mark, or else 0.
    pub captured_at: Option<i64>,
    /// The position of the last commit.
    pub point: Option<Point>,
    /// The time of the instant that the journal yields, if that is durable and not committed.
    pub prepared_at: Option<i64>,
    /// The position of that instant.
    pub prepared_point: Option<Point>,
    /// Whether the journal is committed, and the data is inconsistent without it.
    pub is_replaying: bool,
    /// The source's digest of the tree that the journal yields.
    pub digest: Hash,
    /// The scrub's cursor.
    pub scrubbed_until: u64,
    /// Whether the data has been checked for an activation, in or after the last session.
    pub is_checked: bool,
    /// Whether the position is the beginning of the branch of a promotion.
    pub is_promoted: bool,
    /// Whether the file is damaged, or is missing after a commit. Nothing is then known about the journal.
    #[serde(skip)]
    pub is_lost: bool,
}

pub(super) fn read(dir: &Path) -> Result<SyncState, VolumeError> {
    let was_committed = stored::exists(&dir.join(COMMITTED))?;
    match sector_file::read::<SyncState>(&dir.join(STATE_FILE))? {
        Stored::Intact(state) if state.captured_at.is_some() || !was_committed => Ok(state),
        Stored::Absent if !was_committed => Ok(SyncState::default()),
        _ => {
            let time = received_mark(dir)?.intact().map_or(0, |mark| mark.time);
            Ok(SyncState { captured_at: Some(time), is_lost: true, ..SyncState::default() })
        }
    }
}

/// Durably makes the directory that of a replica without a commit.
pub(super) fn remove(dir: &Path) -> Result<(), VolumeError> {
    for name in [COMMITTED, STATE_FILE] {
        if stored::remove(&dir.join(name))? {
            sync(dir)?;
        }
    }
    Ok(())
}

impl Replica {
    /// Reads its state.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn state(&self) -> Result<SyncState, VolumeError> {
        read(&self.dir)
    }

    /// Replaces its state atomically and durably.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn set_state(&self, state: &SyncState) -> Result<(), VolumeError> {
        if state.captured_at.is_none() && stored::remove(&self.dir.join(COMMITTED))? {
            sync(&self.dir)?;
        }
        sector_file::write(&self.dir.join(STATE_FILE), state)?;
        if state.captured_at.is_some() { self.mark_committed() } else { Ok(()) }
    }

    pub(crate) fn mark_committed(&self) -> Result<(), VolumeError> {
        let link = self.dir.join(COMMITTED);
        if stored::exists(&link)? { Ok(()) } else { stored::write_link(&link, STATE_FILE) }
    }

    /// Returns the path of a record that is damaged or lost, if the replica has a commit.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn damaged_record(&self) -> Result<Option<PathBuf>, VolumeError> {
        let state = self.state()?;
        let records = [
            (STATE_FILE, state.is_lost),
            (record::RECORD_FILE, record::read(&self.dir)?.intact().is_none()),
            (RECEIVED, received_mark(&self.dir)? == Stored::Damaged),
        ];
        let damaged = records.into_iter().find(|(_, is_damaged)| *is_damaged && state.captured_at.is_some());
        Ok(damaged.map(|(name, _)| self.dir.join(name)))
    }

    /// Returns the position of the commit in a state.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn position(&self, state: &SyncState) -> Result<Option<Position>, VolumeError> {
        state.point.map(|point| positions::resolve(&self.dir, point, None)).transpose()
    }

    /// Durably stores the ancestors of a position that the successor of `state` refers to, and returns its point.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn add_position(&self, state: &SyncState, position: &Position) -> Result<Point, VolumeError> {
        positions::add_branch(&self.dir, position, state.point).map(|()| position.point)
    }

    /// Durably begins the branch of its promotion, unless that has been done.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn begin_promoted_branch(&self) -> Result<(), VolumeError> {
        let state = self.state()?;
        let promoted = match self.position(&state)? {
            _ if state.is_promoted => return Ok(()),
            Some(position) => position.promoted(rand::random()),
            None if state.is_lost => {
                // It is not known to have any writes of the branches that it has received, but it follows them.
                let mut promoted = Position::root(rand::random());
                for branch in positions::branches(&self.dir)? {
                    let end = positions::resolve(&self.dir, Point { branch, sequence: u64::MAX }, None)?;
                    promoted = promoted.replacing(&end);
                }
                promoted
            }
            None => return Ok(()),
        };
        let point = Some(self.add_position(&state, &promoted)?);
        self.set_state(&SyncState {
            point,
            prepared_at: None,
            prepared_point: None,
            is_promoted: true,
            ..state
        })
    }
}
