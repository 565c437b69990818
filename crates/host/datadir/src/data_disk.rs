//! Refuses a data directory whose disk is not mounted.
//!
//! An unmounted disk looks like an empty directory, in which stead would create an empty cluster or empty volumes. The
//! expected mounts come from `/etc/fstab` and from a record of the last start, kept outside the data directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use volumes::fstab::{missing_mount, mount_points, resolve};

use crate::files;
use crate::instance::instance_id;

/// Holds one record for each data directory that is not entirely on the root file system.
const RECORDS_DIR: &str = "/var/lib/stead-mounts";
/// The subdirectories of a data directory that may be on a separate disk.
const SUBDIRS: [&str; 3] = ["volumes", "etcd", "images"];

/// Maps directories to the mount points that they were on.
type Record = BTreeMap<PathBuf, PathBuf>;

/// Fails if `dir`, which need not exist, or one of its subdirectories belongs on a file system that is not mounted.
pub fn check(dir: &Path) -> Result<()> {
    let Some(mounted) = mount_points() else { return Ok(()) };
    let dir = resolve(dir);
    if let Some(mount) = missing_mount(&data_dirs(&dir).collect::<Vec<_>>()) {
        bail!(
            "{} needs {}, which is listed in /etc/fstab and is not mounted: mount it, or remove its entry if the disk \
             is no longer used",
            dir.display(),
            mount.display()
        );
    }
    let path = record_path(&dir);
    let record = read_record(&path)?;
    // A non-empty directory was moved to another disk on purpose.
    if let Some((directory, mount)) =
        record.iter().find(|(directory, mount)| !mounted.contains(mount) && is_empty(directory))
    {
        bail!(
            "{} was on {}, which is not mounted: mount it, or run `rm {}` to continue without the data on that disk",
            directory.display(),
            mount.display(),
            path.display()
        );
    }
    Ok(())
}

/// Records the mounts that the canonical path `dir` is on now.
pub fn record_mounts(dir: &Path) -> Result<()> {
    let mounted = mount_points().context("cannot read the mount table")?;
    let mut record = Record::new();
    for directory in data_dirs(dir) {
        let resolved = resolve(&directory);
        let mount = mounted.iter().filter(|mount| resolved.starts_with(mount)).max();
        if let Some(mount) = mount.filter(|mount| mount.parent().is_some() && record.get(dir) != Some(*mount))
        {
            record.insert(directory, mount.clone());
        }
    }
    if record.is_empty() {
        remove_record(dir);
        return Ok(());
    }
    fs::create_dir_all(RECORDS_DIR).with_context(|| format!("cannot create {RECORDS_DIR}"))?;
    files::replace(&record_path(dir), &serde_json::to_string(&record)?, 0o644)
}

/// Removes the record of the canonical path `dir`, if it has one.
pub(crate) fn remove_record(dir: &Path) {
    let _ = fs::remove_file(record_path(dir));
}

fn read_record(path: &Path) -> Result<Record> {
    let read = || Ok(files::read(path)?.map(|bytes| serde_json::from_slice(&bytes)).transpose()?);
    let record: Result<Option<Record>> = read();
    let advice =
        || format!("check that the disks of the data directory are mounted, and run `rm {}`", path.display());
    Ok(record.with_context(advice)?.unwrap_or_default())
}

fn record_path(dir: &Path) -> PathBuf {
    Path::new(RECORDS_DIR).join(instance_id(dir))
}

fn data_dirs(dir: &Path) -> impl Iterator<Item = PathBuf> {
    std::iter::once(dir.to_owned()).chain(SUBDIRS.map(|name| dir.join(name)))
}

/// Hidden entries do not count: listing volumes creates some.
fn is_empty(directory: &Path) -> bool {
    let mut entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.all(|entry| entry.file_name().as_encoded_bytes().starts_with(b"."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_record_expects_no_mounts() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        assert!(read_record(&path).unwrap().is_empty());
        fs::write(&path, "{").unwrap();
        for damaged in [&path, dir.path()] {
            assert!(read_record(damaged).unwrap_err().to_string().contains("run `rm "));
        }
    }
}
