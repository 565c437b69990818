//! Tracks the policy rules programmed in the kernel, and applies changes incrementally.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::Ipv4Addr;

use rustix::io::Errno;
use tokio::sync::watch;

use super::parts::{BASE_SETS, FIRST_DYNAMIC_SET_ID, Part, base, base_rules};
use super::{PodRules, PolicyErrors, Quarantine};
use crate::error::NetworkError;
use crate::host;
use crate::netlink::nft::{Element, Table, commit};
use crate::netlink::{Message, NetlinkError, Socket};
use crate::services::{Elements, Protocol};

/// The rules of all pods.
pub(crate) struct Policies {
    pub(crate) socket: Socket,
    table: Table,
    /// The host ports that every pod may connect to.
    host_ports: Vec<(Protocol, u16)>,
    /// The pods that have rules or that rules refer to, by UID.
    pods: HashMap<String, Pod>,
    /// The reference-counted chains and sets needed by pods that have an address.
    parts: Parts,
    unfilled: Unfilled,
    kernel: KernelState,
    quarantine: Quarantine,
    pub(crate) errors: watch::Sender<PolicyErrors>,
}

/// Chains and sets by name, with their reference counts.
type Parts = BTreeMap<String, (Part, usize)>;

/// Policy chains that are empty, and therefore allow nothing: each with its error, or `None` if it is due to be filled.
type Unfilled = BTreeMap<String, Option<Errno>>;

#[derive(Clone, Debug)]
struct Pod {
    rules: PodRules,
    /// The pod's address, if assigned.
    ip: Option<Ipv4Addr>,
    /// Whether the Pod object was deleted. Its rules remain while its processes can still send.
    is_deleted: bool,
}

/// The state of the kernel's policy table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KernelState {
    /// Left by a previous process. It stays in effect until the first update.
    Inherited,
    /// Unknown. The next update rebuilds the table.
    Unknown,
    /// Matches the in-memory state.
    InSync,
}

impl Policies {
    pub(crate) fn new(
        socket: Socket,
        table: Table,
        quarantine: Quarantine,
        host_ports: Vec<(Protocol, u16)>,
    ) -> Policies {
        let (pods, parts) = (HashMap::new(), BTreeMap::new());
        let (unfilled, errors) = Default::default();
        Policies {
            socket,
            table,
            host_ports,
            pods,
            parts,
            unfilled,
            kernel: KernelState::Inherited,
            quarantine,
            errors,
        }
    }

    /// Updates the rules of the given pods; `None` means that the Pod was deleted. `ip_of` returns a pod's address.
    pub(crate) fn change(
        &mut self,
        changes: BTreeMap<String, Option<PodRules>>,
        ip_of: impl Fn(&str) -> Option<Ipv4Addr>,
    ) -> Result<(), NetworkError> {
        if self.kernel == KernelState::Inherited {
            self.kernel = KernelState::Unknown;
        }
        if changes.is_empty() {
            self.unfilled.values_mut().for_each(|error| *error = None);
        }
        let mut updates = Vec::new();
        for (uid, rules) in changes {
            let ip = ip_of(&uid).or(rules.as_ref().and_then(|rules| rules.remote_ip));
            let pod = match (rules, self.pods.get(&uid)) {
                (Some(rules), _) => Some(Pod { rules, ip, is_deleted: false }),
                (None, Some(pod)) => Some(Pod { is_deleted: true, ip, ..pod.clone() }),
                (None, None) => None,
            };
            updates.push((uid, pod));
        }
        self.apply(updates)
    }

    /// Applies the pod's rules to `ip` before the pod uses it. Fails only if the pod would otherwise be less isolated
    /// than required.
    pub(crate) fn attach(&mut self, uid: &str, ip: Ipv4Addr) -> Result<(), NetworkError> {
        let previous_owners = self.pods.iter().filter(|(other, pod)| pod.ip == Some(ip) && *other != uid);
        let mut updates: Vec<(String, Option<Pod>)> =
            previous_owners.map(|(uid, pod)| (uid.clone(), Some(Pod { ip: None, ..pod.clone() }))).collect();
        let attached = self.pods.get(uid).map(|pod| Pod { ip: Some(ip), ..pod.clone() });
        let is_isolated = attached.as_ref().is_some_and(|pod| pod.rules.is_isolated());
        updates.extend(attached.map(|pod| (uid.to_owned(), Some(pod))));
        // No pods are tracked before the first policy update.
        if updates.is_empty() {
            return Ok(());
        }
        self.apply(updates).or_else(|error| if is_isolated { Err(error) } else { Ok(()) })
    }

