//! Leaves the PVCs that are standalone, or that a workload only reads, out of its restore, with the workloads that only
//! shared them.
//!
//! The copy has all of them in one group: it may predate the annotation, and a clone needs the data that it reads.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::meta::ObjectExt;
use plan_core::World;
use plan_core::nodes::is_ready;
use plan_core::objects::{name, uid};
use plan_core::pod_owners::PodOwner;
use plan_core::storage::inventory::{pods_using_claim, volume_node};
use plan_core::storage::matching::{is_bound, volume_name};
use plan_core::workload::{Workload, WorkloadRef};
use serde_json::Value;

use super::included_groups;
use crate::copies::{Role, volume_of_copy};
use crate::group::{self, Group};
use crate::manifests::dependencies::references;
use crate::restore::adapt::{self, CLAIM, id, kind};
use crate::restore::check::Selected;
use crate::restore::{Restore, choice, held_by, parse_selection, selection};
use crate::volume_stop::is_emptied;

/// The parts of a source that a restore must not write.
#[derive(Debug, Default)]
pub struct Foreign {
    /// The names of PVCs.
    pub claims: BTreeSet<String>,
    /// The objects, such as `deployment/web`.
    pub objects: BTreeSet<String>,
    /// A warning for each PVC that is standalone or only read.
    pub warnings: Vec<String>,
}

