//! Finds the groups that a restore would leave with data from different times.

use k8s_openapi::api::apps::v1::StatefulSet;
use plan_core::World;
use plan_core::objects::{label, name, uid};
use plan_core::snapshots::types::VolumeSnapshot;
use plan_core::stateful_sets::ordinal_of_claim;
use plan_core::storage::matching::is_bound;
use plan_core::workload::WorkloadRef;

use super::{Hazard, PARTIAL_GROUP};
use crate::backup::selection::is_excluded;
use crate::failover::replication_warning;
use crate::group::{self, Group, SNAPSHOT_LABEL};
use crate::restore::check::Selected;
use crate::restore::{EMPTY_COPY, Restore, is_ephemeral_claim};

/// Returns a hazard for each group in which a restored PVC would not match one that keeps its data.
pub(super) fn partial(world: &World, restore: &Restore, source: &Selected<'_>) -> Vec<Hazard> {
    let ns = restore.source_namespace();
    let has_data = |claim: &&String| {
        let found = world.claims.get(ns, claim);
        found.is_some_and(|claim| is_bound(claim) && !is_excluded(world, claim) && !is_ephemeral_claim(claim))
    };
    let hazard = |group: &Group| {
        let (restored, kept): (Vec<_>, Vec<_>) =
            group.claims.iter().partition(|claim| source.claims.contains(claim.as_str()));
        let mut pairs =
            kept.into_iter().filter(has_data).flat_map(|kept| restored.iter().map(move |one| (one, kept)));
        let (restored, kept) =
            pairs.find(|(restored, kept)| would_disagree(world, restore, restored, kept))?;
        let whole = group.subjects().first().map(|workload| workload.argument());
        let advice =
            whole.map(|whole| format!(": restore {whole} from a copy that has both")).unwrap_or_default();
        let message =
            format!("pvc/{restored} will not be consistent with pvc/{kept}, which keeps its data{advice}");
        Some(super::new(PARTIAL_GROUP, message, "restores only a part of the group"))
    };
    group::of_writers(world, ns).iter().filter_map(hazard).collect()
}

/// A PVC that the copy of a whole group lacks has joined later, and so depends on nothing in that copy.
fn would_disagree(world: &World, restore: &Restore, restored: &str, kept: &str) -> bool {
    let ns = restore.source_namespace();
    let spec = &restore.spec;
    let are_of_other_replicas = |set: &&StatefulSet| {
        ordinal_of_claim(set, restored)
            .zip(ordinal_of_claim(set, kept))
            .is_some_and(|(one, other)| one != other)
    };
    if let Some(set) = world.stateful_sets.in_namespace(ns).map(|set| &**set).find(are_of_other_replicas) {
        return replication_warning(set).is_some();
    }
    if !spec.only.is_empty() && spec.only.iter().all(|entry| is_claim(entry)) {
        return true;
    }
    let copy = spec.copies.get(restored).filter(|copy| *copy != EMPTY_COPY);
    // The name of a snapshot on disk ends with the uid of its VolumeSnapshot.
    let is_source = |snapshot: &VolumeSnapshot| {
        spec.snapshots.iter().any(|one| one == name(&snapshot.metadata))
            || copy.is_some_and(|copy| copy.ends_with(uid(&snapshot.metadata)))
    };
    match world.snapshots.of_claim(ns, restored).find(|snapshot| is_source(snapshot)) {
        Some(snapshot) => label(&snapshot.metadata, SNAPSHOT_LABEL).is_none_or(|group| {
            world
                .snapshots
                .of_claim(ns, kept)
                .any(|other| label(&other.metadata, SNAPSHOT_LABEL) == Some(group))
        }),
        // No pod has run since a PVC that it needs was deleted.
        None => copy.is_some() && world.claims.get(ns, restored).is_some_and(|claim| is_bound(claim)),
    }
}

fn is_claim(entry: &str) -> bool {
    WorkloadRef::parse(entry).is_none() && !registry::names_custom_resource(entry)
}
