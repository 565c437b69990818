//! Tests that the storage supports the requests of a restore. A backup alone never reads part of a file.

use crate::error::Error;
use crate::format::FormatError;
use crate::format::id::Id;
use crate::repository::Repository;
use crate::storage::{Kind, Storage, StorageError};

impl Repository {
    /// Lists each directory, and reads a key file and a pack, whole and in part. Nothing is written.
    ///
    /// # Errors
    ///
    /// Fails if the storage refuses one of these requests or returns a wrong result.
    pub fn probe(&self) -> Result<(), Error> {
        let storage = &self.files.storage;
        let probe = |kind| {
            let smallest =
                storage.list(kind)?.into_iter().filter(|file| file.1 > 0).min_by_key(|file| file.1);
            let Some(file) = smallest.filter(|_| matches!(kind, Kind::Key | Kind::Pack)) else {
                return Ok(());
            };
            match check_reads(storage, kind, file) {
                // A prune has removed it.
                Err(StorageError::Missing(_)) => Ok(()),
                result => result,
            }
        };
        Kind::DIRECTORIES.into_iter().try_for_each(probe).map_err(self.map_error())
    }
}

/// Tests the first file of a new repository.
pub(crate) fn check_new_key(storage: &Storage, id: Id) -> Result<(), StorageError> {
    let listed = storage.list(Kind::Key)?.into_iter().find(|file| file.0 == id);
    check_reads(
        storage,
        Kind::Key,
        listed.ok_or_else(|| unsuitable("does not list a file that it has stored"))?,
    )
}

fn check_reads(storage: &Storage, kind: Kind, (id, length): (Id, u64)) -> Result<(), StorageError> {
    let whole = storage.read(kind, &id)?;
    if whole.len() as u64 != length {
        return Err(unsuitable("lists a file with the wrong size"));
    }
    let start = length / 3;
    let count = length.div_ceil(3);
    if storage.read_range(kind, &id, start, count)? != whole[start as usize..][..count as usize] {
        return Err(unsuitable("returns the wrong bytes for a range request"));
    }
    Ok(())
}

fn unsuitable(problem: &str) -> StorageError {
    FormatError(format!("the storage {problem}, so restores would fail: check its server and any proxy"))
        .into()
}
