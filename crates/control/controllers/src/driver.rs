//! Runs planners: events to keys, keys to plans, plans to writes.

use std::collections::HashMap;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use apimachinery::inject::Clock;
use backoff::Backoff;
use futures::FutureExt;
use informers::{Clients, ExecuteError, Executor, Informers, Recorder};
use jiff::SignedDuration;
use parking_lot::Mutex;
use plan_core::scheduling::SCHEDULER_NAME;
use plan_core::{Key, Object, Planner, RejectedWrite, World};
use planner::fencing::Fencing;
use planner::resource_quota::namespace_to_retry;
use tokio::sync::watch;
use tokio::task::coop::consume_budget;

use crate::fencing;
use crate::metrics::Metrics;
use crate::queue::Queue;
use crate::rate_limit::StatusLimiter;

/// The number of concurrent workers per planner.
const WORKERS: usize = 8;
/// The backoff after a failed plan; it doubles with each failure.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(5), MAX_BACKOFF);
/// The maximum backoff after a failed plan.
pub const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// A few conflicts are normal, because the cache lags. This many in a row indicate another problem, such as a foreign
/// object with the desired name.
const MAX_STALE_RETRIES: u32 = 8;

struct Controller {
    planner: &'static dyn Planner,
    informers: Arc<Informers>,
    executor: Executor,
    queue: Queue<Key>,
    status_limiter: StatusLimiter<Key>,
    failures: Mutex<HashMap<Key, u32>>,
    clock: Clock,
    metrics: Arc<Metrics>,
}

