//! Tests of plan execution.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use informers::{ExecuteError, Executor, Informers, Recorder};
use plan_core::{Action, EventType, Key, ObjectRef, Plan};
use serde_json::{Value, json};
use tokio::sync::Barrier;

use crate::fake::{Fake, RecordedRequest, clock, list, pod, raw, refusal};

fn executor(api: &Fake) -> Executor {
    let recorder = Recorder::new(api.client.clone(), "test-controller", "here", clock());
    Executor::new(api.client.clone(), Informers::new(api.client.clone(), clock()), recorder)
}

fn set() -> ObjectRef {
    ObjectRef {
        api_version: "apps/v1".into(),
        kind: "StatefulSet".into(),
        namespace: "default".into(),
        name: "db".into(),
        uid: "1".into(),
    }
}

fn create(name: &str) -> [Action; 2] {
    let event = Action::RecordEvent {
        subject: set(),
        event_type: EventType::Normal,
        reason: "SuccessfulCreate".into(),
        message: format!("create Pod {name} in StatefulSet db successful"),
        failure_message: Some(format!("create Pod {name} in StatefulSet db failed error")),
    };
    [Action::Create(pod(name, 0)), event]
}

/// Returns a server that rejects db-0 with `code` and accepts everything else.
fn refusing(code: u16, reason: &'static str) -> Fake {
    Fake::new(move |request: &RecordedRequest| match request.body["metadata"]["name"] == "db-0" {
        true => refusal(code, reason),
        false => (201, request.body.clone()),
    })
}

fn brief(request: &RecordedRequest) -> String {
    match request.body["reason"].as_str() {
        Some(reason) => format!("{} {}", reason, request.body["message"].as_str().unwrap_or_default()),
        None => {
            format!("{} {}", request.method, request.body["metadata"]["name"].as_str().unwrap_or_default())
        }
    }
}

#[tokio::test]
async fn custom_resource_scale_uses_served_version() {
    let scale = json!({"spec": {"replicas": 1}, "status": {"replicas": 1, "selector": "app=db"}});
    let mut api = Fake::new(move |_| (200, scale.clone()));
    let informers = Informers::new(api.client.clone(), clock());
    informers.observe(&raw(&json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "podsets.db.example.com", "uid": "2", "resourceVersion": "1"},
        "spec": {"group": "db.example.com", "scope": "Namespaced",
            "names": {"plural": "podsets", "kind": "PodSet"},
            "versions": [{"name": "v1alpha1", "served": false, "storage": false},
                {"name": "v1", "served": true, "storage": true}]},
    })));
    let recorder = Recorder::new(api.client.clone(), "test-controller", "here", clock());
    let executor = Executor::new(api.client.clone(), informers, recorder);
    let target = ObjectRef { api_version: "db.example.com/v1alpha1".into(), kind: "PodSet".into(), ..set() };
    let subject = Key::new("default", "scaler");
    let plan = Plan { actions: vec![Action::FetchMetrics { subject, target }], ..Plan::default() };
    executor.execute(&plan).await.unwrap();
    assert_eq!(api.next().await.path, "/apis/db.example.com/v1/namespaces/default/podsets/db/scale");
    assert_eq!(api.next().await.path, "/apis/metrics.k8s.io/v1beta1/namespaces/default/pods");
}

