//! Decides whether an old pod stops before its successor starts, and when.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, ReplicaSetCondition};
use k8s_openapi::api::core::v1::{Pod, PodSpec};

use super::{requests_overlap, written_claim_without, written_claims};
use crate::inventory::{self, Storage};
use crate::objects::{controller_of, is_terminating, label, name, namespace};
use crate::pods::phase;
use crate::references::describe_missing;
use crate::workload::{POD_TEMPLATE_HASH, Workload};
use crate::world::World;

/// The condition of a ReplicaSet without replicas whose pod could start in place of the running one. If it is false,
/// its message has the obstacle. It counts only while its reason is that of the Deployment ([`check_reason`]).
pub const PREPARED: &str = "stead.dev/Prepared";

/// Returns the `hostPath` volumes to which a container writes data. Pods can share a device.
fn written_host_paths(spec: &PodSpec) -> BTreeSet<String> {
    let paths = inventory::of_spec(spec).into_iter().filter_map(|unprotected| match unprotected.storage {
        Storage::HostPath(path) => Some(path),
        Storage::Container | Storage::Nfs => None,
    });
    paths.filter(|path| !path.starts_with("/dev/")).collect()
}

/// Returns whether a Deployment's rolling update stops the old pod before it creates the new one.
pub fn stops_old_pod_first(world: &World, deployment: &Deployment) -> bool {
    let workload = Workload::Deployment(deployment);
    let strategy = deployment.spec.as_ref().and_then(|spec| spec.strategy.as_ref()?.type_.as_deref());
    workload.replicas() == 1
        && strategy != Some("Recreate")
        && !requests_overlap(deployment)
        && (written_claim_without(world, workload, &["ReadWriteMany"]).is_some()
            || workload.pod_spec().is_some_and(|spec| !written_host_paths(spec).is_empty()))
}

/// Returns whether an update of such a Deployment has both pods already, because an earlier release or another strategy
/// began it. It ends as upstream's would: the new pod may be failing, and the old one may be the only one that serves.
pub fn has_both_pods(world: &World, deployment: &Deployment) -> bool {
    let sets = world.replica_sets.owned_by(&deployment.metadata);
    sets.filter(|set| has_replicas(set)).count() > 1
        && stops_old_pod_first(world, deployment)
        && next_set(world, deployment).is_some_and(has_replicas)
}

fn has_replicas(set: &ReplicaSet) -> bool {
    set.spec.as_ref().is_some_and(|spec| spec.replicas != Some(0))
}

/// Returns the ReplicaSet of a Deployment's current template.
fn next_set<'w>(world: &'w World, deployment: &'w Deployment) -> Option<&'w ReplicaSet> {
    let workload = Workload::Deployment(deployment);
    let template = workload.template()?;
    let newest = workload.revisions(world).into_iter().rfind(|revision| revision.has_template(template))?;
    world.replica_sets.get(workload.namespace(), name(newest.metadata)).map(|set| &**set)
}

/// An update that would stop a running pod, and that lacks the condition [`PREPARED`].
pub struct Unprepared<'w> {
    /// The pod that keeps running.
    pub old_pod: &'w Pod,
    /// The ReplicaSet of the new template, once it exists.
    pub next: Option<&'w ReplicaSet>,
    /// The reason why the new pod could not start, if one has been found.
    pub obstacle: Option<String>,
    /// The generation of the Deployment.
    pub generation: i64,
}

impl<'w> Unprepared<'w> {
    /// Returns a workload's update if its old pod must not stop yet.
    pub fn of(world: &'w World, workload: Workload<'w>) -> Option<Self> {
        let Workload::Deployment(deployment) = workload else { return None };
        if !stops_old_pod_first(world, deployment) {
            return None;
        }
        let next = next_set(world, deployment);
        if next.is_some_and(has_replicas) {
            return None;
        }
        let old_sets = world.replica_sets.owned_by(&deployment.metadata).filter(|set| has_replicas(set));
        let mut old_pods = old_sets.flat_map(|set| world.pods.owned_by(&set.metadata));
        let old_pod = old_pods.find(|pod| phase(pod) == "Running" && !is_terminating(&pod.metadata))?;
        let generation = deployment.metadata.generation.unwrap_or_default();
        let obstacle = match next.and_then(|next| check_result(next, generation)) {
            // The update can wait for its snapshot for days after the check.
            Some(result) if result.status == "True" => {
                Some(describe_missing(world, workload.namespace(), workload.pod_spec()?)?)
            }
            result => result.and_then(|result| result.message.clone()),
        };
        Some(Self { old_pod, next, obstacle, generation })
    }
}

/// Returns the reason of the condition [`PREPARED`] for a generation of the Deployment.
pub fn check_reason(generation: i64) -> String {
    format!("Generation{generation}")
}

fn check_result(set: &ReplicaSet, generation: i64) -> Option<&ReplicaSetCondition> {
    let mut conditions = set.status.as_ref()?.conditions.iter().flatten();
    conditions
        .find(|condition| condition.type_ == PREPARED && condition.reason == Some(check_reason(generation)))
}

/// Returns whether two pods are replicas of one Deployment, ReplicaSet or ReplicationController, and write to one PVC
/// or `hostPath`.
pub fn shares_files(one: &Pod, other: &Pod) -> bool {
    let (Some(one_spec), Some(other_spec)) = (&one.spec, &other.spec) else { return false };
    replica_of(one).is_some_and(|owner| replica_of(other) == Some(owner))
        && !(written_claims(one_spec).is_disjoint(&written_claims(other_spec))
            && written_host_paths(one_spec).is_disjoint(&written_host_paths(other_spec)))
}

/// Returns the namespace and name of a replica's workload. A node does not see ReplicaSets, but the name of a
/// Deployment's one ends with the hash of its template.
fn replica_of(pod: &Pod) -> Option<(&str, &str)> {
    let owner = controller_of(&pod.metadata)?;
    let hash = label(&pod.metadata, POD_TEMPLATE_HASH).unwrap_or_default();
    let workload = owner.name.strip_suffix(hash).unwrap_or(&owner.name);
    matches!(&*owner.kind, "ReplicaSet" | "ReplicationController")
        .then_some((namespace(&pod.metadata), workload))
}
