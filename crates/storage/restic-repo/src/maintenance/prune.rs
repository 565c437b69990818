//! Removes backups and the data that only they use.
//!
//! **Invariant: after every write and every removal, all remaining backups can be restored.** Snapshots are removed
//! first, new packs and index files are written before old index files are removed, and packs are removed last.

use std::collections::HashSet;

use super::plan::{self, Plan};
use super::usage::{self, Roots};
use super::{Observer, Progress, ciphertext, verify};
use crate::blob_table::{Numbers, PackRef};
use crate::error::Error;
use crate::format::FormatError;
use crate::format::id::Id;
use crate::format::index::Pack;
use crate::format::pack::{self, Blob};
use crate::index::Index;
use crate::inventory::{self, Inventory, ListingRef, MAX_BLOBS_PER_FILE};
use crate::lock::{Lock, Mode};
use crate::packer::{MAX_BLOBS_PER_PACK, TARGET_PACK_BYTES};
use crate::repository::{Backup, Repository};
use crate::storage::{EncryptedFiles, Kind, StorageError};

/// The number of packs that are rewritten before the old ones are deleted. It doubles from the first value to the
/// second, so that a prune can start on a nearly full disk.
const FIRST_BATCH: usize = 2;
const MAX_BATCH: usize = 128;
/// Small index files are merged once there are more than this many.
const MAX_SMALL_INDEX_FILES: usize = 16;

/// The result of a prune.
#[derive(Clone, Debug, Default)]
pub struct Pruned {
    /// The IDs of the removed backups.
    pub removed: Vec<String>,
    /// The bytes by which the packs shrank.
    pub bytes_freed: u64,
    /// The number of files that the bucket refused to delete. A later prune tries again.
    pub protected_files: usize,
    /// The IDs of remaining backups that are damaged. If there are any, the prune stopped without removing data.
    pub damaged_backups: Vec<String>,
}

impl Repository {
    /// Takes an exclusive lock, and removes the backups that `select` picks from the list of all, and most unused data.
    ///
    /// # Errors
    ///
    /// Fails if `select` does, or the repository is locked or cannot be accessed. The remaining backups stay intact.
    pub fn prune<E: From<Error>>(
        &self,
        select: impl FnOnce(Vec<Backup>) -> Result<Vec<Backup>, E>,
        dry_run: bool,
        observer: Observer<'_>,
    ) -> Result<Pruned, E> {
        self.prune_to(plan::MAX_UNUSED_PERCENT, select, dry_run, observer)
    }

    /// Like [`Repository::prune`], but rewrites every pack that has any unused data.
    ///
    /// # Errors
    ///
    /// As [`Repository::prune`].
    pub fn prune_completely<E: From<Error>>(
        &self,
        select: impl FnOnce(Vec<Backup>) -> Result<Vec<Backup>, E>,
        observer: Observer<'_>,
    ) -> Result<Pruned, E> {
        self.prune_to(0, select, false, observer)
    }

    fn prune_to<E: From<Error>>(
        &self,
        max_unused_percent: u64,
        select: impl FnOnce(Vec<Backup>) -> Result<Vec<Backup>, E>,
        dry_run: bool,
        observer: Observer<'_>,
    ) -> Result<Pruned, E> {
        let lock = self.acquire(if dry_run { Mode::Shared } else { Mode::Exclusive })?;
        let expired = select(self.list()?)?;
        // Snapshots of other programs keep their data too.
        let mut roots: Roots =
            self.snapshots()?.into_iter().map(|(id, snapshot)| (id, snapshot.tree)).collect();
        expired.iter().for_each(|backup| _ = roots.remove(&backup.snapshot));
        let inventory = Inventory::read(&self.files).and_then(|inventory| inventory.repair(&self.files));
        let inventory = inventory.map_err(self.map_error())?;
        let progress = Progress::new(observer);
        let result = Pruned::default();
        let protected = HashSet::new();
        let mut prune =
            Prune { files: &self.files, lock, inventory, progress, result, protected, max_unused_percent };
        prune.run(roots, &expired, dry_run).map_err(self.map_error())?;
        prune.result.damaged_backups = self.backup_ids(prune.result.damaged_backups)?;
        Ok(Pruned { protected_files: prune.protected.len(), ..prune.result })
    }
}

