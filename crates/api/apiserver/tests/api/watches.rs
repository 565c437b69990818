//! Tests of watch start points, events and termination.

use serde_json::json;

use crate::contract;
use crate::harness::{CONFIG_MAPS, Harness, PODS, TABLE, config_map, pod};
use crate::lists::compact_history;

#[tokio::test]
async fn watch_without_resource_version_sends_initial_state() {
    let api = Harness::start().await;
    api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    for start in ["=true", "=1&resourceVersion=0", ""] {
        let mut watch = api.watch(&format!("{CONFIG_MAPS}?watch{start}")).await;
        assert_eq!(watch.next_short().await, "ADDED a");
        let name = format!("b{}", start.len());
        api.post(CONFIG_MAPS, &config_map(&name)).await.expect(201);
        assert_eq!(watch.next_short().await, format!("ADDED {name}"));
        api.delete(&format!("{CONFIG_MAPS}/{name}")).await.expect(200);
        assert_eq!(watch.next_short().await, format!("DELETED {name}"));
    }
}

#[tokio::test]
async fn watch_from_resource_version_replays_later_events() {
    let api = Harness::start().await;
    let created = api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let patched =
        api.patch("merge", &format!("{CONFIG_MAPS}/a"), &json!({"data": {"b": "2"}})).await.expect(200);
    api.delete(&format!("{CONFIG_MAPS}/a")).await.expect(200);
    let version = created["metadata"]["resourceVersion"].as_str().expect("a version");
    let mut watch = api.watch(&format!("{CONFIG_MAPS}?watch=1&resourceVersion={version}")).await;
    let event = watch.next().await.expect("an event");
    assert_eq!((&event["type"], &event["object"]), (&json!("MODIFIED"), &patched));
    let deleted = watch.next().await.expect("an event");
    assert_eq!(deleted["type"], "DELETED");
    assert_ne!(deleted["object"]["metadata"]["resourceVersion"], patched["metadata"]["resourceVersion"]);
    assert_eq!(deleted["object"]["data"], patched["data"]);
}

#[tokio::test]
async fn object_that_stops_matching_yields_deleted_event() {
    let api = Harness::start().await;
    let mut watch = api.watch(&format!("{CONFIG_MAPS}?watch=true&labelSelector=in%3Dyes")).await;
    api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let object_path = format!("{CONFIG_MAPS}/a");
    for label in ["yes", "no", "yes"] {
        api.patch("merge", &object_path, &json!({"metadata": {"labels": {"in": label}}})).await.expect(200);
    }
    api.patch("merge", &object_path, &json!({"data": {"x": "y"}})).await.expect(200);
    for expect in ["ADDED a", "DELETED a", "ADDED a", "MODIFIED a"] {
        assert_eq!(watch.next_short().await, expect);
    }
}

#[tokio::test]
async fn watch_by_name_ignores_names_with_same_prefix() {
    let api = Harness::start().await;
    let mut watch = api.watch(&format!("{PODS}?watch=true&fieldSelector=metadata.name%3Dweb-1")).await;
    api.post(PODS, &pod("web-10")).await.expect(201);
    api.post(PODS, &pod("web-1")).await.expect(201);
    assert_eq!(watch.next_short().await, "ADDED web-1");
}

#[tokio::test]
async fn compacted_revision_yields_error_event() {
    let api = Harness::start().await;
    compact_history(&api).await;
    let mut watch = api.watch(&format!("{CONFIG_MAPS}?watch=true&resourceVersion=1")).await;
    let event = watch.next().await.expect("an event");
    assert_eq!((&event["type"], &event["object"]["code"]), (&json!("ERROR"), &json!(410)));
    assert_eq!(event["object"]["reason"], "Expired");
    assert!(watch.next().await.is_none());
}

