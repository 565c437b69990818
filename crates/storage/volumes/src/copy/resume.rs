//! Keeps the partial volume of an interrupted restore for the next attempt.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use super::STAGING_DIR;
use crate::files::{ensure_dir, entries};
use crate::{VolumeError, VolumeSpec, Volumes, mounts};

/// A staging directory is kept while it has this file, for a limited time after the last write to it.
const PROGRESS_FILE: &str = "progress";
const MAX_AGE: Duration = Duration::from_hours(24);
/// The time for an abandoned attempt to notice that its connection is closed.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);

pub(super) fn is_resumable(staging: &Path, now: SystemTime) -> bool {
    staging
        .join(PROGRESS_FILE)
        .metadata()
        .and_then(|file| file.modified())
        .is_ok_and(|time| now < time + MAX_AGE)
}

/// Returns the beginning of the names of a volume's staging directories.
fn prefix(name: &str) -> String {
    format!("{name:.200}@")
}

/// Locks a directory, unless it stays in use or is removed.
fn lock(dir: &Path) -> Option<File> {
    let file = File::open(dir).ok()?;
    let started = Instant::now();
    while file.try_lock().is_err() {
        (started.elapsed() < LOCK_TIMEOUT).then(|| std::thread::sleep(LOCK_RETRY_DELAY))?;
    }
    (dir.metadata().ok()?.ino() == file.metadata().ok()?.ino()).then_some(file)
}

impl Volumes {
    /// Like [`Volumes::populate`], but `fill` may also get the path of a file for its progress. If it leaves that file
    /// behind, the next call with the same `content` gets the file and the data again.
    ///
    /// # Errors
    ///
    /// As [`Volumes::populate`].
    pub fn populate_resumable<E: From<VolumeError>>(
        &self,
        spec: &VolumeSpec,
        content: &str,
        fill: impl FnOnce(&Path, Option<&Path>) -> Result<(), E>,
    ) -> Result<PathBuf, E> {
        let disk = self.target_disk(spec)?;
        let dir = disk.volume_dir(&spec.name)?;
        let name = format!("{}{content:.32}", prefix(&spec.name));
        let staging = disk.dir.join(STAGING_DIR).join(&name);
        disk.remove_partial(|other, dir| {
            other.starts_with(&prefix(&spec.name)) && (other != name || !is_resumable(dir, SystemTime::now()))
        })?;
        let mut locked = None;
        if disk.record_in(&dir, &spec.name)?.is_none()
            && (!staging.exists() || is_resumable(&staging, SystemTime::now()))
        {
            disk.check_total(spec)?;
            ensure_dir(&disk.dir.join(STAGING_DIR), 0o700)?;
            ensure_dir(&staging, 0o700)?;
            locked = lock(&staging);
        }
        let Some(staging_fd) = locked else { return self.populate(spec, |data| fill(data, None)) };
        let create = || -> Result<(), E> {
            let data = disk.create_empty(&staging, spec)?;
            fill(&data, Some(&staging.join(PROGRESS_FILE)))?;
            disk.finish_populated(spec, &data, &staging, &staging_fd)?;
            if staging.exists() {
                forget_progress(&staging)?;
                disk.remove_copy(&name)?;
            }
            Ok(())
        };
        create().inspect_err(|_| {
            let is_kept = is_resumable(&staging, SystemTime::now());
            if let Err(error) = if is_kept { mounts::unmount_all(&staging) } else { disk.remove_copy(&name) }
            {
                tracing::warn!(%error, "cannot release the partial volume {} yet", spec.name);
            }
        })?;
        Ok(disk.open_copy(spec)?)
    }

    /// Removes the partial volumes that no restore has continued for a day.
    ///
    /// # Errors
    ///
    /// Fails on an I/O error.
    pub fn expire_partial_volumes(&self, now: SystemTime) -> Result<(), VolumeError> {
        let is_expired = |_: &str, dir: &Path| dir.join(PROGRESS_FILE).exists() && !is_resumable(dir, now);
        self.available_disks().iter().try_for_each(|disk| disk.remove_partial(is_expired))
    }

    /// Returns whether this disk has a partial volume with a name.
    pub(crate) fn has_partial(&self, name: &str) -> bool {
        entries(&self.dir.join(STAGING_DIR))
            .is_ok_and(|names| names.iter().any(|other| other.starts_with(&prefix(name))))
    }

    /// Removes the partial volumes with a name.
    pub(crate) fn discard_partial(&self, name: &str) -> Result<(), VolumeError> {
        self.available_disks()
            .iter()
            .try_for_each(|disk| disk.remove_partial(|other, _| other.starts_with(&prefix(name))))
    }

    fn remove_partial(&self, select: impl Fn(&str, &Path) -> bool) -> Result<(), VolumeError> {
        let root = self.dir.join(STAGING_DIR);
        for name in if root.exists() { entries(&root)? } else { Vec::new() } {
            let dir = root.join(&name);
            if select(&name, &dir)
                && let Some(_locked) = lock(&dir)
            {
                forget_progress(&dir)?;
                self.remove_copy(&name)?;
            }
        }
        Ok(())
    }
}

/// Ensures that a directory which is partly removed is not continued.
fn forget_progress(staging: &Path) -> Result<(), VolumeError> {
    let file = staging.join(PROGRESS_FILE);
    if file.exists() {
        std::fs::remove_file(&file).map_err(VolumeError::io("remove", &file))?;
    }
    crate::files::sync(staging)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::persistent::tests::{open, spec};

    #[test]
    fn partial_volume_is_kept_only_for_the_same_content_and_for_a_day() {
        let (_dir, volumes) = open();
        let finds_data = |content: &str, leaves_progress: bool| {
            let mut found = false;
            let interrupted = volumes.populate_resumable(&spec("pvc-1"), content, |data, progress| {
                found = fs::create_dir(data.join("row")).is_err();
                leaves_progress.then(|| fs::write(progress.unwrap(), "1").unwrap());
                Err(VolumeError::Cancelled)
            });
            assert!(interrupted.is_err() && volumes.list().unwrap().is_empty());
            volumes.remove_unfinished_copies().unwrap();
            volumes.expire_partial_volumes(SystemTime::now()).unwrap();
            found
        };
        assert!(!finds_data("a", false));
        assert_eq!(
            ["a", "a", "b", "a"].map(|content| finds_data(content, true)),
            [false, true, false, false]
        );
        volumes.expire_partial_volumes(SystemTime::now() + MAX_AGE).unwrap();
        assert!(!finds_data("a", true));
        volumes.discard_partial("pvc-1").unwrap();
        assert!(!finds_data("a", true));
        let data = volumes.populate_resumable::<VolumeError>(&spec("pvc-1"), "a", |_, _| Ok(())).unwrap();
        assert!(data.join("row").exists() && entries(&volumes.dir.join(STAGING_DIR)).unwrap().is_empty());
    }
}
