//! Tests of defaulting, preserved fields and validation in create, update, patch and scale.

use std::pin::pin;
use std::sync::Arc;

use apimachinery::inject::Random;
use apiserver::UserInfo;
use bytes::Bytes;
use futures::FutureExt;
use http::Request;
use http::header::CONTENT_TYPE;
use http_body_util::Full;
use serde_json::{Value, json};
use tower::Service;

use crate::harness::{CONFIG_MAPS, Harness, PODS, STATEFUL_SETS, config_map, server};
use crate::samples::sample;

fn set() -> Value {
    sample(registry::by_name("sts").expect("a kind"))
}

#[tokio::test]
async fn a_stale_put_is_refused_and_an_unversioned_one_is_not() {
    let api = Harness::start().await;
    let first = api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let object_path = format!("{CONFIG_MAPS}/a");
    api.patch("merge", &object_path, &json!({"data": {"b": "2"}})).await.expect(200);
    assert_eq!(
        api.put(&object_path, &first).await.expect_error(409),
        "Operation cannot be fulfilled on configmaps \"a\": the object has been modified; please apply your changes \
         to the latest version and try again"
    );
    let replaced = api.put(&object_path, &config_map("a")).await.expect(200);
    assert_eq!(replaced["data"], json!({"a": "1"}));
}

#[tokio::test]
async fn a_patch_with_a_stale_version_is_refused() {
    let api = Harness::start().await;
    let first = api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let object_path = format!("{CONFIG_MAPS}/a");
    let patch =
        json!({"metadata": {"resourceVersion": first["metadata"]["resourceVersion"]}, "data": {"b": "2"}});
    api.patch("merge", &object_path, &patch).await.expect(200);
    api.patch("merge", &object_path, &patch).await.expect_error(409);
}

#[tokio::test]
async fn concurrent_patches_all_take_effect() {
    let api = Harness::start().await;
    api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let object_path = format!("{CONFIG_MAPS}/a");
    let patches = (0..10).map(|n| json!({"data": {format!("k{n}"): "x"}})).collect::<Vec<_>>();
    let replies =
        futures::future::join_all(patches.iter().map(|p| api.patch("merge", &object_path, p))).await;
    for reply in replies {
        reply.expect(200);
    }
    let data = api.get(&object_path).await.expect(200)["data"].clone();
    assert_eq!(data.as_object().expect("data").len(), 11);
}

#[tokio::test]
async fn only_spec_changes_bump_generation() {
    let api = Harness::start().await;
    assert_eq!(api.post(STATEFUL_SETS, &set()).await.expect(201)["metadata"]["generation"], 1);
    let object_path = format!("{STATEFUL_SETS}/sample");
    let labelled =
        api.patch("merge", &object_path, &json!({"metadata": {"labels": {"x": "y"}}})).await.expect(200);
    assert_eq!(labelled["metadata"]["generation"], 1);
    let status = json!({"status": {"replicas": 2}});
    let reported = api.patch("merge", &format!("{object_path}/status"), &status).await.expect(200);
    assert_eq!(
        (&reported["metadata"]["generation"], &reported["status"]["replicas"]),
        (&json!(1), &json!(2))
    );
    let scaled = api.patch("merge", &object_path, &json!({"spec": {"replicas": 5}})).await.expect(200);
    assert_eq!(scaled["metadata"]["generation"], 2);
    // A Deployment propagates its annotations, so they count toward its generation.
    let deployment = sample(registry::by_name("deploy").expect("a kind"));
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    api.post(deployments, &deployment).await.expect(201);
    for (field, generation) in [("labels", 1), ("annotations", 2)] {
        let change = json!({"metadata": {field: {"x": "y"}}});
        let changed = api.patch("merge", &format!("{deployments}/sample"), &change).await.expect(200);
        assert_eq!(changed["metadata"]["generation"], generation, "{field}");
    }
}

