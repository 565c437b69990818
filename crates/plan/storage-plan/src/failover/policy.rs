//! The workloads' own settings for an automatic promotion.

use std::time::Duration;

use apimachinery::annotations::{MAX_STANDBY_AGE, PROMOTE, REBUILD, REPLICATION, WAIT, WHEN_NODE_LOST};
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
use crate::volume_move::Unit;

/// Returns the StatefulSets and Deployments that mount any of the volumes, that of the replica first.
pub(super) fn workloads<'w>(world: &'w World, ns: &str, unit: &Unit<'w>) -> Vec<Workload<'w>> {
    let mut workloads = Vec::from_iter(unit.replica.map(|(set, _)| Workload::StatefulSet(set)));
    for workload in unit.volumes.keys().flat_map(|claim| Workload::of_claim(world, ns, claim)) {
        if workloads.iter().all(|known| known.reference() != workload.reference()) {
            workloads.push(workload);
        }
    }
    workloads
}

/// Returns whether a pod's volumes fail over with the rest of their consistency group. A set that replicates by itself
/// has newer data on its other members.
pub(crate) fn follows_group<'w>(world: &'w World, ns: &str, unit: &Unit<'w>) -> bool {
    workloads(world, ns, unit).into_iter().all(|workload| match workload {
        Workload::StatefulSet(set) => {
            annotation(&set.metadata, WHEN_NODE_LOST) != Some(REBUILD)
                && (replication_warning(set).is_none() || promotes(world, workload))
        }
        Workload::Deployment(_) => true,
    })
}

/// Returns whether the workloads that mount a group's volumes allow its automatic promotion. One `wait` outweighs all
/// others, because a promotion would lose that workload's writes too.
pub(super) fn is_enabled(world: &World, group: &Group<'_>) -> bool {
    !group.workloads(world).into_iter().any(waits)
        && group.unit.parts().iter().any(|part| is_requested(world, group.namespace, part))
}

fn is_requested<'w>(world: &'w World, ns: &str, unit: &Unit<'w>) -> bool {
    let workloads = workloads(world, ns, unit);
    let requests = |workload: Workload<'_>| {
        promotes(world, workload) && !is_self_or_namespace_terminating(world, workload.metadata())
    };
    if let Some((set, ordinal)) = unit.replica {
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

/// Returns the lowest age that any of the workloads allows for an automatic promotion, or an invalid value.
pub(super) fn max_age<'w>(workloads: &[Workload<'w>]) -> Result<Option<Duration>, &'w str> {
    let configured = workloads.iter().filter_map(|workload| annotation(workload.metadata(), MAX_STANDBY_AGE));
    let parse = |text| apimachinery::duration::parse(text).filter(SignedDuration::is_positive).ok_or(text);
    let limits = configured.map(parse).collect::<Result<Vec<_>, _>>()?;
    Ok(limits.into_iter().min().map(SignedDuration::unsigned_abs))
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
