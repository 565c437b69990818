//! The Deployment controller, which keeps a ReplicaSet per template and shifts replicas between them
//! (`pkg/controller/deployment`).
//!
//! [`plan_deployment`] adopts ReplicaSets, identifies the new one, performs one scaling, rolling update or recreate
//! step, then updates history and status. A step changes the desired ReplicaSets in the [`Rollout`], and the
//! differences are written at the end. The ReplicaSet controller manages the pods.

mod conditions;
mod history;
mod hold;
mod recreate;
mod replace;
mod revisions;
mod rolling_update;
mod rollout;
mod scale;
mod status;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::cause::HoldWait;
use plan_core::namespaces::is_self_or_namespace_terminating;
use plan_core::objects::{controller_of, is_terminating, name, namespace, selector, uid};
use plan_core::pods::availability_summary;
use plan_core::replacement::order::{has_both_pods, stops_old_pod_first};
use plan_core::update_hold::{self, PendingUpdate};
use plan_core::workload::Workload;
use plan_core::{Key, KindName, Object, Plan, Planner, World};

use crate::controller_ref::OwnedObjects;
pub use revisions::{DESIRED_REPLICAS, MAX_REPLICAS};
use rollout::Rollout;

/// Upstream's condition and event reasons (`pkg/controller/deployment/util`).
pub mod reasons {
    /// `Progressing`: a ReplicaSet was created for the template.
    pub const NEW_REPLICA_SET_CREATED: &str = "NewReplicaSetCreated";
    /// `Progressing`: a ReplicaSet for the template already existed.
    pub const FOUND_NEW_REPLICA_SET: &str = "FoundNewReplicaSet";
    /// `Progressing`: pods are being created or deleted.
    pub const REPLICA_SET_UPDATED: &str = "ReplicaSetUpdated";
    /// `Progressing`: the rollout is complete.
    pub const NEW_REPLICA_SET_AVAILABLE: &str = "NewReplicaSetAvailable";
    /// `Progressing`: there was no progress for `progressDeadlineSeconds`.
    pub const PROGRESS_DEADLINE_EXCEEDED: &str = "ProgressDeadlineExceeded";
    /// `Progressing`: the rollout was paused.
    pub const DEPLOYMENT_PAUSED: &str = "DeploymentPaused";
    /// `Progressing`: the rollout was resumed.
    pub const DEPLOYMENT_RESUMED: &str = "DeploymentResumed";
    /// `Available`: at most `maxUnavailable` pods are unavailable.
    pub const MINIMUM_REPLICAS_AVAILABLE: &str = "MinimumReplicasAvailable";
    /// `Available`: more than `maxUnavailable` pods are unavailable.
    pub const MINIMUM_REPLICAS_UNAVAILABLE: &str = "MinimumReplicasUnavailable";
    /// Event reason: a ReplicaSet was scaled up or down.
    pub const SCALING_REPLICA_SET: &str = "ScalingReplicaSet";
}

/// The reasons in a Deployment plan's `waiting_on`.
pub mod waits {
    /// Pods of the new ReplicaSet are not available yet.
    pub const NEW_PODS_UNAVAILABLE: &str = "NewPodsUnavailable";
    /// Pods of old ReplicaSets still exist, and the strategy is `Recreate` or one replica writes to a PVC.
    pub const OLD_PODS_RUNNING: &str = "OldPodsRunning";
    /// The rollout is paused.
    pub const PAUSED: &str = "Paused";
    /// The Deployment, or its namespace, is being deleted.
    pub const BEING_DELETED: &str = "BeingDeleted";
}

/// The Deployment controller.
pub struct DeploymentPlanner;

