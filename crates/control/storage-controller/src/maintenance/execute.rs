//! Lists, verifies or prunes an open repository. The CLI also calls this when no cluster has the repository.

use apimachinery::inject::Clock;
use apimachinery::size::format_bytes;
use restic_repo::{Backup, Observer, Origin, Repository, Share};
use storage_plan::backup::ancestry::{Ancestry, Provenance};
use storage_plan::backup::maintenance::expiry::{self, Candidate, Verdict};
use storage_plan::backup::maintenance::reasons::DAMAGED;
use storage_plan::backup::maintenance::{
    BackupMaintenanceSpec, BackupMaintenanceStatus as Status, ListedBackup, PruneSpec,
};
use storage_plan::backup::{Phase, SYSTEM_NAMESPACE};
use storage_plan::operation::Reason;

use crate::ancestry::provenance;
use crate::layout::Catalog;
use crate::{Error, Result};

/// The number of IDs or paths that a message names.
const MAX_NAMED: usize = 5;
const REPAIR_ADVICE: &str = "a new backup repairs the data that the volumes still have, and `stead backup prune \
                             --remove ID` removes a backup that stays damaged";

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
    let is_visible = |backup: &Backup| {
        let origin = backup.origin();
        namespace == SYSTEM_NAMESPACE
            || provenance(cluster, backup).is_ancestor()
                && origin.namespace.is_none_or(|scope| scope == namespace)
    };
    if let Some(spec) = &spec.prune {
        return prune(repository, spec, (cluster, namespace), clock, observer);
    }
    let Some(spec) = &spec.verify else {
        let backups: Vec<_> = repository
            .list()?
            .into_iter()
            .filter(is_visible)
            .map(|backup| listed(backup, namespace))
            .collect();
        let message = format!("found {}", count(backups.len()));
        return Ok(Status { kept: backups.len() as u64, backups, ..completed(message) });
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
    let mut considered = 0;
    let mut foreign = 0;
    let mut newest = String::new();
    let refused = |message| Error::Classified(Reason::RemovalRefused, message);
    let select = |backups: Vec<Backup>| {
        let mut catalog = Catalog::new(repository);
        let candidates = backups.iter().map(|backup| candidate(&mut catalog, ancestry, backup));
        let candidates = candidates.collect::<Result<Vec<_>, _>>()?;
        let verdicts = expiry::decide(&candidates, spec, (&ancestry.cluster, namespace), clock.now());
        let verdicts = verdicts.map_err(|refusal| refused(refusal.to_string()))?;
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
        newest = describe_newest(&backups, &verdicts);
        let expired = backups.into_iter().zip(verdicts).filter(|(_, verdict)| *verdict == Verdict::Remove);
        Ok(expired.map(|(backup, _)| backup).collect())
    };
    let pruned = repository.prune(select, spec.dry_run, observer)?;
    let location = repository.location();
    if !pruned.damaged_backups.is_empty() {
        let ids = abbreviate(&pruned.damaged_backups);
        let message =
            format!("{location} was not pruned, because these backups are damaged: {ids}; {REPAIR_ADVICE}");
        return Ok(damaged(message, pruned.damaged_backups));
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

/// Names the expired backups that are kept, and the way to remove them.
fn describe_newest(backups: &[Backup], verdicts: &[Verdict]) -> String {
    let kept = backups.iter().zip(verdicts).filter_map(|(backup, verdict)| match verdict {
        Verdict::Newest(names) => Some(format!("{} ({})", backup.id, abbreviate(names))),
        _ => None,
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
    let Origin { cluster, namespace, schedule, .. } = backup.origin();
    Ok(Candidate {
        id: backup.full_id(),
        time: backup.started_at,
        finished_at: backup.finished_at,
        cluster,
        namespace,
        schedule,
        is_stamped: backup.origin().stamp.is_some(),
        is_diverged: provenance(ancestry, backup) == Provenance::Diverged,
        missing: backup.missing().into_iter().map(str::to_owned).collect(),
        volumes: catalog.volumes_of(backup)?,
    })
}

/// Describes a backup without the names of objects that `viewer` may not see.
fn listed(backup: Backup, viewer: &str) -> ListedBackup {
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
