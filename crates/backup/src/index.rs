//! The in-memory index that maps each blob to its location in a pack.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;

use crate::format::FormatError;
use crate::format::id::Id;
use crate::format::index::{IndexFile, Pack};
use crate::format::pack::{self, Blob, Kind};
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
        let index_files = files.read_all::<IndexFile>(storage::Kind::Index)?;
        Self::from_packs(index_files.iter().flat_map(|(_, file)| &file.packs))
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

    /// Loads the index and reconciles it with the existing packs. Blobs in lost packs are dropped so that they are
    /// stored again, and packs left by an interrupted backup are reused.
    pub(crate) fn repair(files: &EncryptedFiles) -> Result<Self, StorageError> {
        // Read the index before listing packs, because packs are written before their index.
        let index_files = files.read_all::<IndexFile>(storage::Kind::Index)?;
        let mut unindexed: HashMap<Id, u64> = files.storage.list(storage::Kind::Pack)?.into_iter().collect();
        let lengths = unindexed.clone();
        let exists = |pack: &Pack| lengths.get(&pack.id).is_some_and(|length| *length >= pack.length());
        let mut packs = Vec::new();
        for (id, mut file) in index_files {
            for pack in &file.packs {
                unindexed.remove(&pack.id);
            }
            let indexed_count = file.packs.len();
            file.packs.retain(exists);
            if file.packs.len() < indexed_count {
                // Write before removing, so that the surviving packs are always indexed.
                files.write(storage::Kind::Index, &file)?;
                files.storage.remove(storage::Kind::Index, &id)?;
            }
            packs.extend(file.packs);
        }
        let recovered = unindexed
            .into_iter()
            .filter_map(|(id, length)| read_unindexed_pack(files, id, length).transpose());
        let recovered = IndexFile { packs: recovered.collect::<Result<_, _>>()? };
        if !recovered.packs.is_empty() {
            files.write(storage::Kind::Index, &recovered)?;
        }
        Self::from_packs(packs.iter().chain(&recovered.packs))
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

/// Reads the blob list of an unindexed pack. Returns `None` if the pack is corrupt or missing.
fn read_unindexed_pack(files: &EncryptedFiles, id: Id, length: u64) -> Result<Option<Pack>, StorageError> {
    let read_tail = |bytes: u64| match length.checked_sub(bytes) {
        Some(offset) => files.storage.read_range(storage::Kind::Pack, &id, offset, bytes).map(Some),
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
