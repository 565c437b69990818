//! Runs the orders that are due, and the periodic lookups of records and renewal windows.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::inject::Clock;
use http::Method;
use informers::{Clients, Executor, Informers, Recorder, send_json};
use jiff::Timestamp;
use parking_lot::Mutex;
use plan_core::identity::object_ref;
use plan_core::namespaces::is_namespace_terminating;
use plan_core::recovery::Purpose;
use plan_core::{Action, Key, ObjectRef, Planner, World};
use registry::ingress::NAMESPACE;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::certificate::Certificate;
use crate::class::Class;
use crate::order::{Failure, Order};
use crate::records::Records;
use crate::sites::Sites;
use crate::{IngressController, issuer};

const MAX_JOBS: usize = 8;
/// The longest sleep while any certificate is maintained. It also bounds the effect of a clock step.
const TICK: Duration = Duration::from_secs(10);
/// The shortest interval between two scans of the Ingresses.
const MIN_INTERVAL: Duration = Duration::from_millis(250);
/// The interval of DNS lookups. While a certificate has a problem, it is [`TICK`].
const LOOKUP_INTERVAL: Duration = Duration::from_secs(60);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RECORDS: usize = 8;
/// The longest interval between requests for a renewal window (RFC 9773, section 4.3).
const WINDOW_INTERVAL: Duration = Duration::from_secs(6 * 3600);

struct Context {
    client: kube::Client,
    executor: Executor,
    clock: Clock,
    /// The namespaces' buckets, which the ConfigMap shows too late for concurrent jobs.
    buckets: Mutex<BTreeMap<String, Option<Timestamp>>>,
}

impl Context {
    /// Begins an attempt if one is due, and returns whether it did.
    fn begin(&self, order: &mut Order) -> bool {
        let (mut buckets, now) = (self.buckets.lock(), self.clock.now());
        buckets.retain(|_, refilled_at| *refilled_at > Some(now));
        let bucket = buckets.entry(order.key.namespace.clone()).or_default();
        order.namespace_refilled_at = order.namespace_refilled_at.max(*bucket);
        let is_due = order.due_at(now) <= now;
        if is_due {
            order.begin(now);
            *bucket = order.namespace_refilled_at;
        }
        is_due
    }
}

pub(crate) struct Job {
    pub(crate) order: Order,
    account_key: Vec<u8>,
    /// The ConfigMap with the order's state.
    orders: ObjectRef,
}

/// The times of a certificate's next lookups. A new leader starts with both.
#[derive(Clone, Copy)]
struct Schedule {
    records: Instant,
    window: Instant,
}

/// Orders and renews certificates in the leader. Never returns.
pub async fn run_orders(clients: Clients, informers: Arc<Informers>, host: String, clock: Clock) {
    let client = clients.for_user(IngressController.user());
    let recorder = Recorder::new(client.clone(), IngressController.name(), &host, clock.clone());
    let executor = Executor::new(client.clone(), Arc::clone(&informers), recorder);
    let cx = Arc::new(Context { client, executor, clock, buckets: Mutex::default() });
    let changed = Arc::new(Notify::new());
    let listener = Arc::clone(&changed);
    informers.on_change(move |world, change| {
        if change
            .new
            .iter()
            .chain(&change.old)
            .any(|object| !IngressController.keys(world, object).is_empty())
        {
            listener.notify_one();
        }
    });
    informers.synced().await;
    let (mut tasks, mut running) = (JoinSet::new(), HashMap::<_, Key>::new());
    let mut schedules = BTreeMap::<Key, Schedule>::new();
    loop {
        let (now, instant) = (cx.clock.now(), Instant::now());
        let mut jobs = jobs(&informers.world());
        schedules.retain(|key, _| jobs.iter().any(|job| job.order.key == *key));
        jobs.sort_by_cached_key(|job| {
            (job.order.due_at(now) > now, schedules.get(&job.order.key).map(|s| s.records))
        });
        for job in jobs {
            let key = job.order.key.clone();
            let schedule =
                *schedules.entry(key.clone()).or_insert(Schedule { records: instant, window: instant });
            let is_due = job.order.due_at(now) <= now || schedule.records <= instant;
            if is_due && running.len() < MAX_JOBS && !running.values().any(|other| *other == key) {
                running.insert(tasks.spawn(job.run(Arc::clone(&cx), schedule)).id(), key);
            }
        }
        tokio::select! {
            biased;
            Some(result) = tasks.join_next_with_id() => {
                let later = Schedule { records: instant + LOOKUP_INTERVAL, window: instant + WINDOW_INTERVAL };
                for result in std::iter::successors(Some(result), |_| tasks.try_join_next_with_id()) {
                    let (id, schedule) = result.unwrap_or_else(|panic| (panic.id(), later));
                    schedules.extend(running.remove(&id).map(|key| (key, schedule)));
                }
            }
            () = changed.notified() => {}
            () = sleep(TICK), if !schedules.is_empty() => {}
        }
        sleep(MIN_INTERVAL).await;
    }
}

