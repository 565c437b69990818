//! Watches the free space of each disk, and applies [`storage_plan::space`]. A disk that hangs delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use plan_core::objects::name;
use plan_core::storage::matching::{capacity, volume_of};
use plan_core::storage::parameters::Backing;
use plan_core::storage::provisioner::{backing, disk, is_provisioned_by_stead};
use storage_plan::placement::home;
use storage_plan::space::over_size::{Disk, Volume, must_stop};
use storage_plan::space::{reserve, trash};
use storage_plan::volume_stop::VolumeStop;
use tokio::time::{Instant, sleep};
use volumes::{FsStats, TreeSize, VolumeUsage, Volumes, tree_size};

use crate::host::Host;
use crate::volume_stops::stop_pods;
use crate::work::blocking;

/// The interval between the checks of stopped volumes, of an unmounted disk, and of a trash that was too small.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The shortest interval between the checks for the trash.
const MIN_TRASH_INTERVAL: Duration = Duration::from_millis(500);

/// Watches all disks. Never returns.
pub(crate) async fn run(host: Arc<Host>) {
    let volumes = Arc::clone(&host.volumes);
    // A path that was removed from the settings may still have volumes.
    let used = blocking(move || volumes.available_disks()).await;
    let mut paths = BTreeSet::from_iter(used.iter().map(|disk| disk.disk().map(Path::to_owned)));
    paths.extend(host.volumes.allowed_disks().into_iter().map(Some));
    let disks = Vec::from_iter(paths.into_iter().map(|path| WatchedDisk { host: Arc::clone(&host), path }));
    join_all(disks.iter().map(|disk| async move { tokio::join!(disk.shrink_trash(), disk.limit_volumes()) }))
        .await;
}

/// A `--volume-path`, or the data directory's disk for `None`.
#[derive(Clone)]
struct WatchedDisk {
    host: Arc<Host>,
    path: Option<PathBuf>,
}

/// A directory volume on the disk.
struct Directory {
    claim: Arc<PersistentVolumeClaim>,
    volume: String,
    size: u64,
}

/// A volume's measurement, and the state of the disk at its end.
struct Scan {
    volumes: Volumes,
    disk: Disk,
    used: u64,
    /// The usage in the mark of a stopped volume.
    marked: Option<u64>,
    /// The space that the disk has lost since the previous measurements.
    lost: u64,
}

impl WatchedDisk {
    fn read(&self) -> Option<(Volumes, FsStats, Disk)> {
        let volumes = self.host.volumes.inspect_disk(self.path.as_deref())?;
        let stats = FsStats::for_path(volumes.dir())?;
        let thresholds = &self.host.config.pressure.thresholds;
        let eviction_threshold = if self.path.is_none() { thresholds.disk_bytes(stats.capacity) } else { 0 };
        Some((
            volumes,
            stats,
            Disk { free: stats.available, reserve: reserve(stats.capacity, eviction_threshold) },
        ))
    }

