//! Stages and publishes volumes, and undoes both.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::mount::{UnmountFlags, unmount};
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tonic::Code;

use crate::kubelet_dir::{create_dir, is_mount_point};
use crate::proto::{
    NodePublishVolumeRequest, NodeStageVolumeRequest, NodeUnpublishVolumeRequest, NodeUnstageVolumeRequest,
};
use crate::record::Published;
use crate::{Client, Error, KubeletDir, Record, Unreadable, Volume, VolumeKind};

/// The kubelet's description of a volume, next to its mount point. Some drivers read it.
const VOLUME_DATA: &str = "vol_data.json";

type Key = (String, String);

/// The CSI volumes of a data directory.
pub struct Publisher {
    dir: KubeletDir,
    pods_dir: PathBuf,
    boot_id: String,
    /// By pod uid and volume name.
    records: Mutex<BTreeMap<Key, Record>>,
    unreadable: Mutex<Vec<Unreadable>>,
    /// By driver and handle. CSI allows one call per volume at a time.
    locks: Mutex<BTreeMap<Key, Arc<AsyncMutex<()>>>>,
}

fn key(volume: &Volume) -> Key {
    (volume.pod_uid.clone(), volume.name.clone())
}

impl Publisher {
    /// Loads the records of a data directory.
    pub fn open(data_dir: &Path) -> Self {
        let (dir, pods_dir) = (KubeletDir::new(data_dir), data_dir.join("pods"));
        let (mut records, mut unreadable) = (Vec::new(), Vec::new());
        if dir.path().try_exists().unwrap_or(true) {
            unreadable = Record::read_below(&pods_dir, &pods_dir, &mut records);
        }
        for record in &unreadable {
            tracing::warn!("{record}");
        }
        let records = Mutex::new(records.into_iter().map(|record| (key(&record.volume), record)).collect());
        let boot_id =
            fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned();
        Self { dir, pods_dir, boot_id, records, unreadable: Mutex::new(unreadable), locks: Mutex::default() }
    }

    /// Tries again to read the records that were unreadable, and returns those that still are.
    pub fn unreadable(&self) -> Vec<Unreadable> {
        let (mut unreadable, mut records) = (self.unreadable.lock(), Vec::new());
        let retried =
            unreadable.iter().flat_map(|old| Record::read_below(&self.pods_dir, &old.path, &mut records));
        *unreadable = retried.collect();
        for record in records {
            self.records.lock().entry(key(&record.volume)).or_insert(record);
        }
        unreadable.clone()
    }

    /// Checks that all records of a pod are known, so that its directory can be removed after their release.
    ///
    /// # Errors
    ///
    /// Fails while one is unreadable.
    pub fn check_pod(&self, pod_uid: &str) -> Result<(), Unreadable> {
        let dir = self.pods_dir.join(pod_uid);
        let is_own = |record: &Unreadable| record.path.starts_with(&dir) || record.path == self.pods_dir;
        self.unreadable().into_iter().find(is_own).map_or(Ok(()), Err)
    }

    /// Returns the kubelet directory.
    pub fn dir(&self) -> &KubeletDir {
        &self.dir
    }

    /// Returns the directory of the pod that uses the volume.
    pub fn pod_dir(&self, volume: &Volume) -> PathBuf {
        self.pods_dir.join(&volume.pod_uid)
    }

    /// Returns the records that match `filter`.
    pub fn records(&self, filter: impl Fn(&Record) -> bool) -> Vec<Record> {
        self.records.lock().values().filter(|record| filter(record)).cloned().collect()
    }

    /// Returns the volume's record if it has been published since the machine started, and is still in place.
    pub fn published(&self, volume: &Volume) -> Option<Record> {
        let record = self.records.lock().get(&key(volume)).filter(|record| record.volume == *volume)?.clone();
        let published = record.published.as_ref().filter(|published| published.boot_id == self.boot_id)?;
        let target = self.dir.to_host(volume.target_path());
        (is_mount_point(&target) || !published.is_mount && target.symlink_metadata().is_ok())
            .then_some(record)
    }

    /// Waits until no other operation uses the volume.
    ///
    /// # Errors
    ///
    /// Fails if the pod has a different volume with the same name.
    pub async fn lock(&self, volume: &Volume, client: &Client) -> Result<LockedVolume<'_>, Error> {
        let lock = {
            let mut locks = self.locks.lock();
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(locks.entry((volume.driver.clone(), volume.handle.clone())).or_default())
        };
        let guard = lock.lock_owned().await;
        let record = match self.records.lock().get(&key(volume)).cloned() {
            Some(record) if record.volume != *volume => return Err(Error::NameConflict(volume.name.clone())),
            Some(record) => Record { client: client.clone(), ..record },
            None => Record {
                volume: volume.clone(),
                client: client.clone(),
                needs_attachment: false,
                driver_applies_fs_group: false,
                may_be_staged: false,
                may_be_published: false,
                published: None,
            },
        };
        Ok(LockedVolume { publisher: self, record, _guard: guard })
    }
}

