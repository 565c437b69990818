//! Ends the pod when its machine has been cut off for too long: [`crate::fence`].

use std::os::fd::OwnedFd;

use super::server::Shim;
use super::{log_line, sys};
use crate::fence;

impl Shim {
    /// Looks until when the pod may run. When that is over it is killed, and so is whatever is made after that.
    pub(super) fn enforce_fence_deadline(&mut self) {
        self.fence_timer = None;
        let deadline = self.record.fence.as_deref().and_then(fence::read);
        let Some(deadline) = deadline.filter(|_| self.stopping.is_none()) else { return };
        let remaining = fence::uptime()
            .ok()
            .and_then(|now| deadline.checked_sub(now))
            .filter(|remaining| !remaining.is_zero());
        // Who cannot wait for the time does not let it pass.
        let timer: Option<OwnedFd> = remaining.and_then(|remaining| sys::timer(remaining).ok());
        if timer.is_none() {
            log_line(
                "this machine has not been heard for too long: the pod is ended here, so that it can run elsewhere",
            );
            self.containers.values().for_each(|container| self.kill(container));
            self.thaw_all();
            let _ = self.hierarchies.kill(&self.record.pod_cgroup());
            self.stopping.get_or_insert_default();
        }
        self.fence_timer = timer;
    }
}
