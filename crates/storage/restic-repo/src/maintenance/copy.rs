//! Copies backups into another repository, which has another key.
//!
//! **Invariant: a snapshot is written only after all of its blobs, each of which was checked against its ID.** A copy
//! that is repeated transfers only the blobs that the destination lacks, or has recorded as damaged.

use std::collections::HashSet;

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::usage::{self, Roots};
use super::{Observer, Progress, ciphertext};
use crate::blob_table::{Numbers, PackRef};
use crate::error::Error;
use crate::format::blob::Encoded;
use crate::format::id::Id;
use crate::format::index::Pack;
use crate::format::pack::Blob;
use crate::index::Index;
use crate::inventory::{self, Inventory, Listing};
use crate::lock::Lock;
use crate::packer::Packer;
use crate::repository::{Backup, Repository, short_id};
use crate::storage::{Kind, StorageError};
use crate::transfer::Transfer;

/// The result of a copy.
#[derive(Clone, Debug, Default)]
pub struct Copied {
    /// The IDs of the backups that the destination has gained.
    pub backups: Vec<String>,
    /// The IDs of those that it still lacks, because they are damaged in the source.
    pub damaged: Vec<String>,
    /// The bytes that were read from the packs of the source.
    pub bytes: u64,
}

impl Backup {
    /// Returns a value that all copies of the backup share, also those of `restic copy`, which have other IDs.
    pub fn fingerprint(&self) -> (Timestamp, [u8; 32]) {
        (self.started_at, self.tree.0)
    }
}

impl Repository {
    /// Returns whether `other` is this repository under another location. A copy of its files is not.
    ///
    /// # Errors
    ///
    /// Fails if this repository is locked, or either cannot be accessed.
    pub fn is_same_as(&self, other: &Self) -> Result<bool, Error> {
        if self.id() != other.id() {
            return Ok(false);
        }
        self.lock()?.is_in(&other.files).map_err(other.map_error())
    }

    /// Makes sure that `destination` has the backups that `select` accepts, with all their data. The newest one comes
    /// first. A damaged backup does not stop the others.
    ///
    /// # Errors
    ///
    /// Fails if a repository is locked or cannot be accessed.
    pub fn copy_to(
        &self,
        destination: &Self,
        select: impl Fn(&Backup) -> bool,
        observer: Observer<'_>,
    ) -> Result<Copied, Error> {
        let lock = destination.lock()?;
        let source_lock = self.lock_for_reading()?;
        // List the snapshots before the index, because a concurrent backup writes them in the opposite order.
        let mut backups = self.list()?;
        backups.retain(select);
        let Some((newest, earlier)) = backups.split_last() else { return Ok(Copied::default()) };
        let target = Index::repair(&destination.files).map_err(destination.map_error())?;
        let mut copier = Copier {
            source: self,
            destination,
            index: self.index_of_present_packs().map_err(self.map_error())?,
            packer: Packer::new(destination.files.clone(), target, Transfer::default()),
            lock,
            may_record_damage: source_lock.is_some(),
            progress: Progress::new(observer),
            result: Copied::default(),
        };
        copier.copy(std::slice::from_ref(newest))?;
        copier.copy(earlier)?;
        Ok(Copied { bytes: copier.progress.done, ..copier.result })
    }

    fn index_of_present_packs(&self) -> Result<Index, StorageError> {
        let inventory = Inventory::read_cached(&self.files)?.complete(&self.files)?;
        let lengths = inventory::pack_lengths(&self.files)?;
        let present = inventory.packs().filter(|pack| inventory::is_present(pack, &lengths));
        Ok(Index::new(&inventory.table, present.cloned(), inventory.damage()))
    }
}

struct Copier<'a> {
    source: &'a Repository,
    destination: &'a Repository,
    /// The index of the source.
    index: Index,
    packer: Packer,
    /// The lock of the destination.
    lock: Lock,
    may_record_damage: bool,
    progress: Progress<'a>,
    result: Copied,
}

