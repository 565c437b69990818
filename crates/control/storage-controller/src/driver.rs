//! Runs the steps of one operation. All of its waits, retries and progress reports pass through here.

use std::future::pending;
use std::io::ErrorKind;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use futures::FutureExt;
use informers::Executor;
use plan_core::identity::object_ref;
use plan_core::{Plan, World};
use storage_plan::operation::{HasStatus, Next, Operation, Reason, Streak};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{Context, Error};

/// The shortest delay between two attempts.
const MIN_DELAY: Duration = Duration::from_millis(100);
/// The delays after a result that could not be recorded.
const BACKOFF: Backoff = Backoff::new(MIN_DELAY, Duration::from_secs(30));
/// The time that a cancelled operation has to complete a write or a critical step.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);
const RECONNECT_INTERVAL: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The side effects of an operation.
pub(crate) trait Execute: Operation {
    /// The data that steps share. It is lost with the leader.
    type Cache: Default + Send;

    /// Executes a step. Returns the writes that record its result, and in `requeue_after` any delay before the next.
    fn execute(
        self: &Arc<Self>,
        cx: &Arc<Context>,
        step: &Self::Step,
        cache: &mut Self::Cache,
        cancel: &CancellationToken,
    ) -> impl Future<Output = Result<Plan, Error>> + Send;

    /// Returns whether a step gets time to complete after a cancellation.
    fn is_critical(_step: &Self::Step) -> bool {
        false
    }

    /// Logs the decisions that the status has recorded since `previous`.
    fn log_decisions(&self, _previous: &Self) {}

    /// Returns the executor of the operation's plans.
    fn executor(cx: &Context) -> &Executor {
        &cx.executor
    }
}

/// Runs an operation until it has no work left or is cancelled.
pub(crate) async fn drive<O: Execute>(cx: Arc<Context>, object: Arc<O>, cancel: CancellationToken) {
    let reference = object_ref(&*object);
    let mut backoff = BACKOFF;
    let driver = Driver { cx, object, cancel, epoch: Instant::now() };
    let mut streak = Streak::default();
    let mut cache = O::Cache::default();
    let mut logged = Arc::clone(&driver.object);
    while let Some((current, next)) = driver.plan() {
        let outcome = tokio::select! {
        biased;
        outcome = driver.advance(&current, &next, &mut streak, &mut cache) => outcome,
        () = driver.cancel.cancelled().then(|()| sleep(CANCEL_TIMEOUT)) => return, };
        if let Some(latest) = driver.latest() {
            latest.log_decisions(&logged);
            logged = latest;
        }
        match outcome {
            Err(error) if !driver.cancel.is_cancelled() => {
                tracing::warn!(
                    object.kind = O::KIND,
                    object.namespace = reference.namespace,
                    object.name = reference.name,
                    "retrying: {error}"
                );
                driver.cancel.run_until_cancelled(sleep(backoff.next_delay())).await;
            }
            _ => backoff.reset(),
        }
    }
}

struct Driver<O> {
    cx: Arc<Context>,
    object: Arc<O>,
    cancel: CancellationToken,
    epoch: Instant,
}

impl<O: Execute> Driver<O> {
    fn latest(&self) -> Option<Arc<O>> {
        self.object.latest(&self.cx.informers.world()).cloned()
    }

    fn unfinished<'w>(&self, world: &'w World) -> Option<&'w Arc<O>> {
        self.object.latest(world).filter(|current| current.has_work() && !self.cancel.is_cancelled())
    }

    fn plan(&self) -> Option<(Arc<O>, Next<O::Step>)> {
        let world = self.cx.informers.world();
        let current = self.unfinished(&world)?;
        Some((Arc::clone(current), current.next_step(&world, self.cx.now())))
    }

    /// Executes one action, records its result, and waits until the next one is due.
    async fn advance(
        &self,
        current: &Arc<O>,
        next: &Next<O::Step>,
        streak: &mut Streak,
        cache: &mut O::Cache,
    ) -> Result<(), Error> {
        let start = self.epoch.elapsed();
        let result = match next {
            Next::Write(plan) => Ok(plan.clone()),
            Next::Fail(reason, message) => Err((*reason, message.clone())),
            Next::Run(step) => tokio::select! {
                biased;
                () = self.cancel.cancelled(), if !O::is_critical(step) => return Ok(()),
                result = AssertUnwindSafe(current.execute(&self.cx, step, cache, &self.cancel)).catch_unwind() => {
                    let result = result.unwrap_or(Err(Error::Panicked));
                    result.map_err(|error| (error.reason(), error.to_string()))
                }
                message = self.time_out(current, step) => Err((Reason::Rejected, message)),
            },
        };
        let plan = result.inspect(|_| streak.succeed()).unwrap_or_else(|(reason, message)| {
            let failure = streak.fail(reason, message, start, self.epoch.elapsed());
            let world = self.cx.informers.world();
            let current = self.unfinished(&world);
            current.map(|current| current.after_failure(&world, &failure, self.cx.now())).unwrap_or_default()
        });
        O::executor(&self.cx).execute(&plan).await?;
        if let Some(delay) = plan.requeue_after {
            let _ =
                timeout(delay.unsigned_abs(), sleep(MIN_DELAY).then(|()| self.wait_for_change(next))).await;
        } else if plan.actions.is_empty() && matches!(next, Next::Write(_)) {
            self.wait_for_change(next).await;
        }
        Ok(())
    }

    async fn time_out(&self, current: &O, step: &O::Step) -> String {
        let Some((left, message)) = current.time_left(step, self.cx.now()) else { return pending().await };
        sleep(left).await;
        message
    }

    async fn wait_for_change(&self, last: &Next<O::Step>) {
        let changed = self.cx.wait_for(|world| {
            let has_changed = self.unfinished(world).is_none_or(|current| match last {
                Next::Run(step) => current.ends_delay(world, step),
                _ => current.next_step(world, self.cx.now()) != *last,
            });
            has_changed.then_some(())
        });
        self.cancel.run_until_cancelled(changed).await;
    }
}

impl Context {
    /// Repeats a request for as long as the operation waits for `node`. The argument of `request` marks a repetition.
    pub(crate) async fn reach_node<T, E: Into<Error>, F: Future<Output = Result<T, E>>>(
        &self,
        object: &impl Operation,
        node: &str,
        request: impl Fn(bool) -> F,
    ) -> Result<T, Error> {
        let start = Instant::now();
        let mut result = request(false).await.map_err(E::into);
        while result.is_err()
            && !matches!(&result, Err(Error::Connection(error)) if error.kind() == ErrorKind::Unsupported)
            && object.waits_for_node(&self.informers.world(), node, start.elapsed())
        {
            sleep(RECONNECT_INTERVAL).await;
            result = request(true).await.map_err(E::into);
        }
        result
    }

    /// Awaits `work`, and meanwhile updates the status periodically. `report` gets the time since the start.
    pub(crate) async fn with_progress<O: HasStatus, T>(
        &self,
        object: &O,
        work: impl Future<Output = T>,
        mut report: impl FnMut(&mut O::Status, Duration),
    ) -> T {
        let done = CancellationToken::new();
        let start = Instant::now();
        // A write in flight is awaited, so that it cannot follow the final status. Its failure is harmless.
        let reports = async {
            while timeout(PROGRESS_INTERVAL, done.cancelled()).await.is_err() {
                self.update_status(object, |status| report(status, start.elapsed())).await.ok();
            }
        };
        futures::future::join(work.inspect(|_| done.cancel()), reports).await.0
    }
}
