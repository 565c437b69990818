//! Hosts of a test: the real stead runs on each, with a data directory of its own.

use std::fs::File;
use std::ops::{Deref, Index};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use nix::sched::{CloneFlags, setns};

use super::Stead;
use super::stead::root;

/// How many there were in this process: data directories have names of their own.
static HOST_GROUP_COUNT: AtomicU32 = AtomicU32::new(0);

/// A host. Dropping the last handle removes it.
pub(crate) struct Host {
    host: Arc<hosts::Host>,
    dir: PathBuf,
    /// Its stead.
    binary: Mutex<PathBuf>,
}

impl Host {
    /// Where its stead keeps everything.
    pub(super) fn data_dir(&self) -> PathBuf {
        self.dir.join(self.name())
    }

    /// The stead that is installed there.
    pub(crate) fn binary(&self) -> PathBuf {
        self.binary.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Installs another one, for what is started from now on.
    pub(crate) fn install(&self, binary: &Path) {
        binary.clone_into(&mut self.binary.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Lets this thread, and those that it starts, use the host's network instead of the machine's.
    pub(crate) fn enter_network(&self) {
        let network = File::open(format!("/proc/{}/ns/net", self.process())).expect("a network");
        setns(network, CloneFlags::CLONE_NEWNET).expect("root may");
    }

    /// Takes its network away for good: whoever asks for another host hears at once that there is no way.
    pub(super) fn leave_network(&self) {
        // Without it all takes longer, and no more.
        let _ = self.command("ip").args(["link", "set", "eth0", "down"]).status();
    }

    /// Pulls its cable, or puts it back.
    pub(crate) fn set_link_up(&self, is_up: bool) {
        self.host.set_link_up(is_up).expect("a cable");
    }
}

impl Deref for Host {
    type Target = hosts::Host;

    fn deref(&self) -> &hosts::Host {
        &self.host
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // The last one removes it; whatever else is in there has said so itself.
        let _ = std::fs::remove_dir(&self.dir);
    }
}

/// Hosts that reach each other: `a`, `b`, `c`, … at 10.0.0.1, 10.0.0.2, 10.0.0.3, …
pub(crate) struct Hosts {
    hosts: Vec<Arc<Host>>,
    bridge: hosts::Hosts,
}

impl Hosts {
    /// So many.
    pub(crate) fn new(count: u8) -> Self {
        let dir = root().join(format!(
            "hosts-{}-{}",
            std::process::id(),
            HOST_GROUP_COUNT.fetch_add(1, Ordering::Relaxed)
        ));
        std::fs::create_dir_all(&dir).expect("a folder");
        let bridge = hosts::Hosts::new(count, &root()).expect("hosts");
        let host = |number| {
            let binary = Mutex::new(env!("CARGO_BIN_EXE_stead").into());
            Arc::new(Host { host: bridge.share(number), dir: dir.clone(), binary })
        };
        Self { hosts: (0..count.into()).map(host).collect(), bridge }
    }

    /// How many they are.
    pub(crate) fn count(&self) -> usize {
        self.hosts.len()
    }

    /// One of them, for somebody else.
    pub(crate) fn share(&self, host: usize) -> Arc<Host> {
        Arc::clone(&self.hosts[host])
    }

    /// Lets a host reach the pods of another one.
    pub(crate) fn route(&self, from: usize, to: usize) {
        self[from].add_route_to_pods(&self[to]).expect("a route");
    }

    /// A place for a machine with a kernel of its own, which is called and reached like one host more.
    pub(crate) fn vm_port(&self) -> hosts::VmPort {
        self.bridge.add_vm_port().expect("a tap device")
    }

    /// The stead that a kubeconfig leads to, spoken to from a host.
    pub(crate) fn connect(&self, host: usize, kubeconfig: &str) -> Stead {
        Stead::connect(&self.hosts[host], kubeconfig)
    }

    /// Starts a stead on a host, as `stead up` does, that the others reach at port 6443.
    pub(crate) fn up(&self, host: usize, images: &[&str], flags: &[&str]) -> Stead {
        let listen = format!("--listen={}:6443", self[host].address());
        Stead::start_on(&self.hosts[host], &["up"], images, &[&[&*listen], flags].concat())
    }

    /// Lets a host join, by the line that `stead node token` printed elsewhere.
    pub(crate) fn join(&self, host: usize, line: &str, images: &[&str], flags: &[&str]) -> Stead {
        let subcommand: Vec<&str> = line.split_whitespace().skip(1).collect();
        Stead::start_on(&self.hosts[host], &subcommand, images, flags)
    }
}

impl Index<usize> for Hosts {
    type Output = Host;

    fn index(&self, host: usize) -> &Host {
        &self.hosts[host]
    }
}
