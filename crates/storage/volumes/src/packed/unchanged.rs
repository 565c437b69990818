//! Compares a live tree with a packed snapshot, and continues the scrub while no new snapshot does.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::SystemTime;

use fs_tree::scrub::{Cursor, Scrub};
use fs_tree::{CacheGuard, Item, Listing, OpenFile, Root, SEGMENT_BYTES, at_idle_priority, split};
use rustix::fs::{Advice, fadvise};

use super::MAP;
use super::map::Map;
use super::node::Node;
use super::pool::Pool;
use super::runs::{self, BLOCK};

/// The file with the scrub's cursor, if that is later than the one in the map. Its loss only repeats some reads.
pub(super) const SCRUBBED: &str = "scrubbed";

/// Returns the time up to which the snapshot in `dir` has been scrubbed.
pub(super) fn scrubbed_at(dir: &Path, map: &Map) -> u64 {
    let bytes = fs::read(dir.join(SCRUBBED)).unwrap_or_default();
    bytes.try_into().map_or(map.scrubbed_at, u64::from_le_bytes)
}

/// Overwrites the file, because a rename would make ext4 write it to disk.
fn save_cursor(dir: &Path, cursor: Cursor) -> io::Result<()> {
    let file = File::options().write(true).create(true).truncate(false).open(dir.join(SCRUBBED))?;
    file.write_all_at(&cursor.0.to_le_bytes(), 0)
}

/// Returns whether the snapshot in `dir` provably equals the tree, and its blocks that are due are intact.
pub(crate) fn is_unchanged(dir: &Path, root: &Root, is_wanted: &dyn Fn() -> bool) -> io::Result<bool> {
    let pool = Pool::open(dir)?;
    let map = Map::read(&dir.join(MAP))?;
    // The marks in a map without checksums may have been reused.
    if !map.has_checksums {
        return Ok(false);
    }
    let listing = root.scan(true)?;
    // Cached blocks would hide damage on the disk.
    pool.drop_cache();
    // This finds nearly all changes, before any file is opened.
    if !all_entries(&pool, &map, &listing, |item, node| Ok(node.is_current(item)))? {
        return Ok(false);
    }
    let scrub = Scrub::new(Cursor(scrubbed_at(dir, &map)), SystemTime::now());
    let mut has_scrubbed = false;
    let is_unchanged = all_entries(&pool, &map, &listing, |item, node| {
        let listed = &item.listed.entry;
        if !item.is_file() {
            return Ok(true);
        }
        let proof = node.proof(listed);
        let due = scrub.due(listed.key, listed.version.size);
        // Without a mark, the tracker can add nothing to the version.
        let needs_query = proof.mark.is_some();
        if !needs_query && due.is_empty() {
            return Ok(true);
        }
        check_wanted(is_wanted)?;
        let file = root.open_file(item.listed)?;
        if needs_query && root.changes(&file, listed, proof, true).ranges != Some(Vec::new()) {
            return Ok(false);
        }
        has_scrubbed |= !due.is_empty();
        has_same_blocks(&pool, node, &file, &due, is_wanted)
    })?;
    // After a difference, the cursor stays, so that the next snapshot finds it again.
    if is_unchanged && has_scrubbed {
        save_cursor(dir, scrub.cursor())?;
    }
    Ok(is_unchanged)
}

fn check_wanted(is_wanted: &dyn Fn() -> bool) -> io::Result<()> {
    if is_wanted() { Ok(()) } else { Err(ErrorKind::Interrupted.into()) }
}

/// Returns whether the listing and the map have equally many entries, and each pair passes `check`.
fn all_entries(
    pool: &Pool,
    map: &Map,
    listing: &Listing,
    mut check: impl FnMut(&Item<'_>, &Node) -> io::Result<bool>,
) -> io::Result<bool> {
    let mut items = listing.items();
    for page in &map.pages {
        for node in page.read(pool)? {
            let Some(item) = items.next() else { return Ok(false) };
            if !check(&item, &node)? {
                return Ok(false);
            }
        }
    }
    Ok(items.next().is_none())
}

/// Returns whether the stored blocks of some ranges pass their checksums, and equal those of the file.
fn has_same_blocks(
    pool: &Pool,
    node: &Node,
    file: &OpenFile,
    due: &[Range<u64>],
    is_wanted: &dyn Fn() -> bool,
) -> io::Result<bool> {
    fadvise(&file.file, 0, None, Advice::Random)?;
    let mut cache = CacheGuard::new(file);
    let mut cursor = runs::Cursor::new(&node.runs);
    for segment in due.iter().flat_map(|range| split(range.clone(), SEGMENT_BYTES as u64)) {
        check_wanted(is_wanted)?;
        let mut runs = Vec::new();
        cursor.share(segment.start / BLOCK..segment.end.div_ceil(BLOCK), &mut runs);
        let mut live = vec![0; (segment.end - segment.start) as usize];
        let mut stored = vec![0; live.len().next_multiple_of(BLOCK as usize)];
        cache.cover(segment.clone());
        at_idle_priority(|| file.read_at(&mut live, segment.start))?;
        let damaged = at_idle_priority(|| pool.read_checked(&runs, &mut stored, true))?;
        pool.evict(&runs);
        if !damaged.is_empty() || !stored.starts_with(&live) {
            return Ok(false);
        }
    }
    Ok(true)
}
