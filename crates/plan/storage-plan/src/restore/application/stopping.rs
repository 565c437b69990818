//! Finds everything that could write to the restored data, also over the network.
//!
//! **Invariant: no pod of the group runs while its data is exchanged, unless the user accepts it.** A new version
//! that kept running would migrate the old data again.

use std::collections::BTreeSet;

use plan_core::objects::{controller_of, name, namespace};
use plan_core::phases::claim_phase;
use plan_core::pod_owners::{PodOwner, owner_of};
use plan_core::pods::claim_names;
use plan_core::scheduling::SCHEDULER_NAME;
use plan_core::workload::Workload;
use plan_core::{World, jobs, related};

use super::included_groups;
use crate::backup::selection::is_excluded;
use crate::group::{self, Group};
use crate::restore::check::Selected;
use crate::restore::hazards::{self, Hazard};
use crate::restore::{Restore, is_ephemeral_claim};

/// Returns the value of `status.stopped`, and the warnings about it. `reverted` is that of `status.reverted`.
pub fn stopped(
    world: &World,
    restore: &Restore,
    source: &Selected<'_>,
    reverted: &[String],
    hazards: &mut Vec<Hazard>,
) -> (Vec<String>, Vec<String>) {
    let mut warnings = Vec::new();
    if restore.is_copy() || source.claims.is_empty() {
        return (Vec::new(), warnings);
    }
    let ns = restore.source_namespace();
    let mut owners = PodOwner::in_namespace(world, ns);
    owners.retain(|owner| reverted.contains(&owner.to_string()));
    for group in group::of_writers(world, ns).iter().filter(|group| is_replaced(world, group, source)) {
        owners.extend(group.owners(world, ns));
        hazards.extend(unmanaged_pods(world, group, source));
    }
    for group in included_groups(world, restore) {
        let databases = Vec::from_iter(group.workloads().map(|one| one.to_string())).join(" and ");
        for (user, link) in related::users(world, ns, &group) {
            if owners.iter().all(|known| known.to_string() != user.to_string()) {
                warnings.push(format!(
                    "{user} is stopped too, and loses its writes to {databases}: {}",
                    link.describe(&user)
                ));
                owners.push(user);
            }
        }
    }
    if let Some(undone) = undone(world, restore) {
        for owner in PodOwner::in_namespace(world, ns) {
            let is_new = owners.iter().all(|known| known.to_string() != owner.to_string());
            if is_new && undone.status.stopped.contains(&owner.to_string()) {
                warnings.push(format!("{owner} is stopped too, and loses its writes to the restored data"));
                owners.push(owner);
            }
        }
        warnings.extend(BTreeSet::from_iter(owners.iter().filter_map(|owner| moved_tag(world, owner))));
    }
    let cron_jobs = world.cron_jobs.in_namespace(ns);
    for cron_job in cron_jobs.filter(|one| reverted.contains(&format!("cronjob/{}", name(&one.metadata)))) {
        for job in world.jobs.owned_by(&cron_job.metadata).filter(|job| jobs::finished(job).is_none()) {
            warnings.push(format!("job/{} is deleted, because its CronJob is reverted", name(&job.metadata)));
        }
    }
    let mut stopped = BTreeSet::new();
    for owner in owners {
        if !bypasses_scheduler(&owner) {
            if stopped.insert(owner.to_string()) && owner.kind == "Job" {
                warnings.push(format!("{owner} has not finished, and continues on the restored data"));
            }
        } else if !mounts_restored_claim(world, &owner, source) && !is_idle(world, &owner) {
            hazards.push(running_member(format!(
                "{owner} keeps running, because its template selects a node or a scheduler by name: stop it first"
            )));
        }
    }
    let pods = world.pods.in_namespace(ns);
    let restarted = pods.filter(|pod| owner_of(world, pod).is_some_and(|owner| stopped.contains(&owner)));
    hazards.extend(restarted.filter_map(|pod| hazards::of_restart(pod)));
    (Vec::from_iter(stopped), warnings)
}

/// Returns the Restore that `restore` reverses.
fn undone<'w>(world: &'w World, restore: &Restore) -> Option<&'w Restore> {
    Some(world.restores.get(namespace(&restore.metadata), restore.spec.undo.as_ref()?)?)
}

/// A Restore does not record the images that ran on the data which it has replaced.
fn moved_tag(world: &World, owner: &PodOwner<'_>) -> Option<String> {
    let workload = Workload::find(world, namespace(owner.metadata), owner.workload()?)?;
    let image = *workload.mutable_images().first()?;
    Some(format!("{owner} starts whichever image has the tag {image} now, which may be older than the data"))
}

/// The restore of one replica's PVC must not stop the other replicas.
fn is_replaced(world: &World, group: &Group, source: &Selected<'_>) -> bool {
    let is_restored = |claim: &String| source.claims.contains(claim.as_str());
    let is_left_out = |claim: &String| {
        world.claims.get(&group.namespace, claim).is_none_or(|claim| {
            claim_phase(claim) != Some("Bound") || is_excluded(world, claim) || is_ephemeral_claim(claim)
        })
    };
    group.claims.iter().any(is_restored)
        && group.claims.iter().all(|claim| is_restored(claim) || is_left_out(claim))
}

/// Names the pods that nothing would recreate. One that mounts a restored PVC makes the restore fail instead.
fn unmanaged_pods(world: &World, group: &Group, source: &Selected<'_>) -> Vec<Hazard> {
    let pods = group.pods.iter().filter_map(|pod| world.pods.get(&group.namespace, pod));
    pods.filter(|pod| controller_of(&pod.metadata).is_none())
        .filter(|pod| claim_names(pod).all(|claim| !source.claims.contains(&*claim)))
        .map(|pod| {
            running_member(format!(
                "pod/{} is in the group, but keeps running because it has no controller: delete it first",
                name(&pod.metadata)
            ))
        })
        .collect()
}

fn running_member(message: String) -> Hazard {
    hazards::new(hazards::RUNNING_MEMBER, message, "lets it write to the restored data")
}

/// Only the scheduler keeps a pod without a held PVC from starting.
fn bypasses_scheduler(owner: &PodOwner<'_>) -> bool {
    owner.pod_spec().is_some_and(|spec| {
        spec.node_name.as_ref().is_some_and(|node| !node.is_empty())
            || spec.scheduler_name.as_ref().is_some_and(|scheduler| scheduler != SCHEDULER_NAME)
    })
}

fn is_idle(world: &World, owner: &PodOwner<'_>) -> bool {
    let workload = owner.workload().and_then(|one| Workload::find(world, namespace(owner.metadata), one));
    workload.is_some_and(|workload| workload.replicas() == 0)
}

fn mounts_restored_claim(world: &World, owner: &PodOwner<'_>, source: &Selected<'_>) -> bool {
    let ns = namespace(owner.metadata);
    let workload = owner.workload().and_then(|workload| Workload::find(world, ns, workload));
    let mut claims = source.claims.iter();
    claims.any(|claim| {
        workload.is_some_and(|one| one.has_claim(claim)) || owner.claims().any(|own| own == *claim)
    })
}
