//! Finds routes, routing rules and addresses that take precedence over the routes to pods.
//!
//! An overlap alone is harmless: a VPN's route to 10.0.0.0/8 in the main table loses against the longer prefix.

use super::Diagnosis;
use crate::cidr::Ipv4Cidr;
use crate::error::Obstacle;
use crate::netlink::route::{self, Route};
use crate::netlink::{NetlinkError, Socket};

/// The number of obstacles that are reported at a time.
const MAX_OBSTACLES: usize = 10;

impl Diagnosis {
    /// Returns the obstacles in the host's routing to the pods of this node and of other nodes.
    ///
    /// # Errors
    /// When routes or addresses cannot be listed.
    pub fn routing(&self) -> Result<Vec<Obstacle>, NetlinkError> {
        let socket = &mut Socket::route()?;
        let routes = route::routes_of_all_tables(socket)?;
        let (pods, bridge, gateway) = (self.pods, &self.bridge.name, self.pods.gateway());
        let mut obstacles = Vec::new();
        let addresses = route::addresses(socket)?;
        for address in addresses.iter().filter(|address| pods.contains(address.ip) && address.ip != gateway) {
            let Some(interface) = route::link_name(socket, address.link) else { continue };
            let address = format!("{}/{}", address.ip, address.prefix_len);
            obstacles.push(Obstacle {
                cause: format!("the address {address} of {interface} is inside the pod range {pods}"),
                fix: format!("ip addr del {address} dev {interface}"),
            });
        }
        // Deleting an address also deletes its routes, so commands for those would fail.
        if !obstacles.is_empty() {
            return Ok(obstacles);
        }
        let restore = format!("ip route replace {pods} dev {bridge} src {gateway}");
        match routes.iter().find(|route| is_main_route_to(route, pods)) {
            Some(own) if own.link == Some(self.bridge.index) => {
                obstacles.extend(diversions(socket, &routes, own, pods));
            }
            Some(other) => obstacles.push(Obstacle { cause: diverts(socket, other, pods), fix: restore }),
            None => obstacles.push(Obstacle {
                cause: format!("the route to the pod range {pods} through {bridge} is missing"),
                fix: format!(
                    "ip link set {bridge} up && ip addr replace {gateway}/{} dev {bridge} && {restore}",
                    pods.prefix_len()
                ),
            }),
        }
        for (_, range) in self.peers().nodes {
            // The overlay itself reports a route to another node that it could not create.
            let is_own =
                |route: &&Route| is_main_route_to(route, range) && route.overlay_source == Some(gateway);
            if let Some(own) = routes.iter().find(is_own) {
                obstacles.extend(diversions(socket, &routes, own, range));
            }
        }
        obstacles.truncate(MAX_OBSTACLES);
        Ok(obstacles)
    }
}

fn is_main_route_to(route: &Route, range: Ipv4Cidr) -> bool {
    route.is_main() && (route.destination, route.prefix_len) == (range.network(), range.prefix_len())
}

/// Returns the routes that win against `own` for some address of `range`.
fn diversions(socket: &mut Socket, routes: &[Route], own: &Route, range: Ipv4Cidr) -> Vec<Obstacle> {
    let is_rival = |route: &&Route| {
        range.overlaps(route.destination, route.prefix_len)
            && (route.link, route.gateway) != (own.link, own.gateway)
    };
    let (main, others): (Vec<&Route>, Vec<&Route>) =
        routes.iter().filter(is_rival).partition(|route| route.is_main());
    // Of routes with the same prefix, the kernel lists the preferred one first.
    let preferred = routes.iter().find(|route| is_main_route_to(route, range));
    let winners =
        main.into_iter().filter(|route| route.prefix_len > own.prefix_len || Some(*route) == preferred);
    let obstacles = winners.take(MAX_OBSTACLES).map(|route| Obstacle {
        cause: diverts(socket, route, range),
        fix: format!("ip route del {}", describe(socket, route)),
    });
    let obstacles: Vec<Obstacle> = obstacles.collect();
    if !obstacles.is_empty() {
        return obstacles;
    }
    // Routing rules decide whether another table applies, so the kernel is queried.
    let winner = others.into_iter().find(|route| {
        match route::lookup(socket, route.destination.max(range.first_pod())) {
            Some(chosen) => chosen.table == route.table && chosen.link == route.link,
            None => route.link.is_none(),
        }
    });
    Vec::from_iter(winner.map(|route| Obstacle {
        cause: diverts(socket, route, range),
        // Without a priority, the rule is inserted before all others except that of the local table.
        fix: format!("ip rule add to {range} lookup main"),
    }))
}

fn diverts(socket: &mut Socket, route: &Route, range: Ipv4Cidr) -> String {
    format!("the route {} overlaps the pod range {range} and diverts its traffic", describe(socket, route))
}

/// Formats a route as arguments of `ip route`.
fn describe(socket: &mut Socket, route: &Route) -> String {
    let mut words = vec![format!("{}/{}", route.destination, route.prefix_len)];
    words.extend(
        route.link.and_then(|index| route::link_name(socket, index)).map(|name| format!("dev {name}")),
    );
    words.extend((!route.is_main()).then(|| format!("table {}", route.table)));
    words.join(" ")
}
