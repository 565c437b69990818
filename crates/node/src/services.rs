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
use planner::service_proxy::{Changed, HostAddresses, Place, Proxy, Purpose, Refusal, Rule};
use planner::{EventType, Key, machines};
use tokio::io::unix::AsyncFd;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};

use crate::async_fd;
use crate::health_checks::HealthChecks;
use crate::host::{Host, now};

/// The pause after the kernel or the API refused; it doubles up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// How soon a port that somebody has is asked for again: nobody tells when it is free.
const TAKEN_PAUSE: Duration = Duration::from_secs(1);
/// How long a container's end waits until no new connection is led to its pod. It takes a millisecond; a node
/// that cannot reach its kernel must still be able to end pods.
const WITHDRAWN_WITHIN: Duration = Duration::from_secs(1);

/// How others learn what the kernel has been told, and say what it is to hear of.
pub(crate) struct Told {
    wake: Arc<Notify>,
    changed: Arc<Mutex<Changed>>,
    are_addresses_stale: AtomicBool,
    asked: AtomicU64,
    done: watch::Sender<u64>,
}

impl Default for Told {
    fn default() -> Self {
        Self {
            wake: Arc::default(),
            changed: Arc::default(),
            are_addresses_stale: AtomicBool::new(false),
            asked: AtomicU64::new(0),
            done: watch::Sender::new(0),
        }
    }
}

