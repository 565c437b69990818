//! Lists, verifies or prunes an open repository. The CLI also calls this when no cluster has the repository.

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::inject::Clock;
use apimachinery::size::format_bytes;
use plan_core::World;
use plan_core::objects::namespace;
use restic_repo::{Backup, Observer, Origin, Repository, Share};
use storage_plan::backup::ancestry::{Ancestry, Provenance};
use storage_plan::backup::maintenance::expiry::{self, Candidate, Verdict};
use storage_plan::backup::maintenance::reasons::DAMAGED;
use storage_plan::backup::maintenance::{
    BackupMaintenance, BackupMaintenanceSpec, BackupMaintenanceStatus as Status, ListedBackup, PruneSpec,
    remnant,
};
use storage_plan::backup::{BackupRepository, Phase, SYSTEM_NAMESPACE};
use storage_plan::operation::Reason;

use super::{ceiling, list, smaller};
use crate::ancestry::provenance;
use crate::layout::Catalog;
use crate::{Error, Result};

/// The number of IDs or paths that a message names.
const MAX_NAMED: usize = 5;
const REPAIR_ADVICE: &str = "a new backup repairs the data that the volumes still have, and `stead backup prune \
                             --remove ID` removes a backup that stays damaged";

/// The running cluster that has a repository.
pub(super) struct Cluster {
    pub(super) world: World,
    pub(super) repository: Arc<BackupRepository>,
    pub(super) run: Arc<BackupMaintenance>,
}

/// Like [`execute`], in the leader. A ceiling and the expiry of backups depend on the cluster's objects.
pub(super) fn execute_in(
    repository: &Repository,
    (ancestry, cluster): (&Ancestry, &Cluster),
    clock: &Clock,
    observer: Observer<'_>,
) -> Result<Status> {
    let spec = &cluster.run.spec;
    let scope = (ancestry, namespace(&cluster.run.metadata));
    match spec.prune.as_ref().and_then(|prune| prune.ceiling.as_ref()) {
        Some(limit) => ceiling::apply(repository, limit, (ancestry, cluster), clock.now(), observer),
        None if spec.list.is_some() => list_visible(repository, scope, Some(cluster), clock),
        None => execute(repository, spec, scope, clock, observer),
    }
}

fn is_visible(backup: &Backup, (ancestry, namespace): (&Ancestry, &str)) -> bool {
    namespace == SYSTEM_NAMESPACE
        || provenance(ancestry, backup).is_ancestor()
            && backup.origin().namespace.is_none_or(|scope| scope == namespace)
}

fn list_visible(
    repository: &Repository,
    scope: (&Ancestry, &str),
    cluster: Option<&Cluster>,
    clock: &Clock,
) -> Result<Status> {
    let backups = list::list(repository, scope, cluster, |backup| is_visible(backup, scope), clock.now())?;
    let message = format!("found {}", count(backups.len()));
    Ok(Status { kept: backups.len() as u64, backups, ..completed(message) })
}

/// Runs an operation on behalf of a cluster's namespace, and returns its final status. This function blocks.
///
/// # Errors
///
/// Fails if the repository is locked or cannot be accessed, or a named backup cannot be removed.
pub fn execute(
    repository: &Repository,
    spec: &BackupMaintenanceSpec,
    (cluster, namespace): (&Ancestry, &str),
    clock: &Clock,
    observer: Observer<'_>,
) -> Result<Status> {
    let is_visible = |backup: &Backup| is_visible(backup, (cluster, namespace));
    if let Some(spec) = &spec.prune {
        return prune(repository, spec, (cluster, namespace), clock, observer);
    }
    let Some(spec) = &spec.verify else {
        return list_visible(repository, (cluster, namespace), None, clock);
    };
    let share = spec.since.as_ref().map_or(Share::All, |since| Share::Due(since.0, clock.now()));
    let found = repository.verify(is_visible, share, observer)?;
    let location = repository.location();
    let files = abbreviate(&found.damaged_files);
    let files = if files.is_empty() { files } else { format!(" (corrupt or missing: {files})") };
    Ok(if !found.damaged_backups.is_empty() {
        let ids = abbreviate(&found.damaged_backups);
        damaged(
            format!("these backups in {location} are damaged: {ids}{files}; {REPAIR_ADVICE}"),
            found.damaged_backups,
        )
    } else if !files.is_empty() {
        let advice = "all backups can be restored, and `stead backup prune` removes the damage";
        damaged(format!("{location} has damaged files{files}; {advice}"), Vec::new())
    } else if found.backups == 0 {
        completed(format!("{location} has no finished backup, so nothing was verified"))
    } else {
        let [read, stored] = [found.bytes_read, found.bytes_stored].map(format_bytes);
        completed(format!(
            "verified {} in {location}: read {read} of {stored} and found no errors",
            count(found.backups)
        ))
    })
}

