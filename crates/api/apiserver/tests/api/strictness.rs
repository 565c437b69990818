//! Tests of request body decoding and field validation.

mod memory;
mod readable;

use serde_json::json;

use crate::harness::{CONFIG_MAPS, Harness, STATEFUL_SETS, config_map};
use crate::samples::sample;

fn set_with_typo() -> serde_json::Value {
    let mut set = sample(registry::by_name("sts").expect("a kind"));
    set["spec"]["replica"] = 3.into();
    set
}

#[tokio::test]
async fn unknown_field_follows_field_validation() {
    let api = Harness::start().await;
    let error = api
        .post(&format!("{STATEFUL_SETS}?fieldValidation=Strict"), &set_with_typo())
        .await
        .expect_error(400);
    assert!(error.contains("strict decoding error: unknown field \"spec.replica\""), "{error}");
    assert!(error.contains("replicas"), "names what was meant: {error}");
    let ignored =
        api.post(&format!("{STATEFUL_SETS}?fieldValidation=Ignore&dryRun=All"), &set_with_typo()).await;
    assert!(ignored.warnings.is_empty());
    let warned = api.post(STATEFUL_SETS, &set_with_typo()).await;
    assert!(
        warned.warnings[0].starts_with("299 - \"unknown field \\\"spec.replica\\\""),
        "{:?}",
        warned.warnings
    );
    assert!(warned.expect(201)["spec"]["replica"].is_null());
    let patch = json!({"spec": {"replica": 3}});
    for kind in ["merge", "strategic-merge"] {
        let reply = api.patch(kind, &format!("{STATEFUL_SETS}/sample?fieldValidation=Strict"), &patch).await;
        assert_eq!(
            reply.expect_error(422),
            "StatefulSet.apps \"sample\" is invalid: patch: Invalid value: \"object\": strict decoding error: unknown \
             field \"spec.replica\" (did you mean \"replicas\"?)"
        );
    }
    let error =
        api.post(&format!("{STATEFUL_SETS}?fieldValidation=Maybe"), &set_with_typo()).await.expect_error(422);
    assert_eq!(
        error,
        "CreateOptions.meta.k8s.io \"\" is invalid: fieldValidation: Unsupported value: \"Maybe\": supported values: \
         \"\", \"Ignore\", \"Strict\", \"Warn\""
    );
}

#[tokio::test]
async fn create_on_update_warns_about_unknown_fields() {
    let api = Harness::start().await;
    let mut lease = sample(registry::by_name("lease").expect("a kind"));
    lease["spec"]["holder"] = "me".into();
    let path = "/apis/coordination.k8s.io/v1/namespaces/default/leases/sample";
    let created = api.put(path, &lease).await;
    assert!(
        created
            .warnings
            .iter()
            .any(|warning| warning.starts_with("299 - \"unknown field \\\"spec.holder\\\"")),
        "{:?}",
        created.warnings
    );
    created.expect(201);
}

#[tokio::test]
async fn wrong_type_is_rejected_with_field_path() {
    let api = Harness::start().await;
    let mut set = sample(registry::by_name("sts").expect("a kind"));
    set["spec"]["replicas"] = "three".into();
    let error = api.post(STATEFUL_SETS, &set).await.expect_error(400);
    assert!(error.contains("spec.replicas: Invalid value: \"three\": must be"), "{error}");
    api.post(STATEFUL_SETS, &sample(registry::by_name("sts").expect("a kind"))).await.expect(201);
    let patch = json!({"spec": {"replicas": "three"}});
    for path in [format!("{STATEFUL_SETS}/sample"), format!("{STATEFUL_SETS}/sample/scale")] {
        let error = api.patch("merge", &path, &patch).await.expect_error(422);
        assert!(error.contains("is invalid: spec.replicas: Invalid value: \"three\": must be"), "{error}");
    }
}

#[tokio::test]
async fn duplicate_json_field_is_rejected_when_strict() {
    let api = Harness::start().await;
    let body = r#"{"metadata": {"name": "a"}, "data": {"x": "1", "x": "2"}}"#;
    let json = [("content-type", "application/json")];
    let reply = api.call("POST", &format!("{CONFIG_MAPS}?fieldValidation=Strict"), &json, body).await;
    assert!(reply.expect_error(400).contains("strict decoding error: duplicate field \"data.x\""));
    let reply = api.call("POST", CONFIG_MAPS, &json, body).await;
    assert_eq!(reply.expect(201)["data"]["x"], "2");
}

#[tokio::test]
async fn yaml_body_is_accepted() {
    let api = Harness::start().await;
    let yaml = "metadata:\n  name: a\ndata:\n  x: 'true'\n";
    let created =
        api.call("POST", CONFIG_MAPS, &[("content-type", "application/yaml")], yaml).await.expect(201);
    assert_eq!(created["data"], json!({"x": "true"}));
    for (broken, expected) in [("a: [", "line 1: "), ("a: 1\n---\nb: 2\n", "it contains several documents")] {
        let reply = api.call("POST", CONFIG_MAPS, &[("content-type", "application/yaml")], broken).await;
        let error = reply.expect_error(400);
        assert!(error.starts_with(&format!("couldn't read the body as YAML: {expected}")), "{error}");
    }
}

#[tokio::test]
async fn yaml_is_parsed_like_kubectl() {
    let api = Harness::start().await;
    let yaml = "apiVersion: v1\nkind: ServiceAccount\nmetadata:\n  name: a\nautomountServiceAccountToken: off\n---\n";
    let path = "/api/v1/namespaces/default/serviceaccounts";
    let created = api.call("POST", path, &[("content-type", "application/yaml")], yaml).await.expect(201);
    assert_eq!(created["automountServiceAccountToken"], false);
}

