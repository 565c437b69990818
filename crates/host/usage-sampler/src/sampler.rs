//! The leader's loop: requests reports, expands volumes, and publishes and stores the results.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::annotations::GROW_UP_TO;
use apimachinery::inject::Clock;
use apiserver::history::HistorySource;
use explain::growth;
use explain::measurements::Measurements;
use history::Stream;
use informers::{Clients, Executor, Informers, Recorder};
use jiff::{SignedDuration, Timestamp};
use plan_core::identity::object_ref;
use plan_core::objects::name;
use plan_core::{Action, EventType, Key};
use serde_json::json;
use storage_plan::protection::Usage;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tunnel::service::NodeServices;

use crate::forecast::LOOKBACK_INTERVALS;
use crate::query::UsageSource;
use crate::records::{self, POINT_INTERVALS, Pending};
use crate::report;
use crate::series::{Point, SeriesId};
use crate::state::{Sample, State};

const USER: &str = "system:serviceaccount:kube-system:expand-controller";
const MIN_INTERVAL: Duration = Duration::from_millis(500);
const MAX_INTERVAL: Duration = Duration::from_secs(15);
/// The interval after the start, and while a volume is about to grow.
const FAST_INTERVAL: Duration = Duration::from_secs(2);
/// The time that a round waits for reports. Later ones count in the next round.
const REPORT_WAIT: Duration = Duration::from_secs(1);
/// The time limit for expanding a PVC, and for reading the history at the start.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of intervals after which certificates are read again, and rejected expansions are retried.
const RECHECK_INTERVALS: u32 = 4;

/// The dependencies of the [`Sampler`].
pub struct Context {
    /// The API clients.
    pub clients: Clients,
    /// The caches of the whole cluster.
    pub informers: Arc<Informers>,
    /// The connections to the nodes.
    pub nodes: Arc<dyn NodeServices>,
    /// The history's `usage` stream.
    pub stream: Arc<Stream>,
    /// The leader's node name.
    pub host: String,
    /// The leader's data directory.
    pub dir: PathBuf,
    /// The `--alert-delay`, which covers at least four samples.
    pub alert_delay: Duration,
}

/// Samples all nodes while this server is the leader.
pub struct Sampler {
    context: Arc<Context>,
    interval: Duration,
    started: Instant,
    state: State,
    requests: JoinSet<(String, Option<Sample>)>,
    /// The nodes in `requests`.
    awaited: BTreeSet<String>,
    pending: Pending,
    writer: Option<JoinHandle<()>>,
    /// Created for the first expansion.
    expander: Option<(Executor, Recorder)>,
    measurements: watch::Sender<Arc<Measurements>>,
    sizes: watch::Sender<Usage>,
    current: watch::Sender<BTreeMap<SeriesId, Point>>,
}

fn signed(duration: Duration) -> SignedDuration {
    SignedDuration::try_from(duration).unwrap_or(SignedDuration::MAX)
}

impl Sampler {
    /// Creates a sampler without measurements.
    pub fn new(context: Context) -> Self {
        let interval = (context.alert_delay / 4).clamp(MIN_INTERVAL, MAX_INTERVAL);
        Self {
            state: State::new(&context.host, signed(interval)),
            context: Arc::new(context),
            interval,
            started: Instant::now(),
            requests: JoinSet::new(),
            awaited: BTreeSet::new(),
            pending: Pending::default(),
            writer: None,
            expander: None,
            measurements: watch::Sender::default(),
            sizes: watch::Sender::default(),
            current: watch::Sender::default(),
        }
    }

    /// Returns the measurements, which change after every round.
    pub fn measurements(&self) -> watch::Receiver<Arc<Measurements>> {
        self.measurements.subscribe()
    }

    /// Returns the sizes of volumes and disks, which change after every round.
    pub fn sizes(&self) -> watch::Receiver<Usage> {
        self.sizes.subscribe()
    }

    /// Returns the handler of `usagehistories`.
    pub fn history_source(&self) -> Arc<dyn HistorySource> {
        Arc::new(UsageSource {
            stream: Arc::clone(&self.context.stream),
            step: signed(self.interval * POINT_INTERVALS).as_secs(),
            current: self.current.subscribe(),
            measurements: self.measurements(),
        })
    }

    /// Samples periodically. Never returns.
    pub async fn run(mut self) {
        self.context.informers.synced().await;
        self.restore().await;
        let mut intervals = 0_u32;
        let mut next_regular = Instant::now();
        loop {
            let now = Instant::now();
            let is_regular = now >= next_regular;
            let is_recheck = is_regular && intervals.is_multiple_of(RECHECK_INTERVALS);
            self.request_reports(is_recheck);
            while let Ok(Some(Ok((node, sample)))) =
                timeout_at(now + REPORT_WAIT, self.requests.join_next()).await
            {
                self.awaited.remove(&node);
                self.state.observe(&self.context.informers.snapshot(), &node, sample);
            }
            self.state.refresh(&self.context.informers.snapshot());
            let is_urgent = self.grow_volumes(is_recheck).await || intervals == 0;
            self.measurements.send_replace(Arc::new(self.state.measurements.clone()));
            let sizes = crate::sizes::usage(&self.context.informers.snapshot(), &self.state.measurements);
            self.sizes.send_replace(sizes);
            self.current.send_replace(self.state.points());
            if is_regular {
                self.store();
                intervals = intervals.wrapping_add(1);
                next_regular = now + self.interval;
            }
            sleep_until(if is_urgent { next_regular.min(now + FAST_INTERVAL) } else { next_regular }).await;
        }
    }

