//! Detects a volume that has lost writes without a fork: its disk was reverted to an image, or its files were deleted.
//!
//! Before a standby sync commits, it leaves a [`SyncMark`] beside the volume, and then the same one beside the replica.
//! The replica therefore has the later mark only if the volume has gone back.

use std::collections::BTreeMap;

use jiff::Timestamp;
use plan_core::World;
use plan_core::storage::inventory::bound_claim;
use serde::{Deserialize, Serialize};

use super::{Copies, DiskStep, LocalCopy, Location, home, kept};
use crate::copies::{Point, Version, from_nanoseconds};

/// The number of kept copies from which emptying a volume counts as a write. A spool does that all the time.
const MAX_KEPT_WHEN_EMPTIED: usize = 3;

/// The record of a sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncMark {
    /// The generation of the source.
    pub generation: u64,
    /// The capture time in nanoseconds since 1970, raised above that of the previous mark.
    pub time: i64,
}

/// A volume's mark for each target node, and whether all files of that time have been deleted.
pub type SentMarks = BTreeMap<String, (SyncMark, bool)>;

/// The marks of a volume on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SyncMarks {
    /// The volume's marks.
    pub sent: SentMarks,
    /// The latest marks of the data in the trash that restores have replaced.
    pub replaced: SentMarks,
    /// The replica's mark.
    pub received: Option<SyncMark>,
    /// Whether the volume was emptied, is no spool whose files come and go, and has not been rebuilt.
    pub has_lost_data: bool,
}

impl LocalCopy {
    /// Returns the volume's mark for a target node.
    pub fn sent_mark(&self, target: &str) -> Option<SyncMark> {
        Some(self.history.marks.sent.get(target)?.0)
    }
}

/// Returns the mark of a sync from `live` to the replica on `target`.
pub fn next_mark(live: &LocalCopy, (target, replica): (&str, &LocalCopy), wanted: SyncMark) -> SyncMark {
    let previous = live.sent_mark(target).into_iter().chain(replica.history.marks.received);
    SyncMark { time: previous.map(|mark| mark.time.saturating_add(1)).fold(wanted.time, i64::max), ..wanted }
}

/// Returns the volume and the replica's version, if the replica is complete and has the volume's lineage.
fn same_lineage<'c>(
    world: &World,
    volume: &str,
    copies: &'c Copies,
    node: &str,
) -> Option<(&'c LocalCopy, Version)> {
    let live = copies.get(home(world, world.volumes.get("", volume)?)).filter(|live| live.has_volume)?;
    let replica = copies.get(node)?.replica_version()?;
    (live.history.volume == replica.lineage).then_some((live, replica))
}

/// If a volume has lost writes that the replica on `node` has, returns the time up to which it still has all.
pub fn reverted_to(world: &World, volume: &str, copies: &Copies, node: &str) -> Option<Timestamp> {
    let (live, _) = same_lineage(world, volume, copies, node)?;
    let sent = live.history.marks.sent.get(node).copied().unwrap_or_default();
    compare_marks(world, volume, sent, copies.get(node)?)
}

/// Like [`reverted_to`], for the data that a restore has replaced before a sync could detect its loss. The user has
/// given up only the writes that this data still had.
pub(super) fn replaced_reverted_to(
    world: &World,
    volume: &str,
    live: &LocalCopy,
    (node, replica): (&str, &LocalCopy),
) -> Option<Timestamp> {
    let lineage = &replica.history.replica;
    live.history.trash.iter().find(|entry| entry.is_replaced() && entry.version.lineage == *lineage)?;
    // The replica may already have the mark of a sync from the restored volume, which has not committed.
    let marks = [&live.history.marks.sent, &live.history.marks.replaced];
    let latest = marks.into_iter().filter_map(|marks| marks.get(node)).max_by_key(|(mark, _)| mark.time);
    compare_marks(world, volume, latest.copied().unwrap_or_default(), replica)
}

fn compare_marks(
    world: &World,
    volume: &str,
    (sent, is_emptied): (SyncMark, bool),
    replica: &LocalCopy,
) -> Option<Timestamp> {
    let current = Location::of(world.volumes.get("", volume)?).generation;
    // A volume that changes hands leaves its marks behind. A mark of an earlier generation would therefore make every
    // move look like a reverted disk.
    let received = replica.history.marks.received.filter(|mark| mark.generation >= current)?;
    let claim = bound_claim(world, volume).and_then(|(ns, claim)| world.claims.get(&ns, &claim));
    if is_emptied && claim.is_none_or(|claim| kept::of(claim).count() < MAX_KEPT_WHEN_EMPTIED) {
        return Some(Timestamp::UNIX_EPOCH);
    }
    (received.time > sent.time).then(|| from_nanoseconds(sent.time))
}

/// Returns the indices and the steps of a pod's volumes if one has lost writes. All then diverge from their
/// replicas on `node`, which are only usable together. The intact ones come first, so that a retry finds the cause.
pub fn forks(
    world: &World,
    volumes: &[(&str, &Copies)],
    node: &str,
    now: Timestamp,
) -> Vec<(usize, Vec<DiskStep>)> {
    let reverted: Vec<_> =
        volumes.iter().map(|(volume, copies)| reverted_to(world, volume, copies, node)).collect();
    let forks = volumes.iter().enumerate().filter_map(|(index, (volume, copies))| {
        reverted.iter().flatten().next()?;
        let (live, replica) = same_lineage(world, volume, copies, node)?;
        let before = from_nanoseconds(copies[node].replica_time()?.saturating_sub(1));
        let time = reverted[index].map_or(before, |time| time.min(before));
        let mut steps = Vec::from_iter(diverge(live, &replica, time));
        steps.push(DiskStep::ForkVolume(Version { time, ..replica }.fork(now)));
        Some((index, steps))
    });
    let mut forks: Vec<_> = forks.collect();
    forks.sort_by_key(|(index, _)| reverted[*index].is_some());
    forks
}

/// Returns the step after which the volume's position no longer includes the replica's. `time` is that up to which the
/// volume still has all writes.
fn diverge(live: &LocalCopy, replica: &Version, time: Timestamp) -> Option<DiskStep> {
    let replica = replica.position.as_ref()?;
    let before = Point { sequence: replica.point.sequence.saturating_sub(1), ..replica.point };
    let kept = (time > Timestamp::UNIX_EPOCH).then_some(before);
    live.history.volume_position.as_ref()?.includes(replica).then_some(DiskStep::Diverge(kept))
}
