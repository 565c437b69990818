//! Reads the repository of a protection, and reports where it is and what it holds.

use anyhow::{Result, anyhow};
use plan_core::World;
use plan_core::objects::{name, namespace};
use plan_core::workload::Workload;
use storage_plan::backup::ancestry::Ancestry;
use storage_plan::backup::coverage::{Catalog, Coverage, Reason};
use storage_plan::backup::maintenance::ListedBackup;
use storage_plan::backup::site::{self, Site};
use storage_plan::backup::{BackupRepository, BackupSchedule, SYSTEM_NAMESPACE};

use super::recovery::{self, Subject};
use crate::data::backup::access;
use crate::session::Session;
use crate::verbs::risks::add_coverage;

/// The kinds that tell whether a server is in the cluster.
const SITE_KINDS: [&str; 7] =
    ["Ingress", "Namespace", "Node", "PersistentVolume", "PersistentVolumeClaim", "Pod", "Service"];

/// Has the leader check the repository, and returns its backups. Tells an administrator about those of other clusters.
pub(super) async fn check(session: &Session, schedule: &BackupSchedule) -> Result<Vec<ListedBackup>> {
    let repository = &schedule.spec.repository;
    if !session.may_back_up(SYSTEM_NAMESPACE).await? {
        return access::check(session, repository).await;
    }
    let listed = access::check(&session.in_namespace(SYSTEM_NAMESPACE), repository).await?;
    let world = session.world(&["Namespace"]).await?;
    let Some(system) = world.namespaces.get("", SYSTEM_NAMESPACE) else { return Ok(listed) };
    let ancestry = Ancestry::read(&system.metadata);
    let is_foreign = |cluster: &str| cluster != ancestry.cluster && !ancestry.descends_from(cluster);
    let foreign: Vec<_> =
        listed.iter().filter(|backup| backup.cluster.as_deref().is_some_and(is_foreign)).collect();
    if let Some(newest) = foreign.last() {
        let count =
            if foreign.len() == 1 { "1 backup".to_owned() } else { format!("{} backups", foreign.len()) };
        let program = session.flags.program();
        writeln!(
            session.out,
            "The repository has {count} of another cluster, the newest from {}. They are never pruned from here.",
            newest.time
        );
        writeln!(
            session.out,
            "`{program} backup ls` lists them, and `{program} restore WORKLOAD -n NAMESPACE` offers them."
        );
    }
    Ok(listed)
}

/// Returns whether the schedule's repository has a usable backup of each workload, as far as a backup can provide that.
pub(super) async fn covers(
    scope: &Session,
    world: &World,
    schedule: &BackupSchedule,
    workloads: &[Workload<'_>],
) -> Result<bool> {
    let mut world = world.clone();
    // Without the leader's answers, the records of the workloads decide.
    world.hide((storage_plan::backup::API_VERSION, "BackupRepository"));
    let namespace = (!scope.namespace.is_empty()).then_some(&*scope.namespace);
    add_coverage(scope, namespace, &mut world).await.map_err(|error| anyhow!("{error}"))?;
    let catalog = Catalog::new(&world, jiff::Timestamp::now());
    // A namespace's user may have named the repository by its URL, or not at all.
    let reference = &schedule.spec.repository;
    let is_name = !reference.is_empty() && !reference.contains([':', '/']);
    let others = super::other_data(&world, schedule);
    let coverage = workloads.iter().map(|workload| catalog.of_workload(*workload));
    Ok(coverage.chain(others.iter().map(|data| data.coverage(&catalog))).all(|coverage| match coverage {
        Coverage::Backup(backup) => {
            !is_name
                || backup.repository == *reference
                || schedule.spec.also_to.as_ref() == Some(&backup.repository)
        }
        Coverage::Problem(problem) => matches!(problem.reason, Reason::Skipped | Reason::StoresRepository),
    }))
}

/// Prints what a recovery needs, and warns if a repository would not survive the cluster.
pub(crate) async fn print_recovery(session: &Session, schedule: &BackupSchedule) -> Result<()> {
    print_recovery_from(session, schedule, &schedule.spec.repository).await?;
    let Some(second) = &schedule.spec.also_to else { return Ok(()) };
    writeln!(
        session.out,
        "The second repository is enough by itself. If both survive, use the one with the later backup in `stead \
         backup ls`."
    );
    print_recovery_from(session, schedule, second).await
}

async fn print_recovery_from(session: &Session, schedule: &BackupSchedule, reference: &str) -> Result<()> {
    let repositories = session.repositories().await?.unwrap_or_default();
    let Some(repository) = repositories.iter().find(|known| known.matches(reference)) else {
        writeln!(session.out, "An administrator has the location and the password of the backups.");
        return Ok(());
    };
    let settings = session.settings_of(repository).await;
    let world = session.world(&["Namespace"]).await?;
    let ancestry = world.namespaces.get("", SYSTEM_NAMESPACE).map(|system| Ancestry::read(&system.metadata));
    let subject = match schedule.spec.all_namespaces {
        true => Subject::Cluster(ancestry.as_ref().map(|ancestry| &*ancestry.cluster)),
        false => Subject::Namespace(namespace(&schedule.metadata)),
    };
    write!(
        session.out,
        "{}",
        recovery::describe(repository, settings.as_ref(), subject, &session.flags.program())
    );
    warn_if_local(session, repository).await
}

async fn warn_if_local(session: &Session, repository: &BackupRepository) -> Result<()> {
    let url = &repository.spec.url;
    if let Some(node) = &repository.spec.node {
        writeln!(
            session.err,
            "warning: {url} is a directory on node {node}: unless it is a network mount, the backups are lost with that machine"
        );
        return Ok(());
    }
    let world = session.in_namespace("").world(&SITE_KINDS).await?;
    let Some(site) = Site::of(&world, repository) else { return Ok(()) };
    writeln!(
        session.err,
        "warning: the server of {url} runs in this cluster, so the backups are lost with it: use storage elsewhere"
    );
    for claim in site.included_claims(&world) {
        writeln!(
            session.err,
            "warning: pvc/{} holds repository {}, so each backup stores the earlier ones again. To exclude it from backups:",
            claim.name,
            name(&repository.metadata)
        );
        writeln!(session.err, "  {} {}", session.flags.program(), site::exclusion(claim));
    }
    Ok(())
}
