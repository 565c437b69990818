//! The cache is never older than the last write response, however late watches and lists arrive.

use std::sync::{Arc, Mutex};

use informers::Informers;
use serde_json::{Value, json};

use crate::fake::{Fake, Watch, clock, list, pod, raw};

/// Starts informers with an empty list at revision 5. `later` is the response to the next list.
async fn watching(later: Value) -> (Arc<Informers>, Fake, Watch) {
    let lists = Mutex::new(vec![later, list(5, &[])]);
    let api = Fake::new(move |_| (200, lists.lock().unwrap().pop().expect("no third list")));
    let watch = api.next_watch();
    let informers = Informers::new(api.client.clone(), clock());
    tokio::spawn(Arc::clone(&informers).run(std::future::pending()));
    informers.synced().await;
    (informers, api, watch)
}

/// The revision of a pod in the world.
fn cached_revision(informers: &Informers, name: &str) -> Option<String> {
    informers.world().pods.get("default", name)?.metadata.resource_version.clone()
}

/// Waits until the informers have processed all watch events so far.
async fn wait_for_watch(informers: &Arc<Informers>, watch: &Watch, revision: u64) {
    let (sender, mut reported) = tokio::sync::mpsc::unbounded_channel();
    informers.on_change(move |world, _| {
        if world.pods.get("default", "marker").is_some() {
            let _ = sender.send(());
        }
    });
    watch.send("ADDED", &pod("marker", revision));
    reported.recv().await;
}

/// Expires the watch, and waits for the relist and the new watch.
async fn force_relist(api: &mut Fake, lost: &Watch) {
    let gone = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": "too old resource version", "reason": "Expired", "code": 410});
    lost.send("ERROR", &gone);
    for expected in ["list", "watch", "list", "watch"] {
        let requested = api.next().await;
        assert_eq!(if requested.query.is_empty() { "list" } else { "watch" }, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_watch_does_not_take_the_world_back() {
    let (informers, _api, watch) = watching(Value::Null).await;
    informers.observe(&raw(&pod("db-0", 8)));
    watch.send("ADDED", &pod("db-0", 6));
    watch.send("MODIFIED", &pod("db-0", 7));
    wait_for_watch(&informers, &watch, 9).await;
    assert_eq!(cached_revision(&informers, "db-0").as_deref(), Some("8"));
}

#[tokio::test(start_paused = true)]
async fn stale_list_does_not_remove_created_object() {
    let (informers, mut api, watch) = watching(list(6, &[])).await;
    let later = api.next_watch();
    informers.observe(&raw(&pod("db-0", 8)));
    force_relist(&mut api, &watch).await;
    assert_eq!(cached_revision(&informers, "db-0").as_deref(), Some("8"));
    // The watch resumes from the list and delivers the pod's events.
    later.send("ADDED", &pod("db-0", 8));
    later.send("DELETED", &pod("db-0", 9));
    wait_for_watch(&informers, &later, 10).await;
    assert_eq!(cached_revision(&informers, "db-0"), None);
}

#[tokio::test(start_paused = true)]
async fn an_older_list_does_not_bring_an_older_version_back() {
    let (informers, mut api, watch) = watching(list(7, &[pod("db-0", 6)])).await;
    informers.observe(&raw(&pod("db-0", 8)));
    force_relist(&mut api, &watch).await;
    assert_eq!(cached_revision(&informers, "db-0").as_deref(), Some("8"));
}

#[tokio::test(start_paused = true)]
async fn own_deletion_is_cached_before_watch_event() {
    let (informers, _api, watch) = watching(Value::Null).await;
    watch.send("ADDED", &pod("db-0", 6));
    wait_for_watch(&informers, &watch, 7).await;
    let mut terminating = pod("db-0", 8);
    terminating["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    informers.observe(&raw(&terminating));
    let is_terminating = || {
        let world = informers.world();
        world.pods.get("default", "db-0").is_some_and(|pod| pod.metadata.deletion_timestamp.is_some())
    };
    assert!(is_terminating());
    // The update from before the deletion arrives late.
    watch.send("MODIFIED", &pod("db-0", 7));
    wait_for_watch(&informers, &watch, 9).await;
    assert!(is_terminating());
}

#[tokio::test(start_paused = true)]
async fn delete_response_does_not_outlive_watch_event() {
    let (informers, _api, watch) = watching(Value::Null).await;
    // The delete response has the object's final state and revision.
    informers.observe(&raw(&pod("db-0", 8)));
    watch.send("DELETED", &pod("db-0", 8));
    wait_for_watch(&informers, &watch, 9).await;
    assert_eq!(cached_revision(&informers, "db-0"), None);
    // The result is the same if the watch event arrives first.
    informers.observe(&raw(&pod("db-0", 8)));
    assert_eq!(cached_revision(&informers, "db-0"), None);
}

#[tokio::test(start_paused = true)]
async fn late_response_does_not_restore_deleted_object() {
    let (informers, mut api, watch) = watching(list(20, &[])).await;
    watch.send("ADDED", &pod("db-0", 6));
    wait_for_watch(&informers, &watch, 7).await;
    force_relist(&mut api, &watch).await;
    informers.observe(&raw(&pod("db-0", 8)));
    assert_eq!(cached_revision(&informers, "db-0"), None);
}
