//! Starts, resumes and stops the tracking of each device.

mod volume;

use std::collections::HashMap;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Instant, SystemTime};

use fs_tree::{OpenFile, Tracker};
use tempfile::TempDir;

use self::volume::VolumeTracker;
use crate::device::{Device, Kind, Layout};
use crate::files::Files;
use crate::probe::{self, Probe};
use crate::slots::MAX_FILES;
use crate::{Untracked, hash, pins, query, record};

/// The days for which a file is tracked after its last query. A weekly schedule may skip one run.
const MAX_IDLE_DAYS: u64 = 15;
/// The symbolic link that completes a device's pins. It holds their [`identity`].
const IDENTITY: &str = "identity";

/// The write tracking of one instance. It ends with the process, unless [`persist`](Self::persist) is called.
#[derive(Debug, Default)]
pub struct Tracking {
    dirs: OnceLock<Dirs>,
    devices: Mutex<HashMap<Device, Slot>>,
    /// The last failure to track each volume, by the path of its data.
    failures: Mutex<HashMap<PathBuf, Failure>>,
    /// A lower limit for the files of each device than the kernel's.
    max_files: Option<usize>,
}

/// A file that is not tracked, although its device is.
#[derive(Debug)]
pub struct Refusal<'a> {
    /// The file.
    pub file: &'a OpenFile,
    /// The reason.
    pub reason: &'a Untracked,
    /// Whether it is being written, so that copies read it completely.
    pub is_changing: bool,
}

/// Each has a subdirectory per device.
#[derive(Debug)]
struct Dirs {
    logs: PathBuf,
    pins: PathBuf,
}

#[derive(Debug)]
struct Failure {
    reason: Untracked,
    time: Instant,
}

/// A device is not stopped while a tracker shares its slot. Lock it before `devices`.
type Slot = Arc<Mutex<Option<Running>>>;

#[derive(Debug)]
struct Running {
    layout: Layout,
    files: Files,
    _temporary: Option<TempDir>,
}

/// Discards the value after a panic, which is then like a restart.
fn lock<T: Default>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(|poisoned| {
        let mut guard = poisoned.into_inner();
        *guard = T::default();
        mutex.clear_poison();
        guard
    })
}

/// Ties pins to a device, to this program, and to a directory of logs as opposed to a copy of it.
fn identity(layout: Layout, logs: &Path) -> Result<PathBuf, Untracked> {
    let logs = fs::metadata(logs)?;
    Ok(hash((layout, probe::OBJECT, record::FORMAT, logs.ino(), logs.created().ok())).to_string().into())
}

impl Tracking {
    /// Creates tracking for fewer files per device than the kernel's table holds.
    pub fn with_max_files(max_files: usize) -> Self {
        Self { max_files: Some(max_files), ..Self::default() }
    }

    fn open_files(&self, probe: Probe, logs: PathBuf) -> Result<Files, Untracked> {
        Files::open(probe, logs, self.max_files.unwrap_or(MAX_FILES))
    }

    /// Makes tracking outlive the process, and resumes that of an earlier one. Call it before the first query, and in
    /// only one process at a time. Both directories exist only while something is tracked.
    pub fn persist(&self, logs: PathBuf, pins: PathBuf) {
        pins::release_abandoned(&pins);
        let names = [&logs, &pins].into_iter().flat_map(fs::read_dir).flatten().flatten();
        let devices = names.filter_map(|entry| Device::from_name(entry.file_name().to_str()?));
        lock(&self.devices).extend(devices.map(|device| (device, Slot::default())));
        self.dirs.get_or_init(|| Dirs { logs, pins });
    }

    /// Returns the tracker for a directory, a file or a block device.
    ///
    /// # Errors
    ///
    /// Fails if the kernel or the file system rules out tracking.
    pub fn tracker(self: &Arc<Self>, data: &Path) -> Result<Arc<dyn Tracker>, Untracked> {
        self.reporting_tracker(data, |_| {})
    }