#[tokio::test]
async fn custom_and_external_metrics_are_fetched() {
    let mut api = Fake::new(|request| match request.path.as_str() {
        "/apis/custom.metrics.k8s.io" => (200, json!({"preferredVersion": {"version": "v1beta2"}})),
        _ => (200, list(1, &[])),
    });
    let informers = Informers::new(api.client.clone(), clock());
    let metric = json!({"name": "hits", "selector": {"matchLabels": {"verb": "GET"}}});
    let of = |kind: &str, version: &str| json!({"apiVersion": version, "kind": kind, "name": "front"});
    let target = json!({"type": "Value", "value": "10"});
    let object = |of: Value| {
        json!({"type": "Object",
        "object": {"metric": metric, "describedObject": of, "target": target}})
    };
    informers.observe(&raw(&json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "scaler", "namespace": "default", "uid": "2", "resourceVersion": "1"},
        "spec": {"maxReplicas": 3, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db"},
            "metrics": [{"type": "Pods", "pods": {"metric": metric, "target": target}},
                object(of("Ingress", "networking.k8s.io/v1")), object(of("Namespace", "v1")),
                {"type": "External", "external": {"metric": metric, "target": target}}]},
    })));
    let recorder = Recorder::new(api.client.clone(), "test-controller", "here", clock());
    let executor = Executor::new(api.client.clone(), informers, recorder);
    let measure = Action::FetchMetrics { subject: Key::new("default", "scaler"), target: set() };
    executor.execute(&Plan { actions: vec![measure], ..Plan::default() }).await.unwrap();
    assert_eq!(api.next().await.path, "/apis/metrics.k8s.io/v1beta1/namespaces/default/pods");
    let custom = "/apis/custom.metrics.k8s.io/v1beta2/namespaces/default";
    for (place, selectors) in [
        ("pods/*/hits", "metricLabelSelector=verb%3DGET&labelSelector="),
        ("ingresses.networking.k8s.io/front/hits", "metricLabelSelector=verb%3DGET"),
        ("metrics/hits", "metricLabelSelector=verb%3DGET"),
    ] {
        assert_eq!(api.next().await.path, "/apis/custom.metrics.k8s.io");
        let request = api.next().await;
        assert_eq!((request.path, request.query), (format!("{custom}/{place}"), selectors.to_owned()));
    }
    let request = api.next().await;
    assert_eq!(request.path, "/apis/external.metrics.k8s.io/v1beta1/namespaces/default/hits");
    assert_eq!(request.query, "labelSelector=verb%3DGET");
}

#[tokio::test]
async fn rejected_write_stops_plan_and_records_event() {
    let mut api = refusing(403, "Forbidden");
    let plan = Plan { actions: [create("db-0"), create("db-1")].concat(), ..Plan::default() };
    let error = executor(&api).execute(&plan).await.unwrap_err();
    assert!(!error.is_stale());
    assert_eq!(brief(&api.next().await), "POST db-0");
    let reported = brief(&api.next().await);
    assert_eq!(reported, "FailedCreate create Pod db-0 in StatefulSet db failed error: no: Forbidden");
    assert_eq!(api.rest().await, [], "nothing comes after it");
}

#[tokio::test]
async fn creates_run_concurrently_after_first_succeeds() {
    // The first request completes immediately; the others only once all have arrived.
    let barrier = Arc::new((AtomicUsize::new(0), Barrier::new(2)));
    let seen = Arc::clone(&barrier);
    let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let barrier = Arc::clone(&seen);
        async move {
            if request.uri().path().ends_with("/pods") && barrier.0.fetch_add(1, Ordering::Relaxed) > 0 {
                barrier.1.wait().await;
            }
            let created = pod("db", 1).to_string();
            Ok::<_, Infallible>(http::Response::new(http_body_util::Full::new(bytes::Bytes::from(created))))
        }
    });
    let client = kube::Client::new(service, "default");
    let recorder = Recorder::new(client.clone(), "test-controller", "here", clock());
    let executor = Executor::new(client.clone(), Informers::new(client, clock()), recorder);
    let plan = Plan { actions: [create("db-0"), create("db-1"), create("db-2")].concat(), ..Plan::default() };
    executor.execute(&plan).await.expect("all are taken");
    assert_eq!(barrier.0.load(Ordering::Relaxed), 3);
}

#[tokio::test(start_paused = true)]
async fn deletions_overlap_only_if_the_plan_allows_it() {
    for (concurrent_deletions, expected) in [(false, 1), (true, 3)] {
        let received = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&received);
        let service = tower::service_fn(move |_: http::Request<kube::client::Body>| {
            counter.fetch_add(1, Ordering::Relaxed);
            std::future::pending::<Result<http::Response<kube::client::Body>, Infallible>>()
        });
        let client = kube::Client::new(service, "default");
        let recorder = Recorder::new(client.clone(), "test-controller", "here", clock());
        let executor = Executor::new(client.clone(), Informers::new(client, clock()), recorder);
        let actions = vec![Action::Delete { target: set(), resource_version: None, grace_period: None }; 3];
        let plan = Plan { actions, independent: true, concurrent_deletions, ..Plan::default() };
        // The paused clock advances only when no task can proceed.
        tokio::time::timeout(std::time::Duration::from_secs(1), executor.execute(&plan)).await.unwrap_err();
        assert_eq!(received.load(Ordering::Relaxed), expected);
    }
}

