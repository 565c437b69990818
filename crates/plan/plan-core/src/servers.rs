//! The members, leader and failure tolerance of a multi-server control plane, read from the annotations that servers
//! write on their Nodes.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Node;
use serde::Serialize;

use crate::nodes::{
    ETCD_LAGGING, LEADER, SERVER, VOTER, WITH_SERVERS, is_cordoned, is_ready, is_silent, is_witness,
};
use crate::objects::{annotation, name};
use crate::storage::disk_failure;

/// The control plane state according to the Node objects. A single server does not publish it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Servers {
    /// The leader, if known.
    pub leader: Option<String>,
    /// The witness, which counts towards the quorum but cannot lead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub witness: Option<String>,
    /// Whether the Node of each server and of the witness is Ready, by name.
    pub ready: BTreeMap<String, bool>,
    /// The Ready servers whose etcd member is lagging.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[serde(rename = "behind")]
    pub lagging: BTreeSet<String>,
    /// The errors of the lagging members that keep exiting, by server.
    #[serde(skip)]
    pub etcd_errors: BTreeMap<String, String>,
    /// The number of arbitrary server failures that can currently be tolerated.
    #[serde(rename = "spare")]
    pub failure_tolerance: usize,
    /// Whether enough members are healthy for the API to work.
    #[serde(skip)]
    pub has_quorum: bool,
    /// Whether new members are still syncing. The tolerance increases once they finish.
    pub is_copying: bool,
}

/// Returns a warning while an upgrade has reached only some of the Ready nodes.
pub fn mixed_releases<'n>(nodes: impl IntoIterator<Item = &'n Node>) -> Option<String> {
    let ready = nodes.into_iter().filter(|node| crate::nodes::is_ready(node));
    let releases: BTreeSet<&str> = ready
        .filter_map(|node| {
            Some(node.status.as_ref()?.node_info.as_ref()?.kubelet_version.split_once("+stead")?.1)
        })
        .collect();
    (releases.len() > 1).then(|| {
        let releases = Vec::from_iter(releases).join(" and ");
        format!(
            "the nodes run stead {releases}: finish the upgrade before you move the store or rotate a key"
        )
    })
}

impl Servers {
    /// Finds the servers among the nodes.
    pub fn from_nodes<'n>(nodes: impl IntoIterator<Item = &'n Node>) -> Option<Self> {
        let get_annotation = |node: &Node, key| annotation(&node.metadata, key).map(str::to_owned);
        let servers: Vec<&Node> = nodes
            .into_iter()
            .filter(|node| get_annotation(node, SERVER).is_some() || is_witness(node))
            .collect();
        let leader =
            servers.iter().find_map(|node| Some((name(&node.metadata), get_annotation(node, LEADER)?)));
        let voters: Vec<&&Node> =
            servers.iter().filter(|node| get_annotation(node, VOTER).is_some()).collect();
        let (quorum, available, is_copying) = match &leader {
            // The first leader has not published the voters yet.
            Some((_, store_location)) if store_location == WITH_SERVERS && voters.is_empty() => {
                (servers.len() / 2 + 1, count_healthy(&servers), false)
            }
            Some((_, store_location)) if store_location == WITH_SERVERS => {
                let target_voters = servers.len().saturating_sub(1) | 1;
                (voters.len() / 2 + 1, count_healthy(voters.iter().copied()), voters.len() < target_voters)
            }
            _ => (1, count_healthy(&servers), false),
        };
        let leader = leader.map(|(leader, _)| leader.to_owned());
        let ready =
            servers.iter().map(|node| (name(&node.metadata).to_owned(), is_available(node))).collect();
        let lagging = servers.iter().filter(|node| is_lagging(node));
        let etcd_errors = lagging.clone().filter_map(|node| {
            let error = get_annotation(node, ETCD_LAGGING).filter(|value| value != "true")?;
            Some((name(&node.metadata).to_owned(), error))
        });
        let etcd_errors = etcd_errors.collect();
        let lagging = lagging.map(|node| name(&node.metadata).to_owned()).collect();
        // The last remaining server keeps its address annotation.
        let is_multi_server = servers.len() > 1 || leader.is_some();
        is_multi_server.then_some(Self {
            leader,
            witness: servers.iter().find(|node| is_witness(node)).map(|node| name(&node.metadata).to_owned()),
            ready,
            lagging,
            etcd_errors,
            failure_tolerance: available.saturating_sub(quorum),
            has_quorum: available >= quorum,
            is_copying,
        })
    }

    /// Returns the names of the members of the managed etcd: none if the state is in an external one.
    pub fn managed_members<'n>(nodes: impl IntoIterator<Item = &'n Node>) -> BTreeSet<String> {
        let nodes = Vec::from_iter(nodes);
        let is_external =
            |node: &Node| annotation(&node.metadata, LEADER).is_some_and(|store| store != WITH_SERVERS);
        let servers =
            Self::from_nodes(nodes.iter().copied()).filter(|_| !nodes.iter().copied().any(is_external));
        servers.map(|servers| servers.ready.into_keys().collect()).unwrap_or_default()
    }

    /// Returns whether there are exactly two servers and no witness.
    pub fn is_pair(&self) -> bool {
        self.ready.len() == 2 && self.witness.is_none()
    }

    /// Returns whether every member is Ready and has the current state.
    pub fn is_healthy(&self) -> bool {
        self.lagging.is_empty() && self.ready.values().all(|is_ready| *is_ready)
    }

    /// Summarises the number of healthy servers and the failure tolerance.
    pub fn summary(&self) -> String {
        let ready_count = self.ready.values().filter(|is_ready| **is_ready).count();
        let (total, healthy) = (self.ready.len(), ready_count - self.lagging.len());
        let tolerance = match (self.failure_tolerance, self.is_copying) {
            (0, true) => "none can be lost until the new ones have copied the state",
            (0, false) => "none can be lost",
            (1, _) => "one can be lost",
            _ => "more than one can be lost",
        };
        let lagging = self.lagging.iter().map(|name| {
            let state = if self.etcd_errors.contains_key(name) { "keeps exiting" } else { "is behind" };
            format!("; the etcd of {name} {state}")
        });
        format!("{healthy} of {total} are healthy, and {tolerance}{}", lagging.collect::<String>())
    }
}

