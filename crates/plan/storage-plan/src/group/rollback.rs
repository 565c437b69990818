//! Selects the VolumeSnapshots to which a workload or a PVC is rolled back.

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::StatefulSet;
use plan_core::World;
use plan_core::objects::{is_terminating, label, name};
use plan_core::phases::claim_phase;
use plan_core::snapshots::is_ready;
use plan_core::snapshots::types::VolumeSnapshot;
use plan_core::stateful_sets::ordinal_of_claim;
use plan_core::workload::{Workload, WorkloadRef};

use super::{GroupSnapshot, SNAPSHOT_LABEL};

/// The reason why no snapshot is selected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error("{target} has no complete snapshot{criteria}: `stead get {resource} -n {namespace}` lists all")]
    NotFound { target: String, criteria: String, resource: &'static str, namespace: String },
    #[error(
        "pvc/{claim} is not in groupsnapshot/{group}, and would be ahead of the other replicas: scale down \
         and delete that PVC, or choose a later snapshot"
    )]
    NewerReplica { claim: String, group: String },
    #[error(
        "pvc/{claim} joined the group after groupsnapshot/{group}, and would keep its data: choose a later snapshot, \
         or use `stead restore --from {group}`"
    )]
    NewerMember { claim: String, group: String },
    #[error("volumesnapshot/{member} of groupsnapshot/{group} is missing: choose another snapshot")]
    MemberMissing { member: String, group: String },
    #[error("pvc/{0} has no such snapshot: write sts/{0} for the StatefulSet")]
    NamesSet(String),
}

/// The user's choice of a snapshot. The latest one that matches is selected.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The namespace of all objects.
    pub namespace: &'a str,
    /// The name of the snapshot.
    pub snapshot: Option<&'a str>,
    /// The latest acceptable time.
    pub at: Option<Timestamp>,
}

impl Request<'_> {
    fn matches(self, name: &str, time: Timestamp) -> bool {
        self.snapshot.is_none_or(|wanted| wanted == name) && self.at.is_none_or(|at| time <= at)
    }

    fn not_found(self, target: String, resource: &'static str) -> Error {
        let named = self.snapshot.map(|name| format!(" named {name}")).unwrap_or_default();
        let time = self.at.map(|at| format!(" from {at} or earlier")).unwrap_or_default();
        Error::NotFound { target, criteria: named + &time, resource, namespace: self.namespace.to_owned() }
    }
}

/// The snapshot that a request selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    /// The name of the GroupSnapshot or VolumeSnapshot.
    pub name: String,
    /// The instant that it captures.
    pub time: Timestamp,
    /// The names of the VolumeSnapshots to restore.
    pub snapshots: Vec<String>,
}

/// Returns the complete GroupSnapshots of a workload and of the others in its group, oldest first. Of the instants that
/// each captures, it has the one closest to `at`, or else the last.
fn snapshots_of<'w>(
    world: &'w World,
    namespace: &'w str,
    workload: WorkloadRef<'_>,
    at: Option<Timestamp>,
) -> Vec<(&'w GroupSnapshot, Timestamp)> {
    let at = at.unwrap_or(Timestamp::MAX);
    let members = super::of_workload(world, namespace, workload).unwrap_or_default();
    let all = world.group_snapshots.in_namespace(namespace);
    let mut found: Vec<_> = all
        .filter(|group| group.workload() == workload || members.contains(group.workload()))
        // The snapshot before the update of an application without volumes has only its objects.
        .filter(|group| !group.status.snapshots.is_empty())
        .filter_map(|group| Some((&**group, at.clamp(group.first_taken_at()?, group.taken_at()?))))
        .collect();
    found.sort_by_key(|(group, time)| (*time, group.status.completion_time.clone()));
    found
}

/// Returns the bound PVCs of the replicas that were added to a group after its snapshot of the PVCs `covered`.
///
/// A StatefulSet without any of those has joined the group since, so its data is not newer, and must not be emptied.
pub fn newer_replicas<'w>(world: &'w World, group: &'w GroupSnapshot, covered: &[&str]) -> Vec<&'w str> {
    let mut claims = Vec::new();
    for (set, uncovered) in uncovered_replicas(world, group, covered) {
        if covered.iter().any(|claim| ordinal_of_claim(set, claim).is_some()) {
            claims.extend(uncovered);
        }
    }
    claims
}