impl Told {
    /// Makes the loop read the host's addresses again.
    pub(crate) fn addresses_changed(&self) {
        self.are_addresses_stale.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    /// Waits until the kernel knows what the world is like now for this pod: one that is terminating by now gets no
    /// new connections when this returns.
    pub(crate) async fn settled(&self, pod: Key) {
        // Whoever waits may have seen the change before the loop was told of it.
        lock(&self.changed).note_pod(pod);
        let turn = self.asked.fetch_add(1, Ordering::AcqRel) + 1;
        let mut done = self.done.subscribe();
        self.wake.notify_one();
        if timeout(WITHDRAWN_WITHIN, done.wait_for(|done| *done >= turn)).await.is_err() {
            tracing::warn!("the kernel's services are behind");
        }
    }
}

fn lock(changed: &Mutex<Changed>) -> MutexGuard<'_, Changed> {
    changed.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Keeps the rules current, for ever.
pub(crate) async fn run(host: Arc<Host>) {
    let (waker, changed) = (Arc::clone(&host.services.wake), Arc::clone(&host.services.changed));
    host.informers.on_change(move |_, change| {
        if lock(&changed).note(change) {
            waker.notify_one();
        }
    });
    let all = Changed::all(&host.informers.world());
    lock(&host.services.changed).extend(all);
    let mut news = News::open(&host);
    let addresses = host_addresses(&host);
    let mut tells = host.config.tells_of_services.clone();
    let mut loop_ = Loop {
        proxy: Proxy::new(&host.config.name, addresses.clone()),
        host,
        addresses,
        is_known: false,
        health_checks: HealthChecks::default(),
        unanswered: BTreeSet::new(),
        pause: FIRST_PAUSE,
    };
    loop {
        let again = loop_.turn().await;
        let again = async {
            match again {
                Some(after) => sleep_until(Instant::now() + after).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = loop_.host.services.wake.notified() => {}
            () = again => {}
            () = news.next() => loop_.restore().await,
            Ok(()) = tells.changed() => {
                let all = Changed::all(&loop_.host.informers.world());
                lock(&loop_.host.services.changed).extend(all);
            }
        }
    }
}

/// What is so as far as the loop knows.
struct Loop {
    host: Arc<Host>,
    proxy: Proxy,
    addresses: HostAddresses,
    /// Whether the kernel has what the proxy said so far.
    is_known: bool,
    health_checks: HealthChecks,
    /// Ports of health checks that somebody else had when they were tried last.
    unanswered: BTreeSet<u16>,
    /// Before the next try, should this one fail.
    pause: Duration,
}

impl Loop {
    /// Brings everything up to date once. Answers with when to try again, if nothing wakes the loop before.
    async fn turn(&mut self) -> Option<Duration> {
        let turn = self.host.services.asked.load(Ordering::Acquire);
        let changed = std::mem::take(&mut *lock(&self.host.services.changed));
        if self.host.services.are_addresses_stale.swap(false, Ordering::AcqRel) {
            self.addresses = host_addresses(&self.host);
        }
        self.addresses.others = machines::balancers(&self.host.informers.world(), &self.host.config.name);
        self.proxy.update(&self.host.informers.world(), self.addresses.clone(), changed);
        self.claim().await;
        let (changes, refused) = self.proxy.decide();
        let told = self.tell_kernel(changes).await;
        if told.is_ok() {
            self.host.services.done.send_replace(turn);
        }
        self.answer_health_checks(told.is_ok()).await;
        let written = self.tell_people(&refused).await;
        match told.map_err(|error| error.to_string()).and(written) {
            Ok(()) => {
                self.pause = FIRST_PAUSE;
                let retries = self.proxy.is_missing_ports() || !self.unanswered.is_empty();
                retries.then_some(TAKEN_PAUSE)
            }
            Err(error) => {
                tracing::warn!("service addresses: {error}");
                let pause = self.pause;
                self.pause = (pause * 2).min(LONGEST_PAUSE);
                Some(pause)
            }
        }
    }

    /// Holds the host's ports, and finds out which ones somebody has.
    async fn claim(&mut self) {
        let claims = self.proxy.claims();
        if claims.given_up.is_empty() && claims.wanted.is_empty() {
            return;
        }
        let all = |places: &[Place]| places.iter().copied().map(frontend).collect();
        let refused = self.host.network.reserve_ports(all(&claims.given_up), all(&claims.wanted)).await;
        let taken: Vec<Place> =
            claims.wanted.into_iter().filter(|at| refused.contains_key(&frontend(*at))).collect();
        self.proxy.set_taken(&taken);
    }

    async fn tell_kernel(&mut self, changes: Vec<(Place, Option<Rule>)>) -> Result<(), NetworkError> {
        let network = &self.host.network;
        if !self.is_known {
            network
                .set_services(self.proxy.rules().values().map(|rule| service_rule(network, rule)).collect())
                .await?;
            self.is_known = true;
        } else if !changes.is_empty() {
            self.is_known = false;
            let change = |(at, rule): (Place, Option<Rule>)| {
                (frontend(at), rule.as_ref().map(|rule| service_rule(network, rule)))
            };
            network.change_services(changes.into_iter().map(change).collect()).await?;
            self.is_known = true;
        }
        Ok(())
    }

    /// Opens and closes the ports of health checks. Of one that somebody has, an event tells, once.
    async fn answer_health_checks(&mut self, is_healthy: bool) {
        let checks = self.proxy.health_checks();
        let closed = self.health_checks.set(checks, is_healthy).await;
        for (port, error) in &closed {
            if let Some(check) = checks.get(port).filter(|_| !self.unanswered.contains(port)) {
                let reason = "FailedToStartServiceHealthcheck";
                let node = &self.host.config.name;
                let message = format!(
                    "node {node} failed to start healthcheck {:?} on port {port}: {error}",
                    format!("{}/{}", check.owner.namespace, check.owner.name)
                );
                self.host.recorder.record(&check.owner, EventType::Warning, reason, &message);
            }
        }
        self.unanswered = closed.into_keys().collect();
    }

    /// Writes the services' statuses. Of a pod whose host port is taken, an event tells.
    async fn tell_people(&mut self, refused: &[Refusal]) -> Result<(), String> {
        for refusal in refused {
            let (owner, message) = (&refusal.owner, &refusal.message);
            self.host.recorder.record(owner, EventType::Warning, refusal.reason, message);
        }
        if !*self.host.config.tells_of_services.borrow() {
            self.proxy.told();
            return Ok(());
        }
        let plan = self.proxy.statuses(&self.host.informers.world(), now());
        match self.host.balancer.executor.execute(&plan).await {
            Ok(()) => self.proxy.told(),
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
            Ok(()) if self.host.network.obstacles() != obstacles => self.host.news.notify_one(),
            Ok(()) => {}
            Err(error) => {
                tracing::warn!("rules of the network: {error}");
                // The next turn sets everything, and begins with what is missing.
                self.is_known = false;
            }
        }
    }
}

/// News of the firewall.
struct News {
    watch: Option<(RuleWatch, AsyncFd<OwnedFd>)>,
    /// When the change that was read last is to be told.
    due: Option<Instant>,
    last: Option<Instant>,
    pause: Duration,
}

impl News {
    fn open(host: &Host) -> Self {
        let open = || {
            let watch = host.network.watch_rules().map_err(|error| error.to_string())?;
            let fd = watch.as_fd().try_clone_to_owned().and_then(async_fd::watch);
            Ok::<_, String>((watch, fd.map_err(|error| error.to_string())?))
        };
        let watch = open().inspect_err(|error| tracing::warn!("changes of the firewall go unseen: {error}"));
        Self { watch: watch.ok(), due: None, last: None, pause: Duration::ZERO }
    }

    /// Waits until others have changed something that the rules depend on. Changes soon after each other are
    /// told ever later: who flushes again and again is not raced. May be dropped and called again.
    async fn next(&mut self) {
        let due = match self.due {
            Some(due) => due,
            None => {
                self.read().await;
                let now = Instant::now();
                let soon = self.last.is_some_and(|last| now.duration_since(last) < LONGEST_PAUSE);
                self.pause =
                    if soon { (self.pause * 2).clamp(FIRST_PAUSE, LONGEST_PAUSE) } else { Duration::ZERO };
                *self.due.insert(now + self.pause)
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

fn frontend(at: Place) -> Frontend {
    let protocol = match at.protocol {
        "UDP" => Protocol::Udp,
        "SCTP" => Protocol::Sctp,
        _ => Protocol::Tcp,
    };
    Frontend { address: at.address, protocol, port: at.port }
}

fn service_rule(network: &Network, rule: &Rule) -> ServiceRule {
    ServiceRule {
        frontend: frontend(rule.at),
        endpoints: rule.endpoints.clone(),
        drops_when_empty: rule.drops_when_empty,
        affinity: rule.affinity,
        sources: rule.sources.clone(),
        pods_only: rule.purpose == Purpose::ClusterIp
            && rule.at.address.is_some_and(|address| !network.is_own_service(address)),
    }
}

/// The host's addresses as they are now; others know it by the one that its default route begins with.
fn host_addresses(host: &Host) -> HostAddresses {
    let v4 = |address| if let IpAddr::V4(address) = address { Some(address) } else { None };
    let all = network::own_addresses().into_iter().flatten().filter_map(v4).collect();
    HostAddresses { main: host.host_network.load_balancer_address(), all, others: Vec::new() }
}
