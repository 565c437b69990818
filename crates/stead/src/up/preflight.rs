//! Preflight checks of the host, run before anything is started.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Result, bail};
use rustix::mount::{FsOpenFlags, fsopen};

/// The oldest kernel with all required features: openat2(2) for walking volumes and layers (5.6), clone3(2) into a v2
/// cgroup (5.7), close_range(2) in the shim (5.9), mount_setattr(2) for container mounts (5.12). Newer features have
/// fallbacks: `cgroup.kill` (5.14), tmpfs `noswap` (6.4), overlays through fsmount(2) (6.5).
const MIN_KERNEL: (u32, u32) = (5, 12);
/// The bridge netfilter sysctls, which exist once the module is loaded.
const BRIDGE_NETFILTER: &str = "/proc/sys/net/bridge";

/// Checks that this process may run containers on this kernel.
pub(super) fn check() -> Result<()> {
    if !nix::unistd::geteuid().is_root() {
        bail!("stead up must be run as root: it creates namespaces, mounts and cgroups (try sudo)");
    }
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    check_kernel(release.trim())?;
    // Opening the file system makes the kernel load the module.
    if fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC).is_err() {
        bail!("the kernel has no overlayfs: load it with `modprobe overlay`");
    }
    if !Path::new("/sys/fs/cgroup").is_dir() {
        bail!("no cgroups are mounted under /sys/fs/cgroup: mount the cgroup2 file system there");
    }
    load_bridge_netfilter();
    Ok(())
}

/// Loads `br_netfilter`, the only required module that the kernel does not load on demand. If that fails, the network
/// setup reports what does not work.
fn load_bridge_netfilter() {
    if Path::new(BRIDGE_NETFILTER).exists() {
        return;
    }
    let mut modprobe = Command::new("modprobe");
    modprobe.arg("br_netfilter").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    if let Err(error) = modprobe.status() {
        tracing::debug!("modprobe: {error}");
    }
}

fn check_kernel(release: &str) -> Result<()> {
    let mut numbers = release.split(['.', '-']).map(|part| part.parse::<u32>().unwrap_or(0));
    let version = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    if version < MIN_KERNEL {
        let (major, minor) = MIN_KERNEL;
        bail!("kernel {release} is too old for stead: it needs Linux {major}.{minor} or newer");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_kernel_versions_are_rejected() {
        for good in ["6.18.44-fc", "6.1.0-18-amd64", "5.12.0", "10.0"] {
            assert!(check_kernel(good).is_ok(), "{good}");
        }
        // Debian 11: no container would start.
        let error = check_kernel("5.10.0-28-amd64").unwrap_err().to_string();
        assert_eq!(error, "kernel 5.10.0-28-amd64 is too old for stead: it needs Linux 5.12 or newer");
    }
}
