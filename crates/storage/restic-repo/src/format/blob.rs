//! Blobs between compression and encryption, the form in which nodes send and receive them.

use std::cell::RefCell;
use std::sync::LazyLock;

use bytes::Bytes;
use zstd::bulk::{Compressor, Decompressor};

use super::FormatError;
use super::id::Id;

/// The limits for chunks of a fixed size, which is a power of two.
pub(crate) const MIN_FIXED_BYTES: u64 = 64 << 10;
pub(crate) const MAX_FIXED_BYTES: u64 = 1 << 20;

/// The size and ID of each fixed chunk of zeros. Every polynomial cuts a run of zeros into one of them too.
static ZERO_CHUNKS: LazyLock<Vec<(u64, Id)>> = LazyLock::new(|| {
    let powers = MIN_FIXED_BYTES.ilog2()..=MAX_FIXED_BYTES.ilog2();
    powers.map(|power| (1 << power, Id::digest(&vec![0; 1 << power]))).collect()
});

thread_local! {
    static COMPRESSOR: RefCell<Compressor<'static>> = RefCell::default();
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// Returns the ID of a blob.
pub(crate) fn id(plain: &[u8]) -> Id {
    let zeros = ZERO_CHUNKS.iter().find(|(size, _)| *size == plain.len() as u64 && blocks::is_zero(plain));
    zeros.map_or_else(|| Id::digest(plain), |(_, id)| *id)
}

/// Returns the ID and the content of a fixed chunk of zeros.
pub(crate) fn zeros(size: u64) -> (Id, &'static [u8]) {
    static ZEROS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; MAX_FIXED_BYTES as usize]);
    let (_, id) = ZERO_CHUNKS.iter().find(|(known, _)| *known == size).expect("the size of a fixed chunk");
    (*id, &ZEROS[..size as usize])
}

/// Returns the size of a blob that is known to have only zeros.
pub(crate) fn zero_size(id: &Id) -> Option<u64> {
    ZERO_CHUNKS.iter().find(|(_, zeros)| zeros == id).map(|(size, _)| *size)
}

/// A blob that may be compressed.
#[derive(Clone, Debug)]
pub(crate) struct Encoded {
    pub(crate) bytes: Bytes,
    /// The original length, if the blob is compressed.
    pub(crate) uncompressed_length: Option<u32>,
}

impl Encoded {
    pub(crate) fn compress(plain: &[u8]) -> Result<Self, FormatError> {
        let bytes = COMPRESSOR.with_borrow_mut(|compressor| compressor.compress(plain));
        let bytes = bytes.map_err(|error| FormatError(format!("cannot compress a blob: {error}")))?;
        Ok(Self { bytes: bytes.into(), uncompressed_length: Some(length(plain.len())?) })
    }

    /// Returns the original length.
    pub(crate) fn size(&self) -> u64 {
        self.uncompressed_length.map_or(self.bytes.len() as u64, u64::from)
    }

    /// Returns the content, after checking it against its ID.
    pub(crate) fn decode(&self, expected: &Id) -> Result<Bytes, FormatError> {
        let plain = match self.uncompressed_length {
            Some(length) => DECOMPRESSOR
                .with_borrow_mut(|decompressor| decompressor.decompress(&self.bytes, length as usize))
                .map_err(|error| FormatError(format!("blob {expected} cannot be decompressed: {error}")))?
                .into(),
            None => self.bytes.clone(),
        };
        if plain.len() as u64 != self.size() || id(&plain) != *expected {
            return Err(FormatError(format!("blob {expected} does not match its checksum")));
        }
        Ok(plain)
    }
}

/// Converts a length to `u32`. Blobs and packs must be smaller than 4Gi.
pub(crate) fn length(length: usize) -> Result<u32, FormatError> {
    u32::try_from(length).map_err(|_| {
        FormatError("a directory has more entries than the format allows (several million)".to_owned())
    })
}