#[tokio::test]
async fn spec_and_status_are_updated_separately() {
    let api = Harness::start().await;
    api.post(STATEFUL_SETS, &set()).await.expect(201);
    let object_path = format!("{STATEFUL_SETS}/sample");
    let both = json!({"spec": {"replicas": 7}, "status": {"replicas": 3}});
    let main = api.patch("merge", &object_path, &both).await.expect(200);
    assert_eq!((&main["spec"]["replicas"], &main["status"]["replicas"]), (&json!(7), &json!(0)));
    let both =
        json!({"spec": {"replicas": 9}, "status": {"replicas": 3}, "metadata": {"annotations": {"a": "b"}}});
    let status = api.patch("merge", &format!("{object_path}/status"), &both).await.expect(200);
    assert_eq!((&status["spec"]["replicas"], &status["status"]["replicas"]), (&json!(7), &json!(3)));
    assert_eq!(status["metadata"]["annotations"]["a"], "b");
}

#[tokio::test]
async fn system_metadata_is_read_only() {
    let api = Harness::start().await;
    let created = api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let patch = json!({"metadata": {"creationTimestamp": "2001-01-01T00:00:00Z", "generation": 9,
        "deletionTimestamp": "2001-01-01T00:00:00Z", "managedFields": [{"manager": "me"}]}});
    let patched = api.patch("merge", &format!("{CONFIG_MAPS}/a"), &patch).await.expect(200);
    assert_eq!(patched, created);
    let other_uid = json!({"metadata": {"uid": "11111111-1111-1111-1111-111111111111"}});
    let error = api.patch("merge", &format!("{CONFIG_MAPS}/a"), &other_uid).await.expect_error(409);
    assert!(error.contains("Precondition failed: UID in precondition"), "{error}");
}

#[tokio::test]
async fn names_can_be_generated() {
    let api = Harness::start().await;
    let mut object = config_map("");
    object["metadata"] = json!({"generateName": "a-"});
    let created = api.post(CONFIG_MAPS, &object).await.expect(201);
    let name = created["metadata"]["name"].as_str().expect("a name");
    assert!(name.starts_with("a-") && name.len() == 7, "{name}");
    let namespace = json!({"metadata": {"generateName": "n-"}});
    let namespace = api.post("/api/v1/namespaces", &namespace).await.expect(201);
    let name = &namespace["metadata"]["name"];
    let label = "kubernetes.io/metadata.name";
    assert_eq!(namespace["metadata"]["labels"][label], *name);
    // The name label cannot be removed.
    let status = format!("/api/v1/namespaces/{}/status", name.as_str().expect("a name"));
    let bare = json!({"metadata": {"labels": null}});
    let kept = api.patch("merge", &status, &bare).await.expect(200);
    assert_eq!(kept["metadata"]["labels"][label], *name);
    object["metadata"] = json!({});
    let error = api.post(CONFIG_MAPS, &object).await.expect_error(422);
    assert!(error.contains("metadata.name: Required value: name or generateName is required"), "{error}");
}

#[tokio::test]
async fn create_requires_active_namespace() {
    let api = Harness::start().await;
    let error = api.post("/api/v1/namespaces/nowhere/configmaps", &config_map("a")).await.expect_error(404);
    assert_eq!(error, "namespaces \"nowhere\" not found");
    let namespace = json!({"metadata": {"name": "going"}});
    api.post("/api/v1/namespaces", &namespace).await.expect(201);
    api.delete("/api/v1/namespaces/going").await.expect(200);
    let reply = api.post("/api/v1/namespaces/going/configmaps", &config_map("a")).await.expect(403);
    assert_eq!(
        reply["message"],
        "configmaps \"a\" is forbidden: unable to create new content in namespace going because it is being terminated"
    );
    assert_eq!(reply["details"]["causes"][0]["reason"], "NamespaceTerminating");
}

#[tokio::test]
async fn body_must_match_request_path() {
    let api = Harness::start().await;
    api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let mut elsewhere = config_map("a");
    elsewhere["metadata"]["namespace"] = "other".into();
    assert_eq!(
        api.post(CONFIG_MAPS, &elsewhere).await.expect_error(400),
        "the namespace of the provided object does not match the namespace sent on the request"
    );
    assert_eq!(
        api.put(&format!("{CONFIG_MAPS}/a"), &config_map("b")).await.expect_error(400),
        "the name of the object (b) does not match the name on the URL (a)"
    );
    assert_eq!(
        api.post(PODS, &set()).await.expect_error(400),
        "the API version in the data (apps/v1) does not match the expected API version (v1)"
    );
    let error = api.post(PODS, &config_map("a")).await.expect_error(400);
    assert!(error.starts_with("ConfigMap in version \"v1\" cannot be handled as a Pod"), "{error}");
}