impl Planner for DeploymentPlanner {
    fn name(&self) -> &'static str {
        "deployment-controller"
    }

    fn user(&self) -> &'static str {
        "system:serviceaccount:kube-system:deployment-controller"
    }

    fn acts_on(&self) -> &'static [KindName] {
        &[("apps/v1", "Deployment")]
    }

    fn keys(&self, world: &World, object: &Object) -> Vec<Key> {
        match object {
            Object::Deployment(deployment) => vec![Key::from_meta(&deployment.metadata)],
            Object::ReplicaSet(set) => match controller_of(&set.metadata) {
                Some(_) => deployment_of(&set.metadata).into_iter().collect(),
                None => deployments_that_select(world, set),
            },
            Object::Pod(pod) => recreated_deployment(world, pod).into_iter().collect(),
            // Its access modes decide whether the old pod stops first.
            Object::PersistentVolumeClaim(claim) => {
                let users = world.deployments.sharing(namespace(&claim.metadata), name(&claim.metadata));
                users.map(|deployment| Key::from_meta(&deployment.metadata)).collect()
            }
            // The old pod of a held update keeps running while the new one lacks any of them.
            Object::ConfigMap(_) | Object::Secret(_) => {
                let deployments = world.deployments.in_namespace(namespace(object.metadata()));
                let held = deployments.filter(|deployment| update_hold::hold_of(deployment).is_some());
                held.map(|deployment| Key::from_meta(&deployment.metadata)).collect()
            }
            Object::Namespace(ns) => {
                let deployments = world.deployments.in_namespace(name(&ns.metadata));
                deployments.map(|deployment| Key::from_meta(&deployment.metadata)).collect()
            }
            _ => update_hold::keys(world, object, "Deployment"),
        }
    }

    fn plan(&self, world: &World, key: &Key, now: Timestamp) -> Plan {
        let deployment = world.deployments.get(&key.namespace, &key.name);
        deployment.map_or_else(Plan::default, |deployment| plan_deployment(world, deployment, now))
    }

    fn status_summary(&self, _world: &World, object: &Object, _now: Timestamp) -> Option<String> {
        let Object::Deployment(deployment) = object else { return None };
        let available = deployment.status.as_ref().and_then(|status| status.available_replicas).unwrap_or(0);
        let pods = availability_summary(Workload::Deployment(deployment).replicas(), available.into());
        Some(format!("is healthy: {pods}"))
    }
}

fn plan_deployment(world: &World, deployment: &Deployment, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    let is_deleting = is_self_or_namespace_terminating(world, &deployment.metadata);
    let set_selector = selector(deployment.spec.as_ref().map(|spec| &spec.selector));
    let sets = world.replica_sets.in_namespace(namespace(&deployment.metadata));
    let owned = OwnedObjects::classify(&deployment.metadata, &set_selector, sets, |set| {
        is_terminating(&set.metadata)
    });
    if !is_deleting && owned.do_plan(deployment, &mut plan) {
        return plan;
    }
    let mut rollout = Rollout::new(world, deployment, owned.owned, now);
    if is_deleting {
        plan.wait(deployment, deployment, waits::BEING_DELETED, HoldWait::DeletingWithPods);
        status::do_plan_status(&rollout, &mut plan);
        return plan;
    }
    revisions::sync_new(&mut rollout);
    conditions::sync_paused(&mut rollout);
    if let Some(update) = PendingUpdate::held(world, Workload::Deployment(deployment)) {
        hold::do_plan(rollout, &update, &mut plan);
        return plan;
    }
    let is_paused = rollout.is_paused();
    if is_paused || scale::is_scaling_event(&rollout) {
        scale::scale(&mut rollout);
    } else {
        if rollout.is_recreate() {
            recreate::step(&mut rollout, &mut plan);
        } else if stops_old_pod_first(world, deployment) && !has_both_pods(world, deployment) {
            replace::step(&mut rollout, &mut plan);
        } else {
            rolling_update::step(&mut rollout);
        }
        conditions::sync_progress(&mut rollout);
        conditions::sync_replica_failure(&mut rollout);
    }
    rollout.do_plan_writes(&mut plan);
    if is_paused || rollout.is_complete() {
        history::do_plan_history(&rollout, &mut plan);
    }
    status::do_plan_status(&rollout, &mut plan);
    status::report_waits(&rollout, &mut plan);
    conditions::requeue_for_deadline(&rollout, &mut plan);
    plan
}

/// The Deployment that manages a ReplicaSet.
fn deployment_of(set: &ObjectMeta) -> Option<Key> {
    let owner = controller_of(set).filter(|owner| owner.kind == "Deployment")?;
    Some(Key::new(namespace(set), &owner.name))
}

/// Returns the Deployments that may adopt an orphaned ReplicaSet.
fn deployments_that_select(world: &World, set: &ReplicaSet) -> Vec<Key> {
    let selects = |deployment: &Deployment| {
        let spec = deployment.spec.as_ref();
        spec.is_some_and(|spec| selector(&spec.selector).matches(&set.metadata.labels))
    };
    let deployments = world.deployments.in_namespace(namespace(&set.metadata));
    deployments.filter(|deployment| selects(deployment)).map(|d| Key::from_meta(&d.metadata)).collect()
}

/// Returns the pod's Deployment if it waits for old pods to be deleted.
fn recreated_deployment(world: &World, pod: &Pod) -> Option<Key> {
    let owner = controller_of(&pod.metadata).filter(|owner| owner.kind == "ReplicaSet")?;
    let set = world.replica_sets.get(namespace(&pod.metadata), &owner.name)?;
    if uid(&set.metadata) != owner.uid {
        return None;
    }
    let key = deployment_of(&set.metadata)?;
    let deployment = world.deployments.get(&key.namespace, &key.name)?;
    (rollout::is_recreate(deployment) || stops_old_pod_first(world, deployment)).then_some(key)
}
