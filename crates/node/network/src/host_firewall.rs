//! Allows pod traffic in the host's other firewalls.
//!
//! An `accept` in stead's table does not override a drop in another table. So stead inserts rules into each
//! default-deny chain, as Docker, libvirt and netavark do. They allow [forwarded](forward) pod traffic and the few host
//! ports that every pod needs; everything else stays as the administrator configured it. The rules use only expressions
//! that iptables-nft uses, so that it can still list its table. A firewall reload discards the rules, and the node
//! restores them (`watch`).
//!
//! Since version 2.2, firewalld owns its table, and other programs cannot modify it. In that case stead reports the
//! command for the administrator to run ([`Obstacle`]).

mod forward;

use std::sync::Arc;

use apimachinery::cidr::{Family, IpNet};
use parking_lot::Mutex;

use crate::error::Obstacle;
use crate::netlink::nft::{Expressions, ForeignChain, Hook, Rule, Verdict, commit, foreign_chains};
use crate::netlink::nft_expr::{CmpOp, IPPROTO_ICMPV6};
use crate::netlink::{Message, NetlinkError, Socket};
use crate::services::Protocol;

/// The host firewall exceptions for the pods of one bridge.
#[derive(Clone, Debug)]
pub(crate) struct HostFirewall {
    bridge: String,
    /// The host ports that pods need.
    ports: Vec<(Protocol, u16)>,
    /// The firewalls to which the rules could not be added.
    obstacles: Arc<Mutex<Vec<Obstacle>>>,
}

/// The traffic that needs exceptions, besides the IPv4 traffic of pods.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Traffic<'a> {
    pub(crate) has_ipv6_pods: bool,
    /// The overlay's UDP port. Other nodes may use either family, whichever the pods have.
    pub(crate) overlay_port: Option<u16>,
    /// The tunnel device on which the packets of other nodes' pods arrive.
    pub(crate) device: Option<&'a str>,
    /// The addresses of those pods.
    pub(crate) remote_pods: &'a [IpNet],
}

impl Traffic<'_> {
    fn has_pods_in(self, chain: &ForeignChain) -> bool {
        self.has_ipv6_pods || chain.table.handles(Family::V4)
    }
}

impl HostFirewall {
    pub(crate) fn new(bridge: &str, ports: &[(Protocol, u16)]) -> HostFirewall {
        HostFirewall { bridge: bridge.to_owned(), ports: ports.to_vec(), obstacles: Arc::default() }
    }

    /// Returns the default-deny chains, which would block pod traffic.
    pub(crate) fn default_deny_chains(socket: &mut Socket) -> Result<Vec<ForeignChain>, NetlinkError> {
        let mut deny_chains = Vec::new();
        for chain in foreign_chains(socket)? {
            if chain.is_default_deny(socket)? {
                deny_chains.push(chain);
            }
        }
        Ok(deny_chains)
    }

    /// Adds any missing rules to these chains.
    pub(crate) fn allow_pod_traffic(
        &self,
        socket: &mut Socket,
        deny_chains: &[ForeignChain],
        traffic: Traffic<'_>,
    ) -> Result<(), NetlinkError> {
        let mut obstacles: Vec<Obstacle> = Vec::new();
        for chain in deny_chains {
            let Err(error) = self.sync_chain(socket, chain, traffic) else { continue };
            if let Some(obstacle) = self.obstacle_in(socket, chain, traffic)?
                && !obstacles.contains(&obstacle)
            {
                tracing::warn!(chain = chain.name, %error, "{obstacle}: {}", obstacle.fix);
                obstacles.push(obstacle);
            }
        }
        *self.obstacles.lock() = obstacles;
        Ok(())
    }