#[tokio::test]
async fn dry_run_returns_result_without_persisting() {
    let api = Harness::start().await;
    let created = api.post(&format!("{CONFIG_MAPS}?dryRun=All"), &config_map("a")).await.expect(201);
    assert!(created["metadata"]["uid"].is_string() && created["metadata"]["resourceVersion"].is_null());
    api.get(&format!("{CONFIG_MAPS}/a")).await.expect(404);
    let kept = api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    api.post(&format!("{CONFIG_MAPS}?dryRun=All"), &config_map("a")).await.expect(409);
    let object_path = format!("{CONFIG_MAPS}/a?dryRun=All");
    let patched = api.patch("merge", &object_path, &json!({"data": {"b": "2"}})).await.expect(200);
    assert_eq!(patched["data"]["b"], "2");
    api.delete(&object_path).await.expect(200);
    assert_eq!(api.get(&format!("{CONFIG_MAPS}/a")).await.expect(200), kept);
}

#[tokio::test]
async fn invalid_write_options_are_rejected() {
    let api = Harness::start().await;
    let collection = format!("{CONFIG_MAPS}?dryRun=Some");
    let object_path = format!("{CONFIG_MAPS}/a?dryRun=Some");
    for (reply, kind) in [
        (api.post(&collection, &config_map("a")).await, "CreateOptions"),
        (api.put(&object_path, &config_map("a")).await, "UpdateOptions"),
        (api.patch("merge", &object_path, &json!({})).await, "PatchOptions"),
        (api.delete(&object_path).await, "DeleteOptions"),
        (api.send("DELETE", CONFIG_MAPS, &json!({"dryRun": ["Some"]})).await, "DeleteOptions"),
    ] {
        let body = reply.expect(422);
        assert_eq!(
            body["message"],
            format!(
                "{kind}.meta.k8s.io \"\" is invalid: dryRun: Unsupported value: [\"Some\"]: supported values: \"All\""
            )
        );
        assert_eq!((&body["reason"], &body["details"]["group"]), (&json!("Invalid"), &json!("meta.k8s.io")));
    }
    let long = format!("{CONFIG_MAPS}?fieldManager={}", "x".repeat(129));
    let error = api.post(&long, &config_map("a")).await.expect_error(422);
    assert!(
        error.starts_with("CreateOptions.meta.k8s.io \"\" is invalid: fieldManager: Too long"),
        "{error}"
    );
}

#[tokio::test]
async fn scale_reads_and_writes_replicas() {
    let api = Harness::start().await;
    api.post(STATEFUL_SETS, &set()).await.expect(201);
    let scale = format!("{STATEFUL_SETS}/sample/scale");
    let mut read = api.get(&scale).await.expect(200);
    assert_eq!((&read["kind"], &read["apiVersion"]), (&json!("Scale"), &json!("autoscaling/v1")));
    assert_eq!((&read["spec"]["replicas"], &read["status"]["selector"]), (&json!(2), &json!("app=db")));
    read["spec"]["replicas"] = 5.into();
    assert_eq!(api.put(&scale, &read).await.expect(200)["spec"]["replicas"], 5);
    api.put(&scale, &read).await.expect_error(409);
    let unversioned = json!({"metadata": {"name": "sample"}, "spec": {"replicas": 0}});
    assert_eq!(api.put(&scale, &unversioned).await.expect(200)["spec"]["replicas"], 0);
    let patched = api.patch("merge", &scale, &json!({"spec": {"replicas": 3}})).await.expect(200);
    assert_eq!(patched["spec"]["replicas"], 3);
    let stored = api.get(&format!("{STATEFUL_SETS}/sample")).await.expect(200);
    assert_eq!((&stored["spec"]["replicas"], &stored["metadata"]["generation"]), (&json!(3), &json!(4)));
    let error = api.patch("merge", &scale, &json!({"spec": {"replicas": -1}})).await.expect_error(422);
    assert!(
        error.contains("spec.replicas: Invalid value: -1: must be greater than or equal to 0"),
        "{error}"
    );
}