    /// Removes the pod's address from the rules once it is no longer in use.
    pub(crate) fn detach(&mut self, uid: &str) {
        let Some(pod) = self.pods.get(uid).cloned() else { return };
        if let Err(error) = self.apply(vec![(uid.to_owned(), Some(Pod { ip: None, ..pod }))]) {
            tracing::warn!("cannot remove the policy rules of a terminated pod yet: {error}");
        }
    }

    /// Rebuilds the table if an external firewall change removed part of it.
    pub(crate) fn restore(&mut self) -> Result<(), NetworkError> {
        if self.kernel == KernelState::Inherited || (self.kernel == KernelState::InSync && self.is_intact()) {
            return Ok(());
        }
        self.kernel = KernelState::Unknown;
        self.apply(Vec::new())
    }

    /// Replaces the tracked state of the given pods and programs the kernel.
    fn apply(&mut self, updates: Vec<(String, Option<Pod>)>) -> Result<(), NetworkError> {
        let mut delta = Delta { was_empty: self.parts.is_empty(), ..Delta::default() };
        for (uid, new) in updates {
            // Stop tracking a pod that has no rules, or that is both deleted and detached.
            let new =
                new.filter(|pod| pod.rules != PodRules::default() && (pod.ip.is_some() || !pod.is_deleted));
            let old = match new.clone() {
                Some(new) => self.pods.insert(uid, new),
                None => self.pods.remove(&uid),
            };
            delta.record(old.as_ref(), new.as_ref());
        }
        delta.update_ref_counts(&mut self.parts);
        let result = self.program(&delta);
        self.unfilled.retain(|name, _| self.parts.contains_key(name));
        if result.is_ok() {
            self.fill_policies();
            self.quarantine.set([]);
        } else {
            self.quarantine
                .set(self.pods.values().filter(|pod| pod.rules.is_isolated()).filter_map(|pod| pod.ip));
        }
        let errors = self.list_errors(result.as_ref().err());
        self.errors.send_if_modified(|current| std::mem::replace(current, errors) != *current);
        result
    }

    /// Commits a change in one transaction. If the kernel rejects that, policy chains are left empty for
    /// [`Policies::fill_policies`]: first only the new ones, so that other policies are not interrupted.
    fn program(&mut self, delta: &Delta) -> Result<(), NetworkError> {
        if self.kernel == KernelState::InSync {
            let (has_table, needs_table) = (!delta.was_empty, !self.parts.is_empty());
            if !has_table && !needs_table {
                return Ok(());
            }
            if has_table && needs_table {
                let mut attempt =
                    |unfilled: &Unfilled| commit(&mut self.socket, delta.messages(&self.table, unfilled));
                let result = attempt(&self.unfilled).or_else(|_| {
                    defer(&mut self.unfilled, &delta.created);
                    attempt(&self.unfilled)
                });
                if result.is_ok() {
                    return Ok(());
                }
            }
        }
        // If the rebuild fails, the kernel's state is unknown.
        self.kernel = KernelState::Unknown;
        if !self.parts.is_empty() && !host::has_br_netfilter() {
            return Err(NetworkError::NoBridgeNetfilter);
        }
        let messages = self.rebuild_messages();
        if commit(&mut self.socket, messages).is_err() {
            defer(&mut self.unfilled, self.parts.values().map(|(part, _)| part));
            let messages = self.rebuild_messages();
            commit(&mut self.socket, messages).map_err(|errno| {
                NetlinkError::new(format!("cannot write the nftables table {}", self.table.name), errno)
            })?;
        }
        self.kernel = KernelState::InSync;
        Ok(())
    }

    /// Fills each policy chain that is due in a transaction of its own.
    fn fill_policies(&mut self) {
        self.unfilled.retain(|name, error| {
            if error.is_none() {
                *error = commit(&mut self.socket, self.parts[name].0.fill(&self.table)).err();
            }
            error.is_some()
        });
    }

    /// Returns the errors of all policies. `table_error` applies to each of them.
    fn list_errors(&self, table_error: Option<&NetworkError>) -> PolicyErrors {
        let errors = self.parts.iter().filter_map(|(name, (part, _))| {
            let Part::Policy(_, policy) = part else { return None };
            let error = match table_error {
                Some(error) => format!("the selected pods are disconnected: {error}"),
                None => format!("nftables rejected the rules: {}", (*self.unfilled.get(name)?)?),
            };
            Some((policy.name.clone(), error))
        });
        errors.collect()
    }

