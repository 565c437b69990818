//! Compares the PVCs that a takeover holds with their backups, and records the result of [`missed::decide`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use jiff::Timestamp;
use plan_core::fencing::is_lost;
use plan_core::nodes::{is_ready, is_silent, workload_nodes};
use plan_core::objects::{name, namespace};
use plan_core::{Plan, World};
use restic_repo::Repository;
use storage_plan::backup::ancestry::Ancestry;
use storage_plan::backup::maintenance::{BackupMaintenance, BackupMaintenanceStatus};
use storage_plan::backup::missed::{self, BackupRef, State, Verdict};
use storage_plan::backup::{Phase, SYSTEM_NAMESPACE};
use storage_plan::copies::{Role, StoredCopy};
use storage_plan::placement::{Location, home};
use storage_plan::standby;
use storage_plan::volume_move::Unit;
use tokio::time::timeout;

use super::execute::completed;
use crate::ancestry::{listed, newest_first};
use crate::copies::on_node;
use crate::layout::{Catalog, StoredVolume};
use crate::{Context, Error, ErrorContext, Result, blocking};

/// The time for a repository or a node to respond. The listing of a repository that has responded can take longer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The held PVCs of one pod.
struct Subject {
    namespace: String,
    /// The names of the PVs, by those of their PVCs.
    volumes: BTreeMap<String, String>,
    /// The nodes whose copies may be served. The comparison fails if one that is Ready does not respond.
    serving: BTreeSet<String>,
    /// The result of an earlier comparison.
    verdict: Option<Verdict>,
    /// The node on which the pod would mount all volumes, if that is certain.
    home: Option<String>,
}

/// Returns the final status. A failure is not retried, because a user is waiting.
pub(super) async fn run(cx: &Context, run: &BackupMaintenance) -> BackupMaintenanceStatus {
    match compare(cx, missed::needs_all_nodes(run)).await {
        Ok(()) => completed("compared the held PVCs with their backups".to_owned()),
        Err(error) => BackupMaintenanceStatus {
            phase: Phase::Failed,
            reason: Some(error.reason().as_str().to_owned()),
            message: error.to_string(),
            ..BackupMaintenanceStatus::default()
        },
    }
}

async fn compare(cx: &Context, needs_all_nodes: bool) -> Result<()> {
    let subjects = Arc::new(subjects(&cx.informers.world(), needs_all_nodes));
    let repositories = cx.readable_repositories(SYSTEM_NAMESPACE, true);
    let reads: Vec<_> =
        repositories.iter().map(|name| in_repository(cx, name, Arc::clone(&subjects))).collect();
    let found = try_join_all(reads).await?;
    for (index, subject) in subjects.iter().enumerate() {
        let backups: Vec<_> = found.iter().filter_map(|all| all[index].clone()).collect();
        let verdict = match decide(cx, subject, &backups).await {
            Ok(verdict) if verdict.is_some() && verdict == subject.verdict => continue,
            Ok(verdict) => verdict,
            // These PVCs stay held, and must not hold up the others.
            Err(error) => {
                tracing::warn!(subject.namespace, ?subject.volumes, "cannot compare with the backups: {error}");
                continue;
            }
        };
        let actions = {
            let world = cx.informers.world();
            let claims =
                subject.volumes.keys().filter_map(|claim| world.claims.get(&subject.namespace, claim));
            claims
                .filter(|claim| missed::is_held(claim))
                .map(|claim| missed::record(claim, verdict.as_ref()))
                .collect()
        };
        cx.executor.execute(&Plan { actions, ..Plan::default() }).await?;
    }
    Ok(())
}

/// Returns the verdict on a subject. An earlier one is not decided again, because a promotion may have followed it.
async fn decide(cx: &Context, subject: &Subject, backups: &[(BackupRef, State)]) -> Result<Option<Verdict>> {
    match (&subject.verdict, &subject.home) {
        (None, _) if backups.is_empty() => Ok(None),
        (None, _) => Ok(missed::decide(&on_nodes(cx, subject).await?, backups)),
        (Some(verdict), Some(home)) => {
            let mounted = state_of(&read_node(cx, home, subject).await?, Role::Live);
            Ok((!verdict.is_obsolete(&mounted, backups)).then(|| verdict.clone()))
        }
        (Some(verdict), None) => Ok(Some(verdict.clone())),
    }
}

/// Returns the held PVCs. One that stead did not provision has no copies, and is released.
fn subjects(world: &World, needs_all_nodes: bool) -> Vec<Subject> {
    let required = workload_nodes(world).filter(|_| needs_all_nodes);
    let required: BTreeSet<String> = required.map(|node| name(&node.metadata).to_owned()).collect();
    let mut subjects: Vec<Subject> = Vec::new();
    let mut held = Vec::from_iter(world.claims.iter().filter(|claim| missed::is_held(claim)));
    // If only some PVCs of a pod have a verdict, all are compared.
    held.sort_by_key(|claim| !missed::is_uncompared(claim));
    for claim in held {
        let (ns, verdict) = (namespace(&claim.metadata), missed::verdict(claim));
        let claim = name(&claim.metadata);
        if subjects.iter().any(|other| other.namespace == ns && other.volumes.contains_key(claim)) {
            continue;
        }
        let mut subject = Subject {
            namespace: ns.to_owned(),
            volumes: BTreeMap::from([(claim.to_owned(), String::new())]),
            serving: required.clone(),
            verdict,
            home: None,
        };
        let unit = Unit::for_failover(world, ns, claim);
        let volumes = || unit.volumes.values().map(|(_, volume)| *volume);
        let is_certain = |node: &&str| {
            !is_lost(world, node)
                && volumes().all(|volume| home(world, volume) == *node && Location::of(volume).is_confirmed())
        };
        subject.home =
            volumes().next().map(|volume| home(world, volume)).filter(is_certain).map(str::to_owned);
        for (member, (_, volume)) in unit.volumes.iter().filter(|_| unit.volumes.contains_key(claim)) {
            subject.volumes.insert((*member).to_owned(), name(&volume.metadata).to_owned());
            let nodes = standby::node_of(world, volume).into_iter().chain([home(world, volume)]);
            subject.serving.extend(nodes.map(str::to_owned));
        }
        subjects.push(subject);
    }
    subjects
}