/// The warning for self-fencing in a [pair](Servers::is_pair).
pub const FENCING_IN_PAIR: &str = "with --fence-after and no witness, the loss of one of two servers can stop the pods \
                                   on all nodes: join a witness, or run `stead up --restart --forget fence-after`";

/// The servers between which etcd's votes move, so that a drained server can be shut down, and those between which the
/// leadership moves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Handover {
    /// The cordoned servers.
    pub from: BTreeSet<String>,
    /// The healthy servers that are not cordoned.
    pub to: BTreeSet<String>,
    /// The servers whose data directory is on a failed disk.
    failed: BTreeSet<String>,
    /// The healthy servers, cordoned or not.
    healthy: BTreeSet<String>,
}

impl Handover {
    /// Finds the servers among the nodes.
    pub fn from_nodes(nodes: &[Node]) -> Self {
        let servers = nodes.iter().filter(|node| annotation(&node.metadata, SERVER).is_some());
        let names = |select: fn(&Node) -> bool| {
            servers.clone().filter(|node| select(node)).map(|node| name(&node.metadata).to_owned()).collect()
        };
        Self {
            from: names(is_cordoned),
            to: names(|node| !is_cordoned(node) && is_intact(node)),
            failed: names(has_failed_disk),
            healthy: names(is_intact),
        }
    }

    /// Returns whether the leader must step down, because its disk has failed and another server can lead.
    pub fn replaces_leader(&self, leader: &str) -> bool {
        self.failed.contains(leader) && !self.healthy.is_empty()
    }

    /// Returns whether the named server is about to give up its vote.
    pub fn is_pending(nodes: &[Node], server: &str) -> bool {
        let handover = Self::from_nodes(nodes);
        let voters = nodes.iter().filter(|node| annotation(&node.metadata, VOTER).is_some());
        let voters: BTreeSet<&str> = voters.map(|node| name(&node.metadata)).collect();
        let has_successor = handover.to.iter().any(|other| !voters.contains(other.as_str()));
        // The successor is promoted first, so the number of voters is even for a moment.
        let is_underway = voters.len().is_multiple_of(2) && !handover.to.is_empty();
        voters.contains(server) && handover.from.contains(server) && (has_successor || is_underway)
    }
}

/// Returns whether the server's etcd is lagging. The annotation of a node that is not Ready may be stale.
fn is_lagging(node: &Node) -> bool {
    is_available(node) && annotation(&node.metadata, ETCD_LAGGING).is_some()
}

