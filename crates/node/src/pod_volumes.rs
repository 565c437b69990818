//! Sets up and tears down a pod's volumes and files on the host.
//!
//! They are all in the pod's directory: `volumes/<name>`, `etc/`, `logs/<container>/<attempt>.log` and `messages/`. PVC
//! data is stored elsewhere and only mounted into containers.

mod projected_size;

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use k8s_openapi::api::core::v1::{Container, Pod, Volume};
use node_plan::pod_actions::ContainerId;
use runtime::{Device, Mount, Propagation};
use volumes::{EmptyDir, FsGroupChangePolicy, Medium, VolumeError};

use crate::etc_files;
use crate::host::{Host, host_name};
use crate::resolver::Resolver;
use crate::sub_path;
use crate::tokens::PodTokens;
use crate::volume_plan::{Source, VolumeNotReady, source};

/// The host's resolver configuration, and systemd-resolved's list of upstream servers.
const HOST_RESOLV_CONF: &str = "/etc/resolv.conf";
const RESOLVED_RESOLV_CONF: &str = "/run/systemd/resolve/resolv.conf";
/// The host's static hostname table.
const HOST_HOSTS: &str = "/etc/hosts";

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
pub(crate) async fn prepare(host: &Arc<Host>, pod: &Arc<Pod>, in_use: bool) -> Result<PodMounts, SetUpError> {
    let tokens = host.tokens.for_pod(&host.client, pod).await?;
    let planned = plan(host, pod, pod_volumes(pod), &tokens, in_use).into_iter().collect::<Result<_, _>>()?;
    let (host, pod) = (Arc::clone(host), Arc::clone(pod));
    blocking(move || set_up_all(&host, &pod, planned, in_use)).await
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let result = tokio::task::spawn_blocking(work).await;
    result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

fn pod_volumes(pod: &Pod) -> impl Iterator<Item = &Volume> {
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten())
}

/// Resolves the source of each volume, or reports its missing dependency.
fn plan<'p>(
    host: &Host,
    pod: &'p Pod,
    volumes: impl Iterator<Item = &'p Volume>,
    tokens: &PodTokens,
    in_use: bool,
) -> Vec<Result<(String, Source), VolumeNotReady>> {
    let ip = pod.status.as_ref().and_then(|s| s.pod_ip.clone()).unwrap_or_default();
    let context = host.downward_context(&ip);
    let world = host.informers.world();
    if let Err(too_large) = projected_size::check(pod, &world, context) {
        return vec![Err(too_large)];
    }
    volumes
        .map(|volume| Ok((volume.name.clone(), source(pod, volume, &world, tokens, context, in_use)?)))
        .collect()
}

