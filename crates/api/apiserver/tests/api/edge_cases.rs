//! Tests of kind-specific behavior, such as CSR requesters, Event validation and field selectors.

use std::io::Read as _;
use std::sync::Arc;

use apimachinery::inject::Random;
use http_body_util::BodyExt;
use serde_json::{Value, json};

use crate::harness::{Harness, PODS, pod};

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const NEW_EVENTS: &str = "/apis/events.k8s.io/v1/namespaces/default/events";
const EVENTS: &str = "/api/v1/namespaces/default/events";

#[tokio::test]
async fn ephemeral_containers_require_subresource() {
    let api = Harness::start().await;
    let mut new = pod("p");
    new["spec"]["ephemeralContainers"] = json!([{"name": "debug", "image": "busybox"}]);
    let error = api.post(PODS, &new).await.expect_error(422);
    assert_eq!(error, "Pod \"p\" is invalid: spec.ephemeralContainers: Forbidden: cannot be set on create");
    let mut created = api.post(PODS, &pod("p")).await.expect(201);
    created["spec"]["ephemeralContainers"] = new["spec"]["ephemeralContainers"].clone();
    let path = format!("{PODS}/p");
    let error = api.put(&path, &created).await.expect_error(422);
    assert!(error.contains("spec: Forbidden: pod updates may not change fields other than"), "{error}");
    api.put(&format!("{path}/ephemeralcontainers"), &created).await.expect(200);
}

#[tokio::test]
async fn csr_requester_is_authenticated_user() {
    let api = Harness::start().await;
    let request = json!({"metadata": {"name": "r"}, "spec": {
        "request": "LS0tLS1CRUdJTg==", "signerName": "example.com/s", "usages": ["client auth"],
        "username": "somebody", "groups": ["system:masters"], "uid": "7", "extra": {"a": ["b"]}}});
    let groups = &["system:masters", "system:authenticated"];
    let created = api.send_as("ada", groups, "POST", REQUESTS, &request).await.expect(201);
    assert_eq!(created["spec"]["username"], "ada");
    assert_eq!(created["spec"]["groups"], json!(groups));
    assert_eq!((&created["spec"]["uid"], &created["spec"]["extra"]), (&Value::Null, &Value::Null));
    // Like upstream, updates to the spec are ignored.
    let change =
        json!({"metadata": {"labels": {"a": "b"}}, "spec": {"username": "eve", "signerName": "other.com/s"}});
    let path = format!("{REQUESTS}/r");
    let changed = api.patch("merge", &path, &change).await.expect(200);
    assert_eq!(changed["metadata"]["labels"]["a"], "b");
    assert_eq!(changed["spec"], created["spec"]);
    let selected =
        api.get(&format!("{REQUESTS}?fieldSelector=spec.signerName%3Dexample.com/s")).await.expect(200);
    assert_eq!(selected["items"].as_array().map(Vec::len), Some(1));
}

