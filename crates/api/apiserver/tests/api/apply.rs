//! Tests of server-side apply and field ownership.

use http::header::{CONTENT_TYPE, USER_AGENT};
use serde_json::{Value, json};

use crate::contract;
use crate::harness::{CONFIG_MAPS, Harness, PODS, Reply, STATEFUL_SETS, config_map, pod};
use crate::samples::sample;

const CONFIG_MAP_PATH: &str = "/api/v1/namespaces/default/configmaps/a";

impl Harness {
    /// Applies YAML. `query` holds the field manager and other options.
    pub(crate) async fn apply(&self, path: &str, query: &str, yaml: impl Into<String>) -> Reply {
        let headers = [(CONTENT_TYPE.as_str(), "application/apply-patch+yaml")];
        self.call("PATCH", &format!("{path}?{query}"), &headers, yaml.into()).await
    }

    async fn send_with_user_agent(&self, agent: &str, method: &str, path: &str, body: &Value) -> Reply {
        let content_type =
            if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let headers = [(CONTENT_TYPE.as_str(), content_type), (USER_AGENT.as_str(), agent)];
        self.call(method, path, &headers, body.to_string()).await
    }
}

fn config_map_with(entries: &Value) -> String {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": entries}).to_string()
}

/// Returns `OPERATION MANAGER[/SUBRESOURCE]` and the fields of each managedFields entry. Sorted by name, because the
/// stored order depends on timestamps.
fn managed_fields(object: &Value) -> Vec<(String, Value)> {
    let entries = object["metadata"]["managedFields"].as_array().into_iter().flatten();
    let managers = entries.map(|entry| {
        let text = |field: &str| entry[field].as_str().unwrap_or_default();
        let manager = format!("{} {}/{}", text("operation"), text("manager"), text("subresource"));
        (manager.trim_end_matches('/').to_owned(), entry["fieldsV1"].clone())
    });
    let mut managers: Vec<_> = managers.collect();
    managers.sort_by(|entry_a, other| entry_a.0.cmp(&other.0));
    managers
}

fn manager_names(object: &Value) -> Vec<String> {
    managed_fields(object).into_iter().map(|(manager, _)| manager).collect()
}

#[tokio::test]
async fn apply_creates_then_updates() {
    let api = Harness::start().await;
    let yaml = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: a\ndata:\n  k: \"1\"\n";
    let created = api.apply(CONFIG_MAP_PATH, "fieldManager=me", yaml).await.expect(201);
    assert_eq!(managed_fields(&created), [("Apply me".to_owned(), json!({"f:data": {"f:k": {}}}))]);
    let changed =
        api.apply(CONFIG_MAP_PATH, "fieldManager=me", config_map_with(&json!({"l": "2"}))).await.expect(200);
    assert_eq!(changed["data"], json!({"l": "2"}));
    assert_eq!(changed["metadata"]["uid"], created["metadata"]["uid"]);
    assert_eq!(api.get(CONFIG_MAP_PATH).await.expect(200), changed);
}

#[tokio::test]
async fn reapply_is_a_no_op() {
    let api = Harness::start().await;
    let set = sample(registry::by_name("sts").expect("a kind"));
    let object_path = format!("{STATEFUL_SETS}/sample");
    let created = api.apply(&object_path, "fieldManager=me", set.to_string()).await.expect(201);
    assert_eq!(api.apply(&object_path, "fieldManager=me", set.to_string()).await.expect(200), created);
}

#[tokio::test]
async fn emptied_template_struct_bumps_generation_once() {
    let api = Harness::start().await;
    let object_path = format!("{STATEFUL_SETS}/sample");
    let set = |context: Value| {
        let mut set = sample(registry::by_name("sts").expect("a kind"));
        set["spec"]["template"]["spec"]["containers"][0]["securityContext"] = context;
        set.to_string()
    };
    api.apply(&object_path, "fieldManager=helm", set(json!({"runAsUser": 0}))).await.expect(201);
    let emptied = api.apply(&object_path, "fieldManager=helm", set(json!({}))).await.expect(200);
    assert_eq!(emptied["metadata"]["generation"], 2);
    assert_eq!(api.apply(&object_path, "fieldManager=helm", set(json!({}))).await.expect(200), emptied);
}

