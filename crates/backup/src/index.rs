//! The in-memory index that maps each blob to its location in a pack.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;

use crate::format::FormatError;
use crate::format::id::Id;
use crate::format::index::Pack;
use crate::format::pack::{Blob, Kind};
use crate::inventory::Inventory;
use crate::storage::{self, EncryptedFiles, StorageError};

/// The location of a blob.
#[derive(Clone, Copy, Debug)]
struct BlobLocation {
    /// An index into `packs`.
    pack: u32,
    offset: u32,
    length: u32,
    uncompressed_length: Option<u32>,
}

/// The index of all blobs in a repository.
#[derive(Debug, Default)]
pub(crate) struct Index {
    packs: Vec<Id>,
    locations: HashMap<(Kind, Id), BlobLocation>,
}

impl Index {
    /// Loads the repository's index files.
    pub(crate) fn read(files: &EncryptedFiles) -> Result<Self, StorageError> {
        Self::from_packs(Inventory::read_complete(files)?.into_readable_packs().iter())
    }

    fn from_packs<'p>(packs: impl Iterator<Item = &'p Pack>) -> Result<Self, StorageError> {
        let mut index = Self::default();
        for entry in packs {
            let pack = u32::try_from(index.packs.len())
                .map_err(|_| FormatError("it has too many packs".to_owned()))?;
            index.packs.push(entry.id);
            for Blob { id, kind, offset, length, uncompressed_length } in entry.blobs.iter().copied() {
                index
                    .locations
                    .insert((kind, id), BlobLocation { pack, offset, length, uncompressed_length });
            }
        }
        Ok(index)
    }

    /// Loads the index for a backup, without lost or damaged blobs. See [`Inventory::repair`].
    pub(crate) fn repair(files: &EncryptedFiles) -> Result<Self, StorageError> {
        Self::from_packs(Inventory::repair(files)?.into_intact_packs().iter())
    }

    /// Returns the types and IDs of all indexed blobs.
    pub(crate) fn into_blob_ids(self) -> HashSet<(Kind, Id)> {
        self.locations.into_keys().collect()
    }

    /// Reads, decrypts and verifies a blob.
    pub(crate) fn read_blob(
        &self,
        files: &EncryptedFiles,
        kind: Kind,
        id: &Id,
    ) -> Result<Bytes, StorageError> {
        let location =
            self.locations.get(&(kind, *id)).ok_or_else(|| FormatError(format!("blob {id} is missing")))?;
        let pack = &self.packs[location.pack as usize];
        let (offset, length) = (location.offset.into(), location.length.into());
        let ciphertext = files.storage.read_range(storage::Kind::Pack, pack, offset, length)?;
        let mut plain = files.key.decrypt(&ciphertext)?;
        if let Some(length) = location.uncompressed_length {
            let decompressed = zstd::bulk::decompress(&plain, length as usize);
            plain = decompressed
                .map_err(|error| FormatError(format!("blob {id} cannot be decompressed: {error}")))?;
        }
        if Id::digest(&plain) != *id {
            return Err(FormatError(format!("blob {id} does not match its checksum")).into());
        }
        Ok(plain.into())
    }
}
