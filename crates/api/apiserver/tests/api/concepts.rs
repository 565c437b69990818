//! Tests the rules of upstream's "Kubernetes API Concepts": resource versions for lists and watches, pagination after
//! compaction, and response formats.

use std::io::Read as _;

use http_body_util::BodyExt;
use serde_json::{Value, json};

use crate::harness::{CONFIG_MAPS, Harness, TABLE, config_map};
use crate::lists::{compact_history, create_five_config_maps, names};

const INVALID: &str = "ListOptions.meta.k8s.io \"\" is invalid: ";

async fn version(api: &Harness) -> String {
    let list = api.get(CONFIG_MAPS).await.expect(200);
    list["metadata"]["resourceVersion"].as_str().expect("a version").to_owned()
}

#[tokio::test]
async fn list_follows_resource_version_semantics() {
    let api = Harness::start().await;
    create_five_config_maps(&api).await;
    let old_version = version(&api).await;
    api.delete(&format!("{CONFIG_MAPS}/c0")).await.expect(200);
    let (old, new) = (5, 4);
    for (query, expect) in [
        ("".to_owned(), new),
        ("resourceVersion=0".to_owned(), new),
        ("resourceVersion=0&resourceVersionMatch=NotOlderThan".to_owned(), new),
        (format!("resourceVersion={old_version}"), new),
        (format!("resourceVersion={old_version}&resourceVersionMatch=NotOlderThan"), new),
        (format!("resourceVersion={old_version}&resourceVersionMatch=NotOlderThan&limit=9"), new),
        (format!("resourceVersion={old_version}&resourceVersionMatch=Exact"), old),
        (format!("resourceVersion={old_version}&resourceVersionMatch=Exact&limit=9"), old),
        (format!("resourceVersion={old_version}&limit=9"), old),
        ("limit=-1".to_owned(), new),
        ("limit=0&resourceVersion=0".to_owned(), new),
    ] {
        let list = api.get(&format!("{CONFIG_MAPS}?{query}")).await.expect(200);
        assert_eq!(names(&list).len(), expect, "{query}");
    }
    // A list of a single name follows the same rules.
    let name_selector = "fieldSelector=metadata.name%3Dc0";
    let exact_url =
        format!("{CONFIG_MAPS}?{name_selector}&resourceVersion={old_version}&resourceVersionMatch=Exact");
    assert_eq!(names(&api.get(&exact_url).await.expect(200)), ["c0"]);
    let latest_url = format!(
        "{CONFIG_MAPS}?{name_selector}&resourceVersion={old_version}&resourceVersionMatch=NotOlderThan"
    );
    assert!(names(&api.get(&latest_url).await.expect(200)).is_empty());
}

#[tokio::test]
async fn invalid_list_options_return_upstream_errors() {
    let api = Harness::start().await;
    for (query, expect) in [
        (
            "resourceVersionMatch=Exact",
            "resourceVersionMatch: Forbidden: resourceVersionMatch is forbidden unless resourceVersion is provided",
        ),
        (
            "resourceVersion=0&resourceVersionMatch=Exact",
            "resourceVersionMatch: Forbidden: resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"",
        ),
        (
            "resourceVersion=1&resourceVersionMatch=Roughly",
            "resourceVersionMatch: Unsupported value: \"Roughly\": supported values: \"Exact\", \"NotOlderThan\", \"\"",
        ),
        (
            "resourceVersion=0&resourceVersionMatch=NotOlderThan&continue=x",
            "resourceVersionMatch: Forbidden: resourceVersionMatch is forbidden when continue is provided",
        ),
        ("sendInitialEvents=true", "sendInitialEvents: Forbidden: sendInitialEvents is forbidden for list"),
        (
            "watch=true&sendInitialEvents=true",
            "resourceVersionMatch: Forbidden: sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
        ),
        (
            "watch=true&resourceVersion=1&resourceVersionMatch=NotOlderThan",
            "resourceVersionMatch: Forbidden: resourceVersionMatch is forbidden for watch unless sendInitialEvents is \
             provided",
        ),
        (
            "watch=true&sendInitialEvents=false&resourceVersionMatch=Exact",
            "[resourceVersionMatch: Forbidden: sendInitialEvents requires setting resourceVersionMatch to NotOlderThan, \
             resourceVersionMatch: Unsupported value: \"Exact\": supported values: \"NotOlderThan\"]",
        ),
    ] {
        let error = api.get(&format!("{CONFIG_MAPS}?{query}")).await.expect_error(422);
        assert_eq!(error, format!("{INVALID}{expect}"), "{query}");
        let method = if query.starts_with("watch") { "GET" } else { "DELETE" };
        let repeated = api.call(method, &format!("{CONFIG_MAPS}?{query}"), &[], "").await;
        assert_eq!(repeated.expect_error(422), error, "{method} {query}");
    }
}