    /// Like [`Tracking::tracker`], but calls `on_refusal` for each query of a file that cannot be tracked.
    ///
    /// # Errors
    ///
    /// As [`Tracking::tracker`].
    pub fn reporting_tracker(
        self: &Arc<Self>,
        data: &Path,
        on_refusal: impl Fn(Refusal<'_>) + Send + Sync + 'static,
    ) -> Result<Arc<dyn Tracker>, Untracked> {
        let device = Device::of(&File::open(data)?)?;
        device.check()?;
        let on_refusal = Box::new(on_refusal);
        let slot = Arc::clone(lock(&self.devices).entry(device).or_default());
        Ok(Arc::new(VolumeTracker {
            tracking: Arc::clone(self),
            data: data.to_owned(),
            device,
            slot,
            on_refusal,
        }))
    }

    /// Returns why a volume cannot be tracked, as far as that is known without trying.
    pub fn obstacle(&self, data: &Path) -> Option<Untracked> {
        let check = || {
            let device = Device::of(&File::open(data)?)?;
            device.check().and_then(|()| device.layout())
        };
        check().err().or_else(|| Some(lock(&self.failures).get(data)?.reason.clone()))
    }

    /// Compacts the logs, forgets files that are gone or no longer queried, and stops devices without files.
    pub fn maintain(&self, now: SystemTime) {
        lock(&self.failures).retain(|data, _| data.exists());
        let devices = lock(&self.devices).clone();
        for (device, slot) in devices {
            let mut running = lock(&slot);
            self.resume(device, device.layout().ok(), &mut running);
            let records = running.iter().flat_map(|it| it.files.records());
            let records: Vec<_> = records.map(|(inode, it)| (inode, it.day, it.path.clone())).collect();
            // Queries in a freeze must not wait for all of this.
            drop(running);
            for (inode, day, path) in records {
                let is_needed = record::day(now).abs_diff(day) <= MAX_IDLE_DAYS
                    && fs::symlink_metadata(path).is_ok_and(|metadata| query::inode(&metadata) == inode);
                match lock(&slot).as_mut() {
                    Some(running) if is_needed => running.files.compact(inode),
                    Some(running) => running.files.forget(inode),
                    None => {}
                }
            }
            let mut running = lock(&slot);
            let mut devices = lock(&self.devices);
            if Arc::strong_count(&slot) == 2 && running.iter().all(|it| it.files.records().next().is_none()) {
                self.stop(device, &mut running);
                devices.remove(&device);
            }
        }
        let devices = lock(&self.devices);
        if let Some(dirs) = self.dirs.get()
            && devices.is_empty()
            && let Err(error) = pins::unpin(&dirs.pins).and_then(|()| pins::remove(&dirs.logs))
        {
            tracing::warn!("cannot remove the state of write tracking: {error}");
        }
    }

    fn dirs_of(&self, device: Device) -> Option<Dirs> {
        self.dirs
            .get()
            .map(|dirs| Dirs { logs: dirs.logs.join(device.name()), pins: dirs.pins.join(device.name()) })
    }

    /// Opens the pinned programs unless some are running, and stops those that do not fit the layout.
    fn resume(&self, device: Device, layout: Option<Layout>, running: &mut Option<Running>) {
        if running.is_none()
            && let Some((layout, Dirs { logs, pins })) = layout.zip(self.dirs_of(device))
            && fs::read_link(pins.join(IDENTITY)).is_ok_and(|saved| Ok(saved) == identity(layout, &logs))
            && let Ok(files) = Probe::open(device.kind, &pins).and_then(|probe| self.open_files(probe, logs))
        {
            *running = Some(Running { layout, files, _temporary: None });
        }
        if running.as_ref().is_none_or(|it| Some(it.layout) != layout || !it.files.dir.exists()) {
            self.stop(device, running);
        }
    }

    fn start(&self, device: Device, layout: Layout, data: &Path) -> Result<Running, Untracked> {
        device.check()?;
        let attach = |logs: &Path, pins| {
            let mut files = self.open_files(Probe::attach(device, layout, pins)?, logs.to_owned())?;
            if device.kind != Kind::Raw {
                let dir = if data.is_dir() { data } else { data.parent().unwrap_or(data) };
                query::self_test(&mut files, device.kind, dir)?;
            }
            Ok::<_, Untracked>(files)
        };
        let Some((all, Dirs { logs, pins })) = self.dirs.get().zip(self.dirs_of(device)) else {
            let logs = TempDir::with_prefix("stead-tracking-")?;
            return Ok(Running { layout, files: attach(logs.path(), None)?, _temporary: Some(logs) });
        };
        fs::create_dir_all(&logs)?;
        {
            let _one_at_a_time = lock(&self.devices);
            pins::mount(&all.pins, &all.logs)?;
        }
        fs::create_dir(&pins)?;
        let files = attach(&logs, Some(&pins))?;
        symlink(identity(layout, &logs)?, pins.join(IDENTITY))?;
        Ok(Running { layout, files, _temporary: None })
    }

    fn stop(&self, device: Device, running: &mut Option<Running>) {
        *running = None;
        if let Some(dirs) = self.dirs_of(device)
            && let Err(error) = pins::remove(&dirs.pins).and(pins::remove(&dirs.logs))
        {
            tracing::warn!("cannot remove the state of write tracking: {error}");
        }
    }
}