    async fn on_disk<T: Send + 'static>(&self, work: impl FnOnce(&Self) -> T + Send + 'static) -> T {
        let this = self.clone();
        blocking(move || work(&this)).await
    }

    async fn shrink_trash(&self) {
        let check = |this: &Self| {
            let (volumes, stats, disk) = this.read()?;
            let wanted =
                TreeSize { bytes: trash::threshold(stats.capacity, disk.reserve), files: stats.inodes / 10 };
            if stats.available >= wanted.bytes && stats.inodes_free >= wanted.files {
                return Some(disk.poll_interval().max(MIN_TRASH_INTERVAL));
            }
            if let Err(error) = volumes.make_room(wanted, SystemTime::now()) {
                tracing::debug!("cannot free space in the trash: {error}");
            }
            None
        };
        loop {
            sleep(self.on_disk(check).await.unwrap_or(RETRY_INTERVAL)).await;
        }
    }

    fn directories(&self) -> Vec<Directory> {
        let world = self.host.informers.world();
        let directories = world.claims.iter().filter_map(|claim| {
            let volume = volume_of(&world, claim).filter(|volume| {
                is_provisioned_by_stead(volume)
                    && backing(volume) == Backing::Directory
                    && disk(volume).map(Path::new) == self.path.as_deref()
                    && home(&world, volume) == self.host.config.name
            })?;
            let size = capacity(volume).value().unsigned_abs();
            Some(Directory { claim: Arc::clone(claim), volume: name(&volume.metadata).to_owned(), size })
        });
        directories.collect()
    }

    /// Measures a volume if it is stopped, or else if that `is_due`.
    async fn scan(&self, directory: Directory, is_due: bool, lost: u64) -> (Directory, Option<Scan>) {
        let volume = directory.volume.clone();
        let scan = self.on_disk(move |this| {
            let volumes = this.host.volumes.inspect_disk(this.path.as_deref())?;
            let marked = volumes.over_size(&volume);
            if !is_due && marked.is_none() {
                return None;
            }
            let VolumeUsage::Directory(data) = volumes.usage(&volume)? else { return None };
            let used = tree_size(&data).bytes;
            Some(Scan { volumes, disk: this.read()?.2, used, marked, lost })
        });
        (directory, scan.await)
    }

    /// Each volume is judged as soon as it has been measured, so that a large tree delays no other.
    async fn limit_volumes(&self) {
        let mut baselines = BTreeMap::<String, u64>::new();
        let mut scanning = BTreeSet::new();
        let mut scans = FuturesUnordered::new();
        let mut peak = u64::MAX;
        let mut retry_at = Instant::now();
        let mut poll_at = Instant::now();
        loop {
            tokio::select! {
                biased;
                Some((directory, scan)) = scans.next() => {
                    let directory: Directory = directory;
                    scanning.remove(&directory.volume);
                    if let Some(scan) = scan {
                        self.apply(&directory, scan, &mut baselines).await;
                    }
                    continue;
                }
                () = tokio::time::sleep_until(poll_at) => {}
            }
            let disk = self.on_disk(|this| Some(this.read()?.2)).await;
            poll_at = Instant::now() + disk.map_or(RETRY_INTERVAL, Disk::poll_interval);
            let Some(disk) = disk else { continue };
            let is_due = disk.needs_scan(peak);
            let lost = if peak == u64::MAX { 0 } else { peak.saturating_sub(disk.free) };
            peak = if is_due { disk.free } else { peak.max(disk.free) };
            if !is_due && Instant::now() < retry_at {
                continue;
            }
            retry_at = Instant::now() + RETRY_INTERVAL;
            let directories = self.directories();
            let current = BTreeSet::from_iter(directories.iter().map(|directory| directory.volume.clone()));
            baselines.retain(|volume, _| current.contains(volume));
            for directory in directories {
                // On a disk that stays nearly full, a new volume would otherwise get its baseline too late.
                let is_new = disk.free < disk.reserve && !baselines.contains_key(&directory.volume);
                if scanning.insert(directory.volume.clone()) {
                    scans.push(self.scan(directory, is_due || is_new, lost));
                }
            }
        }
    }

    async fn apply(&self, directory: &Directory, scan: Scan, baselines: &mut BTreeMap<String, u64>) {
        let Scan { volumes, disk, used, marked, lost } = scan;
        let is_stopped = marked.is_some();
        // A new volume may have taken all of that space before its first measurement.
        let baseline = baselines.entry(directory.volume.clone()).or_insert(used.saturating_sub(lost));
        let stops = must_stop(disk, Volume { size: directory.size, used, baseline: *baseline, is_stopped });
        if is_stopped || disk.free >= disk.reserve || used < *baseline {
            *baseline = used;
        }
        // The mark comes first, so that a pod that starts meanwhile is either refused or found.
        if stops.then_some(used) != marked {
            let volume = directory.volume.clone();
            if let Err(error) = blocking(move || volumes.set_over_size(&volume, stops.then_some(used))).await
            {
                tracing::warn!("cannot record whether volume {} is over its size: {error}", directory.volume);
            }
        }
        if stops {
            let claim = name(&directory.claim.metadata).to_owned();
            let stop = VolumeStop::OverSize { claim, used_mib: used.div_ceil(1 << 20) };
            stop_pods(&self.host, &directory.claim, &stop).await;
        }
    }
}
