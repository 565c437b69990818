//! Decides whether a schedule's latest snapshot can stand for a new one, and runs the comparison with its volumes.
//!
//! No freeze is needed: if each volume is unchanged from the snapshot until its own comparison, then all were unchanged
//! at the instant before the first comparison began. **Invariant: any doubt leads to a new snapshot.**

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::objects::{is_terminating, name, namespace};
use plan_core::snapshots::hooks::SnapshotHooks;
use plan_core::snapshots::{ready_content, work};
use plan_core::storage::matching::volume_of;
use plan_core::{Plan, World};

use super::schedule::{cron, snapshots};
use super::snapshot::{sources, versions};
use super::{Comparison, GroupSnapshot, SnapshotSchedule};
use crate::clock::is_future;
use crate::operation::{Failure, HasStatus, Next, Operation, Reason};
use crate::update::record;

/// A comparison that takes longer gives way to a snapshot, which reports what is wrong.
const TIMEOUT: Duration = Duration::from_mins(30);

/// A snapshot that makes a new one unnecessary if all of its volumes are unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The name of the GroupSnapshot.
    pub name: String,
    /// Its copy of each volume of the group.
    pub members: Vec<Member>,
}

/// A volume and its snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node of the volume.
    pub node: String,
    /// The name of the PV.
    pub volume: String,
    /// The name of the snapshot on disk.
    pub handle: String,
}

/// Returns the schedule's latest snapshot, unless the objects alone show that a new one is needed.
pub(super) fn candidate(world: &World, schedule: &SnapshotSchedule, now: Timestamp) -> Option<Candidate> {
    // Only a new snapshot supersedes one that has failed.
    let latest = snapshots(world, schedule)
        .filter(|group| {
            !group.metadata.creation_timestamp.as_ref().is_some_and(|time| is_future(time.0, now))
        })
        .max_by_key(|group| (&group.metadata.creation_timestamp, &group.metadata.name))?;
    // The period that a snapshot captures ages the earlier ones, so it must not include a step of the clock.
    let taken_at = latest.taken_at()?;
    if taken_at > now || is_future(now, cron(schedule)?.next(taken_at)?) {
        return None;
    }
    // Without versions, expiry infers them from the time.
    if versions(latest).is_empty() || has_hooks(world, schedule) {
        return None;
    }
    // Otherwise a restore to a later time would bring back the earlier template or configuration.
    if !record::is_current(world, latest) {
        return None;
    }
    let claims = sources(world, namespace(&schedule.metadata), schedule.workload()).ok()?;
    if claims.len() != latest.status.snapshots.len() {
        return None;
    }
    let members = claims.into_iter().map(|(node, claim)| member(world, latest, node, &claim));
    Some(Candidate { name: name(&latest.metadata).to_owned(), members: members.collect::<Option<_>>()? })
}

/// A hook may write data that the application has only in memory.
fn has_hooks(world: &World, schedule: &SnapshotSchedule) -> bool {
    let namespace = namespace(&schedule.metadata);
    let group = super::of_workload(world, namespace, schedule.workload()).unwrap_or_default();
    let mut pods = group.pods.iter().filter_map(|pod| world.pods.get(namespace, pod));
    pods.any(|pod| !SnapshotHooks::parse(pod).is_ok_and(|hooks| hooks.is_empty()))
}

/// Returns the usable copy of a PVC's current volume.
fn member(world: &World, group: &GroupSnapshot, node: String, claim: &str) -> Option<Member> {
    let namespace = namespace(&group.metadata);
    let volume = name(&volume_of(world, world.claims.get(namespace, claim)?)?.metadata);
    let mut members =
        group.status.snapshots.iter().filter_map(|member| world.snapshots.get(namespace, member));
    let snapshot =
        members.find(|member| member.spec.source.persistent_volume_claim_name.as_deref() == Some(claim))?;
    let content = ready_content(world, snapshot)?;
    let is_usable = content.spec.source.volume_handle.as_deref() == Some(volume)
        && !is_terminating(&snapshot.metadata)
        && !is_terminating(&content.metadata);
    is_usable.then(|| Member { node, volume: volume.to_owned(), handle: work::handle(content) })
}

/// Returns the writes after all volumes were found unchanged, by comparisons that began after `time`.
pub fn confirm(world: &World, schedule: &SnapshotSchedule, compared: &Candidate, time: Timestamp) -> Plan {
    // The group may have gained a volume in the meantime, or a restore may have begun.
    if candidate(world, schedule, time).as_ref() != Some(compared) {
        return require_snapshot(schedule);
    }
    let group = world.group_snapshots.get(namespace(&schedule.metadata), &compared.name);
    let Some(group) = group else { return require_snapshot(schedule) };
    let mut plan = group.update(|status| {
        status.unchanged_since = group.first_taken_at().map(Time);
        status.snapshot_time = Some(Time(time));
    });
    plan.actions.extend(schedule.update(|status| status.comparison = None).actions);
    plan
}

fn require_snapshot(schedule: &SnapshotSchedule) -> Plan {
    schedule.update(|status| status.comparison = Some(Comparison::Changed))
}

impl Operation for SnapshotSchedule {
    type Step = Candidate;

    fn has_work(&self) -> bool {
        self.status.comparison == Some(Comparison::Running)
    }

    fn next_step(&self, world: &World, now: Timestamp) -> Next<Candidate> {
        let fail = || Next::Fail(Reason::Rejected, "the group differs from its latest snapshot".to_owned());
        candidate(world, self, now).map_or_else(fail, Next::Run)
    }

    fn after_failure(&self, _world: &World, _failure: &Failure, _now: Timestamp) -> Plan {
        require_snapshot(self)
    }

    fn time_left(&self, _step: &Candidate, _now: Timestamp) -> Option<(Duration, String)> {
        Some((TIMEOUT, "the comparison timed out".to_owned()))
    }
}