#[tokio::test]
async fn invalid_patches_are_rejected_with_reason() {
    let api = Harness::start().await;
    api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let object_path = format!("{CONFIG_MAPS}/a");
    let test = json!([{"op": "test", "path": "/data/a", "value": "2"}]);
    let error = api.patch("json", &object_path, &test).await.expect_error(422);
    assert!(error.contains("testing value \"/data/a\" failed"), "{error}");
    api.patch("json", &object_path, &json!([{"op": "fly", "path": "/data"}])).await.expect_error(400);
    api.patch("merge", &object_path, &json!(["a"])).await.expect_error(400);
    let error = api.patch("strange", &object_path, &json!({})).await.expect_error(415);
    assert!(error.contains("application/strategic-merge-patch+json"), "{error}");
    api.patch("merge", &format!("{CONFIG_MAPS}/b"), &json!({})).await.expect_error(404);
    assert_eq!(api.get(&object_path).await.expect(200)["data"], json!({"a": "1"}));
    let replacement = json!({"$patch": "replace", "metadata": {"name": "a"}, "data": {"z": "1"}});
    assert_eq!(
        api.patch("strategic-merge", &object_path, &replacement).await.expect(200)["data"],
        json!({"z": "1"})
    );
}

#[tokio::test]
async fn root_ca_is_published_and_updated() {
    let api = Harness::start().await;
    let path = "/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt";
    for pem in ["first", "first", "second"] {
        api.api.publish_ca(pem).await.expect("published");
        let map = api.get(path).await.expect(200);
        assert_eq!(map["data"], json!({"ca.crt": pem}));
        let description =
            map["metadata"]["annotations"]["kubernetes.io/description"].as_str().expect("a description");
        assert!(description.starts_with("Contains a CA bundle"), "{description}");
    }
}

#[tokio::test]
async fn concurrent_requests_can_create_the_same_system_object() {
    let memory = Arc::new(store::Memory::new());
    let movable = Arc::new(store::Movable::new(Arc::clone(&memory) as _));
    let api = server(Arc::clone(&movable) as _, "10.43.0.0/16", Random::seeded(1)).await;
    let api = Harness { api, store: memory };
    let mut first = pin!(api.api.create_standby_class());
    let mut second = pin!(api.api.create_standby_class());
    // A migration holds back writes, so both requests find that the class is missing.
    let migration = movable.relocate(async |same| {
        assert!(futures::poll!(&mut first).is_pending());
        assert!(futures::poll!(&mut second).is_pending());
        Ok::<_, ()>(same)
    });
    migration.await.expect("migrated");
    let (first, second) = tokio::join!(first, second);
    first.expect("the first request succeeds");
    second.expect("the second request succeeds");
    api.get("/apis/storage.k8s.io/v1/storageclasses/standby").await.expect(200);
}

#[tokio::test]
async fn create_on_update_matches_upstream_kinds() {
    let api = Harness::start().await;
    for (resource, expect) in [
        ("lease", 201),
        ("endpoints", 201),
        ("event", 201),
        ("service", 201),
        ("role", 201),
        ("clusterrole", 201),
        ("rolebinding", 201),
        ("clusterrolebinding", 201),
        ("configmap", 404),
        ("secret", 404),
        ("sts", 404),
        ("endpointslice", 404),
    ] {
        let kind = registry::by_name(resource).expect("a kind");
        let object_path = format!("{}/sample", crate::contract::collection(kind));
        let mut object = sample(kind);
        api.put(&format!("{object_path}?dryRun=All"), &object).await.expect(expect);
        api.get(&object_path).await.expect(404);
        let created = api.put(&object_path, &object).await.expect(expect);
        if expect == 201 {
            assert!(created["metadata"]["uid"].is_string(), "{resource}");
            api.put(&object_path, &created).await.expect(200);
            // A PUT with the UID of a deleted object must not recreate it.
            api.delete(&object_path).await.expect(200);
            object["metadata"]["uid"] = created["metadata"]["uid"].clone();
            api.put(&object_path, &object).await.expect_error(409);
        }
    }
}

#[tokio::test]
async fn delete_collection_honors_limit_and_dry_run() {
    let api = Harness::start().await;
    for name in ["a", "b", "c"] {
        api.post(CONFIG_MAPS, &config_map(name)).await.expect(201);
    }
    let count = |list: Value| list["items"].as_array().expect("items").len();
    assert_eq!(count(api.delete(&format!("{CONFIG_MAPS}?dryRun=All")).await.expect(200)), 3);
    let options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "dryRun": ["All"]});
    assert_eq!(count(api.send("DELETE", CONFIG_MAPS, &options).await.expect(200)), 3);
    assert_eq!(count(api.delete(&format!("{CONFIG_MAPS}?limit=2")).await.expect(200)), 2);
    assert_eq!(count(api.get(CONFIG_MAPS).await.expect(200)), 1);
    let name_selector = "fieldSelector=metadata.name%3Dzzz";
    assert_eq!(count(api.delete(&format!("{CONFIG_MAPS}?{name_selector}")).await.expect(200)), 0);
    assert_eq!(count(api.get(CONFIG_MAPS).await.expect(200)), 1);
}

