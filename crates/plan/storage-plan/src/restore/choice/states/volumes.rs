//! The states that consist of whole volumes: in the trash, retained or set aside.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};

use super::{has_only, interrupted};
use crate::copies::list::ListedCopy;
use crate::copies::{CopyName, Origin, Role, StoredCopy};
use crate::restore::CopyKind;
use crate::restore::choice::subject::DELETION_SPREAD;
use crate::restore::choice::{Claim, State, Subject};

/// The time by which a volume can reach the trash after its PVC has been recreated.
const DELETION_LAG: SignedDuration = SignedDuration::from_secs(2);

pub(super) fn list(subject: &Subject) -> Vec<State> {
    let mut states =
        Vec::from_iter(deletions(subject).into_iter().filter_map(|copies| deleted(subject, copies)));
    for (origin, caveat) in [
        (Origin::Superseded, "a promotion has replaced it"),
        (Origin::KeptStandby, "it is a standby copy that was set aside"),
        (Origin::Moved, "it is the source of a move"),
    ] {
        let last = subject
            .claims
            .values()
            .filter_map(|claim| left_behind(claim, origin).next())
            .max_by_key(|item| item.copy.version.time);
        let state = last.and_then(|last| left_together(subject, last, origin));
        states.extend(state.map(|state| {
            let is_partial = state.copies.len() < subject.claims.len();
            let caveat =
                if is_partial { format!("{caveat}, and {}", has_only(&state)) } else { caveat.to_owned() };
            State { caveat: Some(caveat), ..state }
        }));
    }
    states
}

/// Returns the state that undoes the last promotion.
pub fn before_promotion(subject: &Subject) -> Option<State> {
    let last = subject.claims.values().filter_map(|claim| left_behind(claim, Origin::Superseded).next());
    let last =
        last.filter(|item| item.copy.role == Role::Superseded).max_by_key(|item| item.copy.version.time)?;
    left_together(subject, last, Origin::Superseded).filter(|state| state.obstacle.is_none())
}

/// Returns the state with the named volume on a node, whatever its role.
pub(in crate::restore::choice) fn named_volume(subject: &Subject, name: &str) -> Option<State> {
    for origin in [Origin::Superseded, Origin::KeptStandby, Origin::Moved] {
        let mut copies = subject.claims.values().flat_map(|claim| left_behind(claim, origin));
        if let Some(named) = copies.find(|item| item.copy.name == name) {
            return Some(State { name: name.to_owned(), ..left_together(subject, named, origin)? });
        }
    }
    // The volumes that one restore has replaced are from one instant, and share a tag.
    let restore = restore_tag(name);
    let is_named = |item: &&ListedCopy| {
        let is_sibling = restore.is_some() && restore_tag(&item.copy.name) == restore;
        !matches!(item.copy.role, Role::Backup | Role::Standby) && (item.copy.name == name || is_sibling)
    };
    let state = select(subject, |claim| claim.own_copies().find(is_named))?;
    Some(State { name: name.to_owned(), ..state })
}

/// Returns the tag of the restore that has replaced the named copy.
fn restore_tag(name: &str) -> Option<&str> {
    CopyName::parse(name).filter(|copy| copy.origin == Origin::Replaced).map(|copy| copy.tag)
}

/// Returns the copies of the current volume with this origin, newest first.
fn left_behind(claim: &Claim, origin: Origin) -> impl Iterator<Item = &ListedCopy> {
    let copies = claim.own_copies().filter(|item| claim.is_current(item) && item.copy.role != Role::Standby);
    copies.filter(move |item| item.copy.has_origin(origin))
}

/// Returns the state with `one` and the copies that the same event has left on its node. Those of another promotion or
/// move are from another instant.
fn left_together(subject: &Subject, one: &ListedCopy, origin: Origin) -> Option<State> {
    let distance = |item: &&ListedCopy| {
        (item.copy.version.time.duration_since(one.copy.version.time).abs(), item.copy != one.copy)
    };
    select(subject, |claim| {
        let on_node = left_behind(claim, origin).filter(|item| item.location == one.location);
        on_node.filter(|item| distance(item).0 < DELETION_SPREAD).min_by_key(distance)
    })
}

