//! The files in a pod's directory besides its volumes: `etc/`, `logs/<container>/<attempt>.log` and `messages/`.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container, Pod};
use node_plan::pod_actions::ContainerId;
use pod_logs::PodState;
use runtime::Mount;

use crate::host::{Host, host_name};
use crate::resolver::Resolver;
use crate::work::blocking;
use crate::{etc_files, log_history};

/// The host's resolver configuration, and systemd-resolved's list of upstream servers.
const HOST_RESOLV_CONF: &str = "/etc/resolv.conf";
const RESOLVED_RESOLV_CONF: &str = "/run/systemd/resolve/resolv.conf";
/// The host's static hostname table.
const HOST_HOSTS: &str = "/etc/hosts";

/// Archives the log and removes the termination message of a run that is no longer needed.
pub(crate) async fn remove_run_files(host: &Arc<Host>, uid: &str, id: &ContainerId) -> std::io::Result<()> {
    log_history::archive(host, uid, Some(id.clone())).await;
    let log = log_path(host, uid, id);
    let rotated = runtime::shim::rotated_paths(&log);
    for path in [log, message_path(host, uid, id)].into_iter().chain(rotated) {
        match tokio::fs::remove_file(path).await {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    host.var_log.push(uid, PodState::Active);
    Ok(())
}

/// Archives the logs of all runs but `id`, which is about to begin, and the one before it.
pub(crate) async fn remove_older_logs(host: &Arc<Host>, uid: &str, id: &ContainerId) -> std::io::Result<()> {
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
pub(crate) async fn write_etc_files(host: &Arc<Host>, pod: &Arc<Pod>, ips: &[IpAddr]) -> std::io::Result<()> {
    let (host, pod, ips) = (Arc::clone(host), Arc::clone(pod), ips.to_vec());
    blocking(move || write_etc_files_blocking(&host, &pod, &ips)).await
}

fn write_etc_files_blocking(host: &Host, pod: &Pod, ips: &[IpAddr]) -> std::io::Result<()> {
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
        ("hosts", etc_files::hosts(pod, ips, &config.cluster_domain, &host_names)),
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

/// Removes the files created by [`write_etc_files`], which belong to one sandbox.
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

/// Returns the log directory of a container.
pub(crate) fn log_dir(host: &Host, uid: &str, container: &str) -> PathBuf {
    pod_logs::live_dir(host.data_dir(), uid).join(container)
}

/// Returns the log file of one run.
pub(crate) fn log_path(host: &Host, uid: &str, id: &ContainerId) -> PathBuf {
    log_dir(host, uid, &id.name).join(format!("{}.log", id.attempt))
}

pub(crate) fn message_path(host: &Host, uid: &str, id: &ContainerId) -> PathBuf {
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
