//! The images that a node fetches before pods move to it.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec, Secret};
use plan_core::World;
use plan_core::objects::{annotation, name, namespace};
use plan_core::pods::{images, node_name, phase};
use plan_core::workload::Workload;
use serde::{Deserialize, Serialize};

use super::Unit;

/// On an image pull Secret: `true` lets the nodes of standby copies use it before they run the pods.
pub const SHARE_WITH_STANDBY: &str = "stead.dev/share-with-standby";

/// Asks a node to fetch a pod's images. The response is a `Result<(), String>`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Prefetch {
    /// The pod, as if it were bound to that node.
    #[serde(with = "codec")]
    pub pod: Pod,
    /// The pod's image pull Secrets, which the node cannot read yet.
    pub secrets: Vec<Secret>,
}

impl Prefetch {
    /// Creates the request for a pod's images on node `target`.
    pub fn new(world: &World, pod: &Pod, target: &str) -> Option<Self> {
        let mut spec = pod.spec.clone()?;
        spec.node_name = Some(target.to_owned());
        spec.ephemeral_containers = None;
        let names = spec.image_pull_secrets.iter().flatten();
        let secrets = names.filter_map(|secret| world.secrets.get(namespace(&pod.metadata), &secret.name));
        let secrets = secrets.map(|secret| (**secret).clone()).collect();
        Some(Self { pod: Pod { metadata: pod.metadata.clone(), spec: Some(spec), status: None }, secrets })
    }
}

/// Returns the images of the requests.
pub fn images_of(requests: &[Prefetch]) -> BTreeSet<&str> {
    requests.iter().filter_map(|request| request.pod.spec.as_ref()).flat_map(images).collect()
}

/// Returns a request for each running pod of the PVC's unit. A pod that is not running loses nothing by a move.
pub fn prefetches(world: &World, ns: &str, claim: &str, target: &str) -> Vec<Prefetch> {
    let pods = Unit::of(world, ns, claim).pods.into_iter();
    let running = pods.filter(|pod| phase(pod) == "Running" && node_name(pod) != Some(target));
    running.filter_map(|pod| Prefetch::new(world, pod, target)).collect()
}

/// Returns the images that a replacement of these pods would need, and that none of them has started with. That is so
/// during a rollout, and while one is paused, partitioned or waits for the deletion of a pod.
pub fn pending_images<'w>(world: &'w World, workload: Workload<'w>, pods: &[&Pod]) -> Vec<&'w str> {
    let running = Vec::from_iter(pods.iter().filter(|pod| phase(pod) == "Running"));
    let started = BTreeSet::from_iter(running.iter().filter_map(|pod| pod.spec.as_ref()).flat_map(images));
    let wanted = workload.pod_spec().into_iter().flat_map(images);
    let pending = Vec::from_iter(wanted.filter(|image| !started.contains(image)));
    // An admission webhook may replace the images of a template.
    let has_started = |template: &PodTemplateSpec| {
        let mut revisions = workload.revisions(world).into_iter();
        revisions.any(|revision| {
            revision.has_template(template) && running.iter().any(|pod| revision.has_created(pod))
        })
    };
    if pending.is_empty() || workload.template().is_some_and(has_started) { Vec::new() } else { pending }
}

/// Returns the next pod of each workload of a PVC, if that needs other images than the running ones.
fn next_pods(world: &World, ns: &str, claim: &str) -> Vec<Pod> {
    let pods = Unit::of(world, ns, claim).pods;
    let workloads = Workload::of_claim(world, ns, claim)
        .filter(|workload| workload.replicas() > 0 && !pending_images(world, *workload, &pods).is_empty());
    let next_pod = |workload: Workload<'_>| {
        let template = workload.template()?.clone();
        let mut pod =
            Pod { metadata: template.metadata.unwrap_or_default(), spec: template.spec, status: None };
        pod.metadata.name = Some(name(workload.metadata()).to_owned());
        pod.metadata.namespace = Some(ns.to_owned());
        let spec = pod.spec.as_mut()?;
        // Admission gives such a pod the Secrets of its ServiceAccount.
        if spec.image_pull_secrets.is_none() {
            let mut admitted = workload.pods(world).into_iter().filter_map(|pod| pod.spec.as_ref());
            spec.image_pull_secrets = admitted.find_map(|spec| spec.image_pull_secrets.clone());
        }
        Some(pod)
    };
    workloads.filter_map(next_pod).collect()
}

/// Like [`prefetches`], for the node of a standby copy, and also for the workloads' current templates. The requests
/// have only the Secrets that allow it, and cause no request to a registry for an image that is present, so they can
/// be repeated.
pub fn standby_prefetches(world: &World, ns: &str, claim: &str, target: &str) -> Vec<Prefetch> {
    let mut requests = prefetches(world, ns, claim, target);
    requests.extend(next_pods(world, ns, claim).iter().filter_map(|pod| Prefetch::new(world, pod, target)));
    for Prefetch { pod, secrets } in &mut requests {
        secrets.retain(|secret| annotation(&secret.metadata, SHARE_WITH_STANDBY) == Some("true"));
        // Status updates must not make the request look new.
        pod.metadata.resource_version = None;
        pod.metadata.managed_fields = None;
        let Some(spec) = &mut pod.spec else { continue };
        let containers = spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten());
        let volumes = spec.volumes.iter_mut().flatten().filter_map(|volume| volume.image.as_mut());
        let policies = containers
            .map(|container| &mut container.image_pull_policy)
            .chain(volumes.map(|image| &mut image.pull_policy));
        for policy in policies.filter(|policy| policy.as_deref() == Some("Always")) {
            *policy = Some("IfNotPresent".to_owned());
        }
    }
    requests
}
