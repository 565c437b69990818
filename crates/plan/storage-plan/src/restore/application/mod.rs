//! The parts of an application beside the restored PVCs: what else is stopped, what is left alone, and what is named.
//!
//! **Invariant: only the declared consistency group is reverted, and what the user has included.** Related workloads
//! are a guess ([`plan_core::related`]), so they are only named.

mod foreign;
pub mod rehearsal;
mod stopping;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use apimachinery::annotations::STANDALONE;
use plan_core::World;
use plan_core::pod_owners::PodOwner;
use plan_core::related::{self, Evidence};
use plan_core::workload::{Workload, WorkloadRef};

use super::Restore;
use super::check::Selected;
use super::hazards::{self, Hazard};
use crate::group::{self, Group};
pub use foreign::{Foreign, foreign, is_lost, unwritten_claims};
pub use stopping::stopped;

/// The number of related workloads that are named, which bounds the size of the status.
const MAX_NAMED: usize = 20;

/// Returns the existing workloads that `spec.only` names.
fn named_workloads<'w>(world: &'w World, restore: &Restore) -> Vec<Workload<'w>> {
    let references = restore.spec.only.iter().filter_map(|entry| WorkloadRef::parse(entry));
    references.filter_map(|one| Workload::find(world, restore.source_namespace(), one)).collect()
}

/// Returns the groups of the snapshots in `spec.include`.
fn included_groups(world: &World, restore: &Restore) -> Vec<Group> {
    let ns = restore.source_namespace();
    let snapshots =
        restore.spec.include.iter().filter_map(|snapshot| world.group_snapshots.get(ns, snapshot));
    snapshots.filter_map(|snapshot| group::of_workload(world, ns, snapshot.workload())).collect()
}

/// Returns a warning for each related workload that may no longer match the restored data, and for each that changes
/// only because it shares a PVC. That is a hazard if it also has data of its own.
pub fn name_related(
    world: &World,
    restore: &Restore,
    source: &Selected<'_>,
    stopped: &[String],
    hazards: &mut Vec<Hazard>,
) -> Vec<String> {
    if restore.is_copy() {
        return Vec::new();
    }
    let ns = restore.source_namespace();
    let named = named_workloads(world, restore);
    let mut seen: BTreeSet<WorkloadRef<'_>> = named.iter().map(|workload| workload.reference()).collect();
    let mut warnings = Vec::new();
    for workload in named.into_iter().filter(|workload| !related::is_archive(world, *workload)) {
        if let Some(resource) = related::used_resource(world, workload) {
            let mut claims =
                group::of_resource(world, ns, resource).into_iter().flat_map(|group| group.claims);
            if claims.any(|claim| !source.claims.contains(claim.as_str())) {
                let user = workload.reference();
                warnings
                    .push(format!("{user} uses {resource}, which keeps its data and may no longer match"));
            }
        }
        for other in related::of(world, workload) {
            let reference = other.workload.reference();
            if !seen.insert(reference) || related::is_archive(world, other.workload) {
                continue;
            }
            let evidence = other.describe(workload.reference());
            let is_stopped = stopped.contains(&reference.to_string());
            let has_data = other.workload.claims(world).next().is_some();
            warnings.extend(match &other.evidence {
                Evidence::Claim(claim)
                    if is_stopped && source.claims.contains(claim.as_str()) && !has_label(other.workload) =>
                {
                    let message = format!(
                        "{reference} is restored too, because {evidence}; to leave both alone, first run `stead \
                         annotate pvc {claim} {STANDALONE}=true -n {ns}`"
                    );
                    let is_own = |claim: &&str| other.workload.has_claim(claim) && !workload.has_claim(claim);
                    if source.claims.iter().any(is_own) {
                        hazards.push(hazards::new(hazards::OTHER_WORKLOAD, message, "restores its data too"));
                        continue;
                    }
                    Some(message)
                }
                _ if other.is_in_group() || is_stopped => None,
                Evidence::UsedBy(_) if source.claims.is_empty() => None,
                Evidence::UsedBy(_) => Some(format!("{reference} keeps running unchanged, although {evidence}")),
                _ if has_data => Some(format!("{reference} keeps its data, although {evidence}")),
                _ => None,
            });
        }
    }
    warnings.truncate(MAX_NAMED);
    warnings
}

fn has_label(workload: Workload<'_>) -> bool {
    PodOwner::of_workload(workload).is_some_and(|owner| owner.label_values(group::LABEL).next().is_some())
}
