//! The instance's own nf_tables table, for masquerading and Service addresses. [`HostFirewall`] handles the host's
//! other firewalls.
//!
//! ```text
//! table ip stead-abc123 {
//!     chain guard          keeps pods away from the host's loopback
//!     chain postrouting    pods' traffic to elsewhere leaves with the host's address; so does a pod's to itself
//!     chain prerouting     service addresses, for the instance's pods and other machines
//!     chain output         service addresses, for the host
//!     chain forward        refusals for services without endpoints, and for what pods send to no service at all;
//!                          keeps strangers out when the host does
//!     chain input          refusals, for ports of the host
//!     chain output-filter  refusals, for the host; keeps from pods that nobody answers for names just now
//!     chain admission      who may connect to a service; host-admission: to a port of the host
//!     chain balance        chooses an endpoint of it; host-balance: the same
//!     chain remember       which client is with which endpoint, where clients stay with theirs
//!     set machines         addresses of pods of other machines; only where there are any
//! }
//! ```
//!
//! NodePorts also work on 127.0.0.1, so the bridge routes loopback addresses (`host::enable_route_localnet`). That
//! alone would let pods reach services that listen only on the host's loopback (CVE-2020-8558), so the guard chain
//! drops such packets before any other rule. The check is stateless: legitimate replies from pods have bridge addresses
//! as source and destination, and are translated back later.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::cidr::Ipv4Cidr;
use crate::host_firewall::{self, HostFirewall};
use crate::netlink::nft::{
    BaseChain, Element, ElementData, Expressions, Hook, NFPROTO_IPV4, SetSpec, Table, Verdict, commit,
};
use crate::netlink::nft_expr::{CT_STATE_NEW, CT_STATUS_DNAT, CmpOp, Ipv4Field};
use crate::netlink::{Message, NetlinkError, Socket};
use crate::services::{self, ADDRESS, AFFINITY_CHAIN, FrontendSets, SharedSet};

/// `NF_IP_PRI_RAW`, `NF_IP_PRI_NAT_DST`, `NF_IP_PRI_FILTER` and `NF_IP_PRI_NAT_SRC`.
const PRIORITY_RAW: i32 = -300;
const PRIORITY_NAT_DST: i32 = -100;
const PRIORITY_FILTER: i32 = 0;
const PRIORITY_NAT_SRC: i32 = 100;

const DNS_PORT: u16 = 53;

/// The nftables set of the other nodes' pod CIDRs.
const REMOTE_PODS_SET: &str = "machines";
/// A set ID that is unique within the transaction that creates all sets.
const REMOTE_PODS_SET_ID: u32 = 1000;

/// 127.0.0.0/8.
const LOOPBACK: (Ipv4Addr, Ipv4Addr) = (Ipv4Addr::new(127, 0, 0, 0), Ipv4Addr::new(255, 0, 0, 0));

const CHAINS: [BaseChain<'static>; 7] = [
    BaseChain { name: "guard", kind: "filter", hook: Hook::Prerouting, priority: PRIORITY_RAW },
    BaseChain { name: "prerouting", kind: "nat", hook: Hook::Prerouting, priority: PRIORITY_NAT_DST },
    BaseChain { name: "output", kind: "nat", hook: Hook::Output, priority: PRIORITY_NAT_DST },
    BaseChain { name: "postrouting", kind: "nat", hook: Hook::Postrouting, priority: PRIORITY_NAT_SRC },
    BaseChain { name: "forward", kind: "filter", hook: Hook::Forward, priority: PRIORITY_FILTER },
    BaseChain { name: "input", kind: "filter", hook: Hook::Input, priority: PRIORITY_FILTER },
    BaseChain { name: "output-filter", kind: "filter", hook: Hook::Output, priority: PRIORITY_FILTER },
];

#[derive(Clone, Debug)]
pub(crate) struct Firewall {
    pub(crate) table: Table,
    bridge: String,
    pub(crate) cidr: Ipv4Cidr,
    pub(crate) services: Option<Ipv4Cidr>,
    pub(crate) host_firewall: HostFirewall,
    remote_nodes: Arc<Mutex<RemoteNodes>>,
}

/// The information about other nodes that the rules need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RemoteNodes {
    /// The other nodes' pod CIDRs.
    pub(crate) pod_cidrs: Vec<Ipv4Cidr>,
    /// The tunnel device on which their packets arrive, if any.
    pub(crate) device: Option<String>,
    /// The UDP port on which this node receives tunnel traffic.
    pub(crate) port: Option<u16>,
}

impl Table {
    /// Returns the main table, which is named after the bridge.
    fn for_bridge(bridge: &str) -> Table {
        Table { family: NFPROTO_IPV4, name: bridge.to_owned() }
    }

