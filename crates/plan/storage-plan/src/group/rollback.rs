//! Selects the VolumeSnapshots to which a workload or a PVC is rolled back. Unless the user names them, they are
//! the [`choice`] of a restore among snapshots.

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
use crate::restore::application::unwritten_claims;
use crate::restore::choice::{self, Refusal, State, Subject};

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
    #[error(
        "{workload} only reads the PVCs of groupsnapshot/{group}: write pvc/NAME to roll one of them back"
    )]
    OnlyRead { workload: String, group: String },
    #[error("volumesnapshot/{member} of groupsnapshot/{group} is missing: choose another snapshot")]
    MemberMissing { member: String, group: String },
    #[error("pvc/{0} has no such snapshot: write sts/{0} for the StatefulSet")]
    NamesSet(String),
    #[error("not all snapshots of {target} are earlier states of its current data, so name one:{commands}")]
    Ambiguous { target: String, commands: String },
}

/// The user's choice of a snapshot.
#[derive(Clone, Copy, Debug)]
pub enum Request<'a> {
    /// The snapshot with this name.
    Named(&'a str),
    /// The newest earlier state among the snapshots of the subject, up to a time.
    Newest(&'a Subject, Option<Timestamp>),
}

impl Request<'_> {
    fn not_found(self, namespace: &str, target: String, resource: &'static str) -> Error {
        let criteria = match self {
            Self::Named(name) => format!(" named {name}"),
            Self::Newest(_, at) => at.map(|at| format!(" from {at} or earlier")).unwrap_or_default(),
        };
        Error::NotFound { target, criteria, resource, namespace: namespace.to_owned() }
    }
}

/// Returns the state that a restore would choose among the eligible snapshots, if there are any.
fn newest(
    subject: &Subject,
    at: Option<Timestamp>,
    is_eligible: impl Fn(&str) -> bool,
) -> Result<Option<State>, Error> {
    match choice::choose_snapshot(subject, at, is_eligible) {
        Ok(state) => Ok(Some(state)),
        Err(Refusal::Ambiguous { workload, states, .. }) => {
            let Subject { argument, namespace, .. } = subject;
            let command = |state: &State| {
                format!(
                    "\n  stead volume rollback {argument} {} -n {namespace}  # {}",
                    state.name,
                    state.describe()
                )
            };
            Err(Error::Ambiguous { target: workload, commands: states.iter().map(command).collect() })
        }
        Err(_) => Ok(None),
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
    namespace: &str,
    request: Request<'_>,
    workload: WorkloadRef<'_>,
) -> Result<Selection, Error> {
    let members = super::of_workload(world, namespace, workload).unwrap_or_default();
    let find = |name: &str| {
        let group = world.group_snapshots.get(namespace, name)?;
        let is_own = group.workload() == workload || members.contains(group.workload());
        // The snapshot before the update of an application without volumes has only its objects.
        (is_own && !group.status.snapshots.is_empty()).then_some(group)
    };
    let found = match request {
        Request::Named(name) => find(name).and_then(|group| Some((group, group.taken_at()?))),
        Request::Newest(subject, at) => {
            let state = newest(subject, at, |name| find(name).is_some())?;
            state.and_then(|state| Some((find(&state.name)?, state.time)))
        }
    };
    let (group, time) =
        found.ok_or_else(|| request.not_found(namespace, workload.to_string(), "groupsnapshots"))?;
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
    let unwritten = unwritten_claims(world, namespace, &[workload]);
    let written = group.status.snapshots.iter().zip(covered).filter(|(_, claim)| !unwritten.contains(*claim));
    let snapshots = Vec::from_iter(written.map(|(snapshot, _)| snapshot.clone()));
    if snapshots.is_empty() {
        return Err(Error::OnlyRead { workload: workload.to_string(), group: group_name.to_owned() });
    }
    Ok(Selection { name: group_name.to_owned(), time, snapshots })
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
/// Fails if there is none, or if the user must choose.
pub fn select_for_claim(
    world: &World,
    namespace: &str,
    request: Request<'_>,
    claim: &str,
) -> Result<Selection, Error> {
    let find = |wanted: &str| {
        let mut usable =
            world.snapshots.of_claim(namespace, claim).filter(|one| usable_source(one).is_some());
        let snapshot = usable.find(|one| {
            name(&one.metadata) == wanted || label(&one.metadata, SNAPSHOT_LABEL) == Some(wanted)
        })?;
        let time = snapshot.status.as_ref()?.creation_time.as_ref()?.parse().ok()?;
        Some((name(&snapshot.metadata).to_owned(), time))
    };
    let found = match request {
        Request::Named(name) => find(name),
        Request::Newest(subject, at) => {
            newest(subject, at, |_| true)?.and_then(|mut state| Some((state.aliases.pop()?, state.time)))
        }
    };
    let (name, time) = found.ok_or_else(|| match world.stateful_sets.get(namespace, claim) {
        Some(_) => Error::NamesSet(claim.to_owned()),
        None => request.not_found(namespace, format!("pvc/{claim}"), "vs"),
    })?;
    Ok(Selection { snapshots: vec![name.clone()], name, time })
}
