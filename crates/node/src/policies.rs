//! NetworkPolicies: what `planner::network_policy` says, as rules of the pods' network.
//!
//! A pod's worker asks for its rules before it gives the pod an address, so that they are there before its first
//! packet; everything else is brought up to date by a loop that wakes when something changes that matters. The rules
//! lie in the kernel and hold while stead is down.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use network::{
    AllowRule, DirectionRules, NamedPort, NetworkError, Peer, PodRules, Policy, PolicyErrors, Port, Protocol,
};
use planner::network_policy::failures::{NOT_PROGRAMMED, PROGRAMMED};
use planner::network_policy::{self as compiled, Direction, Enforcer, PendingChanges};
use planner::world::object_ref;
use planner::{EventType, Key};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::host::{Host, lock};

/// The pause after the kernel refused; it doubles up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// The policies of one node.
pub(crate) struct Policies {
    wake: Arc<Notify>,
    changed: Arc<Mutex<PendingChanges>>,
    /// Held until the kernel knows what it said: changes arrive there in their order.
    rules: tokio::sync::Mutex<Rules>,
}

struct Rules {
    enforcer: Enforcer,
    /// Whether the kernel has taken all that the enforcer said.
    is_synced: bool,
}

impl Policies {
    /// For the node of this name.
    pub(crate) fn new(node: &str) -> Self {
        let rules = Rules { enforcer: Enforcer::for_node(node), is_synced: false };
        Self { wake: Arc::default(), changed: Arc::default(), rules: tokio::sync::Mutex::new(rules) }
    }
}

/// Tells the kernel of all policies, and listens from now on. No pod may get an address before.
pub(crate) async fn start(host: &Host) {
    let (waker, changed) = (Arc::clone(&host.policies.wake), Arc::clone(&host.policies.changed));
    let node = host.config.name.clone();
    host.informers.on_change(move |_, change| {
        if lock(&changed).record(change, &node) {
            waker.notify_one();
        }
    });
    *lock(&host.policies.changed) = PendingChanges::all();
    if let Err(error) = sync(host, None).await {
        tracing::error!("{error}");
    }
}

