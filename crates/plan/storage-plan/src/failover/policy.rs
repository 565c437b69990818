//! The workloads' own settings for an automatic promotion.

use std::time::Duration;

use apimachinery::annotations::{MAX_STANDBY_AGE, PROMOTE, REPLICATION, WAIT, WHEN_NODE_LOST};
use apimachinery::replication::Replication;
use jiff::SignedDuration;
use k8s_openapi::api::apps::v1::StatefulSet;
use plan_core::World;
use plan_core::fencing::{has_auto_failover, has_auto_failover_of_deployments};
use plan_core::namespaces::is_self_or_namespace_terminating;
use plan_core::objects::{annotation, name};
use plan_core::stateful_sets::claim_templates;
use plan_core::stateful_sets::ordinals::{Ordinals, replicas};
use plan_core::workload::Workload;

use super::Group;

/// Returns whether the workloads that mount a group's volumes allow its automatic promotion. One `wait` outweighs all
/// others, because a promotion would lose that workload's writes too.
pub(super) fn is_enabled(world: &World, group: &Group<'_>) -> bool {
    let workloads = group.workloads(world);
    let requests = |workload: Workload<'_>| {
        promotes(world, workload) && !is_self_or_namespace_terminating(world, workload.metadata())
    };
    if workloads.iter().any(|workload| waits(*workload)) {
        return false;
    }
    if let Some((set, ordinal)) = group.unit.replica {
        return requests(Workload::StatefulSet(set)) && Ordinals::for_set(set).contains(ordinal);
    }
    // A set with its own volumes promotes a shared one together with those, and a replicated set not at all.
    let objects = |workload: &Workload<'_>| match *workload {
        Workload::StatefulSet(set) => {
            !claim_templates(set).is_empty()
                || (replication_warning(set).is_some() && !promotes(world, *workload))
        }
        Workload::Deployment(_) => false,
    };
    !workloads.iter().any(objects)
        && workloads.iter().any(|workload| workload.replicas() > 0 && requests(*workload))
}

fn waits(workload: Workload<'_>) -> bool {
    match (workload, annotation(workload.metadata(), WHEN_NODE_LOST)) {
        (_, None) => false,
        (Workload::StatefulSet(_), Some(policy)) => policy == WAIT,
        (Workload::Deployment(_), Some(policy)) => policy != PROMOTE,
    }
}

/// Returns the lowest age that any of the workloads allows for an automatic promotion.
pub(super) fn max_age(workloads: &[Workload<'_>]) -> Option<Duration> {
    let configured = workloads.iter().filter_map(|workload| annotation(workload.metadata(), MAX_STANDBY_AGE));
    let valid = configured.filter_map(apimachinery::duration::parse).filter(SignedDuration::is_positive);
    valid.min().map(SignedDuration::unsigned_abs)
}

/// Returns whether a workload requests the automatic promotion of its standby copies, itself or by the default.
pub fn promotes(world: &World, workload: Workload<'_>) -> bool {
    match (annotation(workload.metadata(), WHEN_NODE_LOST), workload) {
        (Some(policy), _) => policy == PROMOTE,
        (None, Workload::StatefulSet(set)) if replication_warning(set).is_some() => false,
        (None, Workload::StatefulSet(set)) if !claim_templates(set).is_empty() => has_auto_failover(world),
        // Release 0.4 has promoted none of these, so its clusters must opt in.
        (None, _) => has_auto_failover_of_deployments(world),
    }
}

/// Returns the warning for the promotion of one replica, if the set has several that may share their data.
pub fn replication_warning(set: &StatefulSet) -> Option<String> {
    let has_shards =
        annotation(&set.metadata, REPLICATION).and_then(Replication::parse) == Some(Replication::None);
    (replicas(set) > 1 && !has_shards).then(|| {
        format!(
            "statefulset/{} has {} replicas: if they replicate their own data, a promoted primary can be behind its \
             replicas; let the application fail over, and rebuild the lost replica instead",
            name(&set.metadata),
            replicas(set)
        )
    })
}
