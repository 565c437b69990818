//! Replaces a `volume.json` that is damaged or lost. The result is stored only by the next change of the record.

use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use jiff::Timestamp;
use plan_core::storage::claim_record::ClaimRecord;
use storage_plan::copies::{Fork, Lineage, from_nanoseconds, volume_of_copy};

use super::{Backing, FsType, SnapshotSource, VolumeSpec};
use crate::image::{IMAGE, MOUNT};
use crate::persistent::has_content;
use crate::stored::{self, Stored};
use crate::trash::CLAIM_RECORD;
use crate::{VolumeError, Volumes};

const XFS_MAGIC: [u8; 4] = *b"XFSB";

impl Volumes {
    /// Returns the record of the copy with this name in `dir`, or `None` if there is neither a record nor data.
    pub(crate) fn record_in(&self, dir: &Path, name: &str) -> Result<Option<VolumeSpec>, VolumeError> {
        match super::read(dir)? {
            Stored::Intact(spec) => Ok(Some(spec)),
            _ if has_content(dir)? => self.rebuild_record(dir, name).map(Some),
            _ => Ok(None),
        }
    }

    /// Returns what the API, or else the record of a deleted PVC, has about the copy with this name in `dir`.
    pub(crate) fn known_spec(&self, dir: &Path, name: &str) -> Option<VolumeSpec> {
        let cluster = self.cluster();
        let known =
            cluster.and_then(|cluster| cluster.spec(name).or_else(|| cluster.spec(volume_of_copy(name))));
        known.or_else(|| {
            let claim: ClaimRecord = stored::read_json(&dir.join(CLAIM_RECORD)).ok()?.intact()?;
            Some(VolumeSpec { namespace: claim.namespace, claim: claim.name, ..VolumeSpec::default() })
        })
    }

    /// The content decides the backing, because a copy may be from before a change of the PV's class.
    fn rebuild_record(&self, dir: &Path, name: &str) -> Result<VolumeSpec, VolumeError> {
        let mut spec = VolumeSpec {
            name: name.to_owned(),
            disk: self.disk.clone(),
            lineage: unknown_lineage(dir)?,
            ..self.known_spec(dir, name).unwrap_or_default()
        };
        if name.starts_with("snapshot-") {
            spec.snapshot.get_or_insert_with(SnapshotSource::default);
        }
        let image = dir.join(IMAGE);
        if stored::exists(&image)? {
            let mut magic = [0; XFS_MAGIC.len()];
            let read =
                File::open(&image).and_then(|file| file.read_exact_at(&mut magic, 0).and(file.metadata()));
            spec.capacity_bytes = read.map_err(VolumeError::io("read", &image))?.len();
            spec.backing = Backing::Image;
            // A block volume may contain a file system too, but has never been mounted here.
            let fs_type = if magic == XFS_MAGIC { FsType::Xfs } else { FsType::Ext4 };
            spec.fs_type = stored::exists(&dir.join(MOUNT))?.then_some(fs_type);
        } else if !crate::packed::is_packed(dir) {
            spec.backing = Backing::Directory;
            spec.fs_type = None;
        }
        Ok(spec)
    }
}

/// Returns a lineage that covers no other, and that no other covers. The directory's inode identifies its fork.
fn unknown_lineage(dir: &Path) -> Result<Lineage, VolumeError> {
    let inode = dir.metadata().map_err(VolumeError::io("stat", dir))?.ino();
    let at = from_nanoseconds(i64::from(inode as u32) + 1);
    Ok(Lineage(vec![Fork { from: Timestamp::UNIX_EPOCH, at }]))
}