    /// Returns the separate table for NetworkPolicies ([`crate::policies`]).
    pub(crate) fn for_policies(bridge: &str) -> Table {
        Table { family: NFPROTO_IPV4, name: format!("{bridge}-policies") }
    }

    /// Returns the separate table for the API's floating address ([`crate::ApiRedirect`]).
    pub(crate) fn for_api_address(bridge: &str) -> Table {
        Table { family: NFPROTO_IPV4, name: format!("{bridge}-api") }
    }
}

impl Firewall {
    /// Describes the rules for a bridge. [`Self::ensure`] installs them.
    pub(crate) fn new(
        bridge: &str,
        cidr: Ipv4Cidr,
        services: Option<Ipv4Cidr>,
        host_firewall: HostFirewall,
    ) -> Firewall {
        let remote_nodes = Arc::default();
        Firewall {
            table: Table::for_bridge(bridge),
            bridge: bridge.to_owned(),
            cidr,
            services,
            host_firewall,
            remote_nodes,
        }
    }

    /// Sets the remote nodes that are already known.
    pub(crate) fn with_remote_nodes(self, remote_nodes: RemoteNodes) -> Firewall {
        Firewall { remote_nodes: Arc::new(Mutex::new(remote_nodes)), ..self }
    }

    fn remote_nodes(&self) -> MutexGuard<'_, RemoteNodes> {
        self.remote_nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Updates the remote nodes, so that pod-to-pod traffic between nodes keeps its source address.
    pub(crate) fn set_remote_nodes(
        &self,
        socket: &mut Socket,
        new: &RemoteNodes,
    ) -> Result<(), NetlinkError> {
        let previous = std::mem::replace(&mut *self.remote_nodes(), new.clone());
        // The order of the CIDRs is irrelevant.
        let sorted = |pods: &[Ipv4Cidr]| -> Vec<_> { ranges(pods).into_iter().map(|end| end.key).collect() };
        let is_same = (&previous.device, previous.port) == (&new.device, new.port);
        if is_same && sorted(&previous.pod_cidrs) == sorted(&new.pod_cidrs) {
            return Ok(());
        }
        self.ensure(socket)?;
        if new.pod_cidrs.is_empty() {
            // Adding it first makes the deletion succeed when it was not there.
            let removal =
                vec![self.table.add_set(&remote_pods_set(), 1), self.table.delete_set(REMOTE_PODS_SET)];
            let context = "cannot remove an nf_tables set";
            commit(socket, removal).map_err(|errno| NetlinkError::new(context, errno))?;
        }
        Ok(())
    }

    /// Creates missing chains, sets and rules in one transaction. Existing Service elements are kept.
    pub(crate) fn ensure(&self, socket: &mut Socket) -> Result<(), NetlinkError> {
        let blocking_chains = HostFirewall::default_deny_chains(socket)?;
        let shared = services::shared(&self.table, socket)?;
        let mut messages = vec![self.table.add()];
        messages.extend((1..).zip(services::sets()).map(|(id, set)| self.table.add_set(&set, id)));
        for chain in CHAINS {
            messages.push(self.table.add_base_chain(chain));
            messages.push(self.table.flush_chain(chain.name));
        }
        messages.extend(services::common_chains(&self.table, &shared));
        let remote_nodes = self.remote_nodes().clone();
        messages.extend(self.loopback_guard_rules(&self.bridge));
        messages.extend(services::affinity_rules(&self.table));
        if !remote_nodes.pod_cidrs.is_empty() {
            messages.extend(self.remote_pod_rules(&remote_nodes));
        }
        messages.push(self.masquerade());
        messages.push(self.masquerade_loopback());
        messages.extend(services::rules(&self.table, &self.bridge));
        messages.extend(self.reject_unknown_services());
        messages.push(self.drop_dns_port_unreachable());
        if blocking_chains.iter().any(|chain| chain.hook == Hook::Forward) {
            messages.push(self.drop_external_connections());
        }
        commit(socket, messages).map_err(|errno| {
            NetlinkError::new(format!("cannot create the nf_tables table {}", self.table.name), errno)
        })?;
        self.host_firewall.allow_pod_traffic(socket, &blocking_chains, remote_nodes.port)
    }