    /// Returns the messages that delete the table and, if any rules exist, recreate it.
    fn rebuild_messages(&self) -> Vec<Message> {
        // Adding it first makes the deletion succeed when it was not there.
        let mut messages = vec![self.table.add(), self.table.delete()];
        if self.parts.is_empty() {
            return messages;
        }
        messages.extend(base(&self.table, &self.host_ports));
        let mut delta = Delta {
            created: self.parts.values().map(|(part, _)| part.clone()).collect(),
            ..Delta::default()
        };
        delta.added = self.elements();
        messages.extend(delta.messages(&self.table, &self.unfilled));
        messages
    }

    /// Returns the set elements of all pods that have an address.
    fn elements(&self) -> Elements {
        let pod_elements = self.pods.values().filter_map(|pod| Some(pod.rules.elements(pod.ip?)));
        pod_elements.flatten().collect()
    }

    /// Returns whether the kernel has every element and the expected number of rules. Checking is cheaper than a
    /// rebuild, which would also notify firewall watchers.
    fn is_intact(&mut self) -> bool {
        self.parts.is_empty() || self.matches_kernel().unwrap_or(false)
    }

    fn matches_kernel(&mut self) -> Result<bool, NetlinkError> {
        let mut actual = Elements::new();
        let sets = self.parts.values().filter(|(part, _)| matches!(part, Part::Group(_) | Part::Ports(_)));
        for set in BASE_SETS.into_iter().map(str::to_owned).chain(sets.map(|(part, _)| part.name())) {
            for element in self.table.list_elements(&mut self.socket, &set)? {
                actual.insert((set.clone().into(), element.key), element.data);
            }
        }
        let mut rules = base_rules(&self.table, &self.host_ports).len();
        for (name, (part, _)) in self.parts.iter().filter(|(name, _)| !self.unfilled.contains_key(*name)) {
            let Part::Policy(_, policy) = part else {
                rules += part.fill(&self.table).len();
                continue;
            };
            rules += policy.rule_count();
            for (set, elements) in policy.sets(name) {
                if boundaries(self.table.list_elements(&mut self.socket, &set)?) != boundaries(elements) {
                    return Ok(false);
                }
            }
        }
        Ok(actual == self.elements() && rules == self.table.all_rules(&mut self.socket)?.len())
    }
}

/// Returns the keys of an interval set, except zero, which `nft` adds when it loads a saved ruleset.
fn boundaries(elements: Vec<Element>) -> HashSet<Vec<u8>> {
    elements.into_iter().map(|element| element.key).filter(|key| key.iter().any(|byte| *byte != 0)).collect()
}

/// Marks the policies among `parts` to be filled separately.
fn defer<'p>(unfilled: &mut Unfilled, parts: impl IntoIterator<Item = &'p Part>) {
    let policies = parts.into_iter().filter(|part| matches!(part, Part::Policy(..)));
    unfilled.extend(policies.map(|part| (part.name(), None)));
}

/// The changes of one transaction.
#[derive(Default)]
struct Delta {
    was_empty: bool,
    /// One entry for each reference that is added or dropped.
    acquired: Vec<Part>,
    released: Vec<Part>,
    created: Vec<Part>,
    /// Each part precedes its dependencies.
    unneeded: Vec<Part>,
    removed: Elements,
    added: Elements,
}

impl Delta {
    fn record(&mut self, old: Option<&Pod>, new: Option<&Pod>) {
        if let Some((pod, ip)) = old.and_then(|pod| Some((pod, pod.ip?))) {
            self.removed.extend(pod.rules.elements(ip));
            self.released.extend(pod.rules.parts());
        }
        if let Some((pod, ip)) = new.and_then(|pod| Some((pod, pod.ip?))) {
            self.added.extend(pod.rules.elements(ip));
            self.acquired.extend(pod.rules.parts());
        }
    }

