//! Chooses the state to which a consistency group returns, among all kinds of copy.
//!
//! The choice has three steps. [`Subject`] collects the copies of the group's PVCs. `states` combines them into
//! [`State`]s, each of which has the whole group at one time. `lineage` relates each state to the group's current data:
//! it is an ancestor, a restore or a promotion has discarded it, or it belongs to other volumes that had the same PVC
//! names. [`choose`] then takes the newest ancestor, by [`rank`](crate::copies::rank).
//!
//! **Invariant: the result is an earlier state of the group, or a refusal. Only the user chooses between lineages,
//! clusters or diverged copies, and every better candidate that is passed over is named.** `tests/histories` checks
//! that on random histories.

mod lineage;
mod members;
mod passed_over;
pub mod points;
mod refusal;
pub mod source;
mod state;
mod states;
mod subject;

use std::cmp::Ordering;

use jiff::Timestamp;

use super::hazards::Hazard;
use super::{CopyKind, GroupChoice};
use crate::copies::{self, Versions};
pub use members::Members;
pub use passed_over::{newer_in_silent_repository, unread_backup};
pub use refusal::Refusal;
pub use state::State;
pub use states::before_promotion;
pub(crate) use subject::DELETION_SPREAD;
pub use subject::{Claim, Subject};

/// The kinds that [`Members`] and [`Subject`] read in a namespace.
pub const KINDS: [&str; 8] = [
    "CustomResourceDefinition",
    "Deployment",
    "GroupSnapshot",
    "PersistentVolumeClaim",
    "Pod",
    "Restore",
    "StatefulSet",
    "VolumeSnapshot",
];
/// The number of older states that a Restore's status names.
const MAX_REPORTED_OLDER: usize = 3;

/// The use of the chosen state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Purpose {
    /// It replaces the group's data.
    #[default]
    InPlace,
    /// It is copied or read, and the group stays as it is.
    Read,
}

/// The user's criteria.
#[derive(Clone, Copy, Debug, Default)]
pub struct Request<'a> {
    /// The latest acceptable time.
    pub at: Option<Timestamp>,
    /// The names of which the state must have one, unless this is empty.
    pub from: &'a [String],
    /// The use of the state.
    pub purpose: Purpose,
}

/// The result of [`choose`].
#[derive(Clone, Debug)]
pub struct Decision {
    /// The state to use.
    pub chosen: Result<State, Refusal>,
    /// The older usable states of the same lineage, newest first.
    pub older: Vec<State>,
    /// The better candidates that are passed over, and the places that could not be read.
    pub warnings: Vec<String>,
}

/// Chooses a state of a group.
pub fn choose(subject: &Subject, request: &Request<'_>) -> Decision {
    let states = candidates(subject, request);
    let chosen = if request.from.is_empty() {
        propose(subject, request, &states)
    } else {
        find_named(subject, request, &states)
    };
    let mut older = Vec::new();
    let mut warnings = Vec::new();
    match &chosen {
        Ok(chosen) => {
            let is_older = |state: &&State| {
                state.is_proposable() && state.standing == chosen.standing && chosen.is_newer_than(state)
            };
            older.extend(states.iter().filter(is_older).cloned());
            warnings.extend(passed_over::describe(subject, &states, Some(chosen)));
        }
        Err(Refusal::NoCopy { .. }) => warnings.extend(passed_over::describe(subject, &states, None)),
        Err(_) => {}
    }
    warnings.extend(passed_over::unreadable(subject));
    Decision { chosen, older, warnings }
}

/// Like [`choose`], but a group whose volumes are intact keeps its data.
pub fn choose_if_lost(subject: &Subject, request: &Request<'_>) -> Decision {
    if request.purpose == Purpose::InPlace && subject.has_all_claims() && !subject.has_lost_data() {
        let current = State::new(CopyKind::Current, super::CURRENT_COPY.to_owned(), Timestamp::MAX);
        return Decision { chosen: Ok(current), older: Vec::new(), warnings: Vec::new() };
    }
    choose(subject, request)
}

/// Like [`choose`], among the snapshots whose names `is_eligible` accepts. It passes over none for being unavailable.
///
/// # Errors
///
/// Fails if there is none, or if the user must choose.
pub fn choose_snapshot(
    subject: &Subject,
    at: Option<Timestamp>,
    is_eligible: impl Fn(&str) -> bool,
) -> Result<State, Refusal> {
    let request = Request { at, ..Request::default() };
    let mut states = candidates(subject, &request);
    states.retain(|state| state.kind == CopyKind::Snapshot && is_eligible(&state.name));
    states.iter_mut().for_each(|state| state.obstacle = None);
    newest(subject, &request, &states).cloned()
}

