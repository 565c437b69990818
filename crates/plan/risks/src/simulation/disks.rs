//! Does the work of the nodes whose disks fail: reports the failures, and confirms that the pods have stopped.

use jiff::Timestamp;
use plan_core::identity::object_ref;
use plan_core::objects::name;
use plan_core::storage::capacity::{STORAGE, StorageReport};
use plan_core::storage::disk_failure::{DiskError, DiskFailure};
use serde_json::json;
use storage_plan::failover::stop;

use super::Simulation;

impl Simulation<'_> {
    /// Reports the lost disks of the nodes whose release detects that.
    pub(super) fn report_failed_disks(&mut self, since: Timestamp) {
        self.update_reports(|this, node, report| {
            for disk in report.disks.iter_mut().filter(|disk| disk.probed) {
                if this.loss.includes(node, disk.path.as_deref()) {
                    let failure = disk.failure.get_or_insert(DiskFailure { error: DiskError::Io, since });
                    disk.error = Some(failure.describe(disk.path.as_deref()));
                }
            }
        });
    }

    pub(super) fn confirm_stops(&mut self) {
        // Most forecasts have no failed disk.
        if self.world.volumes.iter().all(|volume| stop::check_start(volume).is_ok()) {
            return;
        }
        self.update_reports(|Self { world, now, .. }, node, report| {
            report.stopped_volumes = stop::confirmations(world, stop::requested(world, node), *now);
        });
    }

    fn update_reports(&mut self, change: impl Fn(&Self, &str, &mut StorageReport)) {
        let responding = self.world.nodes.iter().filter(|node| self.responds(name(&node.metadata)));
        for node in Vec::from_iter(responding.cloned()) {
            let Some(old) = StorageReport::of(&node) else { continue };
            let mut new = old.clone();
            change(self, name(&node.metadata), &mut new);
            if new != old {
                let patch = json!({"metadata": {"annotations": {STORAGE: json!(new).to_string()}}});
                self.patch(&object_ref(&*node), &patch);
            }
        }
    }
}
