//! Rejects changes that the replica cannot hold, before they are committed.

use std::io;
use std::path::Path;

use apimachinery::size::format_bytes;
use fs_tree::entry::{Entry, EntryKind, display_path};
use move_agent::change::Change;
use rustix::fs::statvfs;
use volumes::{Backing, Replica, VolumeSpec};

use super::reserve::Reserve;
use crate::Error;
use crate::origin::Origin;
use crate::protocol::Usage;
use crate::replica::origins::RECORD_BYTES;
use crate::tree::{MAX_TREE_BYTES, PAGE_BYTES};

/// Attributes of this size fit in every supported file system.
const PORTABLE_XATTR_BYTES: usize = 900;

/// Checks that the replica's data can grow from `current` to `next`.
pub(super) fn check_fits(
    replica: &Replica,
    reserve: &Reserve,
    current: Usage,
    next: Usage,
) -> Result<(), Error> {
    let bytes = next.bytes.saturating_sub(current.bytes);
    let inodes = next.inodes.saturating_sub(current.inodes);
    let spec = &replica.spec;
    if spec.is_device() {
        return Ok(());
    }
    let free = statvfs(replica.data_path()?)?;
    // btrfs has no limit for inodes.
    if free.f_files > 0 && inodes > free.f_favail {
        let name = &spec.name;
        let free = free.f_favail;
        return Err(Error::NoSpace(format!(
            "the copy of volume {name} needs {inodes} more inodes, but only {free} are free"
        )));
    }
    match spec.backing {
        Backing::Image if bytes > free.f_bavail * free.f_frsize => Err(too_large(spec, next.bytes)),
        Backing::Image => Ok(()),
        Backing::Directory if spec.enforce_size && next.bytes > spec.capacity_bytes => {
            Err(too_large(spec, next.bytes))
        }
        Backing::Directory => reserve.check(replica, bytes).map(drop),
    }
}

fn too_large(spec: &VolumeSpec, bytes: u64) -> Error {
    let name = &spec.name;
    let bytes = format_bytes(bytes);
    let capacity = format_bytes(spec.capacity_bytes);
    Error::NoSpace(format!(
        "volume {name} has {bytes} of data, which does not fit in a copy of {capacity}: expand the PVC"
    ))
}

/// Checks a record for the replica's `data`, and returns an upper bound for the space that it takes.
pub(super) fn check_record(spec: &VolumeSpec, data: &Path, change: &Change) -> Result<u64, Error> {
    match change {
        Change::Block { data, has_holes: true, .. } if blocks::is_zero(data) => Ok(0),
        Change::Block { offset, data, .. } => {
            Ok((offset % PAGE_BYTES + data.len() as u64).next_multiple_of(PAGE_BYTES))
        }
        Change::Entry { entry, .. } => {
            if let EntryKind::File(size) = entry.kind
                && size > if spec.is_device() { data.metadata()?.len() } else { MAX_TREE_BYTES }
            {
                return Err(too_large(spec, size));
            }
            check_entry(data, entry).map_err(|reason| {
                let path: String = display_path(&entry.path).chars().take(200).collect();
                io::Error::new(
                    reason.kind(),
                    format!("the copy of volume {} cannot hold {path}: {reason}", spec.name),
                )
            })?;
            Ok(PAGE_BYTES + entry.meta.xattr_bytes() as u64)
        }
        Change::Rename(..) => Ok(PAGE_BYTES),
        Change::Note(_, origin) => Ok(Origin::decode(&mut &origin[..]).map(|_| RECORD_BYTES as u64)?),
        _ => Ok(0),
    }
}

fn check_entry(data: &Path, entry: &Entry) -> io::Result<()> {
    if entry.meta.xattr_bytes() > PORTABLE_XATTR_BYTES {
        // A directory accepts every kind of attribute.
        fs_tree::xattr::write(tempfile::tempdir_in(data.join(".."))?.path(), &entry.meta.attributes)?;
    }
    Ok(())
}