    /// Returns the obstacle in a default-deny chain to which no rules can be added.
    pub(crate) fn obstacle_in(
        &self,
        socket: &mut Socket,
        chain: &ForeignChain,
        traffic: Traffic<'_>,
    ) -> Result<Option<Obstacle>, NetlinkError> {
        let rules = chain.table.all_rules(socket)?;
        // If the table already mentions the bridge and the port, the administrator has configured them deliberately.
        let is_unknown = |interface: &&str| {
            traffic.has_pods_in(chain) && !rules.iter().any(|rule| rule.matches_interface(interface))
        };
        let bridge = Some(self.bridge.as_str()).filter(is_unknown);
        let tunnel = traffic.device.filter(is_unknown);
        let port = traffic.overlay_port.filter(|port| !rules.iter().any(|rule| rule.matches_port(*port)));
        let is_blocked = bridge.is_some() || tunnel.is_some() || port.is_some();
        Ok(is_blocked.then(|| Obstacle::new(&chain.table.name, bridge, tunnel, port)))
    }

    /// Returns the firewalls that block pod traffic.
    pub(crate) fn obstacles(&self) -> Vec<Obstacle> {
        self.obstacles.lock().clone()
    }

    fn sync_chain(
        &self,
        socket: &mut Socket,
        chain: &ForeignChain,
        traffic: Traffic<'_>,
    ) -> Result<(), NetlinkError> {
        if chain.hook == Hook::Forward && traffic.has_pods_in(chain) {
            return forward::sync(socket, chain, &self.bridge, traffic);
        }
        let existing = own_rules(socket, chain, &self.bridge)?;
        let desired = self.desired_rules(chain, traffic);
        let missing =
            desired.iter().filter(|(comment, _)| !existing.iter().any(|rule| rule.comment == *comment));
        let mut messages: Vec<Message> = missing.map(|(_, message)| message.clone()).collect();
        let stale =
            existing.iter().filter(|rule| !desired.iter().any(|(comment, _)| rule.comment == *comment));
        messages.extend(stale.map(|rule| chain.table.delete_rule(&rule.chain, rule.handle)));
        commit(socket, messages)
            .map_err(|errno| NetlinkError::new(format!("cannot add rules to chain {}", chain.name), errno))
    }

    /// Returns the rules that the chain needs, each with its identifying comment.
    fn desired_rules(&self, chain: &ForeignChain, traffic: Traffic<'_>) -> Vec<(String, Message)> {
        let rule = |suffix: &str, fill: &dyn Fn(Expressions) -> Expressions| {
            let comment = format!("{}{suffix}", comment_prefix(&self.bridge));
            let accept = |rule| fill(rule).counter().verdict(Verdict::Accept);
            (comment.clone(), chain.table.insert_rule(&chain.name, &comment, accept))
        };
        let overlay_port = if chain.hook == Hook::Input { traffic.overlay_port } else { None };
        let overlay_rule = overlay_port.map(|port| {
            rule(&format!(", from other machines: {port}"), &|rule| {
                rule.protocol(Protocol::Udp as u8).destination_port(port)
            })
        });
        if !traffic.has_pods_in(chain) {
            return Vec::from_iter(overlay_rule);
        }
        let port = |(protocol, port): &(Protocol, u16)| {
            rule(&format!(", {protocol:?} {port}"), &|rule| {
                rule.input_interface(CmpOp::Equal, &self.bridge)
                    .protocol(*protocol as u8)
                    .destination_port(*port)
            })
        };
        // Unlike ARP, neighbour discovery passes through the firewall.
        let icmp_rule = (traffic.has_ipv6_pods && chain.table.handles(Family::V6)).then(|| {
            rule(", ICMPv6", &|rule| {
                rule.input_interface(CmpOp::Equal, &self.bridge).protocol(IPPROTO_ICMPV6)
            })
        });
        self.ports.iter().map(port).chain(overlay_rule).chain(icmp_rule).collect()
    }
}

/// Removes a bridge's rules from other programs' chains.
pub(crate) fn remove_rules(socket: &mut Socket, bridge: &str) -> Result<(), NetlinkError> {
    for chain in foreign_chains(socket)? {
        let rules = own_rules(socket, &chain, bridge)?;
        let deletions = rules.iter().map(|rule| chain.table.delete_rule(&rule.chain, rule.handle)).collect();
        commit(socket, deletions).map_err(|errno| {
            NetlinkError::new(format!("cannot remove rules from chain {}", chain.name), errno)
        })?;
    }
    Ok(())
}

