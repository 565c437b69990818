//! Shim startup: leaves the daemon's session, cgroups and descriptors, and creates the pod's namespaces.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use apimachinery::sysctl::{self, Namespace};
use nix::sched::CloneFlags;
use nix::sys::prctl;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType};
use nix::unistd;

use super::mount_namespace::MountNamespace;
use super::protocol::ShimError;
use super::shared_memory::SharedMemory;
use super::{sys, user_namespace};
use crate::cgroup::Hierarchies;
use crate::record::SandboxRecord;
use crate::{IdRange, SandboxConfig};

/// The resources of a shim that is ready to serve.
pub(super) struct ShimContext {
    /// The sandbox record written by the daemon.
    pub(super) record: SandboxRecord,
    /// The host's cgroup hierarchies.
    pub(super) hierarchies: Hierarchies,
    /// The request socket.
    pub(super) listener: UnixListener,
    /// SIGCHLD and SIGTERM.
    pub(super) signals: SignalFd,
    /// The pod's `/dev/shm`.
    pub(super) shared_memory: SharedMemory,
    /// An empty mount namespace.
    pub(super) empty_mounts: MountNamespace,
}

/// Makes this process the shim of the sandbox in `dir`.
pub(super) fn set_up(
    dir: &Path,
    record: SandboxRecord,
    hierarchies: Hierarchies,
    empty_mounts: MountNamespace,
) -> Result<ShimContext, ShimError> {
    let context = |operation: &'static str| move |e: io::Error| ShimError::system(operation, e);
    match sys::join_new_keyring() {
        // A kernel without keyrings, or a container around stead that hides them.
        Err(error) if [libc::ENOSYS, libc::EPERM].contains(&error.raw_os_error().unwrap_or(0)) => {}
        result => result.map_err(context("leaving the keyring"))?,
    }
    detach(&hierarchies, &record.shim_cgroup()).map_err(context("detaching from the daemon"))?;
    let log = OpenOptions::new().append(true).create(true).open(dir.join("shim.log"));
    log.and_then(|log| sys::redirect(&log.into(), 2)).map_err(context("opening the shim's log"))?;
    let mut mask = SigSet::empty();
    mask.add(Signal::SIGCHLD);
    mask.add(Signal::SIGTERM);
    let signals = mask
        .thread_block()
        .and_then(|()| SignalFd::with_flags(&mask, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK))
        .map_err(|e| ShimError::system("setting up signal handling", e))?;
    enter_namespaces(&record.config)?;
    let pod_root = record.config.user_namespace.map(|range| range.first);
    let shared_memory = SharedMemory::new(&empty_mounts, record.config.host_ipc, pod_root)
        .map_err(context("creating the pod's shared memory"))?;
    // Remove a stale socket; the daemon has verified that its shim is dead.
    let _ = fs::remove_file(&record.socket);
    let listener = UnixListener::bind(&record.socket)
        .and_then(|listener| listener.set_nonblocking(true).map(|()| listener))
        .map_err(|e| ShimError::system(format!("listening on {}", record.socket.display()), e))?;
    Ok(ShimContext { record, hierarchies, listener, signals, shared_memory, empty_mounts })
}

/// Writes the startup result to the pipe, which the daemon reads until EOF.
pub(super) fn report(ready_pipe: OwnedFd, result: Result<(), &ShimError>) -> io::Result<()> {
    File::from(ready_pipe).write_all(&serde_json::to_vec(&result.err())?)
}

/// Redirects stdin and stdout to /dev/null.
pub(super) fn detach_stdio() -> io::Result<()> {
    let null: OwnedFd = File::options().read(true).write(true).open("/dev/null")?.into();
    sys::redirect(&null, 0)?;
    sys::redirect(&null, 1)
}

/// Moves this process, already in the v2 `cgroup`, into its own session and v1 cgroups, and makes it a subreaper.
fn detach(hierarchies: &Hierarchies, cgroup: &str) -> io::Result<()> {
    unistd::setsid()?;
    // Set the process name, which would otherwise be the descriptor number that it was executed from.
    prctl::set_name(c"stead-shim")?;
    hierarchies.join_v1_for_processes(cgroup)?;
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    // Protect the small shim from the OOM killer, so that it outlives its containers. Root may lack the capability for
    // this.
    let _ = fs::write("/proc/self/oom_score_adj", "-998");
    Ok(())
}

/// Moves this process into the pod's new namespaces, and configures them.
pub(super) fn enter_namespaces(config: &SandboxConfig) -> Result<(), ShimError> {
    let mut flags = CloneFlags::CLONE_NEWUTS;
    if !config.host_ipc {
        flags |= CloneFlags::CLONE_NEWIPC;
    }
    if !config.host_network {
        flags |= CloneFlags::CLONE_NEWNET;
    }
    let created = match config.user_namespace {
        Some(range) => user_namespace::create(range, flags),
        None => nix::sched::unshare(flags).map_err(io::Error::from),
    };
    created.map_err(|e| ShimError::system("creating the pod's namespaces", e))?;
    unistd::sethostname(&config.hostname)
        .map_err(|e| ShimError::system(format!("setting the host name {:?}", config.hostname), e))?;
    if !config.host_network {
        bring_loopback_up().map_err(|e| ShimError::system("bringing the loopback interface up", e))?;
    }
    set_sysctls(config)
}

