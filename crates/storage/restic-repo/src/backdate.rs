//! Gives a repository a past, for the fixtures of tests and benchmarks.

use jiff::SignedDuration;
use serde_json::Value;

use crate::error::Error;
use crate::format::snapshot::Snapshot;
use crate::repository::{Backup, Repository, backup_from_snapshot};
use crate::storage::Kind;

impl Repository {
    /// Adds a backup that has the files of `backup` and another catalog, and is older by `age`.
    ///
    /// # Errors
    ///
    /// Fails if the repository is locked, or cannot be read or written.
    pub fn copy_backdated(
        &self,
        backup: &Backup,
        age: SignedDuration,
        catalog: Value,
    ) -> Result<Backup, Error> {
        // A prune must not remove the files between the read and the write.
        let _lock = self.lock()?;
        let mut snapshot: Snapshot =
            self.files.read(Kind::Snapshot, &backup.snapshot).map_err(self.map_error())?;
        snapshot.time -= age;
        snapshot.catalog = catalog;
        snapshot.stead_id = None;
        if let Some(summary) = &mut snapshot.summary {
            summary.backup_start -= age;
            summary.backup_end -= age;
        }
        let id = self.files.write(Kind::Snapshot, &snapshot).map_err(self.map_error())?;
        Ok(backup_from_snapshot((id, snapshot)))
    }
}
