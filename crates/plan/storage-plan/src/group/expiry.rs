//! Decides which GroupSnapshots may be deleted without a user's request.
//!
//! **Invariant: a snapshot with writes that no remaining snapshot has does not expire.** That is the last one of a PVC
//! that was deleted or recreated, or of data that was rolled back. Neither does one that is dated in the future.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use jiff::Timestamp;
use plan_core::cause::WaitCause;
use plan_core::objects::{delete, is_terminating, name, namespace};
use plan_core::snapshots::content_of;
use plan_core::{Plan, World};
use stead_api::backup::retention::{Retention, Span};

use super::schedule::snapshots;
use super::snapshot::{do_plan_expiry, versions};
use super::{GroupSnapshot, GroupSnapshotExt, SnapshotSchedule, reasons};
use crate::backup::Phase;
use crate::backup::stored::{self, StoredVolume, irreplaceable};
use crate::copies::Lineage;

/// A complete snapshot, and the latest instant that it captures.
pub(crate) type Dated<'w> = (&'w GroupSnapshot, Timestamp);

/// Returns the complete ones of these snapshots, by their times, the latest first.
fn by_time<'w>(snapshots: impl Iterator<Item = &'w GroupSnapshot>) -> Vec<Dated<'w>> {
    let mut complete: Vec<_> = snapshots.filter_map(|group| Some((group, group.taken_at()?))).collect();
    complete.sort_by_key(|(_, time)| Reverse(*time));
    complete
}

/// Returns the complete ones of these snapshots, newest first. This reads the versions of all.
pub(crate) fn newest_first<'w>(
    world: &World,
    snapshots: impl Iterator<Item = &'w GroupSnapshot>,
) -> Vec<Dated<'w>> {
    let series = by_time(snapshots);
    let volumes = volumes(world, &series);
    let ranked = stored::newest_first((0..series.len()).collect(), |index| &volumes[*index]);
    ranked.into_iter().map(|index| series[index]).collect()
}

/// Returns the period that a snapshot captures.
pub(crate) fn span((group, last): &Dated<'_>) -> Span {
    group.first_taken_at().unwrap_or(*last)..=*last
}