/// Returns the state with the selected copy of each PVC that has one.
fn select<'s>(subject: &'s Subject, select: impl Fn(&'s Claim) -> Option<&'s ListedCopy>) -> Option<State> {
    let selected =
        subject.claims.iter().filter_map(|(name, claim)| Some((name.clone(), select(claim)?.clone())));
    let state = from_copies(selected.collect())?;
    Some(State { obstacle: interrupted::obstacle(subject, &state.copies), ..state })
}

fn from_copies(copies: BTreeMap<String, ListedCopy>) -> Option<State> {
    let name = copies.values().next()?.copy.name.clone();
    // Nothing writes to these volumes, so together they have all writes up to the last one's end.
    let time = copies.values().map(|item| item.copy.version.time).max()?;
    Some(State { copies, ..State::new(CopyKind::Volume, name, time) })
}

/// Returns the last contents of the former volumes, grouped by the event that deleted them.
fn deletions(subject: &Subject) -> Vec<BTreeMap<String, ListedCopy>> {
    // Nothing has run since the first of these PVCs was deleted, however long the others took.
    let is_all_deleted = subject.claims.values().all(|claim| claim.volume.is_none());
    let mut last = BTreeMap::new();
    let mut earlier = Vec::new();
    for (name, claim) in &subject.claims {
        for (age, volume) in claim.former_volumes().into_iter().enumerate() {
            let Some(mut item) = last_contents(claim, volume).cloned() else { continue };
            // A volume that release 0.4 has retained reports the current time, and would outrank its successors.
            if !item.is_dated() && age > 0 {
                item.copy.version.time = claim.last_time_of(volume).unwrap_or(item.copy.version.time);
            }
            if is_all_deleted && age == 0 {
                last.insert(name.clone(), item);
            } else {
                earlier.push((name, item));
            }
        }
    }
    // A volume without a known end joins the latest event that lacks its PVC.
    earlier.sort_by_key(|(_, item)| Reverse(item.is_dated().then_some(item.copy.version.time)));
    let mut events: Vec<(Timestamp, BTreeMap<String, ListedCopy>)> = Vec::new();
    for (name, item) in earlier {
        let time = item.copy.version.time;
        let event = events
            .iter_mut()
            .find(|(end, copies)| end.duration_since(time) < DELETION_SPREAD && !copies.contains_key(name));
        match event {
            Some((_, copies)) => drop(copies.insert(name.clone(), item.clone())),
            None => events.push((time, BTreeMap::from([(name.clone(), item.clone())]))),
        }
    }
    std::iter::once(last).chain(events.into_iter().map(|(_, copies)| copies)).collect()
}

/// Returns the state that consists of the volumes of one deletion.
fn deleted(subject: &Subject, mut copies: BTreeMap<String, ListedCopy>) -> Option<State> {
    // A replica that was scaled down and deleted earlier is not part of the last state.
    let required = copies.iter().filter(|(name, _)| subject.claims[*name].is_required);
    if let Some(first) = required.map(|(_, item)| item.copy.version.time).min() {
        copies.retain(|name, item| {
            subject.claims[name].is_required || first.duration_since(item.copy.version.time) < DELETION_SPREAD
        });
    }
    let outdated = of_earlier_lineage(subject, &copies);
    copies.retain(|name, _| !outdated.contains(name));
    let mut state = from_copies(copies)?;
    // A PVC was recreated after its own deletion, whatever the clock showed then.
    let recreated_at = |(name, item): (&String, &ListedCopy)| {
        Some(subject.claims[name].created?.max(item.copy.version.time))
    };
    let recreated = state.copies.iter().filter_map(recreated_at).min();
    let end = recreated.unwrap_or(Timestamp::MAX).min(state.time);
    for (name, claim) in subject.claims.iter().filter(|(name, _)| !state.copies.contains_key(*name)) {
        let has_family = state.copies.keys().any(|other| subject.claims[other].family == claim.family);
        // A PVC that has had another volume may have run beside these, so its data must not be given up or ignored.
        let is_new =
            claim.created.is_some_and(|created| created >= end) && !has_run_beside(subject, claim, &state);
        // Replicas are added at the end.
        let is_last = state.copies.keys().all(|other| {
            subject.claims[other].family != claim.family || (other.len(), other) < (name.len(), name)
        });
        let is_later = is_new && is_last && claim.former_volumes().is_empty();
        let last_time = claim.last_volume().and_then(|volume| claim.last_time_of(volume));
        let has_continued = claim.volume.is_some() || last_time > Some(state.time);
        if claim.volume.is_none() && claim.is_required && outdated.contains(name) {
            state.emptied.insert(name.clone());
        } else if claim.volume.is_none() && claim.is_required {
            state.obstacle =
                Some(format!("it lacks pvc/{name}: `stead volume undelete` returns single volumes"));
        } else if has_family && is_later {
            state.emptied.insert(name.clone());
        } else if (has_family && has_continued) || (is_new && !is_later) {
            // The other replicas have continued. A rebuilt replica's old data would contradict or replace theirs.
            state.caveat = Some(has_only(&state));
        }
    }
    // The same holds if all replicas were rebuilt in turn: one of them had a new volume while another had its old one.
    let is_trash = state.copies.values().all(|item| item.copy.role == Role::Trash);
    let overlap = recreated.map(|recreated| state.time.duration_since(recreated));
    if is_trash && state.copies.len() > 1 && overlap > Some(DELETION_LAG) {
        state.caveat.get_or_insert_with(|| "its volumes were discarded at different times".to_owned());
    }
    if state.caveat.is_some() {
        state.emptied.clear();
    }
    if state.copies.values().any(|item| item.copy.role == Role::Standby) {
        state.obstacle = Some("it is a standby copy that its node has not yet set aside".to_owned());
    }
    Some(state)
}

