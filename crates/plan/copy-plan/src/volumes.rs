//! Decides where the data of each of a branch's PVCs comes from.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::meta::ObjectExt;
use apimachinery::names::parse_selection;
use apimachinery::value::items;
use k8s_openapi::api::apps::v1::StatefulSet;
use plan_core::World;
use plan_core::objects::name;
use plan_core::stateful_sets::ordinals::Ordinals;
use plan_core::stateful_sets::{claim_names, ordinal_of_claim};
use plan_core::workload::Workload;
use plan_core::world::to_value;
use storage_plan::branch::Part;
use storage_plan::manifests::{id, kind};
use storage_plan::restore::adapt::{self, CLAIM};
use storage_plan::restore::hazards::Hazard;
use storage_plan::restore::{placement, selection};

use crate::branch::{Contents, Request};

/// The origin of a PVC's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The copy of the source's PVC with this name.
    Source(String),
    /// The volume of the PVC with the same name in a hidden namespace.
    Hidden(Part),
    /// None.
    Empty,
}

/// A PVC that a workload of the branch mounts.
struct Mounted {
    claim: String,
    /// The source's PVC with its data.
    original: String,
    /// The workloads, such as `statefulset/db`.
    users: Vec<String>,
}

impl Mounted {
    /// Returns whether an entry of the spec names the PVC or one of its workloads.
    fn is_named(&self, entry: &str) -> bool {
        match parse_selection(entry) {
            Some((CLAIM, claim)) => claim == self.claim,
            Some((kind, name)) => self.users.contains(&format!("{}/{name}", kind.to_lowercase())),
            None => {
                entry == self.claim || self.users.iter().any(|user| user.split('/').nth(1) == Some(entry))
            }
        }
    }
}

/// Sets the volumes of `contents`, and leaves only their PVCs among its objects.
pub(crate) fn plan(world: &World, request: &Request<'_>, contents: &mut Contents) -> Result<(), String> {
    let (spec, is_first) = (&request.branch.spec, !request.branch.status.populated);
    let mut mounted = mounted(request, contents);
    if is_first && request.part == Part::Main {
        check_names(&mounted, "--empty", &spec.empty)?;
        check_names(&mounted, "--copy-volume", &spec.copy_volumes)?;
    }
    let ns = request.branch.namespace_of(request.part);
    if !is_first && request.part == Part::Main {
        // The users of the branch have deleted these, or the source has added them.
        let absent = mounted.extract_if(.., |one| {
            world.claims.get(&ns, &one.claim).is_none()
                && Workload::of_claim(world, &ns, &one.claim).next().is_none()
        });
        contents.warnings.extend(absent.map(|one| {
            format!("pvc/{} is not copied, because the branch has neither it nor its workload", one.claim)
        }));
    }
    check_time(request, &mounted)?;
    let mut hidden = BTreeSet::new();
    for one in &mounted {
        let Some(origin) = choose(request, one, contents) else { continue };
        contents.needed.extend((origin != Origin::Empty).then(|| one.original.clone()));
        hidden.extend(one.users.iter().filter(|_| matches!(origin, Origin::Hidden(_))));
        contents.volumes.insert(one.claim.clone(), origin);
    }
    // A database that gets no data needs no hidden copy.
    for database in
        contents.databases.iter_mut().filter(|one| !hidden.contains(&format!("statefulset/{}", one.name)))
    {
        (database.prepared, database.dumped) = (false, false);
    }
    empty_others(world, request, &ns, &mut contents.volumes);
    let sets = selection::world_of(&contents.objects);
    contents.objects.retain(|object| kind(object) != CLAIM || contents.volumes.contains_key(object.name()));
    for claim in contents.volumes.keys().filter(|claim| sets.claims.get(&ns, claim).is_none()) {
        contents.objects.extend(placement::claim_from_template(&sets, &ns, claim).as_ref().map(to_value));
    }
    Ok(())
}

fn mounted(request: &Request<'_>, contents: &Contents) -> Vec<Mounted> {
    let mut mounted = BTreeMap::<String, Mounted>::new();
    let mut add = |claim: String, original: String, user: String| {
        mounted
            .entry(claim.clone())
            .or_insert(Mounted { claim, original, users: Vec::new() })
            .users
            .push(user);
    };
    for set in selection::world_of(&contents.objects).stateful_sets.iter() {
        let set_name = name(&set.metadata);
        let ordinals = Vec::from_iter(Ordinals::for_set(set).iter());
        let is_single =
            ordinals.len() == 1 && contents.databases.iter().any(|database| database.name == set_name);
        for ordinal in ordinals {
            let original = if is_single { primary(request, set).unwrap_or(ordinal) } else { ordinal };
            for (claim, original) in claim_names(set, ordinal).zip(claim_names(set, original)) {
                add(claim, original, format!("statefulset/{set_name}"));
            }
        }
        // A set that is stopped keeps its data.
        let is_stopped = set.spec.as_ref().is_some_and(|spec| spec.replicas == Some(0));
        for claim in
            request.available.iter().filter(|claim| is_stopped && ordinal_of_claim(set, claim).is_some())
        {
            add(claim.clone(), claim.clone(), format!("statefulset/{set_name}"));
        }
    }
    for object in &contents.objects {
        let volumes = adapt::pod_spec(object).map(|pod| items(&pod["volumes"])).unwrap_or_default();
        for claim in volumes.iter().filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
        {
            if contents.objects.iter().any(|other| kind(other) == CLAIM && other.name() == claim) {
                add(claim.to_owned(), claim.to_owned(), id(object));
            }
        }
    }
    mounted.into_values().collect()
}

