//! The pod CIDRs of the cluster's nodes, which a starting node must not overlap.

use anyhow::{Result, bail};
use apimachinery::meta::ObjectExt;
use http::Method;
use plan_core::overlay::addresses::POD_CIDR;
use serde_json::Value;

use crate::dual_stack::{overlap, pod_cidr_of};
use crate::settings::Ranges;

/// The network of a node that has a pod CIDR.
pub struct NodeNetwork {
    /// The node's name.
    pub name: String,
    /// Its pod CIDRs.
    pub pods: Ranges,
}

/// Returns the networks of all nodes.
pub async fn list(client: &kube::Client) -> Result<Vec<NodeNetwork>> {
    let nodes = informers::send_json(client, Method::GET, "/api/v1/nodes", &Value::Null).await?;
    let network = |node: &Value| {
        // The CIDR that the node reports overrides the one that the server assigned.
        let v4 = node.annotation(POD_CIDR).or(node["spec"]["podCIDR"].as_str())?.parse().ok()?;
        Some(NodeNetwork { name: node.name().to_owned(), pods: Ranges { v4, v6: pod_cidr_of(node) } })
    };
    Ok(nodes["items"].as_array().into_iter().flatten().filter_map(network).collect())
}

/// Checks that the pod CIDRs overlap neither the service CIDRs nor another node's.
pub fn check_pod_cidr(pods: Ranges, services: Ranges, others: &[NodeNetwork]) -> Result<()> {
    let hint = "choose another one with --pod-cidr";
    let overlaps = |other: Ranges| {
        pods.v4.overlaps(other.v4.network(), other.v4.prefix_len())
            || pods.v6.zip(other.v6).is_some_and(|(own, other)| overlap(own, other))
    };
    if overlaps(services) {
        bail!("this node's pod CIDR {pods} overlaps the service CIDR {services}: {hint}");
    }
    if let Some(other) = others.iter().find(|other| overlaps(other.pods)) {
        bail!("this node's pod CIDR {pods} overlaps {}, which node {} has: {hint}", other.pods, other.name);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_pod_cidr_is_rejected_with_its_owner() {
        let ranges = |v4: &str, v6: &str| Ranges { v4: v4.parse().unwrap(), v6: v6.parse().ok() };
        let others = [NodeNetwork { name: "a".into(), pods: ranges("10.42.0.0/24", "fd42::/64") }];
        let services = ranges("10.43.0.0/16", "fd43::/112");
        let check = |v4, v6| check_pod_cidr(ranges(v4, v6), services, &others).map_err(|e| e.to_string());
        assert_eq!(check("10.42.1.0/24", "fd42:1::/64"), Ok(()));
        for (v4, v6) in [("10.42.0.0/16", ""), ("10.42.1.0/24", "fd42::/64")] {
            assert!(check(v4, v6).unwrap_err().contains("overlaps 10.42.0.0/24,fd42::/64, which node a has"));
        }
        for (v4, v6) in [("10.43.1.0/24", ""), ("10.42.1.0/24", "fd43::/64")] {
            assert!(check(v4, v6).unwrap_err().contains("the service CIDR 10.43.0.0/16"));
        }
    }
}