#[tokio::test]
async fn malformed_resource_versions_and_tokens_are_rejected() {
    let api = Harness::start().await;
    let number = "must be a whole number: take it from the metadata of a list or an object";
    let error = api.get(&format!("{CONFIG_MAPS}?resourceVersion=x")).await.expect_error(400);
    assert_eq!(error, format!("invalid resource version: resourceVersion: Invalid value: \"x\": {number}"));
    assert_eq!(
        api.get(&format!("{CONFIG_MAPS}?watch=true&resourceVersion=x")).await.expect_error(422),
        format!("ConfigMap \"\" is invalid: resourceVersion: Invalid value: \"x\": {number}")
    );
    for token in ["nonsense!", "e30", "eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6MCwic3RhcnQiOiJhIn0"] {
        let error = api.get(&format!("{CONFIG_MAPS}?continue={token}")).await.expect_error(400);
        assert!(error.starts_with("invalid continue token: continue key is not valid"), "{error}");
    }
    let first = api.get("/api/v1/namespaces?limit=1").await.expect(200);
    let token = first["metadata"]["continue"].as_str().expect("a token");
    assert_eq!(
        api.get(&format!("/api/v1/namespaces?continue={token}&resourceVersion=1")).await.expect_error(400),
        "specifying resource version is not allowed when using continue"
    );
    api.get(&format!("/api/v1/namespaces?continue={token}&resourceVersion=0")).await.expect(200);
}

#[tokio::test]
async fn future_resource_version_returns_504_with_retry_after() {
    let api = Harness::start().await;
    let initial =
        "watch=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=999999";
    let exact = "resourceVersion=999999&resourceVersionMatch=Exact";
    for query in ["resourceVersion=999999", exact, "watch=true&resourceVersion=999999", initial] {
        let reply = api.get(&format!("{CONFIG_MAPS}?{query}")).await.expect(504);
        assert_eq!(reply["details"]["causes"][0]["reason"], "ResourceVersionTooLarge", "{query}");
        assert_eq!(reply["details"]["retryAfterSeconds"], 1, "{query}");
    }
}

#[tokio::test]
async fn expired_continue_token_can_resume_at_latest_revision() {
    let api = Harness::start().await;
    create_five_config_maps(&api).await;
    let old_version = version(&api).await;
    let first = api.get(&format!("{CONFIG_MAPS}?limit=2")).await.expect(200);
    let token = first["metadata"]["continue"].as_str().expect("a token");
    compact_history(&api).await;
    api.post(CONFIG_MAPS, &config_map("c9")).await.expect(201);
    let expired = api.get(&format!("{CONFIG_MAPS}?limit=2&continue={token}")).await.expect(410);
    assert_eq!(expired["reason"], "Expired");
    let message = expired["message"].as_str().expect("a message");
    assert!(
        message.starts_with("The provided continue parameter is too old to display a consistent list"),
        "{message}"
    );
    let mut token = expired["metadata"]["continue"].as_str().expect("a token to go on with").to_owned();
    let mut seen: Vec<String> = names(&first).into_iter().map(str::to_owned).collect();
    loop {
        let page = api.get(&format!("{CONFIG_MAPS}?limit=2&continue={token}")).await.expect(200);
        seen.extend(names(&page).into_iter().map(str::to_owned));
        let Some(next) = page["metadata"]["continue"].as_str() else { break };
        next.clone_into(&mut token);
    }
    assert_eq!(seen, ["c0", "c1", "c2", "c3", "c4", "c9"]);
    let exact = format!("{CONFIG_MAPS}?resourceVersion={old_version}&resourceVersionMatch=Exact");
    let error = api.get(&exact).await.expect_error(410);
    assert_eq!(error, "The resourceVersion for the provided list is too old.");
}

