//! Three servers, each with its own clock and disk, and the faults that are injected into them.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::config::Kubeconfig;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::json;

use crate::harness::{
    CpuLimit, Disk, Host, Hosts, PacketLoss, Stead, Suspended, WallClock, etcd_of, throttle, until,
};
use crate::servers::{healthy_leader, start_three};

pub(super) const SERVERS: usize = 3;
/// The clock steps, in seconds.
const CLOCK_STEPS: [i64; 4] = [-400 * 86_400, -1800, 400 * 86_400, 3600];
const LOSS_PERCENT: u8 = 10;
const DELAY: Duration = Duration::from_millis(100);
const JITTER: Duration = Duration::from_millis(50);

/// Partitions and loss affect only traffic between servers, so clients still reach a deposed leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Partition,
    /// Separates the server from only one of the others.
    PartialPartition,
    DropInbound,
    DropOutbound,
    Loss,
    Delay,
    SuspendStead,
    SuspendEtcd,
    /// Kills stead and etcd, and disconnects the host.
    PowerCut,
    ClockJump,
    FullDisk,
    /// Limits each server, with its etcd, to a tenth of a core.
    LimitCpu,
    /// Two faults at once, so that a new leader starts under overload.
    LimitCpuAndSuspendStead,
}

pub(super) const FAULTS: [Fault; 13] = [
    Fault::Partition,
    Fault::PartialPartition,
    Fault::DropInbound,
    Fault::DropOutbound,
    Fault::Loss,
    Fault::Delay,
    Fault::SuspendStead,
    Fault::SuspendEtcd,
    Fault::PowerCut,
    Fault::ClockJump,
    Fault::FullDisk,
    Fault::LimitCpu,
    Fault::LimitCpuAndSuspendStead,
];

/// The field order stops the servers before their hosts, clocks and disks are removed.
pub(super) struct Cluster {
    servers: [Stead; SERVERS],
    hosts: Hosts,
    clocks: [WallClock; SERVERS],
    disks: [Disk; SERVERS],
}

impl Cluster {
    pub(super) fn start() -> Self {
        // Hosts inherit only earlier mounts, and none below the tests' directory.
        let disks = [(); SERVERS].map(|()| Disk::new_in(Path::new("/dev/shm"), "640m"));
        let (clocks, hosts) = ([(); SERVERS].map(|()| WallClock::new()), Hosts::new(4));
        for (host, disk) in disks.iter().enumerate() {
            hosts[host].store_data_on(disk);
        }
        let mut servers = start_three(&hosts, &[], &[]);
        for (clock, server) in clocks.iter().zip(&mut servers) {
            clock.attach(server);
            healthy_leader(server);
        }
        if !WallClock::is_attached(&servers[0]) {
            println!("warning: clock jumps have no effect on a statically linked binary");
        }
        Self { servers, hosts, clocks, disks }
    }

    pub(super) fn client_host(&self) -> Arc<Host> {
        self.hosts.share(SERVERS)
    }

    pub(super) fn kubeconfigs(&self) -> Vec<Kubeconfig> {
        self.servers
            .iter()
            .map(|server| Kubeconfig::read_from(server.kubeconfig()).expect("a kubeconfig"))
            .collect()
    }

    /// Waits until all servers are healthy, and returns the leader.
    pub(super) fn leader(&self) -> usize {
        healthy_leader(&self.servers[0])
    }

    /// Returns how often the servers have logged `message`.
    pub(super) fn count_logged(&self, message: &str) -> usize {
        let log = |server: &Stead| fs::read_to_string(server.dir().with_extension("log")).expect("a log");
        self.servers.iter().map(|server| log(server).matches(message).count()).sum()
    }

    /// Injects a fault, and reverts it after `length`.
    pub(super) fn inject(&mut self, fault: Fault, target: usize, length: Duration, rng: &mut StdRng) {
        let others = [1, 2].map(|offset| (target + offset) % SERVERS);
        let (inbound, outbound) = (others.map(|other| (other, target)), others.map(|other| (target, other)));
        let lose = |links: &[(usize, usize)], percent| {
            hold(
                links.iter().map(|link| PacketLoss::new(&self.hosts, *link, percent)).collect::<Vec<_>>(),
                length,
            );
        };
        match fault {
            Fault::Partition => lose(&[inbound, outbound].concat(), 100),
            Fault::PartialPartition => {
                let other = rng.random_range(0..others.len());
                lose(&[inbound[other], outbound[other]], 100);
            }
            Fault::DropInbound => lose(&inbound, 100),
            Fault::DropOutbound => lose(&outbound, 100),
            Fault::Loss => lose(&[inbound, outbound].concat(), LOSS_PERCENT),
            Fault::Delay => self.delay(target, length),
            Fault::SuspendStead => hold(Suspended::new(self.daemon(target)), length),
            Fault::SuspendEtcd => hold(Suspended::new(self.etcd(target)), length),
            Fault::PowerCut => {
                let etcd = self.etcd(target);
                self.hosts[target].set_link_up(false);
                kill(etcd, Signal::SIGKILL).expect("etcd runs");
                self.servers[target].kill();
                throttle(length);
                self.hosts[target].set_link_up(true);
                self.servers[target].up();
            }
            Fault::ClockJump => {
                let step = CLOCK_STEPS[rng.random_range(0..CLOCK_STEPS.len())];
                print!("by {step} s, ");
                self.clocks[target].step(step);
                throttle(length);
                self.clocks[target].step(-step);
            }
            Fault::FullDisk => {
                let filler = self.disks[target].fill(0);
                // etcd preallocates its log, so only the growth of its database needs space.
                let (server, data) = (&self.servers[others[0]], "x".repeat(900_000));
                let large = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "large"}, "data": {"x": data}});
                server.run_with_stdin("create -f -", &large.to_string());
                throttle(length);
                server.try_run("delete configmap large");
                fs::remove_file(filler).expect("the filler exists");
            }
            Fault::LimitCpu | Fault::LimitCpuAndSuspendStead => {
                let _suspended = (fault != Fault::LimitCpu).then(|| Suspended::new(self.daemon(target)));
                hold(
                    [0, 1, 2].map(|server| CpuLimit::new(&[self.daemon(server), self.etcd(server)])),
                    length,
                );
            }
        }
    }

    fn delay(&self, target: usize, length: Duration) {
        let (host, sockets) = (&self.hosts[target], tempfile::tempdir().expect("a directory"));
        let delay = host.delay_link(DELAY, JITTER, sockets.path()).expect("a delayed link");
        until("the delayed link carries packets", || {
            let sent = Instant::now();
            let ping =
                self.hosts[SERVERS].command("busybox").args(["ping", "-c1", "-W2", &host.address()]).output();
            ping.expect("busybox runs").status.success() && sent.elapsed() >= DELAY
        });
        hold(delay, length);
    }

    fn daemon(&self, server: usize) -> Pid {
        Pid::from_raw(self.servers[server].pid().cast_signed())
    }

    fn etcd(&self, server: usize) -> Pid {
        etcd_of(&self.servers[server].dir().join("etcd"))
    }
}

/// Keeps a fault in effect for `length`.
fn hold<T>(_fault: T, length: Duration) {
    throttle(length);
}
