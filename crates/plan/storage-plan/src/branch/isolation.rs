//! The objects that confine the namespaces of a branch.

use apimachinery::annotations::{LOWEST, POD_PRIORITY};
use plan_core::World;
use plan_core::image_sharing::scopes;
use plan_core::objects::{name, namespace as namespace_of, uid};
use serde_json::{Value, json};

use super::{Branch, IMAGE_SCOPE, LABEL, OWNER, Part};
use crate::backup::SYSTEM_NAMESPACE;
use crate::restore::adapt;

const POD_SECURITY_PREFIX: &str = "pod-security.kubernetes.io/";
const ENFORCE: &str = "pod-security.kubernetes.io/enforce";

/// Returns a namespace of the branch. Its pods have the lowest priority, and cannot reach the host.
pub fn namespace(world: &World, branch: &Branch, part: Part) -> Value {
    let source = namespace_of(&branch.metadata);
    let mut labels =
        world.namespaces.get("", source).and_then(|found| found.metadata.labels.clone()).unwrap_or_default();
    labels.retain(|key, _| key.starts_with(POD_SECURITY_PREFIX));
    if labels.get(ENFORCE).is_none_or(|level| level != "restricted") {
        labels.insert(ENFORCE.to_owned(), "baseline".to_owned());
    }
    labels.insert(LABEL.to_owned(), uid(&branch.metadata).to_owned());
    labels.insert(POD_PRIORITY.to_owned(), LOWEST.to_owned());
    let owner = format!("{source}/{}", name(&branch.metadata));
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": branch.namespace_of(part), "labels": labels,
        "annotations": {OWNER: owner, IMAGE_SCOPE: scopes(world, source).first()}}})
}

/// Returns the policy of a copy. The branch's own namespace also admits the ingress controller.
pub fn policy(world: &World, branch: &Branch, part: Part) -> Value {
    let mut policy = adapt::isolation_policy(world, &branch.namespace_of(part));
    if part == Part::Main
        && let Some(peers) = policy["spec"]["ingress"][0]["from"].as_array_mut()
    {
        peers.push(
            json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": SYSTEM_NAMESPACE}},
            "podSelector": {"matchLabels": {"app.kubernetes.io/name": "ingress"}}}),
        );
    }
    policy
}

/// Returns the binding with which a requester who has no permissions beyond the source can use the branch.
pub fn creator_binding(branch: &Branch) -> Value {
    let user = branch.spec.requester.as_ref().and_then(|user| user.username.as_deref());
    let group = "rbac.authorization.k8s.io";
    json!({"apiVersion": format!("{group}/v1"), "kind": "RoleBinding", "metadata": {"name": "stead-branch-creator"},
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "admin"},
        "subjects": [{"apiGroup": group, "kind": "User", "name": user}]})
}