#[tokio::test]
async fn independent_actions_continue_after_failure() {
    let api = refusing(409, "AlreadyExists");
    let actions = [create("db-0"), create("db-1")].concat();
    let plan = Plan { actions, independent: true, ..Plan::default() };
    let error = executor(&api).execute(&plan).await.unwrap_err();
    assert!(error.is_stale(), "{error}");
    let all: Vec<String> = api.rest().await.iter().map(brief).collect();
    // A stale plan is retried without a failure event.
    assert_eq!(
        all,
        ["POST db-0", "POST db-1", "SuccessfulCreate create Pod db-1 in StatefulSet db successful"]
    );
}

#[tokio::test]
async fn expect_gone_fails_if_object_exists() {
    let api = Fake::new(|_| (200, pod("db-0", 7)));
    let informers = Informers::new(api.client.clone(), clock());
    let recorder = Recorder::new(api.client.clone(), "test-controller", "here", clock());
    let executor = Executor::new(api.client.clone(), informers.clone(), recorder);
    let target = |uid: &str| ObjectRef {
        api_version: "v1".into(),
        kind: "Pod".into(),
        namespace: "default".into(),
        name: "db-0".into(),
        uid: uid.into(),
    };
    let error = executor.execute_action(&Action::ExpectGone(target("uid-db-0"))).await.unwrap_err();
    assert!(matches!(error, ExecuteError::StillThere(_)) && error.is_stale());
    assert!(informers.world().pods.get("default", "db-0").is_some(), "it is known from now on");
    executor
        .execute_action(&Action::ExpectGone(target("an older one")))
        .await
        .expect("only a successor is there");
}

#[tokio::test]
async fn delete_has_preconditions() {
    let mut api = Fake::new(|_| (200, json!({"kind": "Status", "apiVersion": "v1", "status": "Success"})));
    let target = ObjectRef { api_version: "v1".into(), kind: "Pod".into(), name: "db-0".into(), ..set() };
    let action = Action::Delete { target, resource_version: Some("7".into()), grace_period: Some(0) };
    executor(&api).execute_action(&action).await.unwrap();
    let request = api.next().await;
    assert_eq!(
        (request.method.as_str(), request.path.as_str()),
        ("DELETE", "/api/v1/namespaces/default/pods/db-0")
    );
    assert_eq!(request.body["preconditions"], json!({"uid": "1", "resourceVersion": "7"}));
    assert_eq!(request.body["gracePeriodSeconds"], 0);
}

#[tokio::test]
async fn non_empty_namespace_is_not_finalized() {
    let api = Fake::new(|_| (200, list(5, &[pod("late", 4)])));
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}});
    let error = executor(&api).execute_action(&Action::Finalize(namespace)).await.unwrap_err();
    assert_eq!((error.to_string().as_str(), error.is_stale()), ("Pod default/late still exists", true));
}

#[tokio::test]
async fn namespace_is_finalized_if_a_custom_kind_disappears_meanwhile() {
    let definition = |kind: &str, revision: &str| {
        raw(&json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "sets.db.example.com", "uid": revision, "resourceVersion": revision},
            "spec": {"group": "db.example.com", "scope": "Namespaced",
                "names": {"plural": "sets", "kind": kind},
                "versions": [{"name": "v1", "served": true, "storage": true}]},
        }))
    };
    let informers = Informers::new(Fake::new(|_| (200, Value::Null)).client, clock());
    informers.observe(&definition("Old", "1"));
    let cache = Arc::clone(&informers);
    let mut api = Fake::new(move |_| {
        cache.observe(&definition("New", "2"));
        (200, list(5, &[]))
    });
    let recorder = Recorder::new(api.client.clone(), "test-controller", "here", clock());
    let executor = Executor::new(api.client.clone(), Arc::clone(&informers), recorder);
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}});
    executor.execute_action(&Action::Finalize(namespace)).await.unwrap();
    let kinds: Vec<_> = informers.world().definitions.iter().map(|crd| crd.spec.names.kind.clone()).collect();
    assert_eq!(kinds, ["New"]);
    let last = std::iter::from_fn(|| futures::FutureExt::now_or_never(api.next())).last().unwrap();
    assert_eq!((last.method.as_str(), last.path.as_str()), ("PUT", "/api/v1/namespaces/default/finalize"));
}

