//! Chooses the next step of a refresh.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use plan_core::objects::{controller_ref, delete, is_terminating, name, namespace};
use plan_core::workload::{Workload, WorkloadRef};
use plan_core::world::to_value;
use plan_core::{Action, Plan, World};
use serde_json::{Value, json};

use super::{Branch, BranchPhase, Part};
use crate::backup::{API_VERSION, Phase};
use crate::operation::branch::{begin, enter, finish};
use crate::operation::{HasStatus, Next};
use crate::restore::{NewestCopy, Restore, RestorePhase, RestoreSpec, lasting_failure};

/// The number of restarts at which a database counts as unable to start.
const FATAL_RESTARTS: i32 = 4;

/// A step of a refresh. Every step can be repeated.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Check the request, record the plan, and create the namespaces.
    Check,
    /// Create the Restore of this part, as the requester.
    Restore(Part),
    /// Scrub the hidden databases, and load their dumps.
    Scrub,
    /// Replace the passwords of the roles that the databases' Secrets do not name.
    Secure,
    /// Wait for another operation.
    Wait,
    /// Wait, for a limited time, until the database with this name is Ready.
    WaitForDatabase(String),
    /// Delete the Restores and the hidden namespaces.
    CleanUp,
    /// Delete all that belongs to a deleted Branch.
    Remove,
}

/// The reason why a phase has not ended.
enum Obstacle {
    Run(Step),
    Write(Vec<Action>),
    /// The step that waits, and the progress to show.
    Wait(Step, String),
    Fail(String),
}

/// Returns the next action of a Branch that has work.
pub fn next_step(world: &World, branch: &Branch, now: Timestamp) -> Next<Step> {
    if is_terminating(&branch.metadata) {
        return Next::Run(Step::Remove);
    }
    let advance = |phase| Next::Write(enter(branch, phase, now));
    let outcome = match branch.status.phase {
        BranchPhase::Pending => Ok(Next::Run(Step::Check)),
        BranchPhase::Snapshotting => take_snapshots(world, branch).map(|()| advance(BranchPhase::Preparing)),
        BranchPhase::Preparing => prepare(world, branch).map(|()| Next::Run(Step::Scrub)),
        // The step has been interrupted, and the user's SQL may not be repeatable.
        BranchPhase::Scrubbing => {
            Ok(Next::Write(begin(branch, now, |status| status.scheduled = branch.status.scheduled)))
        }
        BranchPhase::Copying => copy(world, branch).map(|restore| Next::Write(copied(branch, restore, now))),
        BranchPhase::Starting => start(world, branch).map(|()| Next::Run(Step::Secure)),
        BranchPhase::Planned | BranchPhase::Ready | BranchPhase::Failed => Ok(Next::Run(Step::CleanUp)),
    };
    outcome.unwrap_or_else(|obstacle| match obstacle {
        Obstacle::Run(step) => Next::Run(step),
        Obstacle::Write(actions) => Next::Write(Plan { actions, ..Plan::default() }),
        Obstacle::Wait(step, progress) if progress == branch.status.progress => Next::Run(step),
        Obstacle::Wait(_, progress) => Next::Write(branch.update(|status| status.progress = progress)),
        Obstacle::Fail(message) => Next::Write(finish(branch, Some(message), now)),
    })
}

fn snapshot_names(branch: &Branch) -> Vec<String> {
    (0..branch.status.captured.len()).map(|index| branch.derived_name(&index.to_string())).collect()
}

fn metadata(branch: &Branch, name: &str) -> Value {
    json!({"name": name, "namespace": namespace(&branch.metadata), "ownerReferences": [controller_ref(branch)]})
}

/// Returns the Restore that fills a part of the branch.
pub fn restore_for(branch: &Branch, part: Part) -> Value {
    let mut spec = RestoreSpec {
        only: branch.spec.only.clone(),
        to_namespace: Some(branch.namespace_of(part)),
        branch: Some(name(&branch.metadata).to_owned()),
        ..RestoreSpec::default()
    };
    if let Some(at) = branch.at() {
        spec.newest = Some(NewestCopy::default());
        spec.at = Some(at.clone());
    } else {
        let mut snapshots = snapshot_names(branch).into_iter();
        spec.group_snapshot = snapshots.next();
        spec.include = snapshots.collect();
        // The snapshots are new, so the current objects match them.
        spec.keep_objects = true;
    }
    let mut restore = to_value(&Restore { spec, ..Restore::default() });
    restore["metadata"] = metadata(branch, &branch.derived_name(part.as_str()));
    restore
}

