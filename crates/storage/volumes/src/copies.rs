//! Lists a node's copies with their versions ([`storage_plan::copies`]).

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use jiff::Timestamp;
use storage_plan::copies::{Position, Role, StoredCopy, Version, from_nanoseconds, volume_of_copy};
use storage_plan::placement::History;

use crate::persistent::has_content;
use crate::replica::REPLICAS;
use crate::trash::CLAIM_RECORD;
use crate::{TrashedVolume, VolumeError, VolumeSpec, Volumes, positions, stored};

/// The number of entries of the trash in a [`History`], which must fit into a message.
const MAX_REPORTED_ENTRIES: usize = 8;

/// A directory that may have a complete copy.
pub(crate) struct CopyDir {
    name: String,
    dir: PathBuf,
    pub(crate) copy: Result<Option<StoredCopy>, VolumeError>,
}

impl Volumes {
    /// Returns the complete copies of a PVC on the available disks. Without a `claim`, it returns the volumes of the
    /// namespace, but not their many snapshots. A live volume has the current time. Mounts nothing.
    ///
    /// # Errors
    ///
    /// Fails if a directory cannot be listed, or if a copy that cannot be read may be one of the requested ones.
    pub fn copies_of(&self, namespace: &str, claim: Option<&str>) -> Result<Vec<StoredCopy>, VolumeError> {
        let mut found = self.read_disks(Self::find_copies)?;
        found.extend(self.trash()?.into_iter().map(|entry| CopyDir {
            copy: self.describe_trashed(&entry).map(|copy| Some(entry.with_claim(copy))),
            name: entry.name,
            dir: entry.dir,
        }));
        let is_selected = |copy: &StoredCopy| {
            copy.namespace == namespace && claim.map_or(copy.name == copy.volume, |claim| copy.claim == claim)
        };
        let mut copies = Vec::new();
        for CopyDir { name, dir, copy } in found {
            let may_be_selected = || match self.known_spec(&dir, &name) {
                Some(spec) => spec.namespace == namespace && claim == Some(&spec.claim),
                // A snapshot without an object has expired or was deleted.
                None => !name.starts_with("snapshot-"),
            };
            match copy {
                Err(error) if may_be_selected() => return Err(error),
                Err(error) => tracing::debug!(%error, "cannot read the copy {name}"),
                Ok(copy) => copies.extend(copy.filter(is_selected)),
            }
        }
        Ok(copies)
    }

    /// Returns the volumes in the trash whose PVs have been deleted, with as much as can be read of each.
    ///
    /// # Errors
    ///
    /// Fails if the trash cannot be listed.
    pub fn deleted_volumes(&self) -> Result<Vec<StoredCopy>, VolumeError> {
        let entries =
            self.trash_where(&|name| !name.starts_with("snapshot-") && volume_of_copy(name) == name)?;
        Ok(entries.iter().map(|entry| entry.with_claim(entry.to_copy())).collect())
    }

    /// Reads the copies on this disk, except for those in its trash.
    pub(crate) fn find_copies(&self) -> Result<Vec<CopyDir>, VolumeError> {
        let mut names = self.names()?;
        names.sort();
        let mut found = Vec::new();
        for name in names {
            found.push(CopyDir { dir: self.dir.join(&name), copy: self.describe_volume(&name), name });
        }
        for name in self.replica_names_of_disk()? {
            let dir = self.dir.join(REPLICAS).join(&name);
            found.push(CopyDir { dir, copy: self.describe_replica(&name), name });
        }
        // The data on a failed disk is lost, and must not keep a restore from replacing it.
        if found.iter().any(|found| found.copy.is_err()) && self.has_failed() {
            found.retain(|found| found.copy.is_ok());
        }
        Ok(found)
    }

    fn describe_volume(&self, name: &str) -> Result<Option<StoredCopy>, VolumeError> {
        let dir = self.dir.join(name);
        let Some(spec) = self.read_record(name)? else { return Ok(None) };
        if !has_content(&dir)? {
            return Ok(None);
        }
        let (role, time) = match spec.snapshot {
            None if volume_of_copy(name) == name => (Role::Live, Timestamp::now()),
            // A full disk may have prevented the record of its time.
            None => (Role::Superseded, spec.time.map_or_else(|| modified_at(&dir), Ok)?),
            Some(_) => (Role::Snapshot, spec.version().time),
        };
        let position = spec.position_in(&dir, name)?;
        Ok(Some(describe(role, name, spec, time, position)))
    }

    fn describe_replica(&self, name: &str) -> Result<Option<StoredCopy>, VolumeError> {
        let Some(replica) = self.read_replica(name)? else { return Ok(None) };
        let state = replica.state()?;
        let position = replica.position(&state)?;
        let time = state.captured_at.map(from_nanoseconds);
        Ok(time.map(|time| describe(Role::Standby, name, replica.spec, time, position)))
    }