#[tokio::test]
async fn send_initial_events_applies_to_any_resource_version() {
    let api = Harness::start().await;
    create_five_config_maps(&api).await;
    let now = version(&api).await;
    let query =
        "watch=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan&labelSelector=parity%3Dodd";
    for start in ["".to_owned(), "&resourceVersion=0".to_owned(), format!("&resourceVersion={now}")] {
        let path = format!("{CONFIG_MAPS}?{query}&sendInitialEvents=true{start}");
        let mut watch = api.watch(&path).await;
        assert_eq!(watch.next_short().await, "ADDED c1", "{start}");
        assert_eq!(watch.next_short().await, "ADDED c3", "{start}");
        let end = watch.next().await.expect("a bookmark");
        assert_eq!(end["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
        assert_eq!(end["object"]["metadata"]["resourceVersion"], now);
    }
    let mut quiet = api.watch(&format!("{CONFIG_MAPS}?{query}&sendInitialEvents=false")).await;
    let mut other = config_map("c7");
    other["metadata"]["labels"] = json!({"parity": "odd"});
    api.post(CONFIG_MAPS, &other).await.expect(201);
    assert_eq!(quiet.next_short().await, "ADDED c7");
}

#[tokio::test(start_paused = true)]
async fn filtered_watch_gets_final_bookmark() {
    let api = Harness::start().await;
    let query = "watch=true&allowWatchBookmarks=true&labelSelector=a%3Db&timeoutSeconds=10";
    let mut watch = api.watch(&format!("{CONFIG_MAPS}?{query}")).await;
    // The bookmark must reflect the latest revision when it is sent.
    api.post(CONFIG_MAPS, &config_map("other")).await.expect(201);
    let now = version(&api).await;
    let begin = tokio::time::Instant::now();
    let bookmark = watch.next().await.expect("a bookmark");
    assert_eq!((&bookmark["type"], begin.elapsed().as_secs()), (&json!("BOOKMARK"), 8));
    assert_eq!(bookmark["object"]["metadata"]["resourceVersion"], now);
    assert!(watch.next().await.is_none());
    assert_eq!(begin.elapsed().as_secs(), 10);
}

#[tokio::test]
async fn tables_and_partial_metadata_work_for_all_verbs_and_versions() {
    let api = Harness::start().await;
    api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let object_path = format!("{CONFIG_MAPS}/a");
    let merge = [("content-type", "application/merge-patch+json")];
    for version in ["v1", "v1beta1"] {
        let meta = format!("meta.k8s.io/{version}");
        let accept = |kind: &str| format!("application/json;as={kind};v={version};g=meta.k8s.io");
        let kind = |reply: &Value| (reply["kind"].clone(), reply["apiVersion"].clone());
        let table = api.get_as(CONFIG_MAPS, &accept("Table")).await.expect(200);
        assert_eq!(kind(&table), (json!("Table"), json!(meta)));
        assert_eq!(kind(&table["rows"][0]["object"]), (json!("PartialObjectMetadata"), json!(meta)));
        let patched = api
            .call("PATCH", &object_path, &[merge[0], ("accept", &accept("Table"))], r#"{"data":{"x":"y"}}"#)
            .await;
        assert_eq!(kind(&patched.expect(200)), (json!("Table"), json!(meta)));
        let partial = accept("PartialObjectMetadata");
        let put = [("content-type", "application/json"), ("accept", &partial)];
        let put = api.call("PUT", &object_path, &put, config_map("a").to_string()).await.expect(200);
        assert_eq!(kind(&put), (json!("PartialObjectMetadata"), json!(meta)));
        let list = api.get_as(CONFIG_MAPS, &accept("PartialObjectMetadataList")).await.expect(200);
        assert_eq!(kind(&list), (json!("PartialObjectMetadataList"), json!(meta)));
        assert_eq!(kind(&list["items"][0]), (json!("PartialObjectMetadata"), json!(meta)));
        let mut watch = api.watch_as(&format!("{CONFIG_MAPS}?watch=true"), &partial).await;
        let event = watch.next().await.expect("an event");
        assert_eq!(kind(&event["object"]), (json!("PartialObjectMetadata"), json!(meta)));
        assert!(event["object"]["data"].is_null());
    }
    let deleted = api.call("DELETE", &object_path, &[("accept", TABLE)], "").await.expect(200);
    assert_eq!(deleted["kind"], "Status", "a Status is no table");
}

#[tokio::test]
async fn write_with_unsupported_accept_is_not_applied() {
    let api = Harness::start().await;
    let html = [("content-type", "application/json"), ("accept", "text/html")];
    let error = api.call("POST", CONFIG_MAPS, &html, config_map("a").to_string()).await.expect_error(406);
    assert!(error.starts_with("only the following media types are accepted: application/json"), "{error}");
    api.get(&format!("{CONFIG_MAPS}/a")).await.expect(404);
    let table = api.get_as(&format!("{CONFIG_MAPS}?includeObject=Some"), TABLE).await.expect_error(400);
    assert_eq!(
        table,
        "Unable to convert to Table as requested: includeObject: Invalid value: \"Some\": must be 'Metadata', 'Object', \
         'None', or empty"
    );
}

async fn read(api: &Harness, path: &str, headers: &[(&str, &str)]) -> (http::HeaderMap, Vec<u8>) {
    let (parts, body) = api.raw("GET", path, headers, "").await.into_parts();
    let bytes = body.collect().await.expect("a whole body").to_bytes();
    (parts.headers, bytes.to_vec())
}

#[tokio::test]
async fn large_responses_are_gzipped_if_accepted() {
    let api = Harness::start().await;
    let mut large = config_map("large");
    large["data"]["a"] = "x".repeat(128 << 10).into();
    let created = api.post(CONFIG_MAPS, &large).await.expect(201);
    let object_path = format!("{CONFIG_MAPS}/large");
    let (headers, bytes) = read(&api, &object_path, &[("accept-encoding", "deflate, gzip")]).await;
    assert_eq!(
        (&headers["content-encoding"], &headers["vary"]),
        (&"gzip".parse().expect("a value"), &"Accept-Encoding".parse().expect("a value"))
    );
    assert!(bytes.len() < 8 << 10, "{} bytes", bytes.len());
    let mut plain = Vec::new();
    flate2::read::GzDecoder::new(&bytes[..]).read_to_end(&mut plain).expect("gzip");
    assert_eq!(serde_json::from_slice::<Value>(&plain).expect("JSON"), created);
    for (path, encodings) in [(object_path.as_str(), "br"), ("/api/v1/namespaces/default", "gzip")] {
        let (headers, bytes) = read(&api, path, &[("accept-encoding", encodings)]).await;
        assert!(headers.get("content-encoding").is_none(), "{path}");
        serde_json::from_slice::<Value>(&bytes).expect("JSON");
    }
    // A watch cannot wait until there is enough to compress.
    let watch =
        api.raw("GET", &format!("{CONFIG_MAPS}?watch=true"), &[("accept-encoding", "gzip")], "").await;
    assert!(watch.headers().get("content-encoding").is_none());
}

#[tokio::test]
async fn responses_can_be_pretty_json_or_yaml() {
    let api = Harness::start().await;
    let created = api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let object_path = format!("{CONFIG_MAPS}/a");
    let (_, pretty) = read(&api, &format!("{object_path}?pretty=true"), &[]).await;
    let pretty = String::from_utf8(pretty).expect("text");
    assert!(pretty.starts_with("{\n  \"apiVersion\": \"v1\",\n"), "{pretty}");
    assert_eq!(serde_json::from_str::<Value>(&pretty).expect("JSON"), created);
    let (headers, yaml) = read(&api, &object_path, &[("accept", "application/yaml")]).await;
    assert_eq!(headers["content-type"], "application/yaml");
    let yaml = String::from_utf8(yaml).expect("text");
    assert!(yaml.starts_with("apiVersion: v1\n"), "{yaml}");
    let put = api.call("PUT", &object_path, &[("content-type", "application/yaml")], yaml).await.expect(200);
    assert_eq!(put["data"], created["data"]);
    // Errors use the requested format too.
    let (headers, yaml) = read(&api, &format!("{CONFIG_MAPS}/b"), &[("accept", "application/yaml")]).await;
    assert_eq!(headers["content-type"], "application/yaml");
    assert!(String::from_utf8(yaml).expect("text").contains("reason: NotFound"));
}

#[tokio::test]
async fn legacy_watch_paths_are_served() {
    let api = Harness::start().await;
    let mut all = api.watch("/api/v1/watch/configmaps").await;
    let mut single = api.watch("/api/v1/watch/namespaces/default/configmaps/b").await;
    for name in ["a", "b"] {
        api.post(CONFIG_MAPS, &config_map(name)).await.expect(201);
    }
    assert_eq!([all.next_short().await, all.next_short().await], ["ADDED a", "ADDED b"]);
    assert_eq!(single.next_short().await, "ADDED b");
}
