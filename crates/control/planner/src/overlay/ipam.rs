//! Allocates pod CIDRs to nodes that have none (`pkg/controller/nodeipam`).

use std::net::Ipv4Addr;

use jiff::Timestamp;
use serde_json::json;

use super::{Ipv4Cidr, internal_ip, pod_cidr_of};
use crate::Planner;
use crate::nodes::{event_ref, status_change_message};
use crate::objects::{guarded_patch, is_terminating, name};
use crate::plan::{EventType, Plan};
use crate::world::{Key, Object, World};

/// The prefix length of a new pod CIDR. It fits 1,021 pods, four times a node's limit, so addresses are not reused
/// immediately.
const POD_CIDR_PREFIX_LEN: u8 = 22;
/// The start of the search if no node has a CIDR: the single-node default.
const DEFAULT_START: Ipv4Addr = Ipv4Addr::new(10, 42, 0, 0);
/// The private address ranges (RFC 1918).
const PRIVATE_RANGES: [Ipv4Cidr; 3] = [
    Ipv4Cidr { network: Ipv4Addr::new(10, 0, 0, 0), prefix_len: 8 },
    Ipv4Cidr { network: Ipv4Addr::new(172, 16, 0, 0), prefix_len: 12 },
    Ipv4Cidr { network: Ipv4Addr::new(192, 168, 0, 0), prefix_len: 16 },
];
/// The assumed prefix length of the network that contains a node's IP.
const HOST_NETWORK_PREFIX_LEN: u8 = 24;

/// The assumed prefix length of the Service CIDR, as `stead up` sets it. A joining node detects conflicts with a larger
/// range itself.
const SERVICE_CIDR_PREFIX_LEN: u8 = 16;

/// The node IPAM controller.
pub struct NodeIpam;

impl Planner for NodeIpam {
    fn name(&self) -> &'static str {
        "node-ipam-controller"
    }

    fn user(&self) -> &'static str {
        "system:serviceaccount:kube-system:node-controller"
    }

    /// One key for all nodes: two plans at once would give two nodes the same range.
    fn keys(&self, _world: &World, object: &Object) -> Vec<Key> {
        match object {
            Object::Node(node) if pod_cidr_of(node).is_none() => vec![Key::new("", "")],
            _ => Vec::new(),
        }
    }

    fn plan(&self, world: &World, _key: &Key, _now: Timestamp) -> Plan {
        let mut plan = Plan { independent: true, ..Plan::default() };
        let needs_cidr = |node: &&_| pod_cidr_of(node).is_none() && !is_terminating(&node.metadata);
        let mut taken = None;
        for node in world.nodes.iter().filter(|node| needs_cidr(&&***node)) {
            let taken = taken.get_or_insert_with(|| taken_ranges(world));
            let name = name(&node.metadata);
            let Some(range) = next_free(taken) else {
                let reason = "CIDRNotAvailable";
                plan.record(&event_ref(name), EventType::Normal, reason, status_change_message(name, reason));
                continue;
            };
            taken.push(range);
            let spec = json!({"podCIDR": range.to_string(), "podCIDRs": [range.to_string()]});
            plan.actions.push(guarded_patch(&**node, json!({"spec": spec})));
        }
        plan
    }
}

/// Returns the ranges that a new CIDR must not overlap: pod CIDRs, the Service CIDR and host networks. The lowest pod
/// CIDR comes first.
fn taken_ranges(world: &World) -> Vec<Ipv4Cidr> {
    let mut ranges: Vec<Ipv4Cidr> = world.nodes.iter().filter_map(|node| pod_cidr_of(node)).collect();
    ranges.sort_unstable();
    let api =
        world.services.get("default", "kubernetes").and_then(|api| api.spec.as_ref()?.cluster_ip.as_ref());
    ranges.extend(
        api.and_then(|ip| ip.parse().ok()).map(|ip| Ipv4Cidr::containing(ip, SERVICE_CIDR_PREFIX_LEN)),
    );
    let node_ips = world.nodes.iter().filter_map(|node| internal_ip(node));
    ranges.extend(node_ips.map(|ip| Ipv4Cidr::containing(ip, HOST_NETWORK_PREFIX_LEN)));
    ranges
}

/// Returns the first free range above the lowest pod CIDR, to keep them close together, or else one below it.
fn next_free(taken: &[Ipv4Cidr]) -> Option<Ipv4Cidr> {
    let lowest = taken.first().map_or(DEFAULT_START, |range| range.network);
    let candidates = PRIVATE_RANGES.iter().flat_map(|block| {
        let count = 1_u32 << (POD_CIDR_PREFIX_LEN - block.prefix_len);
        (0..count).map(|number| {
            Ipv4Addr::from_bits(block.network.to_bits() + (number << (32 - POD_CIDR_PREFIX_LEN)))
        })
    });
    let (before, after): (Vec<_>, Vec<_>) = candidates.partition(|network| *network < lowest);
    let ranges =
        after.into_iter().chain(before).map(|network| Ipv4Cidr { network, prefix_len: POD_CIDR_PREFIX_LEN });
    ranges.into_iter().find(|range| !taken.iter().any(|taken| taken.overlaps(*range)))
}
