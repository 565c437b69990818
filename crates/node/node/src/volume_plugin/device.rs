//! `local` PersistentVolumes whose path is a block device and whose `volumeMode` is Filesystem.
//!
//! Each pod mounts the device as `devices/<name>` in its directory, so the device is free after its last pod.

use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use node_storage::static_volume_path;
use plan_core::storage::provisioner::is_on_node;
use volumes::{BlockDevice, DeviceError};

use super::spec::Spec;
use crate::host::Host;
use crate::provisioning::host_paths;

/// Returns the device whose file system the volume refers to, if any.
pub(super) fn find(spec: &Spec) -> Option<BlockDevice> {
    let local = spec.persistent()?.local.as_ref().filter(|_| !spec.is_block())?;
    std::fs::metadata(&local.path).ok()?.file_type().is_block_device().then(|| BlockDevice {
        path: PathBuf::from(&local.path),
        fs_type: local.fs_type.clone().filter(|fs_type| !fs_type.is_empty()),
        mount_options: spec.mount_options(),
    })
}

pub(super) fn mounts_dir(host: &Host, pod_uid: &str) -> PathBuf {
    host.pod_dir(pod_uid).join("devices")
}

/// Mounts the device as `name` in `dir`, unless it is mounted there.
pub(super) fn mount(
    device: &BlockDevice,
    dir: &Path,
    name: &str,
    may_format: bool,
) -> Result<(), DeviceError> {
    if volumes::prepare_mount_point(dir, name)? { Ok(()) } else { device.mount(&dir.join(name), may_format) }
}

pub(super) fn error_message(device: &BlockDevice, error: &DeviceError) -> String {
    format!("cannot mount device {}: {error}", device.path.display())
}

/// Access to the data of a static PV for a backup or restore. A device is mounted until this is dropped.
pub(crate) struct StaticVolumeData {
    pub(crate) path: PathBuf,
    temporary_dir: Option<PathBuf>,
    /// Whether the directory was created for a restore. If it stays empty, its pods must go on waiting for their data.
    is_new: bool,
}

impl StaticVolumeData {
    /// Opens the PV with this path. A blank device is formatted if `for_writing`, and otherwise appears empty. Blocks.
    pub(crate) fn open(host: &Host, path: &Path, for_writing: bool) -> Result<Self, String> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        super::check_disk_is_mounted(path)?;
        if is_host_path(host, path) {
            return Self::open_host_path(host, path, for_writing);
        }
        let Some(device) = volume_at(host, path).as_ref().and_then(find) else {
            return Ok(Self { path: path.to_owned(), temporary_dir: None, is_new: false });
        };
        // After a crash, this is removed like the directory of an orphaned pod.
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let dir = host.pod_dir(&format!("device-{}-{id}", crate::clock::now().as_millisecond()));
        let data = Self { path: dir.join("data"), temporary_dir: Some(dir.clone()), is_new: false };
        match mount(&device, &dir, "data", for_writing) {
            Ok(()) | Err(DeviceError::Blank) => Ok(data),
            Err(error) => Err(error_message(&device, &error)),
        }
    }

    fn open_host_path(host: &Host, path: &Path, for_writing: bool) -> Result<Self, String> {
        let path =
            host_paths::resolve(host, path).map_err(|refusal| refusal.describe(&path.to_string_lossy()))?;
        let is_new = for_writing && !path.exists();
        if is_new {
            std::fs::create_dir_all(&path)
                .map_err(|error| format!("cannot create {}: {error}", path.display()))?;
        }
        Ok(Self { path, temporary_dir: None, is_new })
    }
}

fn is_host_path(host: &Host, path: &Path) -> bool {
    let world = host.informers.world();
    world.volumes.iter().any(|volume| plan_core::host_path::path(volume).map(Path::new) == Some(path))
}

impl Drop for StaticVolumeData {
    fn drop(&mut self) {
        if self.is_new {
            // This fails unless it is empty.
            let _ = std::fs::remove_dir(&self.path);
        }
        if let Some(Err(error)) = self.temporary_dir.as_deref().map(volumes::tear_down) {
            tracing::warn!("{error}");
        }
    }
}

/// Returns this node's PV with this path, preferring a bound one.
fn volume_at(host: &Host, path: &Path) -> Option<Spec> {
    let world = host.informers.world();
    let node = world.nodes.get("", &host.config.name)?;
    let volumes = world
        .volumes
        .iter()
        .filter(|volume| static_volume_path(volume).as_deref() == Some(path) && is_on_node(volume, node));
    let volume = volumes.max_by_key(|volume| {
        volume.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound")
    })?;
    Some(Spec::Persistent(Arc::clone(volume)))
}

#[cfg(test)]
mod tests {
    use explain::api_text::container::unsupported_feature;

    use super::*;

    #[test]
    fn stead_why_finds_the_advice_in_each_error() {
        for error in [
            DeviceError::NotBlank("LVM2_member".into()),
            DeviceError::Blank,
            DeviceError::WrongType { found: "xfs".into(), requested: "ext4".into() },
            DeviceError::UnsupportedType("zfs".into()),
            DeviceError::Mount(std::io::ErrorKind::InvalidInput.into()),
        ] {
            let message = error_message(&BlockDevice::default(), &error);
            assert!(unsupported_feature(&message).is_some(), "{message}");
        }
    }
}
