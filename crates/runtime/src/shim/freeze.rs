//! The pod's processes, held still for as long as somebody asks for it.

use super::protocol::{Reply, ShimError};
use super::server::Shim;

impl Shim {
    /// Begins to hold the containers still, until the connection ends.
    pub(super) fn freeze(&mut self, connection_id: u64) -> Result<(), ShimError> {
        if self.stopping.is_some() {
            return Err(ShimError::system("holding the pod still", "it is being stopped"));
        }
        self.frozen_by.push(connection_id);
        let frozen = self.hierarchies.freeze(&self.record.pod_cgroup(), true);
        if let Err(error) = frozen {
            self.thaw(connection_id);
            return Err(ShimError::system("holding the pod still", error));
        }
        if !self.connections.get_mut(&connection_id).is_some_and(|c| c.send(&Reply::Frozen)) {
            self.connections.remove(&connection_id);
            self.thaw(connection_id);
        }
        Ok(())
    }

    /// Somebody has left: with the last who wanted the containers held, they go on.
    pub(super) fn thaw(&mut self, connection_id: u64) {
        let before = self.frozen_by.len();
        self.frozen_by.retain(|holder| *holder != connection_id);
        if before > 0 && self.frozen_by.is_empty() {
            let _ = self.hierarchies.freeze(&self.record.pod_cgroup(), false);
        }
    }

    /// The containers are to end, which they can only when they run. Those who wanted them held hear of it.
    pub(super) fn thaw_all(&mut self) {
        for connection_id in self.frozen_by.clone() {
            self.reply(connection_id, &Reply::Done);
            self.thaw(connection_id);
        }
    }
}