fn take_snapshots(world: &World, branch: &Branch) -> Result<(), Obstacle> {
    let mut missing = Vec::new();
    let mut running = None;
    for (snapshot, workload) in snapshot_names(branch).iter().zip(&branch.status.captured) {
        let Some(found) = world.group_snapshots.get(namespace(&branch.metadata), snapshot) else {
            missing.push(Action::Create(json!({"apiVersion": API_VERSION, "kind": "GroupSnapshot",
                "metadata": metadata(branch, snapshot), "spec": WorkloadRef::parse(workload).map(WorkloadRef::to_spec)})));
            continue;
        };
        match found.status.phase {
            Phase::Completed => {}
            Phase::Failed | Phase::Partial => {
                let cause = &found.status.message;
                let advice = "to copy its last backup instead, add --at 0s";
                return Err(Obstacle::Fail(format!(
                    "cannot take a snapshot of {workload}: {cause}; {advice}"
                )));
            }
            Phase::Pending | Phase::Running => {
                running = Some(format!("groupsnapshot/{snapshot} of {workload}"));
            }
        }
    }
    if !missing.is_empty() {
        return Err(Obstacle::Write(missing));
    }
    running.map_or(Ok(()), |progress| Err(Obstacle::Wait(Step::Wait, progress)))
}

/// Returns the Restore of a part once it has succeeded.
fn restore<'w>(world: &'w World, branch: &Branch, part: Part) -> Result<&'w Restore, Obstacle> {
    let name = branch.derived_name(part.as_str());
    let found =
        world.restores.get(namespace(&branch.metadata), &name).ok_or(Obstacle::Run(Step::Restore(part)))?;
    let status = &found.status;
    match status.phase {
        RestorePhase::Completed => Ok(found),
        RestorePhase::Failed => Err(Obstacle::Fail(status.message.clone())),
        phase => {
            let details = [&status.message, &status.progress].into_iter().filter(|text| !text.is_empty());
            let details = String::from_iter(details.map(|text| format!(": {text}")));
            Err(Obstacle::Wait(Step::Wait, format!("restore/{name} is {}{details}", phase.activity())))
        }
    }
}

fn prepare(world: &World, branch: &Branch) -> Result<(), Obstacle> {
    let parts = [Part::Scrub, Part::Load].map(|part| (part, branch.hidden_databases(part)));
    for (part, _) in parts.iter().filter(|(_, databases)| !databases.is_empty()) {
        restore(world, branch, *part)?;
    }
    for (part, databases) in parts {
        let ns = branch.namespace_of(part);
        for database in databases {
            let found = Workload::find(world, &ns, WorkloadRef::StatefulSet(database));
            let missing =
                || Obstacle::Fail(format!("the chosen copy has no sts/{database}: choose a later time"));
            wait_until_ready(world, found.ok_or_else(missing)?)?;
        }
    }
    Ok(())
}

fn wait_until_ready(world: &World, database: Workload<'_>) -> Result<(), Obstacle> {
    if database.is_ready() && database.is_observed() {
        return Ok(());
    }
    let subject = format!("{} in namespace {}", database.reference().argument(), database.namespace());
    Err(match database.pods(world).into_iter().find_map(|pod| lasting_failure(pod, FATAL_RESTARTS)) {
        Some(failure) => Obstacle::Fail(format!("{subject} cannot start: {failure}")),
        None => Obstacle::Wait(Step::WaitForDatabase(subject.clone()), format!("waiting for {subject}")),
    })
}

/// Stops the hidden databases, whose volumes are then consistent, and restores the branch's volumes.
fn copy<'w>(world: &'w World, branch: &Branch) -> Result<&'w Restore, Obstacle> {
    for ns in [Part::Scrub, Part::Load].map(|part| branch.namespace_of(part)) {
        let sets = world.stateful_sets.in_namespace(&ns).filter(|set| !is_terminating(&set.metadata));
        let deletions = Vec::from_iter(sets.map(|set| delete(&**set)));
        if !deletions.is_empty() {
            return Err(Obstacle::Write(deletions));
        }
        if world.pods.in_namespace(&ns).next().is_some() {
            return Err(Obstacle::Wait(Step::Wait, format!("stopping the pods in namespace {ns}")));
        }
    }
    restore(world, branch, Part::Main)
}

fn copied(branch: &Branch, restore: &Restore, now: Timestamp) -> Plan {
    branch.update(|status| {
        crate::operation::branch::set_phase(status, BranchPhase::Starting, now);
        status.populated = true;
        status.last_refresh_time = status.evicted_from.is_none().then_some(Time(now));
        for warning in &restore.status.warnings {
            if !status.warnings.contains(warning) {
                status.warnings.push(warning.clone());
            }
        }
    })
}

/// The users of the branch may have stopped or deleted a database.
fn start(world: &World, branch: &Branch) -> Result<(), Obstacle> {
    if let Some(node) = &branch.status.evicted_from {
        return Err(Obstacle::Fail(format!(
            "its volumes were emptied, because node {node} had no room left to restore its other workloads: free \
             space there, and refresh the branch"
        )));
    }
    let databases = branch.status.databases.iter().map(|one| WorkloadRef::StatefulSet(&one.name));
    let existing = databases.filter_map(|one| Workload::find(world, name(&branch.metadata), one));
    existing.filter(|one| one.replicas() > 0).try_for_each(|one| wait_until_ready(world, one))
}