#[tokio::test]
async fn every_kind_can_be_applied() {
    for kind in registry::KINDS {
        let api = Harness::start().await;
        let object_path = format!("{}/{}", crate::contract::collection(kind), crate::samples::name(kind));
        let created = api.apply(&object_path, "fieldManager=me", sample(kind).to_string()).await.expect(201);
        assert_eq!(manager_names(&created), ["Apply me"], "{}", kind.plural);
        let reapplied =
            api.apply(&object_path, "fieldManager=me", sample(kind).to_string()).await.expect(200);
        assert_eq!(reapplied, created, "{}", kind.plural);
    }
}

#[tokio::test]
async fn field_owned_by_other_manager_conflicts_unless_forced() {
    let api = Harness::start().await;
    api.apply(CONFIG_MAP_PATH, "fieldManager=me", config_map_with(&json!({"k": "1", "l": "1"})))
        .await
        .expect(201);
    let patch = json!({"data": {"k": "2"}});
    api.send_with_user_agent("kubectl/v1.32.0 (linux/amd64)", "PATCH", CONFIG_MAP_PATH, &patch)
        .await
        .expect(200);
    let error = api
        .apply(CONFIG_MAP_PATH, "fieldManager=me", config_map_with(&json!({"k": "1", "l": "1"})))
        .await
        .expect(409);
    assert_eq!(error["message"], "Apply failed with 1 conflict: conflict with \"kubectl\" using v1: .data.k");
    assert_eq!(
        (&error["reason"], &error["details"]["causes"]),
        (
            &json!("Conflict"),
            &json!([{"reason": "FieldManagerConflict", "message": "conflict with \"kubectl\" using v1",
                "field": ".data.k"}])
        )
    );
    let forced = api
        .apply(CONFIG_MAP_PATH, "fieldManager=me&force=true", config_map_with(&json!({"k": "1", "l": "1"})))
        .await;
    let forced = forced.expect(200);
    assert_eq!((&forced["data"]["k"], manager_names(&forced)), (&json!("1"), vec!["Apply me".to_owned()]));
}

#[tokio::test]
async fn apply_requires_field_manager_and_matching_type() {
    let api = Harness::start().await;
    let message = api.apply(CONFIG_MAP_PATH, "", config_map_with(&json!({}))).await.expect_error(422);
    assert_eq!(
        message,
        "PatchOptions.meta.k8s.io \"\" is invalid: fieldManager: Required value: is required for apply patch"
    );
    let long = format!("fieldManager={}", "x".repeat(129));
    api.apply(CONFIG_MAP_PATH, &long, config_map_with(&json!({}))).await.expect_error(422);
    let merge =
        api.patch("merge", &format!("{CONFIG_MAP_PATH}?force=true"), &json!({})).await.expect_error(422);
    let forbidden = "force: Forbidden: may not be specified for non-apply patch";
    assert!(merge.ends_with(forbidden), "{merge}");
    let scale = api
        .patch("merge", &format!("{STATEFUL_SETS}/sample/scale?force=true"), &json!({}))
        .await
        .expect_error(422);
    assert!(scale.ends_with(forbidden), "{scale}");
    for (body, expect) in [
        (
            "apiVersion: v2\nkind: ConfigMap",
            "Incorrect version specified in apply patch. Specified patch version: v2, expected: v1",
        ),
        (
            "apiVersion: v1\nkind: Secret",
            "the kind in the apply patch (Secret) does not match the kind of the path (ConfigMap)",
        ),
        (
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, managedFields: [{}]}",
            "metadata.managedFields must be nil",
        ),
        ("apiVersion: v1\nkind: ConfigMap", "name must be provided"),
        ("- a", "the body of the request is not an object: send the fields to apply"),
    ] {
        assert_eq!(api.apply(CONFIG_MAP_PATH, "fieldManager=me", body).await.expect_error(400), expect);
    }
    api.get(CONFIG_MAP_PATH).await.expect(404);
}

