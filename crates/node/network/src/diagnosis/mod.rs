//! Detects host configuration that breaks pod traffic and that stead does not change: iptables-legacy rules, routes
//! and sysctls. All checks use the network namespace of the calling thread, and send no packets.

mod legacy_firewall;
mod routing;
mod sys;
mod xtables;

use std::net::Ipv4Addr;
use std::sync::{Mutex, PoisonError};

use crate::cidr::Ipv4Cidr;
use crate::error::Obstacle;
use crate::network::{Bridge, Config};
use crate::overlay::RemoteNode;
use crate::services::Protocol;

/// Checks the host for obstacles to the pod traffic of one network. Its methods block.
pub struct Diagnosis {
    bridge: Bridge,
    pods: Ipv4Cidr,
    host_ports: Vec<(Protocol, u16)>,
    peers: Mutex<Peers>,
}

/// The other nodes, and the UDP port on which this node receives their pods' traffic.
#[derive(Clone, Default)]
struct Peers {
    nodes: Vec<(Ipv4Addr, Ipv4Cidr)>,
    port: Option<u16>,
}

impl Diagnosis {
    pub(crate) fn new(bridge: &Bridge, config: &Config) -> Diagnosis {
        let (pods, host_ports) = (config.pod_cidr, config.host_ports.clone());
        Diagnosis { bridge: bridge.clone(), pods, host_ports, peers: Mutex::default() }
    }

    pub(crate) fn set_peers(&self, machines: &[RemoteNode], port: Option<u16>) {
        let nodes = machines.iter().map(|machine| (machine.address, machine.pod_cidr)).collect();
        *self.peers.lock().unwrap_or_else(PoisonError::into_inner) = Peers { nodes, port };
    }

    fn peers(&self) -> Peers {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns an obstacle if IPv4 forwarding has been disabled since the network was opened.
    pub fn forwarding(&self) -> Option<Obstacle> {
        let value = std::fs::read_to_string("/proc/sys/net/ipv4/ip_forward").ok()?;
        (value.trim() == "0").then(|| Obstacle {
            cause: "net.ipv4.ip_forward is 0, so pods cannot reach other machines".to_owned(),
            fix: "sysctl -w net.ipv4.ip_forward=1".to_owned(),
        })
    }
}
