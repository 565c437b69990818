//! Lists: selectors, pages, revisions.

use std::sync::Arc;

use apimachinery::inject::{Clock, Random};
use serde_json::{Value, json};

use crate::harness::{CONFIG_MAPS, FakeNode, Harness, PODS, config_map, pod};

pub(crate) async fn create_five_config_maps(api: &Harness) {
    for n in 0..5 {
        let mut object = config_map(&format!("c{n}"));
        object["metadata"]["labels"] = json!({"parity": if n % 2 == 0 { "even" } else { "odd" }});
        api.post(CONFIG_MAPS, &object).await.expect(201);
    }
}

pub(crate) fn names(list: &Value) -> Vec<&str> {
    let items = list["items"].as_array().expect("items");
    items.iter().map(|i| i["metadata"]["name"].as_str().expect("a name")).collect()
}

#[tokio::test]
async fn pages_are_consistent_despite_concurrent_changes() {
    let api = Harness::start().await;
    create_five_config_maps(&api).await;
    let first = api.get(&format!("{CONFIG_MAPS}?limit=2")).await.expect(200);
    assert_eq!(names(&first), ["c0", "c1"]);
    assert_eq!(first["metadata"]["remainingItemCount"], 3);
    api.delete(&format!("{CONFIG_MAPS}/c3")).await.expect(200);
    api.post(CONFIG_MAPS, &config_map("c2-later")).await.expect(201);
    let token = first["metadata"]["continue"].as_str().expect("a token");
    let second = api.get(&format!("{CONFIG_MAPS}?limit=2&continue={token}")).await.expect(200);
    assert_eq!(names(&second), ["c2", "c3"]);
    assert_eq!(second["metadata"]["resourceVersion"], first["metadata"]["resourceVersion"]);
    let token = second["metadata"]["continue"].as_str().expect("a token");
    let third = api.get(&format!("{CONFIG_MAPS}?limit=2&continue={token}")).await.expect(200);
    assert_eq!(names(&third), ["c4"]);
    assert!(third["metadata"]["continue"].is_null());
}

#[tokio::test]
async fn filtered_pages_are_full() {
    let api = Harness::start().await;
    create_five_config_maps(&api).await;
    let first = api.get(&format!("{CONFIG_MAPS}?limit=2&labelSelector=parity%3Deven")).await.expect(200);
    assert_eq!(names(&first), ["c0", "c2"]);
    assert!(first["metadata"]["remainingItemCount"].is_null(), "unknown with a selector");
    let token = first["metadata"]["continue"].as_str().expect("a token");
    let rest = api.get(&format!("{CONFIG_MAPS}?limit=2&labelSelector=parity%3Deven&continue={token}")).await;
    assert_eq!(names(&rest.expect(200)), ["c4"]);
}

#[tokio::test]
async fn list_can_read_earlier_revision() {
    let api = Harness::start().await;
    create_five_config_maps(&api).await;
    let now = api.get(CONFIG_MAPS).await.expect(200);
    let version = now["metadata"]["resourceVersion"].as_str().expect("a version").to_owned();
    api.delete(&format!("{CONFIG_MAPS}/c0")).await.expect(200);
    let exact = format!("{CONFIG_MAPS}?resourceVersion={version}&resourceVersionMatch=Exact");
    assert_eq!(api.get(&exact).await.expect(200), now);
    let newer = format!("{CONFIG_MAPS}?resourceVersion={version}&resourceVersionMatch=NotOlderThan");
    assert_eq!(names(&api.get(&newer).await.expect(200)).len(), 4);
    let reply = api.get(&format!("{CONFIG_MAPS}?resourceVersion=999999")).await.expect(504);
    assert_eq!(reply["details"]["causes"][0]["reason"], "ResourceVersionTooLarge");
}

/// Writes until all earlier revisions are compacted.
pub(crate) async fn compact_history(api: &Harness) {
    use store::{Durability, Expect, Store, Write};
    let mut expect = Expect::Absent;
    for _ in 0..store::HISTORY_EVENTS + 10 {
        let write = Write {
            key: "/noise".into(),
            value: Some("{}".into()),
            expect,
            durability: Durability::Deferred,
        };
        expect = Expect::Revision(api.store.write(write).await.expect("written"));
    }
}