#[tokio::test]
async fn malformed_configuration_is_rejected_with_field_path() {
    let api = Harness::start().await;
    let object_path = format!("{PODS}/p");
    let mut duplicated = pod("p");
    duplicated["spec"]["containers"] = json!([{"name": "c", "image": "a"}, {"name": "c", "image": "b"}]);
    assert_eq!(
        api.apply(&object_path, "fieldManager=me", duplicated.to_string()).await.expect_error(500),
        "failed to create typed patch object (default/p; /v1, Kind=Pod): .spec.containers: duplicate entries for key \
         [name=\"c\"]"
    );
    let unknown_field = config_map_with(&json!({})).replace("\"data\"", "\"dato\"");
    let message = api.apply(CONFIG_MAP_PATH, "fieldManager=me", unknown_field).await.expect_error(500);
    assert!(
        message.ends_with("(default/a; /v1, Kind=ConfigMap): .dato: field not declared in schema"),
        "{message}"
    );
    let wrong = config_map_with(&json!({"k": 1}));
    let message = api.apply(CONFIG_MAP_PATH, "fieldManager=me", wrong).await.expect_error(400);
    assert!(message.contains("data[k]"), "{message}");
    let duplicated = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata: {}\ndata: {}\n";
    let message = api
        .apply(CONFIG_MAP_PATH, "fieldManager=me&fieldValidation=Strict", duplicated)
        .await
        .expect_error(400);
    assert!(message.starts_with("error strict decoding YAML"), "{message}");
    let created = api.apply(CONFIG_MAP_PATH, "fieldManager=me", duplicated).await;
    assert_eq!(created.warnings.len(), 1, "{:?}", created.warnings);
}

#[tokio::test]
async fn a_dry_run_applies_nothing() {
    let api = Harness::start().await;
    let dry_run = api
        .apply(CONFIG_MAP_PATH, "fieldManager=me&dryRun=All", config_map_with(&json!({"k": "1"})))
        .await
        .expect(201);
    assert_eq!(dry_run["data"]["k"], "1");
    api.get(CONFIG_MAP_PATH).await.expect(404);
    let created =
        api.apply(CONFIG_MAP_PATH, "fieldManager=me", config_map_with(&json!({"k": "1"}))).await.expect(201);
    let dry_run = api
        .apply(CONFIG_MAP_PATH, "fieldManager=me&dryRun=All", config_map_with(&json!({"k": "2"})))
        .await
        .expect(200);
    assert_eq!(dry_run["data"]["k"], "2");
    assert_eq!(api.get(CONFIG_MAP_PATH).await.expect(200), created);
}

#[tokio::test]
async fn apply_with_stale_resource_version_or_uid_is_rejected() {
    let api = Harness::start().await;
    let first =
        api.apply(CONFIG_MAP_PATH, "fieldManager=me", config_map_with(&json!({"k": "1"}))).await.expect(201);
    api.apply(CONFIG_MAP_PATH, "fieldManager=me", config_map_with(&json!({"k": "2"}))).await.expect(200);
    let mut stale = config_map("a");
    stale["metadata"]["resourceVersion"] = first["metadata"]["resourceVersion"].clone();
    let error =
        api.apply(CONFIG_MAP_PATH, "fieldManager=me&force=true", stale.to_string()).await.expect_error(409);
    assert!(error.contains("the object has been modified"), "{error}");
    let missing = config_map_with(&json!({})).replace("\"name\":\"a\"", "\"name\":\"b\",\"uid\":\"1-2\"");
    let other = format!("{CONFIG_MAPS}/b");
    let error = api.apply(&other, "fieldManager=me", missing).await.expect_error(409);
    assert!(error.ends_with("specified uid 1-2, and no existing object was found"), "{error}");
}

