//! Kills the pod when its node has been out of contact for too long: see [`crate::fence`].

use std::os::fd::OwnedFd;

use super::server::Shim;
use super::{log_line, sys};
use crate::fence;

impl Shim {
    /// Reads the fence deadline and arms a timer. If it has passed, kills the pod and stops the sandbox.
    pub(super) fn enforce_fence_deadline(&mut self) {
        self.fence_timer = None;
        let deadline = self.record.fence.as_deref().and_then(fence::read);
        let Some(deadline) = deadline.filter(|_| self.stopping.is_none()) else { return };
        let remaining = fence::uptime()
            .ok()
            .and_then(|now| deadline.checked_sub(now))
            .filter(|remaining| !remaining.is_zero());
        // Fail safe: without a timer, treat the deadline as expired.
        let timer: Option<OwnedFd> = remaining.and_then(|remaining| sys::timer(remaining).ok());
        if timer.is_none() {
            log_line(
                "this node has been out of contact for too long: killing the pod so that it can run \
                 elsewhere",
            );
            self.containers.values().for_each(|container| self.kill(container));
            self.thaw_all();
            let _ = self.hierarchies.kill(&self.record.pod_cgroup());
            self.stopping.get_or_insert_default();
        }
        self.fence_timer = timer;
    }
}
