//! The index files of a repository, reconciled with the packs that exist.

use std::collections::{HashMap, HashSet};

use serde::{Deserialize, Serialize};

use crate::format::id::Id;
use crate::format::index::Pack;
use crate::format::pack::{self, Blob};
use crate::storage::{EncryptedFiles, Kind, NO_ID, StorageError};

/// restic limits an index file to about this many blobs.
pub(crate) const MAX_BLOBS_PER_FILE: usize = 50_000;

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

/// All index files of a repository.
#[derive(Debug)]
pub(crate) struct Inventory(pub(crate) Vec<(Id, Listing)>);

impl Inventory {
    pub(crate) fn read(files: &EncryptedFiles) -> Result<Self, StorageError> {
        files.read_all(Kind::Index).map(Self)
    }

    /// Reads the index files and the blob lists of unindexed packs, so that a restore survives a lost index file.
    pub(crate) fn read_complete(files: &EncryptedFiles) -> Result<Self, StorageError> {
        let mut inventory = Self::read(files)?;
        let packs = inventory.unindexed(files, &pack_lengths(files)?)?;
        inventory.0.push((NO_ID, Listing { packs, ..Listing::default() }));
        Ok(inventory)
    }

    /// Reads the index files and updates them to match the packs. Blobs in lost packs are dropped so that they are
    /// stored again, and packs left by an interrupted backup are reused.
    pub(crate) fn repair(files: &EncryptedFiles) -> Result<Self, StorageError> {
        // Read the index before listing packs, because packs are written before their index.
        let mut inventory = Self::read(files)?;
        let lengths = pack_lengths(files)?;
        let recovered = inventory.unindexed(files, &lengths)?;
        for (id, file) in &mut inventory.0 {
            let indexed_count = file.packs.len();
            file.packs.retain(|pack| is_present(pack, &lengths));
            if file.packs.len() < indexed_count {
                // Write before removing, so that the surviving packs are always indexed.
                let old = std::mem::replace(id, files.write(Kind::Index, file)?);
                files.storage.try_remove(Kind::Index, &old)?;
            }
        }
        inventory.add(files, recovered)?;
        Ok(inventory)
    }

    /// Returns the readable packs that are neither indexed nor retired.
    fn unindexed(
        &self,
        files: &EncryptedFiles,
        lengths: &HashMap<Id, u64>,
    ) -> Result<Vec<Pack>, StorageError> {
        let retired = self.0.iter().flat_map(|(_, file)| &file.retired);
        let known: HashSet<&Id> = self.packs().map(|pack| &pack.id).chain(retired).collect();
        let unknown = lengths.iter().filter(|(id, _)| !known.contains(id));
        unknown.filter_map(|(id, length)| read_unindexed_pack(files, *id, *length).transpose()).collect()
    }

    /// Writes index files for `packs`.
    pub(crate) fn add(&mut self, files: &EncryptedFiles, mut packs: Vec<Pack>) -> Result<(), StorageError> {
        while !packs.is_empty() {
            let (mut file, mut blobs) = (Listing::default(), 0);
            while blobs < MAX_BLOBS_PER_FILE
                && let Some(pack) = packs.pop()
            {
                blobs += pack.blobs.len();
                file.packs.push(pack);
            }
            self.0.push((files.write(Kind::Index, &file)?, file));
        }
        Ok(())
    }

    /// Returns each indexed pack once.
    pub(crate) fn packs(&self) -> impl Iterator<Item = &Pack> {
        let mut seen = HashSet::new();
        self.0.iter().flat_map(|(_, file)| &file.packs).filter(move |pack| seen.insert(pack.id))
    }

    pub(crate) fn damage(&self) -> Damage {
        Damage::new(self.0.iter().flat_map(|(_, file)| &file.damaged))
    }

    /// Returns the packs without their damaged blobs, so that a backup stores those again.
    pub(crate) fn into_intact_packs(self) -> Vec<Pack> {
        self.without_damaged(|_| true)
    }

    /// Returns the packs without the damaged blobs that have an intact copy. The others remain, because their pack may
    /// have been repaired.
    pub(crate) fn into_readable_packs(self) -> Vec<Pack> {
        let damage = self.damage();
        let damaged: HashSet<&BlobKey> = damage.0.values().flatten().collect();
        let intact = self.packs().flat_map(|pack| damage.intact_blobs(pack)).map(key);
        let replaced: HashSet<BlobKey> = intact.filter(|blob| damaged.contains(blob)).collect();
        self.without_damaged(|blob| replaced.contains(&key(blob)))
    }

    fn without_damaged(self, is_dropped: impl Fn(&Blob) -> bool) -> Vec<Pack> {
        let damage = self.damage();
        let mut packs: Vec<Pack> = self.0.into_iter().flat_map(|(_, file)| file.packs).collect();
        for pack in &mut packs {
            if let Some(damaged) = damage.0.get(&pack.id) {
                pack.blobs.retain(|blob| !(damaged.contains(&key(blob)) && is_dropped(blob)));
            }
        }
        packs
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

    pub(crate) fn intact_blobs<'p>(&'p self, pack: &'p Pack) -> impl Iterator<Item = &'p Blob> {
        let damaged = self.0.get(&pack.id);
        pack.blobs.iter().filter(move |blob| !damaged.is_some_and(|damaged| damaged.contains(&key(blob))))
    }
}

pub(crate) fn pack_lengths(files: &EncryptedFiles) -> Result<HashMap<Id, u64>, StorageError> {
    Ok(files.storage.list(Kind::Pack)?.into_iter().collect())
}

/// Returns whether a pack exists and is not truncated.
pub(crate) fn is_present(pack: &Pack, lengths: &HashMap<Id, u64>) -> bool {
    lengths.get(&pack.id).is_some_and(|length| *length >= pack.length())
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