/// Default sysctls that let any user in a pod's network namespace bind ports below 1024 and ping, as in containerd 2
/// (`enable_unprivileged_ports`, `enable_unprivileged_icmp`) and Docker.
const DEFAULT_SYSCTLS: [(&str, &str); 2] =
    [("net.ipv4.ip_unprivileged_port_start", "0"), ("net.ipv4.ping_group_range", "0 2147483647")];

/// Sets the defaults where the host allows it, and then the pod's own sysctls, without which it must not start.
fn set_sysctls(config: &SandboxConfig) -> Result<(), ShimError> {
    let defaults = if config.host_network { &[][..] } else { &DEFAULT_SYSCTLS };
    for (name, value) in defaults {
        // The defaults only grant privileges, so a pod is no less isolated without them.
        if let Err(error) = set_sysctl(name, value, config) {
            super::log_line(&format!("skipping a default: {}", error.message()));
        }
    }
    config.sysctls.iter().try_for_each(|(name, value)| set_sysctl(name, value, config))
}

/// Sets a namespaced sysctl, and rejects a host-wide one.
fn set_sysctl(name: &str, value: &str, config: &SandboxConfig) -> Result<(), ShimError> {
    let operation = || format!("setting the sysctl {name}");
    let file = namespaced_sysctl_path(name, config.host_network, config.host_ipc)
        .ok_or_else(|| ShimError::system(operation(), "it is not namespaced and would affect the host"))?;
    write_sysctl(&file, value, config.user_namespace).map_err(|e| ShimError::system(operation(), e))
}

/// Writes a sysctl as if from inside the pod's user namespace, if it has one.
fn write_sysctl(file: &Path, value: &str, users: Option<IdRange>) -> io::Result<()> {
    let Some(range) = users else { return fs::write(file, value) };
    if file.ends_with("ping_group_range") {
        let host_id = |id: &str| id.parse().map(|id| user_namespace::host_id(users, id).to_string());
        let ids: Result<Vec<_>, _> = value.split_whitespace().map(host_id).collect();
        return fs::write(file, ids.map_err(io::Error::other)?.join(" "));
    }
    match fs::write(file, value) {
        // Newer kernels reserve the IPC sysctls for the pod's root, and older ones for the host's.
        Err(e) if e.kind() == io::ErrorKind::PermissionDenied => {
            user_namespace::as_pod_root(range, || fs::write(file, value))
        }
        written => written,
    }
}

/// Returns the path of a sysctl in one of the pod's own namespaces. The daemon has already validated the name; this is
/// the final check against path traversal.
fn namespaced_sysctl_path(name: &str, host_network: bool, host_ipc: bool) -> Option<PathBuf> {
    let is_namespaced = match sysctl::namespace(name)? {
        Namespace::Network => !host_network,
        Namespace::Ipc => !host_ipc,
    };
    is_namespaced.then(|| sysctl::path(name)).flatten().map(|path| Path::new("/proc/sys").join(path))
}

/// One RTM_NEWLINK message that sets IFF_UP on interface 1, which is `lo` in every network namespace
/// (rtnetlink(7)).
fn bring_loopback_up() -> io::Result<()> {
    let flags = SockFlag::SOCK_CLOEXEC;
    let socket =
        nix::sys::socket::socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?;
    let up = libc::IFF_UP.unsigned_abs();
    let mut message = Vec::with_capacity(32);
    message.extend(32_u32.to_ne_bytes()); // nlmsghdr: length
    message.extend(libc::RTM_NEWLINK.to_ne_bytes());
    message.extend(5_u16.to_ne_bytes()); // NLM_F_REQUEST | NLM_F_ACK
    message.extend([0; 8]); // sequence, port
    message.extend([0; 4]); // ifinfomsg: family, padding, type
    message.extend(1_i32.to_ne_bytes()); // index
    message.extend(up.to_ne_bytes()); // flags
    message.extend(up.to_ne_bytes()); // the flags to change
    let fd = std::os::fd::AsRawFd::as_raw_fd(&socket);
    nix::sys::socket::send(fd, &message, MsgFlags::empty())?;
    let mut response = [0; 64];
    let len = File::from(socket).read(&mut response)?;
    // nlmsghdr (16 bytes), then nlmsgerr, whose first field is the negative error number, or 0.
    match response[..len].get(16..20).and_then(|b| b.try_into().ok()).map(i32::from_ne_bytes) {
        Some(0) => Ok(()),
        Some(error) => Err(io::Error::from_raw_os_error(-error)),
        None => Err(io::Error::other("the netlink response is too short")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_pod_s_own_sysctls_have_a_file() {
        let file = |name| namespaced_sysctl_path(name, false, false).map(|path| path.display().to_string());
        assert_eq!(file("net.core.somaxconn").unwrap(), "/proc/sys/net/core/somaxconn");
        assert_eq!(file("kernel/shmmax").unwrap(), "/proc/sys/kernel/shmmax");
        for name in
            ["vm.swappiness", "kernel.core_pattern", "net/../kernel/core_pattern", "net...kernel.panic"]
        {
            assert_eq!(file(name), None, "{name}");
        }
        assert_eq!(namespaced_sysctl_path("net.core.somaxconn", true, false), None);
        assert_eq!(namespaced_sysctl_path("kernel.shmmax", false, true), None);
    }
}