/// Returns whether a snapshot or a backup has both the volume of `claim` and one of `state`.
fn has_run_beside(subject: &Subject, claim: &Claim, state: &State) -> bool {
    let captures = |claim: &Claim, volume: Option<&String>| -> BTreeSet<String> {
        let copies = claim.own_copies().map(|item| &item.copy).filter(|copy| Some(&copy.volume) == volume);
        let capture = |copy: &StoredCopy| match copy.role {
            Role::Backup => Some(copy.name.clone()),
            _ => subject
                .snapshots
                .iter()
                .find(|one| one.parts.values().any(|part| part.handle == copy.name))
                .map(|one| one.name.clone()),
        };
        copies.filter_map(capture).collect()
    };
    let own = captures(claim, claim.volume.as_ref());
    state
        .copies
        .iter()
        .any(|(name, item)| !own.is_disjoint(&captures(&subject.claims[name], Some(&item.copy.volume))))
}

/// Returns the replicas whose copy ended before a sibling's copy began. A workload that was applied again with fewer
/// replicas must not get the others from its predecessor.
fn of_earlier_lineage(subject: &Subject, copies: &BTreeMap<String, ListedCopy>) -> Vec<String> {
    let has_succeeded = |(name, item): (&String, &ListedCopy), family: &str, end: Timestamp| {
        let claim = &subject.claims[name];
        let mut earlier =
            claim.former_volumes().into_iter().skip_while(|volume| **volume != item.copy.volume);
        let began = earlier.nth(1).and_then(|volume| claim.last_time_of(volume));
        claim.family == family
            && item.copy.version.time.duration_since(end) > DELETION_SPREAD
            && began.is_some_and(|began| end.duration_since(began) < DELETION_SPREAD)
    };
    let outdated = copies.iter().filter(|(name, item)| {
        let claim = &subject.claims[*name];
        claim.volume.is_none()
            && copies.iter().any(|sibling| has_succeeded(sibling, &claim.family, item.copy.version.time))
    });
    outdated.map(|(name, _)| name.clone()).collect()
}

/// Returns a former volume itself, or else its last standby copy.
fn last_contents<'c>(claim: &'c Claim, volume: &str) -> Option<&'c ListedCopy> {
    let copies = || claim.own_copies().filter(|item| item.copy.volume == volume);
    let itself = copies().find(|item| item.copy.name == volume && item.copy.role != Role::Standby);
    let last = itself
        .or_else(|| copies().find(|item| matches!(item.copy.role, Role::Superseded | Role::Standby)))?;
    if is_retained_source(claim, last) { None } else { Some(last) }
}

/// A retained volume from which the PVC was restored reports the current time, and so appears newer than its data.
fn is_retained_source(claim: &Claim, item: &ListedCopy) -> bool {
    let (Some(volume), Some(created)) = (&claim.volume, claim.created) else { return false };
    item.copy.role == Role::Live && claim.lineage_of(volume).0.iter().any(|fork| fork.from < created)
}
