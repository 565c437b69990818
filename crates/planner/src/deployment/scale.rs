//! Another number of pods in the middle of a rollout, or while it is paused: every ReplicaSet keeps its share
//! (`scale` in `sync.go`).

use super::revisions::{DESIRED_REPLICAS, MAX_REPLICAS};
use super::rollout::{ReplicaSetId, ReplicaSetState, Rollout};

/// Whether the number of pods was changed since the ReplicaSets were last sized (`isScalingEvent`).
pub(super) fn is_scaling_event(rollout: &Rollout<'_>) -> bool {
    let sized_for = |member: &ReplicaSetState<'_>| int_annotation(member, DESIRED_REPLICAS);
    rollout
        .replica_sets()
        .filter(|member| member.replicas() > 0)
        .filter_map(sized_for)
        .any(|desired| desired != rollout.replicas())
}

/// Sizes the ReplicaSets anew.
pub(super) fn scale(rollout: &mut Rollout<'_>) {
    let active = active(rollout);
    if let Some(only) = active_or_latest(rollout, &active) {
        rollout.scale_to(only, rollout.replicas());
    } else if is_saturated(rollout) {
        for id in active.into_iter().filter(|id| *id != ReplicaSetId::New) {
            rollout.scale_to(id, 0);
        }
    } else if rollout.is_recreate() {
        // Upstream leaves these as they are, and the rollout with them; they only learn the new number.
        for id in active {
            rollout.scale_to(id, size(rollout, id));
        }
    } else {
        scale_in_proportion(rollout, active);
    }
}

fn replica_set<'r, 'w>(rollout: &'r Rollout<'w>, id: ReplicaSetId) -> Option<&'r ReplicaSetState<'w>> {
    match id {
        ReplicaSetId::New => rollout.new.as_ref(),
        ReplicaSetId::Old(index) => rollout.old.get(index),
    }
}

fn size(rollout: &Rollout<'_>, id: ReplicaSetId) -> i32 {
    replica_set(rollout, id).map_or(0, ReplicaSetState::replicas)
}

fn int_annotation(member: &ReplicaSetState<'_>, annotation: &str) -> Option<i32> {
    member.annotation(annotation)?.parse().ok()
}

/// The ReplicaSets that have pods, the oldest first.
fn active(rollout: &Rollout<'_>) -> Vec<ReplicaSetId> {
    let all = (0..rollout.old.len()).map(ReplicaSetId::Old).chain([ReplicaSetId::New]);
    all.filter(|id| size(rollout, *id) > 0).collect()
}

/// The one that has pods, or where none has, the new one or else the newest; `None` where several have
/// (`FindActiveOrLatest`).
fn active_or_latest(rollout: &Rollout<'_>, active: &[ReplicaSetId]) -> Option<ReplicaSetId> {
    match active {
        [] if rollout.new.is_some() => Some(ReplicaSetId::New),
        [] => rollout.old.len().checked_sub(1).map(ReplicaSetId::Old),
        [only] => Some(*only),
        _ => None,
    }
}

/// Whether the new ReplicaSet has all pods that are wanted, available (`IsSaturated`).
fn is_saturated(rollout: &Rollout<'_>) -> bool {
    rollout.new.as_ref().is_some_and(|new| {
        let desired = rollout.replicas();
        let available = new.status_count(|status| status.available_replicas);
        int_annotation(new, DESIRED_REPLICAS) == Some(desired)
            && new.replicas() == desired
            && available == desired
    })
}

/// Gives each active ReplicaSet its share of what is added or taken, the largest first; what rounding leaves goes
/// to the largest.
fn scale_in_proportion(rollout: &mut Rollout<'_>, mut active: Vec<ReplicaSetId>) {
    let allowed = if rollout.replicas() > 0 { rollout.max_replicas() } else { 0 };
    let total = active.iter().map(|id| size(rollout, *id)).fold(0, i32::saturating_add);
    let delta = allowed - total;
    // Of two of a size, the newer one grows, and the older one shrinks.
    let newer_first = delta > 0;
    active.sort_by_key(|id| {
        let age = match id {
            ReplicaSetId::New => i64::MAX,
            ReplicaSetId::Old(index) => i64::try_from(*index).unwrap_or(i64::MAX),
        };
        (-size(rollout, *id), if newer_first { -age } else { age })
    });
    let mut sizes = Vec::new();
    let mut remaining = delta;
    for id in &active {
        let part = proportion(rollout, *id, remaining);
        remaining = remaining.saturating_sub(part);
        sizes.push(size(rollout, *id).saturating_add(part));
    }
    if let Some(largest) = sizes.first_mut() {
        *largest = i32::saturating_add(*largest, remaining);
    }
    for (id, size) in active.into_iter().zip(sizes) {
        rollout.scale_to(id, size.max(0));
    }
}

/// The ReplicaSet's share of a change, of which `remaining` is left to give (`GetReplicaSetProportion`).
fn proportion(rollout: &Rollout<'_>, id: ReplicaSetId, remaining: i32) -> i32 {
    let Some(member) = replica_set(rollout, id).filter(|_| remaining != 0) else { return 0 };
    let current = member.replicas();
    if rollout.replicas() == 0 {
        return (-current).max(remaining);
    }
    let status = rollout.deployment.status.as_ref();
    let before = int_annotation(member, MAX_REPLICAS).filter(|max_replicas| *max_replicas > 0);
    let before = before.or_else(|| status.and_then(|status| status.replicas)).unwrap_or(0).max(1);
    // Rounded to the nearest, halves away from zero.
    let (replicas, max_replicas, before) =
        (i128::from(current), i128::from(rollout.max_replicas()), i128::from(before));
    let after = (2 * replicas * max_replicas + before) / (2 * before);
    let part = i32::try_from(after).unwrap_or(i32::MAX) - current;
    if remaining > 0 { part.min(remaining) } else { part.max(remaining) }
}
