//! Verifies, prunes and copies the backups of repositories.
//!
//! Pruning does not use `rustic_core`. Version 0.13 identifies a used blob by its ID without its type, so it deletes a
//! directory listing or a file if another blob has the same bytes, and any pod can write such a file.

mod check;
mod copy;
mod excerpt;
mod plan;
mod prune;
#[cfg(test)]
mod tests;
mod usage;
mod verify;

use std::ops::ControlFlow;

use bytes::Bytes;
pub use copy::Copied;
pub use excerpt::Excerpt;
pub use prune::Pruned;
pub use verify::{Share, Verified};

use crate::format::blob::Encoded;
use crate::format::key::Key;
use crate::format::pack::Blob;
use crate::storage::StorageError;

/// Receives the bytes read so far and the bytes to read. `Break` cancels the operation.
pub type Observer<'a> = &'a dyn Fn(u64, u64) -> ControlFlow<()>;

struct Progress<'a> {
    observer: Observer<'a>,
    done: u64,
    total: u64,
}

impl<'a> Progress<'a> {
    fn new(observer: Observer<'a>) -> Self {
        Self { observer, done: 0, total: 0 }
    }

    fn advance(&mut self, bytes: u64) -> Result<(), StorageError> {
        self.done += bytes;
        (self.observer)(self.done, self.total).continue_value().ok_or(StorageError::Cancelled)
    }
}

/// Returns the part of `bytes` that holds `blob`, if `bytes` starts at offset `start` of its pack.
fn ciphertext<'b>(bytes: &'b [u8], start: u32, blob: &Blob) -> Option<&'b [u8]> {
    bytes.get(blob.offset.checked_sub(start)? as usize..)?.get(..blob.length as usize)
}

/// Decrypts and decompresses a blob. Returns `None` if it is damaged.
fn plaintext(key: &Key, ciphertext: &[u8], blob: &Blob) -> Option<Bytes> {
    let bytes = key.decrypt(ciphertext).ok()?.into();
    Encoded { bytes, uncompressed_length: blob.uncompressed_length }.decode(&blob.id).ok()
}
