//! Repeats the requests of `stead status` that no watch can replace: soon after a change, and rarely otherwise.

use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use plan_core::World;
use plan_core::backup_coverage::ReportedCoverage;
use tokio::time::{Instant, sleep_until};

use crate::error::Error;
use crate::session::Session;
use crate::verbs::risks::coverage;
use crate::verbs::status::reports::{Reports, operator_kinds};
use crate::verbs::why::fetch::needs_reported_coverage;

/// The pause between requests while objects change.
const MIN_INTERVAL: Duration = Duration::from_secs(2);
/// The pause while a custom resource fails, whose recovery no watch reports.
const FAILURE_INTERVAL: Duration = Duration::from_secs(5);
/// The pause while nothing changes.
const MAX_INTERVAL: Duration = Duration::from_mins(1);
/// The pause is at least this multiple of the last duration, because the leader simulates a loss for each request.
const IDLE_FACTOR: u32 = 10;

/// The responses to one round of requests.
pub(super) struct Responses {
    pub(super) reports: Reports,
    pub(super) coverage: ReportedCoverage,
}

pub(super) struct Poller<'a> {
    session: &'a Session,
    namespace: Option<&'a str>,
    running: Option<LocalBoxFuture<'a, Result<Responses, Error>>>,
    /// The start of the running round, or else the earliest start of the next one.
    earliest: Instant,
    due: Instant,
}

impl<'a> Poller<'a> {
    pub(super) fn new(session: &'a Session, namespace: Option<&'a str>) -> Self {
        let now = Instant::now();
        Self { session, namespace, running: None, earliest: now, due: now }
    }

    /// Brings the next round forward, because an object has changed.
    pub(super) fn invalidate(&mut self) {
        self.due = self.earliest;
    }

    /// Waits for the next responses. A cancelled call leaves its requests to the next one.
    pub(super) async fn next(&mut self, world: &World) -> Result<Responses, Error> {
        if self.running.is_none() {
            sleep_until(self.due).await;
            self.earliest = Instant::now();
            self.due = self.earliest + MAX_INTERVAL;
        }
        let result = self.running.get_or_insert_with(|| request(self.session, self.namespace, world)).await;
        self.running = None;
        let now = Instant::now();
        if result.as_ref().is_ok_and(|responses| responses.reports.has_failing_resources()) {
            self.due = self.due.min(now + FAILURE_INTERVAL);
        }
        self.earliest = now + MIN_INTERVAL.max(self.earliest.elapsed() * IDLE_FACTOR).min(MAX_INTERVAL);
        self.due = self.due.max(self.earliest);
        result
    }
}

fn request<'a>(
    session: &'a Session,
    namespace: Option<&'a str>,
    world: &World,
) -> LocalBoxFuture<'a, Result<Responses, Error>> {
    let kinds = operator_kinds(world);
    let needs_coverage = needs_reported_coverage(world);
    let responses = async move {
        let reports = Reports::fetch(session, namespace, kinds).await?;
        let coverage =
            if needs_coverage { coverage(session, namespace).await? } else { ReportedCoverage::new() };
        Ok::<_, Error>(Responses { reports, coverage })
    };
    responses.boxed_local()
}