fn set_up_all(
    host: &Host,
    pod: &Pod,
    planned: Vec<(String, Source)>,
    in_use: bool,
) -> Result<PodMounts, SetUpError> {
    let dir = volumes_dir(host, pod.metadata.uid.as_deref().unwrap_or_default());
    let mut mounts = PodMounts::new();
    for (name, source) in planned {
        let disk_error = |error| SetUpError::Disk { volume: name.clone(), source: error };
        let chown_if_unused = |path: &Path| if in_use { Ok(()) } else { set_ownership(pod, path) };
        let content_digest = digest(&source);
        let (path, read_only) = match source {
            Source::EmptyDir { size_limit, .. } => {
                let (path, medium) = (dir.join(&name), medium(pod, &name)?);
                volumes::set_up_empty_dir(&path, &EmptyDir { medium, size_limit }).map_err(disk_error)?;
                chown_if_unused(&path).map_err(disk_error)?;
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
                check_host_path(&name, &path, &kind)?;
                (path, read_only)
            }
            Source::Claim { path: Some(path), .. } if !path.exists() => {
                let reason = format!("path {} does not exist", path.display());
                return Err(VolumeNotReady { volume: name, reason }.into());
            }
            Source::Claim { volume, path, read_only, is_device: true } => {
                let path = match path {
                    Some(path) => path,
                    None => host.volumes.device(&volume).map_err(disk_error)?,
                };
                mounts.insert(name, PodMount { path, read_only, is_device: true, ..PodMount::default() });
                continue;
            }
            Source::Claim { volume, path, read_only, is_device: false } => {
                let path = match path {
                    Some(path) => path,
                    None => host.volumes.path(&volume).map_err(disk_error)?,
                };
                if !read_only {
                    chown_if_unused(&path).map_err(disk_error)?;
                }
                (path, read_only)
            }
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

fn medium(pod: &Pod, name: &str) -> Result<Medium, VolumeNotReady> {
    let volume = pod_volumes(pod).find(|volume| volume.name == name);
    let medium = volume.and_then(|volume| volume.empty_dir.as_ref()?.medium.as_deref()).unwrap_or_default();
    crate::resources::huge_pages::medium(pod, medium)
        .map_err(|reason| VolumeNotReady { volume: name.to_owned(), reason })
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

/// Checks a hostPath against its `type`. Without a type, a missing path is created as a directory, as container
/// runtimes do (containerd's `WithMounts`).
fn check_host_path(volume: &str, path: &Path, kind: &str) -> Result<(), SetUpError> {
    use std::os::unix::fs::FileTypeExt;
    let path_error = |reason: String| SetUpError::HostPath {
        volume: volume.to_owned(),
        path: path.to_owned(),
        why: reason,
    };
    let create_error = |error: std::io::Error| path_error(format!("cannot be created: {error}"));
    let is_missing = std::fs::metadata(path).is_err();
    match kind {
        "" | "DirectoryOrCreate" if is_missing => std::fs::create_dir_all(path).map_err(create_error)?,
        "FileOrCreate" if is_missing => std::fs::File::create(path).map(drop).map_err(create_error)?,
        _ => {}
    }
    let file_type = std::fs::metadata(path).map_err(|_| path_error("does not exist".to_owned()))?.file_type();
    let (is_expected_type, type_name) = match kind {
        "Directory" | "DirectoryOrCreate" => (file_type.is_dir(), "directory"),
        "File" | "FileOrCreate" => (file_type.is_file(), "file"),
        "Socket" => (file_type.is_socket(), "socket"),
        "CharDevice" => (file_type.is_char_device(), "character device"),
        "BlockDevice" => (file_type.is_block_device(), "block device"),
        _ => (true, ""),
    };
    if is_expected_type { Ok(()) } else { Err(path_error(format!("is not a {type_name}"))) }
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
    let is_claim = |volume: &Volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some();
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
                let (host, pod) = (Arc::clone(host), Arc::clone(pod));
                let written = blocking(move || set_up_all(&host, &pod, vec![(name, source)], true));
                written.await.map(|written| mounts.extend(written))
            }
            Ok(_) => Ok(()),
            Err(missing) => Err(missing.into()),
        };
        failure = failure.or(written.err());
    }
    failure.map_or(Ok(()), Err)
}

/// Removes the pod's volumes. PVC data is kept.
pub(crate) async fn teardown(host: &Arc<Host>, uid: &str) -> Result<(), VolumeError> {
    host.tokens.remove_pod(uid);
    remove(volumes_dir(host, uid)).await
}

/// Removes the remaining files of a finished pod without a sandbox, including volumes that a crash left behind.
pub(crate) async fn keep_only_logs(host: &Arc<Host>, uid: &str) -> Result<(), VolumeError> {
    teardown(host, uid).await?;
    remove(host.pod_dir(uid).join("messages")).await
}

/// Removes the logs of a finished pod.
pub(crate) async fn remove_logs(host: &Host, uid: &str) -> Result<(), VolumeError> {
    remove(host.pod_dir(uid).join("logs")).await
}

/// Removes the pod's directory, including its logs.
pub(crate) async fn remove_pod_dir(host: &Arc<Host>, uid: &str) -> Result<(), VolumeError> {
    host.tokens.remove_pod(uid);
    remove(host.pod_dir(uid)).await
}

async fn remove(path: PathBuf) -> Result<(), VolumeError> {
    blocking(move || volumes::tear_down(&path)).await
}

/// Removes the directories of unknown pods, left by a crash between their termination and their cleanup.
pub(crate) async fn remove_orphaned_dirs(host: &Arc<Host>, known: &HashSet<String>) {
    let Ok(entries) = std::fs::read_dir(&host.config.pods_dir) else { return };
    let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    for uid in names.filter(|uid| !known.contains(uid)) {
        match remove_pod_dir(host, &uid).await {
            Ok(()) => tracing::info!(%uid, "removed an orphaned pod directory"),
            Err(error) => tracing::warn!(%uid, "{error}"),
        }
    }
}

/// Removes the log and termination message of a run that is no longer needed.
pub(crate) async fn remove_run_files(host: &Host, uid: &str, id: &ContainerId) -> std::io::Result<()> {
    let log = log_path(host, uid, id);
    let rotated = runtime::shim::rotated_paths(&log);
    for path in [log, message_path(host, uid, id)].into_iter().chain(rotated) {
        match tokio::fs::remove_file(path).await {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Removes the logs of all runs but `id`, which is about to begin, and the one before it.
pub(crate) async fn remove_older_logs(host: &Host, uid: &str, id: &ContainerId) -> std::io::Result<()> {
    for attempt in logged_attempts(host, uid, &id.name) {
        if attempt + 1 < id.attempt {
            remove_run_files(host, uid, &ContainerId { name: id.name.clone(), attempt }).await?;
        }
    }
    Ok(())
}

/// Returns the attempts of a container that have a log, in any order.
pub(crate) fn logged_attempts(host: &Host, uid: &str, container: &str) -> Vec<u32> {
    let entries = std::fs::read_dir(log_dir(host, uid, container));
    let names = entries.into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.filter_map(|name| name.to_str()?.strip_suffix(".log")?.parse().ok()).collect()
}

/// Writes the pod's hosts, hostname and resolv.conf files, each atomically. Existing files are kept, because the
/// sandbox's containers use them and may have changed them.
pub(crate) async fn write_etc_files(host: &Arc<Host>, pod: &Arc<Pod>, ip: &str) -> std::io::Result<()> {
    let (host, pod, ip) = (Arc::clone(host), Arc::clone(pod), ip.to_owned());
    blocking(move || write_etc_files_blocking(&host, &pod, &ip)).await
}

fn write_etc_files_blocking(host: &Host, pod: &Pod, ip: &str) -> std::io::Result<()> {
    let dir = host.pod_dir(pod.metadata.uid.as_deref().unwrap_or_default()).join("etc");
    let config = &host.config;
    let [resolv_conf, resolved] = [HOST_RESOLV_CONF, RESOLVED_RESOLV_CONF]
        .map(|path| std::fs::read_to_string(path).unwrap_or_default());
    let host_dns = Resolver::for_host(&resolv_conf, &resolved);
    let host_names = std::fs::read_to_string(HOST_HOSTS).unwrap_or_default();
    let dns = config.cluster_dns.to_string();
    let hostname = etc_files::hostname(pod, &host_name(), &config.cluster_domain);
    let hostname = hostname.map_err(std::io::Error::other)?;
    std::fs::create_dir_all(&dir)?;
    let files = [
        ("hosts", etc_files::hosts(pod, ip, &config.cluster_domain, &host_names)),
        ("hostname", format!("{hostname}\n")),
        ("resolv.conf", Resolver::for_pod(pod, &dns, &config.cluster_domain, host_dns).to_string()),
    ];
    for (name, text) in files {
        let path = dir.join(name);
        if !path.exists() {
            atomic_file::write_unsynced(&path, text.as_bytes(), 0o644)?;
        }
    }
    Ok(())
}

/// Removes the files created by [`write_etc_files`] when their sandbox is removed.
pub(crate) async fn remove_etc_files(host: &Host, uid: &str) -> std::io::Result<()> {
    match tokio::fs::remove_dir_all(host.pod_dir(uid).join("etc")).await {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Returns the mounts for the /etc files, except those that the container mounts itself.
pub(crate) fn etc_mounts(host: &Host, pod: &Pod, container: &Container) -> Vec<Mount> {
    let dir = host.pod_dir(pod.metadata.uid.as_deref().unwrap_or_default()).join("etc");
    let is_mounted = |path: &Path| {
        container.volume_mounts.iter().flatten().any(|mount| Path::new(&mount.mount_path) == path)
    };
    // The kubelet's /etc/hosts is always writable; containerd's other two files follow the root file system.
    let read_only =
        container.security_context.as_ref().and_then(|c| c.read_only_root_filesystem) == Some(true);
    [("hosts", false), ("hostname", read_only), ("resolv.conf", read_only)]
        .into_iter()
        .map(|(name, read_only)| (dir.join(name), Path::new("/etc").join(name), read_only))
        .filter(|(_, destination, _)| !is_mounted(destination))
        .map(|(source, destination, read_only)| Mount { source, destination, read_only, ..Mount::default() })
        .collect()
}

/// Returns the container's volume mounts. Each `subPath` is first bind-mounted under the pod's volume directory, again
/// for every run. `env` is used to expand `subPathExpr`.
pub(crate) fn container_mounts(
    host: &Host,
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
        let (relative_path, mut layers) = (sub_path::resolve_sub_path(mount, env)?, Vec::new());
        let source = match (&volume.image, relative_path) {
            (Some(image), relative_path) => {
                layers = image_layers(host, image)?;
                relative_path.unwrap_or_default().into()
            }
            (None, None) => volume.path.clone(),
            (None, Some(relative_path)) => {
                // This is not a valid volume name, so it cannot collide.
                let target = volumes_dir(host, uid).join(".subpaths").join(&container.name);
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
            destination: PathBuf::from(&mount.mount_path),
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

fn image_layers(host: &Host, image: &str) -> Result<Vec<PathBuf>, String> {
    let resolved = host
        .images
        .resolve(image)
        .ok_or_else(|| format!("image {image} is no longer present on the node"))?;
    if resolved.layers.is_empty() {
        return Err(format!("image {image} has no files"));
    }
    Ok(resolved.layers)
}

fn bind_sub_path(volume: &PodMount, relative_path: &str, target: &Path) -> std::io::Result<PathBuf> {
    if volume.is_projected && !volume.path.join(relative_path).exists() {
        sub_path::create_empty_dir(target)
    } else {
        sub_path::bind(&volume.path, relative_path, target)
    }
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

/// Returns the log directory of a container.
pub(crate) fn log_dir(host: &Host, uid: &str, container: &str) -> PathBuf {
    host.pod_dir(uid).join("logs").join(container)
}

/// Returns the log file of one run.
pub(crate) fn log_path(host: &Host, uid: &str, id: &ContainerId) -> PathBuf {
    log_dir(host, uid, &id.name).join(format!("{}.log", id.attempt))
}

fn message_path(host: &Host, uid: &str, id: &ContainerId) -> PathBuf {
    host.pod_dir(uid).join("messages").join(format!("{}.{}", id.name, id.attempt))
}

/// Creates the termination message file for a run.
pub(crate) fn termination_message(host: &Host, uid: &str, id: &ContainerId) -> std::io::Result<PathBuf> {
    use std::os::unix::fs::PermissionsExt;
    let path = message_path(host, uid, id);
    std::fs::create_dir_all(host.pod_dir(uid).join("messages"))?;
    std::fs::File::create(&path)?;
    // Writable by any container user (0666, as upstream). The parent directory is private.
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o666))?;
    Ok(path)
}