    /// Removes unused chains and sets, left by another release or by deleted Services. `shared` lists those that
    /// Services still share.
    pub(crate) fn remove_unused(
        &self,
        socket: &mut Socket,
        shared: &BTreeMap<String, SharedSet>,
    ) -> Result<(), NetlinkError> {
        let service_chains = FrontendSets::both().into_iter().flat_map(|sets| [sets.admission, sets.balance]);
        let known_chains = CHAINS.iter().map(|chain| chain.name).chain(service_chains);
        let known_chains: Vec<&str> = known_chains.chain([AFFINITY_CHAIN]).collect();
        let sets = services::sets();
        let mut unknown = self.table.chains(socket)?;
        unknown.retain(|name| !shared.contains_key(name) && !known_chains.contains(&name.as_str()));
        let mut unused = self.table.sets(socket)?;
        let has_remote_nodes = !self.remote_nodes().pod_cidrs.is_empty();
        unused.retain(|name| !shared.contains_key(name) && !sets.iter().any(|set| set.name == name));
        unused.retain(|name| name != REMOTE_PODS_SET || !has_remote_nodes);
        // Flush the chains first, because they may reference each other and the sets.
        let mut messages: Vec<Message> = unknown.iter().map(|name| self.table.flush_chain(name)).collect();
        if unused.iter().any(|name| SharedSet::from_set_name(name).is_some()) {
            messages.extend(services::common_chains(&self.table, shared.values()));
        }
        // Delete sets before chains: elements written by earlier releases reference chains.
        messages.extend(unused.iter().map(|name| self.table.delete_set(name)));
        messages.extend(unknown.iter().map(|name| self.table.delete_chain(name)));
        commit(socket, messages).map_err(|errno| {
            NetlinkError::new(format!("cannot clean up the nf_tables table {}", self.table.name), errno)
        })
    }

    /// Returns the rules that exempt pod traffic between nodes from NAT, and drop packets that have a remote pod's
    /// source address but did not arrive through the tunnel.
    fn remote_pod_rules(&self, remote_nodes: &RemoteNodes) -> Vec<Message> {
        let (network, mask) = (self.cidr.network(), self.cidr.netmask());
        let mut messages = vec![
            self.table.add_set(&remote_pods_set(), REMOTE_PODS_SET_ID),
            self.table.flush_set(REMOTE_PODS_SET),
        ];
        messages.extend(self.table.add_elements(REMOTE_PODS_SET, &ranges(&remote_nodes.pod_cidrs)));
        messages.push(self.table.append_rule("postrouting", "pods keep their addresses", |rule| {
            rule.ipv4_in(Ipv4Field::Source, CmpOp::Equal, network, mask)
                .load_ipv4(Ipv4Field::Destination, 0)
                .in_set(REMOTE_PODS_SET)
                .verdict(Verdict::Accept)
        }));
        let remote_pod_rule = |comment, verdict, fill: &dyn Fn(Expressions) -> Expressions| {
            self.table.append_rule("forward", comment, |rule| {
                fill(rule.output_interface(CmpOp::Equal, &self.bridge))
                    .load_ipv4(Ipv4Field::Source, 0)
                    .in_set(REMOTE_PODS_SET)
                    .verdict(verdict)
            })
        };
        if let Some(device) = &remote_nodes.device {
            messages.extend(self.loopback_guard_rules(device));
            messages.push(remote_pod_rule("no pod of another machine", Verdict::Drop, &|rule| {
                rule.input_interface(CmpOp::NotEqual, device)
            }));
        }
        messages.push(remote_pod_rule("pods of other machines", Verdict::Accept, &|rule| rule));
        messages
    }

    fn loopback_guard_rules(&self, interface: &str) -> [Message; 2] {
        [Ipv4Field::Source, Ipv4Field::Destination].map(|field| {
            self.table.append_rule("guard", "the host's loopback is not for pods", |rule| {
                rule.input_interface(CmpOp::Equal, interface)
                    .ipv4_in(field, CmpOp::Equal, LOOPBACK.0, LOOPBACK.1)
                    .verdict(Verdict::Drop)
            })
        })
    }

    /// Rejects pod traffic to an unknown Service address or port. It would otherwise leave by the default route, where
    /// an external host might respond (upstream: `cluster-ips-check` of kube-proxy's nftables mode). The host's own
    /// traffic is exempt, because it may reach real hosts in this range.
    fn reject_unknown_services(&self) -> Option<Message> {
        let services = self.services?;
        Some(self.table.append_rule("forward", "no such port of a service", |rule| {
            rule.input_interface(CmpOp::Equal, &self.bridge)
                .ipv4_in(Ipv4Field::Destination, CmpOp::Equal, services.network(), services.netmask())
                .reject()
        }))
    }

    /// Drops ICMP port unreachable messages for DNS, which is down while stead restarts. A resolver that receives one
    /// fails immediately, whereas one that gets no response retries. Services without endpoints are still rejected
    /// immediately.
    fn drop_dns_port_unreachable(&self) -> Message {
        self.table.append_rule("output-filter", "names are answered soon", |rule| {
            rule.output_interface(CmpOp::Equal, &self.bridge)
                .port_unreachable_for(self.cidr.gateway(), DNS_PORT)
                .verdict(Verdict::Drop)
        })
    }

