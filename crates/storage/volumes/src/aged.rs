//! Lists the copies that are not live data, and removes those that have reached a ceiling
//! ([`storage_plan::backup::ceiling`]).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::SystemTime;

use jiff::Timestamp;
use storage_plan::backup::ceiling::nodes::{Kind, NodeCopy};
use storage_plan::copies::{Role, StoredCopy};

use crate::files::entries_if_exists;
use crate::{VolumeError, VolumeSpec, Volumes};

/// The directory of a disk in which standby copies save pages. Only the user removes its entries, which are named
/// `VOLUME-NUMBER`.
pub const DIFFERENCES: &str = ".differences";

fn timestamp(time: SystemTime) -> Timestamp {
    time.try_into().unwrap_or_default()
}

fn of_copy(kind: Kind, copy: StoredCopy) -> NodeCopy {
    let StoredCopy { name, namespace, claim, version, deleted_claim, .. } = copy;
    let labels = deleted_claim.map(|record| record.labels);
    NodeCopy { kind, name, namespace, claim, labels, time: version.time, deleted_at: None }
}

fn of_volume(kind: Kind, name: String, spec: Option<VolumeSpec>, time: SystemTime) -> NodeCopy {
    let VolumeSpec { namespace, claim, .. } = spec.unwrap_or_default();
    NodeCopy { kind, name, namespace, claim, labels: None, time: timestamp(time), deleted_at: None }
}

impl Volumes {
    /// Returns the copies on the available disks. Of the snapshots of a volume, it returns only the oldest.
    ///
    /// # Errors
    ///
    /// Fails if a directory cannot be listed.
    pub fn aged_copies(&self) -> Result<Vec<NodeCopy>, VolumeError> {
        let mut all = self.read_disks(Self::aged_copies_of_disk)?;
        for entry in self.trash()? {
            let kind = if entry.is_held()? { Kind::Superseded } else { Kind::Trash };
            let deleted_at = Some(timestamp(entry.deleted_at));
            all.push(NodeCopy { deleted_at, ..of_copy(kind, entry.with_claim(entry.to_copy())) });
        }
        Ok(all)
    }

    fn aged_copies_of_disk(&self) -> Result<Vec<NodeCopy>, VolumeError> {
        let mut all = Vec::new();
        let mut snapshots = BTreeMap::<String, StoredCopy>::new();
        for copy in self.find_copies()?.into_iter().filter_map(|found| found.copy.ok().flatten()) {
            match copy.role {
                Role::Snapshot => {
                    if snapshots
                        .get(&copy.volume)
                        .is_none_or(|oldest| copy.version.time < oldest.version.time)
                    {
                        snapshots.insert(copy.volume.clone(), copy);
                    }
                }
                Role::Standby => all.push(of_copy(Kind::Standby, copy)),
                // A running restore stages its data under such a name.
                Role::Superseded if !copy.is_replaced() => all.push(of_copy(Kind::Superseded, copy)),
                _ => {}
            }
        }
        all.extend(snapshots.into_values().map(|copy| of_copy(Kind::Snapshot, copy)));
        for entry in entries_if_exists(&self.dir.join(DIFFERENCES))? {
            let dir = self.dir.join(DIFFERENCES).join(&entry);
            let time =
                dir.metadata().and_then(|dir| dir.modified()).map_err(VolumeError::io("stat", &dir))?;
            let volume = entry.rsplit_once('-').map_or("", |(volume, _)| volume);
            let spec = self.known_spec(&dir, volume);
            all.push(of_volume(Kind::Differences, dir.display().to_string(), spec, time));
        }
        let all = RefCell::new(all);
        self.expire_file_changes(&|dir, time| {
            let volume = self.volume_with(dir);
            let spec = self.describe(&volume).ok();
            all.borrow_mut().push(of_volume(Kind::ReplacedFiles, volume, spec, time));
            false
        });
        Ok(all.into_inner())
    }

    /// Returns the name of the volume of this disk that contains a directory.
    fn volume_with(&self, dir: &Path) -> String {
        let name = dir.strip_prefix(&self.dir).ok().and_then(|below| below.iter().next());
        name.unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Permanently removes these entries of the trash and replaced files, unless they are held or in use by now.
    ///
    /// # Errors
    ///
    /// Fails if the trash cannot be read.
    pub fn remove_aged(&self, copies: &[NodeCopy]) -> Result<Vec<String>, VolumeError> {
        let has = |kind, name: &str, is_same: &dyn Fn(&NodeCopy) -> bool| {
            copies.iter().any(|copy| copy.kind == kind && copy.name == name && is_same(copy))
        };
        for disk in self.available_disks() {
            disk.expire_file_changes(&|dir, time| {
                has(Kind::ReplacedFiles, &disk.volume_with(dir), &|copy| copy.time == timestamp(time))
            });
        }
        self.empty_trash_where(&|name, time| {
            has(Kind::Trash, name, &|copy| copy.deleted_at == Some(timestamp(time)))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use crate::persistent::tests::{open, spec};

    #[test]
    fn only_the_named_entries_of_the_trash_are_removed() {
        let (_dir, volumes) = open();
        for (name, second) in [("twice", 10), ("twice", 20), ("held", 10), ("live", 0), ("v-superseded-1", 0)]
        {
            std::fs::write(volumes.provision(&spec(name)).unwrap().join("row"), name).unwrap();
            if second > 0 {
                volumes.delete(name, UNIX_EPOCH + Duration::from_secs(second)).unwrap();
            }
        }
        let mut due = volumes.aged_copies().unwrap();
        due.retain(|copy| copy.time.as_second() != 20);
        assert_eq!(due.len(), 3, "{due:?}");
        volumes.hold_trashed("held", true).unwrap();
        assert_eq!(volumes.remove_aged(&due).unwrap(), ["twice@10"]);
        let left = volumes.aged_copies().unwrap();
        let kinds = Vec::from_iter(left.iter().map(|copy| (&*copy.name, copy.kind)));
        assert_eq!(
            kinds,
            [("v-superseded-1", Kind::Superseded), ("held", Kind::Superseded), ("twice", Kind::Trash)]
        );
        assert_eq!(left[2].time.as_second(), 20);
    }
}
