//! All states of a group and its past restores, which `stead restore --list` and the web UI show.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use plan_core::World;
use plan_core::objects::{name, namespace};
use serde::{Deserialize, Serialize};

use super::{Request, State, Subject, candidates, choose, passed_over, states};
use crate::restore::{
    CURRENT_COPY, CopyKind, EMPTY_COPY, Restore, RestoreSource, RestoreSpec, check, replaced,
};

/// The ways back of one group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RestorePoints {
    /// The argument of `stead restore` that selects the group.
    pub workload: String,
    /// Its PVCs that have a volume or a copy.
    pub claims: Vec<String>,
    /// Whether the workload has been deleted.
    pub is_deleted: bool,
    /// Whether a volume that it needs is deleted or lost.
    pub has_lost_data: bool,
    /// The states, newest first.
    pub items: Vec<RestorePoint>,
    /// The restores in place, newest first.
    pub restores: Vec<PastRestore>,
    /// The places that could not be read.
    pub warnings: Vec<String>,
}

/// A state of a group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RestorePoint {
    /// The kind of its copies.
    pub kind: CopyKind,
    /// The value of `--from` that selects it.
    pub name: String,
    /// The time up to which it has all writes.
    pub time: Timestamp,
    /// The copy of each PVC, as `node/NODE/NAME` or `backuprepository/REPOSITORY/ID`.
    pub copies: BTreeMap<String, String>,
    /// Whether `stead restore` chooses it without `--from` and `--at`.
    pub is_default: bool,
    /// Whether it can be restored in place.
    pub is_usable: bool,
    /// Whether it is a snapshot for which an update has waited.
    pub is_before_update: bool,
    /// The reason why it cannot be used, or is used only if the user names it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// A restore of volumes or of a path.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PastRestore {
    /// The value of `--undo` that reverses it.
    pub name: String,
    /// The time at which it ended.
    pub time: Timestamp,
    /// The origin of its data, such as `snapshot before`.
    pub source: String,
    /// The restored paths as `PVC:PATH`, unless it has replaced whole volumes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// Whether it is in effect, and the data that it has replaced still exists.
    pub can_undo: bool,
}

impl RestorePoints {
    /// Lists the states that [`choose`] considers, and the data that restores have replaced.
    pub fn new(world: &World, subject: &Subject, is_deleted: bool) -> Self {
        let request = Request::default();
        let mut states = candidates(subject, &request);
        for state in replaced_states(subject) {
            let place = states.iter().position(|other| other.time <= state.time).unwrap_or(states.len());
            states.insert(place, state);
        }
        // Only a Restore reads the objects of a deleted workload, on which its choice depends.
        let chosen = choose(subject, &request).chosen.ok().filter(|_| !is_deleted);
        let is_before_update = |snapshot: &str| {
            world.group_snapshots.get(&subject.namespace, snapshot).is_some_and(|one| one.spec.before_update)
        };
        let point = |state: &State| RestorePoint {
            kind: state.kind,
            name: state.name.clone(),
            time: state.time,
            copies: state
                .copies
                .keys()
                .filter_map(|claim| Some((claim.clone(), state.copy_of(claim)?)))
                .collect(),
            is_default: chosen.as_ref().is_some_and(|chosen| chosen.is(state)),
            is_usable: state.obstacle.is_none(),
            is_before_update: state.is_group_snapshot && is_before_update(&state.name),
            note: note(state, is_deleted),
        };
        let mut points = Self {
            workload: subject.argument.clone(),
            claims: subject.claims.keys().cloned().collect(),
            is_deleted,
            has_lost_data: subject.has_lost_data(),
            items: states.iter().map(point).collect(),
            restores: Vec::new(),
            warnings: passed_over::unreadable(subject),
        };
        let mut restores =
            Vec::from_iter(world.restores.iter().filter(|restore| subject.is_changed_by(restore)));
        restores.sort_by_key(|restore| replaced::order(restore));
        for restore in restores {
            let past = PastRestore {
                name: name(&restore.metadata).to_owned(),
                time: restore.status.last_transition_time.as_ref().map(|time| time.0).unwrap_or_default(),
                source: points.source_of(restore),
                paths: Vec::new(),
                can_undo: !is_deleted && can_undo(world, subject, restore),
            };
            points.add_restore(past);
        }
        points
    }

