//! Compares data that is supposedly unchanged with the replica: the scrub's samples, or everything.

use std::ops::Range;

use blocks::hash::fingerprint;
use fs_tree::{CacheGuard, Item, OpenFile, Proof, at_idle_priority, scrub, split, threads};
use parking_lot::Mutex;
use rustix::fs::{Advice, fadvise};

use super::diff::Diff;
use super::output::MAX_LIVE_THREADS;
use crate::Error;
use crate::index::records::Sample;

/// The data that a pass compares.
#[derive(Clone, Copy)]
pub(super) enum Check<'a> {
    /// These segments, which are sorted.
    Samples(&'a [Sample]),
    /// All blocks, whose fingerprints have just been read from the replica's disk.
    Everything,
}

/// The ranges of a file in which the replica differs.
#[derive(Default)]
struct Differences {
    all: Vec<Range<u64>>,
    /// Those in which the replica has passed its checksums.
    intact: Vec<Range<u64>>,
}

impl<'a> Check<'a> {
    fn samples_of(self, seed: u64, path: &[u8]) -> &'a [Sample] {
        let Self::Samples(sorted) = self else { return &[] };
        let path = fingerprint(seed, path);
        let start = sorted.partition_point(|sample| sample.path < path);
        &sorted[start..sorted.partition_point(|sample| sample.path <= path)]
    }

    pub(super) fn includes(self, seed: u64, path: &[u8]) -> bool {
        matches!(self, Self::Everything) || !self.samples_of(seed, path).is_empty()
    }
}

impl Diff<'_, '_> {
    /// Returns the checked ranges in which the replica differs, and forgets their fingerprints. It reports damage to
    /// the replica, and differences that no write explains.
    pub(super) fn compare(
        &mut self,
        item: &Item<'_>,
        file: &OpenFile,
        proof: Proof,
    ) -> Result<Vec<Range<u64>>, Error> {
        let differences = match self.check {
            Check::Samples(_) => self.compare_samples(item, file)?,
            Check::Everything => self.compare_blocks(item, file)?,
        };
        if let Some(known) = self.index.get(&item.path) {
            differences.all.iter().for_each(|range| known.blocks.forget(range));
        }
        scrub::confirm(self.root.tracker(), file, &item.listed.entry, proof, &differences.intact);
        Ok(differences.all)
    }

    fn compare_samples(&mut self, item: &Item<'_>, file: &OpenFile) -> Result<Differences, Error> {
        let seed = self.index.seed;
        let mut differences = Differences::default();
        let Some(known) = self.index.get(&item.path) else { return Ok(differences) };
        let mut data = Vec::new();
        let mut cache = CacheGuard::new(file);
        fadvise(&file.file, 0, None, Advice::Random)?;
        for sample in self.check.samples_of(seed, &item.path) {
            let segment = sample.offset..sample.offset.saturating_add(sample.length);
            if segment.end > known.origin.proven_bytes().min(file.size) {
                break;
            }
            data.resize(sample.length as usize, 0);
            cache.cover(segment.clone());
            at_idle_priority(|| file.read_at(&mut data, sample.offset))?;
            self.output.leader.advance(0)?;
            if fingerprint(seed, &data) == sample.content {
                continue;
            }
            // A replica without checksums is also damaged if this session has sent it the right content.
            if sample.content == Sample::DAMAGED || known.blocks.matches(sample.offset, &data) {
                self.damage.get_or_insert_with(|| (item.path.clone(), sample.offset));
            } else {
                differences.intact.push(segment.clone());
            }
            differences.all.push(segment);
        }
        fadvise(&file.file, 0, None, Advice::Normal)?;
        Ok(differences)
    }

    fn compare_blocks(&mut self, item: &Item<'_>, file: &OpenFile) -> Result<Differences, Error> {
        let Some(known) = self.index.get(&item.path) else { return Ok(Differences::default()) };
        let proven = 0..known.origin.proven_bytes().min(file.size);
        let block_bytes = known.blocks.block_bytes() as u64;
        let differences = Mutex::new(Differences::default());
        let threads = threads(MAX_LIVE_THREADS);
        let ranges = std::slice::from_ref(&proven);
        known.blocks.clone().update_ranges(file, Some(ranges), known.size, threads, |segment| {
            for (offset, run) in segment.changed {
                let run = offset..offset + run.len() as u64;
                // The last block also differs if the size has changed.
                let is_comparable = |block: &Range<u64>| {
                    block.end <= proven.end
                        && (block.end.is_multiple_of(block_bytes) || file.size == known.size)
                };
                let intact = split(run.clone(), block_bytes)
                    .filter(|block| is_comparable(block) && !known.blocks.is_damaged(block.start));
                let mut differences = differences.lock();
                differences.intact.extend(intact);
                differences.all.push(run);
            }
            self.output.leader.advance(segment.read_bytes)
        })?;
        Ok(std::mem::take(&mut *differences.lock()))
    }
}
