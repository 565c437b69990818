//! The state that the tasks of one leader's term share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use explain::measurements::Measurements;
use explain::secrets::Mask;
use futures::future::BoxFuture;
use informers::{Clients, Informers};
use jiff::Timestamp;
use parking_lot::Mutex;
use plan_core::objects::namespace;
use plan_core::{Object, World};
use planner::alert::{Alert, AlertReceiverStatus, USER};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::evaluation::EvaluationLoop;
use crate::tracker::{Now, Tracker};
use crate::{delivery, persistence};

/// The time for which a stop waits for running deliveries, and then for their records.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The settings of the alert tasks.
pub struct Config {
    /// The time for which a problem must persist. The other periods are multiples of it.
    pub delay: Duration,
    /// The leader's node name.
    pub host: String,
    /// Adds the flags that select this instance to the commands of an explanation.
    pub add_flags: Box<dyn Fn(&str) -> String + Send + Sync>,
}

pub(crate) struct Context {
    pub(crate) config: Config,
    pub(crate) client: kube::Client,
    pub(crate) informers: Arc<Informers>,
    /// Locked after the world.
    pub(crate) tracker: Mutex<Tracker>,
    /// The status of each receiver, by uid. Locked after the world.
    pub(crate) statuses: Mutex<BTreeMap<String, AlertReceiverStatus>>,
    /// Notified when there may be something to deliver or to write.
    pub(crate) changed: watch::Sender<()>,
    started: Instant,
}

impl Context {
    pub(crate) fn now(&self) -> Now {
        // The API stores whole seconds.
        let wall = Timestamp::from_second(Timestamp::now().as_second()).unwrap_or_default();
        Now { wall, uptime: self.started.elapsed() }
    }
}

/// Returns the task that evaluates and delivers alerts until `stop` is cancelled. Call it before the controllers start,
/// so that it observes the Jobs that they delete.
pub fn run(
    config: Config,
    clients: &Clients,
    informers: Arc<Informers>,
    measurements: watch::Receiver<Arc<Measurements>>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    let (client, changed) = (clients.for_user(USER), watch::Sender::new(()));
    let sender = changed.clone();
    informers.on_change(move |_, change| {
        let object = change.new.as_ref().or(change.old.as_ref());
        if matches!(object, Some(Object::AlertReceiver(_) | Object::AlertSilence(_) | Object::Namespace(_))) {
            sender.send_replace(());
        }
    });
    let evaluation = EvaluationLoop::new(&informers, measurements);
    Box::pin(async move {
        if stop.run_until_cancelled(informers.synced()).await.is_none() {
            return;
        }
        let stored = informers.scan(stored_alerts).await;
        let tracker = Mutex::new(Tracker::new(config.delay, stored));
        let (statuses, started) = (Mutex::default(), Instant::now());
        let cx = Arc::new(Context { config, client, informers, tracker, statuses, changed, started });
        tokio::select! {
            biased;
            () = delivery::run(&cx, &stop) => {}
            () = persistence::run(&cx) => {}
            () = evaluation.run(&cx) => {}
        }
        // This fails if another server already leads.
        let _ = timeout(STOP_TIMEOUT, persistence::flush(&cx)).await;
    })
}

/// Returns the alerts of the previous leader, whose release may not have masked them.
fn stored_alerts(world: &World) -> Vec<Alert> {
    let mut masks = BTreeMap::new();
    let mut alerts = Vec::new();
    for stored in world.alerts.iter() {
        let namespace = namespace(&stored.metadata);
        let mask = masks.entry(namespace).or_insert_with(|| Mask::new(world, &[namespace], &[]));
        let mut alert = Alert::clone(stored);
        for text in [&mut alert.spec.summary, &mut alert.spec.description, &mut alert.spec.command] {
            *text = mask.sentence(text);
        }
        alerts.push(alert);
    }
    alerts
}