    /// Updates the reference counts, and drops elements that are unchanged.
    fn update_ref_counts(&mut self, parts: &mut Parts) {
        while let Some(part) = self.acquired.pop() {
            let (part, count) = parts.entry(part.name()).or_insert((part, 0));
            *count += 1;
            if *count == 1 {
                self.acquired.extend(part.dependencies());
                self.created.push(part.clone());
            }
        }
        while let Some(part) = self.released.pop() {
            let name = part.name();
            let Some((_, count)) = parts.get_mut(&name) else { continue };
            *count -= 1;
            if *count == 0 {
                parts.remove(&name);
                self.released.extend(part.dependencies());
                self.unneeded.push(part);
            }
        }
        let (removed, added) = (&mut self.removed, &mut self.added);
        removed.retain(|key, data| {
            let is_unchanged = added.get(key) == Some(data);
            if is_unchanged {
                added.remove(key);
            }
            !is_unchanged
        });
    }

    /// Returns the messages in dependency order: new chains and sets, removed elements, added elements, then deletion
    /// of unused chains and sets.
    fn messages(&self, table: &Table, unfilled: &Unfilled) -> Vec<Message> {
        let is_filled = |part: &&Part| !unfilled.contains_key(&part.name());
        let mut messages: Vec<Message> =
            (FIRST_DYNAMIC_SET_ID..).zip(&self.created).map(|(id, part)| part.add(table, id)).collect();
        messages.extend(self.created.iter().filter(is_filled).flat_map(|part| part.fill(table)));
        for (set, elements) in by_set(&self.removed) {
            messages.extend(table.delete_elements(set, &elements));
        }
        for (set, elements) in by_set(&self.added) {
            messages.extend(table.add_elements(set, &elements));
        }
        messages.extend(self.unneeded.iter().filter(is_filled).flat_map(|part| part.clear(table)));
        messages.extend(self.unneeded.iter().map(|part| part.delete(table)));
        messages
    }
}

fn by_set(elements: &Elements) -> BTreeMap<&str, Vec<Element>> {
    let mut sets: BTreeMap<&str, Vec<Element>> = BTreeMap::new();
    for ((set, key), data) in elements {
        sets.entry(set).or_default().push(Element { key: key.clone(), data: data.clone() });
    }
    sets
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Instant;

    use super::*;
    use crate::common::{config, in_host_namespace};
    use crate::network::Bridge;
    use crate::policies::{AllowRule, DirectionRules, Peer, Policy, Port};
    use crate::{Network, Protocol};

    const PODS: u32 = 1000;
    const POLICIES: u32 = 100;

    /// Returns the rules of a pod in one of a hundred groups, each of which allows two groups.
    fn rules(pod: u32) -> PodRules {
        let group = |set: u32| -> Arc<str> { format!("pods with app={}", set % POLICIES).into() };
        let allow_rule = |set| AllowRule {
            peers: vec![Peer::Group(group(set))],
            ports: vec![Port::Range { protocol: Protocol::Tcp, first: 80, last: 80 }],
        };
        let direction_rules = Some(Arc::new(DirectionRules::new(vec![Arc::new(Policy::new(
            "test",
            &[allow_rule(pod), allow_rule(pod + 1)],
        ))])));
        PodRules {
            ingress: direction_rules.clone(),
            egress: direction_rules,
            groups: [group(pod)].into(),
            ..PodRules::default()
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn thousand_pods_are_programmed_then_updated_incrementally() {
        in_host_namespace(|| async {
            let dir = tempfile::tempdir().unwrap();
            let _network = Network::open(&config(dir.path(), "10.42.0.0/16")).unwrap();
            let table = Table::for_policies("stead-test");
            let bridge =
                Bridge { name: "stead-test".into(), index: 0, mtu: 1500, port_prefix: "vtest".into() };
            let mut policies = Policies::new(
                Socket::netfilter().unwrap(),
                table.clone(),
                Quarantine::open(&bridge).unwrap(),
                Vec::new(),
            );
            let ip = |uid: &str| Some(Ipv4Addr::from_bits(0x0a2a_0100 + uid.parse::<u32>().unwrap()));
            let all = (0..PODS).map(|pod| (pod.to_string(), Some(rules(pod)))).collect();
            let started = Instant::now();
            policies.change(all, ip).unwrap();
            let bulk_time = started.elapsed();
            let started = Instant::now();
            policies.change([(PODS.to_string(), Some(rules(PODS)))].into(), ip).unwrap();
            let incremental_time = started.elapsed();
            let started = Instant::now();
            policies.detach("7");
            println!(
                "{PODS} pods: {bulk_time:?}; one more: {incremental_time:?}; one less: {:?}",
                started.elapsed()
            );
            let mut socket = Socket::netfilter().unwrap();
            assert_eq!(table.list_elements(&mut socket, "ingress").unwrap().len(), PODS as usize);
        });
    }
}