/// Returns the ordinal of the member that received the writes, or else of the first one that has data.
fn primary(request: &Request<'_>, set: &StatefulSet) -> Option<i64> {
    let prefix = format!("{}-", name(&set.metadata));
    let named = request.primaries.iter().filter_map(|pod| pod.strip_prefix(&prefix)?.parse().ok());
    let others = request.available.iter().filter_map(|claim| ordinal_of_claim(set, claim));
    named
        .chain(others)
        .find(|ordinal| claim_names(set, *ordinal).all(|claim| request.available.contains(&claim)))
}

fn check_names(mounted: &[Mounted], flag: &str, entries: &[String]) -> Result<(), String> {
    let Some(entry) = entries.iter().find(|entry| !mounted.iter().any(|one| one.is_named(entry))) else {
        return Ok(());
    };
    let claims = Vec::from_iter(mounted.iter().map(|one| one.claim.as_str())).join(", ");
    Err(format!("invalid {flag} {entry:?}: name a workload with volumes, or one of the PVCs {claims}"))
}

/// Fails if a PVC would be emptied only because all its copies are newer than the requested time.
fn check_time(request: &Request<'_>, mounted: &[Mounted]) -> Result<(), String> {
    let branch = request.branch;
    let is_emptied = |one: &Mounted| branch.spec.empty.iter().any(|entry| one.is_named(entry));
    match mounted.iter().find(|one| request.uncaptured.contains(&one.original) && !is_emptied(one)) {
        Some(Mounted { claim, .. }) if branch.at().is_some() => Err(format!(
            "pvc/{claim} has no snapshot or backup up to that time: choose a later --at, omit it, or add --empty \
             pvc/{claim}"
        )),
        _ => Ok(()),
    }
}

/// Returns the origin of a PVC's data, or `None` if it is left alone.
fn choose(request: &Request<'_>, one: &Mounted, contents: &mut Contents) -> Option<Origin> {
    let (spec, status) = (&request.branch.spec, &request.branch.status);
    let is_in = |entries: &[String]| entries.iter().any(|entry| one.is_named(entry));
    let database =
        contents.databases.iter().find(|own| one.users.contains(&format!("statefulset/{}", own.name)));
    let is_scrubbed = database.is_some_and(|database| spec.scrub.contains_key(&database.name));
    let hidden = database
        .filter(|database| database.prepared)
        .map(|one| if one.dumped { Part::Load } else { Part::Scrub });
    let claim = format!("pvc/{}", one.claim);
    let is_available = request.available.contains(&one.original);
    match request.part {
        Part::Load => return None,
        Part::Scrub => return is_available.then(|| Origin::Source(one.original.clone())),
        Part::Main if status.evicted_from.is_some() || is_in(&spec.empty) => return Some(Origin::Empty),
        Part::Main => {}
    }
    if !spec.scrub.is_empty() && !is_scrubbed && !is_in(&spec.copy_volumes) {
        if status.populated {
            contents
                .warnings
                .push(format!("{claim} keeps its data, because neither --empty nor --copy-volume names it"));
        } else {
            let hazard = Hazard::new(
                "UnscrubbedVolume",
                format!("{claim} may have private data that no scrub removes"),
            );
            let hazard = hazard.with_choice(&["--empty", &claim], "gives the branch an empty volume");
            contents
                .hazards
                .push(hazard.with_choice(&["--copy-volume", &claim], "gives its users all of that data"));
        }
        return None;
    }
    if is_available {
        return Some(hidden.map_or_else(|| Origin::Source(one.original.clone()), Origin::Hidden));
    }
    if request.uncaptured.contains(&one.original) {
        let message =
            format!("{claim} is in no consistency group of a workload, so no snapshot has its data");
        let hazard =
            Hazard::new("UncapturedVolume", message).with_choice(&["--at", "0s"], "copies the last backup");
        contents.hazards.push(hazard.with_choice(&["--empty", &claim], "gives the branch an empty volume"));
        return None;
    }
    contents.warnings.push(format!("{claim} is empty, because the source has no copy of it"));
    Some(Origin::Empty)
}

/// Empties the replicas that the branch has added, which would be ahead of the others. An eviction empties all PVCs.
fn empty_others(world: &World, request: &Request<'_>, ns: &str, volumes: &mut BTreeMap<String, Origin>) {
    let is_refreshed = |set: &StatefulSet| volumes.keys().any(|claim| ordinal_of_claim(set, claim).is_some());
    let sets = Vec::from_iter(world.stateful_sets.in_namespace(ns).filter(|set| is_refreshed(set)));
    let others: BTreeSet<&str> = world
        .claims
        .in_namespace(ns)
        .filter(|claim| !storage_plan::restore::is_ephemeral_claim(claim))
        .map(|claim| name(&claim.metadata))
        .filter(|claim| {
            request.branch.status.evicted_from.is_some()
                || sets.iter().any(|set| ordinal_of_claim(set, claim).is_some())
        })
        .collect();
    for claim in others {
        volumes.entry(claim.to_owned()).or_insert(Origin::Empty);
    }
}
