//! Gives each capture of a volume its [`Position`].
//!
//! A capture gets its number in memory while the writers are frozen, so concurrent ones are numbered in their real
//! order. It is recorded after the thaw. A number that was recorded earlier would be in an image of the disk that lacks
//! the captured writes. No number repeats after a crash, because each process numbers on a branch of its own.
//!
//! **Invariant: a position is durable on the volume's disk before any copy has it.**

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use storage_plan::copies::{Point, Position, volume_of_copy};

use crate::{VolumeError, VolumeSpec, Volumes, packed, positions};

/// The branches of this process, by the directory of their volume.
pub(crate) type Branches = Mutex<HashMap<PathBuf, Branch>>;

#[derive(Debug)]
pub(crate) struct Branch {
    /// The last capture that has begun.
    last: Position,
    /// The state of the directory when this process last read or wrote its head.
    seen: Head,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Head {
    inode: u64,
    point: Option<Point>,
}

impl Head {
    fn read(dir: &Path) -> Result<Self, VolumeError> {
        let inode = dir.metadata().map_err(VolumeError::io("stat", dir))?.ino();
        Ok(Self { inode, point: positions::head(dir)? })
    }
}

impl Branch {
    /// Returns whether nothing but this branch's captures has changed the directory.
    fn continues(&self, head: Head) -> bool {
        let sequence = |head: Head| head.point.map(|point| point.sequence);
        let is_own = head.point.is_some_and(|point| point.branch == self.last.point.branch);
        head == self.seen || (is_own && head.inode == self.seen.inode && sequence(head) > sequence(self.seen))
    }
}

/// A capture that has a number.
#[derive(Debug)]
pub struct Capture {
    position: Option<Position>,
    /// The volume and its directory, unless it is a copy that does not change.
    source: Option<(Volumes, PathBuf)>,
}

impl Capture {
    /// Makes the number durable, and returns the position. Call it after the thaw. Returns `None` if the volume has
    /// been replaced, or its disk rejects the write.
    pub fn record(self) -> Option<Position> {
        let position = self.position?;
        let Some((volumes, dir)) = self.source else { return Some(position) };
        match volumes.record_capture(&dir, &position) {
            Ok(is_recorded) => is_recorded.then_some(position),
            Err(error) => {
                tracing::warn!(%error, "a copy of {} has only a time, and no position", dir.display());
                None
            }
        }
    }
}

impl VolumeSpec {
    /// Returns whether the copy with this record and name is one to which no pod writes.
    pub(crate) fn is_fixed(&self, name: &str) -> bool {
        self.snapshot.is_some() || (self.time.is_some() && volume_of_copy(name) != name)
    }

    /// Returns the position of the copy with this record and name in `dir`.
    pub(crate) fn position_in(&self, dir: &Path, name: &str) -> Result<Option<Position>, VolumeError> {
        let Some(head) = positions::read(dir, self.position.as_ref())? else { return Ok(None) };
        let recorded = self.position.as_ref().filter(|recorded| recorded.point == head.point);
        Ok(Some(match recorded {
            Some(recorded) if self.is_fixed(name) => recorded.clone(),
            _ => head.open(),
        }))
    }
}

impl Volumes {
    /// Numbers a capture of a volume whose writers are frozen. It writes nothing. A snapshot or a copy that was set
    /// aside keeps its position.
    ///
    /// # Errors
    ///
    /// Fails if the volume is missing or unreadable, or is not the writable copy.
    pub fn begin_capture(&self, name: &str) -> Result<Capture, VolumeError> {
        let dir = self.find_dir(name)?;
        let spec = self.describe(name)?;
        if spec.is_fixed(name) {
            return Ok(Capture { position: spec.position_in(&dir, name)?, source: None });
        }
        self.check_writable(name)?;
        let head = Head::read(&dir)?;
        let parent = positions::read(&dir, spec.position.as_ref())?;
        let mut branches = self.table.branches.lock();
        let mut branch = branches
            .remove(&dir)
            .filter(|branch| branch.continues(head))
            .unwrap_or_else(|| Branch { last: new_branch(parent.as_ref()), seen: head });
        branch.last.point.sequence += 1;
        let position = Some(branch.last.clone());
        branches.insert(dir.clone(), branch);
        Ok(Capture { position, source: Some((self.clone(), dir)) })
    }

    /// Returns false if the capture's branch has ended.
    fn record_capture(&self, dir: &Path, position: &Position) -> Result<bool, VolumeError> {
        let _lock = packed::lock(dir)?;
        let head = Head::read(dir)?;
        let is_own = |branch: &Branch| branch.last.point.branch == position.point.branch;
        if !self.table.branches.lock().get(dir).is_some_and(|branch| is_own(branch) && branch.continues(head))
        {
            return Ok(false);
        }
        // A later capture may have been recorded first, and its sync may have failed.
        let recorded = head.point.map_or(0, |point| point.sequence);
        let last = position.at(position.point.sequence.max(recorded));
        positions::write(dir, &last)?;
        if let Some(branch) = self.table.branches.lock().get_mut(dir).filter(|branch| is_own(branch)) {
            branch.seen.point = Some(last.point);
        }
        Ok(true)
    }

    /// Has the next capture of a volume begin a new branch, because another copy may continue the current one.
    pub fn end_branch(&self, name: &str) {
        self.table.branches.lock().retain(|dir, _| !dir.ends_with(name));
    }

    /// Returns the last capture of a volume. It is open, unless nothing can have written to the volume since.
    ///
    /// # Errors
    ///
    /// Fails if the volume is missing or unreadable.
    pub fn position(&self, name: &str) -> Result<Option<Position>, VolumeError> {
        self.describe(name)?.position_in(&self.find_dir(name)?, name)
    }

    /// Durably begins a branch of a volume that has only the writes up to `kept` ([`Position::diverged`]).
    ///
    /// # Errors
    ///
    /// Fails if the volume is missing, or on an I/O error.
    pub fn diverge(&self, name: &str, kept: Option<Point>) -> Result<(), VolumeError> {
        let dir = self.find_dir(name)?;
        let _lock = packed::lock(&dir)?;
        let Some(head) = self.position(name)? else { return Ok(()) };
        positions::write(&dir, &head.diverged(kept, rand::random()))
    }
}

/// Returns the beginning of a branch that continues `parent`, or that of a history.
pub(crate) fn new_branch(parent: Option<&Position>) -> Position {
    let branch = rand::random();
    parent.map_or_else(|| Position::root(branch), |parent| parent.child(branch))
}

#[cfg(test)]
mod tests;
