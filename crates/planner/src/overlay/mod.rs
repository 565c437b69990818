//! How the pods of several machines reach each other: what the Node objects say of that.
//!
//! Each node has a range of addresses for its pods ([`pod_cidr_of`]). A node that knows its range says so itself; one
//! that comes without gets the next free one from [`NodeIpam`]. [`overlay_config`] says what a node's network is to be
//! told of the others.

mod cidr;
mod ipam;
#[cfg(test)]
mod tests;

use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;

pub use cidr::Ipv4Cidr;
pub use ipam::NodeIpam;

use crate::nodes::is_ready;
use crate::objects::{annotation, name};
use crate::world::World;

/// How packets reach pods of other machines: `wireguard`, `vxlan` or `routes`. The oldest node that says it decides for
/// all.
pub const TRANSPORT: &str = "stead.dev/links";
/// The public key of a node's WireGuard, as the `wg` tool shows it.
pub const PUBLIC_KEY: &str = "stead.dev/wireguard-public-key";
/// Where a node's WireGuard listens: `192.0.2.7:51842`.
pub const ENDPOINT: &str = "stead.dev/wireguard-endpoint";
/// The range of a node whose `spec.podCIDR` is from an earlier start: that field cannot be changed.
pub const POD_CIDR: &str = "stead.dev/pod-cidr";

/// Another machine, as far as its pods are to be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerNode {
    /// The node's name.
    pub name: String,
    /// The addresses of its pods.
    pub pod_cidr: Ipv4Cidr,
    /// Its `InternalIP`.
    pub address: Ipv4Addr,
    /// See [`PUBLIC_KEY`].
    pub public_key: Option<String>,
    /// See [`ENDPOINT`].
    pub endpoint: Option<SocketAddrV4>,
}

/// What one node's network is to be told.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OverlayConfig {
    /// See [`TRANSPORT`]; nothing where no node says it.
    pub transport: Option<String>,
    /// The others, by name.
    pub peers: Vec<PeerNode>,
    /// Which pods cannot be reached: `node` and its name, what is wrong, `: `, and what to do.
    pub problems: Vec<String>,
}

/// The range of a node's pods, if it has one.
pub fn pod_cidr_of(node: &Node) -> Option<Ipv4Cidr> {
    let from_spec = node.spec.as_ref().and_then(|spec| spec.pod_cidr.as_deref());
    annotation(&node.metadata, POD_CIDR).or(from_spec).and_then(Ipv4Cidr::parse)
}

/// Where other machines reach a node.
pub fn internal_ip(node: &Node) -> Option<Ipv4Addr> {
    let addresses = node.status.as_ref()?.addresses.as_ref()?;
    addresses.iter().find(|address| address.type_ == "InternalIP")?.address.parse().ok()
}

/// What the network of the node `local_node` is to be told. Of two nodes with the same addresses the older one keeps
/// them.
pub fn overlay_config(world: &World, local_node: &str) -> OverlayConfig {
    let mut nodes: Vec<(&Arc<Node>, Ipv4Cidr)> =
        world.nodes.iter().filter_map(|node| Some((node, pod_cidr_of(node)?))).collect();
    nodes.sort_by_key(|(node, _)| (created_at(node), name(&node.metadata)));
    let mut config = OverlayConfig {
        transport: nodes
            .iter()
            .find_map(|(node, _)| annotation(&node.metadata, TRANSPORT).map(str::to_owned)),
        ..OverlayConfig::default()
    };
    for (index, (node, cidr)) in nodes.iter().enumerate() {
        let (node_name, cidr) = (name(&node.metadata), *cidr);
        let conflict = nodes[..index].iter().find(|(_, older)| older.overlaps(cidr));
        if let Some((older, range)) = conflict {
            config.problems.push(format!(
                "node {node_name} has addresses for its pods ({cidr}) that are those of node {} ({range}), so that other \
                 machines do not find them: start stead there with another --pod-cidr",
                name(&older.metadata)
            ));
            if node_name == local_node {
                config.peers.clear();
                return config;
            }
        } else if node_name != local_node && is_stead(node) {
            config.peers.extend(peer_node(node, cidr));
        }
    }
    config.peers.sort_by(|one, other| one.name.cmp(&other.name));
    config
}

/// The other nodes whose addresses stand for load balancers, too: those that are well.
pub fn load_balancer_nodes(world: &World, local_node: &str) -> Vec<(String, Ipv4Addr)> {
    let others = world
        .nodes
        .iter()
        .filter(|node| name(&node.metadata) != local_node && is_stead(node) && is_ready(node));
    let mut addresses: Vec<(String, Ipv4Addr)> =
        others.filter_map(|node| Some((name(&node.metadata).to_owned(), internal_ip(node)?))).collect();
    addresses.sort_unstable();
    addresses
}

/// Whether the node has said that it is a stead's.
fn is_stead(node: &Node) -> bool {
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    info.is_some_and(|info| info.container_runtime_version.starts_with("stead://"))
}

fn created_at(node: &Node) -> Option<Timestamp> {
    node.metadata.creation_timestamp.as_ref().map(|created| created.0)
}

fn peer_node(node: &Node, cidr: Ipv4Cidr) -> Option<PeerNode> {
    let get_annotation = |key| annotation(&node.metadata, key);
    let endpoint: Option<SocketAddrV4> = get_annotation(ENDPOINT).and_then(|addr| addr.parse().ok());
    Some(PeerNode {
        name: name(&node.metadata).to_owned(),
        pod_cidr: cidr,
        address: internal_ip(node)?,
        public_key: get_annotation(PUBLIC_KEY).map(str::to_owned),
        // A machine that knows no other address of its own is not found: it calls.
        endpoint: endpoint.filter(|addr| !cidr.contains(*addr.ip()) && !addr.ip().is_loopback()),
    })
}