#[tokio::test]
async fn field_selectors_match_name_and_kind_fields() {
    let api = Harness::start().await;
    for name in ["a", "b"] {
        api.post(PODS, &pod(name)).await.expect(201);
    }
    let binding = json!({"metadata": {"name": "b"}, "target": {"name": "n1"}});
    api.post(&format!("{PODS}/b/binding"), &binding).await.expect(201);
    for (selector, expect) in [
        ("metadata.name%3Da", vec!["a"]),
        ("metadata.name!%3Da", vec!["b"]),
        ("spec.nodeName%3Dn1", vec!["b"]),
        ("spec.nodeName%3D", vec!["a"]),
        ("spec.nodeName%3Dn1,metadata.name%3Da", vec![]),
        ("metadata.name%3Dzzz", vec![]),
        ("status.phase%3DPending,metadata.namespace%3Ddefault", vec!["a", "b"]),
    ] {
        let found = api.get(&format!("{PODS}?fieldSelector={selector}")).await.expect(200);
        assert_eq!(names(&found), expect, "{selector}");
        let all_namespaces = api.get(&format!("/api/v1/pods?fieldSelector={selector}")).await.expect(200);
        assert_eq!(names(&all_namespaces), expect, "{selector}");
    }
    let error = api.get(&format!("{PODS}?fieldSelector=spec.color%3Dred")).await.expect_error(400);
    assert_eq!(error, "field label not supported: spec.color");
    let error = api.get(&format!("{CONFIG_MAPS}?fieldSelector=data.a%3Db")).await.expect_error(400);
    assert_eq!(
        error,
        "\"data.a\" is not a known field selector: only \"metadata.name\", \"metadata.namespace\""
    );
    api.get(&format!("{PODS}?labelSelector=a%20b")).await.expect_error(400);
}

#[tokio::test]
async fn list_items_include_api_version_and_kind() {
    let api = Harness::start().await;
    api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let list = api.get(CONFIG_MAPS).await.expect(200);
    assert_eq!(
        (&list["items"][0]["apiVersion"], &list["items"][0]["kind"]),
        (&json!("v1"), &json!("ConfigMap"))
    );
}

#[tokio::test]
async fn legacy_spec_host_selector_is_supported() {
    let api = Harness::start().await;
    let mut scheduled = pod("p");
    scheduled["spec"]["nodeName"] = "n".into();
    api.post(PODS, &scheduled).await.expect(201);
    for field in ["spec.nodeName", "spec.host"] {
        let found = api.get(&format!("{PODS}?fieldSelector={field}%3Dn")).await.expect(200);
        assert_eq!(found["items"].as_array().map(Vec::len), Some(1), "{field}");
    }
}

#[tokio::test(start_paused = true)]
async fn continue_token_expires_five_minutes_after_the_first_page() {
    let mut api = Harness::start().await;
    let (epoch, started) = (jiff::Timestamp::now(), tokio::time::Instant::now());
    api.api = apiserver::ApiServer::new(apiserver::Config {
        store: Arc::clone(&api.store) as _,
        service_cidr: "10.43.0.0/16".to_owned(),
        streams: Arc::new(FakeNode),
        tokens: Arc::new(apiserver::TokenKey::generate().unwrap()),
        clock: Clock::new(move || epoch + started.elapsed()),
        random: Random::seeded(2),
    });
    create_five_config_maps(&api).await;
    let next = async |previous: &Value| {
        tokio::time::advance(std::time::Duration::from_mins(3)).await;
        let token = previous["metadata"]["continue"].as_str().unwrap_or_default();
        api.get(&format!("{CONFIG_MAPS}?limit=1&continue={token}")).await
    };
    let first = next(&Value::Null).await.expect(200);
    let second = next(&first).await.expect(200);
    let expired = next(&second).await.expect(410);
    assert_eq!(expired["reason"], "Expired");
    api.post(PODS, &pod("p")).await.expect(201);
    let third = next(&expired).await.expect(200);
    let fourth = next(&third).await.expect(200);
    assert_eq!([names(&third), names(&fourth)], [["c2"], ["c3"]]);
    assert_eq!(third["metadata"]["remainingItemCount"], 2);
    assert_ne!(third["metadata"]["resourceVersion"], first["metadata"]["resourceVersion"]);
    assert_eq!(third["metadata"]["resourceVersion"], fourth["metadata"]["resourceVersion"]);
}
