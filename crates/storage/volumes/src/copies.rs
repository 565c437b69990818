//! Lists a node's copies with their versions ([`storage_plan::copies`]).

use std::cmp::Reverse;
use std::path::Path;

use jiff::Timestamp;
use plan_core::storage::claim_record::ClaimRecord;
use storage_plan::copies::{Role, StoredCopy, Version, from_nanoseconds, volume_of_copy};
use storage_plan::placement::History;

use crate::trash::CLAIM_RECORD;
use crate::{TrashedVolume, VolumeError, VolumeSpec, Volumes};

/// The number of entries of the trash in a [`History`], which must fit into a message.
const MAX_REPORTED_ENTRIES: usize = 8;

impl Volumes {
    /// Returns every complete copy on the available disks. A live volume has the current time. Mounts nothing.
    ///
    /// # Errors
    ///
    /// Fails if a directory cannot be read.
    pub fn copies(&self) -> Result<Vec<StoredCopy>, VolumeError> {
        let mut copies = Vec::new();
        for volume in self.list()?.into_iter().filter(|volume| self.has_data(&volume.name)) {
            let spec = volume.spec.unwrap_or_default();
            let (role, time) = match spec.snapshot {
                None if volume_of_copy(&volume.name) == volume.name => (Role::Live, Timestamp::now()),
                None => {
                    (Role::Superseded, spec.time.or_else(|| renamed_at(&volume.path)).unwrap_or_default())
                }
                Some(_) => (Role::Snapshot, spec.version().time),
            };
            copies.push(describe(role, volume.name, spec, time));
        }
        for name in self.replica_names()? {
            if let Some(replica) = self.replica(&name)
                && let Some(time) = captured_at(&replica.dir)
            {
                copies.push(describe(Role::Standby, name, replica.spec, time));
            }
        }
        for entry in self.trash()? {
            copies.push(StoredCopy { deleted_claim: entry.claim_record(), ..entry.to_copy() });
        }
        Ok(copies)
    }

    /// Returns the lineages of the copies of one volume.
    ///
    /// # Errors
    ///
    /// Fails if the trash cannot be read.
    pub fn history(&self, name: &str) -> Result<History, VolumeError> {
        let mut trash = self.trash_where(&|entry| entry == name || volume_of_copy(entry) == name)?;
        trash.sort_by_key(|entry| Reverse((entry.is_held(), entry.deleted_at)));
        trash.truncate(MAX_REPORTED_ENTRIES);
        let replaced = trash.iter().filter(|entry| entry.to_copy().is_replaced());
        let replaced: Vec<_> = replaced.map(|entry| entry.dir.as_path()).collect();
        Ok(History {
            volume: self.describe(name).unwrap_or_default().lineage,
            replica: self.replica(name).map(|replica| replica.spec.lineage).unwrap_or_default(),
            held: trash.iter().filter(|entry| entry.is_held()).map(|entry| entry.name.clone()).collect(),
            trash: trash.iter().map(TrashedVolume::to_copy).collect(),
            volume_position: None,
            replica_position: None,
            damaged_record: None,
            marks: self.sync_marks(name, &replaced),
        })
    }

    /// Records the time of a volume that is no longer written to, if there is space for that.
    pub fn record_time(&self, name: &str, time: Timestamp) {
        let recorded =
            self.describe(name).and_then(|spec| self.reassign(&VolumeSpec { time: Some(time), ..spec }));
        if let Err(error) = recorded {
            tracing::warn!(%error, "cannot record the time of volume {name}");
        }
    }
}

impl TrashedVolume {
    fn claim_record(&self) -> Option<Box<ClaimRecord>> {
        serde_json::from_slice(&std::fs::read(self.dir.join(CLAIM_RECORD)).ok()?).ok()
    }

    /// Describes the entry. Data that was live until its deletion has the time of that.
    pub fn to_copy(&self) -> StoredCopy {
        let mut spec = self.spec.clone().unwrap_or_default();
        let recorded = if volume_of_copy(&self.name) != self.name { spec.time } else { None };
        spec.time = recorded.or(self.first_deleted_at().try_into().ok());
        let time = spec.version().time;
        describe(Role::Trash, self.name.clone(), spec, time)
    }
}

impl VolumeSpec {
    /// Returns the version of a copy that is not written to. An unknown time is 1970, so that it covers no other copy.
    pub fn version(&self) -> Version {
        let taken_at = self.snapshot.as_ref().map(|snapshot| from_nanoseconds(snapshot.taken_at));
        Version {
            lineage: self.lineage.clone(),
            time: taken_at.or(self.time).unwrap_or_default(),
            position: None,
        }
    }
}

fn describe(role: Role, name: String, spec: VolumeSpec, time: Timestamp) -> StoredCopy {
    let VolumeSpec { namespace, claim, lineage, snapshot, .. } = spec;
    let volume = snapshot.map_or_else(|| volume_of_copy(&name).to_owned(), |snapshot| snapshot.volume);
    StoredCopy {
        role,
        name,
        volume,
        namespace,
        claim,
        version: Version { lineage, time, position: None },
        deleted_claim: None,
    }
}

/// Release 0.2 recorded no time, but rewrote the record when it set a volume aside.
fn renamed_at(data: &Path) -> Option<Timestamp> {
    data.parent()?.metadata().ok()?.modified().ok()?.try_into().ok()
}

/// Reads the time of the last commit from the state that `volume-sync` keeps.
fn captured_at(replica: &Path) -> Option<Timestamp> {
    let state: serde_json::Value = crate::sector_file::read(&replica.join("replica.json")).ok()??;
    state["capturedAt"].as_i64().map(from_nanoseconds)
}
