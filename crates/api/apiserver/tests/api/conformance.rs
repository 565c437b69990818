//! Replays the custom resource requests of upstream's conformance suite (`test/e2e/apimachinery`) that no other test
//! covers.

use serde_json::{Value, json};

use crate::harness::Harness;
use crate::hook_server::HookServer;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

fn definition(plural: &str, scope: &str, versions: &Value) -> Value {
    json!({"metadata": {"name": format!("{plural}.stable.example.com")}, "spec": {"group": "stable.example.com",
        "scope": scope, "names": {"plural": plural, "kind": "Noxu", "singular": "noxu"}, "versions": versions}})
}

fn version(name: &str, is_stored: bool, schema: &Value) -> Value {
    json!({"name": name, "served": true, "storage": is_stored, "schema": {"openAPIV3Schema": schema}})
}

/// "getting/updating/patching custom resource definition status sub-resource works"
#[tokio::test]
async fn crd_status_accepts_incomplete_conditions() {
    let api = Harness::start().await;
    let versions = json!([version("v1", true, &json!({"type": "object"}))]);
    let created = api.post(DEFINITIONS, &definition("noxus", "Cluster", &versions)).await.expect(201);
    let status = format!("{DEFINITIONS}/noxus.stable.example.com/status");
    let mut read = api.get(&status).await.expect(200);
    assert_eq!(read["spec"], created["spec"]);
    let condition =
        |message: &str| json!({"type": "", "status": "", "lastTransitionTime": null, "message": message});
    read["status"]["conditions"].as_array_mut().expect("conditions").push(condition("updated"));
    let updated = api.put(&status, &read).await.expect(200);
    let last = |object: &Value| object["status"]["conditions"].as_array().and_then(|all| all.last()).cloned();
    assert_eq!(last(&updated).expect("a condition")["message"], "updated");
    let patch = json!([{"op": "add", "path": "/status/conditions", "value": [{"message": "patched"}]}]);
    let patched = api.patch("json", &status, &patch).await.expect(200);
    assert_eq!(last(&patched).expect("a condition")["message"], "patched");
}

fn convert(_: &str, review: &Value) -> Value {
    let (request, desired) = (&review["request"], &review["request"]["desiredAPIVersion"]);
    let convert = |object: &Value| {
        let mut object = object.clone();
        object["apiVersion"] = desired.clone();
        let fields = object.as_object_mut().expect("an object");
        if desired == "stable.example.com/v2" {
            let joined = fields.remove("hostPort").unwrap_or_default();
            let joined = joined.as_str().unwrap_or_default();
            let (host, port) = joined.split_once(':').unwrap_or((joined, ""));
            fields.extend([("host".to_owned(), host.into()), ("port".to_owned(), port.into())]);
        } else {
            let [host, port] = ["host", "port"].map(|name| fields.remove(name).unwrap_or_default());
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            fields.insert("hostPort".to_owned(), format!("{}:{}", text(&host), text(&port)).into());
        }
        object
    };
    let converted: Vec<Value> = request["objects"].as_array().into_iter().flatten().map(convert).collect();
    json!({"apiVersion": review["apiVersion"], "kind": "ConversionReview", "response": {
        "uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": converted}})
}

/// "MUST list and watch custom resources matching the field selector"
#[tokio::test]
async fn field_selectors_work_per_version_with_conversion_webhook() {
    let (api, server) = (Harness::start().await, HookServer::start(convert).await);
    let string_schema = |names: &[&str]| {
        let fields = names.iter().map(|name| ((*name).to_owned(), json!({"type": "string"})));
        json!({"type": "object", "properties": fields.collect::<serde_json::Map<_, _>>()})
    };
    let mut versions = json!([
        version("v1", true, &string_schema(&["hostPort"])),
        version("v2", false, &string_schema(&["host", "port"]))
    ]);
    versions[0]["selectableFields"] = json!([{"jsonPath": ".hostPort"}]);
    versions[1]["selectableFields"] = json!([{"jsonPath": ".host"}, {"jsonPath": ".port"}]);
    let mut definition = definition("noxus", "Namespaced", &versions);
    definition["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": {
        "clientConfig": server.client_config("/crdconvert"), "conversionReviewVersions": ["v1", "v1beta1"]}});
    api.post(DEFINITIONS, &definition).await.expect(201);
    let collection_path =
        |version: &str| format!("/apis/stable.example.com/{version}/namespaces/default/noxus");
    let (old, new) = (collection_path("v1"), collection_path("v2"));
    let mut host = api.watch(&format!("{new}?watch=true&fieldSelector=host%3Dhost1")).await;
    let mut both = api.watch(&format!("{new}?watch=true&fieldSelector=host%3Dhost1%2Cport%3D80")).await;
    let mut joined = api.watch(&format!("{old}?watch=true&fieldSelector=hostPort%3Dhost1%3A80")).await;
    for (name, host, port) in [("a", "host1", "80"), ("b", "host1", "8080"), ("c", "host2", "")] {
        let object = json!({"apiVersion": "stable.example.com/v2", "kind": "Noxu",
            "metadata": {"name": name}, "host": host, "port": port});
        api.post(&new, &object).await.expect(201);
    }
    let names = async |path: &str, selector: &str| -> Vec<Value> {
        let list = api.get(&format!("{path}?fieldSelector={selector}")).await.expect(200);
        let items = list["items"].as_array().expect("items").iter();
        items.map(|item| item["metadata"]["name"].clone()).collect()
    };
    assert_eq!(names(&new, "host%3Dhost1").await, ["a", "b"]);
    assert_eq!(names(&new, "host%3Dhost1%2Cport%3D80").await, ["a"]);
    assert_eq!(names(&old, "hostPort%3Dhost1%3A8080").await, ["b"]);
    let selected = format!("{new}?fieldSelector=host%3Dhost1%2Cport%3D80");
    api.send("DELETE", &selected, &json!({"gracePeriodSeconds": 0})).await.expect(200);
    let mut second = api.get(&format!("{new}/b")).await.expect(200);
    second["host"] = "host2".into();
    api.put(&format!("{new}/b"), &second).await.expect(200);
    assert!(names(&new, "host%3Dhost1").await.is_empty());
    for (watch, expected) in [
        (&mut host, &[("ADDED", "a"), ("ADDED", "b"), ("DELETED", "a"), ("DELETED", "b")][..]),
        (&mut both, &[("ADDED", "a"), ("DELETED", "a")]),
        (&mut joined, &[("ADDED", "a"), ("DELETED", "a")]),
    ] {
        for (kind, name) in expected {
            let event = watch.next().await.expect("an event");
            assert_eq!((&event["type"], &event["object"]["metadata"]["name"]), (&json!(kind), &json!(name)));
        }
    }
}

