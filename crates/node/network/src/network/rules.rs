//! The rules for Services and NetworkPolicies, and the host ports that Services reserve.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::Network;
use crate::error::NetworkError;
use crate::netlink::nft::Table;
use crate::policies::PodRules;
use crate::services::{Frontend, ServiceRule};
use crate::watch::RuleWatch;

impl Network {
    /// Replaces all Service rules. Only the difference is sent, in one transaction.
    ///
    /// # Errors
    ///
    /// Fails, changing nothing, if the kernel rejects the transaction.
    pub async fn set_services(self: &Arc<Self>, rules: Vec<ServiceRule>) -> Result<(), NetworkError> {
        self.blocking(move |network| Ok(network.services().set(&network.firewall, rules)?)).await
    }

    /// Updates or removes (`None`) the rules of the given frontends, without examining the others.
    ///
    /// # Errors
    ///
    /// Fails, changing nothing, if the kernel rejects the transaction.
    pub async fn change_services(
        self: &Arc<Self>,
        changes: BTreeMap<Frontend, Option<ServiceRule>>,
    ) -> Result<(), NetworkError> {
        self.blocking(move |network| Ok(network.services().change(&network.firewall, &changes)?)).await
    }

    /// Updates the policy rules of the given pods, by UID; `None` means that the Pod was deleted. A pod that is
    /// attached later gets its rules before it can send. Rules left by a previous process apply until the first call
    /// replaces them.
    ///
    /// Only new connections are filtered. Traffic between a pod and its host is always allowed.
    ///
    /// # Errors
    ///
    /// Fails if no rules can be programmed at all; isolated pods are then disconnected. A single policy that the kernel
    /// rejects allows nothing, and only appears in [`Network::policy_errors`]. A call without changes retries both.
    pub async fn change_policies(
        self: &Arc<Self>,
        changes: BTreeMap<String, Option<PodRules>>,
    ) -> Result<(), NetworkError> {
        let ip_of = |network: &Network, uid: &str| network.state().leases.find(uid).map(|lease| lease.ip);
        self.blocking(move |network| network.policies().change(changes, |uid| ip_of(network, uid))).await
    }

    /// Restores missing firewall, Service and policy rules; see [`Network::watch_rules`].
    ///
    /// # Errors
    ///
    /// Fails if the kernel rejects a request.
    pub async fn restore_rules(self: &Arc<Self>) -> Result<(), NetworkError> {
        let restore = |network: &Network| {
            let policies = network.policies().restore();
            network.services().restore(&network.firewall)?;
            policies
        };
        self.blocking(restore).await
    }

    /// Starts watching for firewall changes by other programs.
    ///
    /// # Errors
    ///
    /// Fails if the netlink subscription cannot be created.
    pub fn watch_rules(&self) -> Result<RuleWatch, NetworkError> {
        let own_ports = [self.services().socket.port()?, self.policies().socket.port()?];
        let tables = [self.firewall.table.name.clone(), Table::for_policies(self.bridge()).name];
        Ok(RuleWatch::open(tables, own_ports)?)
    }

    /// Reserves the host ports in `requested`, so that no other process can bind them, and releases `released`. Returns
    /// the bind error of each port that is already in use.
    pub async fn reserve_ports(
        self: &Arc<Self>,
        released: Vec<Frontend>,
        requested: Vec<Frontend>,
    ) -> BTreeMap<Frontend, io::Error> {
        let reserve = move |network: &Network| {
            let mut reservations =
                network.port_reservations.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
            reservations
                .update(&released, &requested)
                .into_iter()
                .map(|(frontend, errno)| (frontend, errno.into()))
                .collect()
        };
        self.blocking(reserve).await
    }
}
