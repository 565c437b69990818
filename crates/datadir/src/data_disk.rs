//! Refuses a data directory whose disk is not mounted.
//!
//! An unmounted disk looks like an empty directory, in which stead would create an empty cluster or empty volumes. The
//! expected mounts come from `/etc/fstab` and from a record of the last start, kept outside the data directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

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
    if let Some(mount) = unmounted_in_fstab(&read_lossy("/etc/fstab").unwrap_or_default(), &dir, &mounted) {
        bail!(
            "{} needs {}, which is listed in /etc/fstab and is not mounted: mount it, or remove its entry if the disk \
             is no longer used",
            dir.display(),
            mount.display()
        );
    }
    let path = record_path(&dir);
    let record: Record = serde_json::from_slice(&fs::read(&path).unwrap_or_default()).unwrap_or_default();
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
    let mounted = mount_points().unwrap_or_default();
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

fn record_path(dir: &Path) -> PathBuf {
    Path::new(RECORDS_DIR).join(instance_id(dir))
}

fn data_dirs(dir: &Path) -> impl Iterator<Item = PathBuf> {
    std::iter::once(dir.to_owned()).chain(SUBDIRS.map(|name| dir.join(name)))
}

/// Returns the first entry of fstab(5) that `dir` needs and that is not `mounted`.
fn unmounted_in_fstab(fstab: &str, dir: &Path, mounted: &[PathBuf]) -> Option<PathBuf> {
    let directories: Vec<PathBuf> = data_dirs(dir).map(|directory| resolve(&directory)).collect();
    let entries = fstab.lines().filter(|line| !line.trim_start().starts_with('#'));
    let targets = entries.filter_map(|line| line.split_whitespace().nth(1)).map(unescape);
    // Mounted entries are not resolved: that would hang on an unrelated, dead NFS server.
    let unmounted = targets.filter(|target| target.is_absolute() && !mounted.contains(target));
    unmounted.map(|target| resolve(&target)).find(|target| {
        target.parent().is_some()
            && !mounted.contains(target)
            && directories.iter().any(|directory| directory.starts_with(target))
    })
}

fn mount_points() -> Option<Vec<PathBuf>> {
    let mounts = read_lossy("/proc/self/mounts")?;
    Some(mounts.lines().filter_map(|line| line.split(' ').nth(1)).map(unescape).collect())
}

fn read_lossy(path: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned())
}

/// Decodes the escapes of getmntent(3).
fn unescape(field: &str) -> PathBuf {
    field.replace(r"\040", " ").replace(r"\011", "\t").replace(r"\012", "\n").replace(r"\134", r"\").into()
}

/// Resolves symbolic links in the part of the path that exists.
fn resolve(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved = path.ancestors().find_map(|ancestor| {
        let mut resolved = ancestor.canonicalize().ok()?;
        resolved.extend(path.strip_prefix(ancestor).ok()?);
        Some(resolved)
    });
    resolved.unwrap_or(path)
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
    fn only_unmounted_fstab_entries_that_hold_data_are_reported() {
        let fstab = "UUID=1 / ext4 defaults 0 1\n #/dev/old /no-a ext4\n/dev/s none swap sw\n\
                     /dev/b\t/no\\040b/ xfs nofail\n/dev/c /no-c/stead/volumes ext4 noauto\n/dev/d /no-d ext4\n";
        for (dir, expected) in [
            ("/no-a/stead", None),
            ("/no b", Some("/no b")),
            ("/no b/deep/stead", Some("/no b")),
            ("/no bb/stead", None),
            ("/no-c/stead", Some("/no-c/stead/volumes")),
            ("/no-d/stead", None),
        ] {
            let found = unmounted_in_fstab(fstab, dir.as_ref(), &["/no-d".into()]);
            assert_eq!(found.as_deref(), expected.map(Path::new), "{dir}");
        }
    }

    #[test]
    fn a_link_to_an_unmounted_disk_is_followed() {
        let home = tempfile::tempdir().unwrap();
        let (disk, link) = (resolve(&home.path().join("disk")), home.path().join("link"));
        fs::create_dir(&disk).unwrap();
        std::os::unix::fs::symlink(&disk, &link).unwrap();
        let fstab = format!("/dev/b {} ext4", disk.display().to_string().replace(' ', r"\040"));
        assert_eq!(unmounted_in_fstab(&fstab, &link.join("stead"), &[]), Some(disk));
    }
}