/// "should create/apply an invalid CR with extra properties for CRD with validation schema", "should detect unknown
/// metadata fields in both the root and embedded object of a CR"
#[tokio::test]
async fn unknown_fields_are_rejected_with_their_path() {
    let api = Harness::start().await;
    let template = json!({"type": "object", "x-kubernetes-embedded-resource": true, "properties": {
        "metadata": {"type": "object", "properties": {"name": {"type": "string"}}}, "spec": {"type": "object"}}});
    let schema = json!({"type": "object", "properties": {"spec": {"type": "object",
        "x-kubernetes-preserve-unknown-fields": true,
        "properties": {"foo": {"type": "string"}, "template": template}}}});
    let versions = json!([version("v1", true, &schema)]);
    api.post(DEFINITIONS, &definition("noxus", "Cluster", &versions)).await.expect(201);
    let apply = async |body: &str| {
        let path = "/apis/stable.example.com/v1/noxus/mytest?fieldManager=field_validation_mgr&fieldValidation=Strict";
        let text =
            format!("apiVersion: stable.example.com/v1\nkind: Noxu\nmetadata:\n  name: mytest\n{body}\n");
        api.call("PATCH", path, &[("content-type", "application/apply-patch+yaml")], text).await
    };
    let rejected = apply("unknownField: unknown\nspec:\n  foo: foo1").await;
    assert!(rejected.code >= 400, "{rejected:?}");
    assert!(
        rejected.body.to_string().contains(".unknownField: field not declared in schema"),
        "{rejected:?}"
    );
    let embedded = "  unknownMeta: unknown\nspec:\n  template:\n    apiVersion: foo/v1\n    kind: Sub\n    metadata:\n      \
        unknownSubMeta: unknown\n      name: subobject\n      namespace: my-ns";
    let rejected = apply(embedded).await;
    let message = rejected.body.to_string();
    assert!(rejected.code >= 400 && message.contains("unknownMeta"), "{message}");
    apply("spec:\n  foo: foo1\n  unknown: uk1").await.expect(201);
}

/// "works for CRD with validation schema": the OpenAPI v2 document matches the CRD.
#[tokio::test]
async fn openapi_v2_matches_crd_schema() {
    let api = Harness::start().await;
    let bar = json!({"type": "object", "required": ["name"], "properties": {
        "name": {"description": "Name of Bar.", "type": "string"},
        "feeling": {"description": "Whether Bar is feeling great.", "type": "string", "enum": ["Great", "Down"]},
        "bazs": {"description": "List of Bazs.", "type": "array", "items": {"type": "string"}}}});
    let schema = json!({"description": "Foo CRD for Testing", "type": "object", "properties": {"spec": {
        "type": "object", "description": "Specification of Foo", "properties": {
            "bars": {"description": "List of Bars and their specs.", "type": "array", "items": bar}}}}});
    let versions = json!([version("v2", true, &schema), version("v3", false, &schema)]);
    api.post(DEFINITIONS, &definition("noxus", "Namespaced", &versions)).await.expect(201);
    let described = async |version: &str| {
        let mut document = api.get("/openapi/v2").await.expect(200);
        let mut found = document["definitions"][format!("com.example.stable.{version}.Noxu")].take();
        for field in ["metadata", "apiVersion", "kind"] {
            found
                .pointer_mut("/properties")
                .and_then(Value::as_object_mut)
                .and_then(|fields| fields.remove(field));
        }
        found.as_object_mut().and_then(|found| found.remove("x-kubernetes-group-version-kind"));
        found
    };
    assert_eq!((described("v2").await, described("v3").await), (schema.clone(), schema.clone()));
    let rename = json!([{"op": "replace", "path": "/spec/versions/1/name", "value": "v4"}]);
    api.patch("json", &format!("{DEFINITIONS}/noxus.stable.example.com"), &rename).await.expect(200);
    assert_eq!((described("v3").await, described("v4").await), (Value::Null, schema));
}