/// Keeps the rules current, for ever.
pub(crate) async fn run(host: Arc<Host>) {
    let mut errors = host.network.policy_errors();
    let mut reported = PolicyErrors::new();
    let (mut backoff, mut retry_at) = (INITIAL_BACKOFF, None);
    loop {
        // Changes are applied during the backoff too: a failed policy must not delay others.
        let is_retry = tokio::select! {
            () = host.policies.wake.notified() => false,
            Ok(()) = errors.changed() => false,
            () = sleep_until(retry_at.unwrap_or_else(Instant::now)), if retry_at.is_some() => true,
        };
        let mut result = sync(&host, None).await;
        if is_retry && result.is_ok() {
            result = host.network.change_policies(Changes::new()).await;
        }
        if let Err(error) = &result {
            tracing::error!("{error}");
        }
        let current = errors.borrow_and_update().clone();
        if is_retry || current != reported {
            report(&host, &reported, &current);
            reported = current;
        }
        if result.is_ok() && reported.is_empty() {
            (backoff, retry_at) = (INITIAL_BACKOFF, None);
        } else if is_retry || retry_at.is_none() {
            retry_at = Some(Instant::now() + backoff);
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }
}

/// Records an event for each policy that failed or recovered, and triggers an update of the node's condition.
fn report(host: &Host, previous: &PolicyErrors, current: &PolicyErrors) {
    let record = |policy: &str, event_type, reason, message: &str| {
        let Some((namespace, name)) = policy.split_once('/') else { return };
        if let Some(policy) = host.informers.world().network_policies.get(namespace, name) {
            host.recorder.record(&object_ref(&**policy), event_type, reason, message);
        }
    };
    for (policy, error) in current {
        record(policy, EventType::Warning, NOT_PROGRAMMED, error);
    }
    for policy in previous.keys().filter(|policy| !current.contains_key(*policy)) {
        record(policy, EventType::Normal, PROGRAMMED, &format!("programmed on node {}", host.config.name));
    }
    if previous != current {
        host.status_changed.notify_one();
    }
}

/// Returns when the kernel knows what follows from the world as it is now, for this pod in any case. It fails for a pod
/// that rules are about and that they would not hold for.
pub(crate) async fn sync(host: &Host, pod: Option<Key>) -> Result<(), NetworkError> {
    let mut rules = host.policies.rules.lock().await;
    let mut changed = std::mem::take(&mut *lock(&host.policies.changed));
    if let Some(pod) = &pod {
        changed.record_pod(pod.clone());
    }
    let changes = rules.enforcer.update(&host.informers.world(), changed);
    if changes.is_empty() && rules.is_synced {
        return Ok(());
    }
    rules.is_synced = false;
    match host.network.change_policies(convert_changes(changes)).await {
        Ok(()) => rules.is_synced = true,
        Err(error) => {
            // The loop schedules the retries.
            if pod.is_some() {
                host.policies.wake.notify_one();
            }
            if pod.is_none_or(|pod| !rules.enforcer.is_unrestricted(&pod)) {
                return Err(error);
            }
        }
    }
    Ok(())
}

type Changes<R> = BTreeMap<String, Option<R>>;

fn convert_changes(changes: Changes<compiled::PodRules>) -> Changes<PodRules> {
    // What is the same for many pods is said once.
    let mut cache = CompileCache::default();
    changes.into_iter().map(|(uid, new)| (uid, new.map(|new| pod_rules(&new, &mut cache)))).collect()
}

/// Compiles each gate and each policy once.
#[derive(Default)]
struct CompileCache {
    direction_rules: HashMap<*const compiled::DirectionRules, Arc<DirectionRules>>,
    policies: BTreeMap<(Direction, Arc<Key>), Arc<Policy>>,
}

impl CompileCache {
    fn get(
        &mut self,
        direction: Direction,
        direction_rules: &Arc<compiled::DirectionRules>,
    ) -> Arc<DirectionRules> {
        let policy = |key: &Arc<Key>| {
            let compile = || {
                let allow_rules: Vec<AllowRule> =
                    direction_rules.rules.iter().filter(|rule| rule.policy == *key).map(allow_rule).collect();
                Arc::new(Policy::new(&format!("{}/{}", key.namespace, key.name), &allow_rules))
            };
            Arc::clone(self.policies.entry((direction, Arc::clone(key))).or_insert_with(compile))
        };
        let compile = || Arc::new(DirectionRules::new(direction_rules.policies.iter().map(policy).collect()));
        Arc::clone(self.direction_rules.entry(Arc::as_ptr(direction_rules)).or_insert_with(compile))
    }
}

fn pod_rules(rules: &compiled::PodRules, cache: &mut CompileCache) -> PodRules {
    let ports = rules.ports.iter().map(|(name, protocol, number)| NamedPort {
        name: name.clone(),
        protocol: protocol_of(protocol),
        number: *number,
    });
    PodRules {
        ingress: rules.ingress.as_ref().map(|direction_rules| cache.get(Direction::Ingress, direction_rules)),
        egress: rules.egress.as_ref().map(|direction_rules| cache.get(Direction::Egress, direction_rules)),
        groups: rules.groups.clone(),
        ports: ports.collect(),
        remote_ip: rules.remote_ip,
    }
}

fn allow_rule(rule: &compiled::Rule) -> AllowRule {
    let peer = |peer: &compiled::Peer| match peer {
        compiled::Peer::Any => Peer::Any,
        compiled::Peer::Group(group) => Peer::Group(Arc::clone(group)),
        compiled::Peer::Block { range, except } => Peer::Range { range: *range, except: except.clone() },
    };
    let port = |port: &compiled::Port| match port {
        compiled::Port::Any => Port::Any,
        compiled::Port::Range { protocol, first, last } => {
            Port::Range { protocol: protocol_of(protocol), first: *first, last: *last }
        }
        compiled::Port::Named { protocol, name } => {
            Port::Named { protocol: protocol_of(protocol), name: name.clone() }
        }
    };
    AllowRule { peers: rule.peers.iter().map(peer).collect(), ports: rule.ports.iter().map(port).collect() }
}

fn protocol_of(name: &str) -> Protocol {
    match name {
        "UDP" => Protocol::Udp,
        "SCTP" => Protocol::Sctp,
        _ => Protocol::Tcp,
    }
}