#[tokio::test]
async fn all_namespaces_path_is_read_only() {
    let api = Harness::start().await;
    let created = api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    for method in ["DELETE", "POST"] {
        let error = api.send(method, "/api/v1/configmaps", &json!({"metadata": {"name": "b"}})).await;
        assert_eq!(error.expect(405)["reason"], "MethodNotAllowed", "{method}");
    }
    let collection =
        api.get("/api/v1/configmaps?fieldSelector=metadata.namespace%3Ddefault").await.expect(200);
    assert_eq!(collection["items"], json!([created]));
    api.delete("/apis/storage.k8s.io/v1/storageclasses").await.expect(200);
}

#[tokio::test]
async fn exhausted_name_generation_returns_conflict() {
    let api = Harness::with_random(apimachinery::inject::Random::new(|| 0)).await;
    let object = json!({"metadata": {"generateName": "a-"}});
    let created = api.post(CONFIG_MAPS, &object).await.expect(201);
    assert_eq!(created["metadata"]["name"], "a-bbbbb");
    let reply = api.post(CONFIG_MAPS, &object).await.expect(409);
    assert_eq!(
        reply["message"],
        "configmaps \"a-bbbbb\" already exists, the server was not able to generate a unique name for the object"
    );
    assert_eq!(
        (&reply["reason"], &reply["details"]["retryAfterSeconds"]),
        (&json!("AlreadyExists"), &json!(1))
    );
}

#[tokio::test]
async fn metadata_is_validated_on_every_write() {
    let api = Harness::start().await;
    api.post(CONFIG_MAPS, &config_map("a")).await.expect(201);
    let object_path = format!("{CONFIG_MAPS}/a");
    let large = json!({"metadata": {"annotations": {"a": "x".repeat(256 << 10)}}});
    let error = api.patch("merge", &object_path, &large).await.expect_error(422);
    assert!(error.contains("metadata.annotations: Too long: may not be more than 262144 bytes"), "{error}");
    let copy = json!({"metadata": {"annotations": {"kubectl.kubernetes.io/last-applied-configuration": "x".repeat(300_000)}}});
    let error = api.patch("merge", &object_path, &copy).await.expect_error(422);
    assert!(error.ends_with("has 300000: apply it with --server-side, which keeps no copy"), "{error}");
    let owner = |name: &str, controller: bool| {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "name": name,
        "uid": "11111111-1111-1111-1111-111111111111", "controller": controller, "blockOwnerDeletion": true})
    };
    let two_controllers = json!({"metadata": {"ownerReferences": [owner("b", true), owner("c", true)]}});
    let error = api.patch("merge", &object_path, &two_controllers).await.expect_error(422);
    assert!(error.contains("only one reference can have Controller set to true"), "{error}");
    let both = json!({"metadata": {"ownerReferences": [owner("b", true), owner("c", false)]}});
    api.patch("merge", &object_path, &both).await.expect(200);
    let duplicated =
        json!({"metadata": {"ownerReferences": [owner("b", true), owner("b", true), owner("c", false)]}});
    let reply = api.patch("merge", &object_path, &duplicated).await;
    assert!(
        reply.warnings[0].contains("observed: 11111111-1111-1111-1111-111111111111"),
        "{:?}",
        reply.warnings
    );
    assert_eq!(reply.expect(200)["metadata"]["ownerReferences"], both["metadata"]["ownerReferences"]);
    let label = json!({"metadata": {"labels": {"-a": "b", "c": "d e"}}});
    let error = api.patch("merge", &object_path, &label).await.expect_error(422);
    assert!(error.contains("metadata.labels: Invalid value: \"-a\"") && error.contains("\"d e\""), "{error}");
    for (field, value) in [("name", "b"), ("namespace", "other")] {
        api.patch("merge", &object_path, &json!({"metadata": {field: value}})).await.expect_error(400);
    }
    assert_eq!(api.get(&object_path).await.expect(200)["metadata"]["annotations"], Value::Null);
}

