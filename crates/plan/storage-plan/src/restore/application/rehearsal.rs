//! The workloads that a rehearsal copies beside its selection, and the limits of what it proves.

use std::collections::BTreeSet;

use plan_core::World;
use plan_core::objects::{controller_of, name};
use plan_core::operator::ResourceRef;
use plan_core::related::{self, Evidence};
use plan_core::workload::{Workload, WorkloadRef};
use serde_json::Value;

use super::named_workloads;
use crate::group;
use crate::restore::adapt::{self, id};
use crate::restore::check::Selected;
use crate::restore::{Rejection, Restore, selection};

/// Returns the entries of `spec.only`. A rehearsal or a branch also gets the stateless workloads that those may need,
/// such as a cache. `objects` has the whole namespace.
pub fn with_stateless(objects: &[Value], restore: &Restore) -> Vec<String> {
    let mut only = restore.spec.only.clone();
    if !restore.is_disposable() {
        return only;
    }
    let world = selection::world_with(objects, |kind| related::KINDS.contains(&kind));
    let mut pending = named_workloads(&world, restore);
    let mut seen: BTreeSet<WorkloadRef<'_>> = pending.iter().map(|workload| workload.reference()).collect();
    while let Some(workload) = pending.pop() {
        for other in related::of(&world, workload) {
            let is_needed = match other.evidence {
                Evidence::Claim(_) | Evidence::Group => true,
                Evidence::Uses(_) => can_be_copied(&world, other.workload),
                // An image can have the name of its cache built in. One that needs others is their client instead.
                Evidence::Release(_) | Evidence::Instance(_) => {
                    can_be_copied(&world, other.workload) && !uses_others(&world, other.workload)
                }
                Evidence::UsedBy(_) => false,
            };
            if is_needed && seen.insert(other.workload.reference()) {
                pending.push(other.workload);
                if !other.is_in_group() {
                    only.push(other.workload.reference().argument());
                }
            }
        }
    }
    only
}

/// Returns whether a workload has no data, and its copy can run without the host and without an operator.
fn can_be_copied(world: &World, workload: Workload<'_>) -> bool {
    let group = group::of_workload(world, workload.namespace(), workload.reference()).unwrap_or_default();
    group.claims.is_empty()
        && workload.shared_claims().next().is_none()
        && workload.replicas() > 0
        && controller_of(workload.metadata()).is_none()
        && adapt::host_access(&workload.to_value()).is_none()
}

fn uses_others(world: &World, workload: Workload<'_>) -> bool {
    let used = workload.pod_spec().map(|spec| related::used_by(world, workload.namespace(), spec));
    used.unwrap_or_default().keys().any(|other| *other != workload.reference())
}

/// Returns the reason why the copy of a workload that uses a custom resource cannot start.
pub fn needs_operator(resource: ResourceRef<'_>) -> String {
    format!("it needs {resource}, whose operator does not act in a copy")
}

/// Returns a workload of a rehearsal that would wait in vain for a custom resource.
fn unstartable<'w>(world: &'w World, restore: &Restore) -> Option<(Workload<'w>, ResourceRef<'w>)> {
    if restore.spec.rehearsal.is_none() || restore.spec.no_isolation {
        return None;
    }
    let mut workloads = named_workloads(world, restore).into_iter();
    workloads.find_map(|workload| Some((workload, related::used_resource(world, workload)?)))
}

/// Returns whether a rehearsal can only verify the data.
///
/// # Errors
///
/// Fails if that would not answer the request: it tests an image or a command, or there is no data.
pub fn is_data_only(world: &World, restore: &Restore, source: &Selected<'_>) -> Result<bool, Rejection> {
    let Some((workload, resource)) = unstartable(world, restore) else { return Ok(false) };
    let mut requests = restore.spec.rehearsal.iter();
    if source.claims.is_empty() || requests.any(|one| !one.command.is_empty() || !one.images.is_empty()) {
        let workload = workload.reference().to_string();
        return Err(Rejection::CannotStart { workload, reason: needs_operator(resource) });
    }
    Ok(true)
}

/// Returns the value of `status.unproven`.
pub fn unproven(world: &World, restore: &Restore, source: &Selected<'_>) -> Vec<String> {
    let Some(rehearsal) = &restore.spec.rehearsal else { return Vec::new() };
    if let Some((workload, resource)) = unstartable(world, restore) {
        let reason = needs_operator(resource);
        return vec![format!(
            "that {} starts: {reason}, so only its data was verified",
            workload.reference()
        )];
    }
    let copied: BTreeSet<String> = source.objects.iter().map(id).collect();
    let mut limits = Vec::new();
    for (index, workload) in named_workloads(world, restore).into_iter().enumerate() {
        let reference = workload.reference();
        let is_tested = index == 0 && !rehearsal.command.is_empty();
        if !is_tested && !has_probe(workload) {
            limits.push(format!(
                "that {reference} serves: it has no readiness probe, and no command has tested it"
            ));
        }
        for other in related::of(world, workload) {
            let other_reference = other.workload.reference();
            if matches!(other.evidence, Evidence::Uses(_))
                && !copied.contains(&other_reference.to_string())
                && !related::is_archive(world, other.workload)
            {
                let evidence = other.describe(reference);
                limits.push(format!(
                    "that {reference} works with {other_reference}: that was not copied, but {evidence}"
                ));
            }
        }
        for claim in workload.claims(world).map(|claim| name(&claim.metadata)) {
            if workload.shared_claims().any(|shared| shared == claim) && !source.claims.contains(claim) {
                limits
                    .push(format!("that {reference} works with the data of pvc/{claim}: its copy is empty"));
            }
        }
    }
    limits
}

/// Returns whether a workload's pods become Ready only once a probe has succeeded.
pub fn has_probe(workload: Workload<'_>) -> bool {
    let mut containers = workload.pod_spec().into_iter().flat_map(|spec| &spec.containers);
    containers.any(|container| container.readiness_probe.is_some() || container.startup_probe.is_some())
}
