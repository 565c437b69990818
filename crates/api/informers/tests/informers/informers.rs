//! Tests of lists, watches and listeners.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use informers::Informers;
use plan_core::{Change, Object, World};
use serde_json::{Value, json};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::Instant;

use crate::fake::{Fake, clock, list, pod, raw};

/// Starts informers, and returns a listener's pod changes as `+ db-0 7` or `- db-0`.
fn start(api: &Fake) -> (Arc<Informers>, UnboundedReceiver<String>) {
    let informers = Informers::new(api.client.clone(), clock());
    let (sender, received) = unbounded_channel();
    informers.on_change(move |world, change| {
        if let Some(reported) = describe_change(world, change) {
            let _ = sender.send(reported);
        }
    });
    tokio::spawn(Arc::clone(&informers).run(std::future::pending()));
    (informers, received)
}

fn describe_change(world: &World, change: &Change) -> Option<String> {
    match (&change.old, &change.new) {
        (_, Some(Object::Pod(pod))) => {
            let meta = &pod.metadata;
            let name = meta.name.as_deref()?;
            assert!(world.pods.get("default", name).is_some(), "the cache has the reported change");
            Some(format!("+ {name} {}", meta.resource_version.as_deref()?))
        }
        (Some(Object::Pod(pod)), None) => Some(format!("- {}", pod.metadata.name.as_deref()?)),
        _ => None,
    }
}

#[tokio::test(start_paused = true)]
async fn watch_resumes_from_last_revision() {
    let mut api = Fake::new(|_| (200, list(5, &[pod("db-0", 4)])));
    let watch = api.next_watch();
    let (_informers, mut received) = start(&api);
    assert_eq!(received.recv().await.unwrap(), "+ db-0 4");
    assert_eq!(api.next().await.query, "");
    assert!(api.next().await.query.ends_with("&resourceVersion=5"));
    watch.send("ADDED", &pod("db-1", 6));
    watch.send("BOOKMARK", &json!({"kind": "Pod", "apiVersion": "v1", "metadata": {"resourceVersion": "9"}}));
    drop(watch);
    assert_eq!(received.recv().await.unwrap(), "+ db-1 6");
    assert!(api.next().await.query.ends_with("&resourceVersion=9"), "a watch and no list follows");
}

#[tokio::test]
async fn scan_delays_no_change_and_sees_none() {
    let api = Fake::new(|_| (200, list(5, &[pod("db-0", 4)])));
    let watch = api.next_watch();
    let (informers, mut received) = start(&api);
    assert_eq!(received.recv().await.unwrap(), "+ db-0 4");
    let (resume, resumed) = std::sync::mpsc::channel();
    let scan = informers.scan(move |world| {
        watch.send("ADDED", &pod("db-1", 6));
        resumed.recv().unwrap();
        world.pods.len()
    });
    let change = async {
        assert_eq!(received.recv().await.unwrap(), "+ db-1 6");
        assert_eq!(informers.world().pods.len(), 2);
        resume.send(()).unwrap();
    };
    assert_eq!(tokio::join!(scan, change).0, 1);
}

#[tokio::test(start_paused = true)]
async fn expired_watch_relists_and_reports_missed_changes() {
    let lists = Mutex::new(vec![list(50, &[pod("db-1", 40)]), list(5, &[pod("db-0", 4)])]);
    let mut api = Fake::new(move |_| (200, lists.lock().unwrap().pop().unwrap()));
    let watch = api.next_watch();
    let (_informers, mut received) = start(&api);
    assert_eq!(received.recv().await.unwrap(), "+ db-0 4");
    let gone = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": "too old resource version: 5 (30)", "reason": "Expired", "code": 410});
    watch.send("ERROR", &gone);
    assert_eq!(received.recv().await.unwrap(), "+ db-1 40");
    assert_eq!(received.recv().await.unwrap(), "- db-0");
    let queries = [api.next().await.query, api.next().await.query, api.next().await.query];
    assert!(queries[1].ends_with("=5") && queries[2].is_empty(), "{queries:?}");
    assert!(api.next().await.query.ends_with("&resourceVersion=50"));
}

