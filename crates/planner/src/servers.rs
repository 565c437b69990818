//! Several servers of one state: which there are, which one leads, and how many can be lost. Their Nodes say it, by
//! annotations that the servers write.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Node;
use serde::Serialize;

use crate::nodes::{BEHIND, LEADER, SERVER, VOTER, WITH_SERVERS, is_ready};
use crate::objects::{annotation, name};

/// The servers as their Nodes have them. A server that is alone says nothing, and then there is none of this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Servers {
    /// The one that leads, as far as that is known.
    pub leader: Option<String>,
    /// All, by name, and whether each was heard of lately.
    pub ready: BTreeMap<String, bool>,
    /// Those of them that are heard, and whose etcd does not keep up.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub behind: BTreeSet<String>,
    /// How many can be lost now, whichever those are.
    pub spare: usize,
    /// Some copy the state still: more can be lost when they have.
    pub is_copying: bool,
}

impl Servers {
    /// Finds the servers among the nodes.
    pub fn among<'n>(nodes: impl IntoIterator<Item = &'n Node>) -> Option<Self> {
        let said = |node: &Node, key| annotation(&node.metadata, key).map(str::to_owned);
        let servers: Vec<&Node> = nodes.into_iter().filter(|node| said(node, SERVER).is_some()).collect();
        let leader = servers.iter().find_map(|node| Some((name(&node.metadata), said(node, LEADER)?)));
        let voters: Vec<&&Node> = servers.iter().filter(|node| said(node, VOTER).is_some()).collect();
        let (needed, able, is_copying) = match &leader {
            // A leader of an older release does not say who votes.
            Some((_, place)) if place == WITH_SERVERS && voters.is_empty() => {
                (servers.len() / 2 + 1, well(&servers), false)
            }
            Some((_, place)) if place == WITH_SERVERS => {
                let will_vote = servers.len().saturating_sub(1) | 1;
                (voters.len() / 2 + 1, well(voters.iter().copied()), voters.len() < will_vote)
            }
            _ => (1, well(&servers), false),
        };
        let leader = leader.map(|(leader, _)| leader.to_owned());
        let ready = servers.iter().map(|node| (name(&node.metadata).to_owned(), is_ready(node))).collect();
        let behind = servers.iter().filter(|node| is_behind(node));
        let behind = behind.map(|node| name(&node.metadata).to_owned()).collect();
        // One that was left alone keeps its address.
        let are_several = servers.len() > 1 || leader.is_some();
        are_several.then_some(Self { leader, ready, behind, spare: able.saturating_sub(needed), is_copying })
    }

    /// How many are well, and how many of them can be lost.
    pub fn in_words(&self) -> String {
        let heard = self.ready.values().filter(|is_ready| **is_ready).count();
        let (all, well) = (self.ready.len(), heard - self.behind.len());
        let spare = match (self.spare, self.is_copying) {
            (0, true) => "none can be lost until the new ones have copied the state",
            (0, false) => "none can be lost",
            (1, _) => "one can be lost",
            _ => "more than one can be lost",
        };
        let behind = self.behind.iter().map(|name| format!("; the etcd of {name} is behind"));
        format!("{well} of {all} are well, and {spare}{}", behind.collect::<String>())
    }
}

/// What a silent one has said last may be long over.
fn is_behind(node: &Node) -> bool {
    is_ready(node) && annotation(&node.metadata, BEHIND).is_some()
}

fn well<'n>(nodes: impl IntoIterator<Item = &'n &'n Node>) -> usize {
    nodes.into_iter().filter(|node| is_ready(node) && !is_behind(node)).count()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Servers in words: `a*` leads, one that votes is written large, one that is silent has a `!`, one whose etcd is
    /// behind a `<`.
    fn told(place: &str, servers: &str) -> String {
        let node = |word: &str| -> Node {
            let name = word.trim_end_matches(['*', '!', '<']);
            let ready = if word.contains('!') { "Unknown" } else { "True" };
            let mut annotations = json!({SERVER: "10.0.0.1:6443"});
            if word.contains('*') {
                annotations[LEADER] = place.into();
            }
            if word.contains('<') {
                annotations[BEHIND] = Value::from("true");
            }
            if name != name.to_lowercase() {
                annotations[VOTER] = Value::from("true");
            }
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            let node = json!({"metadata": {"name": name, "annotations": annotations}, "status": status});
            serde_json::from_value(node).expect("a node")
        };
        let nodes: Vec<Node> = servers.split_whitespace().map(node).collect();
        Servers::among(&nodes).map_or_else(String::new, |servers| servers.in_words())
    }

    #[test]
    fn votes_decide_how_many_can_be_lost_where_the_servers_keep_the_state() {
        let told = |servers| told(WITH_SERVERS, servers);
        assert_eq!(told(""), "");
        assert_eq!(told("A* b"), "2 of 2 are well, and none can be lost");
        let copying = "3 of 3 are well, and none can be lost until the new ones have copied the state";
        assert_eq!([told("A* b c"), told("A* B c")], [copying, copying]);
        assert_eq!(told("A* B C"), "3 of 3 are well, and one can be lost");
        assert_eq!(told("A* B! C"), "2 of 3 are well, and none can be lost");
        assert_eq!(told("A* B C d"), "4 of 4 are well, and one can be lost");
        assert_eq!(told("A* B C D E"), "5 of 5 are well, and more than one can be lost");
        // An older release leads.
        assert_eq!(told("a* b c"), "3 of 3 are well, and one can be lost");
    }

    #[test]
    fn a_server_whose_etcd_is_behind_is_as_good_as_lost() {
        let told = |servers| told(WITH_SERVERS, servers);
        assert_eq!(told("A* B< C"), "2 of 3 are well, and none can be lost; the etcd of B is behind");
        assert_eq!(told("A* B< C D E"), "4 of 5 are well, and one can be lost; the etcd of B is behind");
        assert_eq!(told("A* B<! C"), "2 of 3 are well, and none can be lost");
    }

    #[test]
    fn one_server_is_enough_where_the_state_is_elsewhere() {
        assert_eq!(told("elsewhere", "a* b"), "2 of 2 are well, and one can be lost");
        assert_eq!(told("elsewhere", "a* b!"), "1 of 2 are well, and none can be lost");
    }
}
