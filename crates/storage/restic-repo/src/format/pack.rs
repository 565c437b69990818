//! Pack files: concatenated blobs followed by a trailer that lists them.

use serde::{Deserialize, Serialize};

use super::FormatError;
use super::id::Id;
use super::key::{Key, OVERHEAD};

/// The type of a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// A chunk of file content.
    Data,
    /// A directory listing.
    Tree,
}

/// The location of a blob in its pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Blob {
    pub(crate) id: Id,
    #[serde(rename = "type")]
    pub(crate) kind: Kind,
    pub(crate) offset: u32,
    /// The encrypted length.
    pub(crate) length: u32,
    /// The original length, if the blob is compressed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) uncompressed_length: Option<u32>,
}

/// The size of the length field that ends the trailer.
const LENGTH_FIELD_BYTES: usize = 4;

/// Encodes a pack's trailer: the encrypted blob list and its length.
pub(crate) fn encode_trailer(blobs: &[Blob], key: &Key) -> Vec<u8> {
    let mut list = Vec::new();
    for blob in blobs {
        let kind = match blob.kind {
            Kind::Data => 0,
            Kind::Tree => 1,
        };
        list.push(kind + if blob.uncompressed_length.is_some() { 2 } else { 0 });
        list.extend(blob.length.to_le_bytes());
        list.extend(blob.uncompressed_length.into_iter().flat_map(u32::to_le_bytes));
        list.extend(blob.id.0);
    }
    let mut trailer = key.encrypt(&list);
    // A pack holds at most a few thousand blobs, so the length fits.
    let length = u32::try_from(trailer.len()).unwrap_or(u32::MAX);
    trailer.extend(length.to_le_bytes());
    trailer
}

/// Returns the size of a pack containing `blobs`.
pub(crate) fn length(blobs: &[Blob]) -> u64 {
    let entry = |blob: &Blob| if blob.uncompressed_length.is_some() { 41 } else { 37 };
    let sizes = blobs.iter().map(|blob| u64::from(blob.length) + entry(blob));
    sizes.sum::<u64>() + (OVERHEAD + LENGTH_FIELD_BYTES) as u64
}

/// Returns the trailer's size, given the last four bytes of the pack.
pub(crate) fn trailer_length(last: [u8; 4]) -> u64 {
    u64::from(u32::from_le_bytes(last)) + LENGTH_FIELD_BYTES as u64
}

/// Parses the blob list from the trailer of a pack of `length` bytes.
pub(crate) fn parse_trailer(trailer: &[u8], length: u64, key: &Key) -> Result<Vec<Blob>, FormatError> {
    let damaged = || FormatError("cannot parse a pack's blob list".to_owned());
    let list = key.decrypt(trailer.split_last_chunk::<LENGTH_FIELD_BYTES>().ok_or_else(damaged)?.0)?;
    let mut blobs = Vec::new();
    let mut rest = &*list;
    let mut offset = 0_u32;
    while let Some((first, after)) = rest.split_first() {
        let number = |bytes: &mut &[u8]| {
            let (number, after) = bytes.split_first_chunk()?;
            *bytes = after;
            Some(u32::from_le_bytes(*number))
        };
        rest = after;
        let kind = match first & 1 {
            0 => Kind::Data,
            _ => Kind::Tree,
        };
        let length = number(&mut rest).ok_or_else(damaged)?;
        let uncompressed_length = match first {
            0 | 1 => None,
            2 | 3 => Some(number(&mut rest).ok_or_else(damaged)?),
            _ => return Err(damaged()),
        };
        let (id, after) = rest.split_first_chunk().ok_or_else(damaged)?;
        rest = after;
        blobs.push(Blob { id: Id(*id), kind, offset, length, uncompressed_length });
        offset = offset.checked_add(length).ok_or_else(damaged)?;
    }
    if self::length(&blobs) != length {
        return Err(damaged());
    }
    Ok(blobs)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::format::key::KeyFile;

    fn blobs() -> Vec<Blob> {
        let blob = |id, kind, offset, length, uncompressed_length| Blob {
            id: Id([id; 32]),
            kind,
            offset,
            length,
            uncompressed_length,
        };
        vec![
            blob(7, Kind::Data, 0, 100, None),
            blob(8, Kind::Tree, 100, 50, Some(900)),
            blob(9, Kind::Data, 150, 40, Some(8)),
        ]
    }

    #[test]
    fn trailer_round_trips() {
        let (_, key) = KeyFile::create("").unwrap();
        let trailer = encode_trailer(&blobs(), &key);
        assert_eq!(trailer_length(*trailer.last_chunk().unwrap()), trailer.len() as u64);
        let length = 190 + trailer.len() as u64;
        assert_eq!(
            (parse_trailer(&trailer, length, &key).unwrap(), super::length(&blobs())),
            (blobs(), length)
        );
        assert!(parse_trailer(&trailer, length + 1, &key).is_err() && parse_trailer(b"", 0, &key).is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        /// Uses arbitrary bytes that are correctly encrypted as a blob list.
        #[test]
        fn a_damaged_list_is_an_error(list in prop::collection::vec(0_u8..5, 1..200), length: u64) {
            let key = Key::zeroed();
            let mut trailer = key.encrypt(&list);
            trailer.extend([0; LENGTH_FIELD_BYTES]);
            prop_assert!(parse_trailer(&trailer, length, &key).is_err());
        }
    }
}
