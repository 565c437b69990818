//! Publishes the state of the node's disks for the scheduler and for failover.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use informers::send_json;
use node_storage::disk_health::DiskMonitor;
use plan_core::Object;
use plan_core::objects::{annotation, name};
use plan_core::storage::capacity::{DiskReport, STORAGE, StorageReport};
use plan_core::storage::disk_failure::PROBE_INTERVAL;
use plan_core::storage::parameters::Parameters;
use plan_core::storage::provisioner::PROVISIONER;
use serde_json::json;
use storage_plan::failover::stop;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use volumes::Volumes;

use super::{blocking, pod_mounts};
use crate::clock::now;
use crate::host::Host;
use crate::pressure::measure::disk_shortfall;

/// The time for which a small change in free space is not published.
const SMALL_CHANGE_DELAY: Duration = Duration::from_mins(5);
/// The file in the run directory that lists the disks that have failed and were unmounted.
const LOST_DISKS: &str = "lost-disks.json";

/// Keeps the report current. `failed_claims` is also notified when a volume was created. Never returns.
pub(super) async fn run(host: &Host, mut failed_claims: watch::Receiver<BTreeSet<String>>) {
    let changed = Arc::new(Notify::new());
    let waker = Arc::clone(&changed);
    host.informers.on_change(move |_, change| match (&change.old, &change.new) {
        (None, Some(Object::Node(_))) | (_, Some(Object::StorageClass(_))) => waker.notify_one(),
        (_, Some(Object::PersistentVolume(volume))) if stop::check_start(volume).is_err() => {
            waker.notify_one();
        }
        _ => {}
    });
    let mut published_at = Instant::now();
    let mut monitor = DiskMonitor::with_lost_disks(host.config.fence_file.with_file_name(LOST_DISKS));
    let has_volume_disk = pod_mounts::has_volume_disk(host);
    loop {
        let failed = failed_claims.borrow_and_update().clone();
        monitor.set_pod_mounts(pod_mounts::list(host, has_volume_disk).await);
        let health = monitor.check(host, now).await;
        let mut report = measure(host, !health.is_empty()).await.map(|disks| StorageReport {
            disks,
            failed_claims: failed,
            shortfall: disk_shortfall(host),
            ..StorageReport::default()
        });
        if let Some(report) = &mut report {
            health.add_to(report);
        }
        let node = host.informers.world().nodes.get("", &host.config.name).cloned();
        let is_published = node.as_ref().is_some_and(|node| annotation(&node.metadata, STORAGE).is_some());
        let is_due = match (node.and_then(|node| StorageReport::of(&node)), &report) {
            (Some(old), Some(new)) => is_outdated(&old, new, published_at.elapsed()),
            _ => is_published || report.is_some(),
        };
        if is_due {
            match publish(host, report.as_ref()).await {
                Ok(()) => published_at = Instant::now(),
                Err(error) => tracing::debug!("cannot publish the state of the node's disks: {error}"),
            }
        }
        tokio::select! {
            () = changed.notified() => {}
            Ok(()) = failed_claims.changed() => {}
            // Neither free space nor a failure has a notification.
            () = tokio::time::sleep(PROBE_INTERVAL) => {}
        }
    }
}

async fn publish(host: &Host, report: Option<&StorageReport>) -> Result<(), kube::Error> {
    let text = report.map(|report| json!(report).to_string());
    let patch = json!({"metadata": {"annotations": {STORAGE: text}}});
    let path = format!("/api/v1/nodes/{}", host.config.name);
    let result = send_json(&host.client, Method::PATCH, &path, &patch).await;
    let has_failure = report.is_some_and(|report| report.disks.iter().any(|disk| disk.failure.is_some()));
    if result.is_err() && has_failure {
        // The embedded store may be on the failed disk. It serves a write to the status before it has flushed that.
        return send_json(&host.client, Method::PATCH, &format!("{path}/status"), &patch).await.map(drop);
    }
    result.map(drop)
}

/// Returns `None` if no placement depends on a report, unless it `is_required`.
async fn measure(host: &Host, is_required: bool) -> Option<Vec<DiskReport>> {
    let (classes, has_peers) = {
        let world = host.informers.world();
        let own = world.storage_classes.iter().filter(|class| class.provisioner == PROVISIONER);
        let classes = own.filter_map(|class| {
            Some((name(&class.metadata).to_owned(), Parameters::from_class(class).ok()?))
        });
        (classes.collect::<Vec<_>>(), world.nodes.iter().nth(1).is_some())
    };
    let (paths, volumes) = (host.volumes.allowed_disks(), Arc::clone(&host.volumes));
    let has_quotas = classes.iter().any(|(_, parameters)| parameters.enforce_size);
    if !is_required && !has_peers && !has_quotas && paths.is_empty() {
        return None;
    }
    let disks = std::iter::once(None).chain(paths.into_iter().map(Some));
    Some(blocking(move || disks.map(|disk| measure_disk(&volumes, disk, &classes)).collect()).await)
}

fn measure_disk(volumes: &Volumes, disk: Option<PathBuf>, classes: &[(String, Parameters)]) -> DiskReport {
    let status = volumes.probe_disk(disk.as_deref());
    let path = disk.map(|path| path.display().to_string());
    let on_disk = classes.iter().filter(|(_, parameters)| parameters.path == path);
    DiskReport {
        classes: on_disk.map(|(name, _)| name.clone()).collect(),
        path,
        // Whole mebibytes, so that the report of an idle node does not change.
        free_bytes: status.as_ref().map_or(0, |status| status.free_bytes >> 20 << 20),
        project_quotas: status.as_ref().is_ok_and(|status| status.has_project_quotas),
        error: status.err().map(|error| error.to_string()),
        ..DiskReport::default()
    }
}

/// Returns whether a report of this age must be replaced. Changes in free space of up to 2% are delayed, unless a PVC
/// is waiting for another node.
fn is_outdated(old: &StorageReport, new: &StorageReport, age: Duration) -> bool {
    let mut new = new.clone();
    if age < SMALL_CHANGE_DELAY && new.failed_claims.is_empty() {
        for (old, new) in old.disks.iter().zip(&mut new.disks) {
            if old.free_bytes.abs_diff(new.free_bytes) <= old.free_bytes / 50 {
                new.free_bytes = old.free_bytes;
            }
        }
    }
    *old != new
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_changes_are_published_late() {
        let report = |free_bytes| StorageReport {
            disks: vec![DiskReport { free_bytes, ..DiskReport::default() }],
            ..StorageReport::default()
        };
        for (free, age, expected) in [
            (990, Duration::ZERO, false),
            (970, Duration::ZERO, true),
            (990, SMALL_CHANGE_DELAY, true),
            (1000, SMALL_CHANGE_DELAY, false),
        ] {
            assert_eq!(is_outdated(&report(1000), &report(free), age), expected, "{free} after {age:?}");
        }
    }
}
