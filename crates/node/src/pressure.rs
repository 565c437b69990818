//! What the node does when its memory or its disk run short: it looks at itself every ten seconds, says so, frees what
//! nobody uses, and at last evicts pods, one at a time (`pkg/kubelet/eviction/eviction_manager.go`). What has to go is
//! [`planner::node_pressure`]'s to say.

mod images;
mod measure;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use planner::EventType;
use planner::node_pressure::{
    Band, Condition, Eviction, Lack, Observed, PodUse, Pressure, Resource, TRANSITION_PERIOD, Thresholds,
    choose, has_limits, over_limit, reasons,
};
use planner::pod_actions::{Record, is_terminal};
use planner::world::object_ref;
use tokio::time::{Instant, timeout};

use self::images::Collector;
use crate::host::{Host, now};
use crate::manager::Manager;
use crate::registration;
use crate::worker::{Handle, Remains};

/// How often the node looks at itself (`evictionMonitoringPeriod`).
const PERIOD: Duration = Duration::from_secs(10);
/// How long the end of an evicted pod is waited for before the node looks again (`podCleanupTimeout`).
const CLEANUP: Duration = Duration::from_secs(30);
/// Counting what pods have written takes no more than this part of the time,
const COUNTING_SHARE: u32 = 1000;
/// unless it would be done more seldom than this.
const SELDOM: Duration = Duration::from_secs(300);

/// When memory and disk count as short, and what is done before that.
#[derive(Clone, Debug)]
pub struct PressureConfig {
    /// From when on pods are evicted (`--eviction-hard`).
    pub thresholds: Thresholds,
    /// How long the node says that something is short after it was last so.
    pub transition_period: SignedDuration,
    /// How full the disk may be before images go that nobody uses.
    pub images: Band,
}

impl Default for PressureConfig {
    fn default() -> Self {
        let (thresholds, images) = (Thresholds::default(), Band::default());
        Self { thresholds, transition_period: TRANSITION_PERIOD, images }
    }
}

/// What the node knows of its own shortages.
#[derive(Default)]
pub(crate) struct Gauge(Mutex<Pressure>);

impl Gauge {
    /// Looks at the machine; answers what is short.
    pub(crate) fn look(&self, host: &Host) -> (Observed, Vec<Lack>) {
        let observed = measure::observe(host);
        let lacks = host.config.pressure.thresholds.met(&observed);
        self.0.lock().unwrap_or_else(PoisonError::into_inner).note(&lacks, now());
        (observed, lacks)
    }

    /// What the node says of itself.
    pub(crate) fn conditions(&self, host: &Host) -> BTreeSet<Condition> {
        let pressure = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pressure.conditions(host.config.pressure.transition_period, now()).into_iter().collect()
    }
}

/// What a pod has on disk besides its claims, for which every file of it is looked at.
pub(crate) async fn disk_use(host: &Arc<Host>, pod: &Arc<Pod>) -> PodUse {
    measure::pod_use(host, pod, Resource::EphemeralStorage).await
}

/// How long to let what pods have on disk alone when counting it took so long.
pub(crate) fn until_next_count(took: Duration) -> Duration {
    (took * COUNTING_SHARE).min(SELDOM)
}

struct Keeper {
    host: Arc<Host>,
    manager: Arc<Manager>,
    images: Collector,
    /// What the API was told.
    told: BTreeSet<Condition>,
    /// When to count again what pods with limits have written.
    next_count: Instant,
}

/// Keeps the node from running full, for ever.
pub(crate) async fn run(host: Arc<Host>, manager: Arc<Manager>) {
    let told = host.pressure.conditions(&host);
    let images = Collector::new(Arc::clone(&host));
    let mut keeper = Keeper { host, manager, images, told, next_count: Instant::now() };
    loop {
        // Who went may have been enough, or not: that is seen at once.
        if !keeper.look().await {
            tokio::time::sleep(PERIOD).await;
        }
    }
}

impl Keeper {
    /// Looks once, and does what is needed; answers whether pods were evicted.
    async fn look(&mut self) -> bool {
        let (observed, lacks) = self.host.pressure.look(&self.host);
        self.tell().await;
        let mut evicted = self.evict_over_limits().await;
        if evicted.is_empty() {
            match lacks.first() {
                Some(lack) => evicted.extend(self.relieve(lack).await),
                None => self.images.keep_within(observed.disk).await,
            }
        }
        let gone = futures::future::join_all(evicted.iter().map(|handle| handle.left(Remains::Files)));
        if timeout(CLEANUP, gone).await.is_err() {
            tracing::warn!("evicted pods are not gone after {} s", CLEANUP.as_secs());
        }
        !evicted.is_empty()
    }

