//! The releases of stead that can share a cluster.
//!
//! No code serves a node that is older than [`MINIMUM`]. Such a node cannot join, and if it is a member already, it
//! gets neither a tunnel nor new pods. Its lease and status are still accepted, so that its pods are not evicted.

use std::fmt;

use k8s_openapi::api::core::v1::Node;

use crate::nodes::{JOINED, SERVER, is_out_of_service, is_ready, is_witness};
use crate::objects::{annotation, name};

/// The oldest release that works together with this one.
pub const MINIMUM: Release = Release { major: 0, minor: 5 };

/// A minor release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    major: u32,
    minor: u32,
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// Returns the release in a version like `v1.36.0+stead0.4.1`, if it is older than [`MINIMUM`].
pub fn outdated_version(version: &str) -> Option<Release> {
    let mut numbers = version.split_once("+stead")?.1.split('.').map(str::parse);
    let release = Release { major: numbers.next()?.ok()?, minor: numbers.next()?.ok()? };
    (release < MINIMUM).then_some(release)
}

/// Returns the release that a node has last reported, if it is older than [`MINIMUM`].
pub fn outdated(node: &Node) -> Option<Release> {
    outdated_version(&node.status.as_ref()?.node_info.as_ref()?.kubelet_version)
}

/// Returns the step that makes an outdated node usable.
pub fn upgrade_step() -> String {
    format!(
        "install stead {MINIMUM} or later on that node and restart stead there, which keeps its pods running"
    )
}

/// Returns the outdated members, other than `local`, that prevent the first start of this release.
///
/// A worker that is not Ready may never return, and is refused if it does. A server could be elected leader instead, so
/// it counts until it is removed or declared off.
pub fn preventing_upgrade<'n>(nodes: &'n [Node], local: &str) -> Vec<(&'n str, Release)> {
    let may_run = |node: &&Node| {
        let is_server = annotation(&node.metadata, SERVER).is_some() || is_witness(node);
        let has_joined = annotation(&node.metadata, JOINED).is_some();
        if is_ready(node) { is_server || has_joined } else { is_server && !is_out_of_service(node) }
    };
    let others = nodes.iter().filter(|node| name(&node.metadata) != local).filter(may_run);
    others.filter_map(|node| Some((name(&node.metadata), outdated(node)?))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::nodes::{OUT_OF_SERVICE, WITNESS};

    #[test]
    fn only_releases_of_stead_before_the_minimum_are_outdated() {
        let check = |version| outdated_version(version).map(|release| release.to_string());
        assert_eq!(check("v1.36.0+stead0.4.9").as_deref(), Some("0.4"));
        for version in ["v1.36.0+stead0.5.0", "v1.36.0+stead0.10.0", "v1.36.0+stead1.0.0-rc.1", "v1.36.0", ""]
        {
            assert_eq!(check(version), None, "{version}");
        }
    }

    #[test]
    fn upgrade_waits_for_outdated_members_that_may_run() {
        for case @ (node_name, role, version, ready, taint, prevents) in [
            ("b", JOINED, "0.4.0", "True", "none", true),
            ("b", JOINED, "0.5.0", "True", "none", false),
            ("b", JOINED, "0.4.0", "Unknown", "none", false),
            ("b", SERVER, "0.4.0", "Unknown", "none", true),
            ("b", WITNESS, "0.4.0", "Unknown", "none", true),
            ("b", SERVER, "0.4.0", "Unknown", OUT_OF_SERVICE, false),
            ("local", SERVER, "0.4.0", "True", "none", false),
            ("former-name", "none", "0.1.0", "True", "none", false),
        ] {
            let node = json!({"metadata": {"name": node_name, "annotations": {role: "10.0.0.2:6443"}},
                "spec": {"taints": [{"key": taint, "effect": "NoExecute"}]},
                "status": {"conditions": [{"type": "Ready", "status": ready}],
                    "nodeInfo": {"kubeletVersion": format!("v1.36.0+stead{version}")}}});
            let nodes = [serde_json::from_value(node).unwrap()];
            assert_eq!(!preventing_upgrade(&nodes, "local").is_empty(), prevents, "{case:?}");
        }
    }
}
