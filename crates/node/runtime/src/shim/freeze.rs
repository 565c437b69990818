//! Keeps the pod frozen while any connection requests it.

use super::protocol::{FREEZE_LEASE, Reply, ShimError};
use super::server::Shim;
use super::sys;

impl Shim {
    /// Starts freezing the containers, or renews the connection's lease.
    pub(super) fn freeze(&mut self, connection_id: u64) -> Result<(), ShimError> {
        if self.stopping.is_some() {
            return Err(ShimError::system("freezing the pod", "it is being stopped"));
        }
        let frozen = sys::timer(FREEZE_LEASE).and_then(|timer| {
            self.frozen_by.insert(connection_id, timer);
            self.hierarchies.freeze(&self.record.pod_cgroup(), true)
        });
        if let Err(error) = frozen {
            self.thaw(connection_id);
            return Err(ShimError::system("freezing the pod", error));
        }
        if !self.connections.get_mut(&connection_id).is_some_and(|c| c.send(&Reply::Frozen)) {
            self.connections.remove(&connection_id);
            self.thaw(connection_id);
        }
        Ok(())
    }

    /// Releases a connection's freeze, and thaws the pod if it was the last.
    pub(super) fn thaw(&mut self, connection_id: u64) {
        if self.frozen_by.remove(&connection_id).is_some() && self.frozen_by.is_empty() {
            let _ = self.hierarchies.freeze(&self.record.pod_cgroup(), false);
        }
    }

    /// Thaws the pod so that its containers can exit, and notifies the connections that froze it.
    pub(super) fn thaw_all(&mut self) {
        while let Some(connection_id) = self.frozen_by.keys().next().copied() {
            self.revoke_freeze(connection_id);
        }
    }

    /// Notifies and closes a connection, then releases its freeze.
    pub(super) fn revoke_freeze(&mut self, connection_id: u64) {
        self.reply(connection_id, &Reply::Done);
        self.thaw(connection_id);
    }
}
