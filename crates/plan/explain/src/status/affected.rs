//! Finds the workloads that the problem of an object concerns.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use plan_core::World;
use plan_core::pods::{claim_names, is_terminal};
use plan_core::services::selects;
use serde::Serialize;

use crate::warnings::{Subject, subject_of};

/// The kinds that are pods, or that create them.
const WORKLOAD_KINDS: [&str; 8] = [
    "CronJob",
    "DaemonSet",
    "Deployment",
    "Job",
    "Pod",
    "ReplicaSet",
    "ReplicationController",
    "StatefulSet",
];

/// An object, named as in a finding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ObjectName {
    /// The object's namespace.
    pub namespace: String,
    /// The object, such as `statefulset/db`.
    pub object: String,
}

impl From<&Subject> for ObjectName {
    fn from(subject: &Subject) -> Self {
        Self { namespace: subject.namespace.clone(), object: subject.to_string() }
    }
}

/// Returns the workload that an object is or belongs to, and those behind a Service or a PVC.
pub(super) fn workloads(world: &World, subject: &Subject) -> BTreeSet<ObjectName> {
    let Subject { kind, namespace, name } = subject;
    match kind.as_str() {
        "Service" => {
            let service = world.services.get(namespace, name);
            owners_of_pods(world, namespace, |pod| service.is_some_and(|service| selects(service, pod)))
        }
        "PersistentVolumeClaim" => {
            owners_of_pods(world, namespace, |pod| claim_names(pod).any(|claim| claim == name.as_str()))
        }
        _ => owner(world, subject).into_iter().collect(),
    }
}

/// Returns the workload that a pod, ReplicaSet or Job belongs to, or the object itself if it is a workload.
pub(super) fn owner(world: &World, subject: &Subject) -> Option<ObjectName> {
    let kind = WORKLOAD_KINDS.into_iter().find(|kind| *kind == subject.kind)?;
    let object = world.find(kind, &subject.namespace, &subject.name)?;
    Some(ObjectName::from(&subject_of(world, kind, object.metadata())))
}

fn owners_of_pods(
    world: &World,
    namespace: &str,
    is_selected: impl Fn(&Pod) -> bool,
) -> BTreeSet<ObjectName> {
    let pods = world.pods.in_namespace(namespace).filter(|pod| !is_terminal(pod) && is_selected(pod));
    pods.map(|pod| ObjectName::from(&subject_of(world, "Pod", &pod.metadata))).collect()
}
