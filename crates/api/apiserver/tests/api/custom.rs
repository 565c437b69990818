//! Tests of CRDs and custom resources.

mod validation;

use serde_json::{Value, json};
use store::Store;

use crate::harness::{Harness, Reply, TABLE};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const BACKUPS: &str = "/apis/db.example.com/v1/namespaces/default/backups";
const OLD_BACKUPS: &str = "/apis/db.example.com/v1beta1/namespaces/default/backups";

fn schema() -> Value {
    json!({"type": "object", "properties": {
        "spec": {"type": "object", "required": ["database"], "properties": {
            "database": {"type": "string", "description": "Which database.", "maxLength": 8},
            "keep": {"type": "integer", "default": 3, "minimum": 1},
            "replicas": {"type": "integer"},
            "hosts": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
                "items": {"type": "object", "required": ["name"], "properties": {
                    "name": {"type": "string"}, "port": {"type": "integer"}}}},
            "extra": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
        }},
        "status": {"type": "object", "properties": {"phase": {"type": "string", "enum": ["Done", "Failed"]},
            "replicas": {"type": "integer"}}},
    }})
}

fn definition() -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "backups.db.example.com"},
        "spec": {
            "group": "db.example.com", "scope": "Namespaced",
            "names": {"plural": "backups", "kind": "Backup", "shortNames": ["bk"], "categories": ["all"]},
            "versions": [
                {"name": "v1beta1", "served": true, "storage": false, "schema": {"openAPIV3Schema": schema()},
                    "deprecated": true, "subresources": {"status": {}}},
                {"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema()},
                    "subresources": {"status": {}, "scale": {"specReplicasPath": ".spec.replicas",
                        "statusReplicasPath": ".status.replicas"}},
                    "selectableFields": [{"jsonPath": ".spec.database"}],
                    "additionalPrinterColumns": [
                        {"name": "Database", "type": "string", "jsonPath": ".spec.database"},
                        {"name": "Keep", "type": "integer", "jsonPath": ".spec.keep"}]},
            ],
        },
    })
}

fn backup(name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "db.example.com/v1", "kind": "Backup", "metadata": {"name": name}, "spec": spec})
}

async fn api_with_crd() -> Harness {
    let api = Harness::start().await;
    api.post(DEFINITIONS, &definition()).await.expect(201);
    api
}

fn condition<'v>(definition: &'v Value, kind: &str) -> &'v Value {
    let conditions = definition["status"]["conditions"].as_array().expect("conditions");
    conditions.iter().find(|condition| condition["type"] == kind).expect("a condition")
}

#[tokio::test]
async fn kind_is_served_as_soon_as_crd_is_created() {
    let api = Harness::start().await;
    api.get(BACKUPS).await.expect(404);
    let created = api.post(DEFINITIONS, &definition()).await.expect(201);
    assert_eq!(condition(&created, "NamesAccepted")["status"], "True");
    assert_eq!(condition(&created, "Established")["status"], "True");
    assert_eq!(created["status"]["storedVersions"], json!(["v1"]));
    assert_eq!(created["status"]["acceptedNames"]["listKind"], "BackupList");
    assert_eq!(api.get(BACKUPS).await.expect(200)["kind"], "BackupList");

    let group = api.get("/apis/db.example.com").await.expect(200);
    assert_eq!(group["preferredVersion"]["version"], "v1");
    let resources = api.get("/apis/db.example.com/v1").await.expect(200);
    let names: Vec<&str> = resources["resources"]
        .as_array()
        .expect("resources")
        .iter()
        .filter_map(|r| r["name"].as_str())
        .collect();
    assert_eq!(names, ["backups", "backups/scale", "backups/status"]);
    assert_eq!(resources["resources"][0]["shortNames"], json!(["bk"]));

    let index = api.get("/openapi/v3").await.expect(200);
    let url = index["paths"]["apis/db.example.com/v1"]["serverRelativeURL"].as_str().expect("a place");
    let document = api.get(url).await.expect(200);
    let described = &document["components"]["schemas"]["com.example.db.v1.Backup"]["properties"];
    assert_eq!(described["spec"]["properties"]["database"]["description"], "Which database.");
    let list = "/apis/db.example.com/v1/namespaces/{namespace}/backups";
    let response_ref =
        &document["paths"][list]["get"]["responses"]["200"]["content"]["application/json"]["schema"]["$ref"];
    assert_eq!(response_ref, "#/components/schemas/com.example.db.v1.BackupList");
    let v2_document = api.get("/openapi/v2").await.expect(200);
    assert!(v2_document["definitions"]["com.example.db.v1.Backup"]["properties"]["spec"].is_object());
}

