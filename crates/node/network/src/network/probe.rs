//! An endpoint on the bridge, from which this node probes the pod networks of the others.
//!
//! It has its own network namespace, so its packets are forwarded like those of pods, on both nodes. It is no pod, so
//! no NetworkPolicy selects it. A probe is a UDP datagram without a reply: the receiver's kernel queues it until the
//! next round, so no result depends on how fast a process runs.
//!
//! **Invariant: the endpoint has no lease and no file, so it ends with this process.** Pods skip its address, because
//! its link has the name that theirs would have.

use std::collections::{BTreeSet, HashSet};
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::AsFd;
use std::sync::Arc;

use nix::sched::{CloneFlags, unshare};
use rustix::io::Errno;
use rustix::net::sockopt::{set_socket_recv_buffer_size_force, socket_recv_buffer_size};
use serde::{Deserialize, Serialize};

use super::pod_links::POD_INTERFACE;
use super::{Network, PodNetwork};
use crate::netlink::{Socket, route};
use crate::{netns, sysctls};

/// The bytes of the IPv4 and UDP headers.
const HEADER_BYTES: usize = 28;
/// The bytes of a small probe: the sender's address, which NAT may change in the header.
const SMALL_BYTES: usize = 4;
/// The number of copies of each probe, so that a lossy link is not taken for a blocked one.
const COPIES: usize = 3;
const RECEIVE_BUFFER_BYTES: usize = 2 << 20;
/// The approximate bytes of the receive buffer that a datagram takes besides its payload.
const OVERHEAD_BYTES: usize = 1024;
/// The number of addresses to try. The link of a previous process takes a while to disappear.
const MAX_ATTEMPTS: usize = 8;

/// The destination of the probes to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeTarget {
    /// The address in the node's pod CIDR.
    pub address: SocketAddrV4,
    /// The size of the largest packet that the node's pods send to other nodes, in bytes.
    pub mtu: u16,
}

/// The senders whose probes have arrived.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrivals {
    /// The senders of probes of any size.
    pub any: BTreeSet<Ipv4Addr>,
    /// The senders of full-size probes.
    pub full_size: BTreeSet<Ipv4Addr>,
}

/// A node's part in one round of probes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeRound {
    /// The node's own endpoint.
    pub own: ProbeTarget,
    /// The targets to which it has now sent probes.
    pub sent: Vec<ProbeTarget>,
    /// The arrivals since the last round, or `None` if other traffic may have displaced probes.
    pub arrivals: Option<Arrivals>,
}

pub(super) struct ProbeEndpoint {
    target: ProbeTarget,
    netns: File,
    receiver: UdpSocket,
    /// The socket of the last round. Path MTU discovery needs it to be open when an ICMP error arrives.
    sender: Option<UdpSocket>,
}

impl Network {
    /// Collects the probes that have arrived, and sends new ones to those `targets` that the overlay reaches. Opens
    /// the endpoint if necessary. Returns `None` without an overlay, or if pods need the last free addresses.
    ///
    /// # Errors
    ///
    /// Fails if the kernel rejects a request. The next round then has a new endpoint.
    pub async fn probe(self: &Arc<Self>, targets: Vec<ProbeTarget>) -> io::Result<Option<ProbeRound>> {
        self.blocking(move |network| network.probe_blocking(targets)).await
    }

    /// Closes the endpoint of [`Network::probe`], unless a round is using it.
    pub fn stop_probing(&self) {
        if let Some(mut endpoint) = self.probe_endpoint.try_lock() {
            *endpoint = None;
        }
    }

    fn probe_blocking(&self, mut targets: Vec<ProbeTarget>) -> io::Result<Option<ProbeRound>> {
        let mut slot = self.probe_endpoint.lock();
        let previous = slot.take();
        let ranges = self.firewall.remote_pod_cidrs();
        let has_room = self.state().leases.iter().count() + 1 < self.cidr.capacity() as usize;
        if ranges.is_empty() || !has_room {
            return Ok(None);
        }
        let mtu = u16::try_from(self.state().mtu.unwrap_or(self.bridge.mtu)).unwrap_or(u16::MAX);
        let mut endpoint = match previous {
            Some(endpoint) if endpoint.target.mtu == mtu => endpoint,
            _ => self.open_probe_endpoint(mtu)?,
        };
        targets.retain(|target| ranges.iter().any(|range| range.contains(&IpAddr::V4(*target.address.ip()))));
        let arrivals = endpoint.receive()?;
        endpoint.send(&targets)?;
        let round = ProbeRound { own: endpoint.target, sent: targets, arrivals };
        *slot = Some(endpoint);
        Ok(Some(round))
    }

