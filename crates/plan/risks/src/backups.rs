//! The backups and archives that survive a loss, and the time that a restore takes.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::annotations::ARCHIVE;
use apimachinery::replication::Archive;
use apimachinery::time::human_duration;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use plan_core::World;
use plan_core::objects::{annotation, name, namespace};
use plan_core::storage::matching::volume_of;
use storage_plan::backup::coverage::{CLAIM_KIND, Catalog, Problem, UsableBackup};
use storage_plan::copies::list::{CopyList, ListedCopy};
use storage_plan::copies::{Role, StoredCopy, Version};
use storage_plan::restore::{RestorePhase, choice};

use crate::Scope;
use crate::loss::{Loss, is_up};
use crate::report::{BackupState, Mode, Recovery, Report, Subject};
use crate::workload::Workload;

/// The advice for data that has no backup elsewhere.
pub(crate) const SCHEDULE: &str =
    "schedule backups to storage outside the cluster, with `stead protect --backup-to`";

/// Reports whether each workload and PVC in the scope is backed up, before any loss.
pub fn backup_states(world: &World, scope: Scope<'_>, now: Timestamp) -> Report {
    let catalog = Catalog::new(world, now);
    let mut states = BTreeMap::new();
    for workload in plan_core::workload::Workload::all(world) {
        let reference = workload.reference();
        let subject = Subject::new(reference.kind(), workload.namespace(), reference.name());
        if scope.includes(&subject) {
            states.insert(subject, catalog.of_workload(workload));
        }
    }
    for workload in Workload::all(world).iter().filter(|workload| scope.includes(&workload.subject)) {
        let claims = workload.volumes().map(|(claim, _)| claim);
        states
            .entry(workload.subject.clone())
            .or_insert_with(|| catalog.of_owner(&workload.metadata, claims));
    }
    for claim in world.claims.iter() {
        let subject = Subject::new(CLAIM_KIND, namespace(&claim.metadata), name(&claim.metadata));
        if scope.includes(&subject) {
            states.insert(subject, catalog.of_claim(claim));
        }
    }
    let backups = states.into_iter().map(|(subject, coverage)| BackupState { subject, coverage });
    Report { backups: backups.collect(), ..Report::default() }
}

/// Returns the time of the newest backup of the whole cluster that survives, or the reason why there is none.
pub(crate) fn of_cluster(world: &World, loss: &Loss, now: Timestamp) -> Result<Timestamp, String> {
    let catalog = Catalog::new(world, now);
    surviving(world, loss, &catalog, catalog.all_of_cluster()).map(|backups| backups[0].time)
}

/// Returns the time of the backup that `stead restore` would choose for these lost PVCs of one group, or the reason why
/// there is none.
pub(crate) fn of_claims(
    world: &World,
    loss: &Loss,
    claims: &[&PersistentVolumeClaim],
    now: Timestamp,
) -> Result<Timestamp, String> {
    let catalog = Catalog::new(world, now);
    let mut by_claim = BTreeMap::new();
    for claim in claims {
        by_claim
            .insert(name(&claim.metadata), surviving(world, loss, &catalog, catalog.all_of_claim(claim))?);
    }
    let listed = |claim: &str, backup: &UsableBackup| {
        let copy = StoredCopy {
            role: Role::Backup,
            name: backup.id.clone(),
            volume: claim.to_owned(),
            namespace: String::new(),
            claim: claim.to_owned(),
            version: Version { time: backup.time, ..Version::default() },
            deleted_claim: None,
        };
        let is_group_partial =
            by_claim.values().any(|others| others.iter().all(|other| other.id != backup.id));
        ListedCopy {
            is_group_partial,
            ..ListedCopy::new(format!("backuprepository/{}", backup.repository), copy)
        }
    };
    let mut lists = BTreeMap::new();
    for (claim, backups) in &by_claim {
        let items = backups.iter().map(|backup| listed(claim, backup)).collect();
        lists.insert((*claim).to_owned(), CopyList { items, ..CopyList::default() });
    }
    let decision = choice::choose(&choice::Subject::of_lost(lists), &choice::Request::default());
    decision.chosen.map(|state| state.time).map_err(|_| "no backup has all of its PVCs".to_owned())
}

