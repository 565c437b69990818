//! The instance's own nf_tables tables, one [`Ruleset`] per family. [`HostFirewall`] handles other firewalls.

mod forwarding;
mod ruleset;

use std::collections::BTreeMap;

use apimachinery::cidr::{Family, IpNet};
use parking_lot::Mutex;

pub(crate) use self::ruleset::Ruleset;
use crate::cidr::Ipv4Cidr;
use crate::host_firewall::{self, HostFirewall, Traffic};
use crate::netlink::nft::{Table, commit};
use crate::netlink::{NetlinkError, Socket};

#[derive(Debug)]
pub(crate) struct Firewall {
    rulesets: Mutex<BTreeMap<Family, Ruleset>>,
    pub(crate) host_firewall: HostFirewall,
    remote_nodes: Mutex<RemoteNodes>,
}

/// The information about other nodes that the rules need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RemoteNodes {
    /// The other nodes' pod CIDRs, of both families.
    pub(crate) pod_cidrs: Vec<IpNet>,
    /// The tunnel device on which their packets arrive, if any.
    pub(crate) device: Option<String>,
    /// The UDP port on which this node receives tunnel traffic.
    pub(crate) port: Option<u16>,
}

impl Table {
    /// Returns the main table, which is named after the bridge.
    pub(crate) fn for_bridge(bridge: &str, family: Family) -> Table {
        Table::new(family, bridge.to_owned())
    }

    /// Returns the separate table for NetworkPolicies ([`crate::policies`]).
    pub(crate) fn for_policies(bridge: &str, family: Family) -> Table {
        Table::new(family, format!("{bridge}-policies"))
    }

    /// Returns the separate table for the API's floating address ([`crate::ApiRedirect`]).
    pub(crate) fn for_api_address(bridge: &str, family: Family) -> Table {
        Table::new(family, format!("{bridge}-api"))
    }
}

impl Firewall {
    /// Describes the IPv4 rules for a bridge. [`Self::ensure`] installs them.
    pub(crate) fn new(
        bridge: &str,
        cidr: Ipv4Cidr,
        services: Option<Ipv4Cidr>,
        host_firewall: HostFirewall,
    ) -> Firewall {
        let rulesets =
            Mutex::new([(Family::V4, Ruleset::new(bridge, cidr.into(), services.map(Into::into)))].into());
        Firewall { rulesets, host_firewall, remote_nodes: Mutex::default() }
    }

    /// Sets the remote nodes that are already known.
    pub(crate) fn with_remote_nodes(self, remote_nodes: RemoteNodes) -> Firewall {
        Firewall { remote_nodes: Mutex::new(remote_nodes), ..self }
    }

    /// Returns the rules of each family that the network has.
    pub(crate) fn rulesets(&self) -> Vec<Ruleset> {
        self.rulesets.lock().values().cloned().collect()
    }

    /// Returns the Service CIDR of a family.
    pub(crate) fn service_cidr(&self, family: Family) -> Option<IpNet> {
        self.rulesets.lock().get(&family)?.services
    }

    /// Returns the pod CIDRs of the other nodes.
    pub(crate) fn remote_pod_cidrs(&self) -> Vec<IpNet> {
        self.remote_nodes.lock().pod_cidrs.clone()
    }

    /// Installs the rules of another family. If the kernel rejects them, the other rules are still maintained.
    pub(crate) fn add(&self, socket: &mut Socket, ruleset: Ruleset) -> Result<(), NetlinkError> {
        let mut rulesets = self.rulesets.lock().clone();
        rulesets.insert(ruleset.family(), ruleset);
        self.install(socket, &rulesets)?;
        *self.rulesets.lock() = rulesets;
        Ok(())
    }

    /// Updates the remote nodes, so that pod-to-pod traffic between nodes keeps its source address.
    pub(crate) fn set_remote_nodes(
        &self,
        socket: &mut Socket,
        new: &RemoteNodes,
    ) -> Result<(), NetlinkError> {
        let mut new = new.clone();
        new.pod_cidrs.sort_unstable();
        let mut previous = std::mem::replace(&mut *self.remote_nodes.lock(), new.clone());
        previous.pod_cidrs.sort_unstable();
        if previous == new { Ok(()) } else { self.ensure(socket) }
    }

    /// Creates missing chains, sets and rules. Existing Service elements are kept.
    pub(crate) fn ensure(&self, socket: &mut Socket) -> Result<(), NetlinkError> {
        let rulesets = self.rulesets.lock().clone();
        self.install(socket, &rulesets)
    }

    fn install(&self, socket: &mut Socket, rulesets: &BTreeMap<Family, Ruleset>) -> Result<(), NetlinkError> {
        let deny_chains = HostFirewall::default_deny_chains(socket)?;
        let remote_nodes = self.remote_nodes.lock().clone();
        for ruleset in rulesets.values() {
            ruleset.ensure(socket, &remote_nodes, &deny_chains)?;
        }
        if rulesets.contains_key(&Family::V6) {
            forwarding::refuse_unroutable(&rulesets[&Family::V4].table, socket);
        }
        // After a restart, the IPv6 table exists before its ruleset is added again. Its pods keep their exceptions.
        let ipv6_table = Table::for_bridge(&rulesets[&Family::V4].table.name, Family::V6);
        let traffic = Traffic {
            has_ipv6_pods: ipv6_table.exists(socket)?,
            overlay_port: remote_nodes.port,
            device: remote_nodes.device.as_deref(),
            remote_pods: &remote_nodes.pod_cidrs,
        };
        self.host_firewall.allow_pod_traffic(socket, &deny_chains, traffic)
    }
}

/// Removes a bridge's tables, and its rules in the host's other tables.
pub(crate) fn remove(bridge: &str, socket: &mut Socket) -> Result<(), NetlinkError> {
    host_firewall::remove_rules(socket, bridge)?;
    let mut deletions = Vec::new();
    for family in Family::ALL {
        for table in [Table::for_bridge, Table::for_policies, Table::for_api_address]
            .map(|table| table(bridge, family))
        {
            deletions.extend(table.exists(socket)?.then(|| table.delete()));
        }
    }
    commit(socket, deletions)
        .map_err(|errno| NetlinkError::new(format!("cannot remove the nf_tables table {bridge}"), errno))
}