/// Returns the PVCs in the groups of these workloads that no member of their own [part](group::of_writers) writes to.
pub fn unwritten_claims(world: &World, ns: &str, workloads: &[WorkloadRef<'_>]) -> BTreeSet<String> {
    let whole = containing(group::groups(world, ns), workloads);
    let mut claims: BTreeSet<String> = whole.into_iter().flat_map(|group| group.claims).collect();
    for part in containing(group::of_writers(world, ns), workloads) {
        claims.retain(|claim| !part.claims.contains(claim));
        // A CronJob is a member also while it has no pod.
        for owner in part.owners(world, ns) {
            let reads = |claim: &str| owner.pod_spec().is_some_and(|spec| group::only_reads(spec, claim));
            claims.retain(|claim| reads(claim) || owner.claims().all(|own| own != claim));
        }
    }
    claims
}

fn containing(mut groups: Vec<Group>, workloads: &[WorkloadRef<'_>]) -> Vec<Group> {
    groups.retain(|group| workloads.iter().any(|workload| group.contains(*workload)));
    groups
}

/// Returns the existing parts of a source that are outside the groups of the workloads that a restore names. For a
/// namespace, those are the PVCs to which nothing writes. `origins` has the PV or the copy on disk that each PVC
/// would get. A `lost` PVC is restored if the workloads need it.
pub fn foreign(
    live: &World,
    restore: &Restore,
    source: &Selected<'_>,
    origins: &BTreeMap<&str, &str>,
    lost: &BTreeSet<String>,
) -> Foreign {
    let ns = restore.source_namespace();
    let only = &restore.spec.only;
    let mut foreign = Foreign::default();
    let mut named = Vec::from_iter(only.iter().filter_map(|entry| WorkloadRef::parse(entry)));
    let is_namespace = only.is_empty() && restore.spec.snapshots.is_empty();
    if restore.is_copy() || (named.is_empty() && !is_namespace) {
        return foreign;
    }
    let included = included_groups(live, restore);
    named.extend(included.iter().flat_map(Group::workloads));
    let world = selection::with_missing(live, source.objects);
    let is_named = |claim: &str| only.iter().any(|entry| parse_selection(entry) == Some((CLAIM, claim)));
    let is_planned = |claim: &str| restore.status.volumes.iter().any(|volume| volume.claim == claim);
    let existing = source.claims.iter().filter(|claim| !is_named(claim) && !is_planned(claim));
    let mut with_data = Vec::from_iter(existing.filter_map(|claim| live.claims.get(ns, claim)));
    with_data.retain(|claim| is_bound(claim) && held_by(claim).is_none());
    let is_same_volume =
        |claim: &str| origins.get(claim).is_none_or(|origin| !is_recreated(live, ns, claim, origin));
    if is_namespace {
        let claims =
            with_data.iter().map(|claim| name(&claim.metadata)).filter(|claim| !lost.contains(*claim));
        for claim in claims.filter(|claim| has_only_readers(&world, ns, claim) && is_same_volume(claim)) {
            foreign.warnings.push(read_only_warning(ns, claim));
            foreign.claims.insert(claim.to_owned());
        }
        return foreign;
    }
    let unwritten = unwritten_claims(&world, ns, &named);
    let mut unnamed =
        source.claims.iter().filter(|claim| !is_named(claim)).filter_map(|claim| live.claims.get(ns, claim));
    let has_boundary = !unwritten.is_empty() || unnamed.any(|claim| group::is_standalone(claim));
    if !has_boundary {
        return foreign;
    }
    let own = containing(group::of_writers(&world, ns), &named);
    let is_other = |workload: Workload<'_>| own.iter().all(|group| !group.contains(workload.reference()));
    for object in with_data {
        let claim = name(&object.metadata);
        let mut users = Workload::of_claim(&world, ns, claim).peekable();
        let is_only_of_others = users.peek().is_some() && users.all(is_other);
        if lost.contains(claim) && !is_only_of_others {
            continue;
        }
        if group::is_standalone(object) {
            foreign.warnings.push(format!("pvc/{claim} is standalone, and keeps its data"));
        } else if unwritten.contains(claim) && !is_only_of_others && is_same_volume(claim) {
            foreign.warnings.push(read_only_warning(ns, claim));
        } else if !is_only_of_others {
            continue;
        }
        foreign.claims.insert(claim.to_owned());
    }
    let is_other_workload = |object: &&Value| {
        let reference = WorkloadRef::new(kind(object), object.name());
        reference.and_then(|one| Workload::find(live, ns, one)).is_some_and(is_other)
    };
    let (others, own): (Vec<&Value>, Vec<&Value>) = source.objects.iter().partition(is_other_workload);
    foreign.objects = &configuration(&others) - &configuration(&own);
    foreign.objects.extend(others.into_iter().map(id));
    foreign
}

/// Returns whether the volume of a bound PVC is gone, or was emptied. The silence of a Ready node proves neither.
pub fn is_lost(world: &World, ns: &str, claim: &str, copies: &choice::Claim) -> bool {
    let (Some(object), Some(volume)) = (world.claims.get(ns, claim), &copies.volume) else { return false };
    if copies.is_gone() {
        let is_silent = |node: &str| {
            copies.list.unreadable.contains(&format!("node/{node}"))
                && world.nodes.get("", node).is_some_and(|node| is_ready(node))
        };
        return !volume_node(world, volume).is_some_and(is_silent);
    }
    let mut all = copies.list.items.iter().map(|item| &item.copy);
    all.any(|copy| {
        copy.role == Role::Live && copy.volume == *volume && is_emptied(object, &copy.version.lineage)
    })
}

/// Returns whether a PVC has got a new volume since the copy `origin`, and no restore has filled that. It is then
/// likely to be empty, as after its manifest was applied again.
fn is_recreated(world: &World, ns: &str, claim: &str, origin: &str) -> bool {
    let Some(object) = world.claims.get(ns, claim) else { return false };
    let created = &object.metadata.creation_timestamp;
    // The name of a snapshot on disk ends with the uid of its VolumeSnapshot.
    let is_other_volume =
        match world.snapshots.of_claim(ns, claim).find(|one| origin.ends_with(uid(&one.metadata))) {
            Some(snapshot) => snapshot.metadata.creation_timestamp < *created,
            None => volume_name(object) != Some(volume_of_copy(origin)),
        };
    let was_filled = world.restores.iter().any(|earlier| {
        earlier.status.replaced
            && earlier.target_namespace() == ns
            && earlier.status.last_transition_time >= *created
            && earlier.status.volumes.iter().any(|volume| volume.claim == claim)
    });
    is_other_volume && !was_filled
}

/// Returns whether a PVC is mounted, but only read-only. One that belongs to a replica does not count.
fn has_only_readers(world: &World, ns: &str, claim: &str) -> bool {
    let owners = PodOwner::in_namespace(world, ns);
    let templates = owners.iter().filter(|owner| owner.claims().any(|own| own == claim));
    let workloads = Workload::of_claim(world, ns, claim).map(Workload::pod_spec);
    let pods = pods_using_claim(world, ns, claim).map(|pod| pod.spec.as_ref());
    let specs = Vec::from_iter(templates.map(PodOwner::pod_spec).chain(workloads).chain(pods).flatten());
    !specs.is_empty() && specs.iter().all(|spec| group::only_reads(spec, claim))
}

fn read_only_warning(ns: &str, claim: &str) -> String {
    format!(
        "pvc/{claim} is mounted read-only, and keeps its data: `stead restore pvc/{claim} -n {ns}` restores it"
    )
}

/// Returns the ConfigMaps and Secrets that the workloads among `objects` refer to.
fn configuration(objects: &[&Value]) -> BTreeSet<String> {
    let all = objects.iter().filter_map(|object| adapt::pod_spec(object)).flat_map(references);
    all.map(|to| format!("{}/{}", to.kind.to_lowercase(), to.name)).collect()
}