/// Returns the backups that survive, or the reason why none does.
fn surviving(
    world: &World,
    loss: &Loss,
    catalog: &Catalog<'_>,
    newest_first: Result<Vec<UsableBackup>, Problem>,
) -> Result<Vec<UsableBackup>, String> {
    let mut reason = None;
    let mut backups = Vec::new();
    for backup in newest_first.map_err(|problem| problem.message)? {
        let Some(place) = lost_place(world, loss, catalog, &backup.repository) else {
            backups.push(backup);
            continue;
        };
        reason.get_or_insert_with(|| match world.backup_repositories.len() {
            1 => format!("the only repository is {place}"),
            _ => format!("repository {} is {place}", backup.repository),
        });
    }
    if backups.is_empty() { Err(reason.unwrap_or_default()) } else { Ok(backups) }
}

/// Describes the place of a repository, if the loss includes it. The server's own namespace is never named.
fn lost_place(world: &World, loss: &Loss, catalog: &Catalog<'_>, repository: &str) -> Option<String> {
    let site = catalog.site(repository)?;
    let url = &world.backup_repositories.get("", repository)?.spec.url;
    if let Some(node) = site.nodes.iter().find(|node| loss.includes(node, Some(url)) || !is_up(world, node)) {
        return Some(format!("on node {node}"));
    }
    let claims = site.claims.iter().filter_map(|key| world.claims.get(&key.namespace, &key.name));
    let loses_volume =
        claims.filter_map(|claim| volume_of(world, claim)).any(|one| loss.destroys(world, one));
    // A server without a running pod may have its data anywhere.
    (loses_volume || site.nodes.is_empty()).then(|| "in this cluster".to_owned())
}

/// Returns the lag of the workload's archive, if that is current and survives the loss.
pub(crate) fn archive_lag(world: &World, loss: &Loss, workload: &Workload<'_>) -> Option<Duration> {
    let archive = Archive::parse(annotation(&workload.metadata, ARCHIVE)?)?;
    let Some(set) = archive.stateful_set else { return Some(archive.lag) };
    let keeper = Workload::of_set(world, world.stateful_sets.get(&workload.subject.namespace, set)?);
    let survives = archive.is_external
        || !(loss.is_all || keeper.volumes().any(|(_, volume)| loss.destroys(world, volume)));
    (survives && !keeper.members.is_empty() && !keeper.is_degraded()).then_some(archive.lag)
}

/// Describes the restore of a workload with the result of its last rehearsal.
pub(crate) fn restore(world: &World, workload: &Workload<'_>) -> Recovery {
    let subject = &workload.subject;
    let is_selected = |item: &String| {
        item.split_once('/').is_some_and(|(kind, name)| {
            name == subject.name && registry::by_name(kind).is_some_and(|kind| kind.kind == subject.kind)
        })
    };
    let rehearsals = world.restores.iter().filter(|restore| {
        restore.spec.rehearses_backup()
            && !restore.spec.dry_run
            && restore.status.phase >= RestorePhase::Completed
            && restore.source_namespace() == subject.namespace
            && restore.metadata.creation_timestamp >= workload.metadata.creation_timestamp
            && (restore.spec.only.is_empty() || restore.spec.only.iter().any(is_selected))
    });
    match rehearsals.max_by_key(|restore| &restore.metadata.creation_timestamp).map(|last| &last.status) {
        None => Recovery::new(Mode::Restore, "after a restore, which has not been rehearsed"),
        // Its duration is that of the wait for the other workload.
        Some(last) if last.passed.iter().any(is_selected) => {
            Recovery::new(Mode::Restore, "after a restore, which its last rehearsal has confirmed")
        }
        Some(last) if last.phase == RestorePhase::Failed => {
            Recovery::new(Mode::Unknown, "unknown: the last rehearsal of a restore failed")
        }
        Some(last) => {
            let seconds = last.duration_seconds.unwrap_or(0).unsigned_abs();
            let text = format!(
                "after a restore: the last rehearsal took {}",
                human_duration(Duration::from_secs(seconds))
            );
            Recovery { mode: Mode::Restore, seconds: Some(seconds), text }
        }
    }
}
