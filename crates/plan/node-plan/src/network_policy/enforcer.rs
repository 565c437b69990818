//! Incrementally computes each pod's rules from all NetworkPolicies.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use codec::Codec;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use plan_core::objects::{name, uid};
use plan_core::pods::{is_terminal, long_running_containers, node_name};
use plan_core::recovery::{Purpose, api_egress};
use plan_core::{Change, Key, Object, World};
use serde_json::json;
use stead_api::SYSTEM_NAMESPACE;
use stead_api::restore::EXCLUSIVE_POLICY;

use super::compact::Aliases;
use super::{Direction, DirectionRules, NamedPort, PodRules, Policy, is_selectable};
use crate::pod_ips::pod_ips;
use crate::protocol::Protocol;

const REHEARSAL_POLICY: &str = "stead-rehearsal";

/// The changes that the enforcer has yet to process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PendingChanges {
    /// Whether any policy changed, which may affect every pod.
    policies: bool,
    /// The namespaces whose labels changed, which may affect their pods' groups.
    namespaces: BTreeSet<String>,
    pods: BTreeSet<Key>,
}

impl PendingChanges {
    /// Returns a change set that recomputes everything.
    pub fn all() -> Self {
        Self { policies: true, ..Self::default() }
    }

    /// Records a change for the enforcer on node `local_node`. Returns whether it may affect any rules.
    pub fn record(&mut self, change: &Change, local_node: &str) -> bool {
        let Some(object) = change.new.as_ref().or(change.old.as_ref()) else { return false };
        let (old, new) =
            (change.old.as_ref().map(Object::metadata), change.new.as_ref().map(Object::metadata));
        let is_same = old.zip(new).is_some_and(|(old, new)| uid(old) == uid(new) && old.labels == new.labels);
        match object {
            Object::NetworkPolicy(_) => self.policies = true,
            Object::Namespace(namespace)
                if old.map(Purpose::read).unwrap_or_default()
                    != new.map(Purpose::read).unwrap_or_default() =>
            {
                self.policies |= name(&namespace.metadata) == SYSTEM_NAMESPACE;
                self.namespaces.insert(name(&namespace.metadata).to_owned());
            }
            // The policy of a rehearsal has the addresses of the API.
            Object::EndpointSlice(slice)
                if Key::from_meta(&slice.metadata) == Key::new("default", "kubernetes") =>
            {
                self.policies = true;
            }
            Object::Namespace(namespace) if !is_same => {
                self.namespaces.insert(name(&namespace.metadata).to_owned());
            }
            Object::Pod(pod) if !is_same || remote_ip_changed(change, local_node) => {
                self.record_pod(Key::from_meta(&pod.metadata));
            }
            _ => return false,
        }
        true
    }

    /// Records that a pod may have been replaced or relabelled.
    pub fn record_pod(&mut self, pod: Key) {
        self.pods.insert(pod);
    }
}

/// Returns the pod's IPs if it runs on a node other than `local_node`.
fn remote_pod_ips(pod: &Pod, local_node: &str) -> Vec<IpAddr> {
    let is_remote = node_name(pod).is_some_and(|node| node != local_node) && !local_node.is_empty();
    // A finished pod's IP may have been reassigned.
    if is_remote && !is_terminal(pod) { pod_ips(pod) } else { Vec::new() }
}

fn remote_ip_changed(change: &Change, local_node: &str) -> bool {
    let ip_of = |object: &Option<Object>| match object {
        Some(Object::Pod(pod)) => remote_pod_ips(pod, local_node),
        _ => Vec::new(),
    };
    ip_of(&change.old) != ip_of(&change.new)
}

/// Returns the policy that limits the pods of a rehearsal to each other, DNS and the API. It is in no namespace, and
/// applies to all.
fn rehearsal_policy(world: &World) -> Option<NetworkPolicy> {
    if Purpose::of(world) != Purpose::Rehearsal {
        return None;
    }
    let mut egress = api_egress(world);
    egress.push(json!({"to": [{"namespaceSelector": {}}]}));
    let policy = json!({"metadata": {"name": REHEARSAL_POLICY, "annotations": {EXCLUSIVE_POLICY: "true"}},
        "spec": {"podSelector": {}, "policyTypes": ["Egress"], "egress": egress}});
    Codec::read(policy.into()).ok()
}

/// Tracks the last computed rules of all pods.
#[derive(Debug, Default)]
pub struct Enforcer {
    /// The local node's name. If it is empty, all pods are local.
    node: String,
    policies: BTreeMap<Key, Policy>,
    aliases: Aliases,
    /// The combined rules for each set of policies, which many pods share.
    rule_cache: HashMap<(Direction, Vec<Key>), Arc<DirectionRules>>,
    /// The UID and rules of each pod whose rules are not empty.
    pods: BTreeMap<Key, (String, PodRules)>,
}

impl Enforcer {
    /// Creates an enforcer for the named node.
    pub fn for_node(node: &str) -> Self {
        Self { node: node.to_owned(), ..Self::default() }
    }

