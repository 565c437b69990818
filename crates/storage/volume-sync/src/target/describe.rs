//! Describes the replica to the source.

use std::fs::File;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use blocks::hash::fingerprint;
use fs_tree::scrub::{Cursor, PERIOD_SECONDS, Scrub};
use fs_tree::{Fingerprints, Item, Root, SEGMENT_BYTES, split, threads};
use rustix::fs::{Advice, fadvise, syncfs};

use super::Target;
use crate::index::records::{self, Sample};
use crate::protocol::{Detail, FRAME_BYTES};
use crate::replica::origins;
use crate::serve::Leader;
use crate::{Error, tree};

const MAX_INDEX_THREADS: usize = 4;
/// The scrub waits until this much time is due, because each round lists the replica.
const MIN_SCRUB_SECONDS: u64 = 60;
/// After an outage, the scrub catches up over several syncs.
const MAX_SCRUB_SECONDS: u64 = PERIOD_SECONDS / 6;

struct Frames<'a>(&'a Leader, Vec<u8>);

impl Frames<'_> {
    /// Returns a frame that has space for a record.
    fn open(&mut self) -> Result<&mut Vec<u8>, Error> {
        if self.1.len() >= FRAME_BYTES {
            self.flush()?;
        }
        Ok(&mut self.1)
    }

    fn flush(&mut self) -> Result<(), Error> {
        if self.1.is_empty() { Ok(()) } else { self.0.send_data(std::mem::take(&mut self.1)) }
    }
}

impl Target {
    /// Discards the uncommitted changes, and sends the index. Without a `detail`, the source knows no origins.
    pub(super) fn send_index(
        &mut self,
        leader: &Leader,
        seed: u64,
        detail: Option<Detail>,
    ) -> Result<(), Error> {
        self.journal.unprepare()?;
        self.journal.remove_unused()?;
        self.scrubbed_until = match self.journal.state.scrubbed_until {
            0 => self.scrub().cursor().0,
            committed => committed,
        };
        let (path, dir) = (self.journal.replica.data_path()?, &self.journal.replica.dir);
        let root = Root::open(&path)?;
        let listing = root.scan(false)?;
        let tree::Measures { usage, apparent_bytes, .. } = tree::measure(&listing)?;
        if !self.is_committed() && (usage.inodes > 1 || !root.is_dir()) {
            // An interrupted pass may have left writes in the page cache, which are not sent again.
            syncfs(File::open(&path)?)?;
        }
        (self.usage, self.next_usage, self.replay_bytes) = (usage, usage, 0);
        if detail.is_none() {
            origins::remove(dir)?;
        }
        let (mut origins, mut frames) = (origins::compact(dir, &listing)?, Frames(leader, Vec::new()));
        leader.start_progress(usage.bytes)?;
        for item in listing.items() {
            if !item.is_file() {
                records::write_entry(frames.open()?, &item.entry(), 0)?;
                continue;
            }
            let (file, origin) = (root.open_file(item.listed)?, origins.next().unwrap_or_default());
            records::write_entry(frames.open()?, &item.file_entry(&file)?, apparent_bytes)?;
            if detail.is_some() {
                records::write_origin(frames.open()?, &origin);
            }
            let unproven = if detail == Some(Detail::Origins) { origin.proven_bytes() } else { 0 }..file.size;
            if unproven.is_empty() {
                continue;
            }
            let (mut blocks, threads) = (Fingerprints::new(seed, apparent_bytes), threads(MAX_INDEX_THREADS));
            blocks.update_ranges(&file, Some(&[unproven]), 0, threads, |segment| {
                leader.advance(segment.read_bytes)
            })?;
            for values in blocks.values().chunks(FRAME_BYTES / size_of::<u64>()) {
                records::write_fingerprints(frames.open()?, values);
            }
        }
        frames.flush()
    }

    /// Returns the scrub's next pass.
    pub(super) fn scrub(&self) -> Scrub {
        let since = self.journal.state.scrubbed_until;
        let limit = UNIX_EPOCH.checked_add(Duration::from_secs(since.saturating_add(MAX_SCRUB_SECONDS)));
        let now = SystemTime::now();
        Scrub::new(Cursor(since), limit.filter(|_| since > 0).map_or(now, |limit| limit.min(now)))
    }

    pub(super) fn is_scrub_due(&self) -> bool {
        let since = self.journal.state.scrubbed_until;
        since > 0 && self.scrub().cursor().0.abs_diff(since) >= MIN_SCRUB_SECONDS
    }

    /// Sends the fingerprints of the segments that are due. The next commit has their repairs.
    pub(super) fn send_samples(&mut self, leader: &Leader, seed: u64) -> Result<(), Error> {
        let (root, scrub) = (Root::open(&self.journal.replica.data_path()?)?, self.scrub());
        let (listing, mut frames, mut buffer) =
            (root.scan(false)?, Frames(leader, Vec::new()), vec![0; SEGMENT_BYTES]);
        for item in listing.items().filter(Item::is_file) {
            let due = scrub.due(item.listed.entry.key, item.listed.entry.version.size);
            if due.is_empty() {
                continue;
            }
            let (file, path) = (root.open_file(item.listed)?, fingerprint(seed, &item.path));
            fadvise(&file.file, 0, None, Advice::Random)?;
            // The page cache would hide damage on the disk.
            fadvise(&file.file, 0, None, Advice::DontNeed)?;
            for segment in due.into_iter().flat_map(|range| split(range, SEGMENT_BYTES as u64)) {
                let (offset, length) = (segment.start, segment.end - segment.start);
                let data = &mut buffer[..length as usize];
                // An unreadable segment differs, and is therefore rewritten.
                let content = file.read_at(data, offset).map_or(0, |()| fingerprint(seed, data));
                records::write_sample(frames.open()?, Sample { path, offset, length, content });
                leader.advance(0)?;
            }
        }
        self.scrubbed_until = scrub.cursor().0;
        frames.flush()
    }
}