fn own_rules(socket: &mut Socket, chain: &ForeignChain, bridge: &str) -> Result<Vec<Rule>, NetlinkError> {
    let mut rules = match chain.hook {
        Hook::Forward => forward::path(socket, chain)?,
        _ => chain.table.rules(socket, &chain.name)?,
    };
    rules.retain(|rule| rule.comment.starts_with(&comment_prefix(bridge)));
    Ok(rules)
}

/// Returns the comment prefix that identifies a bridge's rules in a foreign chain.
pub(crate) fn comment_prefix(bridge: &str) -> String {
    format!("pods of {bridge}")
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::common::{Namespace, config, in_host_namespace, ip};
    use crate::netlink::nft::{BaseChain, NFPROTO_INET, NFPROTO_IPV4, Table, set_owner, set_policy_drop};
    use crate::{Config, Network, PodRef};

    /// A host port that pods need, and one that they do not.
    const REQUIRED_PORT: u16 = 53;
    const UNRELATED_PORT: u16 = 22;

    /// Creates chains with a drop policy, like iptables, Docker and ufw.
    fn create_dropping_firewall(socket: &mut Socket) -> Table {
        let table = Table { family: NFPROTO_IPV4, name: "filter".into() };
        let mut messages = vec![table.add()];
        for (name, hook) in [("INPUT", Hook::Input), ("FORWARD", Hook::Forward)] {
            let chain = BaseChain { name, kind: "filter", hook, priority: 0 };
            messages.push(set_policy_drop(table.add_base_chain(chain)));
        }
        commit(socket, messages).unwrap();
        table
    }

    /// Creates chains that end in a reject rule, like firewalld. With `is_owned`, only `socket` can modify the table
    /// while it is open.
    fn create_rejecting_firewall(socket: &mut Socket, is_owned: bool) -> Table {
        let table = Table { family: NFPROTO_INET, name: "firewalld".into() };
        let mut messages = vec![if is_owned { set_owner(table.add()) } else { table.add() }];
        for (name, hook) in [("filter_INPUT", Hook::Input), ("filter_FORWARD", Hook::Forward)] {
            messages.push(table.add_base_chain(BaseChain { name, kind: "filter", hook, priority: 10 }));
            messages.push(table.append_rule(name, "answers", |rule| {
                rule.ct_state(CmpOp::NotEqual, crate::netlink::nft_expr::CT_STATE_NEW)
                    .verdict(Verdict::Accept)
            }));
            messages.push(table.append_rule(name, "nobody else", Expressions::reject));
        }
        commit(socket, messages).unwrap();
        table
    }

    fn open(dir: &std::path::Path) -> Arc<Network> {
        let host_ports = vec![(Protocol::Tcp, REQUIRED_PORT)];
        Network::open(&Config { host_ports, ..config(dir, "10.42.0.0/24") }).unwrap()
    }

    /// Counts the bridge's rules in both chains.
    fn count_own_rules(socket: &mut Socket, bridge: &str) -> usize {
        let chains = foreign_chains(socket).unwrap();
        chains.iter().map(|chain| own_rules(socket, chain, bridge).unwrap().len()).sum()
    }

    #[test]
    #[ignore = "needs root"]
    fn rules_are_added_once_and_removed_on_teardown() {
        in_host_namespace(|| async {
            let mut socket = Socket::netfilter().unwrap();
            create_dropping_firewall(&mut socket);
            let dir = tempfile::tempdir().unwrap();
            let bridge = open(dir.path()).bridge().to_owned();
            assert_eq!(count_own_rules(&mut socket, &bridge), 4);
            let network = open(dir.path());
            assert_eq!(count_own_rules(&mut socket, &bridge), 4, "not again after a restart");
            let other = HostFirewall::new(&bridge, &[(Protocol::Udp, 5353)]);
            let deny_chains = HostFirewall::default_deny_chains(&mut socket).unwrap();
            other.allow_pod_traffic(&mut socket, &deny_chains, Traffic::default()).unwrap();
            assert_eq!(
                count_own_rules(&mut socket, &bridge),
                4,
                "another port in the place of the one before"
            );
            network.teardown().unwrap();
            assert_eq!(count_own_rules(&mut socket, &bridge), 0);
        });
    }

    async fn pods_get_through(create_firewall: fn(&mut Socket)) {
        create_firewall(&mut Socket::netfilter().unwrap());
        let outside = Namespace::new();
        ip(&format!("link add up0 type veth peer name eth0 netns {}", outside.tid));
        ip("addr add 198.51.100.1/24 dev up0");
        ip("link set up0 up");
        outside.run(|| {
            ip("addr add 198.51.100.2/24 dev eth0");
            ip("link set eth0 up");
        });
        outside.serve(80, None);

        let dir = tempfile::tempdir().unwrap();
        let network = open(dir.path());
        let a = Namespace::new();
        let b = Namespace::new();
        for (uid, pod) in [("a", &a), ("b", &b)] {
            let pod_ref = PodRef { uid: uid.into(), namespace: "default".into(), name: uid.into() };
            network.attach(pod_ref, pod.tid).await.unwrap();
        }
        b.serve(80, None);
        assert_eq!(a.read_banner(Ipv4Addr::new(10, 42, 0, 3), 80).unwrap(), "10.42.0.2");
        assert_eq!(a.read_banner(Ipv4Addr::new(198, 51, 100, 2), 80).unwrap(), "198.51.100.1");

        let gateway = network.gateway();
        let serve = |port| {
            let listener = std::net::TcpListener::bind((gateway, port)).unwrap();
            std::thread::spawn(move || listener.incoming().for_each(drop));
        };
        [REQUIRED_PORT, UNRELATED_PORT].into_iter().for_each(serve);
        assert_eq!(a.read_banner(gateway, REQUIRED_PORT).unwrap(), "");
        let refused = a.run(move || {
            let address = std::net::SocketAddr::from((gateway, UNRELATED_PORT));
            std::net::TcpStream::connect_timeout(&address, std::time::Duration::from_millis(300)).is_err()
        });
        assert!(refused, "what the machine keeps to itself stays closed");
        assert!(network.obstacles().is_empty());
    }

    #[test]
    #[ignore = "needs root"]
    fn pods_get_through_a_firewall_that_drops() {
        in_host_namespace(|| pods_get_through(|socket| drop(create_dropping_firewall(socket))));
    }

    #[test]
    #[ignore = "needs root"]
    fn pods_get_through_a_firewall_that_rejects_in_a_rule() {
        in_host_namespace(|| pods_get_through(|socket| drop(create_rejecting_firewall(socket, false))));
    }

    #[test]
    #[ignore = "needs root"]
    fn owned_table_is_reported_until_it_allows_the_bridge() {
        in_host_namespace(|| async {
            let mut firewalld = Socket::netfilter().unwrap();
            let table = create_rejecting_firewall(&mut firewalld, true);
            let dir = tempfile::tempdir().unwrap();
            let network = open(dir.path());
            let obstacles = network.obstacles();
            let fixes: Vec<&str> = obstacles.iter().map(|obstacle| obstacle.fix.as_str()).collect();
            let fix = "firewall-cmd --permanent --zone=trusted --add-interface=stead-012345 && firewall-cmd --reload";
            assert_eq!(fixes, [fix]);

            let trust = table.insert_rule("filter_INPUT", "a zone", |rule| {
                rule.input_interface(CmpOp::Equal, network.bridge()).verdict(Verdict::Accept)
            });
            commit(&mut firewalld, vec![trust]).unwrap();
            network.restore_rules().await.unwrap();
            assert_eq!(network.obstacles(), []);

            let socket = &mut Socket::netfilter().unwrap();
            let chain = HostFirewall::default_deny_chains(socket).unwrap().remove(0);
            let traffic = Traffic { device: Some("links-012345"), ..Traffic::default() };
            let obstacle =
                HostFirewall::new(network.bridge(), &[]).obstacle_in(socket, &chain, traffic).unwrap();
            assert_eq!(obstacle.unwrap().fix, fix.replace("stead-", "links-"));
        });
    }
}
