//! The index files of a repository, reconciled with the packs that exist.

use std::collections::{BTreeMap, HashMap, HashSet};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::blob_table::{BlobTable, PackRef};
use crate::format::id::Id;
use crate::format::index::Pack;
use crate::format::pack::{self, Blob};
use crate::storage::{EncryptedFiles, Kind, NO_ID, StorageError};

/// restic limits an index file to about this many blobs.
pub(crate) const MAX_BLOBS_PER_FILE: usize = 50_000;
/// A smaller index is read again by each operation.
const MIN_CACHED_BLOBS: usize = 250_000;
/// A schedule with two repositories uses both for each backup.
const MAX_CACHED_INVENTORIES: usize = 2;

/// The last large inventories, newest first, with the locations of their repositories.
static CACHE: Mutex<Vec<(String, Inventory)>> = Mutex::new(Vec::new());

/// The identity of a blob. The ID alone is ambiguous, because a file can have the same bytes as a directory listing.
pub(crate) type BlobKey = (pack::Kind, Id);

pub(crate) fn key(blob: &Blob) -> BlobKey {
    (blob.kind, blob.id)
}

/// An index file with two additional fields, which restic ignores. A file that has one of them lists no packs.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Listing {
    #[serde(deserialize_with = "crate::format::nullable")]
    pub(crate) packs: Vec<Pack>,
    /// The packs that a prune is deleting. They are never indexed again, because a prune that was paused and lost its
    /// lock may still complete one deletion.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) retired: Vec<Id>,
    /// The packs that failed verification, each with its unreadable blobs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) damaged: Vec<Pack>,
}

/// A [`Listing`] without its blob lists.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListingRef {
    pub(crate) packs: Vec<PackRef>,
    pub(crate) retired: Vec<Id>,
    pub(crate) damaged: Vec<Pack>,
}

impl ListingRef {
    pub(crate) fn blob_count(&self) -> usize {
        self.packs.iter().map(|pack| pack.numbers.len()).sum()
    }
}

/// All index files of a repository.
#[derive(Clone)]
pub(crate) struct Inventory {
    pub(crate) table: BlobTable,
    pub(crate) listings: Vec<(Id, ListingRef)>,
}

impl Inventory {
    pub(crate) fn read(files: &EncryptedFiles) -> Result<Self, StorageError> {
        Self { table: BlobTable::new(files.scratch_dir()), listings: Vec::new() }.refresh(files)
    }

    /// Like [`Inventory::read`], but may skip the files that this process has read before. Their names are checksums.
    pub(crate) fn read_cached(files: &EncryptedFiles) -> Result<Self, StorageError> {
        let location = &files.storage.0.display_name;
        let cached = CACHE.lock().extract_if(.., |(cached, _)| cached == location).next();
        let inventory =
            cached.map_or_else(|| Self::read(files), |(_, inventory)| inventory.refresh(files))?;
        let blobs: usize = inventory.listings.iter().map(|(_, file)| file.blob_count()).sum();
        // A table never shrinks, so it is replaced once half of it is outdated.
        if blobs >= MIN_CACHED_BLOBS.max(inventory.table.count() / 2) {
            let mut cache = CACHE.lock();
            cache.retain(|(cached, _)| cached != location);
            cache.insert(0, (location.clone(), inventory.clone()));
            cache.truncate(MAX_CACHED_INVENTORIES);
        }
        Ok(inventory)
    }

    /// Forgets the files that were removed, and reads the new ones.
    pub(crate) fn refresh(mut self, files: &EncryptedFiles) -> Result<Self, StorageError> {
        let mut listed = BTreeMap::from_iter(files.storage.list(Kind::Index)?);
        self.listings.retain(|(id, _)| listed.remove(id).is_some());
        files.read_each(
            Kind::Index,
            &Vec::from_iter(listed),
            |id, Listing { packs, retired, damaged }| {
                let packs = packs.iter().map(|pack| self.table.add(pack)).collect::<Result<_, _>>()?;
                self.listings.push((id, ListingRef { packs, retired, damaged }));
                Ok(())
            },
        )?;
        Ok(self)
    }

    /// Adds the unindexed packs, so that a restore survives a lost index file.
    pub(crate) fn complete(mut self, files: &EncryptedFiles) -> Result<Self, StorageError> {
        let packs = self.unindexed(files, &pack_lengths(files)?)?;
        self.listings.push((NO_ID, ListingRef { packs, ..ListingRef::default() }));
        Ok(self)
    }

