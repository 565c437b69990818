//! Names the candidates that may be better than the chosen one.

use jiff::Timestamp;
use plan_core::World;
use plan_core::objects::namespace;

use super::{State, Subject};
use crate::backup::excluded_paths;
use crate::backup::pair::Pair;
use crate::backup::{Backup, Phase};
use crate::copies::order;
use crate::restore::CopyKind;
use crate::restore::hazards::{self, Hazard, NEWER_COPY};

/// Returns a warning for the best state of each sort that `chosen` passes over. `states` are ordered newest first.
pub(super) fn describe(subject: &Subject, states: &[State], chosen: Option<&State>) -> Vec<String> {
    let mut named: Vec<&State> = Vec::new();
    for state in states {
        let is_better = chosen.is_none_or(|chosen| may_be_better(subject, state, chosen));
        if is_better && !named.iter().any(|other| is_same_sort(state, other)) {
            named.push(state);
        }
    }
    let warnings = named.into_iter().map(|state| warning(subject, state, chosen));
    warnings.chain(chosen.into_iter().flat_map(|chosen| with_excluded_paths(states, chosen))).collect()
}

/// Names the newest copy of each PVC that has the paths which `chosen` excludes.
fn with_excluded_paths(states: &[State], chosen: &State) -> Vec<String> {
    let lacking = chosen.copies.iter().filter(|(_, item)| !item.excluded_paths.is_empty());
    let warnings = lacking.filter_map(|(claim, item)| {
        let has_all = |state: &&State| state.copies.get(claim).is_some_and(|item| item.excluded_paths.is_empty());
        let is_readable = |state: &&State| state.is_proposable() && state.kind != CopyKind::Standby;
        let fuller = states.iter().filter(is_readable).filter(|state| state.standing == chosen.standing).find(has_all)?;
        Some(format!(
            "{fuller} has {} of pvc/{claim}, which {chosen} excludes: to restore files from it, use --path with --from {}",
            excluded_paths::list(&item.excluded_paths),
            fuller.name
        ))
    });
    warnings.collect()
}

/// Returns a warning for each node and repository that did not respond.
pub(super) fn unreadable(subject: &Subject) -> Vec<String> {
    let locations = subject.unreadable().into_iter();
    locations.map(|location| format!("{location} cannot be read, and may have newer copies")).collect()
}

/// Returns the hazard of passing over a later state of the same history that is usable, but only by its name.
pub(super) fn with_caveat(subject: &Subject, states: &[State], chosen: &State) -> Option<Hazard> {
    let is_usable = |state: &&State| state.obstacle.is_none() && state.cluster.is_none();
    let is_rival = |state: &&State| !state.standing.is_discarded && state.is_newer_than(chosen);
    // A part of a group cannot replace a state of the whole, unless a restore has taken the rest from the trash.
    let is_whole = |state: &&State| {
        chosen.copies.keys().all(|claim| state.copies.contains_key(claim) || subject.claims[claim].is_marked)
    };
    let newer = states.iter().filter(is_usable).filter(is_whole).find(is_rival)?;
    let message = format!(
        "{} has lost volumes, and {newer} is newer than {chosen}, but {}",
        subject.name,
        newer.caveat.as_ref()?
    );
    let hazard =
        Hazard::new(NEWER_COPY, message).with_choice(&["--from", &newer.name], "uses the newer copy");
    Some(hazard.with_choice(&["--from", &chosen.name], "uses the older copy"))
}

/// Returns the hazard of passing over a backup that is newer than the standby copies.
pub(super) fn backup_after_standby(subject: &Subject, states: &[State]) -> Option<Hazard> {
    let standby = states.iter().find(|state| state.kind == CopyKind::Standby)?;
    let mut backups = states.iter().filter(|state| state.kind == CopyKind::Backup);
    let newer =
        backups.find(|state| state.is_proposable() && state.is_own() && state.is_newer_than(standby))?;
    Some(hazards::new(NEWER_COPY, warning(subject, newer, Some(standby)), "promotes the older copy"))
}