#[tokio::test]
async fn a_kind_that_is_not_served_is_named() {
    let api = Fake::new(|_| (200, Value::Null));
    let target = ObjectRef { kind: "Gadget".into(), ..set() };
    let error = executor(&api).execute_action(&Action::ExpectGone(target)).await.unwrap_err();
    assert_eq!(error.to_string(), "no kind Gadget of apps/v1 is served");
}

#[tokio::test]
async fn binding_updates_cache_before_watch() {
    let api = Fake::new(|request| match request.method.as_str() {
        "POST" => (201, json!({"kind": "Status", "apiVersion": "v1", "status": "Success"})),
        _ => {
            let mut bound = pod("db-0", 7);
            bound["spec"] = json!({"nodeName": "here", "containers": []});
            (200, bound)
        }
    });
    let informers = Informers::new(api.client.clone(), clock());
    let recorder = Recorder::new(api.client.clone(), "test-controller", "here", clock());
    let executor = Executor::new(api.client.clone(), informers.clone(), recorder);
    let pod = ObjectRef { api_version: "v1".into(), kind: "Pod".into(), name: "db-0".into(), ..set() };
    executor.execute_action(&Action::Bind { pod, node: "here".to_owned() }).await.unwrap();
    let world = informers.world();
    let cached = world.pods.get("default", "db-0").expect("it is known");
    assert_eq!(cached.spec.as_ref().and_then(|spec| spec.node_name.as_deref()), Some("here"));
}

#[tokio::test]
async fn event_contains_generated_name() {
    let mut api = Fake::new(|request: &RecordedRequest| {
        let mut object = request.body.clone();
        if object["metadata"]["generateName"].is_string() {
            object["metadata"]["name"] = "web-x4z2b".into();
        }
        (201, object)
    });
    let mut unnamed = pod("", 0);
    unnamed["metadata"]["generateName"] = "web-".into();
    let mut plan = Plan { actions: vec![Action::Create(unnamed)], ..Plan::default() };
    let message = format!("Created pod: {}", plan_core::plan::CREATED_NAME);
    plan.record(&set(), EventType::Normal, "SuccessfulCreate", message);
    executor(&api).execute(&plan).await.expect("both are taken");
    api.next().await;
    assert_eq!(brief(&api.next().await), "SuccessfulCreate Created pod: web-x4z2b");
}

#[tokio::test]
async fn pod_is_scheduled_on_creation() {
    let mut api = Fake::new(|request: &RecordedRequest| {
        let mut created = request.body.clone();
        if created["metadata"]["name"] == "refused" {
            return refusal(403, "Forbidden");
        }
        if created["kind"] == "Pod" {
            let resources = &mut created["spec"]["containers"][0]["resources"];
            resources["requests"] = resources["limits"].clone();
        }
        (201, created)
    });
    let informers = Informers::new(api.client.clone(), clock());
    informers.observe(&raw(&json!({
        "apiVersion": "v1", "kind": "Node", "metadata": {"name": "here", "resourceVersion": "1"},
        "status": {"allocatable": {"cpu": "2"}, "conditions": [{"type": "Ready", "status": "True"}]},
    })));
    let recorder = || Recorder::new(api.client.clone(), "test", "here", clock());
    let executor = Executor::new(api.client.clone(), informers.clone(), recorder());
    let executor = executor.with_scheduler(Some(recorder()));
    // Requests default to the limits, so only one pod fits.
    let sent = |name: &str| {
        let mut pod = pod(name, 2);
        let limits = json!({"limits": {"cpu": "1500m"}});
        pod["spec"] = json!({"containers": [{"name": "main", "image": "a", "resources": limits}]});
        pod
    };
    executor.execute_action(&Action::Create(sent("refused"))).await.unwrap_err();
    assert_eq!(api.next().await.body["spec"]["nodeName"], "here");
    executor.execute_action(&Action::Create(sent("db-0"))).await.unwrap();
    assert_eq!(
        api.next().await.body["spec"]["nodeName"],
        "here",
        "the one that was refused has left its room"
    );
    let reported = api.next().await;
    assert_eq!(brief(&reported), "Scheduled Successfully assigned default/db-0 to here");
    assert_eq!(reported.body["involvedObject"]["uid"], "uid-db-0");
    executor.execute_action(&Action::Create(sent("db-1"))).await.unwrap();
    assert_eq!(api.next().await.body, sent("db-1"), "it waits for the scheduler");
}