/// kubectl treats the properties in OpenAPI v2 as exhaustive, and `explain` should show upstream's descriptions.
#[tokio::test]
async fn preserve_unknown_fields_is_reflected_in_openapi() {
    let api = Harness::start().await;
    let mut open = definition();
    let schema =
        json!({"type": "object", "description": "Whatever.", "x-kubernetes-preserve-unknown-fields": true});
    for version in open["spec"]["versions"].as_array_mut().expect("versions") {
        *version = json!({"name": version["name"], "served": version["served"], "storage": version["storage"],
            "schema": {"openAPIV3Schema": schema}});
    }
    api.post(DEFINITIONS, &open).await.expect(201);
    let v2_document = api.get("/openapi/v2").await.expect(200);
    let mut described = v2_document["definitions"]["com.example.db.v1.Backup"].clone();
    described.as_object_mut().expect("a schema").remove("x-kubernetes-group-version-kind");
    assert_eq!(described, json!({"type": "object"}));
    let document = api.get("/openapi/v3/apis/db.example.com/v1").await.expect(200);
    let described = &document["components"]["schemas"]["com.example.db.v1.Backup"];
    assert_eq!(described["description"], "Whatever.");
    let text = |field: &str| described["properties"][field]["description"].as_str().expect("words");
    assert!(text("apiVersion").starts_with("APIVersion defines the versioned schema"));
    assert!(text("metadata").starts_with("Standard object's metadata"));
}