/// Returns the volumes and the standby copies of each node that responds.
async fn on_nodes(cx: &Context, subject: &Subject) -> Result<Vec<State>> {
    let nodes: Vec<String> = {
        let world = cx.informers.world();
        let running = workload_nodes(&world).filter(|node| is_ready(node) && !is_silent(node));
        running
            .map(|node| name(&node.metadata))
            .filter(|node| !is_lost(&world, node))
            .map(str::to_owned)
            .collect()
    };
    let reads: Vec<_> = nodes.iter().map(|node| read_node(cx, node, subject)).collect();
    let mut states = Vec::new();
    for (node, copies) in nodes.iter().zip(join_all(reads).await) {
        let copies = match copies {
            Err(_) if !subject.serving.contains(node) => continue,
            copies => copies.context(format!("cannot list the copies on node {node}"))?,
        };
        let own = [Role::Live, Role::Standby].map(|role| state_of(&copies, role));
        states.extend(own.into_iter().filter(|state| !state.is_empty()));
    }
    // A copy with an unreadable record is not listed, and may be served later.
    if states.is_empty() && nodes.iter().any(|node| subject.serving.contains(node)) {
        return Err(Error::Other("no node reports a copy".to_owned()));
    }
    Ok(states)
}

fn state_of(copies: &[StoredCopy], role: Role) -> State {
    let selected = copies.iter().filter(|copy| copy.role == role);
    selected.map(|copy| (copy.claim.clone(), copy.version.clone())).collect()
}

async fn read_node(cx: &Context, node: &str, subject: &Subject) -> Result<Vec<StoredCopy>> {
    let mut copies = Vec::new();
    for (claim, volume) in &subject.volumes {
        let all = timeout(RESPONSE_TIMEOUT, on_node(cx, node, &subject.namespace, claim)).await??;
        copies.extend(all.into_iter().filter(|copy| copy.volume == *volume));
    }
    // A volume has all writes of its lineage, whatever the clock shows.
    for live in copies.iter_mut().filter(|copy| copy.role == Role::Live) {
        live.version.time = Timestamp::MAX;
    }
    Ok(copies)
}

/// Returns the last backup of each subject.
async fn in_repository(
    cx: &Context,
    name: &str,
    subjects: Arc<Vec<Subject>>,
) -> Result<Vec<Option<(BackupRef, State)>>> {
    let late = |_| Error::Other(format!("it did not respond within {} s", RESPONSE_TIMEOUT.as_secs()));
    let read = async {
        let opening = Box::pin(cx.open_repository(SYSTEM_NAMESPACE, name));
        let repository = timeout(RESPONSE_TIMEOUT, opening).await.map_err(late)??;
        let ancestry = cx.ancestry();
        let name = name.to_owned();
        blocking(move || find_last(&repository, &name, &ancestry, &subjects)).await
    };
    read.await.context(format!("cannot read backuprepository/{name}"))
}

fn find_last(
    repository: &Repository,
    name: &str,
    ancestry: &Ancestry,
    subjects: &[Subject],
) -> Result<Vec<Option<(BackupRef, State)>>> {
    let mut catalog = Catalog::new(repository);
    let mut last = vec![None; subjects.len()];
    for backup in newest_first(repository.list()?) {
        let origin = listed(&backup);
        // After both servers have reset the state, the other one's backups look like those of a clone.
        if origin.cluster.as_ref() != Some(&ancestry.cluster) || last.iter().all(Option::is_some) {
            continue;
        }
        let is_unrecorded = origin.stamp.is_some_and(|stamp| ancestry.ordinal(stamp).is_none());
        let stored = catalog.volumes_of(&backup)?;
        for (subject, last) in subjects.iter().zip(&mut last).filter(|(_, last)| last.is_none()) {
            // The PVC may have been recreated without this state's knowledge.
            let is_member = |copy: &&StoredVolume| {
                let volume = subject.volumes.get(&copy.claim).filter(|_| copy.namespace == subject.namespace);
                volume.is_some_and(|volume| is_unrecorded || *volume == copy.volume)
            };
            let copies = stored.iter().filter(is_member);
            let state: State = copies.map(|copy| (copy.claim.clone(), copy.version.clone())).collect();
            if state.len() == subject.volumes.len() {
                *last = Some((
                    BackupRef { repository: name.to_owned(), id: backup.id.clone(), is_unrecorded },
                    state,
                ));
            }
        }
    }
    Ok(last)
}
