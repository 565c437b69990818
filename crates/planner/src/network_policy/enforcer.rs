//! What follows from all policies for each pod, brought up to date change by change.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::Ipv4Addr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;

use super::compact::Aliases;
use super::policy::protocol;
use super::{Direction, Gate, PodRules, Policy, is_selectable};
use crate::objects::{name, uid};
use crate::pods::{address, is_terminal, lasting_containers, node_name};
use crate::world::{Change, Key, Object, World};

/// What to look at again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changed {
    /// Policies: every pod may be concerned.
    policies: bool,
    /// Labels of namespaces: their pods may be in other groups.
    namespaces: BTreeSet<String>,
    pods: BTreeSet<Key>,
}

impl Changed {
    /// Everything there is.
    pub fn all() -> Self {
        Self { policies: true, ..Self::default() }
    }

    /// Notes what a change concerns, for an enforcer on the node `own`; answers whether rules may follow from it.
    pub fn note(&mut self, change: &Change, own: &str) -> bool {
        let Some(object) = change.new.as_ref().or(change.old.as_ref()) else { return false };
        let (old, new) =
            (change.old.as_ref().map(Object::metadata), change.new.as_ref().map(Object::metadata));
        let is_same = old.zip(new).is_some_and(|(old, new)| uid(old) == uid(new) && old.labels == new.labels);
        match object {
            Object::NetworkPolicy(_) => self.policies = true,
            Object::Namespace(namespace) if !is_same => {
                self.namespaces.insert(name(&namespace.metadata).to_owned());
            }
            Object::Pod(pod) if !is_same || has_moved(change, own) => self.note_pod(Key::of(&pod.metadata)),
            _ => return false,
        }
        true
    }

    /// Notes that a pod may be another one than before, or have other labels.
    pub fn note_pod(&mut self, pod: Key) {
        self.pods.insert(pod);
    }
}

/// Where a pod is reached that runs on another node than `own`.
fn elsewhere(pod: &Pod, own: &str) -> Option<Ipv4Addr> {
    let is_elsewhere = node_name(pod).is_some_and(|node| node != own) && !own.is_empty();
    // The address of one that has ended may be another's by now.
    address(pod).filter(|_| is_elsewhere && !is_terminal(pod))?.parse().ok()
}

fn has_moved(change: &Change, own: &str) -> bool {
    let place = |object: &Option<Object>| match object {
        Some(Object::Pod(pod)) => elsewhere(pod, own),
        _ => None,
    };
    place(&change.old) != place(&change.new)
}

/// The rules of all pods, as they were told last.
#[derive(Debug, Default)]
pub struct Enforcer {
    /// The name of the node that it is for; empty: all pods are its own.
    node: String,
    policies: BTreeMap<Key, Policy>,
    aliases: Aliases,
    /// What policies come to together: most pods have theirs from others.
    gates: HashMap<(Direction, Vec<Key>), Arc<Gate>>,
    /// Pods that are not free of all rules, each with its uid.
    pods: BTreeMap<Key, (String, PodRules)>,
}

impl Enforcer {
    /// For the node of this name.
    pub fn on(node: &str) -> Self {
        Self { node: node.to_owned(), ..Self::default() }
    }

    /// Looks at what changed. Answers with the pods, by uid, that have other rules than before; `None`: it is gone.
    pub fn update(&mut self, world: &World, changed: Changed) -> BTreeMap<String, Option<PodRules>> {
        let mut pods = changed.pods;
        let at_home = changed.namespaces.iter().flat_map(|namespace| world.pods.in_namespace(namespace));
        pods.extend(at_home.map(|pod| Key::of(&pod.metadata)));
        if changed.policies {
            self.read_policies(world);
            pods.extend(self.pods.keys().cloned());
            if !self.policies.is_empty() {
                pods.extend(world.pods.iter().map(|pod| Key::of(&pod.metadata)));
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
            let (old, own) = (old.map(|(uid, _)| uid), new.as_ref().map(|(uid, _)| uid));
            changes.extend(old.clone().filter(|uid| Some(uid) != own).map(|uid| (uid, None)));
            let Some((uid, rules)) = new else { continue };
            let is_free = rules == PodRules::default();
            if !is_free || old.as_ref() == Some(&uid) {
                changes.insert(uid.clone(), Some(rules.clone()));
            }
            if !is_free {
                self.pods.insert(key, (uid, rules));
            }
        }
        changes
    }

    /// Whether no rule is about this pod.
    pub fn is_free(&self, pod: &Key) -> bool {
        self.pods.get(pod).is_none_or(|(_, rules)| rules.ingress.is_none() && rules.egress.is_none())
    }

    fn read_policies(&mut self, world: &World) {
        self.gates.clear();
        self.policies.clear();
        self.aliases = Aliases::default();
        for object in world.network_policies.iter() {
            let (key, mut policy) = (Key::of(&object.metadata), Policy::of(object));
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
        let groups = groups.filter(|(_, selectors)| selectors.iter().any(|group| group.has(world, pod)));
        let groups = groups.map(|(name, _)| Arc::clone(name)).collect();
        let known = PodRules { groups, ports: self.ports_of(pod), ..PodRules::default() };
        if !self.node.is_empty() && node_name(pod).is_some_and(|node| node != self.node) {
            let elsewhere = elsewhere(pod, &self.node).filter(|_| known != PodRules::default());
            return if elsewhere.is_some() { PodRules { elsewhere, ..known } } else { PodRules::default() };
        }
        PodRules {
            ingress: self.gate(key, pod, Direction::Ingress),
            egress: self.gate(key, pod, Direction::Egress),
            ..known
        }
    }

    fn ports_of(&self, pod: &Pod) -> BTreeSet<(String, &'static str, u16)> {
        if self.aliases.ports.is_empty() {
            return BTreeSet::new();
        }
        let ports = lasting_containers(pod).flat_map(|container| container.ports.iter().flatten());
        let named = ports.filter_map(|port| {
            let aliases = self.aliases.ports.get(port.name.as_ref()?)?;
            let number = u16::try_from(port.container_port).ok()?;
            let protocol = protocol(port.protocol.as_deref())?;
            Some(aliases.iter().map(move |alias| (alias.clone(), protocol, number)))
        });
        named.flatten().collect()
    }

    /// What the policies about a pod allow together; `None` when there are none.
    fn gate(&mut self, key: &Key, pod: &Pod, direction: Direction) -> Option<Arc<Gate>> {
        let of_namespace = self.policies.range(Key::new(&key.namespace, "")..);
        let about = of_namespace
            .take_while(|(policy, _)| policy.namespace == key.namespace)
            .filter(|(_, policy)| policy.rules(direction).is_some() && policy.selects(pod));
        let names: Vec<Key> = about.map(|(policy, _)| policy.clone()).collect();
        if names.is_empty() {
            return None;
        }
        let policies = &self.policies;
        let gate = self.gates.entry((direction, names)).or_insert_with_key(|(_, names)| {
            let rules = names.iter().filter_map(|name| policies.get(name)?.rules(direction));
            Arc::new(Gate {
                policies: names.iter().cloned().map(Arc::new).collect(),
                rules: rules.flatten().cloned().collect(),
            })
        });
        Some(Arc::clone(gate))
    }
}
