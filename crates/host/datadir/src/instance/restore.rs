//! The markers that keep stead from starting on a data directory that is partly restored or removed.

use std::ffi::OsString;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use anyhow::{Context, Result, bail};
use nix::fcntl::Flock;

use super::{FILES, Instance, LOCK, PURGE_MARKER, RESTORE_MARKER, SUBDIRS};
use crate::{data_disk, files};

impl Instance {
    /// Fails if a restore or a purge of this directory was interrupted. Its backups would replace the complete ones.
    pub fn reject_incomplete(&self) -> Result<()> {
        if files::exists(&self.dir.join(PURGE_MARKER))? {
            bail!(
                "a purge of {} was interrupted, so the data may be incomplete: copy what you still need from \
                 its directory `volumes`, and {}",
                self.dir.display(),
                self.purge_advice()
            );
        }
        if !files::exists(&self.dir.join(RESTORE_MARKER))? {
            return Ok(());
        }
        bail!(
            "a restore into {} was interrupted: run it again, or {}",
            self.dir.display(),
            self.purge_advice()
        )
    }

    /// Marks the directory as being restored, and locks it. The directory must be empty, apart from the remains of an
    /// interrupted restore, which are removed. Its volumes are kept if it had the same `identity`.
    pub fn begin_restore(dir: &Path, identity: &str) -> Result<(Self, Flock<File>)> {
        data_disk::check(dir)?;
        if dir.join(RESTORE_MARKER).exists() {
            let interrupted = Self::open(dir)?;
            let lock = interrupted.lock()?;
            if files::read(&dir.join(RESTORE_MARKER))?.as_deref() == Some(identity.as_bytes()) {
                let names = SUBDIRS
                    .iter()
                    .chain(FILES)
                    .filter(|name| !["volumes", LOCK, RESTORE_MARKER].contains(name));
                for path in names.map(|name| interrupted.dir.join(name)).flat_map(files::with_leftovers) {
                    volumes::tear_down(&path)?;
                }
                return Ok((Self::open(dir)?, lock));
            }
            interrupted.purge()?;
        }
        let existing = match std::fs::read_dir(dir) {
            Ok(entries) => entries.map(|entry| Ok(entry?.file_name())).collect::<std::io::Result<Vec<_>>>(),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        };
        let existing = existing.with_context(|| format!("cannot read {}", dir.display()))?;
        let allowed = ["lost+found", "certs.d", "seccomp"].map(OsString::from);
        if let Some(other) =
            existing.iter().find(|name| !allowed.contains(name) && !Self::is_backup_password(name))
        {
            bail!(
                "{} is not empty (it contains {other:?}), and a restore never overwrites data: specify \
                 another directory with --data-dir, or move this one away once stead and its pods are \
                 stopped",
                dir.display()
            );
        }
        let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
        created.and_then(|()| std::fs::write(dir.join(RESTORE_MARKER), identity)).with_context(|| {
            format!("cannot use {}: choose another directory with --data-dir", dir.display())
        })?;
        let instance = Self::open(dir)?;
        let lock = instance.lock()?;
        Ok((instance, lock))
    }

    /// Syncs the restored data to disk and removes the restore marker.
    pub fn end_restore(&self) -> Result<()> {
        let finish = || {
            let directory = File::open(&self.dir)?;
            rustix::fs::syncfs(&directory)?;
            std::fs::remove_file(self.dir.join(RESTORE_MARKER))?;
            directory.sync_all()
        };
        finish().with_context(|| format!("cannot finish {}", self.dir.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_needs_empty_directory_and_restarts_after_interruption() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("stead");
        let (instance, lock) = Instance::begin_restore(&dir, "a").unwrap();
        assert!(Instance::begin_restore(&dir, "a").is_err(), "one at a time");
        std::fs::write(instance.state(), "half of the objects").unwrap();
        std::fs::write(Instance::backup_password(&dir), "swordfish").unwrap();
        drop(lock);
        let message = instance.reject_incomplete().unwrap_err().to_string();
        assert!(message.contains("was interrupted: run it again"), "{message}");
        assert!(
            message.contains("--purge --data-dir ") && message.contains("permanently deletes"),
            "{message}"
        );

        let volume = dir.join("volumes/pvc-1");
        std::fs::create_dir_all(&volume).unwrap();
        drop(Instance::begin_restore(&dir, "a").unwrap());
        assert!(volume.exists() && !instance.state().exists() && instance.reject_incomplete().is_err());
        std::fs::write(instance.state(), "half of the objects").unwrap();
        let (instance, _lock) = Instance::begin_restore(&dir, "b").unwrap();
        assert!(!volume.exists() && !instance.state().exists());
        instance.end_restore().unwrap();
        instance.reject_incomplete().unwrap();
        let message = Instance::begin_restore(&dir, "b").err().unwrap().to_string();
        assert!(message.contains("is not empty") && message.contains("never overwrites data"), "{message}");
        assert!(!message.contains("--purge"), "{message}");
        instance.purge().unwrap();
        assert_eq!(std::fs::read_to_string(Instance::backup_password(&dir)).unwrap(), "swordfish");
    }

    #[test]
    fn interrupted_purge_prevents_a_start_and_a_restore_until_it_is_repeated() {
        let home = tempfile::tempdir().unwrap();
        let instance = Instance::open(&home.path().join("stead")).unwrap();
        std::fs::write(instance.state(), "objects").unwrap();
        // A purge stops at a table of disks that it cannot read.
        let table = instance.dir.join("volumes/.disks.json");
        std::fs::create_dir(&table).unwrap();
        instance.purge().unwrap_err();
        std::fs::remove_dir(&table).unwrap();

        let message = instance.reject_incomplete().unwrap_err().to_string();
        assert!(message.starts_with("a purge of "), "{message}");
        assert!(Instance::begin_restore(&instance.dir, "a").is_err() && instance.state().exists());
        instance.purge().unwrap();
        assert!(!instance.dir.exists());
    }

    #[test]
    fn unreadable_marker_prevents_a_start_and_keeps_the_restored_volumes() {
        let home = tempfile::tempdir().unwrap();
        let instance = Instance::open(home.path()).unwrap();
        let (marker, volume) = (instance.dir.join(RESTORE_MARKER), instance.dir.join("volumes/pvc-1"));
        std::os::unix::fs::symlink(&marker, &marker).unwrap();
        instance.reject_incomplete().unwrap_err();
        std::fs::remove_file(&marker).unwrap();
        std::fs::create_dir(&marker).unwrap();
        std::fs::create_dir(&volume).unwrap();
        let error = Instance::begin_restore(&instance.dir, "a").err().unwrap().to_string();
        assert!(error.starts_with("cannot read ") && volume.exists(), "{error}");
    }
}
