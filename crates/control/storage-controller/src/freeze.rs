//! Freezes the pods of a consistency group on all nodes.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use plan_core::World;
use plan_core::group::{Group, of_claim};
use plan_core::objects::uid;
use plan_core::pods::{claim_names, node_name};
use storage_plan::group;
use tunnel::freeze::{FreezeError, FreezeErrorKind, Frozen, Request};

use crate::Context;

/// Freezes the pods that mount the PVCs, given as pairs of node and name, and all other pods of their groups.
pub(crate) async fn freeze(
    cx: &Context,
    namespace: &str,
    claims: &[(String, String)],
) -> Result<Frozen, FreezeError> {
    freeze_with(cx, namespace, claims, false).await
}

/// Like [`freeze`], with a value for [`Request::is_for_driver`].
pub(crate) async fn freeze_with(
    cx: &Context,
    namespace: &str,
    claims: &[(String, String)],
    is_for_driver: bool,
) -> Result<Frozen, FreezeError> {
    let mut requests = plan(&cx.informers.world(), namespace, claims);
    requests.iter_mut().flatten().for_each(|(_, request)| request.is_for_driver = is_for_driver);
    let invalid = |message| FreezeError { node: String::new(), kind: FreezeErrorKind::Hook, message };
    tunnel::freeze::freeze(&*cx.nodes, requests.map_err(invalid)?).await
}

/// Returns the request for each node.
fn plan(
    world: &World,
    namespace: &str,
    claims: &[(String, String)],
) -> Result<BTreeMap<String, Request>, String> {
    // A backup calls this for each group, so it must not visit the others.
    let mut groups = Vec::<Group>::new();
    for (_, claim) in claims {
        if !groups.iter().any(|group| group.claims.contains(claim)) {
            groups.push(of_claim(world, namespace, claim));
        }
    }
    let names = groups.iter().flat_map(|group| &group.pods);
    let pods: Vec<&Pod> = names.filter_map(|name| Some(&**world.pods.get(namespace, name)?)).collect();
    let limit = group::freeze_limit(&pods)?;
    let empty = || Request { namespace: namespace.to_owned(), limit, ..Request::default() };
    let mut requests = BTreeMap::new();
    for (node, claim) in claims {
        requests.entry(node.clone()).or_insert_with(empty).claims.insert(claim.clone());
    }
    for pod in pods {
        let Some(node) = node_name(pod) else { continue };
        let request = requests.entry(node.to_owned()).or_insert_with(empty);
        if !claim_names(pod).any(|claim| request.claims.contains(&*claim)) {
            request.peers.insert(uid(&pod.metadata).to_owned());
        }
    }
    Ok(requests)
}
