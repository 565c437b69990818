//! Predicts each freeze of volumes without change tracking, and keeps that and its duration for the leader's alerts.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fs_tree::{FreezeForecast, Root};
use k8s_openapi::api::core::v1::PersistentVolume;
use parking_lot::Mutex;
use plan_core::objects::{name, uid};
use plan_core::storage::matching::volume_of;
use plan_core::storage::provisioner::is_provisioned_by_stead;
use storage_plan::change_tracking::{FORECAST_TTL, Forecast, SLOW_FREEZE, TrackingReport};
use volumes::{Findings, TrackingMethod};

use super::Freezer;
use crate::{Machine, Storage, blocking, static_volume_path};

/// Files that have not changed for this long are assumed to stay unchanged until the freeze.
const HORIZON: Duration = Duration::from_secs(60);

/// The last freeze of each PVC, by uid.
#[derive(Default)]
pub(crate) struct LastFreezes(Mutex<HashMap<String, LastFreeze>>);

struct LastFreeze {
    time: Instant,
    /// The name of the findings about the volume's data.
    subject: String,
    forecast: Option<Forecast>,
    /// Whether the freeze lists the files although changes are tracked.
    lists_files: bool,
    /// Set for the first such volume of a slow freeze.
    slow_freeze: Option<Duration>,
}

impl Storage {
    /// Returns the state of a PVC's copies, unless nothing is known. It accesses only the disk of the data directory.
    pub fn tracking_report(&self, claim_uid: &str, volume: &str) -> Option<TrackingReport> {
        let mut report = TrackingReport::default();
        let mut subject = None;
        if let Some(last) =
            self.last_freezes.0.lock().get(claim_uid).filter(|last| last.time.elapsed() < FORECAST_TTL)
        {
            report.forecast.clone_from(&last.forecast);
            report.slow_freeze = last.slow_freeze;
            subject = Some(last.subject.clone());
        }
        let findings = self.volumes.findings();
        let missed = findings.missed_write(subject.as_deref().unwrap_or(volume));
        report.missed_write = missed.and_then(|missed| Some(missed.path.file_name()?.display().to_string()));
        report.untracked = findings.untracked(subject.as_deref().unwrap_or(volume));
        report.damage = findings.damage(volume);
        (subject.is_some() || report != TrackingReport::default()).then_some(report)
    }
}

/// Returns the directory, image or device that a copy of the volume reads. Blocks.
fn data_path(machine: &dyn Machine, volume: &PersistentVolume) -> Option<PathBuf> {
    if is_provisioned_by_stead(volume) {
        return machine.storage().volumes.data_path(name(&volume.metadata)).ok();
    }
    let is_block = volume.spec.as_ref()?.volume_mode.as_deref() == Some("Block");
    // A device with a file system is read through a mount, not as a whole.
    let path = static_volume_path(volume).filter(|path| is_block || path.is_dir());
    path.or_else(|| machine.published_path(name(&volume.metadata)))
}

/// Measures the untracked volumes together, because they compete for the disk and the page cache. Blocks.
fn measure(storage: &Storage, volumes: Vec<(String, PathBuf)>, has_writers: bool) -> Option<Forecast> {
    let mut roots = Vec::new();
    let mut first = None;
    let mut last_freezes = HashMap::new();
    for (claim, data) in volumes {
        let method = has_writers.then(|| storage.volumes.tracking_status(&data).method);
        if let Some(TrackingMethod::FullScan(reason)) = &method
            && let Ok(root) = Root::open(&data)
            && !(root.is_dir() && root.has_reflinks())
        {
            roots.push(root);
            first.get_or_insert_with(|| (claim.clone(), reason.to_string()));
        }
        let last = LastFreeze {
            time: Instant::now(),
            subject: Findings::subject(&data),
            forecast: None,
            lists_files: method == Some(TrackingMethod::WriteTracking) && data.is_dir(),
            slow_freeze: None,
        };
        last_freezes.insert(claim, last);
    }
    // The copy reports a tree that cannot be read.
    let FreezeForecast { bytes, duration } = FreezeForecast::measure(&roots, HORIZON).unwrap_or_default();
    let (subject, forecast) =
        first.map(|(claim, reason)| (claim, Forecast { duration, bytes, reason })).unzip();
    let mut freezes = storage.last_freezes.0.lock();
    freezes.retain(|_, last| last.time.elapsed() < FORECAST_TTL);
    for (claim, mut last) in last_freezes {
        last.forecast = if subject.as_ref() == Some(&claim) { forecast.clone() } else { None };
        // The report must not lapse while this freeze runs.
        last.slow_freeze = if last.lists_files {
            freezes.get(&claim).and_then(|previous| previous.slow_freeze)
        } else {
            None
        };
        freezes.insert(claim, last);
    }
    forecast
}

impl Freezer {
    /// Runs blocking work with the uid and the data path of each PVC.
    async fn with_volumes<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&Storage, Vec<(String, PathBuf)>) -> T + Send + 'static,
    ) -> T {
        let machine = Arc::clone(&self.machine);
        let volumes: Vec<_> = {
            let world = machine.storage().informers.world();
            let claims = self.claims.iter().filter_map(|claim| world.claims.get(&self.namespace, claim));
            claims
                .filter_map(|claim| {
                    Some((uid(&claim.metadata).to_owned(), volume_of(&world, claim)?.clone()))
                })
                .collect()
        };
        blocking(move || {
            let paths =
                volumes.into_iter().filter_map(|(uid, volume)| Some((uid, data_path(&*machine, &volume)?)));
            work(machine.storage(), paths.collect())
        })
        .await
    }

    /// Records the duration of a freeze that followed [`Freezer::forecast`].
    pub(super) fn record_duration(&self, duration: Duration) {
        let storage = self.machine.storage();
        let uids: Vec<String> = {
            let world = storage.informers.world();
            let claims = self.claims.iter().filter_map(|claim| world.claims.get(&self.namespace, claim));
            claims.map(|claim| uid(&claim.metadata).to_owned()).collect()
        };
        let mut slow_freeze = (duration > SLOW_FREEZE).then_some(duration);
        let mut freezes = storage.last_freezes.0.lock();
        for uid in uids {
            if let Some(last) = freezes.get_mut(&uid).filter(|last| last.lists_files) {
                last.slow_freeze = slow_freeze.take();
            }
        }
    }

    /// Predicts the freeze, unless the changes to all volumes are tracked.
    pub(crate) async fn forecast(&mut self) -> Option<Forecast> {
        let has_writers = !self.pods().is_empty();
        self.with_volumes(move |storage, volumes| measure(storage, volumes, has_writers)).await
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
