//! Finds damaged backups without reading file contents.

use std::ops::ControlFlow;

use jiff::Timestamp;

use super::Share;
use crate::error::Error;
use crate::format::pack::Kind;
use crate::index::Index;
use crate::inventory::{self, Inventory};
use crate::repository::{Backup, Repository};
use crate::storage::StorageError;

impl Repository {
    /// Returns the IDs of those `backups` that need a missing or truncated pack, or data that an earlier verification
    /// has recorded as damaged.
    ///
    /// In an intact repository, this only reads the index and lists the packs, and takes no lock.
    ///
    /// # Errors
    ///
    /// Fails if the repository cannot be read, or if it looks damaged while it is locked.
    pub fn find_damaged(&self, backups: &[Backup]) -> Result<Vec<String>, Error> {
        if backups.is_empty() || self.looks_intact(backups).map_err(self.map_error())? {
            return Ok(Vec::new());
        }
        // A concurrent prune also makes packs disappear. A verification excludes that with its lock.
        let no_packs = Share::Due(Timestamp::constant(1, 0), Timestamp::UNIX_EPOCH);
        let is_selected = |backup: &Backup| backups.iter().any(|other| other.snapshot == backup.snapshot);
        let verified = self.verify(is_selected, no_packs, &|_, _| ControlFlow::Continue(()))?;
        Ok(verified.damaged_backups)
    }

    fn looks_intact(&self, backups: &[Backup]) -> Result<bool, StorageError> {
        // The index is read before the listing, because packs are written before their index.
        let inventory = Inventory::read(&self.files)?;
        let lengths = inventory::pack_lengths(&self.files)?;
        let damage = inventory.damage();
        if !damage.0.is_empty() || !inventory.packs().all(|pack| inventory::is_present(pack, &lengths)) {
            return Ok(false);
        }
        let index = Index::new(&inventory.table, inventory.packs().cloned(), damage);
        for backup in backups {
            if index.find(Kind::Tree, &backup.tree)?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