/// Returns the hazard of promoting standby copies while a backup that began after their last sync cannot be listed.
pub fn unread_backup(world: &World, subject: &Subject, chosen: &State) -> Option<Hazard> {
    let repository = subject.unreadable().into_iter().find(|place| place.starts_with("backuprepository/"))?;
    let ns = &subject.namespace;
    let copies = chosen.copies.keys().filter_map(|claim| world.standby_copies.get(ns, claim));
    let synced =
        copies.filter_map(|copy| copy.sync_time()).min().filter(|_| chosen.kind == CopyKind::Standby)?;
    let schedules = world.backup_schedules.iter();
    let covering = schedules.filter(|one| one.spec.all_namespaces || namespace(&one.metadata) == ns);
    covering.filter_map(|one| one.status.last_successful_time.as_ref()).find(|time| time.0 > synced)?;
    let message =
        format!("a backup is newer than {chosen}, but {repository} cannot be read: make it available");
    Some(hazards::new(NEWER_COPY, message, "promotes the older copy"))
}

/// Returns the hazard of using a backup or a snapshot while one of a schedule's two repositories does not respond, and
/// has a later backup, from no later than `at`, that the other lacks.
pub fn newer_in_silent_repository(
    world: &World,
    subject: &Subject,
    chosen: &State,
    at: Option<Timestamp>,
) -> Option<Hazard> {
    if !matches!(chosen.kind, CopyKind::Backup | CopyKind::Snapshot) {
        return None;
    }
    let unreadable = subject.unreadable();
    let listed = || subject.claims.values().flat_map(|claim| &claim.list.items);
    let may_be_newer = |backup: &&Backup| {
        let status = &backup.status;
        status.phase == Phase::Completed
            && backup.scope().is_none_or(|scope| scope == subject.namespace)
            && backup.finished_at() > Some(chosen.time)
            && at.is_none_or(|at| status.start_time.as_ref().is_some_and(|start| start.0 <= at))
            && unreadable.contains(&*format!("backuprepository/{}", status.repository))
            && Pair::all(world).any(|pair| pair.has(&status.repository))
            && listed().all(|item| item.copy.name != status.id)
    };
    let newer = world.backups.iter().map(|backup| &**backup).filter(may_be_newer);
    let status = &newer.max_by_key(|backup| backup.finished_at())?.status;
    let message = format!(
        "backup {} may be newer than {chosen}, but backuprepository/{} cannot be read: make it available",
        status.id, status.repository
    );
    Some(hazards::new(NEWER_COPY, message, "uses the older copy"))
}

fn may_be_better(subject: &Subject, state: &State, chosen: &State) -> bool {
    if state.is(chosen) {
        return false;
    }
    if state.is_newer_than(chosen) {
        return true;
    }
    // Time does not compare lineages: the later one may have started empty by mistake, or have been discarded.
    if state.standing != chosen.standing && state.is_proposable() && !state.standing.is_discarded {
        return true;
    }
    // The same holds for one replica, which may have data that the others lack.
    let mut copies = state.copies.iter();
    let is_replaced =
        copies.any(|(claim, item)| subject.claims[claim].last_volume() != Some(&item.copy.volume));
    state.kind == CopyKind::Volume && state.caveat.is_some() && is_replaced
}

/// Returns whether the newer of two states makes it unnecessary to name the older.
fn is_same_sort(state: &State, newer: &State) -> bool {
    let is_same_problem =
        state.obstacle.is_some() == newer.obstacle.is_some() && state.caveat == newer.caveat;
    is_same_problem && state.standing == newer.standing && state.cluster == newer.cluster
}

fn warning(subject: &Subject, state: &State, chosen: Option<&State>) -> String {
    // A state without a rank may precede the chosen one in the list, and yet be dated earlier.
    let is_known =
        |chosen: &State| state.time >= chosen.time || order(&state.versions(), &chosen.versions()).is_some();
    let is_newer = chosen.is_some_and(|chosen| state.is_newer_than(chosen) && is_known(chosen));
    let verdict = if is_newer { "is newer" } else { "is passed over" };
    let conjunction = if is_newer { "but" } else { "because" };
    if let Some(obstacle) = &state.obstacle {
        return format!("{state} {verdict}, {conjunction} {obstacle}");
    }
    let remark = match &state.caveat {
        Some(caveat) => format!(", {conjunction} {caveat}"),
        None if state.is_own() => String::new(),
        None => format!(", and {}", state.origin()),
    };
    format!("{state} {verdict}{remark}: to use it, run `{} --from {}`", subject.command(), state.name)
}
