//! Evaluates the warnings after changes, and fetches the events and logs that complete their explanations.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use explain::Cause;
use explain::measurements::Measurements;
use explain::secrets::{REDACTED, mask_warnings};
use explain::warnings::{Evaluation, Evaluator, Inputs, LogRequest, Observation, Warning};
use futures::future::join_all;
use futures::{AsyncReadExt, FutureExt};
use http::{Method, Request};
use informers::{Informers, send_json};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, Secret};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use plan_core::{Object, World};
use planner::alert::{Alert, AlertSpec, AlertState, AlertSubject};
use serde_json::Value;
use storage_plan::backup::SYSTEM_NAMESPACE;
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{sleep, timeout};

use crate::context::Context;
use crate::message::printable;
use crate::tracker::Problem;

/// The shortest and the longest time for which changes are collected before an evaluation.
const MIN_DEBOUNCE: Duration = Duration::from_millis(250);
const MAX_DEBOUNCE: Duration = Duration::from_secs(5);
/// The longest time between evaluations. Some problems begin without a change to an object.
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// The pause after an evaluation is at least this multiple of its duration.
const IDLE_FACTOR: u32 = 50;
/// The maximum number of alerts that are explained in one round.
const MAX_EXPLAINED: usize = 16;
/// The maximum number of logs that are read for one alert.
const MAX_LOGS: usize = 3;
const MAX_LOG_BYTES: usize = 512 << 10;
const LOG_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of events in memory, and in one response.
const MAX_EVENTS: usize = 2000;
const EVENTS_PER_PAGE: usize = 250;
/// The number of replaced or deleted Secrets whose values are still masked.
const MAX_FORMER_SECRETS: usize = 256;
const MAX_SUMMARY_BYTES: usize = 500;
const MAX_DESCRIPTION_BYTES: usize = 8 << 10;

pub(crate) struct EvaluationLoop {
    evaluator: Arc<Mutex<Evaluator>>,
    /// The observations since the last evaluation. The informers' listener must not wait for the evaluator.
    observations: Arc<parking_lot::Mutex<Vec<Observation>>>,
    /// Earlier versions of Secrets, newest first. A running container and its log keep their values.
    former_secrets: Arc<parking_lot::Mutex<Vec<Arc<Secret>>>>,
    world_changed: Arc<Notify>,
    measurements: watch::Receiver<Arc<Measurements>>,
}

impl EvaluationLoop {
    pub(crate) fn new(informers: &Informers, measurements: watch::Receiver<Arc<Measurements>>) -> Self {
        let this = Self {
            evaluator: Arc::default(),
            observations: Arc::default(),
            former_secrets: Arc::default(),
            world_changed: Arc::default(),
            measurements,
        };
        let observations = Arc::clone(&this.observations);
        let changed = Arc::clone(&this.world_changed);
        let former_secrets = Arc::clone(&this.former_secrets);
        informers.on_change(move |world, change| {
            if let Some(Object::Secret(old)) = &change.old
                && !matches!(&change.new, Some(Object::Secret(new)) if new.data == old.data)
            {
                let mut former = former_secrets.lock();
                former.insert(0, Arc::clone(old));
                former.truncate(MAX_FORMER_SECRETS);
            }
            if !matches!(change.new, Some(Object::Lease(_) | Object::Alert(_) | Object::Partial(_))) {
                observations.lock().extend(Observation::of(world, change));
                changed.notify_one();
            }
        });
        this
    }

    pub(crate) async fn run(self, cx: &Context) {
        let evaluator = Arc::clone(&self.evaluator);
        tokio::join!(
            crate::evidence::run(cx, &evaluator),
            crate::protection::run(cx, &evaluator),
            self.run_rounds(cx)
        );
    }