    /// Updates the index files to match the packs. Blobs in lost packs are dropped so that they are stored again, and
    /// packs left by an interrupted backup are reused.
    pub(crate) fn repair(mut self, files: &EncryptedFiles) -> Result<Self, StorageError> {
        // The index was read before this listing, because packs are written before their index.
        let lengths = pack_lengths(files)?;
        let recovered = self.unindexed(files, &lengths)?;
        for (id, mut file) in std::mem::take(&mut self.listings) {
            if file.packs.iter().all(|pack| is_present(pack, &lengths)) {
                self.listings.push((id, file));
                continue;
            }
            file.packs.retain(|pack| is_present(pack, &lengths));
            // Write before removing, so that the surviving packs are always indexed.
            self.write(files, file)?;
            files.storage.try_remove(Kind::Index, &id)?;
        }
        self.add(files, recovered)?;
        Ok(self)
    }

    /// Returns the readable packs that are neither indexed nor retired.
    fn unindexed(
        &self,
        files: &EncryptedFiles,
        lengths: &HashMap<Id, u64>,
    ) -> Result<Vec<PackRef>, StorageError> {
        let retired = self.listings.iter().flat_map(|(_, file)| &file.retired);
        let known: HashSet<&Id> = self.packs().map(|pack| &pack.id).chain(retired).collect();
        let unknown = lengths.iter().filter(|(id, _)| !known.contains(id));
        let packs = unknown.filter_map(|(id, length)| read_unindexed_pack(files, *id, *length).transpose());
        packs.map(|pack| Ok(self.table.add(&pack?)?)).collect()
    }

    /// Writes index files for `packs`.
    pub(crate) fn add(
        &mut self,
        files: &EncryptedFiles,
        mut packs: Vec<PackRef>,
    ) -> Result<(), StorageError> {
        while !packs.is_empty() {
            let mut file = ListingRef::default();
            let mut blobs = 0;
            while blobs < MAX_BLOBS_PER_FILE
                && let Some(pack) = packs.pop()
            {
                blobs += pack.numbers.len();
                file.packs.push(pack);
            }
            self.write(files, file)?;
        }
        Ok(())
    }

    pub(crate) fn write(&mut self, files: &EncryptedFiles, file: ListingRef) -> Result<(), StorageError> {
        let packs = file.packs.iter().map(|pack| self.table.load(pack)).collect::<Result<_, _>>()?;
        let listing = Listing { packs, retired: file.retired.clone(), damaged: file.damaged.clone() };
        self.listings.push((files.write(Kind::Index, &listing)?, file));
        Ok(())
    }

    /// Returns each indexed pack once.
    pub(crate) fn packs(&self) -> impl Iterator<Item = &PackRef> {
        let mut seen = HashSet::new();
        self.listings.iter().flat_map(|(_, file)| &file.packs).filter(move |&pack| seen.insert(&pack.id))
    }

    #[cfg(test)]
    pub(crate) fn load_packs(&self) -> Vec<Pack> {
        self.packs().map(|pack| self.table.load(pack).unwrap()).collect()
    }

    pub(crate) fn damage(&self) -> Damage {
        Damage::new(self.listings.iter().flat_map(|(_, file)| &file.damaged))
    }
}

/// The unreadable blobs of each damaged pack.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Damage(pub(crate) HashMap<Id, HashSet<BlobKey>>);

impl Damage {
    pub(crate) fn new<'p>(packs: impl Iterator<Item = &'p Pack>) -> Self {
        let mut damage = Self::default();
        packs.for_each(|pack| damage.0.entry(pack.id).or_default().extend(pack.blobs.iter().map(key)));
        damage
    }

    pub(crate) fn contains(&self, pack: &Id, blob: &Blob) -> bool {
        self.0.get(pack).is_some_and(|damaged| damaged.contains(&key(blob)))
    }
}

pub(crate) fn pack_lengths(files: &EncryptedFiles) -> Result<HashMap<Id, u64>, StorageError> {
    Ok(files.storage.list(Kind::Pack)?.into_iter().collect())
}

/// Returns whether a pack exists and is not truncated.
pub(crate) fn is_present(pack: &PackRef, lengths: &HashMap<Id, u64>) -> bool {
    lengths.get(&pack.id).is_some_and(|length| *length >= pack.length)
}

/// Reads the blob list of an unindexed pack. Returns `None` if the pack is corrupt or missing.
fn read_unindexed_pack(files: &EncryptedFiles, id: Id, length: u64) -> Result<Option<Pack>, StorageError> {
    let read_tail = |bytes: u64| match length.checked_sub(bytes) {
        Some(offset) => files.storage.read_range(Kind::Pack, &id, offset, bytes).map(Some),
        None => Ok(None),
    };
    let trailer =
        read_tail(4).and_then(|trailer| match trailer.as_ref().and_then(|trailer| trailer.last_chunk()) {
            Some(trailer) => read_tail(pack::trailer_length(*trailer)),
            None => Ok(None),
        });
    match trailer {
        Ok(trailer) => {
            let blobs = trailer.and_then(|trailer| pack::parse_trailer(&trailer, length, &files.key).ok());
            Ok(blobs.map(|blobs| Pack { id, blobs }))
        }
        Err(StorageError::Missing(_)) => Ok(None),
        Err(error) => Err(error),
    }
}