#[tokio::test]
async fn initial_events_end_with_a_marked_bookmark() {
    let api = Harness::start().await;
    api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let version = api.get(CONFIG_MAPS).await.expect(200)["metadata"]["resourceVersion"].clone();
    let query =
        "watch=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let mut watch = api.watch(&format!("{CONFIG_MAPS}?{query}")).await;
    assert_eq!(watch.next_short().await, "ADDED a");
    let bookmark = watch.next().await.expect("an event");
    assert_eq!((&bookmark["type"], &bookmark["object"]["kind"]), (&json!("BOOKMARK"), &json!("ConfigMap")));
    let metadata = &bookmark["object"]["metadata"];
    assert_eq!(metadata["annotations"]["k8s.io/initial-events-end"], "true");
    assert_eq!(metadata["resourceVersion"], version);
}

#[tokio::test]
async fn table_bookmark_is_a_full_row_for_every_kind() {
    let api = Harness::start().await;
    let query =
        "watch=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    for kind in registry::KINDS {
        let mut watch = api.watch_as(&format!("{}?{query}", contract::collection(kind)), TABLE).await;
        let event = loop {
            let event = watch.next().await.expect("an event");
            if event["type"] == "BOOKMARK" {
                break event["object"].clone();
            }
        };
        let row = &event["rows"][0];
        assert_eq!(row["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true", "{event}");
        assert_eq!(row["object"]["metadata"]["resourceVersion"], event["metadata"]["resourceVersion"]);
        let cells = row["cells"].as_array().map(Vec::len);
        assert_eq!(cells, Some(kind.strategy.columns().len()), "{}", kind.plural);
    }
}

#[tokio::test(start_paused = true)]
async fn bookmarks_come_each_minute_and_the_watch_ends_in_time() {
    let api = Harness::start().await;
    let query = "watch=true&allowWatchBookmarks=true&timeoutSeconds=100";
    let begin = tokio::time::Instant::now();
    let mut watch = api.watch(&format!("{CONFIG_MAPS}?{query}")).await;
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "elsewhere"}});
    let elsewhere = api.post("/api/v1/namespaces/default/secrets", &secret).await.expect(201);
    let bookmark = watch.next().await.expect("an event");
    assert_eq!(bookmark["type"], "BOOKMARK");
    let version = &bookmark["object"]["metadata"]["resourceVersion"];
    assert_eq!(*version, elsewhere["metadata"]["resourceVersion"], "a quiet watch is to go on from there");
    assert_eq!(begin.elapsed().as_secs(), 60);
    let last = watch.next().await.expect("an event");
    assert_eq!((&last["type"], begin.elapsed().as_secs()), (&json!("BOOKMARK"), 98));
    assert!(watch.next().await.is_none());
    assert_eq!(begin.elapsed().as_secs(), 100);
}

#[tokio::test]
async fn watches_end_when_the_server_does() {
    let api = Harness::start().await;
    let mut watch = api.watch(&format!("{CONFIG_MAPS}?watch=true")).await;
    api.api.end_streams();
    assert!(watch.next().await.is_none());
    api.get(&format!("{CONFIG_MAPS}?watch=true")).await.expect_error(503);
}

#[tokio::test]
async fn table_watch_sends_columns_once() {
    let api = Harness::start().await;
    let mut watch = api.watch_as(&format!("{CONFIG_MAPS}?watch=true"), TABLE).await;
    for name in ["a", "b"] {
        api.post(CONFIG_MAPS, &config_map(name)).await.expect(201);
    }
    let first = watch.next().await.expect("an event");
    assert_eq!(first["object"]["kind"], "Table");
    assert_eq!(first["object"]["columnDefinitions"][0]["name"], "Name");
    assert_eq!(first["object"]["rows"][0]["cells"][0], "a");
    let second = watch.next().await.expect("an event");
    assert_eq!(second["object"]["columnDefinitions"], json!([]));
    assert_eq!(second["object"]["rows"][0]["object"]["metadata"]["name"], "b");
}
