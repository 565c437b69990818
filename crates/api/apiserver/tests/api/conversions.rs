//! Tests of conversion webhooks for custom resources.

use serde_json::{Value, json};

use crate::harness::Harness;
use crate::hook_server::HookServer;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const V1_LINKS: &str = "/apis/db.example.com/v1/namespaces/default/links";
const V2_LINKS: &str = "/apis/db.example.com/v2/namespaces/default/links";

/// In `v1` a link is `address: host:port`, in `v2` these are two fields.
fn convert(_: &str, review: &Value) -> Value {
    let request = &review["request"];
    let convert = |object: &Value| {
        let mut object = object.clone();
        object["apiVersion"] = request["desiredAPIVersion"].clone();
        object["spec"] = if request["desiredAPIVersion"] == "db.example.com/v2" {
            let address = object["spec"]["address"].as_str().unwrap_or(":0").to_owned();
            let (host, port) = address.split_once(':').unwrap_or((&address, "0"));
            json!({"host": host, "port": port.parse::<u16>().unwrap_or_default()})
        } else {
            let (host, port) = (object["spec"]["host"].as_str().unwrap_or_default(), &object["spec"]["port"]);
            json!({"address": format!("{host}:{port}")})
        };
        object
    };
    let converted: Vec<Value> = request["objects"].as_array().into_iter().flatten().map(convert).collect();
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview", "response": {
        "uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": converted}})
}

fn definition(client: &Value) -> Value {
    let version = |name: &str, is_stored: bool, fields: Value| {
        json!({"name": name, "served": true, "storage": is_stored, "schema": {"openAPIV3Schema": {"type": "object",
            "properties": {"spec": {"type": "object", "properties": fields}}}}})
    };
    let old = version("v1", true, json!({"address": {"type": "string"}}));
    let new = version(
        "v2",
        false,
        json!({"host": {"type": "string"}, "port": {"type": "integer"}, "tls": {"type": "boolean", "default": true}}),
    );
    json!({"metadata": {"name": "links.db.example.com"}, "spec": {
        "group": "db.example.com", "scope": "Namespaced", "names": {"plural": "links", "kind": "Link"},
        "versions": [old, new],
        "conversion": {"strategy": "Webhook", "webhook": {"clientConfig": client, "conversionReviewVersions": ["v1"]}}}})
}

fn link(version: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": format!("db.example.com/{version}"), "kind": "Link", "metadata": {"name": name}, "spec": spec})
}

#[tokio::test]
async fn objects_are_read_written_listed_and_watched_in_any_version() {
    let (api, server) = (Harness::start().await, HookServer::start(convert).await);
    let reply = api.post(DEFINITIONS, &definition(&server.client_config("/convert"))).await;
    assert_eq!(reply.warnings, [""; 0]);
    reply.expect(201);
    api.post(V1_LINKS, &link("v1", "a", &json!({"address": "here:1"}))).await.expect(201);
    assert_eq!(server.received().len(), 0, "a write in the storage version needs no webhook");
    let created =
        api.post(V2_LINKS, &link("v2", "b", &json!({"host": "there", "port": 2}))).await.expect(201);
    assert_eq!(created["spec"], json!({"host": "there", "port": 2, "tls": true}));
    assert_eq!(api.get(&format!("{V1_LINKS}/b")).await.expect(200)["spec"], json!({"address": "there:2"}));

    server.received();
    let list = api.get(V2_LINKS).await.expect(200);
    let specs: Vec<&Value> =
        list["items"].as_array().expect("items").iter().map(|item| &item["spec"]).collect();
    let expected_spec = json!({"host": "here", "port": 1, "tls": true});
    assert_eq!(specs[0], &expected_spec);
    assert_eq!(list["items"][0]["apiVersion"], "db.example.com/v2");
    let reviews = server.received();
    assert_eq!(reviews.len(), 1, "a list is one question: {reviews:?}");
    assert_eq!(reviews[0].0, "/convert?timeout=30s");

    let mut watch = api.watch(&format!("{V2_LINKS}?watch=true&fieldSelector=metadata.name=a")).await;
    assert_eq!(watch.next().await.expect("an event")["object"]["spec"], expected_spec);
    let changed =
        api.patch("merge", &format!("{V2_LINKS}/a"), &json!({"spec": {"port": 3}})).await.expect(200);
    assert_eq!(changed["spec"]["port"], 3);
    let event = watch.next().await.expect("an event");
    assert_eq!((&event["type"], &event["object"]["spec"]["port"]), (&json!("MODIFIED"), &json!(3)));
    assert_eq!(api.get(&format!("{V1_LINKS}/a")).await.expect(200)["spec"]["address"], "here:3");

    let apply = [("content-type", "application/apply-patch+yaml")];
    let config = link("v2", "c", &json!({"host": "applied", "port": 4})).to_string();
    let path = format!("{V2_LINKS}/c?fieldManager=test");
    api.call("PATCH", &path, &apply, config.clone()).await.expect(201);
    let applied = api.call("PATCH", &path, &apply, config.replace('4', "5")).await.expect(200);
    assert_eq!(applied["spec"]["port"], 5);
    assert_eq!(api.get(&format!("{V1_LINKS}/c")).await.expect(200)["spec"]["address"], "applied:5");
    api.delete(&format!("{V2_LINKS}/c")).await.expect(200);
}

