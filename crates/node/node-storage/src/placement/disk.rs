//! Reads and changes this node's copies of a volume. All calls block.

use std::collections::BTreeSet;
use std::time::SystemTime;

use jiff::Timestamp;
use plan_core::storage::adoption::OrphanedVolume;
use storage_plan::copies::from_nanoseconds;
use storage_plan::placement::{DiskStep, LocalCopy, Replica};
use volume_sync::replica;
use volumes::{VolumeSpec, Volumes};

use crate::Error;

type Result<T> = std::result::Result<T, Error>;

/// Returns the names of the volumes of which the node has data or a record.
pub(super) fn names(volumes: &Volumes) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::from_iter(volumes.names_with_placement()?);
    let is_snapshot =
        |volume: &volumes::Volume| volume.spec.as_ref().is_some_and(|spec| spec.snapshot.is_some());
    names.extend(volumes.list()?.into_iter().filter(|volume| !is_snapshot(volume)).map(|volume| volume.name));
    names.extend(volumes.replica_names()?);
    Ok(names)
}

/// Returns the data and the record that the node has of a volume.
pub(super) fn read(volumes: &Volumes, name: &str) -> Result<LocalCopy> {
    // A disk may have been mounted since the last request.
    volumes.migrate();
    let placement = volumes.placement(name)?;
    match read_data(volumes, name) {
        // The data on a disk that has failed is unavailable, and the promotion that replaces it needs a response.
        Err(_) if volumes.locate(name)?.has_failed() => Ok(LocalCopy { placement, ..LocalCopy::default() }),
        copy => Ok(LocalCopy { placement, ..copy? }),
    }
}

fn read_data(volumes: &Volumes, name: &str) -> Result<LocalCopy> {
    let replica = replica::state(volumes, name)?;
    // A replica whose creation or removal was interrupted has no state.
    let remains = volumes.replica_names()?.contains(name).then(Replica::default);
    Ok(LocalCopy {
        placement: None,
        has_volume: volumes.has_data(name)?,
        replica: replica
            .map(|state| Replica { committed: state.captured_at, prepared: state.prepared_at })
            .or(remains),
        history: volumes.history(name)?,
    })
}

/// Executes the steps in order, and returns the new state.
pub(super) fn execute(volumes: &Volumes, name: &str, steps: &[DiskStep]) -> Result<LocalCopy> {
    // The data under the volume's name is from its handoff or its capture, if it has one.
    let mut time = volumes.placement(name)?.and_then(|record| record.replica);
    for step in steps {
        if matches!(step, DiskStep::Trash(_) | DiskStep::SetAside(_)) {
            volumes.record_end(name, time.map_or_else(Timestamp::now, from_nanoseconds), time.is_some());
        }
        match step {
            DiskStep::Record(placement) => volumes.set_placement(name, placement)?,
            DiskStep::CommitReplica => replica::commit_prepared(volumes, name)?,
            DiskStep::ActivateReplica(time) if read(volumes, name)?.replica_time() != Some(*time) => {
                return Err(Error::ReplicaChanged(name.to_owned()));
            }
            DiskStep::ActivateReplica(captured_at) => {
                replica::activate(volumes, name)?;
                time = Some(*captured_at);
            }
            DiskStep::DiscardReplica => replica::discard(volumes, name)?,
            DiskStep::Trash(new_name) => drop(volumes.delete_as(name, new_name, SystemTime::now())?),
            DiskStep::SetAside(new_name) => {
                // Generations can repeat after a disaster recovery.
                let mut free = new_name.clone();
                while volumes.has_data(&free)? {
                    free += "-1";
                }
                volumes.rename(name, &free)?;
            }
            DiskStep::ForkReplica(lineage) => replica::fork(volumes, name, lineage)?,
            DiskStep::HoldTrashed(entry, is_held) => volumes.hold_trashed(entry, *is_held)?,
            DiskStep::Undelete(entry) => volumes.undelete_as(name, entry)?,
            DiskStep::ForkVolume(lineage) => {
                volumes.reassign(&VolumeSpec { lineage: lineage.clone(), ..volumes.describe(name)? })?;
            }
            DiskStep::Diverge(kept) => volumes.diverge(name, *kept)?,
            DiskStep::MarkVolume(target, mark) => {
                if let Err(error) = volumes.set_sync_mark(name, target, *mark) {
                    // The leader learns of a failure only seconds later, and must not commit what it has read since.
                    if volumes.locate(name)?.has_failed() {
                        return Err(error.into());
                    }
                    // A full disk needs its standby copy most.
                    tracing::warn!(%error, "cannot record the sync of volume {name}");
                }
                continue;
            }
            DiskStep::MarkReplica(mark) => {
                volumes.replica(name)?.map(|replica| replica.set_sync_mark(*mark)).transpose()?;
                continue;
            }
        }
        tracing::info!(volume = name, ?step, "changed the placement of a volume");
    }
    read(volumes, name)
}

/// Describes a volume for its PV, after expanding it if necessary.
pub(super) fn describe(volumes: &Volumes, name: &str, capacity_bytes: u64) -> Result<OrphanedVolume> {
    let spec = volumes.describe(name)?;
    if spec.capacity_bytes < capacity_bytes
        && let Err(error) = volumes.grow(name, capacity_bytes).and_then(|()| volumes.grow_file_system(name))
    {
        // A smaller volume is better than none.
        tracing::warn!("volume {name} stays smaller than its PV: {error}");
    }
    Ok(spec.to_orphan(&volumes.data_path(name)?))
}