fn prune(
    repository: &Repository,
    spec: &PruneSpec,
    (ancestry, namespace): (&Ancestry, &str),
    clock: &Clock,
    observer: Observer<'_>,
) -> Result<Status> {
    let refused = |message| Error::Classified(Reason::RemovalRefused, message);
    let decide = |backups: &[Backup]| {
        let mut catalog = Catalog::new(repository);
        let candidates = backups.iter().map(|backup| candidate(&mut catalog, ancestry, backup));
        let candidates = candidates.collect::<Result<Vec<_>, _>>()?;
        let verdicts = expiry::decide(&candidates, spec, (&ancestry.cluster, namespace), clock.now());
        Ok((verdicts.map_err(|refusal| refused(refusal.to_string()))?, candidates))
    };
    let notes =
        if spec.retention.is_empty() { BTreeMap::new() } else { shrink(repository, spec, decide, observer)? };
    let mut considered = 0;
    let mut foreign = 0;
    let mut newest = String::new();
    let select = |backups: Vec<Backup>| {
        let (verdicts, _) = decide(&backups)?;
        considered = verdicts.iter().filter(|verdict| **verdict != Verdict::Ignore).count();
        if considered == 0
            && let Some(id) = &spec.cluster
        {
            let message = format!(
                "{} has no backups of cluster {id:?}: see `stead backup ls -o json`",
                repository.location()
            );
            return Err(refused(message));
        }
        foreign = backups.len() - considered;
        newest = describe_newest(&backups, &verdicts, &notes);
        let expired = backups.into_iter().zip(verdicts).filter(|(_, verdict)| *verdict == Verdict::Remove);
        Ok(expired.map(|(backup, _)| backup).collect())
    };
    let pruned = repository.prune(select, spec.dry_run, observer)?;
    let location = repository.location();
    if !pruned.damaged_backups.is_empty() {
        return Ok(not_pruned(repository, pruned.damaged_backups));
    }
    let removed = count(pruned.removed.len());
    let kept = considered - pruned.removed.len();
    let freed = format_bytes(pruned.bytes_freed);
    let mut message = match spec.dry_run {
        true => format!("would remove {removed} from {location}, keep {kept} and free about {freed}"),
        false => format!("removed {removed} from {location}, kept {kept} and freed {freed}"),
    };
    message += &newest;
    if foreign > 0 && namespace == SYSTEM_NAMESPACE && spec.schedule.is_none() {
        message +=
            &format!("; ignored {} of other clusters or earlier releases (see --cluster-id)", count(foreign));
    }
    if pruned.protected_files > 0 {
        message += &format!(
            "; the storage refused to delete {} files: if it is append-only, prune on its server",
            pruned.protected_files
        );
    }
    Ok(Status {
        bytes_freed: pruned.bytes_freed,
        kept: kept as u64,
        removed: pruned.removed,
        ..completed(message)
    })
}

