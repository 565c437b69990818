//! Maps a pod's volumes to the mounts and devices of one container.

use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Container;
use runtime::{Device, Mount, Propagation};
use volumes::MountPointKind;

use super::{PodMount, PodMounts, volumes_dir};
use crate::pod_images::PodImages;
use crate::sub_path;

/// Returns the container's volume mounts. Each `subPath` is first bind-mounted under the pod's volume directory, again
/// for every run. `env` is used to expand `subPathExpr`.
pub(crate) fn container_mounts(
    images: &PodImages<'_>,
    uid: &str,
    container: &Container,
    volumes: &PodMounts,
    env: &[(String, String)],
) -> Result<Vec<Mount>, String> {
    let requested = container.volume_mounts.iter().flatten().enumerate();
    let mounts = requested.map(|(index, mount)| {
        let volume = volumes.get(&mount.name).ok_or_else(|| {
            format!("container {} mounts {:?}, which is not a volume of the pod", container.name, mount.name)
        })?;
        if volume.is_device {
            return Err(format!(
                "volume {} has volumeMode Block, but is specified in volumeMounts",
                mount.name
            ));
        }
        let relative_path = sub_path::resolve_sub_path(mount, env)?;
        let mut layers = Vec::new();
        let source = match (&volume.image, relative_path) {
            (Some(image), relative_path) => {
                layers = image_layers(images, image)?;
                relative_path.unwrap_or_default().into()
            }
            (None, None) => volume.path.clone(),
            (None, Some(relative_path)) => {
                // This is not a valid volume name, so it cannot collide.
                let target = volumes_dir(images.host, uid).join(".subpaths").join(&container.name);
                bind_sub_path(volume, &relative_path, &target.join(index.to_string())).map_err(|error| {
                    format!(
                        "failed to prepare subPath {relative_path:?} for volumeMount {:?} of container {}: {error}",
                        mount.name, container.name
                    )
                })?
            }
        };
        let read_only = volume.read_only || mount.read_only.unwrap_or(false);
        let is_recursive = matches!(mount.recursive_read_only.as_deref(), Some("Enabled" | "IfPossible"));
        Ok(Mount {
            source,
            // The kubelet accepts a relative path.
            destination: Path::new("/").join(&mount.mount_path),
            read_only,
            recursive_read_only: read_only && is_recursive,
            propagation: match mount.mount_propagation.as_deref() {
                Some("HostToContainer") => Propagation::HostToContainer,
                Some("Bidirectional") => Propagation::Bidirectional,
                _ => Propagation::Private,
            },
            layers,
        })
    });
    mounts.collect()
}

fn image_layers(images: &PodImages<'_>, image: &str) -> Result<Vec<PathBuf>, String> {
    let resolved = images.present(image)?;
    if resolved.layers.is_empty() {
        return Err(format!("image {image} has no files"));
    }
    Ok(resolved.layers)
}

fn bind_sub_path(volume: &PodMount, relative_path: &str, target: &Path) -> std::io::Result<PathBuf> {
    if !volume.is_projected {
        return sub_path::bind(&volume.path, relative_path, target);
    }
    let relative_path = volumes::projected_sub_path(&volume.path, relative_path);
    if volume.path.join(&relative_path).exists() {
        sub_path::bind(&volume.path, &relative_path, target)
    } else {
        sub_path::create_empty_dir(target)
    }
}

/// Creates the mount points that a container's `mounts` need inside Secret, ConfigMap and downward API volumes.
pub(crate) fn create_nested_mount_points(mounts: &[Mount], volumes: &PodMounts) -> Result<(), String> {
    let is_projected =
        |mount: &Mount| volumes.values().any(|volume| volume.is_projected && volume.path == mount.source);
    for mount in mounts {
        let enclosing = mounts.iter().filter_map(|parent| {
            let relative_path = mount.destination.strip_prefix(&parent.destination).ok()?;
            (parent.destination != mount.destination).then_some((parent, relative_path))
        });
        let nearest = enclosing.min_by_key(|(_, relative_path)| relative_path.components().count());
        let Some((parent, relative_path)) = nearest.filter(|(parent, _)| is_projected(parent)) else {
            continue;
        };
        let kind = if is_directory(mount) { MountPointKind::Directory } else { MountPointKind::File };
        volumes::create_projected_mount_point(&parent.source, relative_path, kind).map_err(|error| {
            format!("failed to prepare mountPath {}: {error}", mount.destination.display())
        })?;
    }
    Ok(())
}

fn is_directory(mount: &Mount) -> bool {
    if mount.layers.is_empty() {
        return mount.source.is_dir();
    }
    let mut in_layers = mount.layers.iter().rev().map(|layer| layer.join(&mount.source));
    in_layers.find_map(|path| path.symlink_metadata().ok()).is_none_or(|metadata| !metadata.is_file())
}

/// Returns a message for each `subPath` that is missing from its Secret or ConfigMap. As with upstream's kubelet, the
/// container gets an empty directory, which is rarely intended.
pub(crate) fn missing_sub_paths(container: &Container, volumes: &PodMounts) -> Vec<String> {
    let requested = container.volume_mounts.iter().flatten();
    let missing = requested.filter_map(|mount| {
        let relative_path = mount.sub_path.as_deref().filter(|relative_path| !relative_path.is_empty())?;
        let volume = volumes.get(&mount.name).filter(|volume| volume.is_projected)?;
        if volume.path.join(relative_path).exists() {
            return None;
        }
        let entries = std::fs::read_dir(&volume.path).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let mut names: Vec<String> = names.filter(|name| !name.starts_with("..")).collect();
        names.sort();
        let keys = if names.is_empty() { "nothing".to_owned() } else { names.join(", ") };
        Some(format!(
            "subPath {relative_path:?}, mounted on {}, is not in volume {:?}, which has {keys}: add that key, or correct subPath",
            mount.mount_path, mount.name
        ))
    });
    missing.collect()
}

/// Returns the container's block devices.
pub(crate) fn container_devices(container: &Container, volumes: &PodMounts) -> Result<Vec<Device>, String> {
    let requested = container.volume_devices.iter().flatten();
    let devices = requested.map(|device| {
        let volume = volumes.get(&device.name).ok_or_else(|| {
            format!(
                "container {} uses device {:?}, which is not a volume of the pod",
                container.name, device.name
            )
        })?;
        if !volume.is_device {
            return Err(format!(
                "volume {} has volumeMode Filesystem, but is specified in volumeDevices",
                device.name
            ));
        }
        let destination = PathBuf::from(&device.device_path);
        Ok(Device { source: volume.path.clone(), destination, read_only: volume.read_only })
    });
    devices.collect()
}
