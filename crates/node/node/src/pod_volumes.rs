//! Sets up and tears down a pod's volumes on the host.
//!
//! Volumes with the pod's lifetime are in its directory, as `volumes/<name>`. A [plugin](crate::volume_plugin) provides
//! each of the others.

mod containers;
mod host_path;
mod plugin_volumes;
mod projected_size;
pub(crate) mod teardown;

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use apimachinery::annotations::HIDE_SOCKETS;
use k8s_openapi::api::core::v1::{Pod, Volume};
use plan_core::objects::annotation;
use plan_core::references::is_used;
use volumes::{EmptyDir, FsGroupChangePolicy, Medium, VolumeError};

use crate::error::VolumeNotReady;
use crate::host::Host;
use crate::pod_handle::Handle;
use crate::tokens::PodTokens;
use crate::volume_plan::{Source, source};
use crate::volume_plugin::{SetUpRequest, check_disk_is_mounted};
use crate::work::blocking;
pub(crate) use containers::{
    container_devices, container_mounts, create_nested_mount_points, missing_sub_paths,
};
pub(crate) use teardown::{keep_only_logs, remove_logs, remove_orphaned_dirs, remove_pod_dir, teardown};

/// An error from setting up a pod's volumes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SetUpError {
    /// A dependency does not exist yet.
    #[error(transparent)]
    Missing(#[from] VolumeNotReady),
    /// A file system operation failed.
    #[error("MountVolume.SetUp failed for volume \"{volume}\": {source}")]
    Disk {
        /// The volume's name in the pod.
        volume: String,
        /// The underlying error.
        source: VolumeError,
    },
    /// A hostPath does not match its declared type.
    #[error("MountVolume.SetUp failed for volume \"{volume}\": hostPath {} {why}", path.display())]
    HostPath {
        /// The volume's name in the pod.
        volume: String,
        /// The path.
        path: PathBuf,
        /// A description of the mismatch.
        why: String,
    },
}

impl SetUpError {
    /// The event's reason.
    pub(crate) fn reason(&self) -> &'static str {
        "FailedMount"
    }
}

pub(crate) fn volumes_dir(host: &Host, uid: &str) -> PathBuf {
    host.pod_dir(uid).join("volumes")
}

/// The pod's volumes on the host, by name.
pub(crate) type PodMounts = HashMap<String, PodMount>;

/// A volume on the host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PodMount {
    pub(crate) path: PathBuf,
    /// Whether all containers must mount it read-only, as for content that the node keeps up to date.
    pub(crate) read_only: bool,
    /// Whether it is a block device, for `volumeDevices`.
    pub(crate) is_device: bool,
    /// Whether it holds Secret, ConfigMap or downward API data. No other files can be created in it.
    pub(crate) is_projected: bool,
    /// The [`digest`] of the projected files, if their content is known.
    pub(crate) content_digest: Option<u64>,
    /// The image of an image volume. Such a volume has no path and is mounted separately for each container.
    pub(crate) image: Option<String>,
}

/// Sets up all of the pod's volumes and returns their host locations. Idempotent. If `in_use`, containers have already
/// run, and file ownership is left unchanged.
pub(crate) async fn prepare(
    host: &Arc<Host>,
    worker: &Arc<Handle>,
    in_use: bool,
) -> Result<PodMounts, SetUpError> {
    let pod = worker.pod();
    let tokens = host.tokens.for_pod(&host.client, &pod).await?;
    let planned: Vec<_> =
        plan(host, &pod, pod_volumes(&pod), &tokens, in_use).into_iter().collect::<Result<_, _>>()?;
    let mut mounts = PodMounts::new();
    for (name, source) in &planned {
        let Source::Plugin { spec, read_only } = source else { continue };
        let request = SetUpRequest { worker, name, spec, read_only: *read_only };
        let mount = plugin_volumes::set_up(host, &request, in_use).await;
        mounts.insert(name.clone(), mount.map_err(|reason| VolumeNotReady { volume: name.clone(), reason })?);
    }
    let host = Arc::clone(host);
    mounts.extend(blocking(move || set_up_built_in(&host, &pod, planned, in_use)).await?);
    Ok(mounts)
}

