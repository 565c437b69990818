//! Lets a sender omit the content that the receiver already has at the same path and offset.
//!
//! The sender requests the digests of parts of files with a [`Query`], and sends [`Same`] in place of the data that has
//! that digest. The receiver verifies it again when it reads its own file, so neither sizes nor times are trusted.

use std::fs::File;
use std::os::unix::fs::FileExt;

use serde::{Deserialize, Serialize};

use super::{MAX_DATA_BYTES, is_normal, text_or_bytes};

/// A shorter part takes no more bytes than its query, digest and [`Same`].
const MIN_PART_BYTES: u64 = 256;
/// The limits of a query, which keep it within a frame even if every byte of its paths is escaped.
const MAX_PARTS: usize = 4096;
const MAX_QUERY_PATH_BYTES: usize = 64 << 10;

/// The BLAKE2b hash of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest(u128);

impl Digest {
    fn of(data: &[u8]) -> Self {
        Self(u128::from_le_bytes(blocks::hash::block_hash(data)))
    }
}

/// The path below that of the request, the offset and the length of a part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Part(#[serde(with = "text_or_bytes")] Vec<u8>, u64, u64);

/// A request for the digests of parts of the receiver's files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    parts: Vec<Part>,
    #[serde(skip)]
    path_bytes: usize,
}

impl Query {
    /// Adds a part, unless it is too short to save anything. Returns whether it was added.
    pub fn add(&mut self, path: &[u8], offset: u64, length: u64) -> bool {
        let is_added = is_part_length(length);
        if is_added {
            self.parts.push(Part(path.to_vec(), offset, length));
            self.path_bytes += path.len();
        }
        is_added
    }

    /// Returns whether it must be sent before another part is added.
    pub fn is_full(&self) -> bool {
        self.parts.len() >= MAX_PARTS || self.path_bytes >= MAX_QUERY_PATH_BYTES
    }

    /// Returns the digest of each part that can be read. `open` receives only normal paths.
    pub fn answer(&self, mut open: impl FnMut(&[u8]) -> Option<File>) -> Vec<Option<Digest>> {
        let mut digests = Vec::new();
        for parts in self.parts[..self.parts.len().min(MAX_PARTS)].chunk_by(|a, b| a.0 == b.0) {
            let path = &parts[0].0;
            let file = if is_normal(path) { open(path) } else { None };
            let digest =
                |Part(_, offset, length): &Part| Some(Digest::of(&read(file.as_ref()?, *offset, *length)?));
            digests.extend(parts.iter().map(digest));
        }
        digests
    }
}

/// The length and the digest of content that the receiver has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Same(u64, Digest);

impl Same {
    /// Returns the substitute for `data`, if it has the digest with which the receiver has responded.
    pub fn new(data: &[u8], digest: Digest) -> Option<Self> {
        (Digest::of(data) == digest).then_some(Self(data.len() as u64, digest))
    }

    /// Reads the content from the receiver's file, unless that has changed.
    pub fn read(self, file: &File, offset: u64) -> Option<Vec<u8>> {
        read(file, offset, self.0).filter(|data| Digest::of(data) == self.1)
    }
}

fn is_part_length(length: u64) -> bool {
    (MIN_PART_BYTES..=MAX_DATA_BYTES as u64).contains(&length)
}

fn read(file: &File, offset: u64, length: u64) -> Option<Vec<u8>> {
    let mut data = is_part_length(length).then(|| vec![0; length as usize])?;
    file.read_exact_at(&mut data, offset).ok().map(|()| data)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::{MAX_PATH_BYTES, Message, receive, send};

    #[tokio::test]
    async fn largest_query_and_its_response_fit_in_a_frame() {
        let mut query = Query::default();
        for _ in 1..MAX_PARTS {
            query.add(&[1; MAX_QUERY_PATH_BYTES / MAX_PARTS], u64::MAX, MAX_DATA_BYTES as u64);
        }
        assert!(!query.is_full());
        query.add(&[1; MAX_PATH_BYTES], u64::MAX, MAX_DATA_BYTES as u64);
        assert!(query.is_full());
        let mut bytes = Vec::new();
        let digests = Message::Digests(vec![Some(Digest(u128::MAX)); MAX_PARTS]);
        send(&mut bytes, &digests).await.unwrap();
        send(&mut bytes, &Message::Query(query)).await.unwrap();
        assert_eq!(receive(&mut &bytes[..]).await.unwrap(), digests);
    }

    #[test]
    fn query_opens_no_path_outside_the_tree() {
        let mut query = Query::default();
        for path in ["../a", "/a", "a"] {
            query.add(path.as_bytes(), 0, MIN_PART_BYTES);
        }
        let mut opened = Vec::new();
        let digests = query.answer(|path| {
            opened.push(path.to_vec());
            None
        });
        assert_eq!((digests, opened), (vec![None; 3], vec![b"a".to_vec()]));
    }
}