    /// Inserts a restore in its place.
    pub fn add_restore(&mut self, restore: PastRestore) {
        let place = self.restores.partition_point(|other| other.time > restore.time);
        self.restores.insert(place, restore);
    }

    /// Names the state with a copy on a node or in a repository, or else that copy.
    pub fn describe_copy(&self, copy: &str) -> String {
        let own = last_part(copy);
        let has_copy = |point: &&RestorePoint| point.copies.values().any(|other| last_part(other) == own);
        match self.items.iter().find(has_copy) {
            Some(point) => format!("{} {}", format!("{:?}", point.kind).to_lowercase(), point.name),
            None if copy.starts_with("backuprepository/") => format!("backup {own}"),
            None => own.to_owned(),
        }
    }

    fn source_of(&self, restore: &Arc<Restore>) -> String {
        let restore = restore.resolved();
        let mut copies = self.claims.iter().filter_map(|claim| restore.spec.copies.get(claim));
        let copy = copies.find(|copy| ![CURRENT_COPY, EMPTY_COPY].contains(&copy.as_str()));
        copy.map_or_else(|| origin(&restore), |copy| self.describe_copy(copy))
    }
}

fn last_part(copy: &str) -> &str {
    copy.rsplit('/').next().unwrap_or(copy)
}

/// Names the source of a restore.
pub fn origin(restore: &Restore) -> String {
    match (restore.spec.source(), &restore.status.backup, &restore.status.backup_time) {
        (RestoreSource::GroupSnapshot(name), ..) => format!("snapshot {name}"),
        (RestoreSource::Snapshots([name]), ..) => format!("snapshot {name}"),
        (RestoreSource::Snapshots(names), ..) => format!("snapshots {}", names.join(", ")),
        (RestoreSource::Copies(_), ..) => "the copies on the nodes".to_owned(),
        (RestoreSource::Undo(name), ..) => format!("the trash (before restore/{name})"),
        (_, Some(id), Some(time)) => format!("backup {id} of {}", time.0.strftime("%Y-%m-%d %H:%M:%S UTC")),
        _ => "the backup".to_owned(),
    }
}

/// Returns the data that each restore has moved to the trash.
fn replaced_states(subject: &Subject) -> Vec<State> {
    let copies = subject.claims.values().flat_map(super::Claim::own_copies);
    let mut listed = BTreeSet::new();
    let mut states = Vec::new();
    for item in copies.filter(|item| item.copy.is_replaced()) {
        if !listed.contains(&item.copy.name)
            && let Some(state) = states::named_volume(subject, &item.copy.name)
        {
            listed.extend(state.copies.values().map(|item| item.copy.name.clone()));
            states.push(State { caveat: Some("a restore has replaced it".to_owned()), ..state });
        }
    }
    states
}

fn note(state: &State, is_deleted: bool) -> Option<String> {
    // All volumes of a deleted workload are former ones.
    let is_expected = state.is_own() || is_deleted && state.cluster.is_none() && !state.standing.is_discarded;
    let origin = || (!is_expected).then(|| format!("it {}", state.origin()));
    state.obstacle.clone().or_else(|| state.caveat.clone()).or_else(origin)
}

fn can_undo(world: &World, subject: &Subject, restore: &Restore) -> bool {
    let own = name(&restore.metadata);
    let from_namespace = restore.spec.from_namespace.clone();
    let spec = RestoreSpec { undo: Some(own.to_owned()), from_namespace, ..RestoreSpec::default() };
    let mut undo = Restore { spec, ..Restore::default() };
    undo.metadata.namespace = Some(namespace(&restore.metadata).to_owned());
    let mut volumes = restore.status.volumes.iter().filter(|volume| volume.had_data);
    let is_kept = volumes.all(|volume| {
        let claim = subject.claims.get(&volume.claim);
        claim.is_none_or(|claim| claim.own_copies().any(|item| item.copy.name == volume.staged_as))
    });
    let is_accepted = check::find_undone(world, &undo, own).is_ok() && replaced::check(world, &undo).is_ok();
    is_kept && is_accepted && !restore.has_work()
}