/// Returns the certificates of the classes that can respond to a challenge.
pub(crate) fn jobs(world: &World) -> Vec<Job> {
    let (mut jobs, mut seen) = (Vec::new(), BTreeSet::new());
    // The challenges would reach the original, and their failures count against its rate limits.
    if Purpose::of(world) == Purpose::Rehearsal {
        return jobs;
    }
    for class in Class::all(world).filter(|class| class.outage().is_none()) {
        let orders = world.config_maps.get(NAMESPACE, &class.generated("orders"));
        let Some((key, orders)) = class.account_key().zip(orders) else { continue };
        let sites = Sites::of(&class);
        let ordered = sites.secrets().filter(|secret| secret.source.is_none());
        for order in ordered.filter_map(|secret| secret.order.clone()) {
            // Two classes must not take turns at replacing one Secret.
            if !is_namespace_terminating(world, &order.key.namespace) && seen.insert(order.key.clone()) {
                jobs.push(Job { order, account_key: key.serialize_der(), orders: object_ref(&**orders) });
            }
        }
    }
    jobs
}

impl Job {
    async fn run(mut self, cx: Arc<Context>, mut schedule: Schedule) -> Schedule {
        if let Err(error) = self.advance(&cx, &mut schedule).await {
            tracing::warn!(secret = ?self.order.key, "cannot record the state of an order: {error}");
            sleep(TICK).await;
        }
        let is_healthy = self.order.problems(cx.clock.now()).is_empty();
        Schedule { records: Instant::now() + if is_healthy { LOOKUP_INTERVAL } else { TICK }, ..schedule }
    }

    async fn advance(&mut self, cx: &Context, schedule: &mut Schedule) -> Result<(), String> {
        let (stored, found) = (self.order.state.clone(), look_up(&self.order.names).await);
        self.order.set_records(found);
        // The records do not gate the order: behind NAT or a proxy, only the CA can tell where they lead.
        if cx.begin(&mut self.order) {
            self.save(cx, self.order.entries(true)).await?;
            match self.obtain(cx).await {
                Ok(certificate) => {
                    tracing::info!(secret = ?self.order.key, expires = %certificate.expires, "stored a certificate");
                    self.order.succeed(certificate, cx.clock.now());
                    schedule.window = Instant::now();
                }
                Err(failure) => self.order.fail(&failure, cx.clock.now()),
            }
        }
        if self.order.current.is_some() && schedule.window <= Instant::now() {
            let delay = issuer::fetch_window(&mut self.order, &self.account_key).await;
            let delay = delay.inspect_err(|error| tracing::debug!("no renewal window: {error}"));
            schedule.window = Instant::now() + delay.unwrap_or(WINDOW_INTERVAL).min(WINDOW_INTERVAL);
        }
        if self.order.state == stored { Ok(()) } else { self.save(cx, self.order.entries(false)).await }
    }

    async fn save(&self, cx: &Context, data: Value) -> Result<(), String> {
        let patch = json!({"metadata": {"uid": self.orders.uid}, "data": data});
        let action = Action::Patch { target: self.orders.clone(), patch };
        cx.executor.execute_action(&action).await.map_err(|error| error.to_string())
    }

    async fn obtain(&self, cx: &Context) -> Result<Certificate, Failure> {
        self.check_writable(cx).await?;
        let (chain, key) = issuer::issue(&self.order, &self.account_key).await?;
        let certificate = Certificate::parse(chain.as_bytes(), key.as_bytes());
        let certificate = certificate.ok_or_else(|| "the CA returned an unusable certificate".to_owned())?;
        cx.executor
            .execute_action(&self.order.store(&chain, &key))
            .await
            .map_err(|error| error.to_string())?;
        Ok(certificate)
    }

    /// Tries the write in a dry run, because a certificate that a quota rejects would still count at the CA.
    async fn check_writable(&self, cx: &Context) -> Result<(), String> {
        let Key { namespace, name } = &self.order.key;
        let (method, item, body) = match self.order.store("pending", "pending") {
            Action::Patch { patch, .. } => (Method::PATCH, format!("/{name}"), patch),
            Action::Create(object) => (Method::POST, String::new(), object),
            _ => return Ok(()),
        };
        let path = format!("/api/v1/namespaces/{namespace}/secrets{item}?dryRun=All");
        match send_json(&cx.client, method, &path, &body).await {
            Err(kube::Error::Api(status)) => Err(format!("cannot write secret/{name}: {}", status.message)),
            result => result.map(drop).map_err(|error| error.to_string()),
        }
    }
}

/// Resolves the names one by one, because each lookup blocks a thread. Omits those that it has no time for.
async fn look_up(names: &BTreeSet<String>) -> Records {
    let mut records = Records::new();
    for name in names {
        let Ok(found) = timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((name.clone(), 0))).await else {
            break;
        };
        let found = BTreeSet::from_iter(found.into_iter().flatten().map(|address| address.ip()));
        records.insert(name.clone(), found.into_iter().take(MAX_RECORDS).collect());
    }
    records
}