/// Checks the backup that a restore of these PVCs has selected as the newest one.
///
/// # Errors
///
/// Fails if another backup has diverged from it, or if a restore in place would pass over the standby copy of a lost
/// volume.
pub fn check_backup(subject: &Subject, purpose: Purpose, id: &str, claims: &[&str]) -> Result<(), Refusal> {
    let request = Request { purpose, ..Request::default() };
    let mut backups = candidates(subject, &request);
    backups.retain(|state| state.kind == CopyKind::Backup);
    let selected = backups.iter().find(|state| state.name == id);
    for name in claims.iter().filter(|_| purpose == Purpose::InPlace) {
        let Some(standby) = subject.claims.get(*name).and_then(Claim::standby_if_lost) else { continue };
        let saved = selected.and_then(|state| state.copies.get(*name)).map(|item| &item.copy.version);
        let [saved, replica] =
            [saved, Some(&standby.copy.version)].map(|one| Versions::from_iter(one.map(|one| ("", one))));
        if copies::order(&saved, &replica).is_none_or(Ordering::is_lt)
            || lineage::has_lost_version(&standby.copy)
        {
            return Err(Refusal::NewerStandby {
                namespace: subject.namespace.clone(),
                claim: (*name).to_owned(),
                standby: Box::new(standby.clone()),
                backup: id.to_owned(),
            });
        }
    }
    let mut heads = contenders(subject, &request, &backups);
    heads.retain(|state| !state.standing.is_former() && !state.standing.is_discarded);
    if let (Some(selected), [head]) = (selected, &heads[..])
        && selected.standing != head.standing
        && selected.has_diverged_from(head)
    {
        heads.push(selected);
    }
    if heads.len() > 1 { Err(ambiguous(subject, &heads)) } else { Ok(()) }
}

/// Returns the warnings for a command that has selected its own copy: the one with one of `request.from` as its name,
/// or else one from `time`.
pub fn warn_of_better(subject: &Subject, request: &Request<'_>, time: Timestamp) -> Vec<String> {
    let states = candidates(subject, request);
    let unlisted = State::new(CopyKind::Current, String::new(), time);
    let chosen = find_state(subject, request, &states).unwrap_or(unlisted);
    let mut warnings = passed_over::describe(subject, &states, Some(&chosen));
    warnings.extend(passed_over::unreadable(subject));
    warnings
}

/// Returns the hazard of continuing a group that has lost volumes, or whose restore is unfinished, from the state that
/// [`choose`] has proposed, if the user could name a newer one.
pub fn newer_if_named(subject: &Subject, request: &Request<'_>, chosen: &State) -> Option<Hazard> {
    let wants_latest_in_place = request.at.is_none() && request.purpose == Purpose::InPlace;
    if !wants_latest_in_place || !request.from.is_empty() || !(subject.has_lost_data() || subject.is_marked())
    {
        return None;
    }
    passed_over::with_caveat(subject, &candidates(subject, request), chosen)
}

/// Returns the hazard of promoting a group's standby copies, if a backup has later writes.
pub fn newer_than_standby(subject: &Subject) -> Option<Hazard> {
    passed_over::backup_after_standby(subject, &candidates(subject, &Request::default()))
}

/// Returns the states up to the requested time with their standing, newest first.
fn candidates(subject: &Subject, request: &Request<'_>) -> Vec<State> {
    let mut states = states::list(subject, request);
    // Later states still show which volumes belong together.
    lineage::classify(subject, &mut states);
    if let Some(at) = request.at {
        states.retain(|state| state.time.as_second() <= at.as_second());
    }
    states
}

fn find_state(subject: &Subject, request: &Request<'_>, states: &[State]) -> Option<State> {
    request.from.iter().find_map(|name| {
        let listed = states.iter().find(|state| state.has_name(name));
        listed.cloned().or_else(|| states::named_volume(subject, name))
    })
}

fn find_named(subject: &Subject, request: &Request<'_>, states: &[State]) -> Result<State, Refusal> {
    let Some(state) = find_state(subject, request, states) else {
        let unreadable = subject.unreadable().first().map(|location| format!("{location} cannot be read"));
        return Err(Refusal::NoSuchCopy {
            workload: subject.name.clone(),
            name: request.from.join(" or "),
            listing: unreadable.unwrap_or_else(|| subject.listing()),
        });
    };
    match &state.obstacle {
        Some(reason) => Err(Refusal::Unusable { copy: state.to_string(), reason: reason.clone() }),
        None => Ok(state),
    }
}