#[tokio::test]
async fn objects_are_pruned_defaulted_and_checked() {
    let api = api_with_crd().await;
    let spec = json!({"database": "shop", "keeps": 5, "extra": {"any": {"thing": 1}}});
    let reply = api.post(BACKUPS, &backup("a", &spec)).await;
    assert_eq!(reply.warnings, [r#"299 - "unknown field \"spec.keeps\"""#]);
    let created = reply.expect(201);
    assert_eq!(created["spec"], json!({"database": "shop", "keep": 3, "extra": {"any": {"thing": 1}}}));
    assert_eq!(created["metadata"]["generation"], 1);

    let strict =
        api.post(&format!("{BACKUPS}?fieldValidation=Strict"), &backup("b", &spec)).await.expect_error(400);
    let expected = "Backup in version \"v1\" cannot be handled as a Backup: strict decoding error: unknown field \
        \"spec.keeps\"";
    assert_eq!(strict, expected);
    let error_message = |reply: Reply| reply.expect_error(422);
    assert_eq!(
        error_message(api.post(BACKUPS, &backup("b", &json!({"keep": 0}))).await),
        "Backup.db.example.com \"b\" is invalid: [spec.keep: Invalid value: 0: spec.keep in body should be greater than or \
         equal to 1, spec.database: Required value]"
    );
    let wrong = json!({"database": 7, "hosts": [{"name": "x"}, {"name": "x"}]});
    assert_eq!(
        error_message(api.post(BACKUPS, &backup("b", &wrong)).await),
        "Backup.db.example.com \"b\" is invalid: [spec.database: Invalid value: \"integer\": spec.database in body must be \
         of type string: \"integer\", spec.hosts[1]: Duplicate value: {\"name\":\"x\"}]"
    );
    let patch = json!({"spec": {"database": "much-too-long"}});
    let text = error_message(api.patch("merge", &format!("{BACKUPS}/a"), &patch).await);
    assert_eq!(
        text,
        "Backup.db.example.com \"a\" is invalid: spec.database: Too long: may not be more than 8 bytes"
    );
    api.patch("strategic-merge", &format!("{BACKUPS}/a"), &patch).await.expect(415);
}

#[tokio::test]
async fn subresources_columns_and_selectors_follow_crd() {
    let api = api_with_crd().await;
    for (name, database) in [("a", "shop"), ("b", "blog")] {
        api.post(BACKUPS, &backup(name, &json!({"database": database, "replicas": 2}))).await.expect(201);
    }
    let object_path = format!("{BACKUPS}/a");
    let table = api.get_as(BACKUPS, TABLE).await.expect(200);
    let columns = table["columnDefinitions"].as_array().expect("columns");
    let columns: Vec<&str> = columns.iter().filter_map(|column| column["name"].as_str()).collect();
    assert_eq!(columns, ["Name", "Database", "Keep"]);
    assert_eq!(table["rows"][0]["cells"], json!(["a", "shop", 3]));

    let found = api.get(&format!("{BACKUPS}?fieldSelector=spec.database%3Dblog")).await.expect(200);
    assert_eq!(found["items"].as_array().map(Vec::len), Some(1));
    api.get(&format!("{BACKUPS}?fieldSelector=spec.keep%3D3")).await.expect(400);

    let status = json!({"status": {"phase": "Done", "replicas": 1}, "spec": {"database": "other"}});
    let done = api.patch("merge", &format!("{object_path}/status"), &status).await.expect(200);
    assert_eq!((&done["status"]["phase"], &done["spec"]["database"]), (&json!("Done"), &json!("shop")));
    assert_eq!(done["metadata"]["generation"], 1);
    let wrong = api
        .patch("merge", &format!("{object_path}/status"), &json!({"status": {"phase": "Odd"}}))
        .await
        .expect_error(422);
    assert!(
        wrong.contains("status.phase: Unsupported value: \"Odd\": supported values: \"Done\", \"Failed\""),
        "{wrong}"
    );

    let scale = api.get(&format!("{object_path}/scale")).await.expect(200);
    assert_eq!((&scale["spec"], &scale["status"]), (&json!({"replicas": 2}), &json!({"replicas": 1})));
    api.patch("merge", &format!("{object_path}/scale"), &json!({"spec": {"replicas": 5}})).await.expect(200);
    let scaled = api.get(&object_path).await.expect(200);
    assert_eq!((&scaled["spec"]["replicas"], &scaled["metadata"]["generation"]), (&json!(5), &json!(2)));
}

#[tokio::test]
async fn apply_merges_lists_by_schema_keys() {
    let api = api_with_crd().await;
    let apply = async |manager: &str, spec: Value| {
        let headers = [("content-type", "application/apply-patch+yaml")];
        let path = format!("{BACKUPS}/a?fieldManager={manager}");
        api.call("PATCH", &path, &headers, backup("a", &spec).to_string()).await
    };
    apply("one", json!({"database": "shop", "hosts": [{"name": "x", "port": 1}]})).await.expect(201);
    let both = apply("two", json!({"hosts": [{"name": "y"}]})).await.expect(200);
    assert_eq!(both["spec"]["hosts"], json!([{"name": "x", "port": 1}, {"name": "y"}]));
    let conflict = apply("two", json!({"hosts": [{"name": "x", "port": 2}]})).await.expect_error(409);
    assert_eq!(conflict, "Apply failed with 1 conflict: conflict with \"one\": .spec.hosts[name=\"x\"].port");
}

#[tokio::test]
async fn every_version_shows_the_same_objects() {
    let api = api_with_crd().await;
    let mut old = backup("a", &json!({"database": "shop"}));
    old["apiVersion"] = "db.example.com/v1beta1".into();
    let mut watch = api.watch(&format!("{BACKUPS}?watch=true")).await;
    let reply = api.post(OLD_BACKUPS, &old).await;
    assert_eq!(reply.warnings, [r#"299 - "db.example.com/v1beta1 Backup is deprecated""#]);
    assert_eq!(reply.expect(201)["apiVersion"], "db.example.com/v1beta1");
    let event = watch.next().await.expect("an event");
    assert_eq!(
        (&event["type"], &event["object"]["apiVersion"]),
        (&json!("ADDED"), &json!("db.example.com/v1"))
    );
    for (path, version) in [(BACKUPS, "v1"), (OLD_BACKUPS, "v1beta1")] {
        let version = format!("db.example.com/{version}");
        assert_eq!(api.get(&format!("{path}/a")).await.expect(200)["apiVersion"], version);
        assert_eq!(api.get(path).await.expect(200)["items"][0]["apiVersion"], version);
    }
    let patched =
        api.patch("merge", &format!("{OLD_BACKUPS}/a"), &json!({"spec": {"keep": 9}})).await.expect(200);
    assert_eq!(
        (&patched["apiVersion"], &patched["spec"]["keep"]),
        (&json!("db.example.com/v1beta1"), &json!(9))
    );
    let (stored, _) = api.store.get("/db.example.com/backups/default/a").await.expect("a store");
    let stored = stored.expect("it").value;
    assert!(stored.starts_with(br#"{"apiVersion":"db.example.com/v1","kind":"Backup""#), "{stored:?}");
}

#[tokio::test]
async fn stored_objects_get_defaults_of_updated_crd() {
    let api = api_with_crd().await;
    api.post(BACKUPS, &backup("a", &json!({"database": "shop"}))).await.expect(201);
    let pointer = "/spec/versions/1/schema/openAPIV3Schema/properties/spec/properties";
    let change = json!([{"op": "add", "path": format!("{pointer}/mode"), "value": {"type": "string", "default": "full"}},
        {"op": "remove", "path": format!("{pointer}/keep")}]);
    api.patch("json", &format!("{DEFINITIONS}/backups.db.example.com"), &change).await.expect(200);
    let expected = json!({"database": "shop", "mode": "full"});
    assert_eq!(api.get(&format!("{BACKUPS}/a")).await.expect(200)["spec"], expected);
    assert_eq!(api.get(BACKUPS).await.expect(200)["items"][0]["spec"], expected);
}

#[tokio::test]
async fn crd_with_conflicting_names_is_not_served() {
    let api = api_with_crd().await;
    let mut other = definition();
    other["metadata"]["name"] = "copies.db.example.com".into();
    other["spec"]["names"] = json!({"plural": "copies", "kind": "Backup", "shortNames": ["bk"]});
    let created = api.post(DEFINITIONS, &other).await.expect(201);
    let accepted = condition(&created, "NamesAccepted");
    assert_eq!((&accepted["status"], &accepted["reason"]), (&json!("False"), &json!("ListKindConflict")));
    assert_eq!(accepted["message"], "\"BackupList\" is already in use");
    assert_eq!(condition(&created, "Established")["reason"], "NotAccepted");
    api.get("/apis/db.example.com/v1/copies").await.expect(404);
    // Free the names and update the second CRD, as the controller would.
    let first = format!("{DEFINITIONS}/backups.db.example.com");
    api.delete(&first).await.expect(200);
    api.patch("merge", &first, &json!({"metadata": {"finalizers": null}})).await.expect(200);
    api.patch("merge", &format!("{DEFINITIONS}/copies.db.example.com"), &json!({})).await.expect(200);
    api.get("/apis/db.example.com/v1/copies").await.expect(200);
}

#[tokio::test]
async fn deleting_crd_deletes_its_objects() {
    let api = api_with_crd().await;
    api.post(BACKUPS, &backup("a", &json!({"database": "shop"}))).await.expect(201);
    let object_path = format!("{DEFINITIONS}/backups.db.example.com");
    let terminating = api.delete(&object_path).await.expect(200);
    assert_eq!(terminating["metadata"]["finalizers"], json!(["customresourcecleanup.apiextensions.k8s.io"]));
    assert_eq!(condition(&terminating, "Terminating")["reason"], "InstanceDeletionPending");
    api.get(&format!("{BACKUPS}/a")).await.expect(200);
    let error = api.post(BACKUPS, &backup("b", &json!({"database": "shop"}))).await.expect_error(405);
    assert_eq!(error, "create not allowed while custom resource definition is terminating");
    api.patch("merge", &object_path, &json!({"metadata": {"finalizers": null}})).await.expect(200);
    api.get(BACKUPS).await.expect(404);
    api.post(DEFINITIONS, &definition()).await.expect(201);
    assert_eq!(api.get(BACKUPS).await.expect(200)["items"], json!([]));
}

#[tokio::test]
async fn invalid_crds_return_upstream_errors() {
    let api = Harness::start().await;
    let error = async |pointer: &str, value: Value| {
        let mut wrong = definition();
        *wrong.pointer_mut(pointer).expect("a place") = value;
        let text = api.post(DEFINITIONS, &wrong).await.expect_error(422);
        let (_, detail) = text.split_once(" is invalid: ").expect("a refusal");
        detail.to_owned()
    };
    assert_eq!(
        error("/metadata/name", json!("a.b.c")).await,
        "metadata.name: Invalid value: \"a.b.c\": must be spec.names.plural+\".\"+spec.group"
    );
    assert_eq!(
        error("/spec/versions/0/storage", json!(true)).await,
        "spec.versions: Invalid value: \"array\": must have exactly one version marked as storage version"
    );
    assert_eq!(
        error(
            "/spec/versions/1/schema/openAPIV3Schema/properties/spec/properties/replicas/type",
            json!("int")
        )
        .await,
        "spec.versions[1].schema.openAPIV3Schema.properties[spec].properties[replicas].type: Unsupported value: \"int\": \
         supported values: \"array\", \"boolean\", \"integer\", \"number\", \"object\", \"string\""
    );
    assert_eq!(
        error("/spec/versions/1/schema/openAPIV3Schema/properties/spec/properties/keep/default", json!("x"))
            .await,
        "spec.versions[1].schema.openAPIV3Schema.properties[spec].properties[keep].default: Invalid value: \"string\":  in \
         body must be of type integer: \"string\""
    );
}

#[tokio::test]
async fn cel_cost_limit_rejects_unbounded_lists() {
    let api = Harness::start().await;
    let mut definition = definition();
    let schema = "/spec/versions/1/schema/openAPIV3Schema/properties/spec/properties/tags";
    let tags = |more: Value| {
        let mut tags = json!({"type": "array", "items": {"type": "string"},
            "x-kubernetes-validations": [{"rule": "self.all(a, self.exists_one(b, a == b))", "message": "twice"}]});
        apimachinery::patch::merge::apply(&mut tags, &more);
        tags
    };
    definition["spec"]["versions"][1]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]["tags"] =
        tags(json!({}));
    let error = api.post(DEFINITIONS, &definition).await.expect_error(422);
    let expected = "spec.versions[1].schema.openAPIV3Schema.properties[spec].properties[tags].x-kubernetes-validations[0].rule: \
        Forbidden: estimated rule cost exceeds budget by factor of more than 100x (try simplifying the rule, or adding \
        maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)";
    assert!(error.contains(expected), "{error}");
    *definition.pointer_mut(schema).expect("tags") =
        tags(json!({"maxItems": 50, "items": {"maxLength": 63}}));
    api.post(DEFINITIONS, &definition).await.expect(201);
    let duplicated = backup("a", &json!({"database": "shop", "tags": ["x", "x"]}));
    assert!(
        api.post(BACKUPS, &duplicated)
            .await
            .expect_error(422)
            .ends_with("spec.tags: Invalid value: \"array\": twice")
    );
}

#[tokio::test]
async fn crd_for_builtin_kind_returns_warning() {
    let api = Harness::start().await;
    let mut snapshots = definition();
    let group = "snapshot.storage.k8s.io";
    snapshots["metadata"] = json!({"name": format!("volumesnapshots.{group}"),
        "annotations": {"api-approved.kubernetes.io": "https://example.com/approved"}});
    snapshots["spec"]["group"] = group.into();
    snapshots["spec"]["names"] = json!({"plural": "volumesnapshots", "kind": "VolumeSnapshot"});
    let reply = api.post(DEFINITIONS, &snapshots).await;
    assert!(reply.warnings[0].contains("VolumeSnapshot is built into stead"), "{:?}", reply.warnings);
    reply.expect(201);
    let served = api.get(&format!("/apis/{group}/v1")).await.expect(200);
    assert_eq!(served["resources"][0]["verbs"].as_array().map(Vec::len), Some(8));
}

#[tokio::test]
async fn quotas_bound_the_number_of_custom_resources() {
    let api = api_with_crd().await;
    let quota = json!({"metadata": {"name": "few"}, "spec": {"hard": {"count/backups.db.example.com": "1"}}});
    api.post("/api/v1/namespaces/default/resourcequotas", &quota).await.expect(201);
    api.post(BACKUPS, &backup("a", &json!({"database": "shop"}))).await.expect(201);
    let error = api.post(BACKUPS, &backup("b", &json!({"database": "shop"}))).await.expect_error(403);
    assert_eq!(
        error,
        "backups.db.example.com \"b\" is forbidden: exceeded quota: few, requested: count/backups.db.example.com=1, \
         used: count/backups.db.example.com=1, limited: count/backups.db.example.com=1"
    );
}

#[tokio::test]
async fn cel_rules_apply_to_create_update_and_status() {
    let api = Harness::start().await;
    let (mut definition, schema) = (definition(), "/spec/versions/1/schema/openAPIV3Schema");
    let rules = json!([{"rule": "self.keep <= 10", "message": "keep ten at most"},
        {"rule": "self.database == oldSelf.database", "message": "a backup stays that of its database"}]);
    definition.pointer_mut(schema).expect("a schema")["properties"]["spec"]["x-kubernetes-validations"] =
        rules;
    definition.pointer_mut(schema).expect("a schema")["properties"]["status"]["x-kubernetes-validations"] =
        json!([{"rule": "self.replicas >= 0"}]);
    let mut wrong = definition.clone();
    wrong.pointer_mut(schema).expect("a schema")["x-kubernetes-validations"] = json!([{"rule": "self.nope"}]);
    let error = api.post(DEFINITIONS, &wrong).await.expect_error(422);
    assert!(error.contains("x-kubernetes-validations[0].rule: Invalid value: "), "{error}");
    assert!(error.contains("undefined field 'nope'"), "{error}");
    api.post(DEFINITIONS, &definition).await.expect(201);

    let error =
        api.post(BACKUPS, &backup("a", &json!({"database": "shop", "keep": 11}))).await.expect_error(422);
    let expected =
        "Backup.db.example.com \"a\" is invalid: spec: Invalid value: \"object\": keep ten at most";
    assert_eq!(error, expected);
    api.post(BACKUPS, &backup("a", &json!({"database": "shop"}))).await.expect(201);
    let object_path = format!("{BACKUPS}/a");
    let error =
        api.patch("merge", &object_path, &json!({"spec": {"database": "blog"}})).await.expect_error(422);
    assert!(error.ends_with("a backup stays that of its database"), "{error}");
    api.patch("merge", &object_path, &json!({"spec": {"keep": 4}})).await.expect(200);
    let status = format!("{object_path}/status");
    let error = api.patch("merge", &status, &json!({"status": {"replicas": -1}})).await.expect_error(422);
    assert!(error.contains("status: Invalid value: \"object\": failed rule: self.replicas >= 0"), "{error}");
    api.patch("merge", &status, &json!({"status": {"replicas": 1}})).await.expect(200);
}