/// Runs `planners` against the API, each as its own user of `clients`, until `shutdown` resolves. The informers must be
/// running. `host` is named as the source of events; `clock` must be the informers' clock. Plans are counted in
/// `metrics`.
pub async fn run(
    planners: &[&'static dyn Planner],
    clients: &Clients,
    informers: Arc<Informers>,
    host: &str,
    clock: Clock,
    metrics: &Arc<Metrics>,
    shutdown: impl Future<Output = ()>,
) {
    let mut tasks = tokio::task::JoinSet::new();
    let recorder =
        |of: &dyn Planner| Recorder::new(clients.for_user(of.user()), of.name(), host, clock.clone());
    // If the scheduler shares this world, pods can be scheduled on creation.
    let scheduler = planners.iter().find(|planner| planner.name() == SCHEDULER_NAME).map(|of| recorder(*of));
    for planner in planners.iter().copied() {
        let client = clients.for_user(planner.user());
        let controller = Arc::new(Controller {
            planner,
            informers: Arc::clone(&informers),
            executor: Executor::new(client, Arc::clone(&informers), recorder(planner))
                .with_scheduler(scheduler.clone()),
            queue: Queue::new(),
            status_limiter: StatusLimiter::new(),
            failures: Mutex::default(),
            clock: clock.clone(),
            metrics: Arc::clone(metrics),
        });
        controller.listen();
        let steps = informers.clock_steps();
        let stepped = Arc::clone(&controller);
        tasks.spawn(async move { stepped.replan_after(steps).await });
        for _ in 0..WORKERS {
            let controller = Arc::clone(&controller);
            tasks.spawn(async move { controller.work().await });
        }
    }
    if let Some(planner) = planners.iter().copied().find(|planner| planner.name() == Fencing.name()) {
        let executor =
            Executor::new(clients.for_user(planner.user()), Arc::clone(&informers), recorder(planner));
        tasks.spawn(fencing::run(informers, executor, clients.witnesses(), clock));
    }
    shutdown.await;
    tasks.shutdown().await;
}

impl Controller {
    /// Enqueues the keys that changes affect. It subscribes before the initial scan; the queue deduplicates.
    fn listen(self: &Arc<Self>) {
        let listener = Arc::downgrade(self);
        self.informers.on_change(move |world, change| {
            if let Some(controller) = listener.upgrade() {
                controller.enqueue(world, change.old.iter().chain(&change.new));
                namespace_to_retry(change)
                    .into_iter()
                    .for_each(|namespace| controller.retry_namespace(namespace));
            }
        });
        let world = self.informers.snapshot();
        self.enqueue(&world, &world.objects());
    }

    /// Queues the keys again after each clock step, which invalidates the delays that plans requested.
    async fn replan_after(&self, mut steps: watch::Receiver<SignedDuration>) {
        while steps.changed().await.is_ok() {
            let world = self.informers.snapshot();
            self.enqueue(&world, &world.unsettled_objects());
        }
    }

    fn enqueue<'a>(&self, world: &World, objects: impl IntoIterator<Item = &'a Object>) {
        for object in objects {
            for key in self.planner.keys(world, object) {
                self.queue.add(key);
                self.metrics.record_add(self.planner.name(), self.queue.len());
            }
        }
    }

    /// Retries a namespace's failed keys immediately, because they may have been rejected by a quota.
    fn retry_namespace(&self, namespace: &str) {
        let failures = self.failures.lock();
        let mut keys: Vec<&Key> = failures.keys().filter(|key| key.namespace == namespace).collect();
        keys.sort();
        keys.into_iter().for_each(|key| self.queue.add(key.clone()));
    }

    async fn work(&self) {
        // An unsynced cache would show existing owners and pods as missing.
        self.informers.synced().await;
        loop {
            let key = self.queue.next().await;
            self.metrics.set_depth(self.planner.name(), self.queue.len());
            let started = Instant::now();
            // After a panic, continue with other keys and retry this one later.
            if AssertUnwindSafe(self.reconcile(&key)).catch_unwind().await.is_err() {
                tracing::error!(controller = self.planner.name(), ?key, "the planner panicked");
                self.queue.add_after(key.clone(), self.record_failure(&key).1);
            }
            self.metrics.record_duration(self.planner.name(), started.elapsed());
            self.queue.done(&key);
            // Plans without writes never wait, so a long queue would keep other tasks from this thread.
            consume_budget().await;
        }
    }

    async fn reconcile(&self, key: &Key) {
        let mut plan = {
            let (world, now) = self.informers.world_and_time();
            self.planner.plan(&world, key, now)
        };
        self.metrics.record_plan(self.planner.name(), key, &plan);
        if let Some(after) = plan.requeue_after {
            self.queue.add_after(key.clone(), after.max(SignedDuration::ZERO).unsigned_abs());
        }
        if let Some(after) = self.status_limiter.defer_status(key, &mut plan) {
            self.queue.add_after(key.clone(), after);
        }
        if plan.actions.is_empty() {
            self.forget(key);
            return;
        }
        tracing::debug!(controller = self.planner.name(), ?key, actions = plan.actions.len(), "plan");
        match self.executor.execute(&plan).await {
            Ok(()) => self.forget(key),
            Err(error) => {
                if let Some(refusal) = error.refusal() {
                    self.report_rejection(key, &refusal).await;
                }
                self.retry(key, &error);
            }
        }
    }

    /// Lets the planner report a rejected write. If that fails too, the next rejection reports it again.
    async fn report_rejection(&self, key: &Key, refusal: &RejectedWrite) {
        let plan = self.planner.plan_after_rejection(refusal, &self.informers.world(), key, self.clock.now());
        if let Err(error) = self.executor.execute(&plan).await {
            tracing::debug!(controller = self.planner.name(), ?key, "{error}");
        }
    }

    fn retry(&self, key: &Key, error: &ExecuteError) {
        let (failures, pause) = self.record_failure(key);
        if !error.is_stale() || failures >= MAX_STALE_RETRIES {
            tracing::warn!(controller = self.planner.name(), ?key, failures, "{error}");
        }
        self.metrics.record_retry(self.planner.name());
        self.queue.add_after(key.clone(), pause);
    }

    fn forget(&self, key: &Key) {
        self.failures.lock().remove(key);
    }

    /// Counts a failure, and returns the number of consecutive failures and the backoff.
    fn record_failure(&self, key: &Key) -> (u32, Duration) {
        let mut failures = self.failures.lock();
        let count = failures.entry(key.clone()).or_default();
        *count = count.saturating_add(1);
        (*count, BACKOFF.delay(*count - 1))
    }
}
