//! The blob lists of packs, which are too large for memory.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::format::id::Id;
use crate::format::index::Pack;
use crate::format::pack::{Blob, Kind};
use crate::scratch::{BLOB_KEY_BYTES, ScratchError, Table, blob_key, field};

const RECORD_BYTES: usize = BLOB_KEY_BYTES + 12;
const UNCOMPRESSED: u32 = u32::MAX;

/// A pack whose blobs are in a [`BlobTable`].
#[derive(Clone, Debug)]
pub(crate) struct PackRef {
    pub(crate) id: Id,
    /// The expected size of the file.
    pub(crate) length: u64,
    /// The numbers of its blobs.
    pub(crate) numbers: Range<u32>,
    pub(crate) has_trees: bool,
}

/// Gives each copy of a blob a number. Clones share their content, which may include packs that no longer exist.
#[derive(Clone)]
pub(crate) struct BlobTable(Arc<Mutex<Table>>);

impl BlobTable {
    pub(crate) fn new(dir: &Path) -> Self {
        Self(Arc::new(Mutex::new(Table::new(dir, RECORD_BYTES))))
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().count() as usize
    }

    pub(crate) fn add(&self, pack: &Pack) -> Result<PackRef, ScratchError> {
        let mut table = self.0.lock();
        let first = table.count();
        for blob in &pack.blobs {
            let fields = [blob.offset, blob.length, blob.uncompressed_length.unwrap_or(UNCOMPRESSED)];
            table.push(&blob_key(blob.kind, &blob.id), fields.map(u32::to_ne_bytes).as_flattened())?;
        }
        let has_trees = pack.blobs.iter().any(|blob| blob.kind == Kind::Tree);
        Ok(PackRef { id: pack.id, length: pack.length(), numbers: first..table.count(), has_trees })
    }

    pub(crate) fn load(&self, pack: &PackRef) -> Result<Pack, ScratchError> {
        let records = self.0.lock().read(pack.numbers.clone())?;
        Ok(Pack { id: pack.id, blobs: records.chunks(RECORD_BYTES).map(decode).collect() })
    }

    /// Returns the copies of a blob with their numbers.
    pub(crate) fn find(&self, kind: Kind, id: &Id) -> Result<Vec<(u32, Blob)>, ScratchError> {
        let records = self.0.lock().find(&blob_key(kind, id))?;
        Ok(records.iter().map(|(number, record)| (*number, decode(record))).collect())
    }
}

fn decode(record: &[u8]) -> Blob {
    let number = |offset| u32::from_ne_bytes(field(record, BLOB_KEY_BYTES + offset));
    Blob {
        kind: if record[0] == Kind::Tree as u8 { Kind::Tree } else { Kind::Data },
        id: Id(field(record, 1)),
        offset: number(0),
        length: number(4),
        uncompressed_length: Some(number(8)).filter(|length| *length != UNCOMPRESSED),
    }
}

/// A set of the numbers of a table. A concurrent backup can add more to a table that is cached.
#[derive(Debug, Default)]
pub(crate) struct Numbers(Vec<u8>);

impl Numbers {
    pub(crate) fn new(table: &BlobTable) -> Self {
        Self(vec![0; table.count().div_ceil(8)])
    }

    pub(crate) fn insert(&mut self, number: u32) {
        self.0.resize(self.0.len().max(number as usize / 8 + 1), 0);
        self.0[number as usize / 8] |= 1 << (number % 8);
    }

    pub(crate) fn contains(&self, number: u32) -> bool {
        self.0.get(number as usize / 8).is_some_and(|bits| bits & 1 << (number % 8) != 0)
    }

    /// Returns the blobs of a pack that are in the set.
    pub(crate) fn select(&self, table: &BlobTable, pack: &PackRef) -> Result<Vec<Blob>, ScratchError> {
        let blobs = pack.numbers.clone().zip(table.load(pack)?.blobs);
        Ok(blobs.filter(|(number, _)| self.contains(*number)).map(|(_, blob)| blob).collect())
    }
}
