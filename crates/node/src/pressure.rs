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
    Condition, Eviction, ImageGcPolicy, Observations, PodUsage, Pressure, Resource, TRANSITION_PERIOD,
    ThresholdMet, Thresholds, has_limits, over_limit, reasons, select_victim,
};
use planner::pod_actions::{Record, is_terminal};
use planner::world::object_ref;
use tokio::time::{Instant, timeout};

use self::images::ImageCollector;
use crate::host::{Host, now};
use crate::manager::Manager;
use crate::registration;
use crate::worker::{Footprint, Handle};

/// How often the node looks at itself (`evictionMonitoringPeriod`).
const MONITORING_INTERVAL: Duration = Duration::from_secs(10);
/// How long the end of an evicted pod is waited for before the node looks again (`podCleanupTimeout`).
const POD_CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Counting what pods have written takes no more than this part of the time,
const SCAN_INTERVAL_FACTOR: u32 = 1000;
/// unless it would be done more seldom than this.
const MAX_SCAN_INTERVAL: Duration = Duration::from_secs(300);

/// When memory and disk count as short, and what is done before that.
#[derive(Clone, Debug)]
pub struct PressureConfig {
    /// From when on pods are evicted (`--eviction-hard`).
    pub thresholds: Thresholds,
    /// How long the node says that something is short after it was last so.
    pub transition_period: SignedDuration,
    /// How full the disk may be before images go that nobody uses.
    pub image_gc: ImageGcPolicy,
}

impl Default for PressureConfig {
    fn default() -> Self {
        let (thresholds, image_gc) = (Thresholds::default(), ImageGcPolicy::default());
        Self { thresholds, transition_period: TRANSITION_PERIOD, image_gc }
    }
}

/// What the node knows of its own shortages.
#[derive(Default)]
pub(crate) struct PressureMonitor(Mutex<Pressure>);

impl PressureMonitor {
    /// Looks at the machine; answers what is short.
    pub(crate) fn observe(&self, host: &Host) -> (Observations, Vec<ThresholdMet>) {
        let observed = measure::observe(host);
        let thresholds_met = host.config.pressure.thresholds.met(&observed);
        self.0.lock().unwrap_or_else(PoisonError::into_inner).observe(&thresholds_met, now());
        (observed, thresholds_met)
    }

    /// What the node says of itself.
    pub(crate) fn conditions(&self, host: &Host) -> BTreeSet<Condition> {
        let pressure = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pressure.conditions(host.config.pressure.transition_period, now()).into_iter().collect()
    }
}

/// What a pod has on disk besides its claims, for which every file of it is looked at.
pub(crate) async fn disk_use(host: &Arc<Host>, pod: &Arc<Pod>) -> PodUsage {
    measure::pod_use(host, pod, Resource::EphemeralStorage).await
}

/// How long to let what pods have on disk alone when counting it took so long.
pub(crate) fn scan_interval(scan_duration: Duration) -> Duration {
    (scan_duration * SCAN_INTERVAL_FACTOR).min(MAX_SCAN_INTERVAL)
}

struct EvictionManager {
    host: Arc<Host>,
    manager: Arc<Manager>,
    images: ImageCollector,
    /// What the API was told.
    reported: BTreeSet<Condition>,
    /// When to count again what pods with limits have written.
    next_scan: Instant,
}

/// Keeps the node from running full, for ever.
pub(crate) async fn run(host: Arc<Host>, manager: Arc<Manager>) {
    let reported = host.pressure.conditions(&host);
    let images = ImageCollector::new(Arc::clone(&host));
    let mut eviction_manager = EvictionManager { host, manager, images, reported, next_scan: Instant::now() };
    loop {
        // Who went may have been enough, or not: that is seen at once.
        if !eviction_manager.synchronize().await {
            tokio::time::sleep(MONITORING_INTERVAL).await;
        }
    }
}

impl EvictionManager {
    /// Looks once, and does what is needed; answers whether pods were evicted.
    async fn synchronize(&mut self) -> bool {
        let (observed, thresholds_met) = self.host.pressure.observe(&self.host);
        self.report_conditions().await;
        let mut evicted = self.evict_over_limits().await;
        if evicted.is_empty() {
            match thresholds_met.first() {
                Some(threshold) => evicted.extend(self.reclaim(threshold).await),
                None => self.images.garbage_collect(observed.disk).await,
            }
        }
        let cleanup =
            futures::future::join_all(evicted.iter().map(|handle| handle.wait_for_cleanup(Footprint::Files)));
        if timeout(POD_CLEANUP_TIMEOUT, cleanup).await.is_err() {
            tracing::warn!("evicted pods are not gone after {} s", POD_CLEANUP_TIMEOUT.as_secs());
        }
        !evicted.is_empty()
    }