/// Returns each StatefulSet of a snapshot's group, with its bound PVCs that are not `covered`.
fn uncovered_replicas<'w>(
    world: &'w World,
    group: &'w GroupSnapshot,
    covered: &[&str],
) -> Vec<(&'w StatefulSet, Vec<&'w str>)> {
    let namespace = plan_core::objects::namespace(&group.metadata);
    let members = super::of_workload(world, namespace, group.workload()).unwrap_or_default();
    let mut found = Vec::new();
    for set in members.stateful_sets.iter().filter_map(|set| world.stateful_sets.get(namespace, set)) {
        let claims = Workload::StatefulSet(set).claims(world);
        let bound =
            claims.filter(|claim| claim_phase(claim) == Some("Bound") && !super::is_standalone(claim));
        let names = bound.map(|claim| name(&claim.metadata));
        let uncovered =
            names.filter(|claim| ordinal_of_claim(set, claim).is_some() && !covered.contains(claim));
        found.push((&**set, uncovered.collect()));
    }
    found
}

/// Selects a GroupSnapshot of a workload, or of another one in its group.
///
/// # Errors
///
/// Fails if there is none, or if a rollback to it would leave the replicas inconsistent.
pub fn select_for_workload(
    world: &World,
    request: Request<'_>,
    workload: WorkloadRef<'_>,
) -> Result<Selection, Error> {
    let (group, time) = snapshots_of(world, request.namespace, workload, request.at)
        .into_iter()
        .rfind(|(group, time)| request.matches(name(&group.metadata), *time))
        .ok_or_else(|| request.not_found(workload.to_string(), "groupsnapshots"))?;
    let group_name = name(&group.metadata);
    let covered = covered_claims(world, group)?;
    if let Some(&claim) = newer_replicas(world, group, &covered).first() {
        return Err(Error::NewerReplica { claim: claim.to_owned(), group: group_name.to_owned() });
    }
    if let Some(claim) =
        uncovered_replicas(world, group, &covered).into_iter().flat_map(|(_, claims)| claims).next()
    {
        return Err(Error::NewerMember { claim: claim.to_owned(), group: group_name.to_owned() });
    }
    Ok(Selection { name: group_name.to_owned(), time, snapshots: group.status.snapshots.clone() })
}

/// Returns the source PVCs of a GroupSnapshot, if all of its VolumeSnapshots still exist.
fn covered_claims<'w>(world: &'w World, group: &'w GroupSnapshot) -> Result<Vec<&'w str>, Error> {
    let claim = |member: &String| {
        let found = world.snapshots.owned_by(&group.metadata).find(|owned| name(&owned.metadata) == member);
        found.and_then(|snapshot| usable_source(snapshot)).ok_or_else(|| Error::MemberMissing {
            member: member.clone(),
            group: name(&group.metadata).to_owned(),
        })
    };
    group.status.snapshots.iter().map(claim).collect()
}

fn usable_source(snapshot: &VolumeSnapshot) -> Option<&str> {
    let is_usable = is_ready(snapshot) && !is_terminating(&snapshot.metadata);
    if is_usable { snapshot.spec.source.persistent_volume_claim_name.as_deref() } else { None }
}

/// Selects a VolumeSnapshot of a PVC, by its own name or that of its GroupSnapshot.
///
/// # Errors
///
/// Fails if there is none.
pub fn select_for_claim(world: &World, request: Request<'_>, claim: &str) -> Result<Selection, Error> {
    let all = world.snapshots.in_namespace(request.namespace);
    let candidates = all.filter(|snapshot| usable_source(snapshot) == Some(claim)).filter_map(|snapshot| {
        let time: Timestamp = snapshot.status.as_ref()?.creation_time.as_ref()?.parse().ok()?;
        let own_name = name(&snapshot.metadata);
        let mut names = label(&snapshot.metadata, SNAPSHOT_LABEL).into_iter().chain([own_name]);
        names.any(|name| request.matches(name, time)).then_some((time, own_name))
    });
    let (time, name) =
        candidates.max().ok_or_else(|| match world.stateful_sets.get(request.namespace, claim) {
            Some(_) => Error::NamesSet(claim.to_owned()),
            None => request.not_found(format!("pvc/{claim}"), "vs"),
        })?;
    Ok(Selection { name: name.to_owned(), time, snapshots: vec![name.to_owned()] })
}
