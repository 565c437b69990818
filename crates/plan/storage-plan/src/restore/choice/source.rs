//! Turns the chosen states into the source of one Restore.

use std::collections::BTreeMap;

use super::{Refusal, Request, State, Subject};
use crate::copies::list::ListedCopy;
use crate::restore::{CURRENT_COPY, ChosenSource, CopyKind, EMPTY_COPY};

/// A group and the state to which it returns. Without a state, it keeps its data.
pub type Chosen<'a> = (&'a Subject, Option<&'a State>);

/// A backup from which deleted objects can return.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupRef {
    /// The name of its BackupRepository.
    pub repository: String,
    /// Its ID.
    pub id: String,
}

/// The facts about a restore that decide whether it needs a backup beside the copies on nodes.
#[derive(Clone, Debug, Default)]
pub struct Objects {
    /// The latest backup with the selection, if part of that is deleted or the selection is a namespace.
    pub latest: Option<BackupRef>,
    /// Whether the selection is a namespace.
    pub is_namespace: bool,
    /// Whether the restore creates a copy in another namespace.
    pub is_copy: bool,
    /// Whether the user may read all volumes. Others need a backup or a snapshot of a former volume.
    pub is_admin: bool,
}

impl BackupRef {
    fn of(state: &State) -> Option<Self> {
        Some(Self { repository: state.repository()?.to_owned(), id: state.name.clone() })
    }
}

/// Returns the source that gives each group its state.
///
/// # Errors
///
/// Fails if one Restore cannot combine the states, or deleted objects are in no backup.
pub fn combine(groups: &[Chosen<'_>], objects: &Objects) -> Result<ChosenSource, Refusal> {
    let mut backup = shared_backup(groups)?;
    let mut source = ChosenSource::default();
    let mut has_local_data = false;
    for &(subject, state) in groups {
        match state {
            // Only a promotion checks that the source can no longer write before it activates a standby copy.
            Some(state) if state.kind == CopyKind::Standby => {
                return Err(Refusal::NeedsPromotion { command: subject.command() });
            }
            Some(state) if state.kind == CopyKind::Backup => {}
            Some(state)
                if is_whole_group_snapshot(subject, state) && groups.len() == 1 && !objects.is_namespace =>
            {
                source.group_snapshot = Some(state.name.clone());
                has_local_data = true;
            }
            _ => {
                source.copies.extend(copies(subject, state));
                has_local_data = true;
            }
        }
    }
    if has_local_data && backup.is_some() {
        // With `copies`, the controller does not look for later replicas itself.
        let emptied = groups.iter().filter_map(|(_, state)| *state).flat_map(|state| &state.emptied);
        source.copies.extend(emptied.map(|claim| (claim.clone(), EMPTY_COPY.to_owned())));
    }
    if backup.is_none() {
        backup = backup_for_objects(groups, objects)?;
    }
    // Only a snapshot or a backup has objects that match its data, so other copies replace no existing ones.
    let mut states = groups.iter().filter_map(|(_, state)| *state);
    let has_objects = states.any(|state| matches!(state.kind, CopyKind::Backup | CopyKind::Snapshot));
    source.keep_objects = has_local_data && !has_objects && backup.is_some() && !objects.is_copy;
    source.repository = backup.as_ref().map(|backup| backup.repository.clone());
    source.backup = backup.map(|backup| backup.id);
    Ok(source)
}

/// The subject can be one PVC of the snapshot's group.
fn is_whole_group_snapshot(subject: &Subject, state: &State) -> bool {
    state.is_group_snapshot && !subject.argument.starts_with("pvc/")
}

/// Returns the value of `spec.copies` for a state on nodes.
pub fn copies(subject: &Subject, state: Option<&State>) -> BTreeMap<String, String> {
    let mut copies = BTreeMap::new();
    for (name, claim) in &subject.claims {
        if let Some(item) = state.and_then(|state| state.copies.get(name)) {
            let node = item.location.trim_start_matches("node/");
            copies.insert(name.clone(), format!("{node}/{}", item.copy.name));
        } else if state.is_some_and(|state| state.emptied.contains(name)) {
            copies.insert(name.clone(), EMPTY_COPY.to_owned());
        } else if claim.volume.is_some() {
            copies.insert(name.clone(), CURRENT_COPY.to_owned());
        }
    }
    copies
}

fn shared_backup(groups: &[Chosen<'_>]) -> Result<Option<BackupRef>, Refusal> {
    let mut backups = groups.iter().filter_map(|(_, state)| BackupRef::of((*state)?));
    let Some(first) = backups.next() else { return Ok(None) };
    match backups.find(|other| *other != first) {
        Some(second) => Err(Refusal::SeveralBackups { first: first.id, second: second.id }),
        None => Ok(Some(first)),
    }
}

/// A copy on a node has no objects, so the missing ones come from the backup that is nearest to it.
fn backup_for_objects(groups: &[Chosen<'_>], objects: &Objects) -> Result<Option<BackupRef>, Refusal> {
    if objects.is_namespace {
        return Ok(objects.latest.clone());
    }
    let [(subject, Some(state))] = groups else {
        return Ok(objects.latest.clone());
    };
    let nearest = || nearest_backup(subject, state);
    if subject.is_deleted {
        return Ok(nearest().or_else(|| objects.latest.clone()));
    }
    // A replica's PVC is created from its template.
    let mut claims = state.copies.keys().map(|name| (name, &subject.claims[name]));
    if let Some((name, _)) = claims.find(|(_, claim)| !claim.exists && !claim.is_replica) {
        return nearest().map(Some).ok_or_else(|| Refusal::NoObjects { object: format!("pvc/{name}") });
    }
    let has_former_volume = state.copies.iter().any(|(name, item)| !subject.claims[name].is_current(item));
    if state.kind == CopyKind::Volume && has_former_volume && !objects.is_admin {
        return Ok(nearest());
    }
    Ok(None)
}

/// Returns the usable backup that is closest in time, preferably one of the same volumes.
fn nearest_backup(subject: &Subject, chosen: &State) -> Option<BackupRef> {
    let states = super::states::list(subject, &Request::default());
    let listed = states.iter().find(|state| state.is(chosen)).unwrap_or(chosen);
    let backups = states.iter().filter(|state| state.kind == CopyKind::Backup);
    let usable = backups.filter(|state| state.is_proposable() && state.cluster.is_none());
    let nearest = usable.enumerate().min_by_key(|(index, backup)| {
        let has_volume = |(name, item): (&String, &ListedCopy)| {
            backup.copies.get(name).is_some_and(|saved| saved.copy.volume == item.copy.volume)
        };
        // No time can be closer than the newest backup, if the state follows that.
        let is_last = *index == 0 && listed.is_newer_than(backup);
        (!chosen.copies.iter().all(has_volume), !is_last, backup.time.duration_since(chosen.time).abs())
    });
    BackupRef::of(nearest?.1)
}
