//! Finds the periodic snapshots of `stead protect`, and decides which of them stead may delete.
//!
//! Their SnapshotSchedule expires them while it exists. It is deleted with the workload or the protection, and when a
//! disk has no room, so they also expire without it.
//!
//! **Invariant: stead never deletes a group's newest snapshot, the last one of a deleted or recreated PVC, a manual
//! one, one from before an update, or one that is in use.**

use jiff::{SignedDuration, Timestamp};
use plan_core::World;
use plan_core::objects::{is_terminating, label, name, namespace};
use plan_core::storage::source::is_populated;
use plan_core::storage::{self, Source};
use plan_core::workload::WorkloadRef;

use super::{LABEL, schedule_key, short_schedule_name};
use crate::backup::Phase;
use crate::backup::retention::ages;
use crate::group::expiry::{Dated, newest_first, span, unselected};
use crate::group::snapshot::is_being_restored;
use crate::group::{GroupSnapshot, SCHEDULE_LABEL};

/// The time for which a periodic snapshot is kept without a schedule. It equals [`super::SNAPSHOT_RETENTION`].
const RETENTION: SignedDuration = SignedDuration::from_hours(24);

/// The reason why a snapshot stays although its disk is short of space, with those that are most likely to be
/// dispensable first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(super) enum Kept {
    #[error("the last of a deleted or replaced volume")]
    Irreplaceable,
    #[error("manual")]
    Manual,
    #[error("from before an update")]
    BeforeUpdate,
    #[error("from a suspended or a user's schedule")]
    OtherSchedule,
    #[error("in use")]
    InUse,
    #[error("the newest")]
    Newest,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// A periodic snapshot whose schedule exists.
    Scheduled,
    /// A periodic snapshot whose schedule is gone.
    Unscheduled,
    Other(Kept),
}

/// Returns whether an undo may return to a snapshot: that of the updated workload, or of a related database.
fn precedes_update(snapshot: &GroupSnapshot) -> bool {
    snapshot.spec.before_update || crate::update::is_automatic(snapshot)
}

fn origin(world: &World, snapshot: &GroupSnapshot) -> Origin {
    let meta = &snapshot.metadata;
    if precedes_update(snapshot) {
        return Origin::Other(Kept::BeforeUpdate);
    }
    let Some(schedule_name) = label(meta, SCHEDULE_LABEL) else { return Origin::Other(Kept::Manual) };
    match world.snapshot_schedules.get(namespace(meta), schedule_name) {
        // Suspending a schedule is the way to keep its snapshots during an investigation.
        Some(schedule) if label(&schedule.metadata, LABEL).is_none() || schedule.spec.suspend => {
            Origin::Other(Kept::OtherSchedule)
        }
        Some(schedule) if schedule.workload() == snapshot.workload() => Origin::Scheduled,
        _ if label(meta, LABEL).is_some() || is_protect_schedule(world, snapshot, schedule_name) => {
            Origin::Unscheduled
        }
        _ => Origin::Other(Kept::OtherSchedule),
    }
}

/// Recognizes the snapshots of release 0.4, which lack [`LABEL`], by the name of their schedule.
fn is_protect_schedule(world: &World, snapshot: &GroupSnapshot, schedule_name: &str) -> bool {
    schedule_name == short_schedule_name(snapshot.workload())
        || schedule_name == schedule_key(world, namespace(&snapshot.metadata), snapshot.workload()).name
}

/// Returns whether a restore reads the snapshot, or a new PVC is waiting for its data.
fn is_in_use(world: &World, snapshot: &GroupSnapshot) -> bool {
    let claims = world.claims.in_namespace(namespace(&snapshot.metadata));
    let mut sources =
        claims.filter(|claim| !is_populated(claim)).filter_map(|claim| storage::data_source(claim));
    let is_member = |wanted: &str| snapshot.status.snapshots.iter().any(|member| member == wanted);
    is_being_restored(world, snapshot)
        || sources.any(|source| matches!(source, Source::Snapshot(member) if is_member(member)))
}

/// The complete snapshots of one workload, newest first, that can make its periodic ones redundant. Those from before
/// updates cannot, because they expire regardless of their data.
struct Series<'w> {
    snapshots: Vec<Dated<'w>>,
    origins: Vec<Origin>,
}

impl<'w> Series<'w> {
    fn new(world: &'w World, namespace: &str, workload: WorkloadRef<'_>) -> Self {
        let all = world.group_snapshots.of_workload(namespace, workload);
        let snapshots = newest_first(world, all.filter(|snapshot| !precedes_update(snapshot)));
        let origins = snapshots.iter().map(|(snapshot, _)| origin(world, snapshot)).collect();
        Self { snapshots, origins }
    }