#[tokio::test]
async fn every_write_records_its_field_manager() {
    let api = Harness::start().await;
    let set = sample(registry::by_name("sts").expect("a kind"));
    let object_path = format!("{STATEFUL_SETS}/sample");
    let created = api
        .send_with_user_agent(
            "kubectl-create/v1",
            "POST",
            &format!("{STATEFUL_SETS}?fieldManager=maker"),
            &set,
        )
        .await;
    let created = created.expect(201);
    assert_eq!(manager_names(&created), ["Update maker"]);
    assert!(created["metadata"]["managedFields"][0]["fieldsV1"]["f:spec"]["f:replicas"].is_object());
    let labels = json!({"metadata": {"labels": {"x": "y"}}});
    api.send_with_user_agent("kubectl/v1.32 (linux)", "PATCH", &object_path, &labels).await.expect(200);
    let status = json!({"status": {"replicas": 1}});
    api.send_with_user_agent("controller/v1", "PATCH", &format!("{object_path}/status"), &status)
        .await
        .expect(200);
    let scale = json!({"spec": {"replicas": 7}});
    api.send_with_user_agent("hpa", "PATCH", &format!("{object_path}/scale"), &scale).await.expect(200);
    api.patch("merge", &object_path, &json!({"metadata": {"annotations": {"by": "nobody"}}}))
        .await
        .expect(200);
    let after = api.get(&object_path).await.expect(200);
    let mut managers = managed_fields(&after);
    managers.sort_by(|a, b| a.0.cmp(&b.0));
    let fields =
        |manager: &str| managers.iter().find(|(name, _)| name == manager).map(|(_, fields)| fields.clone());
    assert_eq!(fields("Update hpa/scale"), Some(json!({"f:spec": {"f:replicas": {}}})));
    assert_eq!(fields("Update kubectl"), Some(json!({"f:metadata": {"f:labels": {"f:x": {}}}})));
    assert_eq!(fields("Update controller/status"), Some(json!({"f:status": {"f:replicas": {}}})));
    let annotated = json!({"f:metadata": {"f:annotations": {".": {}, "f:by": {}}}});
    assert_eq!(fields("Update test"), Some(annotated), "who sends no name is the user");
    assert!(fields("Update maker").is_some_and(|f| f["f:spec"].get("f:replicas").is_none()), "{managers:?}");
}

#[tokio::test]
async fn status_is_applied_through_subresource() {
    let api = Harness::start().await;
    let object_path = format!("{PODS}/p");
    let config = |phase: &str, image: &str| {
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"},
            "spec": {"containers": [{"name": "c", "image": image}]}, "status": {"message": phase}})
        .to_string()
    };
    let created = api.apply(&object_path, "fieldManager=me", config("main", "a")).await.expect(201);
    assert_eq!(
        (created["status"].get("message"), manager_names(&created)),
        (None, vec!["Apply me".to_owned()])
    );
    let status = format!("{object_path}/status");
    api.apply(&format!("{PODS}/q/status"), "fieldManager=me", config("x", "a")).await.expect_error(404);
    let reported = api.apply(&status, "fieldManager=me", config("said", "b")).await.expect(200);
    assert_eq!(reported["status"]["message"], "said");
    assert_eq!(reported["spec"]["containers"][0]["image"], "a");
    assert_eq!(manager_names(&reported), ["Apply me", "Apply me/status"]);
    // From now on status ownership is tracked, although stead's own status reports are not.
    let patch = json!({"status": {"message": "other"}});
    let patched = api.send_with_user_agent("node", "PATCH", &status, &patch).await.expect(200);
    assert_eq!(manager_names(&patched), ["Apply me", "Update node/status"]);
}

