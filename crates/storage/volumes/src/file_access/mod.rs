//! Reads single files of volumes and their copies, and writes them into a volume that pods may be using.
//!
//! The files that differ are first staged in a directory beside the volume's data, which no pod can reach. Each is then
//! exchanged with the one in its place, so that directory ends up with the replaced files, and a journal of inode
//! numbers tells which renames have happened.
//!
//! **Invariant: every path is resolved by [`fs_tree::Target`], below the volume's root and without following a link.**

mod changes;
mod check;
mod compare;
mod databases;
mod entries;
mod install;
mod journal;
mod owners;
mod read_ahead;
mod read_plain;
mod read_stored;
mod stage;
#[cfg(test)]
pub(crate) mod tests;
mod usage;

use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use fs_tree::Target;
use node_rpc::files::node::{CopyKind, Request, Selection, Sink};
use node_rpc::files::{Failure, Outcome};
use rustix::mount::{UnmountFlags, unmount};
use storage_plan::copies::volume_of_copy;

use crate::integrity::PlainSnapshot;
use crate::packed::is_packed;
use crate::persistent::DATA;
use crate::{Backing, TrashedVolume, VolumeError, VolumeSpec, Volumes};
pub use changes::FileChange;
use read_stored::Stored;
pub use stage::Purpose;

impl From<VolumeError> for Failure {
    fn from(error: VolumeError) -> Self {
        error.to_string().into()
    }
}

impl Volumes {
    /// Sends a part of the request's volume or copy, up to but without `Done`. Checksums are verified where they exist.
    ///
    /// # Errors
    ///
    /// Fails if the data or the path is missing or damaged, if it is a block volume, or with the error of `sink`.
    pub fn read_files(
        &self,
        request: &Request,
        place: CopyKind,
        selection: Selection<'_>,
        sink: Sink<'_>,
    ) -> Result<Outcome, Failure> {
        if let CopyKind::Trash { not_before } = place {
            return self.read_trashed(&self.find_trashed(request, not_before)?, selection, sink);
        }
        let name = &request.volume;
        let dir = self.find_dir(name)?;
        let spec = self.record_in(&dir, name)?.unwrap_or_default();
        check_has_files(&spec)?;
        // A pod may start on a PV at any time, which unpacks it.
        let is_copy = place == CopyKind::Stored && (spec.snapshot.is_some() || volume_of_copy(name) != name);
        if is_copy && let Some(stored) = self.open_stored(&dir, &spec)? {
            return stored.send(selection, sink);
        }
        read_plain::send(&Target::open(&self.path(name)?)?, selection, sink)
    }

    fn find_trashed(&self, request: &Request, not_before: Option<i64>) -> Result<TrashedVolume, Failure> {
        let is_own = |entry: &TrashedVolume| {
            let spec = entry.spec.as_ref();
            spec.is_some_and(|spec| spec.namespace == request.namespace && spec.claim == request.claim)
        };
        // An older entry belongs to an earlier namespace of this name, which may have had another owner.
        let is_recent = |entry: &TrashedVolume| {
            let Some(not_before) = not_before else { return true };
            let created = entry.dir.metadata().and_then(|metadata| metadata.created());
            created.is_ok_and(|time| time >= UNIX_EPOCH + Duration::from_millis(not_before.unsigned_abs()))
        };
        let entries = self.trash_where(&|name| name == request.volume)?;
        let found = entries.into_iter().rfind(is_own).filter(is_recent);
        Ok(found.ok_or_else(|| VolumeError::NotInTrash { name: request.volume.clone() })?)
    }

    fn read_trashed(
        &self,
        trashed: &TrashedVolume,
        selection: Selection<'_>,
        sink: Sink<'_>,
    ) -> Result<Outcome, Failure> {
        let spec = self.record_in(&trashed.dir, &trashed.name)?.unwrap_or_default();
        check_has_files(&spec)?;
        let outcome = match self.open_stored(&trashed.dir, &spec)? {
            Some(stored) => stored.send(selection, sink)?,
            None => read_plain::send(&self.open_trashed(trashed, &spec)?, selection, sink)?,
        };
        // An entry that is being removed would otherwise pass for a smaller tree.
        let _lock = self.disk_of(trashed)?.lock_trash()?;
        if !trashed.dir.exists() {
            return Err(VolumeError::NotInTrash { name: trashed.name.clone() }.into());
        }
        Ok(outcome)
    }

    /// Opens the data of an entry of the trash. An image stays mounted only as long as the result is open.
    fn open_trashed(&self, trashed: &TrashedVolume, spec: &VolumeSpec) -> Result<Target, Failure> {
        if spec.backing == Backing::Directory {
            return Ok(Target::open(&trashed.dir.join(DATA))?);
        }
        let _lock = self.disk_of(trashed)?.lock_trash()?;
        let mount = self.mount_image(&trashed.dir, spec)?;
        let data = Target::open(&mount.join(DATA));
        // A mount in the trash would keep the entry from expiring.
        unmount(&mount, UnmountFlags::DETACH).map_err(VolumeError::io("unmount", &mount))?;
        Ok(data?)
    }

    fn open_stored(&self, dir: &Path, spec: &VolumeSpec) -> Result<Option<Stored>, Failure> {
        if is_packed(dir) {
            return Ok(Some(Stored::Packed(Box::new(self.open_packed(dir)?))));
        }
        if spec.snapshot.is_some() {
            return Ok(Some(Stored::Plain(Box::new(PlainSnapshot::open(dir, self.repair(dir))?))));
        }
        Ok(None)
    }
}

fn check_has_files(spec: &VolumeSpec) -> Result<(), Failure> {
    if spec.is_device() {
        return Err("it is a block volume, which has no files".to_owned().into());
    }
    Ok(())
}