/// Exclusive access to a volume. Every method is idempotent, and fails if the driver or a file operation does.
pub struct LockedVolume<'a> {
    publisher: &'a Publisher,
    record: Record,
    _guard: OwnedMutexGuard<()>,
}

impl LockedVolume<'_> {
    /// Returns the current state.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// Records whether the volume must stay attached.
    pub async fn set_needs_attachment(&mut self, needs_attachment: bool) -> Result<(), Error> {
        self.update(|record| record.needs_attachment = needs_attachment).await
    }

    /// Calls `NodeStageVolume`, unless the volume is published for another pod.
    pub async fn stage(&mut self, request: NodeStageVolumeRequest) -> Result<(), Error> {
        let before = self.record.may_be_staged;
        self.update(|record| record.may_be_staged = true).await?;
        if self.other_users().iter().any(|other| self.publisher.published(&other.volume).is_some()) {
            return Ok(());
        }
        let path = self.publisher.dir.to_host(&request.staging_target_path);
        create_dir(&path)?;
        prepare_parent(&self.record.volume, &path)?;
        let result = self.record.client.call("/csi.v1.Node/NodeStageVolume", request).await;
        if result.as_ref().is_err_and(|error| !error.is_uncertain()) && !is_mount_point(&path) {
            self.update(|record| record.may_be_staged = before).await?;
        }
        result
    }

    /// Calls `NodePublishVolume`, and checks that its result is visible on the host.
    pub async fn publish(&mut self, request: NodePublishVolumeRequest) -> Result<(), Error> {
        let (before, target) = (self.record.may_be_published, request.target_path.clone());
        let mount = request.volume_capability.as_ref().and_then(|capability| capability.mount.as_ref());
        let has_group = mount.is_some_and(|mount| !mount.volume_mount_group.is_empty());
        self.update(|record| (record.may_be_published, record.driver_applies_fs_group) = (true, has_group))
            .await?;
        let path = self.publisher.dir.to_host(&target);
        prepare_parent(&self.record.volume, &path)?;
        let result: Result<(), Error> =
            self.record.client.call("/csi.v1.Node/NodePublishVolume", request).await;
        let is_mount = is_mount_point(&path);
        if result.as_ref().is_err_and(|error| !error.is_uncertain()) && !is_mount {
            self.update(|record| record.may_be_published = before).await?;
        }
        result?;
        // Otherwise the pod would start on an empty directory of the node.
        if !is_mount && (path.symlink_metadata().is_err() || self.is_mounted_in_driver(&target).await) {
            return Err(Error::NotPropagated(target));
        }
        let published = Published { boot_id: self.publisher.boot_id.clone(), is_mount };
        self.update(|record| record.published = Some(published)).await
    }

    /// Unpublishes the volume, unstages it after its last pod, and removes the record. Works on a full disk.
    pub async fn release(mut self) -> Result<(), Error> {
        let volume = self.record.volume.clone();
        let (target, staging) = (volume.target_path(), volume.staging_path());
        if self.record.may_be_published {
            let request =
                NodeUnpublishVolumeRequest { volume_id: volume.handle.clone(), target_path: target.clone() };
            let result = self.record.client.call("/csi.v1.Node/NodeUnpublishVolume", request).await;
            self.check_unmounted(result, &target, "NodeUnpublishVolume")?;
            (self.record.may_be_published, self.record.published) = (false, None);
            self.publisher.records.lock().insert(key(&volume), self.record.clone());
        }
        let is_block = volume.kind == VolumeKind::Block;
        self.remove_mount_point(&target, if is_block { 1 } else { 4 });
        let unreadable = self.publisher.unreadable().into_iter().find(|record| record.may_use(&volume));
        if self.other_users().is_empty() {
            if self.record.may_be_staged {
                unreadable.map_or(Ok(()), Err)?;
                let request = NodeUnstageVolumeRequest {
                    volume_id: volume.handle.clone(),
                    staging_target_path: staging.clone(),
                };
                let result = self.record.client.call("/csi.v1.Node/NodeUnstageVolume", request).await;
                self.check_unmounted(result, &staging, "NodeUnstageVolume")?;
            }
            self.remove_mount_point(&staging, usize::from(!is_block));
        }
        let path = volume.record_path(&self.publisher.pods_dir);
        if let Err(error) = fs::remove_file(&path)
            && error.kind() != ErrorKind::NotFound
        {
            return Err(Error::io("remove", &path)(error));
        }
        self.publisher.records.lock().remove(&key(&volume));
        Ok(())
    }

    async fn update(&mut self, change: impl FnOnce(&mut Record)) -> Result<(), Error> {
        change(&mut self.record);
        let (key, pods_dir) = (key(&self.record.volume), self.publisher.pods_dir.clone());
        if self.publisher.records.lock().get(&key) == Some(&self.record) {
            return Ok(());
        }
        let record = self.record.clone();
        let written = tokio::task::spawn_blocking(move || record.write(&pods_dir)).await;
        written.map_err(Error::io("write to", &self.publisher.pods_dir))??;
        self.publisher.records.lock().insert(key, self.record.clone());
        Ok(())
    }

    /// Returns the other records that depend on the same staging path.
    fn other_users(&self) -> Vec<Record> {
        let own = &self.record.volume;
        self.publisher.records(|other| {
            other.volume.handle == own.handle
                && other.volume != *own
                && other.staging_path() == own.staging_path()
        })
    }

    async fn is_mounted_in_driver(&self, path: &str) -> bool {
        let pid = self.record.client.pid().await;
        pid.is_some_and(|pid| is_mount_point(Path::new(&format!("/proc/{pid}/root{path}"))))
    }

    /// A volume that the driver no longer has is unmounted here, because it would block its pod permanently.
    fn check_unmounted(
        &self,
        result: Result<(), Error>,
        path: &str,
        method: &'static str,
    ) -> Result<(), Error> {
        let host_path = self.publisher.dir.to_host(path);
        match (result, is_mount_point(&host_path)) {
            (Ok(()), true) => Err(Error::StillMounted { path: path.to_owned(), method }),
            (Err(Error::Rpc { code: Code::NotFound, .. }), false) => Ok(()),
            (Err(Error::Rpc { code: Code::NotFound, .. }), true) => {
                unmount(&host_path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)
                    .map_err(Error::io("unmount", &host_path))
            }
            (result, _) => result,
        }
    }

    /// Removes a mount point and this many parents. Directories that are not empty stay.
    fn remove_mount_point(&self, path: &str, parents: usize) {
        let path = self.publisher.dir.to_host(path);
        let _ = fs::remove_file(path.with_file_name(VOLUME_DATA));
        let _ = fs::remove_file(&path);
        for dir in path.ancestors().take(parents + 1) {
            let _ = fs::remove_dir(dir);
        }
    }
}

