//! Measures a listing, in the same way on both nodes.

use blocks::hash::{Hash, fingerprint};
use fs_tree::entry::EntryKind;
use fs_tree::{Item, Listing};
use move_agent::change::Format;
use move_agent::entry::chain_digest;

use crate::Error;
use crate::protocol::Usage;

/// Each block takes memory, and a container can create a sparse file of almost any size.
pub(crate) const MAX_TREE_BYTES: u64 = 15 << 40;
pub(crate) const PAGE_BYTES: u64 = 4096;

pub(crate) const FORMAT: Format = Format { checksum, compresses: true };

/// The checksum detects accidents. A cryptographic one would add nothing, because the sender chooses the content.
fn checksum(block: &[u8]) -> Hash {
    u128::from(fingerprint(0, block)).to_le_bytes()
}

/// Returns the entries in traversal order.
pub(crate) fn items(listing: &Listing) -> Vec<Item<'_>> {
    listing.items().collect()
}

/// Returns the space that a copy needs, which excludes preallocation beyond the end of a file.
pub(crate) fn usage(items: &[Item<'_>]) -> Usage {
    let inodes = items
        .iter()
        .filter(|item| !matches!(item.kind, EntryKind::HardLink(_)))
        .map(|item| item.listed.entry);
    let sizes = inodes.map(|entry| entry.allocated.min(entry.version.size.next_multiple_of(PAGE_BYTES)));
    Usage { bytes: sizes.clone().sum(), inodes: sizes.count() as u64 }
}

/// Returns the size of all files, including their holes.
pub(crate) fn apparent_bytes(items: &[Item<'_>]) -> Result<u64, Error> {
    let sizes = items.iter().filter(|item| item.is_file()).map(|item| item.listed.entry.version.size);
    match sizes.fold(0, u64::saturating_add) {
        total @ ..=MAX_TREE_BYTES => Ok(total),
        _ => {
            Err(Error::Failed("the volume's files exceed the limit of 15Ti, counting their holes".to_owned()))
        }
    }
}

/// Returns a digest of all names, types, sizes, links, owners and modes. It omits times, whose range and precision
/// depend on the file system, extended attributes, of which older releases copy fewer, and a block volume's image,
/// which may be larger on the target.
pub(crate) fn digest(items: &[Item<'_>]) -> Result<Hash, Error> {
    let mut digest = Hash::default();
    for item in items.iter().filter(|item| !(item.is_file() && item.path.is_empty())) {
        let mut entry = item.entry();
        (entry.meta.modified, entry.meta.attributes) = Default::default();
        digest = chain_digest(entry, digest)?;
    }
    Ok(digest)
}
