//! The fields of its own Node that a node may change.

use apimachinery::annotations::PREFIX;
use apimachinery::cidr::{IpNet, parse_v4};
use apimachinery::meta::ObjectExt;
use serde_json::Value;

use super::{Denial, Lookup, NodeWrite, check_changes, require};
use crate::host_path::REFUSED;
use crate::image_sharing::IMPORTED_IMAGES;
use crate::nodes::{DATA_DIR, SERVER, is_worker};
use crate::objects::{annotation, name};
use crate::overlay::addresses::{
    POD_CIDR, POD_CIDR_V6, first_ipv6_range, internal_ips, overlap, pod_cidr_of, pod_cidrs_of,
};
use crate::overlay::{ENDPOINT, LINK_LOCAL, PUBLIC_KEY, TRANSPORT};
use crate::state_restore::UNCONFIRMED;
use crate::storage::capacity::STORAGE;
use crate::storage::provisioner::HOSTNAME_LABEL;
use crate::world::World;

/// The `stead.dev/` annotations that a node reports itself. The others define the control plane's membership.
const SELF_REPORTED: &[&str] = &[
    DATA_DIR,
    ENDPOINT,
    IMPORTED_IMAGES,
    LINK_LOCAL,
    POD_CIDR,
    POD_CIDR_V6,
    PUBLIC_KEY,
    REFUSED,
    STORAGE,
    TRANSPORT,
];

pub(super) fn lookups(write: &NodeWrite<'_>) -> Vec<Lookup> {
    let affects_others = new_ranges(write).next().is_some()
        || [PUBLIC_KEY, TRANSPORT].iter().any(|key| new_annotation(write, key).is_some());
    affects_others.then_some(Lookup::NODES).into_iter().collect()
}

pub(super) fn admit(write: &NodeWrite<'_>, world: &World) -> Result<(), Denial> {
    if write.new.is_null() {
        return Ok(());
    }
    check_changes(write, &|path| match path {
        // Setting it would keep all nodes from starting pods.
        ["metadata", "annotations", UNCONFIRMED] => write.new.annotation(UNCONFIRMED).is_none(),
        ["metadata", "annotations", key] => !key.starts_with(PREFIX) || SELF_REPORTED.contains(key),
        // Local volumes, and so their pods, select their node by this label.
        ["metadata", "labels", HOSTNAME_LABEL] if write.has_joined => {
            write.new["metadata"]["labels"][HOSTNAME_LABEL] == write.node
        }
        ["metadata", "labels", key] => !key.starts_with(PREFIX),
        // Deleting the Node revokes its certificate; a finalizer would prevent that.
        ["metadata", "finalizers"] => false,
        _ => true,
    })?;
    if !write.has_joined {
        return Ok(());
    }
    let others = || world.nodes.iter().filter(|other| name(&other.metadata) != write.node);
    for other in others() {
        let owner = name(&other.metadata);
        for range in new_ranges(write) {
            let overlaps = pod_cidrs_of(other).any(|taken| overlap(taken, range))
                || internal_ips(other).any(|address| range.contains(&address));
            let message = format!(
                "cannot use pod range {range}, which overlaps node {owner}: choose another --pod-cidr"
            );
            require(!overlaps, message)?;
        }
        if let Some(key) = new_annotation(write, PUBLIC_KEY) {
            let is_taken = annotation(&other.metadata, PUBLIC_KEY) == Some(key);
            require(!is_taken, format!("cannot use the WireGuard key of node {owner}"))?;
        }
    }
    // The transport applies to the whole cluster, so a worker must not be able to turn encryption off.
    let Some(transport) = new_annotation(write, TRANSPORT) else { return Ok(()) };
    let follows_server =
        others().any(|other| !is_worker(other) && annotation(&other.metadata, TRANSPORT) == Some(transport));
    // Servers with `--no-node` have no Node on which to publish a transport.
    let has_server_node = others().any(|other| !is_worker(other) && pod_cidr_of(other).is_some());
    require(
        write.old.annotation(SERVER).is_some()
            || transport == "wireguard"
            || follows_server
            || !has_server_node,
        format!("cannot choose --links {transport} for the cluster: pass that flag to the first server"),
    )
}

/// Returns the annotation's value if the write sets or changes it.
fn new_annotation<'a>(write: &NodeWrite<'a>, key: &str) -> Option<&'a str> {
    write.new.annotation(key).filter(|value| write.old.annotation(key) != Some(value))
}

/// Returns the node's effective pod ranges that the write changes.
fn new_ranges(write: &NodeWrite<'_>) -> impl Iterator<Item = IpNet> {
    let ranges = |node: &Value| {
        let v4 = node.annotation(POD_CIDR).or(node["spec"]["podCIDR"].as_str()).and_then(parse_v4);
        let listed = node["spec"]["podCIDRs"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let v6 = first_ipv6_range(node.annotation(POD_CIDR_V6).into_iter().chain(listed));
        [v4.map(|range| IpNet::V4(range.trunc())), v6.map(IpNet::V6)]
    };
    let old = ranges(write.old);
    ranges(write.new).into_iter().filter(move |new| !old.contains(new)).flatten()
}
