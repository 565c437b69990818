//! Waits until a new link carries traffic.
//!
//! A kernel work queue sets the carrier a few tenths of a millisecond after the link is up (net/core/link_watch.c).
//! Earlier packets are lost and only retransmitted a second later, which would occasionally delay a pod's first DNS
//! lookup or connection. So attaching waits until the bridge port is forwarding.

use std::time::{Duration, Instant};

use rustix::io::Errno;

use crate::netlink::route;
use crate::netlink::{NetlinkError, Socket};

/// Far longer than the kernel needs. After this timeout, the pod starts anyway.
const FORWARDING_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits for bridge ports to start forwarding.
pub(crate) struct LinkWaiter {
    /// Wakes on any link change. Lost events are harmless, because the state is queried afterwards.
    events: Socket,
    queries: Socket,
}

impl LinkWaiter {
    pub(crate) fn new() -> Result<LinkWaiter, NetlinkError> {
        Ok(LinkWaiter { events: Socket::link_events(FORWARDING_TIMEOUT)?, queries: Socket::route()? })
    }

    /// Waits until frames pass between the port and the bridge, or the port is gone with its namespace.
    pub(crate) fn wait(&mut self, port: &str, bridge: &str) -> Result<(), NetlinkError> {
        let deadline = Instant::now() + FORWARDING_TIMEOUT;
        self.events.drain();
        while Instant::now() < deadline {
            let Some(port) = route::link_by_name(&mut self.queries, port)? else { return Ok(()) };
            let bridge = route::link_by_name(&mut self.queries, bridge)?;
            if port.forwarding && bridge.is_some_and(|bridge| bridge.operational) {
                return Ok(());
            }
            match self.events.wait_for_any() {
                // A buffer overflow also means that something changed.
                Ok(()) | Err(Errno::NOBUFS) => {}
                Err(Errno::AGAIN) => break,
                Err(errno) => return Err(NetlinkError::new("cannot watch links", errno)),
            }
        }
        tracing::warn!(port, bridge, "a pod's link is up, but the bridge does not forward yet");
        Ok(())
    }
}
