//! Keeps the pod frozen while any connection requests it.

use super::protocol::{Reply, ShimError};
use super::server::Shim;

impl Shim {
    /// Starts freezing the containers. They stay frozen until the connection closes.
    pub(super) fn freeze(&mut self, connection_id: u64) -> Result<(), ShimError> {
        if self.stopping.is_some() {
            return Err(ShimError::system("freezing the pod", "it is being stopped"));
        }
        self.frozen_by.push(connection_id);
        let frozen = self.hierarchies.freeze(&self.record.pod_cgroup(), true);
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
        let before = self.frozen_by.len();
        self.frozen_by.retain(|holder| *holder != connection_id);
        if before > 0 && self.frozen_by.is_empty() {
            let _ = self.hierarchies.freeze(&self.record.pod_cgroup(), false);
        }
    }

    /// Thaws the pod so that its containers can exit, and notifies the connections that froze it.
    pub(super) fn thaw_all(&mut self) {
        for connection_id in self.frozen_by.clone() {
            self.reply(connection_id, &Reply::Done);
            self.thaw(connection_id);
        }
    }
}
