//! The in-memory index that maps each blob to its location in a pack.

use std::collections::HashMap;

use bytes::Bytes;

use crate::format::FormatError;
use crate::format::blob::Encoded;
use crate::format::id::Id;
use crate::format::index::Pack;
use crate::format::key::OVERHEAD;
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
        Self::from_packs(Inventory::read_complete(files)?.into_readable_packs())
    }

    fn from_packs(packs: Vec<Pack>) -> Result<Self, StorageError> {
        let mut index = Self::default();
        index.locations.reserve(packs.iter().map(|pack| pack.blobs.len()).sum());
        packs.into_iter().try_for_each(|pack| index.insert(&pack))?;
        Ok(index)
    }

    /// Loads the index for a backup, without lost or damaged blobs. See [`Inventory::repair`].
    pub(crate) fn repair(files: &EncryptedFiles) -> Result<Self, StorageError> {
        Self::from_packs(Inventory::repair(files)?.into_intact_packs())
    }

    pub(crate) fn insert(&mut self, entry: &Pack) -> Result<(), StorageError> {
        let pack =
            u32::try_from(self.packs.len()).map_err(|_| FormatError("it has too many packs".to_owned()))?;
        self.packs.push(entry.id);
        for Blob { id, kind, offset, length, uncompressed_length } in entry.blobs.iter().copied() {
            self.locations.insert((kind, id), BlobLocation { pack, offset, length, uncompressed_length });
        }
        Ok(())
    }

    /// Removes a blob, and returns its pack with only that blob.
    pub(crate) fn remove(&mut self, kind: Kind, id: Id) -> Option<Pack> {
        let BlobLocation { pack, offset, length, uncompressed_length } =
            self.locations.remove(&(kind, id))?;
        Some(Pack {
            id: self.packs[pack as usize],
            blobs: vec![Blob { id, kind, offset, length, uncompressed_length }],
        })
    }

    pub(crate) fn contains(&self, kind: Kind, id: &Id) -> bool {
        self.locations.contains_key(&(kind, *id))
    }

    pub(crate) fn locate(&self, kind: Kind, id: &Id) -> Result<PackedBlob, StorageError> {
        let BlobLocation { pack, offset, length, uncompressed_length } =
            *self.locations.get(&(kind, *id)).ok_or_else(|| FormatError(format!("blob {id} is missing")))?;
        Ok(PackedBlob {
            id: *id,
            pack: self.packs[pack as usize],
            offset: offset.into(),
            length: length.into(),
            uncompressed_length,
        })
    }

    /// Reads, decrypts and verifies a blob.
    pub(crate) fn read_blob(
        &self,
        files: &EncryptedFiles,
        kind: Kind,
        id: &Id,
    ) -> Result<Bytes, StorageError> {
        Ok(self.locate(kind, id)?.read(files)?.decode(id)?)
    }
}

/// A blob and its range in a pack.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PackedBlob {
    pub(crate) id: Id,
    pub(crate) pack: Id,
    pub(crate) offset: u64,
    pub(crate) length: u64,
    uncompressed_length: Option<u32>,
}

impl PackedBlob {
    pub(crate) fn end(&self) -> u64 {
        self.offset + self.length
    }

    /// Returns the length of the content.
    pub(crate) fn size(&self) -> u64 {
        self.uncompressed_length.map_or(self.length.saturating_sub(OVERHEAD as u64), u64::from)
    }

    /// Reads and decrypts the blob.
    pub(crate) fn read(&self, files: &EncryptedFiles) -> Result<Encoded, StorageError> {
        let bytes = files.storage.read_range(storage::Kind::Pack, &self.pack, self.offset, self.length)?;
        self.decrypt(files, &bytes, self.offset)
    }

    /// Decrypts the blob from the part of its pack that begins at `start`.
    pub(crate) fn decrypt(
        &self,
        files: &EncryptedFiles,
        part: &[u8],
        start: u64,
    ) -> Result<Encoded, StorageError> {
        let ciphertext = part.get((self.offset - start) as usize..(self.end() - start) as usize);
        let ciphertext = ciphertext.ok_or_else(|| FormatError(format!("pack {} is truncated", self.pack)))?;
        Ok(Encoded {
            bytes: files.key.decrypt(ciphertext)?.into(),
            uncompressed_length: self.uncompressed_length,
        })
    }
}