/// Returns the volumes to set up. As in the kubelet, one that nothing mounts cannot keep the pod from starting. A PVC
/// is set up regardless, because moves and restores count the pod as its user.
fn pod_volumes(pod: &Pod) -> impl Iterator<Item = &Volume> {
    pod.spec.iter().flat_map(|spec| {
        spec.volumes.iter().flatten().filter(|volume| is_claim(volume) || is_used(spec, &volume.name))
    })
}

fn is_claim(volume: &Volume) -> bool {
    volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some()
}

/// Resolves the source of each volume, or reports its missing dependency.
fn plan<'p>(
    host: &Host,
    pod: &'p Pod,
    volumes: impl Iterator<Item = &'p Volume>,
    tokens: &PodTokens,
    in_use: bool,
) -> Vec<Result<(String, Source), VolumeNotReady>> {
    // Volumes cannot expose addresses.
    let context = host.downward_context(&[]);
    let world = host.informers.world();
    if let Err(too_large) = projected_size::check(pod, &world, context) {
        return vec![Err(too_large)];
    }
    volumes
        .map(|volume| Ok((volume.name.clone(), source(pod, volume, &world, tokens, context, in_use)?)))
        .collect()
}

/// Sets up the volumes that need no plugin.
fn set_up_built_in(
    host: &Host,
    pod: &Pod,
    planned: Vec<(String, Source)>,
    in_use: bool,
) -> Result<PodMounts, SetUpError> {
    let dir = volumes_dir(host, pod.metadata.uid.as_deref().unwrap_or_default());
    let mut mounts = PodMounts::new();
    for (name, source) in planned {
        let disk_error = |error| SetUpError::Disk { volume: name.clone(), source: error };
        if let Source::HostPath { path, .. } = &source {
            check_disk_is_mounted(path)
                .and_then(|()| host_path::check_data(host, pod, &name, path, in_use))
                .map_err(|reason| VolumeNotReady { volume: name.clone(), reason })?;
        }
        let content_digest = digest(&source);
        let (path, read_only) = match source {
            Source::EmptyDir { size_limit, .. } => {
                let path = dir.join(&name);
                let medium = medium(pod, &name)?;
                volumes::set_up_empty_dir(&path, &EmptyDir { medium, size_limit }).map_err(disk_error)?;
                // Like the kubelet, do this only once. After a reboot, it would make the pod's private keys readable by
                // the group, which PostgreSQL and OpenSSH refuse.
                if !in_use && let Some(gid) = fs_group(pod) {
                    volumes::apply_fs_group(&path, gid, FsGroupChangePolicy::OnRootMismatch, false)
                        .map_err(disk_error)?;
                }
                (path, false)
            }
            Source::Files { files, secret } => {
                let path = dir.join(&name);
                let medium = if secret { Medium::Memory } else { Medium::Disk };
                volumes::set_up_projected(&path, medium).map_err(disk_error)?;
                volumes::write_projected(&path, &files, fs_group(pod)).map_err(disk_error)?;
                (path, true)
            }
            Source::Image { image } => {
                mounts.insert(name, PodMount { read_only: true, image: Some(image), ..PodMount::default() });
                continue;
            }
            // fsGroup is never applied to a hostPath, even through a PVC.
            Source::HostPath { path, kind, read_only } => {
                let path = host
                    .csi
                    .host_path(&path)
                    .map_err(|reason| VolumeNotReady { volume: name.clone(), reason })?;
                host_path::check(&name, &path, &kind)?;
                if hides_sockets(pod, &name) {
                    (volumes::without_sockets(&path, &dir.join(&name)).map_err(disk_error)?, true)
                } else {
                    (path, read_only)
                }
            }
            Source::Plugin { .. } => continue,
        };
        mounts.insert(
            name,
            PodMount {
                path,
                read_only,
                is_projected: content_digest.is_some(),
                content_digest,
                ..PodMount::default()
            },
        );
    }
    Ok(mounts)
}

