//! Combines the copies of single PVCs into states of their group.

mod interrupted;
mod volumes;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use super::subject::{Snapshot, SnapshotPart};
use super::{Claim, Purpose, Request, State, Subject};
use crate::copies::list::ListedCopy;
use crate::copies::{Role, StoredCopy, Version, in_order};
use crate::restore::CopyKind;
pub use volumes::before_promotion;
pub(super) use volumes::named_volume;

/// Returns the states, newest first.
pub(super) fn list(subject: &Subject, request: &Request<'_>) -> Vec<State> {
    let mut states = Vec::from_iter(standby(subject, request.purpose));
    states.extend(volumes::list(subject));
    states.extend(subject.snapshots.iter().map(|found| snapshot(subject, found, request.at)));
    states.extend(backups(subject));
    // Such a copy can still be read, but a restore stages it on the same disk.
    if request.purpose == Purpose::InPlace {
        for state in &mut states {
            if let Some(item) = state.copies.values().find(|item| item.is_on_failed_disk) {
                state.obstacle = Some(format!("its data is on a failed disk of {}", item.location));
            }
        }
    }
    states.sort_by_cached_key(|state| Reverse(state.time_key()));
    let ranked = in_order(states, State::versions).into_iter().enumerate();
    ranked.map(|(place, state)| State { place: Some(place), ..state }).collect()
}

/// Returns the standby copies of the lost volumes, if each has one.
fn standby(subject: &Subject, purpose: Purpose) -> Option<State> {
    let mut copies = BTreeMap::new();
    for (name, claim) in &subject.claims {
        if claim.volume.is_some() && claim.is_gone() {
            copies.insert(name.clone(), claim.standby_if_lost()?.clone());
        }
    }
    let time = copies.values().map(|item| item.copy.version.time).min()?;
    let mut state = State { copies, ..State::new(CopyKind::Standby, "standby".to_owned(), time) };
    if purpose == Purpose::Read {
        state.obstacle = Some("a standby copy is restored only in place".to_owned());
    }
    Some(state)
}

fn snapshot(subject: &Subject, snapshot: &Snapshot, at: Option<Timestamp>) -> State {
    // A snapshot of unchanged volumes captures a period.
    let time = at.unwrap_or(Timestamp::MAX).clamp(snapshot.first, snapshot.last);
    let mut state = State::new(CopyKind::Snapshot, snapshot.name.clone(), time);
    state.is_group_snapshot = snapshot.is_group;
    state.obstacle =
        snapshot.missing_part.as_ref().map(|part| format!("its volumesnapshot/{part} is missing"));
    for (name, part) in &snapshot.parts {
        let claim = &subject.claims[name];
        state.aliases.push(part.name.clone());
        let listed =
            claim.own_copies().find(|item| item.copy.role == Role::Snapshot && item.copy.name == part.handle);
        let item = listed.cloned().unwrap_or_else(|| {
            state.obstacle = Some(match &part.node {
                Some(node) => format!("its data is on node {node}, which does not respond or has lost it"),
                None => "its data is on no node that responds".to_owned(),
            });
            unlisted(claim, part, snapshot.first)
        });
        state.copies.insert(name.clone(), item);
    }
    if snapshot.is_group {
        empty_later_replicas(subject, &mut state);
    } else if subject.claims.iter().any(|(name, claim)| claim.is_required && !state.copies.contains_key(name))
    {
        state.caveat = Some(has_only(&state));
    }
    state
}

/// Describes a snapshot that no node has reported, as one of the volume that the PVC had at the time.
fn unlisted(claim: &Claim, part: &SnapshotPart, time: Timestamp) -> ListedCopy {
    let is_of_last_volume = claim.created.is_none_or(|created| created <= time);
    let volume =
        if is_of_last_volume { claim.last_volume() } else { claim.former_volumes().first().copied() };
    let volume = volume.cloned().unwrap_or_default();
    let copy = StoredCopy {
        role: Role::Snapshot,
        name: part.handle.clone(),
        version: Version { position: part.position.clone(), ..claim.lineage_of(&volume).as_of(time) },
        volume,
        namespace: String::new(),
        claim: String::new(),
        deleted_claim: None,
    };
    ListedCopy::new(String::new(), copy)
}

fn backups(subject: &Subject) -> Vec<State> {
    let mut by_id = BTreeMap::new();
    for (name, claim) in &subject.claims {
        for item in claim.list.items.iter().filter(|item| item.copy.role == Role::Backup) {
            let time = item.copy.version.time;
            let new = || State::new(CopyKind::Backup, item.copy.name.clone(), time);
            let state = by_id.entry((&item.location, &item.copy.name)).or_insert_with(new);
            state.time = state.time.min(time);
            state.cluster.clone_from(&item.cluster);
            state.copies.insert(name.clone(), item.clone());
        }
    }
    let mut states: Vec<State> = by_id.into_values().collect();
    let follows_last_with_objects = |state: &State| {
        let id = state.repository().and_then(|repository| subject.last_backups.get(repository));
        let last = states.iter().find(|other| Some(&other.name) == id && other.cluster == state.cluster);
        last.is_some_and(|last| state.is_newer_than(last))
    };
    let are_later: Vec<bool> = states.iter().map(follows_last_with_objects).collect();
    for (state, is_later) in states.iter_mut().zip(are_later) {
        empty_later_replicas(subject, state);
        let repository = state.repository().unwrap_or_default();
        let lacks_objects = subject.is_deleted && !subject.last_backups.contains_key(repository);
        let is_damaged = subject.damaged_backups.contains(&(repository.to_owned(), state.name.clone()));
        if subject.claims.len() > 1 && state.copies.values().any(|item| item.is_group_partial) {
            state.obstacle = Some("it lacks some PVCs of the group".to_owned());
        } else if lacks_objects || is_later {
            state.obstacle = Some("it has only the PVCs: apply the workload's manifest first".to_owned());
        }
        if is_damaged {
            state.caveat = Some("a check has found damage in it".to_owned());
        }
    }
    // A backup that several repositories have is read from an intact one, and preferably from a schedule's first.
    let is_second =
        |state: &State| state.repository().is_some_and(|one| subject.second_repositories.contains(one));
    states.sort_by_key(|state| (state.obstacle.is_some(), state.caveat.is_some(), is_second(state)));
    let mut seen = BTreeSet::new();
    states.retain(|state| seen.insert((state.name.clone(), state.time)));
    states
}

fn empty_later_replicas(subject: &Subject, state: &mut State) {
    let has_family = |family: &str| state.copies.keys().any(|name| subject.claims[name].family == family);
    let replicas = subject.claims.iter().filter(|(_, claim)| claim.is_replica && claim.volume.is_some());
    let later =
        replicas.filter(|(name, claim)| !state.copies.contains_key(*name) && has_family(&claim.family));
    state.emptied = later.map(|(name, _)| name.clone()).collect();
}

/// Returns the caveat of a state that leaves other PVCs as they are.
fn has_only(state: &State) -> String {
    let claims: Vec<String> = state.copies.keys().map(|claim| format!("pvc/{claim}")).collect();
    format!("it has only {}", claims.join(" and "))
}
