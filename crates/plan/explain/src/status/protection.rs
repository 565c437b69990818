//! The data that a failure or a mistake would lose.

use jiff::{SignedDuration, Timestamp};
use plan_core::World;
use plan_core::identity::display_name;
use plan_core::inventory::{self, SharedVolume};
use plan_core::nodes::workload_nodes;
use plan_core::objects::{name, namespace};
use plan_core::storage::matching::volume_of;
use plan_core::workload::{Workload, WorkloadRef};
use storage_plan::backup::coverage::{Catalog, Coverage, Problem, Reason};
use storage_plan::backup::{BackupSchedule, exclusion, selection, site};
use storage_plan::protection::{OtherData, has_own_replication, protects, selects};

use super::Category::{Advice, Unprotected};
use super::Finding;
use crate::namespace_flag;

/// A user who cannot see the cluster's schedules takes a backup of at most this age for a scheduled one.
const SCHEDULED_AGE: SignedDuration = SignedDuration::from_hours(48);
const NEVER_BACKED_UP: &str = "no backup since it was created";
const NOT_SCHEDULED: &str = "no backups are scheduled";

pub(super) fn findings(
    world: &World,
    catalog: &Catalog<'_>,
    workloads: &[Workload<'_>],
    now: Timestamp,
) -> Vec<Finding> {
    let mut findings = repository_volumes(world, catalog);
    for (owner, paths) in inventory::survey(world) {
        let object = display_name(&owner);
        let arguments = format!("edit {object}{}", namespace_flag(&owner.namespace));
        findings.extend(paths.iter().map(|path| {
            let message = format!("no backup includes {path}: {}", path.advice());
            Finding::new(Unprotected, message, &arguments).about(&owner.namespace, &object)
        }));
    }
    for &workload in workloads {
        findings.extend(shared_volume(world, workload));
        let backups = backups(world, workload, catalog.of_workload(workload), now);
        // The advice to run `protect` covers the local copies too. Once it has run, they do not wait for a backup.
        let is_protected = world.backup_schedules.iter().any(|schedule| protects(schedule, workload));
        let local_copies =
            if backups.is_none() || is_protected { local_copies(world, workload) } else { None };
        findings.extend(backups.into_iter().chain(local_copies));
    }
    // The volumes that every backup skips, although the user has not excluded them.
    for claim in world.claims.iter() {
        if volume_of(world, claim).is_none() || selection::is_excluded(world, claim) {
            continue;
        }
        findings.extend(exclusion::problem(claim).map(|message| {
            let ns = namespace(&claim.metadata);
            let object = format!("pvc/{}", name(&claim.metadata));
            Finding::new(Advice, message, &format!("edit {object}{}", namespace_flag(ns))).about(ns, object)
        }));
        if let Some(Err(gap)) = selection::claim_source(world, claim) {
            let finding = Finding::new(
                Unprotected,
                format!("backups skip it: {}", gap.reason),
                &format!("describe pv {}", gap.volume),
            );
            findings
                .push(finding.about(namespace(&claim.metadata), format!("pvc/{}", name(&claim.metadata))));
        }
    }
    findings
}

/// Returns the volumes of a repository's server in the cluster, which make each backup larger than the last.
fn repository_volumes(world: &World, catalog: &Catalog<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for repository in world.backup_repositories.iter().map(|repository| name(&repository.metadata)) {
        for claim in catalog.site(repository).into_iter().flat_map(|site| site.included_claims(world)) {
            let message =
                format!("it holds repository {repository}, so each backup stores the earlier ones again");
            let finding = Finding::new(Unprotected, message, &site::exclusion(claim));
            findings.push(finding.about(&claim.namespace, format!("pvc/{}", claim.name)));
        }
    }
    findings
}

fn shared_volume(world: &World, workload: Workload<'_>) -> Option<Finding> {
    let Workload::Deployment(deployment) = workload else { return None };
    let shared = SharedVolume::of(world, deployment)?;
    let verb = match shared.is_during_updates {
        true => format!("patch -p '{}'", SharedVolume::RECREATE_PATCH),
        false => "scale --replicas=1".to_owned(),
    };
    Some(Finding::of_workload(Unprotected, workload, shared.to_string(), &verb))
}

/// Advises `stead protect` for everything that the user may protect, so that one command serves all workloads.
fn protect_all(world: &World, category: super::Category, ns: &str, message: &str) -> Finding {
    let arguments = match world.is_hidden("BackupRepository") {
        true => format!("protect{}", namespace_flag(ns)),
        false
            if storage_plan::backup::resolve_repository(
                world,
                storage_plan::backup::SYSTEM_NAMESPACE,
                "",
            )
            .is_ok() =>
        {
            "protect".to_owned()
        }
        false => "protect --backup-to REPOSITORY".to_owned(),
    };
    Finding::new(category, message, &arguments)
}

fn protect(world: &World, category: super::Category, workload: Workload<'_>, message: &str) -> Finding {
    let ns = workload.namespace();
    protect_all(world, category, ns, message).about(ns, workload.reference().to_string())
}

pub(super) fn of_other_data(
    world: &World,
    catalog: &Catalog<'_>,
    data: &OtherData<'_>,
    now: Timestamp,
) -> Option<Finding> {
    let ns = data.namespace();
    let finding = match data.coverage(catalog) {
        Coverage::Problem(problem) => match problem.reason {
            Reason::NeverBackedUp => protect_all(world, Unprotected, ns, NEVER_BACKED_UP),
            // These have the findings of their PVCs.
            Reason::Skipped | Reason::StoresRepository => return None,
            _ => protect_all(world, Unprotected, ns, &problem.message),
        },
        Coverage::Backup(last) if !is_scheduled(world, ns, last.time, now) => {
            protect_all(world, Unprotected, ns, NOT_SCHEDULED)
        }
        Coverage::Backup(_) => {
            let Some(workload) = data.workload() else {
                let message = "has backups, but no periodic snapshots or rehearsals: those need a workload";
                return Some(
                    Finding::new(Advice, message, &format!("risks{}", namespace_flag(ns)))
                        .about(ns, data.subject()),
                );
            };
            match world.backup_schedules.iter().find(|schedule| selects(schedule, ns, workload)) {
                Some(schedule) => of_protection(schedule, ns, workload, true)?,
                None => without_snapshots(world, ns, workload)?,
            }
        }
    };
    Some(finding.about(ns, data.subject()))
}

fn is_scheduled(world: &World, ns: &str, last_backup: Timestamp, now: Timestamp) -> bool {
    world.backup_schedules.iter().any(|schedule| schedule.covers(ns) && !schedule.spec.suspend)
        || (world.is_hidden("Node") && now.duration_since(last_backup) < SCHEDULED_AGE)
}

fn backups(world: &World, workload: Workload<'_>, coverage: Coverage, now: Timestamp) -> Option<Finding> {
    let last = match coverage {
        Coverage::Backup(last) => last,
        Coverage::Problem(problem) => return Some(missing_backup(world, workload, &problem)),
    };
    let is_scheduled = is_scheduled(world, workload.namespace(), last.time, now);
    (!is_scheduled).then(|| protect(world, Unprotected, workload, NOT_SCHEDULED))
}

fn missing_backup(world: &World, workload: Workload<'_>, problem: &Problem) -> Finding {
    let message = &problem.message;
    match problem.reason {
        Reason::NeverBackedUp => protect(world, Unprotected, workload, NEVER_BACKED_UP),
        Reason::NewVolume | Reason::Lost | Reason::Unavailable => {
            protect(world, Unprotected, workload, message)
        }
        // Another backup to the same repository would change nothing.
        Reason::Skipped | Reason::StoresRepository => {
            Finding::of_workload(Unprotected, workload, message, "risks")
        }
    }
}

fn local_copies(world: &World, workload: Workload<'_>) -> Option<Finding> {
    let ns = workload.namespace();
    let standby_copies =
        || workload.claims(world).map(|claim| world.standby_copies.get(ns, name(&claim.metadata)));
    if let Some(schedule) = world.backup_schedules.iter().find(|schedule| protects(schedule, workload)) {
        let is_synced = standby_copies().all(|copy| copy.is_some_and(|copy| copy.sync_time().is_some()));
        return of_protection(schedule, ns, workload.reference(), is_synced);
    }
    let needs_standby = workload_nodes(world).nth(1).is_some() && !has_own_replication(workload);
    if needs_standby && standby_copies().any(|copy| copy.is_none()) {
        return Some(protect(world, Unprotected, workload, "no standby copy on another node"));
    }
    without_snapshots(world, ns, workload.reference())
}

/// Returns the part of its protection that a workload lacks. `is_synced` says whether its standby copies are complete.
fn of_protection(
    schedule: &BackupSchedule,
    ns: &str,
    workload: WorkloadRef<'_>,
    is_synced: bool,
) -> Option<Finding> {
    let error = &schedule.status.protection_error;
    if !error.is_empty() {
        let meta = &schedule.metadata;
        let arguments = format!("describe backupschedule/{}{}", name(meta), namespace_flag(namespace(meta)));
        let message = format!("snapshots and standby copies are not up to date: {error}");
        return Some(Finding::new(Unprotected, message, &arguments).about(ns, workload.to_string()));
    }
    let (category, message) =
        match schedule.status.protected.iter().find(|entry| entry.is_about(ns, workload)) {
            None => (Unprotected, "its snapshots and standby copies are not set up yet".to_owned()),
            Some(entry) if !entry.skipped.is_empty() => (Unprotected, entry.skipped.join("; ")),
            Some(entry) if entry.standby && !is_synced => {
                (Unprotected, "no complete standby copy on another node".to_owned())
            }
            Some(entry) if !entry.limits.is_empty() => (Advice, entry.limits.join("; ")),
            Some(_) => return None,
        };
    let arguments = match workload {
        WorkloadRef::Custom(_) => format!("risks{}", namespace_flag(ns)),
        _ => format!("risks {}{}", workload.argument(), namespace_flag(ns)),
    };
    Some(Finding::new(category, message, &arguments).about(ns, workload.to_string()))
}

fn without_snapshots(world: &World, ns: &str, workload: WorkloadRef<'_>) -> Option<Finding> {
    let group = storage_plan::group::of_workload(world, ns, workload)?;
    let has_snapshots =
        world.snapshot_schedules.in_namespace(ns).any(|schedule| group.contains(schedule.workload()));
    (!has_snapshots)
        .then(|| protect_all(world, Advice, ns, "no snapshots are scheduled").about(ns, workload.to_string()))
}