    async fn run_rounds(mut self, cx: &Context) {
        let debounce = (cx.config.delay / 12).clamp(MIN_DEBOUNCE, MAX_DEBOUNCE);
        sleep(debounce).await;
        // Only events remain of the Jobs that failed and were deleted before this term.
        let mut events = Vec::new();
        add_events(cx, "events?fieldSelector=involvedObject.apiVersion%3Dbatch%2Fv1&", &mut events).await;
        loop {
            let round = AssertUnwindSafe(self.round(cx, std::mem::take(&mut events))).catch_unwind().await;
            let cost = round
                .inspect_err(|_| tracing::error!("the evaluation of alerts panicked"))
                .unwrap_or_default();
            let mut pause = debounce;
            let is_in_transition = cx.tracker.lock().is_in_transition();
            if !is_in_transition {
                tokio::select! {
                    biased;
                    () = self.world_changed.notified() => {}
                    Ok(()) = self.measurements.changed() => pause = Duration::ZERO,
                    () = sleep(MAX_INTERVAL.min(cx.config.delay / 2)) => pause = Duration::ZERO,
                }
            }
            sleep(pause.max(cost * IDLE_FACTOR).min(cx.config.delay / 2).min(MAX_INTERVAL)).await;
        }
    }

    /// Updates the tracker, and returns the duration of one evaluation.
    async fn round(&self, cx: &Context, events: Vec<Event>) -> Duration {
        let started = Instant::now();
        let Evaluation { warnings, unchanged } = self.evaluate(cx, events).await;
        let problems: Vec<Problem> =
            warnings.iter().map(|warning| problem(&cx.informers.world(), warning)).collect();
        let keys = cx.tracker.lock().observe(&problems, &unchanged, cx.now());
        let cost = started.elapsed();
        tracing::debug!(?cost, problems = problems.len(), "evaluated alerts");
        let due = warnings.iter().zip(&problems).filter(|(warning, _)| keys.contains(&warning.key));
        let (due, problems): (Vec<&Warning>, Vec<&Problem>) = due.take(MAX_EXPLAINED).unzip();
        if !due.is_empty() {
            let explained = self.explain(cx, &due).await;
            let world = cx.informers.world();
            let mut tracker = cx.tracker.lock();
            for (warning, observed) in due.into_iter().zip(problems) {
                if let Some(warning) = explained.iter().find(|other| other.key == warning.key) {
                    tracker.fire(observed, problem(&world, warning), cx.now());
                }
            }
            tracker.route(&world, cx.now());
        }
        cx.changed.send_replace(());
        cost
    }

    async fn evaluate(&self, cx: &Context, events: Vec<Event>) -> Evaluation {
        let mut evaluator = Arc::clone(&self.evaluator).lock_owned().await;
        // These are taken before the snapshot, so that none is newer than the world that is evaluated.
        let observations = std::mem::take(&mut *self.observations.lock());
        observations.into_iter().for_each(|observation| evaluator.observe(observation));
        let measurements = Arc::clone(&self.measurements.borrow());
        let is_firing = |alert: &&Alert| alert.status.state == AlertState::Firing;
        let firing: Vec<Alert> = cx.tracker.lock().published().filter(is_firing).cloned().collect();
        let delay = cx.config.delay.try_into().unwrap_or_default();
        let former_secrets = Arc::clone(&self.former_secrets);
        let evaluate = move |world: &World| {
            let mut evaluation = evaluator.evaluate(&Inputs {
                world,
                events: &events,
                measurements: &measurements,
                firing: &Vec::from_iter(&firing),
                delay,
                now: Timestamp::now(),
            });
            let former_secrets = former_secrets.lock().clone();
            mask_warnings(world, &former_secrets, &mut evaluation.warnings);
            evaluation
        };
        cx.informers.scan(evaluate).await
    }

    /// Evaluates again, with the events and logs that concern `warnings`.
    async fn explain(&self, cx: &Context, warnings: &[&Warning]) -> Vec<Warning> {
        let mut namespaces = BTreeSet::new();
        let mut logs = Vec::new();
        for warning in warnings {
            let namespace = warning.subject.namespace.as_str();
            namespaces.insert(if namespace.is_empty() { "default" } else { namespace });
            for request in warning.logs.iter().take(MAX_LOGS) {
                logs.push(self.read_log(cx, request));
            }
        }
        let mut events = Vec::new();
        for namespace in namespaces {
            add_events(cx, &format!("namespaces/{namespace}/events?"), &mut events).await;
        }
        join_all(logs).await;
        self.evaluate(cx, events).await.warnings
    }

