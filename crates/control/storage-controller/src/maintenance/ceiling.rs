//! Applies a ceiling to a repository: trims backups, removes them, and then removes all unused data.

use std::collections::BTreeMap;

use jiff::Timestamp;
use plan_core::objects::{name, namespace};
use restic_repo::{Backup, Observer, Repository};
use storage_plan::backup::ancestry::Ancestry;
use storage_plan::backup::ceiling::backups::{self, Aged, Fate, Live, Reason};
use storage_plan::backup::ceiling::{Ceiling, CeilingSpec, Tally, previous_result};
use storage_plan::backup::maintenance::BackupMaintenanceStatus as Status;

use super::execute::{Cluster, completed, not_pruned};
use super::parts::Reader;
use super::smaller;
use crate::{Error, Result};

const REFUSED: &str = "the storage refuses to delete files: if it is append-only, prune on its server";

pub(super) fn invalid(spec: &CeilingSpec) -> Error {
    let format = storage_plan::backup::ceiling::FORMAT;
    Error::Other(format!("spec.prune.ceiling.keepAtMost is {:?}, but {format}", spec.keep_at_most))
}

/// Returns the status of an operation that has applied a ceiling to a place.
pub(super) fn finish(tally: Tally, spec: &CeilingSpec, place: &str, is_preview: bool) -> Status {
    let verb = if is_preview { "would remove or shorten" } else { "removed or shortened" };
    let plural = if tally.removed == 1 { "copy" } else { "copies" };
    let mut message =
        format!("the ceiling of {} {verb} {} {plural} {place}", spec.keep_at_most, tally.removed);
    if tally.kept > 0 {
        message += "; others that have reached it remain: see `stead status`";
    }
    Status { ceiling: Some(tally.finish()), ..completed(message) }
}

/// The backups of a repository at one moment, and their fates.
struct Decided {
    backups: Vec<Backup>,
    aged: Vec<Aged>,
    fates: Vec<Fate>,
}

/// Runs an operation with `spec.prune.ceiling`. This function blocks.
pub(super) fn apply(
    repository: &Repository,
    spec: &CeilingSpec,
    (ancestry, cluster): (&Ancestry, &Cluster),
    now: Timestamp,
    observer: Observer<'_>,
) -> Result<Status> {
    let Cluster { world, run, .. } = cluster;
    let repository_name = name(&cluster.repository.metadata);
    let is_preview = run.spec.is_query();
    let ceiling = Ceiling::requested(spec, namespace(&run.metadata), now).ok_or_else(|| invalid(spec))?;
    let live = Live::new(world, &ceiling, repository_name, now);
    let previous = previous_result(world, run);
    let mut reader = Reader::new(repository, ancestry);
    let mut decide = |backups: Vec<Backup>| {
        let aged = reader.read(&backups)?;
        let fates = backups::decide(&aged, &ceiling, &ancestry.cluster, &live, now);
        Ok::<_, Error>(Decided { backups, aged, fates })
    };
    let lock = repository.lock_for_reading()?;
    let mut decided = decide(repository.list()?)?;
    let mut tally = Tally::new(now);
    let mut pruned = restic_repo::Pruned::default();
    let mut is_clean = false;
    if !is_preview && backups::must_prune(&decided.aged, &decided.fates, &ceiling, previous) {
        let errors = trim_all(repository, &decided, observer);
        drop(lock);
        let select = |backups| {
            decided = decide(backups)?;
            let expired =
                decided.backups.iter().zip(&decided.fates).filter(|(_, fate)| **fate == Fate::Remove);
            Ok::<_, Error>(expired.map(|(backup, _)| backup.clone()).collect())
        };
        pruned = repository.prune_completely(select, observer)?;
        if !pruned.damaged_backups.is_empty() {
            return Ok(not_pruned(repository, pruned.damaged_backups));
        }
        decided.record_failures(&pruned.removed, &errors);
        is_clean = pruned.protected_files == 0;
        if !is_clean {
            let time =
                previous.and_then(|result| result.oldest.as_ref()).map_or(ceiling.before, |time| time.0);
            let copy = format!("the unused data in repository {repository_name}");
            tally.keep(copy, Some(time), REFUSED, format!("backup ls {repository_name}"));
        }
    }
    if !is_clean && !is_preview {
        tally.stays(previous.and_then(|result| result.oldest.as_ref()).map_or(ceiling.before, |time| time.0));
    }
    let kept_backups = backups::count(&decided.aged, &decided.fates, &ceiling, repository_name, &mut tally);
    let mut status = finish(tally, spec, &format!("in {}", repository.location()), is_preview);
    if let Some(result) = &mut status.ceiling {
        result.kept_backups = kept_backups;
        result.versioning = repository.is_versioned();
    }
    Ok(Status { bytes_freed: pruned.bytes_freed, removed: pruned.removed, ..status })
}

/// Stores the smaller versions of backups. Returns the errors by the backups' IDs, because a full disk or a damaged
/// backup must not keep the prune from removing the others.
fn trim_all(repository: &Repository, decided: &Decided, observer: Observer<'_>) -> BTreeMap<String, String> {
    let mut errors = BTreeMap::new();
    for ((backup, aged), fate) in decided.backups.iter().zip(&decided.aged).zip(&decided.fates) {
        if let Fate::Trim(gaps) = fate
            && let Err(error) = smaller::trim(repository, backup, &aged.backup.volumes, gaps, observer)
        {
            errors.insert(backup.id.clone(), error.to_string());
        }
    }
    errors
}

impl Decided {
    /// Changes the fates of the backups that a prune was to remove or replace, and has left.
    fn record_failures(&mut self, removed: &[String], errors: &BTreeMap<String, String>) {
        for (backup, fate) in self.backups.iter().zip(&mut self.fates) {
            let message = match fate {
                Fate::Remove if !removed.contains(&backup.id) => REFUSED.to_owned(),
                Fate::Trim(_) => {
                    let error = errors.get(&backup.id).map_or("it has only just arrived", String::as_str);
                    format!("it could not be replaced by one without its older parts: {error}")
                }
                _ => continue,
            };
            *fate = Fate::Keep(Reason::Failed(message));
        }
    }
}
