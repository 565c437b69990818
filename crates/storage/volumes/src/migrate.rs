//! Converts the data that earlier releases have stored. Each step is atomic, and has no effect when it is repeated.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use crate::files::sync;
use crate::packed::{CHECKSUMS, pool_id};
use crate::stored;
use crate::sync_marks::{read_link_mark, received_mark};
use crate::{Replica, VolumeError, Volumes};

/// The link in which releases up to 0.4 kept a replica's mark.
const RECEIVED_LINK: &str = "synced";

impl Volumes {
    /// Converts each available disk that this process has not converted yet. A failure is logged, and the next call
    /// tries again, so call it whenever a disk may have been mounted or freed.
    pub fn migrate(&self) {
        // A disk that does not respond must not block the callers that need another one.
        let Some(mut migrated) = self.table.migrated.try_lock() else { return };
        for disk in self.available_disks() {
            if migrated.get(&disk.dir) == Some(&true) {
                continue;
            }
            let result = disk.migrate_disk();
            if let (None, Err(error)) = (migrated.insert(disk.dir.clone(), result.is_ok()), result) {
                tracing::warn!(%error, "cannot convert the volumes in {} yet", disk.dir.display());
            }
        }
    }

    /// Continues after an error, which may concern only one volume.
    fn migrate_disk(&self) -> Result<(), VolumeError> {
        let mut pools = BTreeMap::<_, Vec<_>>::new();
        for dir in self.copy_dirs() {
            if let Some(id) = pool_id(&dir) {
                pools.entry(id).or_default().push(dir);
            }
        }
        let mut results: Vec<_> = pools.values().map(|dirs| add_checksums(dirs)).collect();
        for name in self.replica_names_of_disk()? {
            results.push(
                self.read_replica(&name).and_then(|replica| replica.iter().try_for_each(migrate_replica)),
            );
        }
        results.into_iter().collect()
    }
}

/// Links one file of checksums into all directories of a pool. Release 0.3 had none.
fn add_checksums(dirs: &[PathBuf]) -> Result<(), VolumeError> {
    let mut shared = None;
    let mut lacking = Vec::new();
    for dir in dirs {
        if stored::exists(&dir.join(CHECKSUMS))? {
            shared = Some(dir.join(CHECKSUMS));
        } else {
            lacking.push(dir);
        }
    }
    for dir in lacking {
        let path = dir.join(CHECKSUMS);
        let created = match &shared {
            Some(shared) => fs::hard_link(shared, &path),
            None => crate::packed::create_checksums(dir),
        };
        created.map_err(VolumeError::io("create", &path))?;
        sync(dir)?;
        shared.get_or_insert(path);
    }
    Ok(())
}

fn migrate_replica(replica: &Replica) -> Result<(), VolumeError> {
    // Release 0.5 did not mark a replica that has a commit.
    if replica.state()?.captured_at.is_some() {
        replica.mark_committed()?;
    }
    let link = replica.dir.join(RECEIVED_LINK);
    if let Some((mark, _)) = read_link_mark(&link)?.intact() {
        if received_mark(&replica.dir)?.intact().is_none_or(|own| own.time < mark.time) {
            replica.set_sync_mark(mark)?;
        }
        stored::remove(&link)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use storage_plan::placement::reverts::SyncMark;

    use super::*;
    use crate::persistent::tests::{open, spec};

    #[test]
    fn old_replica_keeps_its_latest_mark_and_the_loss_of_its_state_is_noticed() {
        for (linked, expected) in [(1, 2), (3, 3)] {
            let (_dir, volumes) = open();
            let replica = volumes.ensure_replica(&spec("v")).unwrap();
            replica.set_sync_mark(SyncMark { generation: 1, time: 2 }).unwrap();
            symlink(format!("[1,{linked},null]"), replica.dir.join(RECEIVED_LINK)).unwrap();
            let state = replica.dir.join("replica.json");
            fs::write(&state, r#"{"capturedAt":1}"#).unwrap();
            for _start in 0..2 {
                Volumes::open(&volumes.dir).unwrap().migrate();
                assert_eq!(replica.damaged_record().unwrap(), None);
            }
            fs::remove_file(&state).unwrap();
            assert_eq!(replica.damaged_record().unwrap(), Some(state));
            assert_eq!(replica.state().unwrap().captured_at, Some(expected));
        }
    }
}