    /// Passes a log to the evaluator. An unreadable log only shortens the explanation.
    async fn read_log(&self, cx: &Context, request: &LogRequest) {
        let path = format!("{}&limitBytes={MAX_LOG_BYTES}", request.path);
        let read = async {
            let stream = cx.client.request_stream(Request::get(path).body(Vec::new()).ok()?).await.ok()?;
            let mut log = Vec::new();
            Box::pin(stream).take(MAX_LOG_BYTES as u64).read_to_end(&mut log).await.ok()?;
            Some(log)
        };
        if let Ok(Some(log)) = timeout(LOG_TIMEOUT, read).await {
            self.evaluator.lock().await.add_log(request, &String::from_utf8_lossy(&log));
        }
    }
}

/// Adds the events at `path`, which ends in `?` or `&`. At the limit, warnings and newer events are kept. An error only
/// shortens the explanations.
async fn add_events(cx: &Context, path: &str, events: &mut Vec<Event>) {
    let mut token = String::new();
    loop {
        let path = format!("/api/v1/{path}limit={EVENTS_PER_PAGE}{token}");
        let Ok(mut page) = send_json(&cx.client, Method::GET, &path, &Value::Null).await else { return };
        for mut event in serde_json::from_value::<Vec<Event>>(page["items"].take()).unwrap_or_default() {
            event.metadata.managed_fields = None;
            events.push(event);
        }
        if events.len() > MAX_EVENTS {
            events.sort_by_key(|event| {
                Reverse((event.type_.as_deref() == Some("Warning"), event.last_timestamp.clone()))
            });
            events.truncate(MAX_EVENTS);
        }
        let Some(next) = page["metadata"]["continue"].as_str().filter(|next| !next.is_empty()) else {
            return;
        };
        token = format!("&continue={}", utf8_percent_encode(next, NON_ALPHANUMERIC));
    }
}

fn problem(world: &World, warning: &Warning) -> Problem {
    let namespace = warning.key.namespace.clone();
    Problem {
        spec: spec(warning),
        is_immediate: warning.is_immediate,
        percent: warning.percent,
        is_measured: warning.name.is_measured(),
        covered_by: warning.covered_by.as_ref().map(|cause| cause.name.clone()),
        has_own_receivers: namespace != SYSTEM_NAMESPACE
            && warning.covered_by.as_ref().is_some_and(|cause| cause.namespace != namespace)
            && world.alert_receivers.in_namespace(&namespace).next().is_some(),
        namespace,
    }
}

/// Replaces the arrows with which quoted text would pass for advice, whose links stay active.
fn escape_arrows(cause: &mut Cause) {
    for text in cause.output.iter_mut().chain([&mut cause.text]) {
        if text.lines().any(|line| line.trim_start().starts_with('→')) {
            *text = text.replace('→', "->");
        }
    }
    cause.because.iter_mut().for_each(escape_arrows);
}

fn spec(warning: &Warning) -> AlertSpec {
    let mut chain = warning.chain.clone();
    chain.causes.iter_mut().for_each(escape_arrows);
    let is_intact =
        |command: &&str| printable(command, MAX_DESCRIPTION_BYTES) == *command && !command.contains(REDACTED);
    AlertSpec {
        advisory: warning.is_advisory,
        alert_name: warning.name.to_string(),
        key: warning.key.name.clone(),
        severity: warning.severity,
        subject: AlertSubject { kind: warning.subject.kind.clone(), name: warning.subject.name.clone() },
        summary: printable(&warning.summary, MAX_SUMMARY_BYTES).replace('\n', " "),
        description: printable(chain.to_string().trim_end(), MAX_DESCRIPTION_BYTES),
        command: warning.command().filter(is_intact).unwrap_or_default().to_owned(),
    }
}
