//! A disk that becomes read-only, and the node's part of [`storage_plan::failover::stop`].

use plan_core::storage::disk_failure::{DETECTION_TIME, PROBE_INTERVAL};
use storage_plan::placement::Location;

use crate::objects::Stop;
use crate::site::{Site, Step};

impl Site {
    pub(crate) fn set_disk_failed(&mut self, id: usize, has_failed: bool) {
        let machine = &mut self.machines[id];
        machine.disk.has_failed = has_failed;
        machine.disk.changed = self.clock.now;
        machine.process.disk_steps.clear();
        if !self.has_data_dir(id) {
            self.command.take_if(|command| command.server == id);
        }
    }

    /// Returns whether the machine can write to its data directory. Otherwise it has no etcd, and stead cannot start.
    pub(crate) fn has_data_dir(&self, id: usize) -> bool {
        self.layout.disk.is_some() || !self.machines[id].disk.has_failed
    }

    /// Lets a connected node stop its pod on request, and then probe its disk.
    pub(crate) fn report_disk(&mut self, leader: usize, id: usize) -> Option<Step> {
        let objects = self.objects(leader);
        let node = objects.nodes[id];
        let mut own = objects.indexes().filter(|index| objects.homes[*index] == id);
        let request = own.find_map(|index| Location::of(objects.volume(index)).stop_request);
        if request.is_some() && self.machines[id].pod.take().is_some() {
            return Some(Step::StopPod(id));
        }
        let stop = request.map(|request| {
            node.stop.filter(|stop| stop.request == request).unwrap_or(Stop { request, time: self.clock.now })
        });
        let disk = &self.machines[id].disk;
        let failure = disk.has_failed.then(|| disk.changed + PROBE_INTERVAL.as_secs().cast_signed());
        if node.stop == stop && node.disk_failure == failure {
            return None;
        }
        // A request causes a probe, and one success is conclusive.
        let is_probed = node.stop != stop && failure.is_none();
        if !is_probed && !self.clock.is_due(disk.changed + DETECTION_TIME.as_secs().cast_signed()) {
            return None;
        }
        let node = &mut self.objects_mut(leader).nodes[id];
        node.stop = stop;
        node.disk_failure = failure;
        Some(Step::ReportDisk(id))
    }
}
