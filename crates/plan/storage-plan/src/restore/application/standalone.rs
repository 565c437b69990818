//! Leaves a standalone PVC out of a workload's restore, with the workloads that only shared it.
//!
//! A copy from before the annotation still has all of them in one group, and the user adds it after seeing that plan.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt;
use plan_core::World;
use plan_core::workload::{Workload, WorkloadRef};
use serde_json::Value;

use super::{included_groups, named_workloads};
use crate::group::{self, Group};
use crate::manifests::dependencies::references;
use crate::restore::adapt::{self, CLAIM, id, kind};
use crate::restore::check::Selected;
use crate::restore::{Restore, parse_selection};

/// The parts of a source that a restore must not write.
#[derive(Debug, Default)]
pub struct Foreign {
    /// The names of PVCs.
    pub claims: BTreeSet<String>,
    /// The objects, such as `deployment/web`.
    pub objects: BTreeSet<String>,
    /// A warning for each standalone PVC.
    pub warnings: Vec<String>,
}

/// Returns the parts of a source that are outside the groups of the workloads that a restore names.
pub fn foreign(world: &World, restore: &Restore, source: &Selected<'_>) -> Foreign {
    let ns = restore.source_namespace();
    let only = &restore.spec.only;
    let is_named = |claim: &str| only.iter().any(|entry| parse_selection(entry) == Some((CLAIM, claim)));
    let is_standalone =
        |claim: &str| world.claims.get(ns, claim).is_some_and(|claim| group::is_standalone(claim));
    let standalone =
        Vec::from_iter(source.claims.iter().filter(|claim| is_standalone(claim) && !is_named(claim)));
    let mut foreign = Foreign::default();
    if restore.is_copy()
        || standalone.is_empty()
        || !only.iter().any(|entry| parse_selection(entry).is_some_and(|(kind, _)| kind != CLAIM))
    {
        return foreign;
    }
    let mut groups: Vec<Group> = included_groups(world, restore);
    groups.extend(
        named_workloads(world, restore)
            .iter()
            .filter_map(|one| group::of_workload(world, ns, one.reference())),
    );
    let is_other = |workload: Workload<'_>| groups.iter().all(|group| !group.contains(workload.reference()));
    for claim in source.claims.iter().filter(|claim| !is_named(claim)) {
        if is_standalone(claim) || Workload::of_claim(world, ns, claim).any(is_other) {
            foreign.claims.insert((*claim).to_owned());
        }
    }
    let is_other_workload = |object: &&Value| {
        WorkloadRef::new(kind(object), object.name())
            .and_then(|one| Workload::find(world, ns, one))
            .is_some_and(is_other)
    };
    let (others, own): (Vec<&Value>, Vec<&Value>) = source.objects.iter().partition(is_other_workload);
    foreign.objects = &configuration(&others) - &configuration(&own);
    foreign.objects.extend(others.into_iter().map(id));
    for claim in standalone {
        foreign.warnings.push(format!("pvc/{claim} is standalone, and keeps its data"));
    }
    foreign
}

/// Returns the ConfigMaps and Secrets that the workloads among `objects` refer to.
fn configuration(objects: &[&Value]) -> BTreeSet<String> {
    let all = objects.iter().filter_map(|object| adapt::pod_spec(object)).flat_map(references);
    all.map(|to| format!("{}/{}", to.kind.to_lowercase(), to.name)).collect()
}
