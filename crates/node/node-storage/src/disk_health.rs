//! The node's part of [`storage_plan::failover::stop`]: probes the disks, and stops pods on request.

use std::collections::BTreeMap;
use std::path::PathBuf;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::Key;
use plan_core::objects::name;
use plan_core::storage::capacity::{DiskReport, StorageReport};
use plan_core::storage::disk_failure::{DiskFailure, Probes, RETRY_DELAY, StopConfirmation};
use plan_core::storage::inventory::bound_claim;
use storage_plan::failover::stop;
use volumes::{LostDisks, PodMount};

use crate::{Machine, Storage};

/// Probes a node's disks. The default one ignores those that are not mounted.
#[derive(Default)]
pub struct DiskMonitor {
    /// The disks whose last probe has failed, by their `--volume-path`.
    failing: BTreeMap<Option<String>, Probes>,
    lost: Option<LostDisks>,
    pod_mounts: Vec<PodMount>,
}

/// The result of one check.
#[derive(Default)]
pub struct DiskHealth {
    failures: BTreeMap<Option<String>, DiskFailure>,
    stopped_volumes: BTreeMap<String, StopConfirmation>,
}

impl DiskMonitor {
    /// Creates a monitor that also probes unmounted disks through the pods' mounts. A reboot must remove `record`.
    pub fn with_lost_disks(record: PathBuf) -> Self {
        Self { lost: Some(LostDisks::new(record)), ..Self::default() }
    }

    /// Sets the mounts of the running containers, for the next check.
    pub fn set_pod_mounts(&mut self, mounts: Vec<PodMount>) {
        self.pod_mounts = mounts;
    }

    /// Stops the pods that the leader has asked for, and then probes the disks. A failure that is reported together
    /// with a confirmation has therefore lasted until the pods were gone.
    pub async fn check(&mut self, machine: &dyn Machine, now: fn() -> Timestamp) -> DiskHealth {
        let stopped_volumes = stop_pods(machine, now).await;
        self.probe(machine.storage(), now).await;
        while self.failing.values().any(Probes::is_inconclusive) {
            tokio::time::sleep(RETRY_DELAY).await;
            self.probe(machine.storage(), now).await;
        }
        let failures =
            self.failing.iter().filter_map(|(path, probes)| Some((path.clone(), probes.failure()?)));
        DiskHealth { failures: failures.collect(), stopped_volumes }
    }

    async fn probe(&mut self, storage: &Storage, now: fn() -> Timestamp) {
        let (mut lost, mounts) = (self.lost.take(), self.pod_mounts.clone());
        let probing = storage.on_disk(move |volumes| {
            let mut errors = volumes.probe_writes();
            errors.extend(lost.iter_mut().flat_map(|lost| lost.probe(volumes, &mounts)));
            (errors, lost)
        });
        let (errors, lost) = probing.await;
        self.lost = lost;
        let mut previous = std::mem::take(&mut self.failing);
        for (path, error) in errors {
            let path = path.map(|path| path.display().to_string());
            let mut probes = previous.remove(&path).unwrap_or_default();
            probes.record(Some(error), now());
            self.failing.insert(path, probes);
        }
    }
}

async fn stop_pods(machine: &dyn Machine, now: fn() -> Timestamp) -> BTreeMap<String, StopConfirmation> {
    let Storage { informers, node, .. } = machine.storage();
    let requested: Vec<PersistentVolume> = stop::requested(&informers.world(), node).cloned().collect();
    let mut stopped = Vec::new();
    for volume in &requested {
        let claim = bound_claim(&informers.world(), name(&volume.metadata));
        let Some((namespace, claim)) = claim else { continue };
        match machine.stop_users(&Key::new(&namespace, &claim)).await {
            Ok(()) => stopped.push(volume),
            Err(error) => tracing::warn!("cannot stop the pods of pvc {namespace}/{claim}: {error}"),
        }
    }
    stop::confirmations(&informers.world(), stopped, now())
}

impl DiskHealth {
    /// Returns whether there is nothing to report.
    pub fn is_empty(&self) -> bool {
        self.failures.is_empty() && self.stopped_volumes.is_empty()
    }

    /// Adds the failures and the confirmations to a report, also for the disks that it lacks.
    pub fn add_to(mut self, report: &mut StorageReport) {
        let unlisted =
            self.failures.keys().filter(|path| report.disks.iter().all(|disk| disk.path != **path));
        let unlisted =
            Vec::from_iter(unlisted.map(|path| DiskReport { path: path.clone(), ..DiskReport::default() }));
        report.disks.extend(unlisted);
        for disk in &mut report.disks {
            disk.probed = true;
            disk.failure = self.failures.remove(&disk.path);
            if let Some(failure) = disk.failure {
                disk.error = Some(failure.describe(disk.path.as_deref()));
            }
        }
        report.stopped_volumes = self.stopped_volumes;
    }
}
