//! Service addresses: what `planner::service_proxy` says, as rules of the pods' network (kube-proxy's job).
//!
//! One loop asks what follows from the changes since the last time, claims the host's ports, tells the kernel, and
//! writes what came of it into the services' statuses. It wakes when something changes that matters, when others
//! change the firewall, and while a port is taken. Services that no change concerns are not looked at, however many
//! there are.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use network::{Frontend, Network, NetworkError, Protocol, RuleWatch, ServiceRule};
use planner::service_proxy::{
    FrontendKey, FrontendKind, HostAddresses, PendingChanges, PortError, Proxy, Rule,
};
use planner::{EventType, Key, overlay};
use tokio::io::unix::AsyncFd;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};

use crate::async_fd;
use crate::health_checks::HealthChecks;
use crate::host::{Host, now};

/// The pause after the kernel or the API refused; it doubles up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// How soon a port that somebody has is asked for again: nobody tells when it is free.
const PORT_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a container's end waits until no new connection is led to its pod. It takes a millisecond; a node
/// that cannot reach its kernel must still be able to end pods.
const ENDPOINT_REMOVAL_TIMEOUT: Duration = Duration::from_secs(1);

/// How others learn what the kernel has been told, and say what it is to hear of.
pub(crate) struct ProxySyncState {
    wake: Arc<Notify>,
    changed: Arc<Mutex<PendingChanges>>,
    are_addresses_stale: AtomicBool,
    requested_generation: AtomicU64,
    synced_generation: watch::Sender<u64>,
}

impl Default for ProxySyncState {
    fn default() -> Self {
        Self {
            wake: Arc::default(),
            changed: Arc::default(),
            are_addresses_stale: AtomicBool::new(false),
            requested_generation: AtomicU64::new(0),
            synced_generation: watch::Sender::new(0),
        }
    }
}