    /// Tells the API what the node says of itself, when that is news.
    async fn tell(&mut self) {
        let conditions = self.host.pressure.conditions(&self.host);
        if conditions == self.told {
            return;
        }
        if let Err(error) = registration::refresh(&self.host).await {
            // The next look tries again.
            return tracing::warn!("node {}: {error}", self.host.config.name);
        }
        for condition in conditions.symmetric_difference(&self.told) {
            let [.., reason] = condition.words(conditions.contains(condition));
            self.host.node_status_event(reason);
        }
        self.told = conditions;
    }

    /// Evicts the pods that have written more than they said they would.
    async fn evict_over_limits(&mut self) -> Vec<Arc<Handle>> {
        let limited: Vec<_> = self.active().into_iter().filter(|(_, pod)| has_limits(pod)).collect();
        if limited.is_empty() || Instant::now() < self.next_count {
            return Vec::new();
        }
        let (begun, mut evicted) = (Instant::now(), Vec::new());
        for (handle, pod) in limited {
            let used = measure::pod_use(&self.host, &pod, Resource::EphemeralStorage).await;
            if let Some(eviction) = over_limit(&pod, &used) {
                self.evict(&handle, &pod, eviction);
                evicted.push(handle);
            }
        }
        self.next_count = Instant::now() + until_next_count(begun.elapsed());
        evicted
    }

    /// Frees what nobody uses, and evicts a pod where that is not enough.
    async fn relieve(&mut self, lack: &Lack) -> Option<Arc<Handle>> {
        let message = format!("Attempting to reclaim {}", lack.resource.name());
        self.host.node_event(EventType::Warning, reasons::EVICTION_THRESHOLD_MET, &message);
        if lack.resource != Resource::Memory {
            self.clear_ended().await;
            self.images.remove_unused().await;
            if self.host.pressure.look(&self.host).1.is_empty() {
                return None;
            }
        }
        let active = self.active();
        let mut candidates = Vec::new();
        for (_, pod) in &active {
            candidates.push((&**pod, measure::pod_use(&self.host, pod, lack.resource).await));
        }
        let Some((place, eviction)) = choose(lack, &candidates) else {
            tracing::debug!("the node is short of {}, and there is no pod to evict", lack.resource.name());
            return None;
        };
        let (handle, pod) = &active[place];
        self.evict(handle, pod, eviction);
        Some(Arc::clone(handle))
    }

    /// Removes what is left of pods that have ended (`DeleteAllUnusedContainers`).
    async fn clear_ended(&self) {
        let ended: Vec<_> = self.manager.all().into_iter().filter(|handle| handle.is_over()).collect();
        let gone = futures::future::join_all(ended.iter().map(|handle| handle.left(Remains::Nothing)));
        // What takes longer is seen at the next look.
        let _ = timeout(CLEANUP, gone).await;
        for handle in ended.into_iter().chain(self.manager.retired()) {
            if let Err(error) = crate::pod_volumes::forget_logs(&self.host, &handle.uid).await {
                tracing::warn!(pod = %handle.key.name, "{error}");
            }
        }
    }

    /// The pods of which something runs, and that nobody has ended yet.
    fn active(&self) -> Vec<(Arc<Handle>, Arc<Pod>)> {
        let all = self.manager.all().into_iter().map(|handle| (Arc::clone(&handle), handle.pod()));
        let is_active = |(handle, pod): &(Arc<Handle>, Arc<Pod>)| {
            let is_going = handle.is_removed() || pod.metadata.deletion_timestamp.is_some();
            let runs = handle.records().borrow().iter().any(Record::is_alive);
            runs && !is_going && !is_terminal(pod) && handle.evicted().is_none()
        };
        all.filter(is_active).collect()
    }

    fn evict(&self, handle: &Handle, pod: &Pod, eviction: Eviction) {
        tracing::warn!(pod = %handle.key.name, "evicted: {}", eviction.message);
        self.host.recorder.record(&object_ref(pod), EventType::Warning, reasons::EVICTED, &eviction.message);
        handle.evict(eviction);
    }
}