#[tokio::test]
async fn field_selectors_match_upstream() {
    let api = Harness::start().await;
    let selector_url = |path: &str, field: &str| format!("{path}?fieldSelector={field}%3D0");
    for (path, field) in [
        ("/api/v1/replicationcontrollers", "status.replicas"),
        ("/apis/batch/v1/jobs", "status.successful"),
        ("/apis/resource.k8s.io/v1/resourceslices", "spec.nodeName"),
        ("/apis/resource.k8s.io/v1/resourceslices", "spec.driver"),
        ("/api/v1/nodes", "spec.unschedulable"),
        ("/api/v1/services", "spec.type"),
        ("/api/v1/secrets", "type"),
        ("/api/v1/namespaces", "status.phase"),
    ] {
        api.get(&selector_url(path, field)).await.expect(200);
        let other = api.get(&selector_url(path, "spec.nothing")).await.expect_error(400);
        assert_eq!(other, "field label not supported: spec.nothing", "{path}");
    }
    let controllers = "/api/v1/namespaces/default/replicationcontrollers";
    let controller = json!({"metadata": {"name": "rc"}, "spec": {"replicas": 0, "selector": {"a": "b"}, "template": {
        "metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}}});
    api.post(controllers, &controller).await.expect(201);
    let count = async |value: &str| {
        let path = format!("{controllers}?fieldSelector=status.replicas%3D{value}");
        api.get(&path).await.expect(200)["items"].as_array().map(Vec::len)
    };
    assert_eq!((count("0").await, count("1").await), (Some(1), Some(0)));
    let jobs = "/apis/batch/v1/namespaces/default/jobs";
    let job = json!({"metadata": {"name": "j"}, "spec": {"template": {
        "spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}}}});
    api.post(jobs, &job).await.expect(201);
    let done = json!({"status": {"succeeded": 1, "startTime": "2026-01-01T00:00:00Z"}});
    api.patch("merge", &format!("{jobs}/j/status"), &done).await.expect(200);
    let found = api.get(&format!("{jobs}?fieldSelector=status.successful%3D1")).await.expect(200);
    assert_eq!(found["items"][0]["metadata"]["name"], "j");
}

#[tokio::test]
async fn load_balancer_ingress_is_validated_and_cleared_on_type_change() {
    let api = Harness::start().await;
    let services = "/api/v1/namespaces/default/services";
    let service = json!({"metadata": {"name": "s"},
        "spec": {"type": "LoadBalancer", "loadBalancerClass": "x.io/y", "ports": [{"port": 80}]}});
    api.post(services, &service).await.expect(201);
    let (object_path, status) = (format!("{services}/s"), format!("{services}/s/status"));
    let ingress_patch = |ingress: Value| json!({"status": {"loadBalancer": {"ingress": [ingress]}}});
    for (wrong, expected) in [
        (json!({"ip": "foo"}), "ingress[0].ip: Invalid value: \"foo\": must be a valid IP address"),
        (json!({"hostname": "1.2.3.4"}), "must be a DNS name, not an IP address"),
        (json!({"ip": "1.2.3.4", "ipMode": "Bar"}), "ipMode: Unsupported value: \"Bar\""),
        (json!({"hostname": "a", "ipMode": "VIP"}), "may not be specified when `ip` is not set"),
    ] {
        let error = api.patch("merge", &status, &ingress_patch(wrong)).await.expect_error(422);
        assert!(error.contains(expected), "{error}");
    }
    let ingress = |service: &Value| service["status"]["loadBalancer"]["ingress"][0].clone();
    let response = api.patch("merge", &status, &ingress_patch(json!({"ip": "1.2.3.4"}))).await.expect(200);
    assert_eq!(ingress(&response), json!({"ip": "1.2.3.4", "ipMode": "VIP"}));
    let changed = api.patch("merge", &object_path, &json!({"spec": {"type": "ClusterIP"}})).await.expect(200);
    assert_eq!(ingress(&changed), Value::Null);
    let error = api.patch("merge", &status, &ingress_patch(json!({"ip": "1.2.3.4"}))).await.expect_error(422);
    assert!(error.contains("may only be used when `spec.type` is 'LoadBalancer'"), "{error}");
}

#[tokio::test]
async fn system_namespaces_are_recreated() {
    let api = Harness::start().await;
    let namespace_path = "/api/v1/namespaces/kube-node-lease";
    let mut stored = api.delete(namespace_path).await.expect(200);
    stored["spec"]["finalizers"] = json!([]);
    api.put(&format!("{namespace_path}/finalize"), &stored).await.expect(200);
    api.get(namespace_path).await.expect_error(404);
    api.api.ensure_system_namespaces().await.expect("kept");
    api.get(namespace_path).await.expect(200);
}

#[tokio::test]
async fn events_v1_are_strictly_validated() {
    let api = Harness::start().await;
    let event = json!({"metadata": {"name": "e"}, "eventTime": "2026-01-01T00:00:00.000000Z", "type": "Normal",
        "reason": "Tested", "action": "Testing", "reportingController": "example.com/tester",
        "reportingInstance": "t-1", "regarding": {"kind": "Pod", "namespace": "default", "name": "p"}});
    let error = |field: &str, value: Value| {
        let mut wrong = event.clone();
        wrong[field] = value;
        wrong["metadata"]["name"] = "wrong".into();
        let api = &api;
        async move { api.post(NEW_EVENTS, &wrong).await.expect_error(422) }
    };
    api.post(NEW_EVENTS, &event).await.expect(201);
    for (field, value, expected) in [
        ("eventTime", Value::Null, "eventTime: Required value"),
        ("type", "Odd".into(), "type: Invalid value: \"\": has invalid value: Odd"),
        ("deprecatedCount", 2.into(), "count: Invalid value: \"\": needs to be unset"),
        ("deprecatedSource", json!({"component": "c"}), "source: Invalid value: \"\": needs to be unset"),
        ("reason", "".into(), "reason: Required value"),
        ("action", "x".repeat(129).into(), "action: Invalid value: \"\": can have at most 128 characters"),
        ("note", "x".repeat(1025).into(), "message: Invalid value: \"\": can have at most 1024 characters"),
        ("reportingController", "".into(), "reportingController: Required value"),
        (
            "series",
            json!({"count": 1, "lastObservedTime": "2026-01-01T00:00:00.000000Z"}),
            "series.count: Invalid value: \"\": should be at least 2",
        ),
    ] {
        let response = error(field, value).await;
        assert!(response.contains(expected), "{field}: {response}");
    }
    let path = format!("{NEW_EVENTS}/e");
    let changed = api.patch("merge", &path, &json!({"note": "Other"})).await.expect(200);
    assert_eq!(changed["note"], "Other");
    let series = json!({"series": {"count": 2, "lastObservedTime": "2026-01-01T00:01:00.000000Z"}});
    api.patch("merge", &path, &series).await.expect(200);
    // core/v1 Events require fewer fields.
    let old = json!({"metadata": {"name": "old"}, "involvedObject": {"kind": "Pod", "namespace": "default"}, "count": 1});
    api.post(EVENTS, &old).await.expect(201);
}

#[tokio::test]
async fn kubernetes_service_targets_listen_port() {
    let api = Harness::start().await;
    let path = "/api/v1/namespaces/default/services/kubernetes";
    api.api.publish_port(16443).await.expect("published");
    let service = api.get(path).await.expect(200);
    assert_eq!(service["spec"]["ports"][0]["targetPort"], 16443);
    assert_eq!(service["spec"]["ports"][0]["port"], 443);
    let version = service["metadata"]["resourceVersion"].clone();
    api.api.bootstrap().await.expect("started again");
    api.api.publish_port(16443).await.expect("published");
    assert_eq!(api.get(path).await.expect(200)["metadata"]["resourceVersion"], version, "nothing changed");
}

#[tokio::test]
async fn deleted_default_classes_are_not_recreated() {
    let api = Harness::start().await;
    for (group, plural) in
        [("storage.k8s.io", "storageclasses"), ("snapshot.storage.k8s.io", "volumesnapshotclasses")]
    {
        let path = format!("/apis/{group}/v1/{plural}/standard");
        api.delete(&path).await.expect(200);
        api.api.bootstrap().await.expect("started again");
        api.get(&path).await.expect_error(404);
    }
}

#[tokio::test]
async fn publishing_system_objects_recreates_them_idempotently() {
    let api = Harness::start().await;
    let publish = async || {
        api.api.publish_ca("CERTIFICATE").await.expect("published");
        api.api.publish_port(16443).await.expect("published");
        api.api.publish_endpoints(&[[10, 42, 0, 1].into()], 16443).await.expect("published");
        api.api.publish_dns([10, 42, 0, 1].into()).await.expect("published");
    };
    let paths = [
        "/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt",
        "/api/v1/namespaces/default/services/kubernetes",
        "/api/v1/namespaces/default/endpoints/kubernetes",
        "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes",
        "/api/v1/namespaces/kube-system/services/kube-dns",
        "/api/v1/namespaces/kube-system/endpoints/kube-dns",
        "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices/kube-dns",
    ];
    publish().await;
    for path in paths {
        api.delete(path).await.expect(200);
    }
    publish().await;
    let mut stored = Vec::new();
    for path in paths {
        stored.push(api.get(path).await.expect(200));
    }
    assert_eq!(stored[1]["spec"]["clusterIP"], "10.43.0.1");
    assert_eq!(stored[1]["spec"]["ports"][0]["targetPort"], 16443);
    publish().await;
    for (path, before) in paths.iter().zip(stored) {
        assert_eq!(api.get(path).await.expect(200), before);
    }
}

#[tokio::test]
async fn kubernetes_service_follows_changed_service_cidr() {
    let api = Harness::start().await;
    let moved = Harness::with_store(Arc::clone(&api.store), "10.96.0.0/12", Random::seeded(2)).await;
    let service = moved.get("/api/v1/namespaces/default/services/kubernetes").await.expect(200);
    assert_eq!(service["spec"]["clusterIP"], "10.96.0.1");
    // Joining nodes read the service CIDR from this object.
    let range = moved.get("/apis/networking.k8s.io/v1/servicecidrs/kubernetes").await.expect(200);
    assert_eq!(range["spec"]["cidrs"], json!(["10.96.0.0/12"]));
}

#[tokio::test]
async fn openapi_v2_is_gzipped_as_json_and_protobuf() {
    let api = Harness::start().await;
    for accept in ["application/json", "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"] {
        let headers = [("accept", accept)];
        let plain = api.raw("GET", "/openapi/v2", &headers, "").await;
        assert!(plain.headers().get("content-encoding").is_none());
        let plain = plain.into_body().collect().await.expect("a body").to_bytes();
        let headers = [("accept", accept), ("accept-encoding", "gzip")];
        let compressed = api.raw("GET", "/openapi/v2", &headers, "").await;
        assert_eq!(compressed.headers()["content-encoding"], "gzip", "{accept}");
        let compressed = compressed.into_body().collect().await.expect("a body").to_bytes();
        assert!(compressed.len() < plain.len() / 4, "{} of {}", compressed.len(), plain.len());
        let mut decompressed = Vec::new();
        flate2::read::GzDecoder::new(&compressed[..]).read_to_end(&mut decompressed).expect("gzip");
        assert!(decompressed == plain, "{accept}");
    }
}

#[tokio::test]
async fn head_response_has_no_body() {
    let api = Harness::start().await;
    for (path, code) in [("/version", 200), ("/api/v1/namespaces", 405)] {
        let response = api.raw("HEAD", path, &[], "").await;
        assert_eq!(response.status(), code);
        assert_ne!(response.headers()["content-length"], "0");
        assert_eq!(response.headers()["cache-control"], "no-cache, private");
        // Over HTTP/2 a body would break the connection.
        assert!(response.into_body().collect().await.expect("a body").to_bytes().is_empty());
    }
}

#[tokio::test]
async fn verbose_health_lists_checks() {
    let api = Harness::start().await;
    assert_eq!(api.get("/readyz").await.expect(200), "ok");
    assert_eq!(api.get("/readyz?verbose").await.expect(200), "[+]ping ok\nreadyz check passed\n");
}

#[tokio::test]
async fn mirror_annotation_requires_node_and_cannot_be_added() {
    let api = Harness::start().await;
    let mut mirror = pod("p");
    mirror["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "x"});
    let error = api.post(PODS, &mirror).await.expect_error(422);
    assert!(error.ends_with("must set spec.nodeName if mirror pod annotation is set"), "{error}");
    api.post(PODS, &pod("p")).await.expect(201);
    let patch = json!({"metadata": mirror["metadata"]});
    let error = api.patch("merge", &format!("{PODS}/p"), &patch).await.expect_error(422);
    assert!(error.ends_with("may not add mirror pod annotation"), "{error}");
}
