//! Events: counted, in order, and named so that no two collide.

use apimachinery::inject::Clock;
use informers::Recorder;
use jiff::Timestamp;
use plan_core::{EventType, ObjectRef};
use serde_json::json;

use crate::fake::{Fake, RecordedRequest, clock, refusal};

fn involved_object(name: &str) -> ObjectRef {
    ObjectRef {
        api_version: "v1".into(),
        kind: "Pod".into(),
        namespace: "default".into(),
        name: name.into(),
        uid: "1".into(),
    }
}

fn accept(request: &RecordedRequest) -> (u16, serde_json::Value) {
    (200, request.body.clone())
}

#[tokio::test]
async fn equal_events_are_counted_in_one_object() {
    let mut api = Fake::new(accept);
    let recorder = Recorder::new(api.client.clone(), "kubelet", "here", clock());
    for message in ["back-off", "back-off", "another"] {
        recorder.record(&involved_object("db-0"), EventType::Warning, "BackOff", message);
    }
    let (first, second, third) = (api.next().await, api.next().await, api.next().await);
    let name = first.body["metadata"]["name"].as_str().unwrap();
    assert_eq!((first.method.as_str(), first.body["count"].as_u64()), ("POST", Some(1)));
    assert_eq!(second.method, "PATCH");
    assert_eq!(second.path, format!("/api/v1/namespaces/default/events/{name}"));
    assert_eq!(second.body["count"], 2);
    assert_eq!((third.method.as_str(), &third.body["message"]), ("POST", &json!("another")));
    assert_ne!(third.body["metadata"]["name"], name);
}

#[tokio::test(start_paused = true)]
async fn count_is_updated_once_per_second() {
    let mut api = Fake::new(accept);
    let recorder = Recorder::new(api.client.clone(), "kubelet", "here", clock());
    for _ in 0..50 {
        recorder.record(&involved_object("db-0"), EventType::Warning, "BackOff", "back-off");
    }
    let start = tokio::time::Instant::now();
    assert_eq!(api.next().await.method, "POST");
    assert_eq!(api.next().await.body["count"], 2);
    assert_eq!(start.elapsed().as_millis(), 0);
    assert_eq!(api.next().await.body["count"], 50);
    assert_eq!(start.elapsed().as_millis(), 1000);
}

#[tokio::test(start_paused = true)]
async fn similar_events_are_aggregated() {
    let mut api = Fake::new(accept);
    let recorder = Recorder::new(api.client.clone(), "statefulset-controller", "here", clock());
    for pod in 0..1000 {
        let message = format!("create Pod db-{pod} in StatefulSet db successful");
        recorder.record(&involved_object("db"), EventType::Normal, "SuccessfulCreate", &message);
    }
    let mut reported = Vec::new();
    while reported.last() != Some(&json!(900)) {
        let request = api.next().await;
        reported.push(request.body["count"].clone());
        let combined =
            request.body["message"].as_str().unwrap().starts_with("(combined from similar events): ");
        assert_eq!(combined, reported.len() > 100);
    }
    assert_eq!(reported[100..], [json!(1), json!(2), json!(900)]);
}

#[tokio::test]
async fn simultaneous_events_have_unique_names() {
    let mut api = Fake::new(accept);
    let moment: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    let recorder = Recorder::new(api.client.clone(), "kubelet", "here", Clock::new(move || moment));
    for message in ["one", "another", "a third"] {
        recorder.record(&involved_object("db-0"), EventType::Normal, "Told", message);
    }
    let mut names = Vec::new();
    for _ in 0..3 {
        names.push(api.next().await.body["metadata"]["name"].clone());
    }
    let named = |after: i64| format!("db-0.{:016x}", moment.as_nanosecond() as i64 + after);
    assert_eq!(names, [named(0), named(1), named(2)]);
}

#[tokio::test]
async fn deleted_event_is_recreated() {
    let mut api = Fake::new(|request| match request.method.as_str() {
        "PATCH" => refusal(404, "NotFound"),
        _ => accept(request),
    });
    let recorder = Recorder::new(api.client.clone(), "kubelet", "here", clock());
    for _ in 0..2 {
        recorder.record(&involved_object("db-0"), EventType::Normal, "Started", "Started container db");
    }
    let first = api.next().await;
    assert_eq!(api.next().await.method, "PATCH");
    let again = api.next().await;
    assert_eq!((again.method.as_str(), again.body["count"].as_u64()), ("POST", Some(1)));
    assert_ne!(again.body["metadata"]["name"], first.body["metadata"]["name"]);
}

#[tokio::test]
async fn an_object_with_the_longest_of_names_has_events_too() {
    let mut api = Fake::new(accept);
    let recorder = Recorder::new(api.client.clone(), "kubelet", "here", clock());
    let longest = format!("{}.{}", "a".repeat(15), "b".repeat(237));
    recorder.record(&involved_object(&longest), EventType::Normal, "Scheduled", "assigned");
    let request = api.next().await;
    let name = request.body["metadata"]["name"].as_str().unwrap();
    assert!(name.len() <= 253 && name.starts_with('b'), "{name}");
    assert_eq!(request.body["involvedObject"]["name"], longest);
}

#[tokio::test(start_paused = true)]
async fn normal_events_are_batched_and_warnings_flush() {
    let mut api = Fake::new(accept);
    let recorder = Recorder::new(api.client.clone(), "kubelet", "here", clock());
    let start = tokio::time::Instant::now();
    recorder.record(&involved_object("db-0"), EventType::Normal, "Pulled", "");
    assert_eq!(api.next().await.body["reason"], "Pulled");
    assert_eq!(start.elapsed().as_millis(), 10);

    recorder.record(&involved_object("db-0"), EventType::Normal, "Created", "");
    recorder.record(&involved_object("db-0"), EventType::Warning, "Failed", "");
    assert_eq!(api.next().await.body["reason"], "Created");
    assert_eq!(api.next().await.body["reason"], "Failed");
    assert_eq!(start.elapsed().as_millis(), 10);

    recorder.record(&involved_object("db-0"), EventType::Normal, "Killing", "");
    drop(recorder);
    assert_eq!(api.next().await.body["reason"], "Killing");
    assert_eq!(start.elapsed().as_millis(), 10, "the last ones wait for nobody");
}
