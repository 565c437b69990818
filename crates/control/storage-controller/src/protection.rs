//! Executes [`storage_plan::protection`] whenever the measurements or the BackupSchedules change.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::meta::ObjectExt;
use informers::{ExecuteError, Executor, Recorder};
use jiff::{SignedDuration, Timestamp};
use plan_core::{Action, Object};
use storage_plan::backup::retention::MAX_CLOCK_STEP;
use storage_plan::protection::{self, Round, Usage};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::Context;

/// The time that a node gets to free the space of deleted snapshots, before its measurements count again.
const RECLAIM_TIME: Duration = Duration::from_secs(10);

/// Runs until the sender of `usage` is dropped. A failed write is planned again after the next measurement.
pub async fn run(cx: Arc<Context>, mut usage: watch::Receiver<Usage>) {
    let changed = Arc::new(Notify::new());
    let notifier = Arc::clone(&changed);
    cx.informers.on_change(move |_, change| {
        if matches!(change.new.as_ref().or(change.old.as_ref()), Some(Object::BackupSchedule(_))) {
            notifier.notify_one();
        }
    });
    if usage.changed().await.is_err() {
        return;
    }
    cx.informers.synced().await;
    let mut measured_at = Instant::now();
    let mut reclaimed_at = measured_at;
    let mut steady = SteadyClock { since: measured_at, showed: cx.now() };
    let mut writer = Writer { cx: &cx, executor: None };
    loop {
        let mut current = usage.borrow().clone();
        cx.usage.lock().clone_from(&current);
        if measured_at < reclaimed_at {
            current.disks.iter_mut().for_each(|disk| disk.is_stale = true);
        }
        let now = cx.now();
        let steady_for = steady.observe(Instant::now(), now);
        let round = cx.informers.scan(move |world| protection::plan(world, &current, now, steady_for)).await;
        writer.execute(&round).await;
        if !round.deletions.is_empty() {
            reclaimed_at = Instant::now() + RECLAIM_TIME;
        }
        tokio::select! {
            biased;
            measurement = usage.changed() => match measurement {
                Ok(()) => measured_at = Instant::now(),
                Err(_) => return,
            },
            () = changed.notified() => {}
        }
    }
}

/// The instant since which the wall clock has not stepped, and the time that it showed then.
struct SteadyClock {
    since: Instant,
    showed: Timestamp,
}

impl SteadyClock {
    /// Returns the time since the last step, or since the start.
    fn observe(&mut self, instant: Instant, now: Timestamp) -> SignedDuration {
        let elapsed = SignedDuration::try_from(instant - self.since).unwrap_or_default();
        if (now.duration_since(self.showed) - elapsed).abs() <= MAX_CLOCK_STEP {
            return elapsed;
        }
        *self = Self { since: instant, showed: now };
        SignedDuration::ZERO
    }
}

struct Writer<'c> {
    cx: &'c Context,
    /// Created for the first write.
    executor: Option<Executor>,
}

impl Writer<'_> {
    fn executor(&mut self) -> &Executor {
        let cx = self.cx;
        self.executor.get_or_insert_with(|| {
            let client = cx.clients.for_user(storage_plan::backup::USER);
            let recorder = Recorder::new(client.clone(), "protection", &cx.host, cx.clock.clone());
            Executor::new(client, Arc::clone(&cx.informers), recorder)
        })
    }

    /// Makes the writes of a round, and reports the failed ones in the BackupSchedules.
    async fn execute(&mut self, round: &Round) {
        let mut errors = Vec::new();
        let mut report = |namespace: &str, error: ExecuteError| {
            if !error.is_stale() {
                tracing::warn!("cannot update the protection of workloads: {error}");
                errors.push((namespace.to_owned(), error.to_string()));
            }
        };
        for deletion in &round.deletions {
            let namespace = &deletion.snapshot.namespace;
            tracing::info!(
                namespace,
                "deleting groupsnapshot/{}: {}",
                deletion.snapshot.name,
                deletion.reason
            );
            if let Err(error) = self.executor().execute(&deletion.plan).await {
                report(namespace, error);
            }
        }
        for action in &round.actions {
            if let Err(error) = self.executor().execute_action(action).await {
                report(namespace_of(action), error);
            }
        }
        let actions = protection::record_errors(&self.cx.informers.world(), &errors);
        for action in actions {
            if let Err(error) = self.executor().execute_action(&action).await {
                tracing::debug!("cannot record an error of the protection: {error}");
            }
        }
    }
}

fn namespace_of(action: &Action) -> &str {
    match action {
        Action::Create(object) => object.namespace(),
        Action::Patch { target, .. } | Action::PatchStatus { target, .. } | Action::Delete { target, .. } => {
            &target.namespace
        }
        _ => "",
    }
}