fn propose(subject: &Subject, request: &Request<'_>, states: &[State]) -> Result<State, Refusal> {
    let wants_latest_in_place = request.at.is_none() && request.purpose == Purpose::InPlace;
    // The PVCs that a deleted workload has left have all of its writes.
    if wants_latest_in_place && subject.is_deleted && subject.has_all_claims() {
        return Ok(State::new(CopyKind::Current, super::CURRENT_COPY.to_owned(), Timestamp::MAX));
    }
    let chosen = newest(subject, request, states)?;
    // The last writes of a lost volume may be in that place, and would be ignored once the group has continued. A
    // promotion has its own checks, and the lost node keeps its volume.
    let is_stored = matches!(chosen.kind, CopyKind::Backup | CopyKind::Snapshot);
    if wants_latest_in_place
        && is_stored
        && subject.has_lost_data()
        && let Some(location) = subject.unreadable().first()
    {
        let location = (*location).to_owned();
        return Err(Refusal::Unreadable { location, copy: chosen.to_string(), name: chosen.name.clone() });
    }
    Ok(chosen.clone())
}

/// Returns the only state that the user can mean.
fn newest<'s>(subject: &Subject, request: &Request<'_>, states: &'s [State]) -> Result<&'s State, Refusal> {
    match contenders(subject, request, states)[..] {
        [] => Err(Refusal::NoCopy {
            workload: subject.name.clone(),
            at: request.at,
            listing: subject.listing(),
        }),
        // Another cluster's backup or a discarded state would silently replace the data with a different history, so
        // the user must name it, even if it is the only one.
        [only] if only.cluster.is_none() && !only.standing.is_discarded => Ok(only),
        ref several => Err(ambiguous(subject, several)),
    }
}

fn ambiguous(subject: &Subject, states: &[&State]) -> Refusal {
    let states = states.iter().map(|state| (*state).clone()).collect();
    Refusal::Ambiguous { workload: subject.name.clone(), command: subject.command(), states }
}

/// Returns the newest state of each history that the user may mean, that of the current data first.
fn contenders<'s>(subject: &Subject, request: &Request<'_>, states: &'s [State]) -> Vec<&'s State> {
    let mut newest: Vec<&State> = Vec::new();
    for state in states.iter().filter(|state| state.is_proposable()) {
        let stands_for_it = |other: &&State| {
            let is_on_other_branch = state.standing.is_diverged && state.has_diverged_from(other);
            other.standing == state.standing && other.cluster == state.cluster && !is_on_other_branch
        };
        if !newest.iter().any(stands_for_it) {
            newest.push(state);
        }
    }
    let Some(own) = newest.iter().copied().find(|state| state.is_own()) else {
        return without_discarded_branches(newest);
    };
    let is_rival = |state: &&State| {
        if state.standing.is_former() {
            // The workload may have been recreated by mistake, so that its own copies are of an empty volume. A user
            // who has restored it since has seen the former volumes named, and has decided.
            return !state.standing.is_discarded && !subject.was_restored();
        }
        if state.standing.is_diverged && state.cluster.is_none() {
            return true;
        }
        // The group had that state at the requested time, although a later restore has discarded it.
        let was_current = request.at.is_some_and(|at| Some(at) < subject.forked_at());
        let is_later = state.time_key() > own.time_key();
        state.standing.is_discarded && state.cluster.is_none() && was_current && is_later
    };
    let mut contenders = vec![own];
    contenders.extend(newest.into_iter().filter(is_rival));
    contenders
}

/// Drops the states that a former lineage has itself discarded, if it has another.
fn without_discarded_branches(mut states: Vec<&State>) -> Vec<&State> {
    let kept = states.iter().filter(|state| state.standing.is_former() && !state.standing.is_discarded);
    let lineages: Vec<usize> = kept.map(|state| state.standing.lineage).collect();
    states.retain(|state| !state.standing.is_discarded || !lineages.contains(&state.standing.lineage));
    states
}

impl Decision {
    /// Returns the entry for a Restore's status.
    pub fn to_status(&self, subject: &Subject) -> GroupChoice {
        let alternatives = match &self.chosen {
            Err(Refusal::Ambiguous { states, .. }) => states.iter().map(State::to_candidate).collect(),
            _ => Vec::new(),
        };
        GroupChoice {
            workload: subject.argument.clone(),
            chosen: self.chosen.as_ref().ok().map(State::to_candidate),
            alternatives,
            older: self.older.iter().take(MAX_REPORTED_OLDER).map(State::to_candidate).collect(),
            warnings: self.warnings.clone(),
        }
    }
}