/// Creates the parent of a mount point, and the volume's description in it.
fn prepare_parent(volume: &Volume, mount_point: &Path) -> Result<(), Error> {
    create_dir(mount_point.parent().unwrap_or(mount_point))?;
    let Volume { name, driver, handle, kind, .. } = volume;
    let path = mount_point.with_file_name(VOLUME_DATA);
    // A power failure can leave the file empty, or filled with zeros.
    let is_intact = fs::read(&path).is_ok_and(|data| serde_json::from_slice::<IgnoredAny>(&data).is_ok());
    if *kind == VolumeKind::Block || is_intact {
        return Ok(());
    }
    let mode = if *kind == VolumeKind::Inline { "Ephemeral" } else { "Persistent" };
    let data =
        json!({"specVolID": name, "driverName": driver, "volumeHandle": handle, "volumeLifecycleMode": mode});
    atomic_file::write_unsynced(&path, data.to_string().as_bytes(), 0o644).map_err(Error::io("write", &path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_data_is_written_again_after_a_power_failure() {
        let dir = tempfile::tempdir().unwrap();
        let volume = Volume {
            pod_uid: "uid".into(),
            name: "pv".into(),
            driver: "csi.example.com".into(),
            handle: "handle".into(),
            kind: VolumeKind::Filesystem,
        };
        let path = dir.path().join(VOLUME_DATA);
        for damaged in [&b""[..], &[0; 64]] {
            fs::write(&path, damaged).unwrap();
            prepare_parent(&volume, &dir.path().join("mount")).unwrap();
            let data: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
            assert_eq!(data["volumeHandle"], "handle");
        }
    }

    #[tokio::test]
    async fn unreadable_record_keeps_its_pod_and_the_staged_volume_until_it_is_repaired() {
        let dir = tempfile::tempdir().unwrap();
        let (pods_dir, client) = (dir.path().join("pods"), Client::new(dir.path().join("no-driver")));
        fs::create_dir_all(KubeletDir::new(dir.path()).path()).unwrap();
        let [first, second] = ["first", "second"].map(|pod| Volume {
            pod_uid: pod.into(),
            name: "pv".into(),
            driver: "csi.example.com".into(),
            handle: "handle".into(),
            kind: VolumeKind::Filesystem,
        });
        let publisher = Publisher::open(dir.path());
        for volume in [&first, &second] {
            let mut locked = publisher.lock(volume, &client).await.unwrap();
            locked.update(|record| record.may_be_staged = true).await.unwrap();
        }
        let path = first.record_path(&pods_dir);
        let intact = fs::read(&path).unwrap();
        fs::write(&path, "{").unwrap();

        let publisher = Publisher::open(dir.path());
        assert_eq!(publisher.check_pod("first").unwrap_err().path, path);
        publisher.check_pod("second").unwrap();
        let release = async || publisher.lock(&second, &client).await.unwrap().release().await;
        assert!(matches!(release().await, Err(Error::Unreadable(_))));
        fs::write(&path, intact).unwrap();
        release().await.expect("the first pod keeps the volume staged");
        publisher.check_pod("first").unwrap();
        assert_eq!(publisher.records(|record| record.volume == first).len(), 1);
    }
}
