//! Tests the driver with a fake API server and a paused clock.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU32, Ordering};
use std::time::Duration;

use apimachinery::inject::Clock;
use http::{Method, Request, Response};
use http_body_util::Full;
use informers::{Clients, Informers};
use jiff::{SignedDuration, Timestamp};
use kube::Client;
use kube::client::Body;
use plan_core::{Action, Key, Object, Plan, Planner, World};
use serde_json::{Value, json};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::Instant;

/// Returns a static API with two pods. It rejects every create with AlreadyExists, and reports the time of each.
fn api() -> (Client, UnboundedReceiver<Instant>) {
    let (sender, creations) = unbounded_channel();
    let service = tower::service_fn(move |request: Request<Body>| {
        let sender = sender.clone();
        async move {
            if request.uri().query().is_some_and(|query| query.contains("watch=true")) {
                pending::<()>().await;
            }
            let (code, body) = match (request.method(), request.uri().path()) {
                (&Method::POST, _) => {
                    let _ = sender.send(Instant::now());
                    (409, already_exists())
                }
                (_, "/api/v1/pods") => (200, list(&["good", "bad"])),
                _ => (200, list(&[])),
            };
            let body = Full::new(body.to_string().into_bytes().into());
            Ok::<_, Infallible>(Response::builder().status(code).body(body).expect("a response"))
        }
    });
    (Client::new(service, "default"), creations)
}

/// A wall clock that advances with tokio's paused one.
fn paused_clock() -> Clock {
    let start = Instant::now();
    Clock::new(move || Timestamp::UNIX_EPOCH + start.elapsed())
}

fn already_exists() -> Value {
    json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": "pods \"x\" already exists", "reason": "AlreadyExists", "code": 409})
}

fn list(names: &[&str]) -> Value {
    let pod =
        |name: &&str| json!({"metadata": {"name": name, "namespace": "default", "resourceVersion": "1"}});
    let items: Vec<Value> = names.iter().map(pod).collect();
    json!({"kind": "List", "metadata": {"resourceVersion": "1"}, "items": items})
}

/// Plans by a function; its keys are pods.
struct Fake<F>(F);

impl<F: Fn(&Key) -> Plan + Send + Sync> Planner for Fake<F> {
    fn name(&self) -> &'static str {
        "test-controller"
    }

    fn user(&self) -> &'static str {
        "system:serviceaccount:kube-system:test-controller"
    }

    fn keys(&self, _: &World, object: &Object) -> Vec<Key> {
        match object {
            Object::Pod(pod) => vec![Key::from_meta(&pod.metadata)],
            _ => Vec::new(),
        }
    }

    fn plan(&self, _: &World, key: &Key, _: Timestamp) -> Plan {
        self.0(key)
    }
}

fn planner(plan: impl Fn(&Key) -> Plan + Send + Sync + 'static) -> &'static dyn Planner {
    Box::leak(Box::new(Fake(plan)))
}

fn drive(planner: &'static dyn Planner, client: Client, informers: &Arc<Informers>) {
    let informers = Arc::clone(informers);
    tokio::spawn(async move {
        let clients = Clients::shared(client);
        controllers::run(&[planner], &clients, informers, "here", paused_clock(), &Arc::default(), pending())
            .await;
    });
}

/// Returns a planner that reports the names that it reconciles.
fn reporting_planner(names: UnboundedSender<String>) -> impl Fn(&Key) {
    move |key| {
        let _ = names.send(key.name.clone());
    }
}

#[tokio::test(start_paused = true)]
async fn existing_objects_are_reconciled() {
    let (client, _) = api();
    let informers = Informers::new(client.clone(), paused_clock());
    tokio::spawn(Arc::clone(&informers).run(pending()));
    informers.synced().await;
    let (names, mut planned) = unbounded_channel();
    let report = reporting_planner(names);
    let planner = planner(move |key| {
        report(key);
        Plan::default()
    });
    drive(planner, client, &informers);
    let mut both = [planned.recv().await.unwrap(), planned.recv().await.unwrap()];
    both.sort();
    assert_eq!(both, ["bad", "good"]);
}

#[tokio::test(start_paused = true)]
async fn panicking_key_is_retried_and_others_continue() {
    let (client, _) = api();
    let informers = Informers::new(client.clone(), paused_clock());
    let (names, mut planned) = unbounded_channel();
    // More often than there are workers.
    let (report, panics) = (reporting_planner(names), AtomicU32::new(20));
    let planner = planner(move |key| {
        if key.name == "bad"
            && panics.try_update(Ordering::SeqCst, Ordering::SeqCst, |n| n.checked_sub(1)).is_ok()
        {
            panic!("on purpose");
        }
        report(key);
        Plan::default()
    });
    drive(planner, client, &informers);
    tokio::spawn(Arc::clone(&informers).run(pending()));
    assert_eq!(planned.recv().await.unwrap(), "good");
    assert_eq!(planned.recv().await.unwrap(), "bad");
}

#[tokio::test(start_paused = true)]
async fn name_conflict_backs_off() {
    let (client, mut creations) = api();
    let informers = Informers::new(client.clone(), paused_clock());
    let planner = planner(|key| {
        let pod = json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": format!("{}-x", key.name), "namespace": "default"}});
        let actions = if key.name == "good" { vec![Action::Create(pod)] } else { Vec::new() };
        Plan { actions, ..Plan::default() }
    });
    drive(planner, client, &informers);
    tokio::spawn(Arc::clone(&informers).run(pending()));
    let first = creations.recv().await.unwrap();
    let mut last = first;
    for _ in 0..14 {
        last = creations.recv().await.unwrap();
    }
    // 5 ms, 10, 20 … 5.12 s, then LONGEST_RETRY each.
    assert!(last - first > Duration::from_secs(30), "{:?}", last - first);
}

#[tokio::test(start_paused = true)]
async fn keys_are_planned_again_within_a_minute_of_a_clock_step() {
    let ((client, _), steady, hours) = (api(), paused_clock(), Arc::new(AtomicI64::new(0)));
    let offset = Arc::clone(&hours);
    let clock = Clock::new(move || steady.now() + SignedDuration::from_hours(offset.load(Ordering::SeqCst)));
    let informers = Informers::new(client.clone(), clock);
    let (names, mut planned) = unbounded_channel();
    let report = reporting_planner(names);
    let planner = planner(move |key| {
        report(key);
        Plan { requeue_after: Some(SignedDuration::from_hours(24)), ..Plan::default() }
    });
    drive(planner, client, &informers);
    tokio::spawn(Arc::clone(&informers).run(pending()));
    for (step, plans) in [(0, 2), (0, 0), (5, 2), (0, 0), (-9, 2)] {
        hours.fetch_add(step, Ordering::SeqCst);
        let deadline = tokio::time::Instant::now() + Duration::from_mins(1);
        let mut count = 0;
        while let Ok(Some(_)) = tokio::time::timeout_at(deadline, planned.recv()).await {
            count += 1;
        }
        assert_eq!(count, plans, "step of {step} h");
    }
}