impl ProxySyncState {
    /// Makes the loop read the host's addresses again.
    pub(crate) fn addresses_changed(&self) {
        self.are_addresses_stale.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    /// Waits until the kernel knows what the world is like now for this pod: one that is terminating by now gets no
    /// new connections when this returns.
    pub(crate) async fn wait_for_sync(&self, pod: Key) {
        // Whoever waits may have seen the change before the loop was told of it.
        lock(&self.changed).record_pod(pod);
        let generation = self.requested_generation.fetch_add(1, Ordering::AcqRel) + 1;
        let mut synced = self.synced_generation.subscribe();
        self.wake.notify_one();
        if timeout(ENDPOINT_REMOVAL_TIMEOUT, synced.wait_for(|synced| *synced >= generation)).await.is_err() {
            tracing::warn!("the kernel's services are behind");
        }
    }
}

fn lock(changed: &Mutex<PendingChanges>) -> MutexGuard<'_, PendingChanges> {
    changed.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Keeps the rules current, for ever.
pub(crate) async fn run(host: Arc<Host>) {
    let (waker, changed) = (Arc::clone(&host.services.wake), Arc::clone(&host.services.changed));
    host.informers.on_change(move |_, change| {
        if lock(&changed).record(change) {
            waker.notify_one();
        }
    });
    let all = PendingChanges::all(&host.informers.world());
    lock(&host.services.changed).extend(all);
    let mut firewall_changes = FirewallChanges::open(&host);
    let addresses = host_addresses(&host);
    let mut is_status_writer = host.config.is_service_status_writer.clone();
    let mut proxy_loop = ProxyLoop {
        proxy: Proxy::new(&host.config.name, addresses.clone()),
        host,
        addresses,
        is_synced: false,
        health_checks: HealthChecks::default(),
        unbound_ports: BTreeSet::new(),
        backoff: INITIAL_BACKOFF,
    };
    loop {
        let retry = proxy_loop.sync().await;
        let retry = async {
            match retry {
                Some(after) => sleep_until(Instant::now() + after).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = proxy_loop.host.services.wake.notified() => {}
            () = retry => {}
            () = firewall_changes.next() => proxy_loop.restore().await,
            Ok(()) = is_status_writer.changed() => {
                let all = PendingChanges::all(&proxy_loop.host.informers.world());
                lock(&proxy_loop.host.services.changed).extend(all);
            }
        }
    }
}

/// What is so as far as the loop knows.
struct ProxyLoop {
    host: Arc<Host>,
    proxy: Proxy,
    addresses: HostAddresses,
    /// Whether the kernel has what the proxy said so far.
    is_synced: bool,
    health_checks: HealthChecks,
    /// Ports of health checks that somebody else had when they were tried last.
    unbound_ports: BTreeSet<u16>,
    /// Before the next try, should this one fail.
    backoff: Duration,
}

impl ProxyLoop {
    /// Brings everything up to date once. Answers with when to try again, if nothing wakes the loop before.
    async fn sync(&mut self) -> Option<Duration> {
        let generation = self.host.services.requested_generation.load(Ordering::Acquire);
        let changed = std::mem::take(&mut *lock(&self.host.services.changed));
        if self.host.services.are_addresses_stale.swap(false, Ordering::AcqRel) {
            self.addresses = host_addresses(&self.host);
        }
        self.addresses.other_nodes =
            overlay::load_balancer_nodes(&self.host.informers.world(), &self.host.config.name);
        self.proxy.update(&self.host.informers.world(), self.addresses.clone(), changed);
        self.reserve_ports().await;
        let (changes, failures) = self.proxy.sync_rules();
        let programmed = self.program_rules(changes).await;
        if programmed.is_ok() {
            self.host.services.synced_generation.send_replace(generation);
        }
        self.sync_health_checks(programmed.is_ok()).await;
        let written = self.report_status(&failures).await;
        match programmed.map_err(|error| error.to_string()).and(written) {
            Ok(()) => {
                self.backoff = INITIAL_BACKOFF;
                let retries = self.proxy.has_port_conflicts() || !self.unbound_ports.is_empty();
                retries.then_some(PORT_RETRY_INTERVAL)
            }
            Err(error) => {
                tracing::warn!("service addresses: {error}");
                let backoff = self.backoff;
                self.backoff = (backoff * 2).min(MAX_BACKOFF);
                Some(backoff)
            }
        }
    }

    /// Holds the host's ports, and finds out which ones somebody has.
    async fn reserve_ports(&mut self) {
        let reservations = self.proxy.take_reservations();
        if reservations.to_release.is_empty() && reservations.to_reserve.is_empty() {
            return;
        }
        let to_frontends = |frontends: &[FrontendKey]| frontends.iter().copied().map(frontend).collect();
        let failures = self
            .host
            .network
            .reserve_ports(to_frontends(&reservations.to_release), to_frontends(&reservations.to_reserve))
            .await;
        let in_use: Vec<FrontendKey> = reservations
            .to_reserve
            .into_iter()
            .filter(|target| failures.contains_key(&frontend(*target)))
            .collect();
        self.proxy.set_in_use(&in_use);
    }

    async fn program_rules(&mut self, changes: Vec<(FrontendKey, Option<Rule>)>) -> Result<(), NetworkError> {
        let network = &self.host.network;
        if !self.is_synced {
            network
                .set_services(self.proxy.rules().values().map(|rule| service_rule(network, rule)).collect())
                .await?;
            self.is_synced = true;
        } else if !changes.is_empty() {
            self.is_synced = false;
            let change = |(target, rule): (FrontendKey, Option<Rule>)| {
                (frontend(target), rule.as_ref().map(|rule| service_rule(network, rule)))
            };
            network.change_services(changes.into_iter().map(change).collect()).await?;
            self.is_synced = true;
        }
        Ok(())
    }

    /// Opens and closes the ports of health checks. Of one that somebody has, an event tells, once.
    async fn sync_health_checks(&mut self, is_healthy: bool) {
        let checks = self.proxy.health_checks();
        let bind_errors = self.health_checks.set(checks, is_healthy).await;
        for (port, error) in &bind_errors {
            if let Some(check) = checks.get(port).filter(|_| !self.unbound_ports.contains(port)) {
                let reason = "FailedToStartServiceHealthcheck";
                let node = &self.host.config.name;
                let message = format!(
                    "node {node} failed to start healthcheck {:?} on port {port}: {error}",
                    format!("{}/{}", check.owner.namespace, check.owner.name)
                );
                self.host.recorder.record(&check.owner, EventType::Warning, reason, &message);
            }
        }
        self.unbound_ports = bind_errors.into_keys().collect();
    }

    /// Writes the services' statuses. Of a pod whose host port is taken, an event tells.
    async fn report_status(&mut self, failures: &[PortError]) -> Result<(), String> {
        for failure in failures {
            let (owner, message) = (&failure.owner, &failure.message);
            self.host.recorder.record(owner, EventType::Warning, failure.reason, message);
        }
        if !*self.host.config.is_service_status_writer.borrow() {
            self.proxy.mark_statuses_written();
            return Ok(());
        }
        let plan = self.proxy.statuses(&self.host.informers.world(), now());
        match self.host.service_controller.executor.execute(&plan).await {
            Ok(()) => self.proxy.mark_statuses_written(),
            // The change that it is stale by wakes the loop, which then looks at the same services again.
            Err(error) if error.is_stale() => {}
            Err(error) => return Err(error.to_string()),
        }
        Ok(())
    }

    /// Puts everything back after somebody changed the firewall.
    async fn restore(&mut self) {
        tracing::info!("others changed the firewall: putting the network's rules back");
        let obstacles = self.host.network.obstacles();
        match self.host.network.restore_rules().await {
            // The node's status tells of firewalls that keep pods from something.
            Ok(()) if self.host.network.obstacles() != obstacles => self.host.status_changed.notify_one(),
            Ok(()) => {}
            Err(error) => {
                tracing::warn!("rules of the network: {error}");
                // The next turn sets everything, and begins with what is missing.
                self.is_synced = false;
            }
        }
    }
}

/// News of the firewall.
struct FirewallChanges {
    watch: Option<(RuleWatch, AsyncFd<OwnedFd>)>,
    /// When the change that was read last is to be told.
    due: Option<Instant>,
    last: Option<Instant>,
    backoff: Duration,
}

impl FirewallChanges {
    fn open(host: &Host) -> Self {
        let open = || {
            let watch = host.network.watch_rules().map_err(|error| error.to_string())?;
            let fd = watch.as_fd().try_clone_to_owned().and_then(async_fd::watch);
            Ok::<_, String>((watch, fd.map_err(|error| error.to_string())?))
        };
        let watch = open().inspect_err(|error| tracing::warn!("changes of the firewall go unseen: {error}"));
        Self { watch: watch.ok(), due: None, last: None, backoff: Duration::ZERO }
    }

    /// Waits until others have changed something that the rules depend on. Changes soon after each other are
    /// told ever later: who flushes again and again is not raced. May be dropped and called again.
    async fn next(&mut self) {
        let due = match self.due {
            Some(due) => due,
            None => {
                self.read().await;
                let now = Instant::now();
                let is_recent = self.last.is_some_and(|last| now.duration_since(last) < MAX_BACKOFF);
                self.backoff = if is_recent {
                    (self.backoff * 2).clamp(INITIAL_BACKOFF, MAX_BACKOFF)
                } else {
                    Duration::ZERO
                };
                *self.due.insert(now + self.backoff)
            }
        };
        sleep_until(due).await;
        self.due = None;
        self.last = Some(Instant::now());
    }

    async fn read(&mut self) {
        loop {
            let Some((watch, fd)) = &mut self.watch else { return std::future::pending().await };
            let Ok(mut ready) = fd.readable().await else { return std::future::pending().await };
            ready.clear_ready();
            match watch.changed_by_others() {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!("changes of the firewall go unseen: {error}");
                    self.watch = None;
                }
            }
        }
    }
}

fn frontend(target: FrontendKey) -> Frontend {
    let protocol = match target.protocol {
        "UDP" => Protocol::Udp,
        "SCTP" => Protocol::Sctp,
        _ => Protocol::Tcp,
    };
    Frontend { address: target.address, protocol, port: target.port }
}

fn service_rule(network: &Network, rule: &Rule) -> ServiceRule {
    ServiceRule {
        frontend: frontend(rule.frontend),
        endpoints: rule.endpoints.clone(),
        drops_when_empty: rule.drops_when_empty,
        affinity: rule.affinity,
        sources: rule.source_ranges.clone(),
        pods_only: rule.kind == FrontendKind::ClusterIp
            && rule.frontend.address.is_some_and(|address| !network.is_own_service(address)),
    }
}

/// The host's addresses as they are now; others know it by the one that its default route begins with.
fn host_addresses(host: &Host) -> HostAddresses {
    let v4 = |address| if let IpAddr::V4(address) = address { Some(address) } else { None };
    let all = network::own_addresses().into_iter().flatten().filter_map(v4).collect();
    HostAddresses { primary: host.host_network.load_balancer_address(), all, other_nodes: Vec::new() }
}
