//! Requests that are small on the wire and huge in memory.

use std::process::Command;

use apimachinery::schema::strict_json::MAX_DEPTH;
use serde_json::json;

use crate::harness::{CONFIG_MAPS, Harness, PODS, config_map};

const JSON: &str = "application/json";
const YAML: &str = "application/yaml";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const APPLY: &str = "application/apply-patch+yaml";
const MERGE: &str = "application/merge-patch+json";
const JSON_PATCH: &str = "application/json-patch+json";
const REVISIONS: &str = "/apis/apps/v1/namespaces/default/controllerrevisions";

/// Runs the current test again in a process limited to 192 MiB. Returns whether the caller is that process.
fn is_under_memory_cap() -> bool {
    const MARKER: &str = "STEAD_TEST_MEMORY_CAP";
    if std::env::var_os(MARKER).is_some() {
        return true;
    }
    let mut child = Command::new("sh");
    child.args(["-c", r#"ulimit -d 196608 && exec "$0" --exact --nocapture "$1""#]).env(MARKER, "1");
    child.arg(std::env::current_exe().unwrap()).arg(std::thread::current().name().unwrap());
    let output = child.output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
    false
}

fn list(item: &str, count: usize) -> String {
    format!("[{}{item}]", format!("{item},").repeat(count - 1))
}

/// Encodes a length-delimited protobuf field, with a four-byte length.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let length = |shift: u32| (content.len() >> shift) as u8;
    [&[number << 3 | 2, length(0) | 0x80, length(7) | 0x80, length(14) | 0x80, length(21)], content].concat()
}

#[tokio::test]
async fn expensive_bodies_are_refused_under_a_memory_cap() {
    if !is_under_memory_cap() {
        return;
    }
    let api = Harness::start().await;
    api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let (map, pod) = (&*format!("{CONFIG_MAPS}/a?fieldManager=m"), &*format!("{PODS}/a?fieldManager=m"));
    let maps = format!(r#"{{"a":{}}}"#, list(r#"{"a":1}"#, 380_000));
    let level = |n: usize| format!("l{n}: &l{n} {}\n", list(&format!("*l{}", n - 1), 9));
    let aliases = "l0: &l0 {a: {a: {a: 1}}}\n".to_owned() + &(1..9).map(level).collect::<String>();
    let containers = |item, count| {
        format!(r#"{{"apiVersion":"v1","kind":"Pod","spec":{{"containers":{}}}}}"#, list(item, count))
    };
    let mut copies = vec![json!({"op": "add", "path": "/a", "value": [{"": {"": {"": {}}}}]})];
    copies.resize(30, json!({"op": "copy", "from": "/a", "path": "/a/-"}));
    let mut moves = vec![json!({"op": "add", "path": "/a", "value": vec![0; 50_000]})];
    moves.resize(5000, json!({"op": "move", "from": "/a", "path": "/a"}));
    let duplicates = format!(r#"{{"{}":{}}}"#, "k".repeat(2 << 20), list(r#"{"a":1,"a":1}"#, 100));
    let finalizers = format!(r#"{{"metadata":{{"name":"b","finalizers":{}}}}}"#, list(r#""""#, 400_000));
    let protobuf = |message: &[u8]| [b"k8s\0", &*field(2, &field(2, message))].concat();
    let cases: [(&str, &str, &str, Vec<u8>, &str); 16] = [
        ("POST", PODS, YAML, aliases.clone().into(), "excessive aliasing"),
        ("PATCH", map, APPLY, aliases.into(), "excessive aliasing"),
        ("POST", PODS, JSON, maps.clone().into(), "too large"),
        ("POST", PODS, YAML, maps.clone().into(), "too large"),
        ("PATCH", map, MERGE, maps.clone().into(), "too large"),
        ("DELETE", map, JSON, maps.clone().into(), "too large"),
        ("POST", REVISIONS, PROTOBUF, protobuf(&field(1, maps.as_bytes())), "too large"),
        ("POST", PODS, PROTOBUF, protobuf(&[0x12, 0].repeat(1_000_000)), "too large"),
        ("POST", PODS, JSON, containers("null", 300_000).into(), "too large"),
        ("PATCH", pod, APPLY, containers("{}", 100_000).into(), "too large"),
        ("PATCH", map, JSON_PATCH, json!(copies).to_string().into(), "copied bytes"),
        ("PATCH", map, JSON_PATCH, json!(moves).to_string().into(), "copied bytes"),
        ("POST", PODS, JSON, duplicates.into(), "Required value"),
        ("POST", PODS, JSON, containers("{}", 2000).into(), " more]"),
        ("POST", CONFIG_MAPS, JSON, finalizers.into(), " more]"),
        ("POST", PODS, YAML, "- ".repeat(1_000_000).into(), "nests deeper"),
    ];
    for (index, (method, path, media_type, body, expected)) in cases.into_iter().enumerate() {
        eprintln!("case {index}");
        let reply = api.call(method, path, &[("content-type", media_type)], body).await;
        let message = reply.body["message"].as_str().unwrap_or_default();
        assert!(
            (400..500).contains(&reply.code) && message.contains(expected),
            "{}: {message:.300}",
            reply.code
        );
    }
}

#[tokio::test]
async fn patches_cannot_grow_an_object_past_the_limit() {
    let api = Harness::start().await;
    let maps = |count| vec![json!({"a": 1}); count];
    api.post(REVISIONS, &json!({"metadata": {"name": "a"}, "data": {"a": maps(117_000)}})).await.expect(201);
    api.patch("merge", &format!("{REVISIONS}/a"), &json!({"data": {"b": maps(3000)}}))
        .await
        .expect_error(413);
    let owners: Vec<_> = (0..3000).map(|uid| json!({"uid": uid.to_string()})).collect();
    let applied = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision",
        "metadata": {"name": "a", "ownerReferences": owners}});
    let path = format!("{REVISIONS}/a?fieldManager=m");
    api.call("PATCH", &path, &[("content-type", APPLY)], applied.to_string()).await.expect_error(413);
}

#[tokio::test]
async fn the_deepest_accepted_object_fits_the_stack_in_every_encoding() {
    const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let api = Harness::start().await;
    let nested = (8..MAX_DEPTH)
        .fold(json!({"type": "string"}), |inner, _| json!({"type": "object", "additionalProperties": inner}));
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": nested}}});
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "wells.example.com"},
        "spec": {"group": "example.com", "scope": "Cluster", "names": {"plural": "wells", "kind": "Well"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}});
    let json = definition.to_string().into_bytes();
    let protobuf = apimachinery::protobuf::encode(&json).unwrap().unwrap();
    let yaml = apimachinery::yaml::to_string(&definition).into_bytes();
    for (media_type, body) in [(JSON, json), (YAML, yaml), (PROTOBUF, protobuf)] {
        api.call("POST", &format!("{DEFINITIONS}?dryRun=All"), &[("content-type", media_type)], body)
            .await
            .expect(201);
    }
    api.post(DEFINITIONS, &definition).await.expect(201);
    let spec = (8..MAX_DEPTH).fold(json!("x"), |inner, _| json!({"a": inner}));
    let well =
        json!({"apiVersion": "example.com/v1", "kind": "Well", "metadata": {"name": "a"}, "spec": spec});
    let path = "/apis/example.com/v1/wells/a?fieldManager=m";
    api.call("PATCH", path, &[("content-type", APPLY)], well.to_string()).await.expect(201);
    assert_eq!(api.get("/apis/example.com/v1/wells").await.expect(200)["items"][0]["spec"], spec);
}

#[tokio::test]
async fn a_dense_network_policy_near_the_limit_of_etcd_is_accepted() {
    let rules = list(r#"{"from":[{"podSelector":{"matchLabels":{"a":"b"}}}]}"#, 28_000);
    let policy = format!(r#"{{"metadata":{{"name":"a"}},"spec":{{"ingress":{rules}}}}}"#);
    let path = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
    Harness::start().await.call("POST", path, &[("content-type", JSON)], policy).await.expect(201);
}
