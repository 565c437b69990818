//! Measures a listing, in the same way on both nodes.

use blocks::hash::{Hash, fingerprint};
use fs_tree::Listing;
use fs_tree::entry::EntryKind;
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

#[derive(Clone, Copy, Default)]
pub(crate) struct Measures {
    /// The space that a copy needs, which excludes preallocation beyond the end of a file.
    pub(crate) usage: Usage,
    /// The size of all files, including their holes.
    pub(crate) apparent_bytes: u64,
    /// A digest of all names, types, sizes, links, owners and modes. It omits times, whose range and precision depend
    /// on the file system, extended attributes, which it may reject, and a block volume's image, which may be larger on
    /// the target.
    pub(crate) digest: Hash,
}

pub(crate) fn measure(listing: &Listing) -> Result<Measures, Error> {
    let mut tree = Measures::default();
    for item in listing.items() {
        let size = item.listed.entry.version.size;
        tree.apparent_bytes += if item.is_file() { size } else { 0 };
        if tree.apparent_bytes > MAX_TREE_BYTES {
            return Err(Error::Failed(
                "the volume's files exceed the limit of 15Ti, counting their holes".to_owned(),
            ));
        }
        if !matches!(item.kind, EntryKind::HardLink(_)) {
            tree.usage.bytes += item.listed.entry.allocated.min(size.next_multiple_of(PAGE_BYTES));
            tree.usage.inodes += 1;
        }
        if !(item.is_file() && item.path.is_empty()) {
            let mut entry = item.entry();
            (entry.meta.modified, entry.meta.attributes) = Default::default();
            tree.digest = chain_digest(entry, tree.digest)?;
        }
    }
    Ok(tree)
}