    fn masquerade_loopback(&self) -> Message {
        self.table.append_rule("postrouting", "the loopback's ports lead to pods too", |rule| {
            rule.output_interface(CmpOp::Equal, &self.bridge)
                .ipv4_in(Ipv4Field::Source, CmpOp::Equal, LOOPBACK.0, LOOPBACK.1)
                .masquerade()
        })
    }

    fn masquerade(&self) -> Message {
        let (network, mask) = (self.cidr.network(), self.cidr.netmask());
        self.table.append_rule("postrouting", "pods go out with the host's address", |rule| {
            rule.ipv4_in(Ipv4Field::Source, CmpOp::Equal, network, mask)
                .ipv4_in(Ipv4Field::Destination, CmpOp::NotEqual, network, mask)
                .masquerade()
        })
    }

    /// If the host's firewall drops forwarded traffic, this rule keeps blocking new external connections to pods, even
    /// though stead adds exceptions for pod traffic to that firewall.
    fn drop_external_connections(&self) -> Message {
        self.table.append_rule("forward", "as the host's own policy is", |rule| {
            rule.output_interface(CmpOp::Equal, &self.bridge)
                .input_interface(CmpOp::NotEqual, &self.bridge)
                .ct_state(CmpOp::Equal, CT_STATE_NEW)
                .ct_status(CmpOp::NotEqual, CT_STATUS_DNAT)
                .verdict(Verdict::Drop)
        })
    }
}

fn remote_pods_set() -> SetSpec<'static> {
    SetSpec { is_interval: true, ..services::set(REMOTE_PODS_SET, ADDRESS, None) }
}

/// Returns the interval set elements for these CIDRs: a start and an exclusive end for each. Adjacent ranges are
/// merged.
fn ranges(pods: &[Ipv4Cidr]) -> Vec<Element> {
    let mut ranges: Vec<(u32, u32)> =
        pods.iter().map(|range| (range.network().to_bits(), range.broadcast().to_bits())).collect();
    ranges.sort_unstable();
    let mut merged: Vec<(u32, u32)> = Vec::new();
    for (first, last) in ranges {
        match merged.last_mut().filter(|previous| first <= previous.1.saturating_add(1)) {
            Some(previous) => previous.1 = previous.1.max(last),
            None => merged.push((first, last)),
        }
    }
    let element = |address: u32, data| Element { key: address.to_be_bytes().to_vec(), data };
    let bounds = |(first, last): (u32, u32)| {
        [element(first, None), element(last.saturating_add(1), Some(ElementData::IntervalEnd))]
    };
    merged.into_iter().flat_map(bounds).collect()
}

/// Removes a bridge's tables, and its rules in the host's other tables.
pub(crate) fn remove(bridge: &str, socket: &mut Socket) -> Result<(), NetlinkError> {
    host_firewall::remove_rules(socket, bridge)?;
    // Adding them first makes the deletion succeed when they were not there.
    let tables = [Table::for_bridge(bridge), Table::for_policies(bridge), Table::for_api_address(bridge)];
    commit(socket, tables.iter().flat_map(|table| [table.add(), table.delete()]).collect())
        .map_err(|errno| NetlinkError::new(format!("cannot remove the nf_tables table {bridge}"), errno))
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::net::UdpSocket;

    use super::*;
    use crate::common::{Namespace, config, in_host_namespace};
    use crate::{Network, PodRef};

    #[test]
    #[ignore = "needs root"]
    fn dns_query_is_not_rejected_while_server_is_down() {
        in_host_namespace(|| async {
            let dir = tempfile::tempdir().unwrap();
            let network = Network::open(&config(dir.path(), "10.42.0.0/24")).unwrap();
            let pod = Namespace::new();
            let pod_ref = PodRef { uid: "a".into(), namespace: "default".into(), name: "a".into() };
            network.attach(pod_ref, pod.tid).await.unwrap();
            pod.run(|| {
                let send_to_port = |port| {
                    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
                    socket.connect((Ipv4Addr::new(10, 42, 0, 1), port)).unwrap();
                    socket.send(b"?").unwrap();
                    socket
                };
                let (query, other) = (send_to_port(DNS_PORT), send_to_port(DNS_PORT + 1));
                assert_eq!(other.recv(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionRefused);
                // A rejection of the DNS query would have arrived before this one.
                query.set_nonblocking(true).unwrap();
                assert_eq!(query.recv(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
            });
        });
    }
}