/// Stores the remnants of the expired backups that have the newest copy of a volume. They make those redundant for the
/// prune. Returns a note for each backup that stays as it is, because a failure must not prevent the prune.
fn shrink(
    repository: &Repository,
    spec: &PruneSpec,
    decide: impl Fn(&[Backup]) -> Result<(Vec<Verdict>, Vec<Candidate>)>,
    observer: Observer<'_>,
) -> Result<BTreeMap<String, String>> {
    let _lock = repository.lock_for_reading()?;
    let backups = repository.list()?;
    let (verdicts, candidates) = decide(&backups)?;
    let mut notes = BTreeMap::new();
    for ((backup, verdict), candidate) in backups.iter().zip(verdicts).zip(candidates) {
        let Verdict::Newest(needed) = verdict else { continue };
        let remnants = remnant::select(&candidate.volumes, &needed);
        if backup.origin().namespace.is_some() && remnants.iter().all(|remnant| remnant.gaps.is_empty()) {
            continue;
        }
        let store = |remnant| smaller::store_remnant(repository, backup, remnant, observer).map(drop);
        if spec.dry_run {
            notes.insert(backup.id.clone(), "; it would lose all other data".to_owned());
        } else if let Err(error) = remnants.iter().try_for_each(store) {
            notes.insert(backup.id.clone(), format!("; its other data stays too: {error}"));
        }
    }
    Ok(notes)
}

pub(super) fn not_pruned(repository: &Repository, damaged_backups: Vec<String>) -> Status {
    let (location, ids) = (repository.location(), abbreviate(&damaged_backups));
    let message =
        format!("{location} was not pruned, because these backups are damaged: {ids}; {REPAIR_ADVICE}");
    damaged(message, damaged_backups)
}

/// Names the expired backups that are kept, and the way to remove them.
fn describe_newest(backups: &[Backup], verdicts: &[Verdict], notes: &BTreeMap<String, String>) -> String {
    let kept = backups.iter().zip(verdicts).filter_map(|(backup, verdict)| {
        let Verdict::Newest(names) = verdict else { return None };
        let note = notes.get(&backup.id).map_or("", String::as_str);
        Some(format!("{} ({}{note})", backup.id, abbreviate(names)))
    });
    match abbreviate(&kept.collect::<Vec<_>>()) {
        none if none.is_empty() => none,
        kept => format!(
            "; these expired backups have the newest copy of a volume, and stay until `stead backup prune --remove \
             ID`: {kept}"
        ),
    }
}

pub(super) fn candidate(
    catalog: &mut Catalog<'_>,
    ancestry: &Ancestry,
    backup: &Backup,
) -> Result<Candidate> {
    let Origin { cluster, schedule, .. } = backup.origin();
    Ok(Candidate {
        id: backup.full_id(),
        time: backup.started_at,
        finished_at: backup.finished_at,
        cluster,
        namespace: backup.owning_namespace(),
        schedule,
        is_remnant: backup.is_remnant(),
        is_stamped: backup.origin().stamp.is_some(),
        is_diverged: provenance(ancestry, backup) == Provenance::Diverged,
        missing: backup.missing().into_iter().map(str::to_owned).collect(),
        volumes: catalog.volumes_of(backup)?,
    })
}

/// Describes a backup without the names of objects that `viewer` may not see.
pub(super) fn listed(backup: Backup, viewer: &str) -> ListedBackup {
    let is_visible = |name: &&str| viewer == SYSTEM_NAMESPACE || name.starts_with(&format!("{viewer}/"));
    let visible =
        |names: Vec<&str>| names.into_iter().filter(is_visible).map(str::to_owned).collect::<Vec<_>>();
    let mut missing = visible(backup.missing());
    let skipped = visible(backup.skipped());
    if missing.len() < backup.missing().len() {
        missing.push("other volumes".to_owned());
    }
    let Origin { cluster, namespace, .. } = backup.origin();
    let Backup { id, started_at, host: node, description: contents, size, added_bytes: added, .. } = backup;
    ListedBackup {
        id,
        time: started_at.to_string(),
        node,
        contents,
        cluster,
        namespace,
        size,
        added,
        missing,
        skipped,
        ..ListedBackup::default()
    }
}

pub(super) fn completed(message: String) -> Status {
    Status { phase: Phase::Completed, message, ..Status::default() }
}

pub(super) fn damaged(message: String, damaged: Vec<String>) -> Status {
    Status { phase: Phase::Failed, reason: Some(DAMAGED.to_owned()), message, damaged, ..Status::default() }
}

pub(super) fn count(backups: usize) -> String {
    format!("{backups} backup{}", if backups == 1 { "" } else { "s" })
}

pub(super) fn abbreviate(names: &[String]) -> String {
    match names.split_at_checked(MAX_NAMED) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}
