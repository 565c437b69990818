//! The images that a node fetches before pods move to it.

use k8s_openapi::api::core::v1::{Pod, Secret};
use planner::World;
use planner::objects::namespace;
use planner::pods::{node_name, phase};
use serde::{Deserialize, Serialize};

use super::Unit;

/// Asks a node to fetch a pod's images. The response is a `Result<(), String>`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Prefetch {
    /// The pod, as if it were bound to that node.
    pub pod: Pod,
    /// The pod's image pull Secrets, which the node cannot read yet.
    pub secrets: Vec<Secret>,
}

/// Returns a request for each running pod of the PVC's unit. A pod that is not running loses nothing by a move.
pub fn prefetches(world: &World, ns: &str, claim: &str, target: &str) -> Vec<Prefetch> {
    let pods = Unit::of(world, ns, claim).pods.into_iter();
    let requests =
        pods.filter(|pod| phase(pod) == "Running" && node_name(pod) != Some(target)).filter_map(|pod| {
            let mut spec = pod.spec.clone()?;
            (spec.node_name, spec.ephemeral_containers) = (Some(target.to_owned()), None);
            let names = spec.image_pull_secrets.iter().flatten();
            let secrets =
                names.filter_map(|secret| world.secrets.get(namespace(&pod.metadata), &secret.name));
            let secrets = secrets.map(|secret| (**secret).clone()).collect();
            Some(Prefetch {
                pod: Pod { metadata: pod.metadata.clone(), spec: Some(spec), status: None },
                secrets,
            })
        });
    requests.collect()
}