#[tokio::test(start_paused = true)]
async fn short_watches_back_off() {
    let mut api = Fake::new(|_| (200, list(5, &[])));
    for _ in 0..12 {
        drop(api.next_watch());
    }
    let begin = Instant::now();
    let _running = start(&api);
    for _ in 0..13 {
        api.next().await;
    }
    // 20 ms, 40, … 2.56 s, then 5 s each.
    assert!(begin.elapsed() > Duration::from_secs(15), "{:?}", begin.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_object_does_not_hide_the_others() {
    let mut broken = pod("broken", 3);
    broken["spec"] = json!("not a pod's");
    let first = broken.clone();
    let api = Fake::new(move |_| (200, list(5, &[first.clone(), pod("db-0", 4)])));
    let watch = api.next_watch();
    let (informers, mut received) = start(&api);
    informers.synced().await;
    assert_eq!(received.recv().await.unwrap(), "+ db-0 4");
    watch.send("MODIFIED", &broken);
    watch.send("ADDED", &pod("db-1", 7));
    assert_eq!(received.recv().await.unwrap(), "+ db-1 7");
}

#[tokio::test(start_paused = true)]
async fn a_listener_that_panics_ends_neither_the_watch_nor_the_others() {
    let api = Fake::new(|_| (200, list(5, &[pod("db-0", 4)])));
    let watch = api.next_watch();
    let informers = Informers::new(api.client.clone(), clock());
    informers.on_change(|_, _| panic!("on purpose"));
    let (sender, mut received) = unbounded_channel();
    informers.on_change(move |world, change| {
        let _ = sender.send(describe_change(world, change));
    });
    tokio::spawn(Arc::clone(&informers).run(std::future::pending()));
    watch.send("ADDED", &pod("db-1", 6));
    assert_eq!(received.recv().await.unwrap().as_deref(), Some("+ db-0 4"));
    assert_eq!(received.recv().await.unwrap().as_deref(), Some("+ db-1 6"));
}

#[tokio::test]
async fn listeners_receive_changes_in_order() {
    let api = Fake::new(|_| (200, list(5, &[])));
    let informers = Informers::new(api.client.clone(), clock());
    let newest = AtomicU64::new(0);
    let (sender, mut late) = unbounded_channel();
    informers.on_change(move |_, change| {
        let version = change.new.as_ref().and_then(|o| o.metadata().resource_version.clone());
        let version: u64 = version.unwrap().parse().unwrap();
        if newest.fetch_max(version, Ordering::SeqCst) > version {
            let _ = sender.send(version);
        }
    });
    let next = AtomicU64::new(1);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..2000 {
                    let revision = next.fetch_add(1, Ordering::SeqCst);
                    informers.observe(&raw(&pod("db-0", revision)));
                }
            });
        }
    });
    drop(informers);
    assert_eq!(late.recv().await, None, "reported after a newer one");
}

#[tokio::test(start_paused = true)]
async fn unrelated_response_is_ignored() {
    let api = Fake::new(|_| (200, list(5, &[])));
    let (informers, mut received) = start(&api);
    informers.synced().await;
    for response in [json!({"kind": "Status", "apiVersion": "v1"}), Value::Null] {
        informers.observe(&raw(&response));
    }
    informers.observe(&raw(&pod("db-0", 8)));
    assert_eq!(received.recv().await.unwrap(), "+ db-0 8");
}

#[tokio::test(start_paused = true)]
async fn missing_kind_does_not_block_sync() {
    let api = Fake::new(|_| (200, list(5, &[])));
    let informers = Informers::for_all_kinds(api.client.clone(), clock());
    tokio::spawn(Arc::clone(&informers).run(std::future::pending()));
    informers.synced().await;
    let known: Vec<_> = informers.world().kinds().map(|(_, kind)| kind).collect();
    assert!(known.contains(&"Job") && !known.contains(&"DeviceClass"), "{known:?}");
}
