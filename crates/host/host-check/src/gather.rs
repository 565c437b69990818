//! Reads the facts from the host.

pub(crate) mod api;
mod clock;
pub(crate) mod disk;
mod kernel;
mod ports;

use std::path::{Path, PathBuf};
use std::time::Duration;

use apimachinery::cidr::Family;
use cluster::dual_stack;
use cluster::state::ETCD_PORTS;
use futures::future::join_all;
use network::inspection::{Inbound, Inspection};
use network::{NetworkError, Obstacle, Transport};
use runtime::trial;

use crate::facts::{Api, Facts, Ipv6, NEEDS_ROOT, Observed, Ranges, Role};
use crate::target::Target;

/// The time after which a disk, a server or a program counts as unresponsive.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// Runs blocking work on another thread, and abandons it after [`TIMEOUT`].
pub(crate) async fn with_timeout<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    tokio::time::timeout(TIMEOUT, tokio::task::spawn_blocking(work)).await.ok()?.ok()
}

/// Finds a program on the PATH, or in the directories that only root's PATH has.
pub(crate) fn find_program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    dirs.map(|dir| dir.join(name)).find(|path| path.is_file())
}

/// Returns a file's text, which is empty if the file is unreadable.
fn read(path: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).trim().to_owned()
}

/// Returns whether nf_tables can be queried without loading its module.
pub(crate) fn is_nftables_active() -> bool {
    !kernel::Modules::read().is_unloaded("nf_tables")
        && network::inspection::supports_nftables() != Some(false)
}

pub(crate) async fn gather(target: &Target, api: Option<Observed<Api>>) -> Facts {
    let settings = &target.settings;
    let cluster = api.iter().flatten().next();
    let transport = settings.links.or(cluster.and_then(|api| api.transport)).unwrap_or_default();
    let has_peers =
        target.role != Role::Single || settings.links.is_some() || cluster.is_some_and(|api| api.nodes > 1);
    let dirs = disk::directories(&target.instance.dir).into_iter().chain(settings.volume_path.clone());
    let disks = dirs.map(|dir| {
        let data_dir = target.instance.dir.clone();
        async move { (dir.clone(), with_timeout(move || disk::examine(&dir, &data_dir)).await) }
    });
    let config = || target.network.as_ref().map_err(String::clone);
    Facts {
        data_dir: target.instance.dir.clone(),
        role: target.role,
        has_node: !settings.no_node,
        start_errors: target.start_errors.clone(),
        pid: target.pid,
        kernel: kernel::examine(),
        sandbox: try_sandbox(target).await,
        accepts_unconfined: settings.selinux.is_some(),
        thresholds: settings.pressure.config().thresholds,
        disks: join_all(disks).await,
        ports: config().map(|_| ports::examine(target)),
        ranges: config().and_then(|config| ranges(target, config)),
        ipv6: config().map(|_| ipv6(target)),
        firewall: config().and_then(|config| firewall(target, config, has_peers.then_some(transport))),
        transport,
        has_peers,
        is_clock_synchronised: clock::is_synchronised().map_err(|error| format!("adjtimex failed: {error}")),
        api,
    }
}

async fn try_sandbox(target: &Target) -> Observed<Option<trial::Failure>> {
    if target.settings.no_node {
        return Ok(None);
    }
    if !nix::unistd::geteuid().is_root() {
        return Err(NEEDS_ROOT.to_owned());
    }
    let command = target.instance.runtime().shim_command;
    with_timeout(move || trial::run(&command)).await.ok_or_else(|| "the trial timed out".to_owned())
}

fn ipv6(target: &Target) -> Ipv6 {
    let [_, services] = dual_stack::random_ranges();
    let flag = format!("--service-cidr {},{services}", target.settings.service_cidr.v4);
    Ipv6 {
        is_enabled: network::is_ipv6_enabled(),
        address: network::default_route_address(Family::V6),
        has_ipv4_route: network::default_route_address(Family::V4).is_some(),
        is_dual_stack: target.is_dual_stack,
        listen: target.listen(),
        fix: match target.role {
            Role::Worker => format!("on a server: stead up --restart {flag}"),
            _ if target.instance.has_state() => target.instance.command(&format!("up --restart {flag}")),
            _ => format!("start with {flag}"),
        },
    }
}

fn ranges(target: &Target, config: &network::Config) -> Observed<Ranges> {
    if !target.is_pod_cidr_known {
        return Err("the node gets its pod range when it joins; pass --pod-cidr to check one".to_owned());
    }
    let inspect = || {
        let inspection = Inspection::new(config)?;
        let conflicts = inspection.conflicts()?.iter().map(ToString::to_string).collect();
        let routing =
            if target.saved_pod_cidr == Some(config.pod_cidr) { inspection.routing()? } else { Vec::new() };
        Ok(Ranges { pods: config.pod_cidr.to_string(), conflicts, routing })
    };
    inspect().map_err(|error: NetworkError| error.to_string())
}

fn firewall(
    target: &Target,
    config: &network::Config,
    overlay: Option<Transport>,
) -> Observed<Vec<Obstacle>> {
    if !nix::unistd::geteuid().is_root() {
        return Err(NEEDS_ROOT.to_owned());
    }
    let inspection = Inspection::new(config).map_err(|error| error.to_string())?;
    let has_pods = !target.settings.no_node;
    let api = target.listen().filter(|listen| !listen.ip().is_loopback()).map(|listen| listen.port());
    let etcd = if target.has_etcd_ports { Vec::from(ETCD_PORTS) } else { Vec::new() };
    let kubelet =
        Some(target.settings.kubelet_port).filter(|port| *port != 0 && has_pods && overlay.is_some());
    let inbound = Inbound {
        address: target.node_ip(),
        tcp_ports: api.into_iter().chain(etcd).chain(kubelet).collect(),
        overlay_port: if has_pods {
            inspection.overlay_port().or(overlay.and_then(Transport::default_port))
        } else {
            None
        },
    };
    let mut obstacles = inspection
        .legacy_firewall(has_pods, &inbound)
        .map_err(|error| format!("cannot read iptables-legacy: {error}"))?;
    if is_nftables_active() {
        obstacles.extend(inspection.nftables(has_pods, &inbound).map_err(|error| error.to_string())?);
    }
    if has_pods {
        obstacles.extend(inspection.filtered_bridges());
        obstacles.extend(flushing_ruleset());
    }
    Ok(obstacles)
}

/// Reports a ruleset of the enabled `nftables.service` that removes stead's rules at each reload.
fn flushing_ruleset() -> Option<Obstacle> {
    let is_enabled = |target| {
        Path::new(&format!("/etc/systemd/system/{target}.target.wants/nftables.service")).is_symlink()
    };
    let is_flush = |line: &str| line.split_whitespace().take(2).eq(["flush", "ruleset"]);
    let mut files = ["/etc/nftables.conf", "/etc/sysconfig/nftables.conf"].into_iter();
    let file = files.find(|file| read(file).split(['\n', ';']).any(is_flush))?;
    ["sysinit", "multi-user"].into_iter().any(is_enabled).then(|| Obstacle {
        cause: format!(
            "{file} has `flush ruleset`, so each reload removes Services and NetworkPolicies until stead restores them, \
             and can reset connections"
        ),
        fix: format!(
            "in {file}, replace that line with `add table` and `delete table` for each of your own tables, such as \
             `inet filter`"
        ),
    })
}
