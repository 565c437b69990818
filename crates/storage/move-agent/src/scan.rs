//! Reads the entries and blocks of a tree as the copier sends them.

use std::collections::HashSet;
use std::io::{self, Write};
use std::path::Path;

use blocks::hash::{Hash, block_hash};
use fs_tree::entry::{Entry, EntryKind};
use fs_tree::{OpenFile, Root, xattr};

use super::entry::chain_digest;
use super::wire::FrameWriter;

/// The unit in which files are compared and sent, in bytes.
pub(crate) const BLOCK_SIZE: usize = 64 << 10;
/// The placeholder hash of a block that is a hole.
pub(crate) const HOLE: Hash = [0; 16];
/// The running digest after an entry has been skipped.
const INCOMPLETE: Hash = [0xff; 16];
/// The directory that file systems reserve at the root of a volume.
pub(crate) const LOST_AND_FOUND: &[u8] = b"lost+found";

/// Calls `on_entry` for each entry, and returns the tree's digest. If a file disappears in the meantime, it is skipped,
/// and the digest matches no copy.
pub(crate) fn scan<W: Write>(
    root: &Path,
    out: &mut FrameWriter<W>,
    mut on_entry: impl FnMut(&Entry, Option<OpenFile>, &mut FrameWriter<W>) -> io::Result<()>,
) -> io::Result<Hash> {
    let root = Root::open(root)?.without(LOST_AND_FOUND);
    let (listing, mut digest) = match out.with_keepalive(|| root.scan(false))? {
        Err(fs_tree::Error::Replaced(_) | fs_tree::Error::Read { .. }) => {
            (out.with_keepalive(|| root.scan(true))??, INCOMPLETE)
        }
        listing => (listing?, Hash::default()),
    };
    out.total_bytes = listing.items().map(|item| item.data_bytes()).sum();
    let mut skipped = HashSet::new();
    for item in listing.items() {
        let file = match item.is_file().then(|| root.open_file(item.listed)).transpose() {
            Err(fs_tree::Error::Replaced(_)) => {
                skipped.insert(item.path);
                digest = INCOMPLETE;
                continue;
            }
            file => file?,
        };
        let mut entry = file.as_ref().map_or_else(|| Ok(item.entry()), |file| item.file_entry(file))?;
        entry.meta.attributes.retain(|(name, _)| xattr::is_portable(name));
        digest = chain_digest(entry.clone(), digest)?;
        match &mut entry.kind {
            EntryKind::Directory(names) => *names = item.names(),
            EntryKind::HardLink(first) if skipped.contains(first) => continue,
            _ => {}
        }
        on_entry(&entry, file, out)?;
    }
    Ok(digest)
}

/// Calls `on_block` with the offset, content and hash of each block, and whether it has holes. The content of a
/// [`HOLE`] is arbitrary.
pub(crate) fn read_blocks(
    file: &OpenFile,
    mut on_block: impl FnMut(u64, &[u8], Hash, bool) -> io::Result<()>,
) -> io::Result<()> {
    let mut buffer = vec![0; file.size.min(BLOCK_SIZE as u64) as usize];
    let mut extent = 0..0;
    (0..file.size).step_by(BLOCK_SIZE).try_for_each(|start| {
        let end = file.size.min(start + BLOCK_SIZE as u64);
        let block = &mut buffer[..(end - start) as usize];
        if extent.end <= start {
            extent = file.next_extent(start);
        }
        if extent.start >= end {
            return on_block(start, block, HOLE, true);
        }
        file.read_data(block, start)?;
        on_block(start, block, block_hash(block), extent.start > start || extent.end < end)
    })
}
