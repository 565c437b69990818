//! Finds the parts of each file that a pass must read, from marks, versions and the scrub's samples.

use std::collections::VecDeque;
use std::ops::Range;

use blocks::hash::fingerprint;
use fs_tree::{Changes, Item, ListedFile, OpenFile, scrub};
use rustix::fs::{Advice, fadvise};

use super::diff::Diff;
use crate::Error;
use crate::index::hash_entry;
use crate::index::records::Sample;
use crate::origin::{Origin, file_id, stamp};

/// Smaller files use versions only.
const MIN_TRACKED_BYTES: u64 = 256 << 10;
/// The number of files that settle together.
const SETTLE_BATCH: usize = 32 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Read {
    Nothing,
    /// The next of [`Plan::parts`].
    Parts,
    /// All of a tracked file.
    Tracked,
    /// All of a file whose version has settled.
    Settled,
    Unsettled,
}

#[derive(Default)]
pub(super) struct Plan {
    /// One for each file among the items.
    pub(super) reads: Vec<Read>,
    /// The changes within the copied part of a file, and its origin once they and the rest have been read.
    pub(super) parts: VecDeque<(Vec<Range<u64>>, Origin)>,
    pub(super) read_bytes: u64,
    /// The size of the files whose marks have become invalid.
    pub(super) doubtful_bytes: u64,
    /// The size of the data that would be sent only because the replica's fingerprints are unknown.
    pub(super) unknown_bytes: u64,
}

impl Diff<'_, '_> {
    pub(super) fn plan(&mut self) -> Result<Plan, Error> {
        let (mut plan, mut unsettled) = (Plan::default(), Vec::new());
        for item in self.listing.items().filter(Item::is_file) {
            let read = self.plan_file(&item, &mut plan)?;
            if read == Read::Unsettled && self.is_live {
                unsettled.push((plan.reads.len(), item.listed));
            }
            plan.reads.push(read);
            if unsettled.len() == SETTLE_BATCH {
                self.settle(&mut unsettled, &mut plan)?;
            }
        }
        self.settle(&mut unsettled, &mut plan).map(|()| plan)
    }

    fn settle(&self, files: &mut Vec<(usize, ListedFile<'_>)>, plan: &mut Plan) -> Result<(), Error> {
        let (numbers, files): (Vec<_>, Vec<_>) = files.drain(..).unzip();
        for (number, _) in
            numbers.into_iter().zip(self.root.settle(&files)?).filter(|(_, is_settled)| *is_settled)
        {
            plan.reads[number] = Read::Settled;
        }
        self.output.leader.advance(0)
    }

    fn plan_file(&mut self, item: &Item<'_>, plan: &mut Plan) -> Result<Read, Error> {
        let (listed, size) = (item.listed.entry, item.listed.entry.version.size);
        let (old, old_hash) =
            self.index.get(&item.path).map(|known| (known.origin, known.hash)).unwrap_or_default();
        let has_version = old.stamp == stamp(self.tree, &listed);
        // A freeze is no time to start tracking an unchanged file.
        let is_queried = size >= MIN_TRACKED_BYTES && (self.is_live || !has_version);
        let (mut changes, mut differing, mut has_metadata) = (Changes::default(), Vec::new(), old_hash != 0);
        let samples = samples_of(self.samples, fingerprint(self.index.seed, &item.path));
        if is_queried || has_version && !samples.is_empty() {
            let Some(file) = self.open(item)? else { return Ok(Read::Unsettled) };
            differing = self.scrub(item, &file, samples)?;
            if is_queried {
                changes = self.root.tracker().changes(&file, listed.key, old.mark, self.is_live);
            }
            has_metadata = old_hash == hash_entry(self.index.seed, &item.file_entry(&file)?)?;
            self.output.leader.advance(0)?;
        }
        let new = Origin { file: file_id(listed.key), stamp: 0, mark: changes.mark, copied: size };
        let (mut ranges, new) = match changes.ranges {
            Some(ranges) if old.mark.is_some() => (ranges, new),
            _ if has_version && changes.mark.is_none() => (Vec::new(), Origin { stamp: old.stamp, ..new }),
            _ => {
                let unknown =
                    self.index.get(&item.path).map(|known| known.blocks.unknown_bytes(known.size.min(size)));
                plan.unknown_bytes += unknown.unwrap_or(0).min(item.data_bytes());
                plan.doubtful_bytes += old.mark.map_or(0, |_| item.data_bytes());
                plan.read_bytes += item.data_bytes();
                return Ok(if changes.mark.is_some() { Read::Tracked } else { Read::Unsettled });
            }
        };
        let copied = old.copied.min(size);
        ranges.append(&mut differing);
        let ranges = fs_tree::align(&ranges, 1, copied);
        // The old mark of an unchanged file is as good as the new one, which would have to be sent.
        if ranges.is_empty() && has_metadata && old == (Origin { mark: old.mark, ..new }) {
            return Ok(Read::Nothing);
        }
        plan.read_bytes += total_bytes(&ranges) + size - copied;
        plan.parts.push_back((ranges, new));
        Ok(Read::Parts)
    }

    /// Returns the sampled segments in which the replica differs, and forgets their fingerprints.
    fn scrub(
        &mut self,
        item: &Item<'_>,
        file: &OpenFile,
        samples: &[Sample],
    ) -> Result<Vec<Range<u64>>, Error> {
        let (seed, mut differing, mut suspicious, mut data) =
            (self.index.seed, Vec::new(), Vec::new(), Vec::new());
        let Some(known) = self.index.get(&item.path).filter(|_| !samples.is_empty()) else {
            return Ok(differing);
        };
        fadvise(&file.file, 0, None, Advice::Random)?;
        for sample in samples {
            let segment = sample.offset..sample.offset.saturating_add(sample.length);
            if segment.end > known.origin.proven_bytes().min(file.size) {
                break;
            }
            data.resize(sample.length as usize, 0);
            file.read_at(&mut data, sample.offset)?;
            self.output.leader.advance(0)?;
            if fingerprint(seed, &data) == sample.content {
                continue;
            }
            if known.blocks.matches(sample.offset, &data) {
                tracing::warn!(
                    "the copy of {} is damaged at byte {}, and is being repaired",
                    file.path.display(),
                    sample.offset
                );
            } else {
                suspicious.push(segment.clone());
            }
            known.blocks.forget(&segment);
            differing.push(segment);
        }
        fadvise(&file.file, 0, None, Advice::Normal)?;
        if let Some(mark) = known.origin.mark {
            scrub::confirm(self.root.tracker(), file, item.listed.entry.key, mark, &suspicious);
        }
        Ok(differing)
    }
}

fn samples_of(sorted: &[Sample], path: u64) -> &[Sample] {
    &sorted[sorted.partition_point(|sample| sample.path < path)
        ..sorted.partition_point(|sample| sample.path <= path)]
}

pub(super) fn total_bytes(ranges: &[Range<u64>]) -> u64 {
    ranges.iter().map(|range| range.end - range.start).sum()
}
