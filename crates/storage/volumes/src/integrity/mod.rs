//! Detects, repairs and reports damage to stored copies.
//!
//! A copy has a checksum for each page: a packed one in its pool, and a plain one in [`Checksums`]. A page that fails
//! is taken from the volume if that still has content with the right checksum. A volume is never repaired.

mod checksums;
mod findings;
mod plain;
mod repair;

pub use checksums::Checksums;
pub use findings::Findings;
pub(crate) use plain::{PlainSnapshot, record_checksums};
pub use repair::BadRange;
pub(crate) use repair::Repair;

/// The unit of checksums.
pub(crate) const PAGE: u64 = 4096;
/// The checksum of a page that has none.
pub(crate) const UNKNOWN: u64 = 0;

/// Returns the checksum of a page. A shorter one is padded with zeros. The lower half is not [`UNKNOWN`] either.
pub(crate) fn checksum(page: &[u8]) -> u64 {
    if page.len() == PAGE as usize {
        return blocks::hash::fingerprint(0, page) | 1;
    }
    let mut padded = [0; PAGE as usize];
    padded[..page.len()].copy_from_slice(page);
    checksum(&padded)
}