    fn describe_trashed(&self, entry: &TrashedVolume) -> Result<StoredCopy, VolumeError> {
        let spec = self.record_in(&entry.dir, &entry.name)?.unwrap_or_default();
        let position = spec.position_in(&entry.dir, &entry.name)?;
        Ok(entry.describe(spec, entry.first_deleted_at()?, position))
    }

    /// Returns the versions of the copies of one volume.
    ///
    /// # Errors
    ///
    /// Fails if one of their records cannot be read.
    pub fn history(&self, name: &str) -> Result<History, VolumeError> {
        let mut trash = Vec::new();
        for entry in self.trash_where(&|entry| entry == name || volume_of_copy(entry) == name)? {
            trash.push((entry.is_held()?, entry));
        }
        trash.sort_by_key(|(is_held, entry)| Reverse((*is_held, entry.deleted_at)));
        let mut history = History::default();
        let mut replaced = Vec::new();
        for (is_held, entry) in trash.iter().take(MAX_REPORTED_ENTRIES) {
            let copy = self.describe_trashed(entry)?;
            replaced.extend(copy.is_replaced().then_some(entry.dir.as_path()));
            history.held.extend(is_held.then(|| entry.name.clone()));
            history.trash.push(copy);
        }
        history.marks = self.sync_marks(name, &replaced)?;
        let disk = self.locate(name)?;
        if let Some(spec) = disk.read_record(name)? {
            history.volume_position = spec.position_in(&disk.volume_dir(name)?, name)?;
            history.volume = spec.lineage;
        }
        if let Some(replica) = self.replica(name)? {
            history.replica_position = replica.position(&replica.state()?)?;
            history.damaged_record = replica.damaged_record()?.map(|path| path.display().to_string());
            history.replica = replica.spec.lineage;
        }
        Ok(history)
    }

    /// Records the time and the position of a volume that is no longer written to, if there is space for that. It
    /// `is_captured` if nothing has written to it since its last capture.
    pub fn record_end(&self, name: &str, time: Timestamp, is_captured: bool) {
        let record = || {
            let spec = self.describe(name)?;
            let dir = self.find_dir(name)?;
            let position = if is_captured {
                positions::read(&dir, spec.position.as_ref())?
            } else {
                spec.position_in(&dir, name)?
            };
            self.reassign(&VolumeSpec { time: Some(time), position, ..spec })
        };
        if let Err(error) = record() {
            tracing::warn!(%error, "cannot record the time of volume {name}");
        }
    }
}

impl TrashedVolume {
    pub(crate) fn with_claim(&self, copy: StoredCopy) -> StoredCopy {
        let record = stored::read_json(&self.dir.join(CLAIM_RECORD));
        StoredCopy { deleted_claim: record.ok().and_then(stored::Stored::intact), ..copy }
    }

    /// Describes the entry for a user, with as much as can be read.
    pub fn to_copy(&self) -> StoredCopy {
        let spec = self.spec.clone().unwrap_or_default();
        let position = spec.position_in(&self.dir, &self.name).ok().flatten();
        self.describe(spec, self.first_deleted_at().unwrap_or(self.deleted_at), position)
    }

    /// Data that was live until its deletion has the time of that.
    fn describe(
        &self,
        mut spec: VolumeSpec,
        deleted_at: SystemTime,
        position: Option<Position>,
    ) -> StoredCopy {
        let recorded = if volume_of_copy(&self.name) != self.name { spec.time } else { None };
        spec.time = recorded.or(deleted_at.try_into().ok());
        let time = spec.version().time;
        describe(Role::Trash, &self.name, spec, time, position)
    }
}

impl VolumeSpec {
    /// Returns the version of a copy that is not written to. An unknown time is 1970, so that it covers no other copy.
    pub fn version(&self) -> Version {
        let taken_at = self.snapshot.as_ref().map(|snapshot| from_nanoseconds(snapshot.taken_at));
        Version {
            lineage: self.lineage.clone(),
            time: taken_at.or(self.time).unwrap_or_default(),
            position: self.position.clone(),
        }
    }
}

fn describe(
    role: Role,
    name: &str,
    spec: VolumeSpec,
    time: Timestamp,
    position: Option<Position>,
) -> StoredCopy {
    let VolumeSpec { namespace, claim, lineage, snapshot, .. } = spec;
    StoredCopy {
        role,
        name: name.to_owned(),
        volume: snapshot.map_or_else(|| volume_of_copy(name).to_owned(), |snapshot| snapshot.volume),
        namespace,
        claim,
        version: Version { lineage, time, position },
        deleted_claim: None,
    }
}

fn modified_at(dir: &Path) -> Result<Timestamp, VolumeError> {
    let time = dir.metadata().and_then(|dir| dir.modified()).map_err(VolumeError::io("stat", dir))?;
    Ok(time.try_into().unwrap_or_default())
}