    /// Tells the API what the node says of itself, when that is news.
    async fn report_conditions(&mut self) {
        let conditions = self.host.pressure.conditions(&self.host);
        if conditions == self.reported {
            return;
        }
        if let Err(error) = registration::update_status(&self.host).await {
            // The next look tries again.
            return tracing::warn!("node {}: {error}", self.host.config.name);
        }
        for condition in conditions.symmetric_difference(&self.reported) {
            let [.., reason] = condition.reasons_and_message(conditions.contains(condition));
            self.host.node_status_event(reason);
        }
        self.reported = conditions;
    }

    /// Evicts the pods that have written more than they said they would.
    async fn evict_over_limits(&mut self) -> Vec<Arc<Handle>> {
        let limited: Vec<_> = self.active().into_iter().filter(|(_, pod)| has_limits(pod)).collect();
        if limited.is_empty() || Instant::now() < self.next_scan {
            return Vec::new();
        }
        let (started, mut evicted) = (Instant::now(), Vec::new());
        for (handle, pod) in limited {
            let used = measure::pod_use(&self.host, &pod, Resource::EphemeralStorage).await;
            if let Some(eviction) = over_limit(&pod, &used) {
                self.evict(&handle, &pod, eviction);
                evicted.push(handle);
            }
        }
        self.next_scan = Instant::now() + scan_interval(started.elapsed());
        evicted
    }

    /// Frees what nobody uses, and evicts a pod where that is not enough.
    async fn reclaim(&mut self, threshold: &ThresholdMet) -> Option<Arc<Handle>> {
        let message = format!("Attempting to reclaim {}", threshold.resource.name());
        self.host.node_event(EventType::Warning, reasons::EVICTION_THRESHOLD_MET, &message);
        if threshold.resource != Resource::Memory {
            self.clean_up_terminated().await;
            self.images.remove_unused().await;
            if self.host.pressure.observe(&self.host).1.is_empty() {
                return None;
            }
        }
        let active = self.active();
        let mut candidates = Vec::new();
        for (_, pod) in &active {
            candidates.push((&**pod, measure::pod_use(&self.host, pod, threshold.resource).await));
        }
        let Some((index, eviction)) = select_victim(threshold, &candidates) else {
            tracing::debug!(
                "the node is short of {}, and there is no pod to evict",
                threshold.resource.name()
            );
            return None;
        };
        let (handle, pod) = &active[index];
        self.evict(handle, pod, eviction);
        Some(Arc::clone(handle))
    }

    /// Removes what is left of pods that have ended (`DeleteAllUnusedContainers`).
    async fn clean_up_terminated(&self) {
        let terminated: Vec<_> =
            self.manager.all().into_iter().filter(|handle| handle.has_terminated()).collect();
        let cleanup = futures::future::join_all(
            terminated.iter().map(|handle| handle.wait_for_cleanup(Footprint::Nothing)),
        );
        // What takes longer is seen at the next look.
        let _ = timeout(POD_CLEANUP_TIMEOUT, cleanup).await;
        for handle in terminated.into_iter().chain(self.manager.retired()) {
            if let Err(error) = crate::pod_volumes::remove_logs(&self.host, &handle.uid).await {
                tracing::warn!(pod = %handle.key.name, "{error}");
            }
        }
    }

    /// The pods of which something runs, and that nobody has ended yet.
    fn active(&self) -> Vec<(Arc<Handle>, Arc<Pod>)> {
        let all = self.manager.all().into_iter().map(|handle| (Arc::clone(&handle), handle.pod()));
        let is_active = |(handle, pod): &(Arc<Handle>, Arc<Pod>)| {
            let is_terminating = handle.is_removed() || pod.metadata.deletion_timestamp.is_some();
            let is_running = handle.records().borrow().iter().any(Record::is_alive);
            is_running && !is_terminating && !is_terminal(pod) && handle.evicted().is_none()
        };
        all.filter(is_active).collect()
    }

    fn evict(&self, handle: &Handle, pod: &Pod, eviction: Eviction) {
        tracing::warn!(pod = %handle.key.name, "evicted: {}", eviction.message);
        self.host.recorder.record(&object_ref(pod), EventType::Warning, reasons::EVICTED, &eviction.message);
        handle.evict(eviction);
    }
}