fn has_failed_disk(node: &Node) -> bool {
    disk_failure::of_disk(node, None).is_some()
}

fn is_intact(node: &Node) -> bool {
    is_available(node) && !is_lagging(node) && !has_failed_disk(node)
}

fn is_available(node: &Node) -> bool {
    is_ready(node) && !is_silent(node)
}

fn count_healthy<'n>(nodes: impl IntoIterator<Item = &'n &'n Node>) -> usize {
    nodes.into_iter().filter(|node| is_available(node) && !is_lagging(node)).count()
}

#[cfg(test)]
mod tests {
    use codec::Codec;
    use serde_json::{Value, json};

    use super::*;

    /// Returns servers from a shorthand: `*` marks the leader, upper case a voter, `!` an unreachable server, `<` a
    /// lagging etcd and `#` a failed disk.
    fn nodes_of(store_location: &str, servers: &str) -> Vec<Node> {
        let node = |token: &str| -> Node {
            let name = token.trim_end_matches(['*', '!', '<', '#']);
            let ready = if token.contains('!') { "Unknown" } else { "True" };
            let mut annotations = json!({SERVER: "10.0.0.1:6443"});
            if token.contains('*') {
                annotations[LEADER] = store_location.into();
            }
            if token.contains('<') {
                annotations[ETCD_LAGGING] = Value::from("true");
            }
            if token.contains('#') {
                let disk = json!({"failure": {"error": "ReadOnly", "since": jiff::Timestamp::UNIX_EPOCH}});
                annotations[crate::storage::capacity::STORAGE] = json!({"disks": [disk]}).to_string().into();
            }
            if name != name.to_lowercase() {
                annotations[VOTER] = Value::from("true");
            }
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            let node = json!({"metadata": {"name": name, "annotations": annotations}, "status": status});
            Codec::read(node.into()).expect("a node")
        };
        servers.split_whitespace().map(node).collect()
    }

    fn summary_of(store_location: &str, servers: &str) -> String {
        Servers::from_nodes(&nodes_of(store_location, servers)).map_or_else(String::new, |all| all.summary())
    }

    #[test]
    fn leader_with_a_failed_disk_steps_down_only_if_another_server_can_lead() {
        let steps_down =
            |servers| Handover::from_nodes(&nodes_of(WITH_SERVERS, servers)).replaces_leader("A");
        assert_eq!(["A*# B", "A*# B! C"].map(steps_down), [true; 2]);
        assert_eq!(["A* B#", "A*#", "A*# B!", "A*# B<", "A*# B#"].map(steps_down), [false; 5]);
    }

    #[test]
    fn voters_determine_failure_tolerance_with_managed_etcd() {
        let summary = |servers| summary_of(WITH_SERVERS, servers);
        assert_eq!(summary(""), "");
        assert_eq!(summary("A* b"), "2 of 2 are healthy, and none can be lost");
        let copying = "3 of 3 are healthy, and none can be lost until the new ones have copied the state";
        assert_eq!([summary("A* b c"), summary("A* B c")], [copying, copying]);
        assert_eq!(summary("A* B C"), "3 of 3 are healthy, and one can be lost");
        assert_eq!(summary("A* B! C"), "2 of 3 are healthy, and none can be lost");
        assert_eq!(summary("A* B C d"), "4 of 4 are healthy, and one can be lost");
        assert_eq!(summary("A* B C D E"), "5 of 5 are healthy, and more than one can be lost");
        // No voters are published yet.
        assert_eq!(summary("a* b c"), "3 of 3 are healthy, and one can be lost");
    }

    #[test]
    fn lagging_etcd_member_counts_as_failed() {
        let summary = |servers| summary_of(WITH_SERVERS, servers);
        assert_eq!(summary("A* B< C"), "2 of 3 are healthy, and none can be lost; the etcd of B is behind");
        assert_eq!(
            summary("A* B< C D E"),
            "4 of 5 are healthy, and one can be lost; the etcd of B is behind"
        );
        assert_eq!(summary("A* B<! C"), "2 of 3 are healthy, and none can be lost");
    }

    #[test]
    fn one_server_suffices_with_external_store() {
        assert_eq!(summary_of("elsewhere", "a* b"), "2 of 2 are healthy, and one can be lost");
        assert_eq!(summary_of("elsewhere", "a* b!"), "1 of 2 are healthy, and none can be lost");
    }
}
