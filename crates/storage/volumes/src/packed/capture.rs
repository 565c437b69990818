//! Packs a tree in rounds. Each live round writes a whole map, which shares all that has not changed with the one
//! before. A frozen round only stores the changed files, and leaves its map for after the thaw.

mod content;

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::Path;
use std::time::SystemTime;

use fs_tree::entry::EntryKind;
use fs_tree::scrub::{self, Scrub};
use fs_tree::{Baseline, Item, Listing, MIN_TRACKED_BYTES, OpenFile, Proof, Unproven};

use super::map::{Index, Map, MapWriter};
use super::node::{self, Node};
use super::pool::Pool;
use super::runs::{self, BLOCK};
use super::uncached;
use crate::copy::round::{Limits, Round, RoundResult};
use crate::integrity::Repair;
use content::{Store, Update};

/// A written range up to this size is stored without reading its old content, which is unlikely to be the same.
const MAX_UNCOMPARED_BYTES: u64 = 64 << 10;
/// An estimate for the size of an entry in a map.
const NODE_BYTES: u64 = 128;

/// A packed copy in progress.
pub(crate) struct Capture<'a> {
    store: Store<'a>,
    base: Index,
    /// Whether the versions and marks in the base count. Otherwise all content is compared.
    trusts_base: bool,
    /// Whether the share of the scrub that is due has been compared.
    is_scrubbed: bool,
    must_repeat: bool,
    /// The small files that are being read from the disk, by path.
    reloaded: HashMap<Vec<u8>, OpenFile>,
    /// The last live round, which has written the base.
    baseline: Option<Baseline>,
    /// The listing of the frozen round, and those of its files that may differ from the base.
    frozen: Option<(Listing, HashMap<Vec<u8>, Node>)>,
}

impl<'a> Capture<'a> {
    /// The marks in a base without checksums may have been reused, and its blocks get checksums as they are compared.
    pub(super) fn new(pool: Pool, base: Index, repair: Repair, limits: Limits<'a>) -> Self {
        Self {
            store: Store::new(pool, base.map.has_checksums, repair, limits),
            trusts_base: base.map.has_checksums,
            base,
            is_scrubbed: false,
            must_repeat: false,
            reloaded: HashMap::new(),
            baseline: None,
            frozen: None,
        }
    }

    /// Makes the first round read every block from the disk, and compare it with the base.
    pub(super) fn comparing_all(mut self) -> Self {
        self.store.pool.drop_cache();
        self.store.bypasses_cache = true;
        self.trusts_base = false;
        self
    }

    /// Returns whether there is no earlier snapshot to share blocks with.
    pub(crate) fn is_first(&self) -> bool {
        self.base.map.pages.is_empty()
    }

    /// Returns the space that a round would take, and stores nothing. It reads only the files whose metadata does not
    /// tell. The round itself stops at the reserve if that has misled it.
    pub(super) fn estimate(mut self, round: &Round<'_>, listing: &Listing) -> io::Result<u64> {
        self.store.is_dry_run = true;
        let mut bytes = 0;
        for item in listing.items() {
            bytes += NODE_BYTES;
            if item.is_file() {
                match self.presumed_bytes(&item)? {
                    Some(presumed) => bytes += presumed,
                    None => drop(self.file(round, &item, false, &Scrub::default())?),
                }
            }
        }
        Ok(bytes + self.store.stored_bytes)
    }

    /// Returns the space for a file that resembles the base's, or that is small and new.
    fn presumed_bytes(&mut self, item: &Item<'_>) -> io::Result<Option<u64>> {
        let listed = &item.listed.entry;
        let is_small = listed.version.size < MIN_TRACKED_BYTES;
        let key = node::key(listed);
        Ok(match self.base.find(&self.store.pool, &item.path)? {
            // The tracker knows the writes to a large file, unless that has been replaced.
            Some(known) => (known.resembles(listed) && (is_small || known.key != key)).then_some(0),
            None => (is_small && self.base.find(&self.store.pool, &key)?.is_none())
                .then(|| item.data_bytes().next_multiple_of(BLOCK)),
        })
    }

