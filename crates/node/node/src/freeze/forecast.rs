//! Predicts each freeze of volumes without change tracking, and keeps the result for the leader's alerts.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fs_tree::{FreezeForecast, Root};
use k8s_openapi::api::core::v1::PersistentVolume;
use planner::objects::{name, uid};
use planner::volume_binder::provisioner::is_provisioned_by_stead;
use planner::volume_binder::volume_of;
use storage_plan::change_tracking::{FORECAST_TTL, Forecast, MISSED_WRITE_TTL, TrackingReport};
use volumes::TrackingMethod;

use super::Freezer;
use crate::host::{Host, lock};
use crate::volume_plan::static_volume_path;
use crate::work::blocking;

/// Files that have not changed for this long are assumed to stay unchanged until the freeze.
const HORIZON: Duration = Duration::from_secs(60);

/// The last freeze of each PVC, by uid.
#[derive(Default)]
pub(crate) struct LastFreezes(Mutex<HashMap<String, LastFreeze>>);

struct LastFreeze {
    time: Instant,
    data: PathBuf,
    forecast: Option<Forecast>,
}

/// Returns the state of a PVC's change tracking, unless it has not been copied recently. It does not access the disk.
pub(crate) fn tracking_report(host: &Host, claim_uid: &str) -> Option<TrackingReport> {
    let freezes = lock(&host.last_freezes.0);
    let last = freezes.get(claim_uid).filter(|last| last.time.elapsed() < FORECAST_TTL)?;
    let missed = host.volumes.missed_write(&last.data);
    let missed = missed.filter(|missed| missed.time.elapsed().is_ok_and(|age| age < MISSED_WRITE_TTL));
    let missed_write = missed.and_then(|missed| Some(missed.path.file_name()?.display().to_string()));
    Some(TrackingReport { forecast: last.forecast.clone(), missed_write })
}

/// Returns the directory, image or device that a copy of the volume reads. Blocks.
fn data_path(host: &Host, volume: &PersistentVolume) -> Option<PathBuf> {
    if is_provisioned_by_stead(volume) {
        return host.volumes.data_path(name(&volume.metadata)).ok();
    }
    let is_block = volume.spec.as_ref()?.volume_mode.as_deref() == Some("Block");
    // A device with a file system is read through a mount, not as a whole.
    let path = static_volume_path(volume).filter(|path| is_block || path.is_dir());
    path.or_else(|| host.csi.published_path(name(&volume.metadata)))
}

/// Measures the untracked volumes together, because they compete for the disk and the page cache. Blocks.
fn measure(host: &Host, volumes: Vec<(String, PathBuf)>, has_writers: bool) -> Option<Forecast> {
    let (mut roots, mut first) = (Vec::new(), None);
    for (claim, data) in volumes.iter().filter(|_| has_writers) {
        if let TrackingMethod::FullScan(reason) = host.volumes.tracking_status(data).method
            && let Ok(root) = Root::open(data)
            && !(root.is_dir() && root.has_reflinks())
        {
            roots.push(root);
            first.get_or_insert_with(|| (claim.clone(), reason.to_string()));
        }
    }
    // The copy reports a tree that cannot be read.
    let FreezeForecast { bytes, duration } = FreezeForecast::measure(&roots, HORIZON).unwrap_or_default();
    let (subject, forecast) =
        first.map(|(claim, reason)| (claim, Forecast { duration, bytes, reason })).unzip();
    let mut freezes = lock(&host.last_freezes.0);
    freezes.retain(|_, last| last.time.elapsed() < FORECAST_TTL);
    for (claim, data) in volumes {
        let forecast = forecast.clone().filter(|_| subject.as_ref() == Some(&claim));
        freezes.insert(claim, LastFreeze { time: Instant::now(), data, forecast });
    }
    forecast
}

impl Freezer {
    /// Runs blocking work with the uid and the data path of each PVC.
    async fn with_volumes<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&Host, Vec<(String, PathBuf)>) -> T + Send + 'static,
    ) -> T {
        let (host, namespace, claims) = (Arc::clone(&self.host), self.namespace.clone(), self.claims.clone());
        blocking(move || {
            let volumes = claims.iter().filter_map(|claim| {
                let world = host.informers.world();
                let claim = world.claims.get(&namespace, claim)?;
                Some((uid(&claim.metadata).to_owned(), volume_of(&world, claim)?.clone()))
            });
            work(&host, volumes.filter_map(|(uid, volume)| Some((uid, data_path(&host, &volume)?))).collect())
        })
        .await
    }

    /// Predicts the freeze, unless the changes to all volumes are tracked.
    pub(crate) async fn forecast(&mut self) -> Option<Forecast> {
        let has_writers = !self.pods().is_empty();
        self.with_volumes(move |host, volumes| measure(host, volumes, has_writers)).await
    }

    /// Writes the page cache of the volumes to their storage.
    pub(super) async fn flush(&mut self) -> io::Result<()> {
        self.with_volumes(|_, volumes| {
            fs_tree::for_each(volumes.len(), volumes.into_iter(), |(_, data)| match File::open(&data)? {
                dir if data.is_dir() => Ok(rustix::fs::syncfs(dir)?),
                device => device.sync_all(),
            })
        })
        .await
    }
}