    /// Processes the changes and returns the changed rules by pod UID. `None` means that the pod was deleted.
    pub fn update(&mut self, world: &World, changed: PendingChanges) -> BTreeMap<String, Option<PodRules>> {
        let mut pods = changed.pods;
        let namespace_pods =
            changed.namespaces.iter().flat_map(|namespace| world.pods.in_namespace(namespace));
        pods.extend(namespace_pods.map(|pod| Key::from_meta(&pod.metadata)));
        if changed.policies {
            self.load_policies(world);
            pods.extend(self.pods.keys().cloned());
            if !self.policies.is_empty() {
                pods.extend(world.pods.iter().map(|pod| Key::from_meta(&pod.metadata)));
            }
        }
        let mut changes = BTreeMap::new();
        for key in pods {
            let pod = world.pods.get(&key.namespace, &key.name).cloned();
            let new =
                pod.as_ref().map(|pod| (uid(&pod.metadata).to_owned(), self.rules_of(world, &key, pod)));
            let old = self.pods.remove(&key);
            if new == old {
                self.pods.extend(old.map(|old| (key, old)));
                continue;
            }
            let (old, new_uid) = (old.map(|(uid, _)| uid), new.as_ref().map(|(uid, _)| uid));
            changes.extend(old.clone().filter(|uid| Some(uid) != new_uid).map(|uid| (uid, None)));
            let Some((uid, rules)) = new else { continue };
            let is_empty = rules == PodRules::default();
            if !is_empty || old.as_ref() == Some(&uid) {
                changes.insert(uid.clone(), Some(rules.clone()));
            }
            if !is_empty {
                self.pods.insert(key, (uid, rules));
            }
        }
        changes
    }

    /// Returns whether no policy isolates the pod.
    pub fn is_unrestricted(&self, pod: &Key) -> bool {
        self.pods.get(pod).is_none_or(|(_, rules)| rules.ingress.is_none() && rules.egress.is_none())
    }

    fn load_policies(&mut self, world: &World) {
        self.rule_cache.clear();
        self.policies.clear();
        self.aliases = Aliases::default();
        let rehearsal = rehearsal_policy(world);
        for object in world.network_policies.iter().map(|object| &**object).chain(&rehearsal) {
            let (key, mut policy) = (Key::from_meta(&object.metadata), Policy::parse(object));
            let version = object.metadata.resource_version.as_deref().unwrap_or_default();
            self.aliases.compact(&mut policy, &format!("{}/{}@{version}", key.namespace, key.name));
            self.policies.insert(key, policy);
        }
    }

    fn rules_of(&mut self, world: &World, key: &Key, pod: &Pod) -> PodRules {
        if !is_selectable(pod) {
            return PodRules::default();
        }
        let groups = self.aliases.groups.iter();
        let groups = groups.filter(|(_, selectors)| selectors.iter().any(|group| group.contains(world, pod)));
        let groups = groups.map(|(name, _)| Arc::clone(name)).collect();
        let membership = PodRules { groups, ports: self.ports_of(pod), ..PodRules::default() };
        if !self.node.is_empty() && node_name(pod).is_some_and(|node| node != self.node) {
            let remote_ips = remote_pod_ips(pod, &self.node);
            return if !remote_ips.is_empty() && membership != PodRules::default() {
                PodRules { remote_ips, ..membership }
            } else {
                PodRules::default()
            };
        }
        let egress = self.direction_rules(key, pod, Direction::Egress);
        let mut egress_policies = egress.iter().flat_map(|rules| &rules.policies);
        let is_isolated_from_host = egress_policies.any(|policy| self.policies[&**policy].is_exclusive);
        PodRules {
            is_isolated_from_host,
            ingress: self.direction_rules(key, pod, Direction::Ingress),
            egress,
            ..membership
        }
    }

    fn ports_of(&self, pod: &Pod) -> BTreeSet<NamedPort> {
        if self.aliases.ports.is_empty() {
            return BTreeSet::new();
        }
        let ports = long_running_containers(pod).flat_map(|container| container.ports.iter().flatten());
        let named = ports.filter_map(|port| {
            let aliases = self.aliases.ports.get(port.name.as_ref()?)?;
            let number = u16::try_from(port.container_port).ok()?;
            let protocol = Protocol::parse(port.protocol.as_deref())?;
            Some(aliases.iter().map(move |alias| NamedPort { name: alias.clone(), protocol, number }))
        });
        named.flatten().collect()
    }

    /// Returns the combined rules of the policies that select the pod, or `None` if there are none.
    fn direction_rules(&mut self, key: &Key, pod: &Pod, direction: Direction) -> Option<Arc<DirectionRules>> {
        let candidates = self.policies.range(Key::new(&key.namespace, "")..);
        let matching = candidates
            .take_while(|(policy, _)| policy.namespace == key.namespace)
            .filter(|(_, policy)| policy.rules(direction).is_some() && policy.selects(pod));
        let (exclusive, additive): (Vec<_>, Vec<_>) = matching.partition(|(_, policy)| policy.is_exclusive);
        let rehearsal = self.policies.get_key_value(&Key::new("", REHEARSAL_POLICY));
        let effective = match rehearsal.filter(|_| direction == Direction::Egress) {
            _ if !exclusive.is_empty() => exclusive,
            Some(rehearsal) => vec![rehearsal],
            None => additive,
        };
        let names: Vec<Key> = effective.into_iter().map(|(policy, _)| policy.clone()).collect();
        if names.is_empty() {
            return None;
        }
        let policies = &self.policies;
        let combined = self.rule_cache.entry((direction, names)).or_insert_with_key(|(_, names)| {
            let rules = names.iter().filter_map(|name| policies.get(name)?.rules(direction));
            Arc::new(DirectionRules {
                policies: names.iter().cloned().map(Arc::new).collect(),
                rules: rules.flatten().cloned().collect(),
            })
        });
        Some(Arc::clone(combined))
    }
}
