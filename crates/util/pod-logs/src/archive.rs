//! The logs of earlier runs and deleted pods: `DIR/pod-logs/NAMESPACE_UID/CONTAINER.ATTEMPT.ROTATIONS.INODE`.
//!
//! Files arrive by `rename`, after the record of their pod, so each is in exactly one place after a crash. The inode
//! keeps names unique if an attempt number is reused.

use std::collections::HashSet;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use jiff::Timestamp;
use parking_lot::RwLock;

use crate::files::{self, MAX_ROTATED, if_exists, live_dir, names};
use crate::record::PodRecord;
use crate::retention::{self, Candidate, MIN_FILE_BYTES};

/// Returns whether a namespace with this name and uid exists.
type NamespaceExists<'a> = &'a dyn Fn(&str, &str) -> bool;

/// The archive of one node. All methods block.
pub struct Archive {
    pub(crate) data_dir: PathBuf,
    pub(crate) dir: PathBuf,
    /// Shared while files are added, and exclusive while an empty directory is removed.
    directories: RwLock<()>,
}

/// Returns the container, attempt and number of rotations in the name of an archived file.
pub(crate) fn parse_name(name: &str) -> Option<(&str, u32, usize)> {
    let mut parts = name.split('.');
    Some((parts.next()?, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

impl Archive {
    /// The name of the archive in the data directory.
    pub const DIR: &str = "pod-logs";

    /// Returns the archive of a data directory. It is created on first use.
    pub fn new(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned(), dir: data_dir.join(Self::DIR), directories: RwLock::default() }
    }

    /// Moves the files of a pod's `selected` runs into the archive, and returns the size that they count as. Empty
    /// files stay, as do those of a pod without a record.
    ///
    /// # Errors
    ///
    /// Fails if the disk is full. A retry moves the remaining files.
    pub fn add(&self, uid: &str, selected: impl Fn(&str, u32) -> bool) -> io::Result<u64> {
        let live = live_dir(&self.data_dir, uid);
        let Some(record) = PodRecord::try_read(&live)? else { return Ok(0) };
        let target = self.dir.join(format!("{}_{uid}", record.namespace));
        let _adding = self.directories.read();
        let mut added = 0;
        for container in files::containers(&live) {
            let dir = live.join(&container);
            let attempts = files::attempts(&dir).into_iter().filter(|attempt| selected(&container, *attempt));
            // A run is found by its current file, so that one moves last.
            for (attempt, rotations) in attempts.flat_map(|a| (0..=MAX_ROTATED).rev().map(move |r| (a, r))) {
                let path = files::log_path(&dir, attempt, rotations);
                let Some(file) = if_exists(fs::metadata(&path))?.filter(|file| file.len() > 0) else {
                    continue;
                };
                if added == 0 {
                    DirBuilder::new().recursive(true).mode(0o700).create(&target)?;
                    record.link(&live, &target)?;
                }
                fs::rename(path, target.join(format!("{container}.{attempt}.{rotations}.{}", file.ino())))?;
                added += file.len().max(MIN_FILE_BYTES);
            }
        }
        Ok(added)
    }

    /// Deletes expired files, the files of deleted namespaces, and files that exceed `limit`.
    /// Without `now`, no file expires. Returns the size of the rest.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be deleted, after trying the others.
    pub fn prune(
        &self,
        now: Option<Timestamp>,
        limit: u64,
        namespace_exists: NamespaceExists<'_>,
    ) -> io::Result<u64> {
        let (mut candidates, mut result) = (Vec::new(), Ok(()));
        for dir in names(&self.dir) {
            result = result.and(self.expire(&dir.into(), now, namespace_exists, &mut candidates));
        }
        let kept = retention::select(&mut candidates, limit);
        let mut reduced = HashSet::new();
        for file in candidates.iter().filter(|file| !file.is_kept) {
            let removed = fs::remove_file(self.dir.join(&*file.dir).join(&file.name));
            result = result.and(if_exists(removed).map(drop));
            reduced.insert(&*file.dir);
        }
        for dir in reduced {
            result = result.and(self.remove_if_empty(&self.dir.join(dir)));
        }
        result.map(|()| kept)
    }

    /// Deletes the files of one pod that are too old or belong to no namespace, and adds the others to `candidates`.
    fn expire(
        &self,
        dir: &Rc<str>,
        now: Option<Timestamp>,
        namespace_exists: NamespaceExists<'_>,
        candidates: &mut Vec<Candidate>,
    ) -> io::Result<()> {
        let path = self.dir.join(&**dir);
        // List first, so that the record of every listed file exists.
        let listed: Vec<String> = names(&path).collect();
        let record = PodRecord::try_read(&path)?.filter(|record| {
            record.namespace_uid.as_ref().is_none_or(|uid| namespace_exists(&record.namespace, uid))
        });
        let owners = record.map(|record| [record.namespace, record.group].map(Rc::<str>::from));
        let count = candidates.len();
        for name in listed {
            let Some((container, ..)) = parse_name(&name) else { continue };
            let Some(file) = if_exists(fs::metadata(path.join(&name)))? else { continue };
            let is_recent = now.is_none_or(|now| !retention::is_expired(&file, now));
            let Some([namespace, group]) = owners.clone().filter(|_| is_recent) else {
                if_exists(fs::remove_file(path.join(&name)))?;
                continue;
            };
            candidates.push(Candidate {
                owners: [namespace, group, container.into()],
                dir: Rc::clone(dir),
                name,
                bytes: file.len().max(MIN_FILE_BYTES),
                modified: file.modified()?,
                is_kept: false,
            });
        }
        if candidates.len() == count { self.remove_if_empty(&path) } else { Ok(()) }
    }

    fn remove_if_empty(&self, dir: &Path) -> io::Result<()> {
        let _removing = self.directories.write();
        for entry in if_exists(fs::read_dir(dir))?.into_iter().flatten() {
            if entry?.file_name().to_str().and_then(parse_name).is_some() {
                return Ok(());
            }
        }
        if_exists(fs::remove_dir_all(dir)).map(drop)
    }
}
