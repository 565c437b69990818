//! Finds the parts of each file that a pass must read.

use std::collections::VecDeque;
use std::ops::Range;

use fs_tree::{Item, Proof};

use super::diff::Diff;
use crate::Error;
use crate::index::hash_entry;
use crate::origin::{Origin, file_id, stamp};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Read {
    Nothing,
    /// The next of [`Plan::parts`].
    Parts,
    /// The whole file.
    Whole {
        is_tracked: bool,
        is_settled: bool,
    },
}

impl Read {
    /// Neither a mark nor a version will prove the content.
    pub(super) const UNPROVEN: Self = Self::Whole { is_tracked: false, is_settled: false };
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
        let mut settled = Vec::new();
        if self.is_live {
            settled = self.root.settle_selected(self.listing, |item| {
                self.output.leader.advance(0)?;
                Ok::<_, Error>(self.proof(item).needs_settling(&item.listed.entry.version))
            })?;
        }
        let mut settled = settled.into_iter();
        let mut plan = Plan::default();
        for item in self.listing.items().filter(Item::is_file) {
            let is_settled = settled.next() == Some(true);
            let proof = self.proof(&item);
            if !is_settled && !proof.is_current {
                self.unproven.insert(item.listed);
            }
            let read = self.plan_file(&item, proof, is_settled, &mut plan)?;
            plan.reads.push(read);
        }
        Ok(plan)
    }

    fn proof(&mut self, item: &Item<'_>) -> Proof {
        let origin = self.index.get(&item.path).map(|known| known.origin).unwrap_or_default();
        Proof { is_current: origin.stamp == stamp(self.tree, &item.listed.entry), mark: origin.mark }
    }

    fn plan_file(
        &mut self,
        item: &Item<'_>,
        proof: Proof,
        is_settled: bool,
        plan: &mut Plan,
    ) -> Result<Read, Error> {
        let listed = &item.listed.entry;
        let size = listed.version.size;
        let seed = self.index.seed;
        let known = self.index.get(&item.path);
        let (old, old_hash) = known.map(|known| (known.origin, known.hash)).unwrap_or_default();
        let is_checked = self.check.includes(seed, &item.path);
        let mut changes = proof.decide(None);
        let mut has_metadata = old_hash != 0;
        if proof.needs_query(size, self.is_live && !self.trusts_versions) || proof.is_current && is_checked {
            let Some(file) = self.open(item)? else { return Ok(Read::UNPROVEN) };
            changes = self.root.changes(&file, listed, proof, self.is_live);
            if is_checked && let Some(ranges) = changes.ranges.as_mut() {
                ranges.append(&mut self.compare(item, &file, proof)?);
            }
            has_metadata = old_hash == hash_entry(seed, &item.file_entry(&file)?)?;
            self.output.leader.advance(0)?;
        }
        let is_settled = is_settled || proof.is_current;
        let Some(ranges) = changes.ranges else {
            let unknown =
                self.index.get(&item.path).map(|known| known.blocks.unknown_bytes(known.size.min(size)));
            plan.unknown_bytes += unknown.unwrap_or(0).min(item.data_bytes());
            plan.doubtful_bytes += old.mark.map_or(0, |_| item.data_bytes());
            plan.read_bytes += item.data_bytes();
            return Ok(Read::Whole { is_tracked: changes.mark.is_some(), is_settled });
        };
        let stamp = if is_settled { stamp(self.tree, listed) } else { 0 };
        let new = Origin { file: file_id(listed.key), stamp, mark: changes.mark, copied: size };
        let copied = old.copied.min(size);
        let ranges = fs_tree::align(&ranges, 1, copied);
        // The old mark of an unchanged file is as good as the new one, which would have to be sent.
        if ranges.is_empty() && has_metadata && old == (Origin { mark: old.mark.or(new.mark), ..new }) {
            return Ok(Read::Nothing);
        }
        plan.read_bytes += total_bytes(&ranges) + size - copied;
        plan.parts.push_back((ranges, new));
        Ok(Read::Parts)
    }
}

pub(super) fn total_bytes(ranges: &[Range<u64>]) -> u64 {
    ranges.iter().map(|range| range.end - range.start).sum()
}