    async fn restore(&mut self) {
        let context = Arc::clone(&self.context);
        let interval = signed(self.interval);
        let now = Timestamp::now();
        let reading = spawn_blocking(move || {
            let mut state = State::new(&context.host, interval);
            let range = (Some(now - interval * LOOKBACK_INTERVALS), now);
            records::read(
                &context.stream,
                range,
                |_, _| true,
                |time, id, point| state.restore(time.duration_since(now), id, point),
            )
            .map(|()| state)
        });
        if let Ok(Ok(Ok(state))) = timeout(OPERATION_TIMEOUT, reading).await {
            self.state = state;
        }
    }

    fn request_reports(&mut self, is_recheck: bool) {
        let world = self.context.informers.world();
        for node in world.nodes.iter().map(|node| name(&node.metadata)).chain([self.context.host.as_str()]) {
            if !self.awaited.insert(node.to_owned()) {
                continue;
            }
            let with_certificates = is_recheck
                || self.state.measurements.nodes.get(node).is_none_or(|known| known.certificates.is_none());
            let is_registered = world.nodes.get("", node).is_some();
            let probe_targets = self.state.probes.request(&world, node);
            let context = Arc::clone(&self.context);
            let node = node.to_owned();
            let started = self.started;
            self.requests.spawn(async move {
                let report = if is_registered {
                    report::request(
                        &*context.nodes,
                        &node,
                        &report::Request { with_certificates, probe_targets },
                    )
                    .await
                } else {
                    Ok(report::without_node(&context.dir, with_certificates).await)
                };
                let report =
                    report.inspect_err(|error| tracing::debug!("cannot measure node {node}: {error}"));
                let sample = report.ok().map(|report| {
                    let offset = report.clock.time.duration_since(Timestamp::now());
                    Sample { report, time: signed(started.elapsed()), offset }
                });
                (node, sample)
            });
        }
    }

    /// Expands the volumes that are due. Returns whether one may be due before the next regular round.
    async fn grow_volumes(&mut self, retries: bool) -> bool {
        if retries {
            self.state.measurements.volumes.values_mut().for_each(|volume| volume.growth_error = None);
        }
        let mut is_urgent = false;
        let claims: Vec<_> = self.context.informers.world().claims.iter().cloned().collect();
        for claim in claims {
            let context = &self.context;
            let measurements = &mut self.state.measurements;
            // The values of a node that does not respond are old.
            if measurements
                .of_claim(&claim)
                .and_then(|volume| measurements.nodes.get(&volume.node)?.clock)
                .is_none()
            {
                continue;
            }
            is_urgent |= growth::is_imminent(&context.informers.world(), measurements, &claim);
            let size = growth::next_size(&context.informers.world(), measurements, &claim);
            let Some((size, volume)) =
                size.zip(measurements.volumes.get_mut(&Key::from_meta(&claim.metadata)))
            else {
                continue;
            };
            let (executor, recorder) = self.expander.get_or_insert_with(|| {
                let client = context.clients.for_user(USER);
                let recorder =
                    Recorder::new(client.clone(), "volume-growth", &context.host, Clock::new(Timestamp::now));
                (Executor::new(client, Arc::clone(&context.informers), recorder.clone()), recorder)
            });
            let target = object_ref(&*claim);
            let patch = json!({"metadata": {"uid": target.uid, "resourceVersion": claim.metadata.resource_version},
                "spec": {"resources": {"requests": {"storage": size.to_string()}}}});
            let action = Action::Patch { target: target.clone(), patch };
            match timeout(OPERATION_TIMEOUT, executor.execute_action(&action)).await {
                Ok(Ok(())) => {
                    let percent = volume.bytes.percent().max(volume.inodes.percent());
                    let message =
                        format!("the volume is {percent}% full: expanding it to {size} ({GROW_UP_TO})");
                    recorder.record(&target, EventType::Normal, "GrowingClaim", &message);
                }
                Ok(Err(error)) => volume.growth_error = error.refusal().map(|refusal| refusal.message),
                Err(_) => volume.growth_error = Some("the request timed out".to_owned()),
            }
        }
        is_urgent
    }

    /// Stores the points that are complete. They are dropped while an earlier write hangs.
    fn store(&mut self) {
        let points = self.pending.add(&self.current.borrow());
        if !points.is_empty() && self.writer.as_ref().is_none_or(JoinHandle::is_finished) {
            let stream = Arc::clone(&self.context.stream);
            self.writer = Some(spawn_blocking(move || {
                if let Err(error) = records::write(&stream, Timestamp::now(), &points) {
                    tracing::debug!("cannot store the usage history: {error}");
                }
            }));
        }
    }
}