fn volumes(world: &World, series: &[Dated<'_>]) -> Vec<Vec<StoredVolume>> {
    let mut lineages = BTreeMap::new();
    series.iter().map(|(group, time)| copies(world, group, *time, &mut lineages)).collect()
}

/// Returns the snapshots of a series, newest first, that `is_kept` does not select, and whether each has irreplaceable
/// data.
pub(crate) fn unselected<'w>(
    world: &World,
    series: &[Dated<'w>],
    is_kept: &[bool],
) -> Vec<(Dated<'w>, bool)> {
    // This is the usual case, and reading the versions would take most of a plan's time.
    if is_kept.iter().all(|is_kept| *is_kept) {
        return Vec::new();
    }
    let volumes = volumes(world, series);
    let entries: Vec<_> = volumes.iter().map(Vec::as_slice).zip(is_kept.iter().copied()).collect();
    let needed = irreplaceable(&entries);
    (0..series.len())
        .filter(|index| !is_kept[*index])
        .map(|index| (series[index], !needed[index].is_empty()))
        .collect()
}

/// Returns the copies in a snapshot. One without a recorded version gets it from the `lineages` of later snapshots.
fn copies(
    world: &World,
    group: &GroupSnapshot,
    time: Timestamp,
    lineages: &mut BTreeMap<String, Lineage>,
) -> Vec<StoredVolume> {
    let mut versions = versions(group);
    let members =
        world.snapshots.owned_by(&group.metadata).filter(|member| !is_terminating(&member.metadata));
    let copies = members.filter_map(|member| {
        let claim = member.spec.source.persistent_volume_claim_name.as_deref()?;
        let claim = world.claims.get(namespace(&group.metadata), claim);
        let volume = content_of(world, member)?.spec.source.volume_handle.clone()?;
        let lineage = lineages.entry(volume.clone()).or_default();
        let version = versions.remove(name(&member.metadata)).unwrap_or_else(|| lineage.as_of(time));
        lineage.clone_from(&version.lineage);
        Some(StoredVolume {
            volume,
            version,
            is_ephemeral: claim.is_some_and(|claim| crate::restore::is_ephemeral_claim(claim)),
            ..StoredVolume::default()
        })
    });
    copies.collect()
}

/// Returns for each snapshot of a series, newest first, whether a policy keeps it.
fn kept(retention: &Retention, series: &[Dated<'_>]) -> Vec<bool> {
    let spans: Vec<Span> = series.iter().map(span).collect();
    let last: Vec<_> = spans.iter().map(|span| *span.end()).collect();
    let first: Vec<_> = spans.iter().map(|span| *span.start()).collect();
    // A snapshot that stayed current beyond the end of a day is also the last one of that day.
    let rules = [retention.keeps(&last), retention.keeps(&first), retention.keeps_within(&spans)];
    (0..series.len()).map(|index| rules.iter().any(|rule| rule[index])).collect()
}

/// Returns the complete snapshots that the retention policy does not keep, and whether each has irreplaceable data.
pub(super) fn expired<'w>(
    world: &'w World,
    schedule: &'w SnapshotSchedule,
    now: Timestamp,
) -> Vec<(&'w GroupSnapshot, bool)> {
    let retention = &schedule.spec.retention;
    let past = || snapshots(world, schedule).filter(|group| group.taken_at() <= Some(now));
    // This is the usual case, and it needs no versions. A wrong order can only delay an expiry.
    if kept(retention, &by_time(past())).into_iter().all(|is_kept| is_kept) {
        return Vec::new();
    }
    let series = newest_first(world, past());
    let unselected = unselected(world, &series, &kept(retention, &series));
    unselected.into_iter().map(|((group, _), is_needed)| (group, is_needed)).collect()
}

/// Deletes the expired snapshots, and all failed ones but the latest.
pub(super) fn expire(world: &World, schedule: &SnapshotSchedule, now: Timestamp, plan: &mut Plan) {
    for (group, is_needed) in expired(world, schedule, now) {
        if !is_needed {
            do_plan_expiry(world, group, plan);
        }
    }
    for failed in snapshots(world, schedule).filter(|group| group.status.phase == Phase::Failed) {
        if failed.is_superseded(world) {
            plan.actions.push(delete(failed));
        } else {
            let message = "the latest snapshot failed".to_owned();
            plan.wait(schedule, failed, reasons::FAILED, WaitCause::Reported { message });
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::backup::API_VERSION;
    use crate::group::SCHEDULE_LABEL;

    #[test]
    fn last_snapshot_of_a_recreated_pvc_does_not_expire() {
        check_expiry(["old", "old", "new", "new"], None, &["2", "0"]);
    }

    #[test]
    fn last_snapshot_of_data_that_was_rolled_back_does_not_expire() {
        check_expiry(["same"; 4], Some(0), &["1", "0"]);
        check_expiry(["same"; 4], Some(2), &["2", "1", "0"]);
    }

    /// The last snapshot may follow a rollback to an earlier one.
    fn check_expiry(volumes: [&str; 4], rolled_back_to: Option<u8>, expected: &[&str]) {
        const SNAPSHOTS: &str = "snapshot.storage.k8s.io/v1";
        let mut world = World::default();
        for (index, volume) in volumes.into_iter().enumerate() {
            let id = index.to_string();
            let mut group = json!({"metadata": {"name": id, "namespace": "shop", "uid": id, "labels": {SCHEDULE_LABEL: "db"}},
                "status": {"phase": "Completed", "snapshotTime": format!("2027-01-01T00:00:0{id}Z")}});
            if index == 3
                && let Some(from) = rolled_back_to
            {
                let fork =
                    json!({"from": format!("2027-01-01T00:00:0{from}Z"), "at": "2027-01-01T00:00:02.5Z"});
                let versions =
                    json!({"3-data": {"lineage": [fork], "time": group["status"]["snapshotTime"]}});
                group["metadata"]["annotations"] = json!({"stead.dev/versions": versions.to_string()});
            }
            world.apply((API_VERSION, "GroupSnapshot"), group).unwrap();
            let mut member = world.group_snapshots.get("shop", &id).unwrap().new_member("data", 1);
            member["metadata"]["uid"] = json!(format!("member-{id}"));
            let content = json!({"metadata": {"name": format!("snapcontent-member-{id}")},
                "spec": {"driver": "stead.dev/local", "deletionPolicy": "Delete", "source": {"volumeHandle": volume},
                    "volumeSnapshotRef": {"namespace": "shop", "name": member["metadata"]["name"]}}});
            world.apply((SNAPSHOTS, "VolumeSnapshot"), member).unwrap();
            world.apply((SNAPSHOTS, "VolumeSnapshotContent"), content).unwrap();
        }
        let schedule =
            json!({"metadata": {"name": "db", "namespace": "shop"}, "spec": {"retention": {"keepLast": 1}}});
        let mut plan = Plan::default();
        expire(&world, &serde_json::from_value(schedule).unwrap(), Timestamp::MAX, &mut plan);
        assert_eq!(
            plan.actions,
            Vec::from_iter(
                expected.iter().map(|id| delete(&**world.group_snapshots.get("shop", id).unwrap()))
            )
        );
    }
}