    fn open_probe_endpoint(&self, mtu: u16) -> io::Result<ProbeEndpoint> {
        let creation = std::thread::Builder::new().spawn(|| -> io::Result<_> {
            unshare(CloneFlags::CLONE_NEWNET)?;
            Ok((File::open("/proc/thread-self/ns/net")?, UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?))
        })?;
        let (netns, receiver) = creation.join().map_err(|_| io::Error::other("a thread has panicked"))??;
        receiver.set_nonblocking(true)?;
        // The default suffices for a few nodes.
        let _ = set_socket_recv_buffer_size_force(&receiver, RECEIVE_BUFFER_BYTES);
        let ip = self.create_probe_link(&netns)?;
        let settings = PodNetwork {
            ip,
            ipv6: None,
            gateway: self.cidr.gateway(),
            prefix_len: self.cidr.prefix_len(),
            interface: POD_INTERFACE.into(),
        };
        let configure = || {
            let port = self.bridge.port_name(ip);
            sysctls::configure_ipv6(&port, false)?;
            netns::within(netns.as_fd(), || sysctls::configure_ipv6(POD_INTERFACE, false))??;
            self.configure(&mut Socket::route_in(netns.as_fd())?, &settings, Some(mtu.into()))?;
            Ok::<(), crate::NetworkError>(self.link_waiter.lock().wait(&port, &self.bridge.name)?)
        };
        configure().map_err(io::Error::other)?;
        let address = SocketAddrV4::new(ip, receiver.local_addr()?.port());
        Ok(ProbeEndpoint { target: ProbeTarget { address, mtu }, netns, receiver, sender: None })
    }

    /// Creates a link with one of the highest free addresses, which pods get last.
    fn create_probe_link(&self, netns: &File) -> io::Result<Ipv4Addr> {
        let mut state = self.state();
        let leased: HashSet<Ipv4Addr> = state.leases.iter().map(|lease| lease.ip).collect();
        let all = self.cidr.gateway().to_bits() + 1..self.cidr.broadcast().to_bits();
        let free = all.rev().map(Ipv4Addr::from_bits).filter(|ip| !leased.contains(ip));
        for ip in free.take(MAX_ATTEMPTS) {
            let name = self.bridge.port_name(ip);
            let results = state.route.request_each(vec![route::add_veth(&self.veth(&name, ip, netns))])?;
            match results.into_iter().collect::<Result<(), Errno>>() {
                Err(Errno::EXIST) => {}
                result => return Ok(result.map(|()| ip)?),
            }
        }
        Err(Errno::ADDRINUSE.into())
    }
}

impl ProbeEndpoint {
    /// Empties the receive buffer. Any pod can fill it, and a missing probe then proves nothing.
    fn receive(&self) -> io::Result<Option<Arrivals>> {
        let capacity = socket_recv_buffer_size(&self.receiver)?;
        let mut arrivals = Arrivals::default();
        let mut buffer = vec![0; u16::MAX.into()];
        let mut used = 0;
        while used < capacity {
            let length = match self.receiver.recv(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                result => result?,
            };
            used += length + OVERHEAD_BYTES;
            if let Some(octets) = buffer[..length].first_chunk::<SMALL_BYTES>() {
                let sender = Ipv4Addr::from(*octets);
                arrivals.any.insert(sender);
                arrivals.full_size.extend((length > SMALL_BYTES).then_some(sender));
            }
        }
        Ok((used < capacity / 4).then_some(arrivals))
    }

    /// Sends from a new port, so that firewalls and NAT decide as for a new connection.
    fn send(&mut self, targets: &[ProbeTarget]) -> io::Result<()> {
        let socket = netns::within(self.netns.as_fd(), || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)));
        let socket = self.sender.insert(socket.map_err(io::Error::other)??);
        for target in targets {
            // TCP also uses the smaller size of the two ends.
            let mtu = usize::from(self.target.mtu.min(target.mtu));
            let mut payload = self.target.address.ip().octets().to_vec();
            payload.resize(mtu.saturating_sub(HEADER_BYTES).max(SMALL_BYTES), 0);
            for _ in 0..COPIES {
                socket.send_to(&payload, target.address)?;
                socket.send_to(&payload[..SMALL_BYTES], target.address)?;
            }
        }
        Ok(())
    }
}
