//! Simulated hosts, each running the real stead with its own data directory.

use std::fs::File;
use std::ops::{Deref, Index};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use nix::sched::{CloneFlags, setns};
use parking_lot::Mutex;
use test_hosts::Stack;

use super::stead::root;
use super::{Disk, Stead, stead_binary};

/// The number of `Hosts` created in this process, used for unique directory names.
static HOST_GROUP_COUNT: AtomicU32 = AtomicU32::new(0);

/// A host. Dropping the last handle removes it.
pub(crate) struct Host {
    host: Arc<test_hosts::Host>,
    dir: PathBuf,
    /// The stead binary installed on this host.
    binary: Mutex<PathBuf>,
}

impl Host {
    /// Returns the data directory of this host's stead.
    pub(super) fn data_dir(&self) -> PathBuf {
        self.dir.join(self.name())
    }

    /// Makes the data directory a symlink to `disk`.
    pub(crate) fn store_data_on(&self, disk: &Disk) {
        let dir = disk.path().join("data");
        std::fs::create_dir(&dir).expect("a directory");
        std::os::unix::fs::symlink(dir, self.data_dir()).expect("a symlink");
    }

    /// Makes an existing directory the data directory.
    pub(crate) fn adopt_data(&self, dir: &Path) {
        std::fs::rename(dir, self.data_dir()).expect("a data directory");
    }

    /// Returns the path of the installed stead binary.
    pub(crate) fn binary(&self) -> PathBuf {
        self.binary.lock().clone()
    }

    /// Installs another binary for processes started from now on.
    pub(crate) fn install(&self, binary: &Path) {
        binary.clone_into(&mut self.binary.lock());
    }

    /// Moves the calling thread, and the threads it later spawns, into the host's network namespace.
    pub(crate) fn enter_network(&self) {
        let network = File::open(format!("/proc/{}/ns/net", self.process())).expect("a network");
        setns(network, CloneFlags::CLONE_NEWNET).expect("root has the permission");
    }

    /// Takes the host's interface down permanently, so that connections to other hosts fail immediately.
    pub(super) fn leave_network(&self) {
        // A failure here only makes teardown slower.
        let _ = self.command("ip").args(["link", "set", "eth0", "down"]).status();
    }

    /// Connects or disconnects the host's network link.
    pub(crate) fn set_link_up(&self, is_up: bool) {
        self.host.set_link_up(is_up).expect("a cable");
    }
}

impl Deref for Host {
    type Target = test_hosts::Host;

    fn deref(&self) -> &test_hosts::Host {
        &self.host
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // The symlink of `store_data_on`, if any.
        let _ = std::fs::remove_file(self.data_dir());
        // This succeeds only for the last host. Anything else left in the directory has already been reported.
        let _ = std::fs::remove_dir(&self.dir);
    }
}

/// Hosts that reach each other: `a`, `b`, `c`, … at 10.0.0.1, 10.0.0.2, 10.0.0.3, …
pub(crate) struct Hosts {
    hosts: Vec<Arc<Host>>,
    bridge: test_hosts::Hosts,
}

impl Hosts {
    /// Creates `count` hosts with IPv4 only.
    pub(crate) fn new(count: u8) -> Self {
        Self::with_stack(count, Stack::Ipv4)
    }

    /// Creates `count` hosts that also have the addresses `2001:db8::1`, `2001:db8::2`, …
    pub(crate) fn dual_stack(count: u8) -> Self {
        Self::with_stack(count, Stack::Dual)
    }

    /// Like `dual_stack`, without IPv4 addresses or routes.
    pub(crate) fn ipv6_only(count: u8) -> Self {
        Self::with_stack(count, Stack::Ipv6)
    }

    fn with_stack(count: u8, stack: Stack) -> Self {
        let dir = root().join(format!(
            "hosts-{}-{}",
            std::process::id(),
            HOST_GROUP_COUNT.fetch_add(1, Ordering::Relaxed)
        ));
        std::fs::create_dir_all(&dir).expect("a folder");
        let bridge = test_hosts::Hosts::with_stack(count, stack, &root()).expect("hosts");
        let host = |number| {
            let binary = Mutex::new(stead_binary().into());
            Arc::new(Host { host: bridge.share(number), dir: dir.clone(), binary })
        };
        Self { hosts: (0..count.into()).map(host).collect(), bridge }
    }

    /// Returns the number of hosts.
    pub(crate) fn count(&self) -> usize {
        self.hosts.len()
    }

    /// Returns a shared handle to a host.
    pub(crate) fn share(&self, host: usize) -> Arc<Host> {
        Arc::clone(&self.hosts[host])
    }

    /// Adds a route from host `from` to the pods of host `to`.
    pub(crate) fn route(&self, from: usize, to: usize) {
        self[from].add_route_to_pods(&self[to]).expect("a route");
    }

    /// Creates a tap device for a virtual machine, which is named and addressed like an additional host.
    pub(crate) fn vm_port(&self) -> test_hosts::VmPort {
        self.bridge.add_vm_port().expect("a tap device")
    }

    /// Returns a handle that runs commands on `host` against the cluster of `kubeconfig`.
    pub(crate) fn connect(&self, host: usize, kubeconfig: &str) -> Stead {
        Stead::connect(&self.hosts[host], kubeconfig)
    }

    /// Runs `stead up` on a host, listening on port 6443.
    pub(crate) fn up(&self, host: usize, images: &[&str], flags: &[&str]) -> Stead {
        let listen = format!("--listen={}", self[host].endpoint(6443));
        self.start_with_ranges(host, &["up"], images, &[&[&*listen], flags].concat())
    }

    /// Joins a host with the command line that `stead node token` printed.
    pub(crate) fn join(&self, host: usize, line: &str, images: &[&str], flags: &[&str]) -> Stead {
        let subcommand: Vec<&str> = line.split_whitespace().skip(1).collect();
        self.start_with_ranges(host, &subcommand, images, flags)
    }

    /// Runs a `stead up` or `stead join` command line on a host, without adding addresses or ranges.
    pub(crate) fn start(&self, host: usize, line: &str, images: &[&str]) -> Stead {
        let subcommand: Vec<&str> = line.split_whitespace().skip(1).collect();
        Stead::start_on(&self.hosts[host], &subcommand, images, &[])
    }

    /// Adds the host's ranges to `flags`. They include IPv6 if the host has it and `flags` contains no range.
    fn start_with_ranges(&self, host: usize, subcommand: &[&str], images: &[&str], flags: &[&str]) -> Stead {
        let host = &self.hosts[host];
        let has = |name: &str| flags.iter().any(|flag| flag.starts_with(name));
        let has_ipv6 = host.stack() != Stack::Ipv4 && !has("--pod-cidr") && !has("--service-cidr");
        let ipv6 = if has_ipv6 { format!(",{}", host.pod_cidr_v6()) } else { String::new() };
        let pods = format!("--pod-cidr={}{ipv6}", host.pod_cidr());
        let mut flags = flags.to_vec();
        flags.extend((!has("--pod-cidr")).then_some(&*pods));
        flags.extend(
            (has_ipv6 && subcommand == ["up"]).then_some("--service-cidr=10.43.0.0/16,fd00:43::/112"),
        );
        Stead::start_on(host, subcommand, images, &flags)
    }
}

impl Index<usize> for Hosts {
    type Output = Host;

    fn index(&self, host: usize) -> &Host {
        &self.hosts[host]
    }
}
