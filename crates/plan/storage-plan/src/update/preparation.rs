//! Decides whether the new pod of a Deployment could start once the old one has stopped ([`plan_core::replacement`]).
//!
//! The leader has the API server admit that pod in a dry run, calls [`select_node`], and has the node fetch the images.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::objects::{controller_ref, name, namespace};
use plan_core::pods::node_name;
use plan_core::quota::tracker::{EXCEEDED, QuotaTracker};
use plan_core::quota::usage::{QuotaAmounts, QuotaItem};
use plan_core::replacement::order::{PREPARED, Unprepared, check_reason};
use plan_core::scheduling::cluster::Cluster;
use plan_core::scheduling::volumes::pod_claims;
use plan_core::scheduling::{SCHEDULER_NAME, priority};
use plan_core::workload::Workload;
use plan_core::{World, references, update_hold};
use serde_json::{Value, json};

use crate::restore::quota::pods_and_claims;

/// An update that waits for the leader's check.
#[derive(Clone)]
pub struct Request {
    /// The ReplicaSet of the new template.
    pub next: ReplicaSet,
    /// The pod that the new one replaces.
    pub old_pod: Pod,
    /// The generation of the Deployment.
    pub generation: i64,
}

/// Returns the updates that wait for the leader's check.
pub fn awaited(world: &World) -> impl Iterator<Item = Unprepared<'_>> {
    let is_held = |deployment: &&Arc<Deployment>| update_hold::hold_of(deployment).is_some();
    let held = world.deployments.iter().filter(is_held);
    held.filter_map(|deployment| Unprepared::of(world, Workload::Deployment(deployment)))
}

impl Request {
    /// Returns the request for an update whose ReplicaSet exists.
    pub fn of(update: &Unprepared<'_>) -> Option<Self> {
        Some(Self {
            next: update.next?.clone(),
            old_pod: update.old_pod.clone(),
            generation: update.generation,
        })
    }

    /// Returns the new pod before admission.
    pub fn new_pod(&self) -> Pod {
        let template = self.next.spec.as_ref().and_then(|spec| spec.template.clone()).unwrap_or_default();
        let metadata = ObjectMeta {
            name: None,
            generate_name: Some(format!("{}-", name(&self.next.metadata))),
            namespace: self.next.metadata.namespace.clone(),
            owner_references: Some(vec![controller_ref(&self.next)]),
            ..template.metadata.unwrap_or_default()
        };
        Pod { metadata, spec: template.spec, status: None }
    }

    /// Returns the status of the ReplicaSet after the check.
    pub fn status(&self, obstacle: Option<&str>) -> Value {
        let status = if obstacle.is_some() { "False" } else { "True" };
        let reason = check_reason(self.generation);
        json!({"conditions": [{"type": PREPARED, "status": status, "reason": reason, "message": obstacle}]})
    }
}

/// Returns the message of a quota that `pod` would exceed even without `old_pod`.
pub fn exceeded_quota(world: &World, pod: &Pod, old_pod: &Pod, now: Timestamp) -> Option<String> {
    let ns = namespace(&old_pod.metadata);
    let existing = pods_and_claims(world, ns);
    let [new, old] = [pod, old_pod].map(|pod| QuotaItem::Pod(Arc::new(pod.clone())));
    let mut refusals = world.resource_quotas.in_namespace(ns).filter_map(|quota| {
        QuotaTracker::compute(quota, &existing).charge(&QuotaAmounts::new(), &new, Some(&old), now).err()
    });
    // A pod that the API server has refused lacks the defaults of LimitRanges, so missing requests prove nothing.
    refusals.find(|message| message.starts_with(EXCEEDED))
}

/// Returns the node on which `pod` would start once `old_pod` has terminated.
///
/// # Errors
///
/// Returns the first obstacle.
pub fn select_node(world: &World, pod: &Pod, old_pod: &Pod) -> Result<String, String> {
    let mut pod = pod.clone();
    let spec = pod.spec.get_or_insert_default();
    if let Some(missing) = references::describe_missing(world, namespace(&old_pod.metadata), spec) {
        return Err(missing);
    }
    // Their PVCs are created together with the pod.
    spec.volumes.get_or_insert_default().retain(|volume| volume.ephemeral.is_none());
    let has_other_scheduler = spec.scheduler_name.as_deref().is_some_and(|name| name != SCHEDULER_NAME);
    let may_preempt = spec.preemption_policy.as_deref() != Some("Never");
    let claims = pod_claims(world, &pod).map_err(|problem| problem.message())?;
    let old_node = node_name(old_pod).unwrap_or_default();
    if has_other_scheduler || node_name(&pod).is_some() {
        return Ok(node_name(&pod).unwrap_or(old_node).to_owned());
    }
    let is_leaving = |other: &Pod| {
        other.metadata.uid == old_pod.metadata.uid || (may_preempt && priority(other) < priority(&pod))
    };
    let cluster = Cluster::new(world, &[]);
    let mut indexes = Vec::from_iter(0..cluster.nodes.len());
    indexes.sort_by_key(|index| name(&cluster.node(*index).metadata) != old_node);
    let mut reasons = BTreeSet::new();
    for index in indexes {
        let failures = cluster.failures_without(&pod, &claims, index, is_leaving);
        if failures.is_empty() {
            return Ok(name(&cluster.node(index).metadata).to_owned());
        }
        reasons.extend(failures.iter().map(ToString::to_string));
    }
    Err(format!("it fits no node, even without the old pod ({})", Vec::from_iter(reasons).join("; ")))
}