    /// Returns why a snapshot stays regardless of its age and data. A schedule compares with its own newest one.
    fn pinned(&self, index: usize) -> Option<Kept> {
        match self.origins[index] {
            Origin::Other(reason) => Some(reason),
            _ if index == 0 => Some(Kept::Newest),
            Origin::Scheduled if !self.origins[..index].contains(&Origin::Scheduled) => Some(Kept::Newest),
            Origin::Scheduled | Origin::Unscheduled => None,
        }
    }
}

/// The snapshots of one workload, as they matter to a disk that is short of space.
#[derive(Default)]
pub(super) struct Classified<'w> {
    /// The snapshots that stead may delete, newest first.
    pub(super) droppable: Vec<Dated<'w>>,
    pub(super) kept: Vec<(&'w GroupSnapshot, Kept)>,
}

/// Classifies the complete snapshots of each workload. This reads every snapshot, so it is only for a shortage.
pub(super) fn classify(world: &World) -> Vec<Classified<'_>> {
    let classify = |(namespace, workload)| {
        let series = Series::new(world, namespace, workload);
        let mut classified = Classified::default();
        let mut is_pinned = Vec::new();
        for (index, (snapshot, _)) in series.snapshots.iter().enumerate() {
            let reason = series.pinned(index);
            is_pinned.push(reason.is_some());
            classified.kept.extend(reason.map(|reason| (*snapshot, reason)));
        }
        for ((snapshot, time), is_needed) in unselected(world, &series.snapshots, &is_pinned) {
            if is_needed {
                classified.kept.push((snapshot, Kept::Irreplaceable));
            } else if is_in_use(world, snapshot) {
                classified.kept.push((snapshot, Kept::InUse));
            } else {
                classified.droppable.push((snapshot, time));
            }
        }
        for snapshot in world.group_snapshots.of_workload(namespace, workload) {
            if precedes_update(snapshot) && snapshot.taken_at().is_some() {
                classified.kept.push((snapshot, Kept::BeforeUpdate));
            }
        }
        if crate::group::of_workload(world, namespace, workload).is_none() {
            let newest = classified.kept.iter_mut().filter(|(_, reason)| *reason == Kept::Newest);
            newest.for_each(|(_, reason)| *reason = Kept::Irreplaceable);
        }
        classified
    };
    world.group_snapshots.workloads().map(classify).collect()
}

/// Returns the periodic snapshots without a schedule that have failed or expired. `steady_for` is the time for which
/// the clock is known not to have stepped.
pub(super) fn expired(world: &World, now: Timestamp, steady_for: SignedDuration) -> Vec<&GroupSnapshot> {
    let is_unscheduled = |snapshot: &GroupSnapshot| origin(world, snapshot) == Origin::Unscheduled;
    let failed = world.group_snapshots.unsettled().filter(|snapshot| {
        snapshot.status.phase == Phase::Failed
            && !is_terminating(&snapshot.metadata)
            && is_unscheduled(snapshot)
    });
    let mut expired: Vec<_> = failed.collect();
    let is_old = |time: Timestamp| now.duration_since(time) > RETENTION;
    for (namespace, workload) in world.group_snapshots.workloads() {
        let mut all = world.group_snapshots.of_workload(namespace, workload);
        if !all.any(|snapshot| snapshot.taken_at().is_some_and(is_old) && is_unscheduled(snapshot)) {
            continue;
        }
        let series = Series::new(world, namespace, workload);
        let ages = ages(&Vec::from_iter(series.snapshots.iter().map(span)));
        let since_newest =
            series.snapshots.first().map(|(_, time)| now.duration_since(*time).min(steady_for));
        let is_kept = |(index, (_, time)): (usize, &Dated<'_>)| {
            let has_expired = is_old(*time) && ages[index] + since_newest.unwrap_or_default() > RETENTION;
            series.origins[index] != Origin::Unscheduled || series.pinned(index).is_some() || !has_expired
        };
        let is_kept: Vec<bool> = series.snapshots.iter().enumerate().map(is_kept).collect();
        for ((snapshot, _), is_needed) in unselected(world, &series.snapshots, &is_kept) {
            if !is_needed && !is_in_use(world, snapshot) {
                expired.push(snapshot);
            }
        }
    }
    expired.sort_by_key(|snapshot| name(&snapshot.metadata));
    expired
}
