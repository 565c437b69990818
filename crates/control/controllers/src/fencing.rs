//! Tracks the Leases of self-fencing nodes, and marks a node as fenced once its deadline has passed
//! ([`plan_core::fencing`]).

use std::sync::Arc;
use std::time::Duration;

use apimachinery::inject::Clock;
use futures::StreamExt;
use futures::future::join_all;
use informers::{Executor, Informers, Witnesses};
use jiff::SignedDuration;
use parking_lot::Mutex;
use plan_core::fencing::contacts::should_withhold;
use plan_core::{Action, Plan};
use planner::fencing::{ExpiredLease, LeaseObservations};
use tokio::sync::Notify;
use tokio::time::Instant;

/// The timeout for the witnesses' responses.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay after a conflicting update, or an expiry that the witnesses did not confirm.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the lease's mark if enough witnesses confirm that its node is out of contact. If they do not, and Services
/// no longer use the node's pods, has them stop backing it.
async fn confirm(
    lease: ExpiredLease,
    witnesses: Option<&Witnesses>,
    informers: &Informers,
    clock: &Clock,
) -> Option<Action> {
    let ExpiredLease { node, policy, .. } = &lease;
    let mut reports = Vec::new();
    if policy.is_confirmed(&reports) {
        return Some(lease.mark);
    }
    let witnesses = witnesses?;
    let mut responses = witnesses.query(&informers.world(), &policy.witnesses, node, QUERY_TIMEOUT);
    while let Some(report) = responses.next().await {
        reports.push(report);
        if policy.is_confirmed(&reports) {
            return Some(lease.mark_with(&reports, clock.now()));
        }
    }
    if should_withhold(&informers.world(), node) {
        let reachable = reports.into_iter().map(|report| report.witness).collect();
        let responses = witnesses.withhold(&informers.world(), &reachable, node, QUERY_TIMEOUT);
        responses.count().await;
    }
    None
}

/// Runs until the future is dropped. It is idle if no node uses self-fencing.
pub(crate) async fn run(
    informers: Arc<Informers>,
    executor: Executor,
    witnesses: Option<Witnesses>,
    clock: Clock,
) {
    let started = Instant::now();
    // Use the monotonic clock.
    let elapsed = move || SignedDuration::try_from(started.elapsed()).unwrap_or(SignedDuration::MAX);
    let (silences, news) = (Arc::new(Mutex::new(LeaseObservations::default())), Arc::new(Notify::new()));
    let (received, reported) = (Arc::clone(&silences), Arc::clone(&news));
    informers.on_change(move |_, change| {
        if received.lock().observe(change, elapsed()) {
            reported.notify_one();
        }
    });
    // Treat existing Leases as just renewed, so that every node gets its full timeout.
    for lease in informers.world().leases.iter() {
        silences.lock().observe_lease(lease, elapsed());
    }
    loop {
        let (expired, next) = silences.lock().due(elapsed(), clock.now());
        let mut wait = next.map(|next| (next - elapsed()).max(SignedDuration::ZERO).unsigned_abs());
        if !expired.is_empty() {
            let marks =
                expired.into_iter().map(|lease| confirm(lease, witnesses.as_ref(), &informers, &clock));
            let actions = join_all(marks).await.into_iter().flatten().collect();
            let plan = Plan { actions, independent: true, ..Plan::default() };
            if let Err(error) = executor.execute(&plan).await {
                tracing::debug!("cannot mark an unreachable node as fenced: {error}");
            }
            wait = Some(wait.map_or(RETRY_INTERVAL, |wait| wait.min(RETRY_INTERVAL)));
        }
        match wait {
            Some(wait) => drop(tokio::time::timeout(wait, news.notified()).await),
            None => news.notified().await,
        }
    }
}
