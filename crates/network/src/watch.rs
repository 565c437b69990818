//! Notices when somebody else changes the firewall (a reload throws away what is not its own), or the machine's
//! addresses.

use std::os::fd::{AsFd, BorrowedFd};

use rustix::io::Errno;

use crate::error::NetworkError;
use crate::netlink::nft::NotificationFilter;
use crate::netlink::{NetlinkError, Socket};

/// Tells when rules of the network may be gone. Its descriptor is readable when there is news.
pub struct RuleWatch {
    socket: Socket,
    filter: NotificationFilter,
}

impl RuleWatch {
    /// For the tables of these names, which the sockets of those ports change themselves.
    pub(crate) fn open(tables: [String; 2], own_ports: [u32; 2]) -> Result<RuleWatch, NetlinkError> {
        Ok(RuleWatch {
            socket: Socket::netfilter_events()?,
            filter: NotificationFilter::new(tables, own_ports),
        })
    }

    /// Reads the news; does not wait for any. Answers whether somebody else has removed or changed something
    /// that the network's rules depend on.
    ///
    /// # Errors
    ///
    /// When the kernel's news cannot be read any more.
    pub fn changed_by_others(&mut self) -> Result<bool, NetlinkError> {
        let mut changed = false;
        loop {
            match self.filter.read(&mut self.socket) {
                Ok(is_relevant) => changed |= is_relevant,
                // What was lost may have been about us.
                Err(Errno::NOBUFS) => changed = true,
                Err(Errno::AGAIN) => return Ok(changed),
                Err(errno) => return Err(NetlinkError::new("cannot read news of nf_tables", errno)),
            }
        }
    }
}

impl AsFd for RuleWatch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Tells when the machine's IPv4 addresses or routes may be others than before: listing them takes long where there
/// are many pods.
pub struct AddressWatch {
    socket: Socket,
}

impl AddressWatch {
    /// For the caller's network namespace, from now on.
    ///
    /// # Errors
    ///
    /// When the kernel does not tell.
    pub fn open() -> Result<AddressWatch, NetworkError> {
        Ok(AddressWatch { socket: Socket::address_events()? })
    }

    /// Whether there was a change since this was asked last. Does not wait for any.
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
