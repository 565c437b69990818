//! Measures the duration of a large volume snapshot and how long it pauses the writing pod.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::TryStreamExt;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Api;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, WatchEvent, WatchParams};
use serde_json::json;

use crate::daemon::{BenchPaths, Daemon};
use crate::disk;
use crate::report::{Goal, Report, Unit};
use crate::request::send_request;
use crate::stateful_sets::StatefulSetRun;
use crate::workloads::Workload;

/// The amount of data in the volume.
const DATA_BYTES: u64 = 10 << 30;
/// The free space needed for the data, its copy and some headroom.
const MIN_FREE_BYTES: u64 = 2 * DATA_BYTES + (2 << 30);
/// A script that continuously logs the host's uptime in seconds, with 10 ms resolution.
const TIMESTAMP_SCRIPT: &str =
    "while read -r now rest </proc/uptime; do echo $now; usleep 1000; done >/data/clock";
/// The watch timeout in seconds. A slower disk is not worth waiting for.
const WATCH_TIMEOUT_SECONDS: u32 = 290;

/// Fills a volume, snapshots it and finds the pause in the pod's timestamp log.
pub(crate) async fn measure(paths: &BenchPaths, report: &mut Report) -> Result<()> {
    let mut daemon = Daemon::prepare(paths, "snapshot")?;
    let free = nix::sys::statvfs::statvfs(daemon.dir().parent().unwrap_or(Path::new("/")))?;
    if free.blocks_available() * free.fragment_size() < MIN_FREE_BYTES {
        eprintln!("snapshot: skipped because the disk has less than {} GiB free", MIN_FREE_BYTES >> 30);
        return Ok(());
    }
    daemon.start(&[]).await?;
    let client = daemon.client().await?;
    let set = StatefulSetRun::create(
        &client,
        "default",
        &Workload::minimal(1, true).with_volumes_of("12Gi", None).with_script(TIMESTAMP_SCRIPT),
    )
    .await?;
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), "default");
    let claim = claims.get("data-b-0").await?;
    let volume = claim.spec.and_then(|spec| spec.volume_name).context("the PVC has no volume")?;
    let dir = disk::volume_dir(daemon.dir(), &volume);
    eprintln!("snapshot: writing {} GiB", DATA_BYTES >> 30);
    fill(&dir.join("data"))?;
    eprintln!("snapshot: taking it");
    let elapsed = take_snapshot(&client).await?;
    let paused = longest_pause(&std::fs::read_to_string(dir.join("clock"))?)?;
    for (label, elapsed) in [
        (format!("snapshot of {} GiB: asked for → ready to use", DATA_BYTES >> 30), elapsed),
        ("  for so long the pod stood still".to_owned(), paused),
    ] {
        let row = report.row(label, Unit::Seconds, Goal::NONE);
        report.add(row, elapsed.as_secs_f64());
    }
    set.remove().await?;
    daemon.shut_down()
}

/// Writes a non-sparse file in which every 1 MiB block is distinct.
fn fill(path: &Path) -> Result<()> {
    let mut file = File::create(path)?;
    let mut block = vec![0x5a_u8; 1 << 20];
    for number in 0..DATA_BYTES >> 20 {
        for page in block.chunks_mut(4096) {
            page[..8].copy_from_slice(&number.to_le_bytes());
        }
        file.write_all(&block)?;
    }
    Ok(file.sync_all()?)
}

async fn take_snapshot(client: &kube::Client) -> Result<Duration> {
    let kind = GroupVersionKind::gvk("snapshot.storage.k8s.io", "v1", "VolumeSnapshot");
    let snapshots: Api<DynamicObject> =
        Api::namespaced_with(client.clone(), "default", &ApiResource::from_gvk(&kind));
    let start = Instant::now();
    let snapshot =
        json!({"metadata": {"name": "large"}, "spec": {"source": {"persistentVolumeClaimName": "data-b-0"}}});
    let path = "/apis/snapshot.storage.k8s.io/v1/namespaces/default/volumesnapshots";
    send_request(client, "POST", path, &snapshot).await?;
    let mut events =
        std::pin::pin!(snapshots.watch(&WatchParams::default().timeout(WATCH_TIMEOUT_SECONDS), "0").await?);
    while let Some(event) = events.try_next().await? {
        if let WatchEvent::Added(snapshot) | WatchEvent::Modified(snapshot) = event
            && snapshot.data["status"]["readyToUse"] == true
        {
            return Ok(start.elapsed());
        }
    }
    anyhow::bail!("no snapshot within {WATCH_TIMEOUT_SECONDS} s")
}

/// Returns the longest gap between consecutive timestamps.
pub(crate) fn longest_pause(clock: &str) -> Result<Duration> {
    let times: Vec<f64> = clock.lines().filter_map(|line| line.parse().ok()).collect();
    ensure!(times.len() > 1, "the pod logged fewer than two timestamps");
    let longest = times.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max);
    Ok(Duration::try_from_secs_f64(longest)?)
}
