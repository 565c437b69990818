//! Describes the replica to the source.

use std::fs::File;
use std::ops::{Range, RangeInclusive};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use blocks::hash::fingerprint;
use fs_tree::scrub::{Cursor, PERIOD_SECONDS, Scrub};
use fs_tree::{
    CacheGuard, Fingerprints, Item, OpenFile, Root, SEGMENT_BYTES, align, at_idle_priority, split, threads,
};
use rustix::fs::{Advice, fadvise, syncfs};
use volumes::Checksums;

use super::Target;
use crate::index::records::{self, Sample};
use crate::protocol::{Detail, FRAME_BYTES, Usage};
use crate::replica::{checksums, origins};
use crate::serve::Leader;
use crate::{Error, tree};

const MAX_INDEX_THREADS: usize = 4;
/// This much of a file is checked at a time, and is then still cached for its fingerprints.
const CHECKED_BYTES: u64 = 16 << 20;
/// The scrub waits until about this much data is due, because each round lists the replica and writes to its disk.
const SCRUB_ROUND_BYTES: u64 = 64 << 20;
/// The limits for that wait.
const SCRUB_ROUND_SECONDS: RangeInclusive<u64> = 60..=3600;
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

/// Reads the blocks in a part of a file, except those that are damaged.
fn add_fingerprints(
    blocks: &mut Fingerprints,
    file: &OpenFile,
    part: Range<u64>,
    damaged: &[Range<u64>],
    leader: &Leader,
) -> Result<(), Error> {
    let skipped = align(damaged, blocks.block_bytes() as u64, file.size);
    let starts = [part.start].into_iter().chain(skipped.iter().map(|range| range.end));
    let ends = skipped.iter().map(|range| range.start).chain([part.end]);
    let intact: Vec<_> = starts.zip(ends).map(|(start, end)| start..end).collect();
    let threads = threads(MAX_INDEX_THREADS);
    blocks.update_ranges(file, Some(&intact), 0, threads, |segment| leader.advance(segment.read_bytes))
}

/// Returns the seconds between two rounds of the scrub. Opening a file costs about as much as reading a segment.
fn scrub_interval(usage: Usage) -> u64 {
    let bytes = usage.bytes.max(usage.inodes.saturating_mul(SEGMENT_BYTES as u64)).max(1);
    (PERIOD_SECONDS * SCRUB_ROUND_BYTES / bytes)
        .clamp(*SCRUB_ROUND_SECONDS.start(), *SCRUB_ROUND_SECONDS.end())
}

impl Target {
    /// Discards the uncommitted changes, and sends the index.
    pub(super) fn send_index(&mut self, leader: &Leader, seed: u64, detail: Detail) -> Result<(), Error> {
        self.journal.unprepare()?;
        self.journal.remove_unused()?;
        self.scrubbed_until = match self.journal.state.scrubbed_until {
            0 => self.scrub().cursor().0,
            committed => committed,
        };
        let path = self.journal.replica.data_path()?;
        let dir = &self.journal.replica.dir;
        let root = Root::open(&path)?;
        let listing = root.scan(false)?;
        let tree::Measures { usage, apparent_bytes, .. } = tree::measure(&listing)?;
        if !self.is_committed() && (usage.inodes > 1 || !root.is_dir()) {
            // An interrupted pass may have left writes in the page cache, which are not sent again.
            syncfs(File::open(&path)?)?;
        }
        self.usage = usage;
        self.next_usage = usage;
        self.replay_bytes = 0;
        self.reserve.reset();
        checksums::catch_up(&self.journal.replica)?;
        self.is_compared = detail == Detail::Content;
        // A replica without checksums gets them as it is compared.
        if self.is_committed() && !Checksums::exist(dir) {
            origins::remove(dir)?;
        }
        let mut origins = origins::compact(dir, &listing)?;
        let mut frames = Frames(leader, Vec::new());
        let mut checksums = Checksums::open(dir);
        leader.start_progress(usage.bytes)?;
        for item in listing.items() {
            if !item.is_file() {
                records::write_entry(frames.open()?, &item.entry(), 0)?;
                continue;
            }
            let file = root.open_file(item.listed)?;
            let origin = origins.next().unwrap_or_default();
            records::write_entry(frames.open()?, &item.file_entry(&file)?, apparent_bytes)?;
            records::write_origin(frames.open()?, &origin);
            let unproven = if detail == Detail::Origins { origin.proven_bytes() } else { 0 }..file.size;
            if unproven.is_empty() {
                continue;
            }
            let mut blocks = Fingerprints::new(seed, apparent_bytes);
            // The checksums of an interrupted first copy may lag behind its data, which is then simply sent again.
            let reports_damage = self.is_committed() || self.is_compared;
            fs_tree::drop_cache(&file.file);
            for part in split(unproven, CHECKED_BYTES) {
                let part = part.start / blocks.block_bytes() as u64 * blocks.block_bytes() as u64..part.end;
                let damaged = checksums.check(&item.path, &file, part.clone());
                add_fingerprints(&mut blocks, &file, part, &damaged, leader)?;
                if reports_damage {
                    damaged.iter().for_each(|range| blocks.set_damaged(range));
                }
            }
            for values in blocks.values().chunks(FRAME_BYTES / size_of::<u64>()) {
                records::write_fingerprints(frames.open()?, values);
            }
        }
        checksums.commit_or_discard()?;
        frames.flush()
    }