/// Returns whether the pod is a copy, and the volume is a `hostPath` instead of a PVC whose volume is one.
fn hides_sockets(pod: &Pod, name: &str) -> bool {
    annotation(&pod.metadata, HIDE_SOCKETS) == Some("true")
        && pod_volumes(pod).any(|volume| volume.name == name && volume.host_path.is_some())
}

fn medium(pod: &Pod, name: &str) -> Result<Medium, VolumeNotReady> {
    let volume = pod_volumes(pod).find(|volume| volume.name == name);
    let medium = volume.and_then(|volume| volume.empty_dir.as_ref()?.medium.as_deref()).unwrap_or_default();
    crate::resources::huge_pages::medium(pod, medium)
        .map_err(|reason| VolumeNotReady { volume: name.to_owned(), reason })
}

/// Returns whether an ephemeral container mounts a volume that no other has used, and that is not set up yet.
pub(crate) fn lacks_volume(pod: &Pod, mounts: &PodMounts) -> bool {
    pod_volumes(pod).any(|volume| !mounts.contains_key(&volume.name))
}

/// Returns a hash of a projected volume's files, or `None` for other volumes.
fn digest(source: &Source) -> Option<u64> {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    match source {
        Source::Files { files, .. } => Some(HASHER.hash_one(files)),
        _ => None,
    }
}

fn fs_group(pod: &Pod) -> Option<u32> {
    let context = pod.spec.as_ref()?.security_context.as_ref()?;
    u32::try_from(context.fs_group?).ok()
}

/// Applies the pod's `fsGroup`, if any, to a volume.
fn set_ownership(pod: &Pod, path: &Path) -> Result<(), VolumeError> {
    let Some(gid) = fs_group(pod) else { return Ok(()) };
    let context = pod.spec.as_ref().and_then(|s| s.security_context.as_ref());
    let policy = match context.and_then(|c| c.fs_group_change_policy.as_deref()) {
        Some("OnRootMismatch") => FsGroupChangePolicy::OnRootMismatch,
        _ => FsGroupChangePolicy::Always,
    };
    volumes::apply_fs_group(path, gid, policy, false)
}

/// Rewrites the Secret, ConfigMap and downward API volumes that have changed, and updates `mounts`. A failure in one
/// volume does not block the others.
///
/// # Errors
///
/// Returns the first failure. A terminating PVC is not an error, because the pod still has it mounted.
pub(crate) async fn refresh_files(
    host: &Arc<Host>,
    pod: &Arc<Pod>,
    mounts: &mut PodMounts,
) -> Result<(), SetUpError> {
    let (tokens, mut failure) = match host.tokens.for_pod(&host.client, pod).await {
        Ok(tokens) => (tokens, None),
        Err(missing) => (PodTokens::default(), Some(missing.into())),
    };
    let non_pvc_volumes = pod_volumes(pod).filter(|volume| !is_claim(volume));
    for planned in plan(host, pod, non_pvc_volumes, &tokens, true) {
        let written = match planned {
            Ok((name, source @ Source::Files { .. })) => {
                let Some(mount) = mounts.get_mut(&name) else { continue };
                if mount.content_digest == digest(&source) {
                    continue;
                }
                // If the write fails, the content is unknown.
                mount.content_digest = None;
                let host = Arc::clone(host);
                let pod = Arc::clone(pod);
                let written = blocking(move || set_up_built_in(&host, &pod, vec![(name, source)], true));
                written.await.map(|written| mounts.extend(written))
            }
            Ok(_) => Ok(()),
            Err(missing) => Err(missing.into()),
        };
        failure = failure.or(written.err());
    }
    failure.map_or(Ok(()), Err)
}