#[tokio::test]
async fn cancelled_create_does_not_allocate_node_port_twice() {
    let dir = tempfile::tempdir().expect("a folder");
    let store = store::Embedded::open(dir.path().join("state")).expect("a store");
    let api = server(store, "10.43.0.0/16", Random::seeded(1)).await;
    let create = |name: &str| {
        let service = json!({"metadata": {"name": name},
            "spec": {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]}});
        let request =
            Request::post("/api/v1/namespaces/default/services").header(CONTENT_TYPE, "application/json");
        let request = request.body(Full::new(Bytes::from(service.to_string()))).expect("a request");
        let mut api = api.service(UserInfo::internal("test"));
        async move { api.call(request).await.map_or(0, |response| response.status().as_u16()) }.boxed()
    };
    // Cancel the first request while it waits for the disk. Tokio's task budget could otherwise suspend it earlier.
    let mut first = tokio::task::unconstrained(create("first"));
    assert_eq!((&mut first).now_or_never(), None);
    drop(first);
    assert_eq!(create("second").await, 422);
}

#[tokio::test]
async fn new_objects_have_zero_value_status() {
    let api = Harness::start().await;
    let spec = json!({"schedule": "@daily", "jobTemplate": {"spec": {"template": {"spec": {
        "restartPolicy": "Never", "containers": [{"name": "a", "image": "b"}]}}}}});
    let job = json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "a"}, "spec": spec});
    let created = api.post("/apis/batch/v1/namespaces/default/cronjobs", &job).await.expect(201);
    assert_eq!(created["status"], json!({}));
    assert_eq!(
        api.post(STATEFUL_SETS, &set()).await.expect(201)["status"],
        json!({"availableReplicas": 0, "replicas": 0})
    );
    let node = api.post("/api/v1/nodes", &json!({"metadata": {"name": "a"}})).await.expect(201);
    assert_eq!(node["status"]["nodeInfo"]["kubeletVersion"], "", "{}", node["status"]);
    assert_eq!(node["status"]["daemonEndpoints"]["kubeletEndpoint"]["Port"], 0);
    // Each version includes the status fields that it always serializes.
    let scaled = json!({"metadata": {"name": "a"},
        "spec": {"maxReplicas": 3, "scaleTargetRef": {"kind": "Deployment", "name": "a"}}});
    let autoscalers =
        |version: &str| format!("/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers");
    api.post(&autoscalers("v2"), &scaled).await.expect(201);
    for (version, status) in
        [("v1", json!({"currentReplicas": 0, "desiredReplicas": 0})), ("v2", json!({"desiredReplicas": 0}))]
    {
        let listed = api.get(&autoscalers(version)).await.expect(200);
        assert_eq!(listed["items"][0]["status"], status, "{version}");
    }
}

#[tokio::test]
async fn deprecated_kind_warning_names_replacement() {
    let api = Harness::start().await;
    let listed = api.get("/api/v1/namespaces/default/endpoints").await;
    assert_eq!(
        listed.warnings,
        [r#"299 - "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice""#]
    );
}

#[tokio::test]
async fn an_ingress_without_a_class_gets_the_default_one() {
    let api = Harness::start().await;
    let group = "/apis/networking.k8s.io/v1";
    let class = json!({"metadata": {"name": "nginx", "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}},
        "spec": {"controller": "k8s.io/ingress-nginx"}});
    api.post(&format!("{group}/ingressclasses"), &class).await.expect(201);
    for (name, requested, expected) in [("a", Value::Null, "nginx"), ("b", json!("own"), "own")] {
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let ingress = json!({"metadata": {"name": name}, "spec": {"ingressClassName": requested, "defaultBackend": backend}});
        let created = api.post(&format!("{group}/namespaces/default/ingresses"), &ingress).await.expect(201);
        assert_eq!(created["spec"]["ingressClassName"], expected);
    }
}

#[tokio::test]
async fn put_creates_missing_limit_range() {
    let api = Harness::start().await;
    let kind = registry::by_name("limits").expect("a kind");
    let path = format!("{}/{}", crate::contract::collection(kind), crate::samples::name(kind));
    api.put(&path, &crate::samples::sample(kind)).await.expect(201);
}
