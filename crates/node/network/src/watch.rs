//! Detects changes to the host's addresses, and external firewall changes such as a reload that discards stead's rules.

use std::os::fd::{AsFd, BorrowedFd};

use rustix::io::Errno;

use crate::error::NetworkError;
use crate::netlink::nft::NotificationFilter;
use crate::netlink::{NetlinkError, Socket};

/// Detects that the network's rules may have been removed. Its descriptor is readable when notifications are queued.
pub struct RuleWatch {
    socket: Socket,
    filter: NotificationFilter,
}

impl RuleWatch {
    /// Watches `tables`, ignoring changes from the sockets with `own_ports`.
    pub(crate) fn open(tables: [String; 2], own_ports: [u32; 2]) -> Result<RuleWatch, NetlinkError> {
        Ok(RuleWatch {
            socket: Socket::netfilter_events()?,
            filter: NotificationFilter::new(tables, own_ports),
        })
    }

    /// Reads the queued notifications without blocking. Returns whether another program changed something that the
    /// network's rules depend on.
    ///
    /// # Errors
    ///
    /// Fails if the notifications cannot be read.
    pub fn changed_by_others(&mut self) -> Result<bool, NetlinkError> {
        let mut changed = false;
        loop {
            match self.filter.read(&mut self.socket) {
                Ok(is_relevant) => changed |= is_relevant,
                // The lost notifications may have been relevant.
                Err(Errno::NOBUFS) => changed = true,
                Err(Errno::AGAIN) => return Ok(changed),
                Err(errno) => return Err(NetlinkError::new("cannot read nf_tables notifications", errno)),
            }
        }
    }
}

impl AsFd for RuleWatch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Detects changes to the host's IPv4 addresses and routes, which are slow to list on a node with many pods.
pub struct AddressWatch {
    socket: Socket,
}

impl AddressWatch {
    /// Starts watching the caller's network namespace.
    ///
    /// # Errors
    ///
    /// Fails if the netlink subscription cannot be created.
    pub fn open() -> Result<AddressWatch, NetworkError> {
        Ok(AddressWatch { socket: Socket::address_events()? })
    }

    /// Watches links instead of routes.
    pub(crate) fn with_links() -> Result<AddressWatch, NetworkError> {
        Ok(AddressWatch { socket: Socket::interface_events()? })
    }

    /// Returns whether anything changed since the last call. Does not block.
    pub fn poll_changed(&mut self) -> bool {
        let mut changed = false;
        loop {
            match self.socket.read_notifications(|_| {}) {
                Ok(()) | Err(Errno::NOBUFS) => changed = true,
                Err(Errno::AGAIN) => return changed,
                Err(_) => return true,
            }
        }
    }
}

impl AsFd for AddressWatch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}
