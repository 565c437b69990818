//! What a node says of itself, and what is said of it (`pkg/util/node`, `pkg/util/taints`).

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, NodeCondition, Pod, Taint};

use crate::objects::{annotation, name};
use crate::plan::ObjectRef;
use crate::pods::node_name;
use crate::world::World;

/// The condition of a node whose machine has a firewall that keeps pods from what they need. Its message has one
/// line per cause: the cause, `: `, and the fix.
pub const FIREWALL_CONDITION: &str = "FirewallBlocksPods";

/// The condition of a node whose routing diverts or drops pod traffic. Its message has the format of
/// [`FIREWALL_CONDITION`].
pub const ROUTING_CONDITION: &str = "RoutingBlocksPods";

/// The condition of a node from which pods of some machines cannot be reached. Its message has a line for each: `node`
/// and its name, what is wrong, `: `, and what to do.
pub const OVERLAY_CONDITION: &str = "MachinesUnreachable";

/// What runs pods here, as RuntimeClasses call it in `handler`: OCI containers, by the name that such a runtime has on
/// most clusters. A pod of a class with another handler is not started.
pub const RUNTIME_HANDLER: &str = "runc";

/// Why a pod cannot run here because of the RuntimeClass that it names, if it cannot.
///
/// # Errors
/// One sentence.
pub fn check_runtime_class(world: &World, pod: &Pod) -> Result<(), String> {
    let class_name = pod.spec.as_ref().and_then(|spec| spec.runtime_class_name.as_deref());
    let Some(class_name) = class_name.filter(|class_name| !class_name.is_empty()) else { return Ok(()) };
    let Some(class) = world.runtime_classes.get("", class_name) else {
        return Err(format!("RuntimeClass {class_name} does not exist any more"));
    };
    let handler = &class.handler;
    if handler == RUNTIME_HANDLER {
        return Ok(());
    }
    Err(format!(
        "RuntimeClass {class_name} asks for the handler {handler}, and this node has only {RUNTIME_HANDLER}: leave \
         spec.runtimeClassName out, or name a RuntimeClass with that handler"
    ))
}

/// The annotation of a node whose machine has joined: the request by which it got its certificate.
pub const JOINED: &str = "stead.dev/certificate-request";

/// The annotation of a node whose machine has the API, too: where it is, `10.0.0.1:6443`. A stead that is alone has
/// none.
pub const SERVER: &str = "stead.dev/server";

/// The annotation of the one of these that leads: where the state is that all use ([`WITH_SERVERS`], or elsewhere).
pub const LEADER: &str = "stead.dev/leader";

/// The state is on the servers, so that most of them are needed.
pub const WITH_SERVERS: &str = "with-servers";

/// The annotation of a server that has a vote in the etcd that the servers run themselves.
pub const VOTER: &str = "stead.dev/etcd-voter";

/// The annotation of a server whose member of that etcd has a vote, and does not keep up. The server itself writes it.
pub const ETCD_LAGGING: &str = "stead.dev/etcd-behind";

/// The label of a server's node, by which others know it, too.
pub const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// The label of the one that leads: `kubectl get nodes` shows it among the roles.
pub const LEADER_ROLE: &str = "node-role.kubernetes.io/leader";

/// The taint by which somebody says that a node's machine is off for good, and with it every process of its pods.
pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// The value of that taint when `stead node off` has put it on. It is taken off when the node says that it is well.
pub const DECLARED_OFF: &str = "stead-node-off";

/// The taint of a node that is silent.
pub(crate) const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// The effect that drives pods out that are there already.
pub(crate) const NO_EXECUTE: &str = "NoExecute";

/// Where the servers are of a state that several have, by name of their nodes.
pub fn server_addresses(world: &World) -> Vec<String> {
    let name_and_address = |node: &Arc<Node>| {
        annotation(&node.metadata, SERVER)
            .map(|address| (name(&node.metadata).to_owned(), address.to_owned()))
    };
    let by_name: BTreeMap<String, String> = world.nodes.iter().filter_map(name_and_address).collect();
    by_name.into_values().collect()
}

/// What events about a node refer to: its name stands for its uid, too. Node agents know no other, and every
/// `kubectl describe node` looks for events by that.
pub fn event_ref(name: &str) -> ObjectRef {
    ObjectRef {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        namespace: String::new(),
        name: name.to_owned(),
        uid: name.to_owned(),
    }
}

/// What an event says of a node that has become something: `NodeReady`.
pub fn status_change_message(name: &str, reason: &str) -> String {
    format!("Node {name} status is now: {reason}")
}

/// The conditions.
pub(crate) fn conditions(node: &Node) -> &[NodeCondition] {
    node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default()
}

/// The condition of this type.
pub(crate) fn condition<'n>(node: &'n Node, kind: &str) -> Option<&'n NodeCondition> {
    conditions(node).iter().find(|condition| condition.type_ == kind)
}

/// Whether the node has said lately that it is well.
pub(crate) fn is_ready(node: &Node) -> bool {
    condition(node, "Ready").is_some_and(|ready| ready.status == "True")
}

/// Whether it is written of the node that it is not well. Its agent, if it lives, should say how it is.
pub fn is_marked_not_ready(node: &Node) -> bool {
    condition(node, "Ready").is_some_and(|ready| ready.status != "True")
}

/// The taints.
pub(crate) fn taints(node: &Node) -> &[Taint] {
    node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
}

/// The taints that drive pods out.
pub(crate) fn no_execute_taints(node: &Node) -> impl Iterator<Item = &Taint> {
    taints(node).iter().filter(|taint| taint.effect == NO_EXECUTE)
}

/// Whether nothing new is bound to the node, because it is silent.
pub(crate) fn is_unreachable(node: &Node) -> bool {
    taints(node).iter().any(|taint| taint.key == UNREACHABLE)
}

/// Whether somebody has said that the node's machine is off for good.
pub(crate) fn is_out_of_service(node: &Node) -> bool {
    taints(node).iter().any(|taint| taint.key == OUT_OF_SERVICE)
}

/// Whether the taint is that of `stead node off`.
pub(crate) fn is_declared_off(taint: &Taint) -> bool {
    taint.key == OUT_OF_SERVICE && taint.value.as_deref() == Some(DECLARED_OFF)
}

/// The pods that are bound to the node of this name.
pub(crate) fn pods_on<'w>(world: &'w World, node: &'w str) -> impl Iterator<Item = &'w Arc<Pod>> {
    world.pods.iter().filter(move |pod| node_name(pod) == Some(node))
}