#[tokio::test]
async fn duplicate_yaml_field_is_rejected_when_strict() {
    let api = Harness::start().await;
    let body = "metadata:\n  name: a\ndata:\n  x: '1'\n  x: '2'\n";
    let yaml = [("content-type", "application/yaml")];
    let reply = api.call("POST", &format!("{CONFIG_MAPS}?fieldValidation=Strict"), &yaml, body).await;
    assert!(reply.expect_error(400).contains("strict decoding error: line 5: key \"x\" already set in map"));
    let reply = api.call("POST", CONFIG_MAPS, &yaml, body).await;
    assert_eq!(reply.expect(201)["data"]["x"], "2");
}

#[tokio::test]
async fn protobuf_body_is_accepted() {
    let api = Harness::start().await;
    // runtime.Unknown { typeMeta: { v1, ConfigMap }, raw: ConfigMap { metadata: { name: "a" }, data: { x: y } } }
    let raw: &[u8] = b"\x0a\x03\x0a\x01a\x12\x06\x0a\x01x\x12\x01y";
    let mut body = b"k8s\0\x0a\x0f\x0a\x02v1\x12\x09ConfigMap\x12".to_vec();
    body.push(u8::try_from(raw.len()).expect("short"));
    body.extend_from_slice(raw);
    let protobuf = [("content-type", "application/vnd.kubernetes.protobuf")];
    let created = api.call("POST", CONFIG_MAPS, &protobuf, body).await.expect(201);
    assert_eq!((&created["metadata"]["name"], &created["data"]), (&json!("a"), &json!({"x": "y"})));
    api.call("POST", CONFIG_MAPS, &protobuf, "k8s\0\x0a\x7f").await.expect_error(400);
}

#[tokio::test]
async fn bodies_are_bounded_in_size_and_depth() {
    let api = Harness::start().await;
    let json = [("content-type", "application/json")];
    let large = format!(r#"{{"data": {{"a": "{}"}}}}"#, "x".repeat(3 << 20));
    let error = api.call("POST", CONFIG_MAPS, &json, large).await.expect_error(413);
    assert!(error.contains("limit is 3145728 bytes"), "{error}");
    for media_type in ["application/json", "application/yaml"] {
        let deep = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
        api.call("POST", CONFIG_MAPS, &[("content-type", media_type)], deep).await.expect_error(400);
    }
}

#[tokio::test]
async fn invalid_bodies_get_clear_errors() {
    let api = Harness::start().await;
    let error =
        api.call("POST", CONFIG_MAPS, &[("content-type", "text/html")], "<a>").await.expect_error(415);
    assert!(error.contains("accepted media types include: application/json"), "{error}");
    let error = api.call("POST", CONFIG_MAPS, &[], "").await.expect_error(400);
    assert_eq!(error, "the body of the request is empty: send a ConfigMap in v1");
    let json = [("content-type", "application/json")];
    let error = api.call("POST", CONFIG_MAPS, &json, "[]").await.expect_error(400);
    assert_eq!(error, "the body of the request is not an object: send a ConfigMap in v1");
    api.call("POST", CONFIG_MAPS, &json, "{").await.expect_error(400);
    api.send("PUT", CONFIG_MAPS, &config_map("a")).await.expect_error(405);
    api.get("/api/v1/namespaces/default/teapots").await.expect_error(404);
}

/// Collects the JSON pointers of all values nested in `value`.
fn pointers(value: &serde_json::Value, prefix: &str, found: &mut Vec<String>) {
    let children: Vec<(String, &serde_json::Value)> = match value {
        serde_json::Value::Object(map) => map.iter().map(|(k, v)| (k.replace('/', "~1"), v)).collect(),
        serde_json::Value::Array(list) => list.iter().enumerate().map(|(i, v)| (i.to_string(), v)).collect(),
        _ => Vec::new(),
    };
    for (key, child) in children {
        let path = format!("{prefix}/{key}");
        pointers(child, &path, found);
        found.push(path);
    }
}

#[tokio::test]
async fn no_field_value_causes_server_error() {
    let api = Harness::start().await;
    let edge_values = [
        json!(null),
        json!(""),
        json!("\u{0}/ä"),
        json!(-1),
        json!(1.5),
        json!(i64::MAX),
        json!([]),
        json!({}),
        json!([null]),
        json!({"": null}),
        json!(true),
    ];
    for kind in registry::KINDS {
        let collection_path = crate::contract::collection(kind);
        let valid = sample(kind);
        let mut paths = Vec::new();
        pointers(&valid, "", &mut paths);
        for pointer in &paths {
            for value in &edge_values {
                let mut broken = valid.clone();
                *broken.pointer_mut(pointer).expect("a place") = value.clone();
                let reply = api.post(&format!("{collection_path}?dryRun=All"), &broken).await;
                assert!(reply.code < 500, "{} {pointer} = {value}: {}", kind.kind, reply.body);
            }
        }
        api.post(&collection_path, &valid).await.expect(201);
        for pointer in &paths {
            for value in &edge_values {
                let patch = json!([{"op": "replace", "path": pointer, "value": value}]);
                let reply = api.patch("json", &format!("{collection_path}/sample?dryRun=All"), &patch).await;
                assert!(reply.code < 500, "{} patched {pointer} = {value}: {}", kind.kind, reply.body);
            }
        }
    }
}

#[tokio::test]
async fn doubles_keep_their_exact_value() {
    let api = Harness::start().await;
    let largest_float = f64::from(f32::MAX);
    let path = "/apis/apps/v1/namespaces/default/controllerrevisions";
    let object = json!({"metadata": {"name": "a"}, "data": {"value": largest_float}});
    assert_eq!(api.post(path, &object).await.expect(201)["data"]["value"], largest_float);
}