    /// Stores the changes since the last round. No round follows a successful frozen one.
    pub(crate) fn round(&mut self, round: &Round<'_>) -> io::Result<RoundResult> {
        let listing = round.scan()?;
        if round.is_live {
            self.baseline = None;
        }
        match self.baseline.take() {
            Some(baseline) => {
                let mut files = HashMap::new();
                for item in baseline.difference(&listing).changed.items().filter(Item::is_file) {
                    let node = self.file(round, &item, false, &Scrub::default())?;
                    files.extend(node.map(|node| (item.path, node)));
                }
                self.frozen = Some((listing, files));
            }
            None => {
                let unproven = self.store_all(round, &listing)?;
                self.baseline = round.is_live.then_some(Baseline { listing, unproven });
            }
        }
        let changed_bytes = std::mem::take(&mut self.store.changed_bytes);
        Ok(RoundResult { changed_bytes, must_repeat: std::mem::take(&mut self.must_repeat) })
    }

    /// Visits every entry, and replaces the base.
    fn store_all(&mut self, round: &Round<'_>, listing: &Listing) -> io::Result<Unproven> {
        let mut settled = round.settle(listing, |item| Ok(self.look_up(item)?.1))?;
        let mut cursor = scrub::Cursor(self.base.map.scrubbed_at);
        let mut scrub = Scrub::default();
        if round.is_live && !std::mem::replace(&mut self.is_scrubbed, true) {
            scrub = Scrub::new(cursor, SystemTime::now());
            cursor = scrub.cursor();
            self.store.pool.drop_cache();
        }
        let mut map = MapWriter::new(&self.base.map, cursor.0);
        let mut vanished = HashSet::new();
        let mut unproven = Unproven::default();
        let mut upcoming = self.store.bypasses_cache.then(|| listing.items());
        for (number, item) in listing.items().enumerate() {
            if let Some(upcoming) = &mut upcoming
                && number.is_multiple_of(uncached::BATCH)
            {
                self.reload(round, upcoming.by_ref().take(uncached::BATCH))?;
            }
            let node = match &item.kind {
                EntryKind::File(_) => self.file(round, &item, settled.next() == Some(true), &scrub)?,
                EntryKind::HardLink(first) if vanished.contains(first) => None,
                _ => Some(Node::new(item.entry(), &item.listed.entry, None)),
            };
            if item.is_file() && node.as_ref().is_none_or(|node| node.settled_at.is_none()) {
                unproven.insert(item.listed);
            }
            match node {
                Some(node) => map.push(&self.store.pool, &node)?,
                None => drop(vanished.insert(item.path)),
            }
        }
        self.base = Index::default();
        self.base.map = map.finish(&self.store.pool)?;
        self.trusts_base = true;
        self.store.base_has_checksums = true;
        self.store.bypasses_cache = false;
        if round.is_live {
            // Otherwise a flush of the volume during the freeze could wait for these writes.
            // A failed sync is a fault of the device, even with ENOSPC.
            self.store.pool.sync().map_err(io::Error::other)?;
            self.base = Index::new(&self.store.pool, std::mem::take(&mut self.base.map))?;
        }
        Ok(unproven)
    }

