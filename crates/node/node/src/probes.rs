//! Startup, readiness and liveness probes (`pkg/kubelet/prober`).
//!
//! A probe that has not succeeded yet is retried with a backoff that grows from milliseconds to its period, so a pod
//! becomes Ready without delay. As upstream, at most one failure counts per period.

mod attempt;
mod grpc;
mod http;
pub(crate) mod probe_type;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use k8s_openapi::api::core::v1::{Container, Probe};
use node_plan::pod_actions::{ProbeFailure, ProbeState};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::attempt::Outcome;
use self::probe_type::ProbeType;
use crate::container_command::ExecInContainer;
use crate::expansion::{Budget, CONTAINER_LIMIT, TooLarge};
use crate::metrics::probes::ProbeRecorder;
pub(crate) use http::get as http_hook;

/// The first retry delay of a probe that has not succeeded yet. It doubles up to the period.
const INITIAL_BACKOFF: Duration = Duration::from_millis(5);

/// The means by which probes reach a container.
#[derive(Clone)]
pub(crate) struct Target {
    /// The pod's address.
    pub(crate) ip: IpAddr,
    /// Runs commands in the container.
    pub(crate) exec: Arc<dyn ExecInContainer>,
}

/// Records a probe's warning event, given its reason and message.
pub(crate) type WarningRecorder = Arc<dyn Fn(&'static str, String) + Send + Sync>;

/// The probes of one run of a container. Dropping it ends them.
pub(crate) struct Prober {
    state: Arc<Mutex<ProbeState>>,
    tasks: Vec<(ProbeType, JoinHandle<()>)>,
}

impl Drop for Prober {
    fn drop(&mut self) {
        for (_, task) in &self.tasks {
            task.abort();
        }
    }
}

impl Prober {
    /// Starts the probes of a run that started `age` ago. `recovered` is the state from before a stead restart, which
    /// applies until a probe changes it. `changed` is notified of each change.
    pub(crate) fn start(
        container: &Container,
        target: &Target,
        age: Duration,
        recovered: Option<ProbeState>,
        changed: &Arc<Notify>,
        warn: &WarningRecorder,
        metrics: &Arc<ProbeRecorder>,
    ) -> Self {
        let initial = ProbeState {
            started: container.startup_probe.is_none(),
            ready: container.readiness_probe.is_none(),
            ..ProbeState::default()
        };
        let state = Arc::new(Mutex::new(recovered.unwrap_or(initial)));
        let started = Arc::new(Notify::new());
        let probe_specs = [
            (ProbeType::Startup, &container.startup_probe),
            (ProbeType::Readiness, &container.readiness_probe),
            (ProbeType::Liveness, &container.liveness_probe),
        ];
        let ports = ports(container);
        let mut budget = Budget::new(CONTAINER_LIMIT);
        let started_at = Instant::now().checked_sub(age).unwrap_or_else(Instant::now);
        let tasks = probe_specs
            .into_iter()
            .filter_map(|(probe_type, probe)| {
                let probe = probe.as_ref()?;
                let worker = Worker {
                    probe_type,
                    // The size was checked when the container was created, unless an older release created it.
                    probe: expanded(probe, container, &mut budget).unwrap_or_else(|_| probe.clone()),
                    ports: ports.clone(),
                    target: target.clone(),
                    state: Arc::clone(&state),
                    started: Arc::clone(&started),
                    changed: Arc::clone(changed),
                    warn: Arc::clone(warn),
                    metrics: Arc::clone(metrics),
                };
                Some((probe_type, tokio::spawn(worker.run(started_at))))
            })
            .collect();
        Self { state, tasks }
    }

    /// Stops the liveness and startup probes of a terminating container. The readiness probe continues
    /// (`StopLivenessAndStartup`).
    pub(crate) fn stop_liveness(&self) {
        for (_, task) in self.tasks.iter().filter(|(probe_type, _)| *probe_type != ProbeType::Readiness) {
            task.abort();
        }
    }

    /// Returns the current probe results.
    pub(crate) fn state(&self) -> ProbeState {
        self.state.lock().clone()
    }
}

/// Returns the probe with the container's literal variables expanded in its command. Variables with `valueFrom` are
/// empty here (`ExpandContainerCommandOnlyStatic`).
pub(crate) fn expanded(probe: &Probe, container: &Container, budget: &mut Budget) -> Result<Probe, TooLarge> {
    let variables = container.env.iter().flatten();
    let variables: HashMap<&str, &str> = variables
        .map(|variable| (variable.name.as_str(), variable.value.as_deref().unwrap_or_default()))
        .collect();
    let mut probe = probe.clone();
    let command = probe.exec.as_mut().and_then(|exec| exec.command.as_mut());
    for arg in command.into_iter().flatten() {
        *arg = budget.expand(arg, |name| variables.get(name).copied())?;
    }
    Ok(probe)
}

pub(crate) fn ports(container: &Container) -> HashMap<String, u16> {
    let named = container.ports.iter().flatten();
    named.filter_map(|p| Some((p.name.clone()?, u16::try_from(p.container_port).ok()?))).collect()
}

struct Worker {
    probe_type: ProbeType,
    probe: Probe,
    ports: HashMap<String, u16>,
    target: Target,
    state: Arc<Mutex<ProbeState>>,
    started: Arc<Notify>,
    changed: Arc<Notify>,
    warn: WarningRecorder,
    metrics: Arc<ProbeRecorder>,
}

impl Worker {
    async fn run(self, started_at: Instant) {
        let seconds = |value: Option<i32>, default: i32| {
            Duration::from_secs(u64::try_from(value.unwrap_or(default)).unwrap_or(0))
        };
        let period = seconds(self.probe.period_seconds, 10).max(Duration::from_secs(1));
        let timeout = seconds(self.probe.timeout_seconds, 1).max(Duration::from_secs(1));
        let failures_allowed = self.probe.failure_threshold.unwrap_or(3).max(1);
        let successes_needed = self.probe.success_threshold.unwrap_or(1).max(1);
        self.wait_for_startup().await;
        let begin = started_at + seconds(self.probe.initial_delay_seconds, 0);
        tokio::time::sleep_until(begin).await;

        let (mut successes, mut failures, mut warned) = (0, 0, None);
        let mut backoff = Backoff::new(INITIAL_BACKOFF, period);
        // Startup and liveness failures do not count during the first period.
        let mut counted_at = (self.probe_type != ProbeType::Readiness).then_some(begin);
        loop {
            let Outcome { result, writes } = self.attempt(timeout).await;
            if self.probe_type == ProbeType::Readiness {
                self.update_state(|state| state.writes = writes);
            }
            let was_passing = self.is_passing();
            match result {
                Ok(warning) => {
                    if let Some(message) = warning.as_ref().filter(|_| warning != warned) {
                        (self.warn)(
                            "ProbeWarning",
                            format!("{} probe warning: {message}", self.probe_type.name()),
                        );
                    }
                    warned = warning;
                    failures = 0;
                    successes += 1;
                    if successes >= successes_needed {
                        self.on_success();
                        if self.probe_type == ProbeType::Startup {
                            return;
                        }
                    }
                }
                // Stop probing a container that has exited.
                Err(_) if !self.target.exec.is_running().await => return,
                Err(reason) => {
                    successes = 0;
                    // Retries within a period do not count, because thresholds are in periods.
                    if counted_at.is_none_or(|at| at.elapsed() >= period.mul_f32(0.9)) {
                        counted_at = Some(Instant::now());
                        failures += 1;
                        self.report_failure(&reason);
                    }
                    self.record_failure_reason(&reason);
                    if failures >= failures_allowed {
                        self.on_failed(&reason);
                    }
                }
            }
            // Successes towards the success threshold are also a full period apart.
            let waiting = !was_passing
                && self.probe_type != ProbeType::Liveness
                && !self.is_passing()
                && successes == 0;
            let delay = if waiting {
                backoff.next_delay()
            } else {
                backoff.reset();
                period
            };
            tokio::time::sleep(delay).await;
        }
    }

    /// Probes once. A failure while the pod was frozen for a snapshot or backup is discarded, and the probe repeated.
    async fn attempt(&self, timeout: Duration) -> Outcome {
        loop {
            let started_at = Instant::now();
            let outcome = attempt::attempt(&self.probe, &self.ports, &self.target, timeout).await;
            if outcome.result.is_ok() {
                self.metrics.record_success(self.probe_type, started_at.elapsed());
            }
            if outcome.result.is_ok() || !self.target.exec.was_frozen_since(started_at.into_std()).await {
                return outcome;
            }
            tokio::time::sleep_until(started_at + timeout).await;
        }
    }

    /// Readiness and liveness begin when the startup probe has succeeded.
    async fn wait_for_startup(&self) {
        if self.probe_type == ProbeType::Startup {
            return;
        }
        loop {
            let notified = self.started.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            if self.state.lock().started {
                return;
            }
            notified.await;
        }
    }

    fn is_passing(&self) -> bool {
        let state = self.state.lock();
        match self.probe_type {
            ProbeType::Startup => state.started,
            ProbeType::Readiness => state.ready,
            ProbeType::Liveness => state.failed.is_none(),
        }
    }

    fn on_success(&self) {
        self.update_state(|state| match self.probe_type {
            ProbeType::Startup => state.started = true,
            ProbeType::Readiness => {
                state.ready = true;
                state.readiness_error = None;
            }
            ProbeType::Liveness => {}
        });
        if self.probe_type == ProbeType::Startup {
            self.started.notify_waiters();
        }
    }

    fn report_failure(&self, reason: &str) {
        self.metrics.record_failure(self.probe_type);
        (self.warn)("Unhealthy", format!("{} probe failed: {reason}", self.probe_type.name()));
    }

    fn record_failure_reason(&self, reason: &str) {
        if self.probe_type == ProbeType::Readiness {
            self.state.lock().readiness_error = Some(reason.to_owned());
        }
    }

    fn on_failed(&self, reason: &str) {
        let failure = |probe| Some(ProbeFailure { probe, message: reason.to_owned() });
        self.update_state(|state| match self.probe_type {
            ProbeType::Readiness => state.ready = false,
            ProbeType::Startup => state.failed = failure("startup"),
            ProbeType::Liveness => state.failed = failure("liveness"),
        });
    }

    fn update_state(&self, change: impl FnOnce(&mut ProbeState)) {
        let mut state = self.state.lock();
        let before = state.clone();
        change(&mut state);
        let changed = *state != before;
        drop(state);
        if changed {
            self.changed.notify_one();
        }
    }
}

#[cfg(test)]
#[expect(clippy::needless_pass_by_value, reason = "json! literals read best as they are")]
mod tests {
    use async_trait::async_trait;
    use serde_json::json;

    use super::*;
    use crate::container_command::Output;

    /// A container that succeeds or fails by the time since its start.
    struct TimedContainer {
        started_at: Instant,
        succeeds: fn(Duration) -> bool,
        probe_times: Mutex<Vec<Duration>>,
    }

    #[async_trait]
    impl ExecInContainer for TimedContainer {
        async fn exec(&self, _: Vec<String>) -> Result<Output, String> {
            let age = self.started_at.elapsed();
            self.probe_times.lock().push(age);
            Ok(Output { exit_code: i32::from(!(self.succeeds)(age)), text: "no".to_owned() })
        }

        async fn is_running(&self) -> bool {
            true
        }
    }

    struct Fixture {
        container: Arc<TimedContainer>,
        prober: Prober,
        changed: Arc<Notify>,
        warnings: Arc<Mutex<Vec<String>>>,
    }

    impl Fixture {
        fn start(probes: serde_json::Value, succeeds: fn(Duration) -> bool) -> Self {
            let container: Container = serde_json::from_value(probes).unwrap();
            let timed = Arc::new(TimedContainer {
                started_at: Instant::now(),
                succeeds,
                probe_times: Mutex::default(),
            });
            let target = Target { ip: [127, 0, 0, 1].into(), exec: Arc::clone(&timed) as _ };
            let (changed, warnings) = (Arc::new(Notify::new()), Arc::new(Mutex::new(Vec::new())));
            let recorded = Arc::clone(&warnings);
            let warn: WarningRecorder = Arc::new(move |_, message| recorded.lock().push(message));
            let prober =
                Prober::start(&container, &target, Duration::ZERO, None, &changed, &warn, &Arc::default());
            Self { container: timed, prober, changed, warnings }
        }

        /// Waits until the probe state matches, and returns the milliseconds since the start.
        async fn wait_until(&self, predicate: impl Fn(&ProbeState) -> bool) -> u128 {
            while !predicate(&self.prober.state()) {
                self.changed.notified().await;
            }
            self.container.started_at.elapsed().as_millis()
        }
    }

    fn probe(overrides: serde_json::Value) -> serde_json::Value {
        let mut probe = json!({"exec": {"command": ["x"]}, "periodSeconds": 10, "failureThreshold": 3});
        for (key, value) in overrides.as_object().unwrap() {
            probe[key] = value.clone();
        }
        probe
    }

    #[tokio::test(start_paused = true)]
    async fn readiness_is_detected_before_the_next_period() {
        let probes = json!({"name": "c", "readinessProbe": probe(json!({}))});
        let probed = Fixture::start(probes, |age| age >= Duration::from_millis(100));
        let at = probed.wait_until(|state| state.ready).await;
        assert!((100..=200).contains(&at), "ready after {at} ms");
        assert_eq!(*probed.warnings.lock(), ["Readiness probe failed: command exited with 1: no"]);
    }

    #[tokio::test(start_paused = true)]
    async fn thresholds_count_periods_and_not_tries() {
        let liveness = json!({"name": "c", "livenessProbe": probe(json!({}))});
        let probed = Fixture::start(liveness, |_| false);
        assert_eq!(probed.wait_until(|state| state.failed.is_some()).await, 30_000, "at 10, 20 and 30 s");

        let startup = json!({"name": "c", "startupProbe": probe(json!({"failureThreshold": 2}))});
        let probed = Fixture::start(startup, |_| false);
        let at = probed.wait_until(|state| state.failed.is_some()).await;
        assert!((18_000..=22_000).contains(&at), "failed after {at} ms");

        let twice = json!({"name": "c", "readinessProbe": probe(json!({"successThreshold": 2}))});
        let probed = Fixture::start(twice, |_| true);
        assert_eq!(probed.wait_until(|state| state.ready).await, 10_000, "at 0 and 10 s");
    }

    #[tokio::test(start_paused = true)]
    async fn container_becomes_unready_at_failure_threshold() {
        let probes = json!({"name": "c", "readinessProbe": probe(json!({}))});
        let probed = Fixture::start(probes, |age| age < Duration::from_secs(5));
        probed.wait_until(|state| state.ready).await;
        assert_eq!(probed.wait_until(|state| !state.ready).await, 30_000, "failed at 10, 20 and 30 s");
    }

    #[tokio::test(start_paused = true)]
    async fn terminating_container_keeps_only_readiness_probe() {
        let all = json!({"name": "c", "readinessProbe": probe(json!({})),
            "livenessProbe": probe(json!({"failureThreshold": 1}))});
        let probed = Fixture::start(all, |age| age < Duration::from_secs(5));
        probed.wait_until(|state| state.ready).await;
        probed.prober.stop_liveness();
        probed.wait_until(|state| !state.ready).await;
        assert_eq!(probed.prober.state().failed, None);
        assert!(probed.warnings.lock().iter().all(|message| message.starts_with("Readiness")));
    }

    #[tokio::test(start_paused = true)]
    async fn probes_wait_for_startup_probe_and_initial_delay() {
        let probes = json!({"name": "c",
            "startupProbe": probe(json!({"periodSeconds": 1, "failureThreshold": 100})),
            "livenessProbe": probe(json!({"failureThreshold": 1})),
            "readinessProbe": probe(json!({"initialDelaySeconds": 7}))});
        let probed = Fixture::start(probes, |age| age >= Duration::from_secs(3));
        probed.wait_until(|state| state.started).await;
        assert_eq!(probed.wait_until(|state| state.ready).await, 7_000);
        assert_eq!(probed.prober.state().failed, None, "liveness failed while it was starting");
        assert!(probed.container.probe_times.lock().len() < 25, "tries grow apart");
    }
}
