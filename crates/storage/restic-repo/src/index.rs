//! Maps each blob to its location in a pack.

use bytes::Bytes;

use crate::blob_table::{BlobTable, PackRef};
use crate::format::FormatError;
use crate::format::blob::Encoded;
use crate::format::id::Id;
use crate::format::index::Pack;
use crate::format::key::OVERHEAD;
use crate::format::pack::{Blob, Kind};
use crate::inventory::{Damage, Inventory};
use crate::scratch::ScratchError;
use crate::storage::{self, EncryptedFiles, StorageError};

/// One copy of a blob.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlobCopy {
    /// Its number in the table.
    pub(crate) number: u32,
    pub(crate) pack: Id,
    pub(crate) blob: Blob,
}

/// The index of the blobs in a set of packs.
pub(crate) struct Index {
    pub(crate) table: BlobTable,
    /// In the order of their numbers.
    pub(crate) packs: Vec<PackRef>,
    pub(crate) damage: Damage,
}

impl Index {
    pub(crate) fn new(table: &BlobTable, packs: impl Iterator<Item = PackRef>, damage: Damage) -> Self {
        let mut packs: Vec<_> = packs.collect();
        packs.sort_unstable_by_key(|pack| (pack.numbers.start, pack.numbers.end));
        Self { table: table.clone(), packs, damage }
    }

    fn from_inventory(inventory: Inventory) -> Self {
        let damage = inventory.damage();
        Self::new(&inventory.table, inventory.listings.into_iter().flat_map(|(_, file)| file.packs), damage)
    }

    /// Loads the index for reading.
    pub(crate) fn read(files: &EncryptedFiles) -> Result<Self, StorageError> {
        Inventory::read_cached(files)?.complete(files).map(Self::from_inventory)
    }

    /// Loads the index for a backup. See [`Inventory::repair`].
    pub(crate) fn repair(files: &EncryptedFiles) -> Result<Self, StorageError> {
        Inventory::read_cached(files)?.repair(files).map(Self::from_inventory)
    }

    pub(crate) fn insert(&mut self, pack: &Pack) -> Result<(), ScratchError> {
        self.table.add(pack).map(|pack| self.packs.push(pack))
    }

    /// Marks the copy that [`Index::find`] returns as damaged, and returns its pack with only that blob.
    pub(crate) fn remove(&mut self, kind: Kind, id: Id) -> Result<Option<Pack>, ScratchError> {
        Ok(self.intact_copies(kind, &id)?.pop().map(|copy| {
            self.damage.0.entry(copy.pack).or_default().insert((kind, id));
            Pack { id: copy.pack, blobs: vec![copy.blob] }
        }))
    }

    fn copies(&self, kind: Kind, id: &Id) -> Result<impl Iterator<Item = BlobCopy>, ScratchError> {
        Ok(self.table.find(kind, id)?.into_iter().filter_map(|(number, blob)| self.resolve(number, blob)))
    }

    /// Finds the pack of an entry in the table.
    pub(crate) fn resolve(&self, number: u32, blob: Blob) -> Option<BlobCopy> {
        let pack = self.packs.get(self.packs.partition_point(|pack| pack.numbers.end <= number))?;
        pack.numbers.contains(&number).then_some(BlobCopy { number, pack: pack.id, blob })
    }

    pub(crate) fn is_intact(&self, copy: &BlobCopy) -> bool {
        !self.damage.contains(&copy.pack, &copy.blob)
    }

    pub(crate) fn intact_copies(&self, kind: Kind, id: &Id) -> Result<Vec<BlobCopy>, ScratchError> {
        Ok(self.copies(kind, id)?.filter(|copy| self.is_intact(copy)).collect())
    }

    /// Returns an intact copy of a blob.
    pub(crate) fn find(&self, kind: Kind, id: &Id) -> Result<Option<PackedBlob>, ScratchError> {
        Ok(self.intact_copies(kind, id)?.pop().map(PackedBlob::new))
    }

    /// Returns an intact copy, or else a damaged one, because its pack may have been repaired.
    pub(crate) fn locate(&self, kind: Kind, id: &Id) -> Result<PackedBlob, StorageError> {
        let best = self.copies(kind, id)?.max_by_key(|copy| self.is_intact(copy));
        Ok(PackedBlob::new(best.ok_or_else(|| FormatError(format!("blob {id} is missing")))?))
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
    pub(crate) uncompressed_length: Option<u32>,
}

impl PackedBlob {
    fn new(BlobCopy { pack, blob, .. }: BlobCopy) -> Self {
        let Blob { id, offset, length, uncompressed_length, .. } = blob;
        Self { id, pack, offset: offset.into(), length: length.into(), uncompressed_length }
    }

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
