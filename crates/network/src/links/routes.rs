//! A route for each other machine.

use std::net::Ipv4Addr;

use rustix::io::Errno;

use super::device::Road;
use super::{Links, Machine};
use crate::error::NetworkError;
use crate::host::NARROW_ROUTE;
use crate::netlink::route::{self, By, Mac, Route, Way};
use crate::netlink::tunnel::Neighbour;
use crate::netlink::{Message, NetlinkError, Socket};

/// The hardware address of a machine behind VXLAN, made from the first address of its range: so nobody has to ask.
pub(super) fn mac_of(network: Ipv4Addr) -> Mac {
    let [a, b, c, d] = network.octets();
    [0x0a, 0x59, a, b, c, d]
}

impl Links {
    /// Makes the routes to these machines' pods, and removes those to others. Answers with what is wrong with single
    /// ones.
    pub(super) fn set_routes(
        &self,
        socket: &mut Socket,
        road: Road,
        others: &[Machine],
    ) -> Result<Vec<String>, NetworkError> {
        // Other instances have routes of their own.
        let (own, foreign): (Vec<Route>, Vec<Route>) =
            route::routes(socket)?.into_iter().partition(|route| route.way_from == Some(self.pods.gateway()));
        let is_wanted = |route: &Route| {
            let to = (route.destination, route.prefix_len);
            others.iter().any(|machine| to == (machine.pods.network(), machine.pods.prefix_len()))
        };
        let gone = own.iter().filter(|route| !is_wanted(route)).flat_map(forget).collect();
        let results = socket
            .request_each(gone)
            .map_err(|errno| NetlinkError::new("cannot remove routes to other machines", errno))?;
        for errno in results.into_iter().filter_map(Result::err) {
            // It went by itself meanwhile, or somebody has removed it.
            if ![Errno::SRCH, Errno::NOENT, Errno::NODEV].contains(&errno) {
                return Err(NetlinkError::new("cannot remove a route to another machine", errno).into());
            }
        }
        let mut trouble = Vec::new();
        for machine in others {
            let Machine { name, pods, address, .. } = machine;
            let elsewhere = foreign.iter().find(|route| {
                route.prefix_len >= NARROW_ROUTE && pods.overlaps(route.destination, route.prefix_len)
            });
            // A route that was added later than ours only matters if it takes precedence: `diagnosis` reports that.
            let is_routed = own
                .iter()
                .any(|route| (route.destination, route.prefix_len) == (pods.network(), pods.prefix_len()));
            if let Some(Route { destination, prefix_len, .. }) = elsewhere.filter(|_| !is_routed) {
                trouble.push(format!(
                    "{name} has pods with addresses ({pods}) that lead elsewhere from here \
                     ({destination}/{prefix_len}): start stead there with another --pod-cidr"
                ));
                continue;
            }
            let results = socket
                .request_each(self.lead_to(road, machine, &own))
                .map_err(|errno| NetlinkError::new("cannot make routes to other machines", errno))?;
            match (results.into_iter().find_map(Result::err), road) {
                (None, _) => {}
                (Some(_), Road::Plain) => trouble.push(format!(
                    "{name} ({address}) is not in the same network as this machine, and plain routes lead to \
                     neighbours only: choose --links wireguard or vxlan"
                )),
                (Some(errno), _) => {
                    trouble.push(format!(
                        "{name} ({address}) cannot be led to ({errno}): see what `ip route get {address}` says"
                    ));
                }
            }
        }
        Ok(trouble)
    }

    /// What it takes to lead to a machine. A route that is there is left alone: each change of one is news for whoever
    /// watches them.
    fn lead_to(&self, road: Road, machine: &Machine, own: &[Route]) -> Vec<Message> {
        let to = machine.pods.network();
        let (mut messages, by) = match road {
            Road::Wireguard(device) => (Vec::new(), By::Device(device)),
            Road::Vxlan(device) => {
                let neighbour = Neighbour { device, ip: to, mac: mac_of(to) };
                (neighbour.add(machine.address).into(), By::Neighbour(device, to))
            }
            Road::Plain => (Vec::new(), By::Machine(machine.address)),
        };
        let way = Way { destination: machine.pods, from: self.pods.gateway(), by };
        if !own.iter().any(|route| way.is(route)) {
            messages.push(way.add());
        }
        messages
    }
}

/// Removes a route, and what the device knows of the machine.
fn forget(route: &Route) -> Vec<Message> {
    let mut messages = vec![route.delete()];
    // Only behind VXLAN a range's first address is somebody.
    if let (Some(device), Some(ip)) = (route.link, route.gateway.filter(|ip| *ip == route.destination)) {
        messages.extend(Neighbour { device, ip, mac: mac_of(ip) }.delete());
    }
    messages
}