impl Copier<'_> {
    /// Copies backups together, so that each pack of the source is read once.
    fn copy(&mut self, backups: &[Backup]) -> Result<(), Error> {
        if backups.is_empty() {
            return Ok(());
        }
        let roots: Roots = backups.iter().map(|backup| (backup.snapshot, backup.tree)).collect();
        // After new damage, another pack may have the same blobs.
        let damaged = loop {
            let usage = usage::find(&self.source.files, &self.index, &roots, &mut self.progress);
            let usage = usage.map_err(self.source.map_error())?;
            let unreadable = self.copy_blobs(&usage.blobs)?;
            self.packer.finish()?;
            if unreadable.is_empty() {
                break usage.damaged;
            }
            self.record_damage(unreadable)?;
        };
        let mut present: HashSet<_> = self.destination.list()?.iter().map(Backup::fingerprint).collect();
        for backup in backups.iter().rev() {
            if present.contains(&backup.fingerprint()) {
                continue;
            }
            if damaged.contains(&short_id(&backup.snapshot)) {
                self.result.damaged.push(backup.id.clone());
                continue;
            }
            self.copy_snapshot(backup)?;
            present.insert(backup.fingerprint());
            self.result.backups.push(backup.id.clone());
        }
        Ok(())
    }

    /// Adds the `used` blobs that the destination lacks. Returns those that cannot be read, by pack.
    fn copy_blobs(&mut self, used: &Numbers) -> Result<Vec<Pack>, Error> {
        let mut packs = Vec::new();
        for pack in &self.index.packs {
            let bytes = length(&self.lacking(pack, used)?);
            self.progress.total += bytes;
            packs.extend((bytes > 0).then(|| (pack.clone(), bytes)));
        }
        let mut unreadable = Vec::new();
        for (pack, bytes) in packs {
            let blobs = self.copy_from_pack(pack.id, self.lacking(&pack, used)?)?;
            unreadable.extend((!blobs.is_empty()).then_some(Pack { id: pack.id, blobs }));
            self.progress.advance(bytes).map_err(self.source.map_error())?;
        }
        Ok(unreadable)
    }

    fn lacking(&self, pack: &PackRef, used: &Numbers) -> Result<Vec<Blob>, Error> {
        let mut lacking = Vec::new();
        if pack.numbers.clone().any(|number| used.contains(number)) {
            for blob in used.select(&self.index.table, pack)? {
                lacking.extend(self.packer.index().find(blob.kind, &blob.id)?.is_none().then_some(blob));
            }
        }
        Ok(lacking)
    }

    /// Copies blobs with one request. Returns the damaged ones.
    fn copy_from_pack(&self, pack: Id, blobs: Vec<Blob>) -> Result<Vec<Blob>, Error> {
        let files = &self.source.files;
        let Some(start) = blobs.iter().map(|blob| blob.offset).min() else { return Ok(blobs) };
        let end = |blob: &Blob| u64::from(blob.offset - start) + u64::from(blob.length);
        let range = blobs.iter().map(end).max().unwrap_or(0);
        let bytes = files.storage.read_range(Kind::Pack, &pack, start.into(), range);
        let bytes = bytes.map_err(self.source.map_error())?;
        let mut damaged = Vec::new();
        for blob in blobs {
            let decrypted = ciphertext(&bytes, start, &blob).and_then(|bytes| files.key.decrypt(bytes).ok());
            let uncompressed_length = blob.uncompressed_length;
            let encoded = decrypted.map(|bytes| Encoded { bytes: bytes.into(), uncompressed_length });
            match encoded.filter(|encoded| encoded.decode(&blob.id).is_ok()) {
                Some(encoded) => self.packer.add(blob.kind, blob.id, encoded)?,
                None => damaged.push(blob),
            }
        }
        Ok(damaged)
    }

    /// Records damage as a verification does, so that the next backup stores those blobs again.
    fn record_damage(&mut self, damaged: Vec<Pack>) -> Result<(), Error> {
        let known = &mut self.index.damage.0;
        for pack in &damaged {
            known.entry(pack.id).or_default().extend(pack.blobs.iter().map(inventory::key));
        }
        if self.may_record_damage {
            let record = Listing { damaged, ..Listing::default() };
            self.source.files.write(Kind::Index, &record).map_err(self.source.map_error())?;
        }
        Ok(())
    }

    /// Copies a snapshot with all its fields, including those that this release does not know.
    fn copy_snapshot(&mut self, backup: &Backup) -> Result<(), Error> {
        self.progress.advance(0).map_err(self.source.map_error())?;
        let snapshot = self.source.files.read(Kind::Snapshot, &backup.snapshot);
        let mut snapshot: Map<String, Value> = snapshot.map_err(self.source.map_error())?;
        snapshot.insert("stead_id".to_owned(), json!(backup.first_snapshot));
        // With this field, `restic copy` also knows that the destination has the snapshot.
        snapshot.entry("original").or_insert_with(|| json!(backup.snapshot));
        self.destination.write_snapshot(&self.lock, &snapshot).map(drop)
    }
}

fn length(blobs: &[Blob]) -> u64 {
    blobs.iter().map(|blob| u64::from(blob.length)).sum()
}
