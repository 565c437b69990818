//! Runs one pass, and decides how much it compares.

use fs_tree::entry::display_path;
use fs_tree::{Baseline, Listing, Root, Unproven};
use storage_plan::change_tracking::Damage;
use volumes::Volumes;

use super::Source;
use super::compare::Check;
use super::diff::Diff;
use super::output::Output;
use super::plan::Read;
use crate::protocol::Message;
use crate::tree::Measures;
use crate::{Error, tree};

/// A capture that may be postponed reads at most this much of files whose marks have become invalid.
const MAX_DOUBTFUL_BYTES: u64 = 16 << 20;
/// The target reads its whole replica only if that may avoid sending this fraction of it, and this many bytes.
const UNKNOWN_FRACTION: u64 = 16;
const MIN_UNKNOWN_BYTES: u64 = 1 << 20;

/// The result of a pass.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Summary {
    NothingRead,
    /// All files that were read have a mark or a settled version.
    Proven,
    Unproven,
    /// The pass did not run, because it needs to know the replica's content.
    NeedsFingerprints,
    /// The pass did not run, because it would read much during a freeze.
    Postponed,
}

/// Returns the time of the latest unexplained difference between a volume and any of its copies.
pub(super) fn latest_difference(volumes: &Volumes, name: &str) -> Option<i64> {
    volumes.findings().missed_write(name).map(|missed| missed.time.as_millisecond())
}

impl Source {
    pub(super) fn latest_difference(&self) -> Option<i64> {
        latest_difference(&self.volumes, &self.name)
    }

    /// Returns whether a difference has been found since everything was last compared. It is rarely the only one.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.latest_difference().is_some_and(|time| Some(time) != self.compared_after)
    }

    pub(super) fn pass(
        &mut self,
        root: &Root,
        output: &mut Output<'_>,
        request: &Message,
    ) -> Result<Summary, Error> {
        let is_live = *request == Message::Sync;
        let has_fingerprints = std::mem::take(&mut self.has_fingerprints);
        let baseline = self.baseline.take();
        self.must_compare |= is_live && self.is_in_doubt();
        if self.must_compare && *request == Message::TryCapture {
            return Ok(Summary::Postponed);
        }
        if self.must_compare && !has_fingerprints {
            return Ok(Summary::NeedsFingerprints);
        }
        let listing = root.scan(is_live)?;
        let trusts_versions = is_live
            && self.has_queried_all
            && !self.must_compare
            && self.confirm_versions(root, &listing, output.leader)?;
        if trusts_versions && baseline.as_ref().is_some_and(|baseline| self.is_idle(baseline, &listing)) {
            self.baseline = baseline;
            return output.leader.start_progress(0).map(|()| Summary::NothingRead);
        }
        let is_capture = matches!(request, Message::Capture | Message::TryCapture);
        let difference = baseline.and_then(|baseline| is_capture.then(|| baseline.difference(&listing)));
        match &difference {
            Some(difference) => {
                let added_bytes = tree::measure(&difference.changed)?.apparent_bytes;
                self.measures.apparent_bytes = self.measures.apparent_bytes.max(added_bytes);
            }
            None => self.set_measures(tree::measure(&listing)?),
        }
        let samples = std::mem::take(&mut self.samples);
        // The renames of a pass have the number before its own.
        self.passes += 2;
        let mut diff = Diff {
            root,
            listing: difference.as_ref().map_or(&listing, |difference| &difference.changed),
            measures: self.measures,
            index: &mut self.index,
            output,
            check: if self.must_compare { Check::Everything } else { Check::Samples(&samples) },
            pass: self.passes,
            tree: self.location.id,
            is_live,
            trusts_versions,
            unproven: Unproven::default(),
            damage: None,
        };
        let removed = difference.as_ref().map(|difference| &difference.removed[..]);
        let summary = diff.run(removed, !has_fingerprints, *request == Message::TryCapture)?;
        let Diff { unproven, damage, .. } = diff;
        if let Some((path, offset)) = damage {
            self.report_damage(&path, offset);
        }
        if std::mem::take(&mut self.must_compare) {
            self.compared_after = self.latest_difference();
        }
        match summary {
            Summary::NeedsFingerprints | Summary::Postponed => {}
            _ if is_live => {
                self.has_queried_all = true;
                self.baseline = Some(Baseline { listing, unproven });
            }
            _ => self.unmeasured = difference.map(|_| listing),
        }
        Ok(summary)
    }

    /// Returns whether a pass over `listing` would find nothing to send, settle or compare.
    fn is_idle(&self, baseline: &Baseline, listing: &Listing) -> bool {
        self.samples.is_empty() && baseline.is_current(listing)
    }

    /// Measures the listing of a capture, which the freeze had no time for.
    pub(super) fn measure_capture(&mut self) -> Result<Option<Measures>, Error> {
        let listing: Option<Listing> = self.unmeasured.take();
        let measures = listing.as_ref().map(tree::measure).transpose()?;
        self.set_measures(measures.unwrap_or(self.measures));
        Ok(measures)
    }

    fn set_measures(&mut self, measures: Measures) {
        self.measures = measures;
        self.volumes.set_synced_size(&self.name, measures.usage.bytes);
    }

    pub(super) fn report_damage(&self, path: &[u8], offset: u64) {
        let damage = Damage { copy: String::new(), file: display_path(path), offset, is_repaired: true };
        self.volumes.findings().record_damage(&self.name, &damage);
    }
}

impl Diff<'_, '_> {
    /// `removed` is set if the listing has only the changed entries.
    fn run(
        &mut self,
        removed: Option<&[Vec<u8>]>,
        may_request: bool,
        may_postpone: bool,
    ) -> Result<Summary, Error> {
        if matches!(self.check, Check::Everything) {
            self.output.leader.start_progress(self.measures.usage.bytes)?;
        }
        let shrinkage = self.match_paths(removed)?;
        let plan = self.plan()?;
        let tolerated_bytes = (self.measures.usage.bytes / UNKNOWN_FRACTION).max(MIN_UNKNOWN_BYTES);
        let needs_fingerprints = may_request && plan.unknown_bytes > tolerated_bytes;
        if may_postpone && (needs_fingerprints || plan.doubtful_bytes > MAX_DOUBTFUL_BYTES) {
            return Ok(Summary::Postponed);
        }
        if needs_fingerprints {
            return Ok(Summary::NeedsFingerprints);
        }
        let summary = if plan.reads.contains(&Read::UNPROVEN) {
            Summary::Unproven
        } else if plan.read_bytes > 0 || plan.reads.iter().any(|read| matches!(read, Read::Whole { .. })) {
            Summary::Proven
        } else {
            Summary::NothingRead
        };
        self.write(&shrinkage, plan).map(|()| summary)
    }
}