    /// Drops files from the page cache, and starts to read the small ones and their stored blocks from the disk.
    fn reload<'l>(&mut self, round: &Round<'_>, items: impl Iterator<Item = Item<'l>>) -> io::Result<()> {
        let mut stored = Vec::new();
        for item in items.filter(Item::is_file) {
            let Some(file) = round.open(&item)? else { continue };
            fs_tree::drop_cache(&file.file);
            if file.size < MIN_TRACKED_BYTES {
                uncached::prefetch(&file.file, 0..file.size);
                let known = self.base.find(&self.store.pool, &item.path)?.unwrap_or_default();
                if known.size() == Some(file.size) {
                    stored.extend(runs::stored(&known.runs));
                }
                self.reloaded.insert(item.path, file);
            }
        }
        self.store.pool.prefetch(stored);
        Ok(())
    }

    /// Returns a file's entry in the base, and the evidence that it is up to date.
    fn look_up(&mut self, item: &Item<'_>) -> io::Result<(Option<Node>, Proof)> {
        let known = self.base.find(&self.store.pool, &node::key(&item.listed.entry))?;
        let proof =
            if self.trusts_base { known.as_ref().map(|known| known.proof(&item.listed.entry)) } else { None };
        Ok((known, proof.unwrap_or_default()))
    }

    /// Returns `None` if the file has disappeared.
    fn file(
        &mut self,
        round: &Round<'_>,
        item: &Item<'_>,
        is_settled: bool,
        scrub: &Scrub,
    ) -> io::Result<Option<Node>> {
        let listed = &item.listed.entry;
        let size = listed.version.size;
        let (mut known, proof) = self.look_up(item)?;
        let due = scrub.due(listed.key, size);
        if let Some(mut node) = known.take_if(|_| proof.is_sufficient(size, round.is_live) && due.is_empty())
        {
            node.path.clone_from(&item.path);
            return Ok(Some(node));
        }
        let reloaded = self.reloaded.remove(&item.path);
        let Some(file) = reloaded.map_or_else(|| round.open(item), |file| Ok(Some(file)))? else {
            return Ok(None);
        };
        // A new file may have reused the inode of an unrelated one, and resemble the file that it has replaced.
        let changes = round.changes(&file, listed, proof)?;
        let is_whole = changes.ranges.is_none();
        if is_whole && known.as_ref().is_none_or(|known| known.path != item.path) {
            known = self.base.find(&self.store.pool, &item.path)?.or(known);
        }
        let known = known.unwrap_or_default();
        let mut ranges = changes.ranges.unwrap_or_else(|| std::iter::once(0..size).collect());
        if let Some(old_size) = known.size().filter(|old_size| !is_whole && *old_size != size) {
            // The last block is padded with zeros.
            ranges.push(old_size.min(size) / BLOCK * BLOCK..size);
            ranges.sort_by_key(|range| range.start);
        }
        let mut node = Node::new(item.file_entry(&file)?, listed, changes.mark);
        node.settled_at =
            if proof.is_current || is_settled { i64::try_from(listed.version.ctime).ok() } else { None };
        let compares = |bytes| is_whole || round.is_live && bytes > MAX_UNCOMPARED_BYTES;
        let update = Update::new(&file, &item.path, &known.runs);
        node.runs = self.store.update(round, update, &ranges, compares)?.new;
        if is_whole && changes.mark.is_some() {
            self.store.changed_bytes += size;
        }
        if !is_whole && !due.is_empty() {
            let update = Update::new(&file, &item.path, &node.runs).for_scrub();
            let Update { new, differing, .. } = self.store.update(round, update, &due, |_| true)?;
            let differing = differing.unwrap_or_default();
            // After a missed write, everything is read. A long scrub counts like changes, which accumulate meanwhile.
            self.must_repeat |= scrub::confirm(round.root.tracker(), &file, listed, proof, &differing);
            self.store.changed_bytes += due.iter().map(|due| due.end - due.start).sum::<u64>();
            node.runs = new;
        }
        Ok(Some(node))
    }

    /// Completes the map of a frozen round. The files that it has not visited are those of the base.
    fn write_frozen_map(&mut self, listing: &Listing, mut files: HashMap<Vec<u8>, Node>) -> io::Result<()> {
        let mut map = MapWriter::new(&self.base.map, self.base.map.scrubbed_at);
        for item in listing.items() {
            let node = match files.remove(&item.path) {
                Some(node) => node,
                None if item.is_file() => {
                    let known = self.base.find(&self.store.pool, &item.path)?;
                    let current = known.filter(|known| known.proof(&item.listed.entry).is_current);
                    current.expect("the frozen round has visited each file that may have changed")
                }
                None => Node::new(item.entry(), &item.listed.entry, None),
            };
            map.push(&self.store.pool, &node)?;
        }
        self.base = Index::default();
        self.base.map = map.finish(&self.store.pool)?;
        Ok(())
    }

    /// Frees the blocks that only earlier rounds used, and writes the map durably.
    pub(crate) fn finish(mut self, path: &Path) -> io::Result<()> {
        self.finish_blocks()?;
        self.base.map.write(path)
    }

    /// Like [`Capture::finish`], but reads the new blocks back from the disk, and returns the map. The caller keeps the
    /// pool open until it has written that.
    pub(super) fn finish_verified(mut self) -> io::Result<Map> {
        self.finish_blocks()?;
        self.store.pool.verify_added()?;
        Ok(self.base.map)
    }

    fn finish_blocks(&mut self) -> io::Result<()> {
        self.baseline = None;
        if let Some((listing, files)) = self.frozen.take() {
            self.write_frozen_map(&listing, files)?;
        }
        let pool = &self.store.pool;
        let mut unused = pool.added().clone();
        self.base.map.pages.iter().try_for_each(|page| page.keep(pool, &mut unused))?;
        pool.free(&unused)
    }
}