#[tokio::test]
async fn reset_fields_get_no_owner() {
    let api = Harness::start().await;
    let labelled = |kind: &str, value: &str| {
        let mut object = sample(registry::by_name(kind).expect("a kind"));
        object["metadata"]["labels"] = json!({"l": value});
        object
    };
    let object_path = |kind: &str| {
        let kind = registry::by_name(kind).expect("a kind");
        format!("{}/{}", contract::collection(kind), crate::samples::name(kind))
    };
    for (kind, path) in [("deploy", "status"), ("pods", "resize"), ("pods", "ephemeralcontainers")] {
        let main_path = object_path(kind);
        api.apply(&main_path, "fieldManager=maker", labelled(kind, "1").to_string()).await.expect(201);
        let subresource_path = format!("{main_path}/{path}");
        let applied = api
            .apply(&subresource_path, "fieldManager=beside", labelled(kind, "2").to_string())
            .await
            .expect(200);
        let patch = json!({"metadata": {"labels": {"l": "3"}}});
        let patched =
            api.send_with_user_agent("patcher", "PATCH", &subresource_path, &patch).await.expect(200);
        assert_eq!(patched["metadata"]["labels"], json!({"l": "1"}), "{path}");
        for (manager, fields) in managed_fields(&applied).into_iter().chain(managed_fields(&patched)) {
            assert_eq!(
                fields.to_string().contains("f:l"),
                manager == "Apply maker",
                "{path}: {manager} owns {fields}"
            );
            assert!(
                manager == "Apply maker" || !fields.to_string().contains("f:image"),
                "{path}: {manager} owns {fields}"
            );
        }
        api.delete(&format!("{main_path}?gracePeriodSeconds=0")).await.expect(200);
    }
    let request = labelled("csr", "1");
    api.send_with_user_agent(
        "maker",
        "POST",
        &contract::collection(registry::by_name("csr").expect("a kind")),
        &request,
    )
    .await
    .expect(201);
    let patch = json!({"spec": {"signerName": "example.com/other"}});
    let patched = api.send_with_user_agent("patcher", "PATCH", &object_path("csr"), &patch).await.expect(200);
    assert_eq!(manager_names(&patched), ["Update maker"]);
    assert_eq!(patched["spec"]["signerName"], request["spec"]["signerName"]);
}

#[tokio::test]
async fn applied_scale_owns_only_replicas() {
    let api = Harness::start().await;
    let object_path = format!("{STATEFUL_SETS}/sample");
    let scale = |replicas: i64| {
        json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "sample"},
            "spec": {"replicas": replicas}})
        .to_string()
    };
    api.apply(&format!("{object_path}/scale"), "fieldManager=hpa", scale(4)).await.expect_error(404);
    let mut set = sample(registry::by_name("sts").expect("a kind"));
    set["spec"].as_object_mut().expect("a spec").remove("replicas");
    api.apply(&object_path, "fieldManager=me", set.to_string()).await.expect(201);
    let scaled = api.apply(&format!("{object_path}/scale"), "fieldManager=hpa", scale(4)).await.expect(200);
    assert_eq!((&scaled["kind"], &scaled["spec"]["replicas"]), (&json!("Scale"), &json!(4)));
    let after = api.get(&object_path).await.expect(200);
    let replicas = ("Apply hpa/scale".to_owned(), json!({"f:spec": {"f:replicas": {}}}));
    assert_eq!(after["spec"]["replicas"], 4);
    assert!(managed_fields(&after).contains(&replicas), "{:?}", managed_fields(&after));
    set["spec"]["replicas"] = 9.into();
    let error = api.apply(&object_path, "fieldManager=me", set.to_string()).await.expect_error(409);
    assert_eq!(
        error,
        "Apply failed with 1 conflict: conflict with \"hpa\" with subresource \"scale\": .spec.replicas"
    );
    let zero = api.apply(&format!("{object_path}/scale"), "fieldManager=hpa", scale(0)).await.expect(200);
    assert_eq!(zero["spec"]["replicas"], 0);
    assert_eq!(api.get(&object_path).await.expect(200)["spec"]["replicas"], 0);
    let negative =
        api.apply(&format!("{object_path}/scale"), "fieldManager=hpa", scale(-1)).await.expect_error(422);
    assert!(negative.contains("spec.replicas: Invalid value: -1"), "{negative}");
}