struct Prune<'a> {
    files: &'a EncryptedFiles,
    lock: Lock,
    /// Always matches the index files in the repository.
    inventory: Inventory,
    progress: Progress<'a>,
    result: Pruned,
    /// The files that the bucket refused to delete.
    protected: HashSet<Id>,
    /// The unused data that may remain, relative to the used data.
    max_unused_percent: u64,
}

impl Prune<'_> {
    fn run(&mut self, mut roots: Roots, expired: &[Backup], dry_run: bool) -> Result<(), StorageError> {
        // Plan first: if a remaining backup is damaged, an expired one may be the last that works.
        let Some(mut plan) = self.plan(&roots)? else { return Ok(()) };
        for backup in expired {
            if dry_run || self.remove(Kind::Snapshot, backup.snapshot)? {
                self.result.removed.push(backup.id.clone());
            } else {
                roots.insert(backup.snapshot, backup.tree);
            }
        }
        if dry_run {
            self.result.bytes_freed = plan.bytes_freed;
            return Ok(());
        }
        if !self.protected.is_empty() {
            let Some(smaller) = self.plan(&roots)? else { return Ok(()) };
            plan = smaller;
        }
        let before = inventory::pack_lengths(self.files)?;
        self.lock.check()?;
        self.files.storage.remove_partial_packs()?;
        let indexed = self.indexed();
        let bytes_before = before.values().sum::<u64>();
        plan.delete.extend(before.into_keys().filter(move |id| !indexed.contains(id)));
        self.replace(&plan.delete, Vec::new())?;

        self.progress.total += plan.rewrite.iter().map(|(_, length)| length).sum::<u64>();
        let mut remaining = &*plan.rewrite;
        let mut batch_size = FIRST_BATCH;
        // While the bucket refuses deletions, rewriting would only add data.
        while !remaining.is_empty() && self.protected.is_empty() {
            let (batch, rest) = remaining.split_at(batch_size.min(remaining.len()));
            let copies = self.copy(batch, &plan.needed)?;
            self.replace(&batch.iter().map(|(pack, _)| pack.id).collect(), copies)?;
            remaining = rest;
            batch_size = MAX_BATCH.min(batch_size * 2);
        }
        let after = inventory::pack_lengths(self.files)?;
        self.result.bytes_freed = bytes_before.saturating_sub(after.values().sum());
        for (id, file) in std::mem::take(&mut self.inventory.listings) {
            let mut recorded = file.damaged.iter().map(|pack| &pack.id).chain(&file.retired);
            if file.packs.is_empty() && !recorded.any(|pack| after.contains_key(pack)) {
                self.remove(Kind::Index, id)?;
            }
        }
        Ok(())
    }

    /// Returns the plan that keeps the data of `roots`, or `None` if one of them is damaged.
    fn plan(&mut self, roots: &Roots) -> Result<Option<Plan>, StorageError> {
        let mut verified = HashSet::new();
        loop {
            let index =
                Index::new(&self.inventory.table, self.inventory.packs().cloned(), self.inventory.damage());
            let usage = usage::find(self.files, &index, roots, &mut self.progress)?;
            if !usage.damaged.is_empty() {
                self.result.damaged_backups = usage.damaged;
                return Ok(None);
            }
            let plan = plan::plan(&index, &usage, self.max_unused_percent)?;
            let mut packs = Vec::from_iter(&index.packs);
            packs.retain(|pack| plan.verify.contains(&pack.id) && verified.insert(pack.id));
            let damaged = verify::find_damage(self.files, &index.table, &packs, &mut self.progress)?;
            if damaged.is_empty() {
                return Ok(Some(plan));
            }
            self.record(ListingRef { damaged, ..ListingRef::default() })?;
        }
    }

    /// Copies blobs into new packs, which are not indexed yet.
    fn copy(&mut self, sources: &[(PackRef, u64)], needed: &Numbers) -> Result<Vec<PackRef>, StorageError> {
        let mut copies = Vec::new();
        // restic keeps data and trees in separate packs.
        let mut open: [(Vec<Blob>, Vec<u8>); 2] = Default::default();
        for (source, length) in sources {
            let content = self.files.storage.read(Kind::Pack, &source.id)?;
            for blob in &needed.select(&self.inventory.table, source)? {
                let (blobs, bytes) = &mut open[blob.kind as usize];
                let intact = ciphertext(&content, 0, blob)
                    .filter(|bytes| super::plaintext(&self.files.key, bytes, blob).is_some());
                let intact = intact.ok_or_else(|| StorageError::Damaged {
                    path: Kind::Pack.path(&source.id),
                    cause: FormatError("it is damaged, so run `stead backup verify`".to_owned()),
                })?;
                blobs
                    .push(Blob { offset: blobs.last().map_or(0, |last| last.offset + last.length), ..*blob });
                bytes.extend_from_slice(intact);
                if bytes.len() as u64 >= TARGET_PACK_BYTES || blobs.len() >= MAX_BLOBS_PER_PACK {
                    copies.push(self.write_pack(std::mem::take(blobs), std::mem::take(bytes))?);
                }
            }
            self.progress.advance(*length)?;
        }
        for (blobs, bytes) in open.into_iter().filter(|(blobs, _)| !blobs.is_empty()) {
            copies.push(self.write_pack(blobs, bytes)?);
        }
        Ok(copies)
    }

    fn write_pack(&self, blobs: Vec<Blob>, mut bytes: Vec<u8>) -> Result<PackRef, StorageError> {
        bytes.extend(pack::encode_trailer(&blobs, &self.files.key));
        let id = Id::digest(&bytes);
        self.files.storage.write(Kind::Pack, &id, bytes.into())?;
        Ok(self.inventory.table.add(&Pack { id, blobs })?)
    }

    /// Indexes the packs `new`, and deletes the packs `old`.
    fn replace(&mut self, old: &HashSet<Id>, mut new: Vec<PackRef>) -> Result<(), StorageError> {
        let outdated = self.take_outdated_files(old);
        let mut indexed = self.indexed();
        let listed = outdated.iter().flat_map(|(_, file)| &file.packs);
        new.extend(listed.filter(|pack| !old.contains(&pack.id) && indexed.insert(pack.id)).cloned());
        self.lock.check()?;
        self.inventory.add(self.files, new)?;
        for (id, file) in outdated {
            if !self.remove(Kind::Index, id)? {
                self.inventory.listings.push((id, file));
            }
        }
        let retired: Vec<Id> = old.difference(&self.indexed()).copied().collect();
        if !retired.is_empty() {
            self.record(ListingRef { retired: retired.clone(), ..ListingRef::default() })?;
        }
        retired.into_iter().try_for_each(|id| self.remove(Kind::Pack, id).map(drop))
    }

    /// Takes the index files that list an `old` pack, repeat another file's pack, or are due to be merged.
    fn take_outdated_files(&mut self, old: &HashSet<Id>) -> Vec<(Id, ListingRef)> {
        let is_small = |file: &ListingRef| (1..MAX_BLOBS_PER_FILE / 10).contains(&file.blob_count());
        let small_files = self.inventory.listings.iter().filter(|(_, file)| is_small(file)).count();
        let merges = small_files > MAX_SMALL_INDEX_FILES && self.protected.is_empty();
        let mut excluded = old.clone();
        let is_outdated = |(_, file): &mut (Id, ListingRef)| {
            let is_outdated =
                merges && is_small(file) || file.packs.iter().any(|pack| excluded.contains(&pack.id));
            if !is_outdated {
                excluded.extend(file.packs.iter().map(|pack| pack.id));
            }
            is_outdated
        };
        self.inventory.listings.extract_if(.., is_outdated).collect()
    }

    fn indexed(&self) -> HashSet<Id> {
        self.inventory.packs().map(|pack| pack.id).collect()
    }

    fn record(&mut self, file: ListingRef) -> Result<(), StorageError> {
        self.lock.check()?;
        self.inventory.write(self.files, file)
    }

    /// Removes a file if the lock is still held. Returns `false` if the bucket refuses.
    fn remove(&mut self, kind: Kind, id: Id) -> Result<bool, StorageError> {
        self.progress.advance(0)?;
        self.lock.check()?;
        let is_removed = self.files.storage.try_remove(kind, &id)?;
        self.protected.extend((!is_removed).then_some(id));
        Ok(is_removed)
    }
}