    /// Returns the scrub's next pass.
    pub(super) fn scrub(&self) -> Scrub {
        let since = self.journal.state.scrubbed_until;
        let limit = UNIX_EPOCH.checked_add(Duration::from_secs(since.saturating_add(MAX_SCRUB_SECONDS)));
        let now = SystemTime::now();
        let until = if since > 0 { limit.map_or(now, |limit| limit.min(now)) } else { now };
        Scrub::new(Cursor(since), until)
    }

    pub(super) fn is_scrub_due(&self) -> bool {
        let since = self.journal.state.scrubbed_until;
        since > 0 && self.scrub().cursor().0.abs_diff(since) >= scrub_interval(self.usage)
    }

    /// Sends the fingerprints of the segments that are due. The next commit has their repairs.
    pub(super) fn send_samples(&mut self, leader: &Leader, seed: u64) -> Result<(), Error> {
        let root = Root::open(&self.journal.replica.data_path()?)?;
        let scrub = self.scrub();
        let listing = root.scan(false)?;
        let mut frames = Frames(leader, Vec::new());
        let mut buffer = vec![0; SEGMENT_BYTES];
        checksums::catch_up(&self.journal.replica)?;
        let mut checksums = Checksums::open(&self.journal.replica.dir);
        for item in listing.items().filter(Item::is_file) {
            let due = scrub.due(item.listed.entry.key, item.listed.entry.version.size);
            if due.is_empty() {
                continue;
            }
            let file = root.open_file(item.listed)?;
            let path = fingerprint(seed, &item.path);
            fadvise(&file.file, 0, None, Advice::Random)?;
            fs_tree::drop_cache(&file.file);
            let mut cache = CacheGuard::new(&file);
            for segment in due.into_iter().flat_map(|range| split(range, SEGMENT_BYTES as u64)) {
                let offset = segment.start;
                let length = segment.end - segment.start;
                let data = &mut buffer[..length as usize];
                cache.cover(segment.clone());
                let is_intact = at_idle_priority(|| checksums.check(&item.path, &file, segment).is_empty())
                    && file.read_at(data, offset).is_ok();
                let content = if is_intact { fingerprint(seed, data) } else { Sample::DAMAGED };
                records::write_sample(frames.open()?, Sample { path, offset, length, content });
                leader.advance(0)?;
            }
        }
        checksums.commit_or_discard()?;
        self.scrubbed_until = scrub.cursor().0;
        frames.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scrub_of_a_small_replica_runs_hourly_and_that_of_a_large_one_in_short_rounds() {
        for (bytes, inodes, seconds) in [
            (0, 0, 3600),
            (1 << 30, 1000, 3600),
            (64 << 30, 10, 590),
            (1 << 30, 1 << 20, 147),
            (1 << 40, 10, 60),
        ] {
            assert_eq!(scrub_interval(Usage { bytes, inodes }), seconds);
        }
    }
}