#[tokio::test]
async fn conversion_failure_is_reported_and_stored_version_still_works() {
    let api = Harness::start().await;
    let server = HookServer::start(|_, review| {
        json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview", "response": {
            "uid": review["request"]["uid"], "result": {"status": "Failure", "message": "no such field"}}})
    })
    .await;
    api.post(DEFINITIONS, &definition(&server.client_config("/"))).await.expect(201);
    api.post(V1_LINKS, &link("v1", "a", &json!({"address": "here:1"}))).await.expect(201);
    let error = api.get(&format!("{V2_LINKS}/a")).await.expect_error(500);
    assert_eq!(error, "conversion webhook for db.example.com/v1, Kind=Link failed: no such field");
    let error = api.post(V2_LINKS, &link("v2", "b", &json!({"host": "there"}))).await.expect_error(500);
    assert_eq!(error, "conversion webhook for db.example.com/v2, Kind=Link failed: no such field");
    api.get(&format!("{V1_LINKS}/a")).await.expect(200);
    // Deleting an object does not require a working webhook.
    api.delete(&format!("{V2_LINKS}/a")).await.expect(200);
    api.get(&format!("{V1_LINKS}/a")).await.expect(404);
}

/// Returns the `apiVersion` and spec of each object as stored.
async fn stored(api: &Harness) -> Vec<(Value, Value)> {
    let list = api.get(&format!("{V2_LINKS}?asStored=true")).await.expect(200);
    let items = list["items"].as_array().expect("items").iter();
    items.map(|item| (item["apiVersion"].clone(), item["spec"].clone())).collect()
}

#[tokio::test]
async fn storage_moves_to_a_new_version_as_objects_are_written() {
    const CRD_PATH: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/links.db.example.com";
    let (api, server) = (Harness::start().await, HookServer::start(convert).await);
    let mut definition = definition(&server.client_config("/"));
    api.post(DEFINITIONS, &definition).await.expect(201);
    api.post(V1_LINKS, &link("v1", "a", &json!({"address": "here:1"}))).await.expect(201);
    for (index, is_stored) in [(0, false), (1, true)] {
        definition["spec"]["versions"][index]["storage"] = is_stored.into();
    }
    let moved = api.patch("merge", CRD_PATH, &definition).await.expect(200);
    assert_eq!(moved["status"]["storedVersions"], json!(["v1", "v2"]));
    let (old, new) = (json!({"address": "here:1"}), json!({"host": "here", "port": 1, "tls": true}));
    server.received();
    assert_eq!(stored(&api).await, [(json!("db.example.com/v1"), old)]);
    assert_eq!(server.received().len(), 0, "a read in the storage version needs no webhook");

    // Migrate with a no-op update, as `kubectl get -o yaml | kubectl replace -f -` and some operators do.
    let same = api.get(&format!("{V2_LINKS}/a")).await.expect(200);
    let written = api.put(&format!("{V2_LINKS}/a"), &same).await.expect(200);
    assert_ne!(written["metadata"]["resourceVersion"], same["metadata"]["resourceVersion"]);
    assert_eq!(stored(&api).await, [(json!("db.example.com/v2"), new)]);
    let rewritten = api.put(&format!("{V2_LINKS}/a"), &written).await.expect(200);
    assert_eq!(rewritten["metadata"]["resourceVersion"], written["metadata"]["resourceVersion"]);

    definition["spec"]["versions"].as_array_mut().expect("versions").remove(0);
    let error = api.patch("merge", CRD_PATH, &definition).await.expect_error(422);
    assert!(error.contains("must remain in spec.versions until a storage migration ensures"), "{error}");
    let status = json!({"status": {"storedVersions": ["v2"]}});
    api.patch("merge", &format!("{CRD_PATH}/status"), &status).await.expect(200);
    let updated = api.patch("merge", CRD_PATH, &definition).await.expect(200);
    assert_eq!(updated["status"]["storedVersions"], json!(["v2"]));
    assert_eq!(api.get(&format!("{V2_LINKS}/a")).await.expect(200)["spec"]["host"], "here");
}