#[tokio::test]
async fn pod_status_and_events_have_managed_fields() {
    let api = Harness::start().await;
    api.send_with_user_agent("one", "POST", PODS, &pod("p")).await.expect(201);
    let status = format!("{PODS}/p/status");
    let report = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
    let patched = api.send_with_user_agent("kubelet/v1.36.2", "PATCH", &status, &report).await.expect(200);
    assert_eq!(manager_names(&patched), ["Update kubelet/status", "Update one"]);
    let ready = json!({".": {}, "f:type": {}, "f:status": {}});
    let fields =
        json!({"f:status": {"f:phase": {}, "f:conditions": {".": {}, "k:{\"type\":\"Ready\"}": ready}}});
    assert_eq!(managed_fields(&patched)[0].1, fields);
    let event = sample(registry::by_name("events").expect("a kind"));
    let event = api
        .send_with_user_agent("kubelet", "POST", "/api/v1/namespaces/default/events", &event)
        .await
        .expect(201);
    assert_eq!(manager_names(&event), ["Update kubelet"]);
}

#[tokio::test]
async fn no_op_update_keeps_managed_fields() {
    let api = Harness::start().await;
    let created = api.send_with_user_agent("one", "POST", CONFIG_MAPS, &config_map("a")).await.expect(201);
    assert_eq!(api.send_with_user_agent("two", "PUT", CONFIG_MAP_PATH, &created).await.expect(200), created);
    let mut stripped = created.clone();
    stripped["metadata"].as_object_mut().expect("metadata").remove("managedFields");
    assert_eq!(api.send_with_user_agent("two", "PUT", CONFIG_MAP_PATH, &stripped).await.expect(200), created);
}

#[tokio::test]
async fn cleared_managed_fields_resume_on_next_apply() {
    let api = Harness::start().await;
    api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let reset =
        api.patch("merge", CONFIG_MAP_PATH, &json!({"metadata": {"managedFields": [{}]}})).await.expect(200);
    assert_eq!(reset["metadata"].get("managedFields"), None);
    let patched = api.patch("merge", CONFIG_MAP_PATH, &json!({"data": {"b": "2"}})).await.expect(200);
    assert_eq!(patched["metadata"].get("managedFields"), None);
    let applied =
        api.apply(CONFIG_MAP_PATH, "fieldManager=me", config_map_with(&json!({"c": "3"}))).await.expect(200);
    assert_eq!(manager_names(&applied), ["Apply me", "Update before-first-apply"]);
    assert_eq!(applied["data"], json!({"a": "1", "b": "2", "c": "3"}));
}

#[tokio::test]
async fn server_manages_bootstrap_objects() {
    let api = Harness::start().await;
    let path = "/apis/rbac.authorization.k8s.io/v1/clusterroles/view";
    let role = api.get(path).await.expect(200);
    assert_eq!(role["metadata"]["managedFields"][0]["manager"], "kube-apiserver");
    let config = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
        "metadata": {"name": "view", "labels": {"kubernetes.io/bootstrapping": "mine"}}});
    let headers = [("content-type", "application/apply-patch+yaml")];
    let error = api
        .call("PATCH", &format!("{path}?fieldManager=me"), &headers, config.to_string())
        .await
        .expect_error(409);
    assert!(error.contains("conflict with \"kube-apiserver\""), "{error}");
}
