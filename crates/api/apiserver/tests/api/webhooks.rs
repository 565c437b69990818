//! Tests of admission webhooks over HTTPS.

mod names;
mod timeout;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::harness::{CONFIG_MAPS, Harness, PODS, STATEFUL_SETS, config_map, pod};
use crate::hook_server::HookServer;

pub(crate) const MUTATING: &str = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";
pub(crate) const VALIDATING: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";

/// A configuration with one webhook.
pub(crate) fn configuration(name: &str, client: &Value, resources: &[&str], overrides: &Value) -> Value {
    let mut webhook = json!({
        "name": format!("{name}.example.com"), "clientConfig": client, "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "rules": [{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": resources}],
    });
    for (field, value) in overrides.as_object().into_iter().flatten() {
        webhook[field] = value.clone();
    }
    json!({"metadata": {"name": name}, "webhooks": [webhook]})
}

pub(crate) fn review_response(review: &Value, response: &Value) -> Value {
    let mut review = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
        "response": {"uid": review["request"]["uid"]}});
    for (field, value) in response.as_object().into_iter().flatten() {
        review["response"][field] = value.clone();
    }
    review
}

fn allow(review: &Value) -> Value {
    review_response(review, &json!({"allowed": true}))
}

fn patch(review: &Value, patch: &Value) -> Value {
    let patch = BASE64_STANDARD.encode(patch.to_string());
    review_response(review, &json!({"allowed": true, "patchType": "JSONPatch", "patch": patch}))
}

/// Returns the reviews that a server received, as `OPERATION resource/subresource name`.
fn reviewed_requests(server: &HookServer) -> Vec<String> {
    let received = server.received();
    let summarize = |(_, review): &(String, Value)| {
        let request = &review["request"];
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (resource, subresource) = (text(&request["resource"]["resource"]), text(&request["subResource"]));
        let slash = if subresource.is_empty() { "" } else { "/" };
        format!("{} {resource}{slash}{subresource} {}", text(&request["operation"]), text(&request["name"]))
    };
    received.iter().map(summarize).collect()
}

#[tokio::test]
async fn validating_webhook_receives_review_and_can_deny() {
    let api = Harness::start().await;
    let server = HookServer::start(|_, review| {
        let denied = review["request"]["object"]["data"]["a"] == "bad";
        let status = json!({"message": "the data is bad", "reason": "Forbidden", "code": 403});
        review_response(review, &json!({"allowed": !denied, "status": status, "warnings": ["looked at"]}))
    })
    .await;
    let created = configuration("check", &server.client_config("/check"), &["configmaps"], &json!({}));
    api.post(VALIDATING, &created).await.expect(201);
    let reply = api.post(CONFIG_MAPS, &config_map("good")).await;
    assert_eq!(reply.warnings, [r#"299 - "looked at""#]);
    reply.expect(201);
    let received = server.received();
    let (path, review) = &received[0];
    assert_eq!(path, "/check?timeout=10s");
    assert_eq!(
        (&review["apiVersion"], &review["kind"]),
        (&json!("admission.k8s.io/v1"), &json!("AdmissionReview"))
    );
    let mut request = review["request"].clone();
    assert!(request["uid"].as_str().is_some_and(|uid| uid.len() == 36));
    let object = request["object"].take();
    assert_eq!((&object["data"]["a"], &object["metadata"]["name"]), (&json!("1"), &json!("good")));
    request["uid"].take();
    let (kind, resource) = (
        json!({"group": "", "version": "v1", "kind": "ConfigMap"}),
        json!({"group": "", "version": "v1", "resource": "configmaps"}),
    );
    let options = request["options"].take();
    assert_eq!(
        (&options["kind"], &options["apiVersion"]),
        (&json!("CreateOptions"), &json!("meta.k8s.io/v1"))
    );
    assert_eq!(
        request,
        json!({"uid": null, "kind": kind, "resource": resource, "requestKind": kind, "requestResource": resource,
            "name": "good", "namespace": "default", "operation": "CREATE", "object": null, "oldObject": null,
            "userInfo": {"username": "test", "groups": ["system:masters"]}, "dryRun": false, "options": null})
    );

    let mut bad = config_map("bad");
    bad["data"]["a"] = "bad".into();
    let denied = api.post(CONFIG_MAPS, &bad).await.expect(403);
    assert_eq!(
        denied["message"],
        "admission webhook \"check.example.com\" denied the request: the data is bad"
    );
    assert_eq!(denied["reason"], "Forbidden");
    api.get(&format!("{CONFIG_MAPS}/bad")).await.expect(404);
    let object_path = format!("{CONFIG_MAPS}/good");
    api.patch("merge", &object_path, &json!({"data": {"a": "bad"}})).await.expect_error(403);
    assert_eq!(api.get(&object_path).await.expect(200)["data"]["a"], "1");
    server.received();
    api.delete(&object_path).await.expect(200);
    let deletion = &server.received()[0].1["request"];
    assert_eq!((&deletion["object"], &deletion["oldObject"]["data"]["a"]), (&Value::Null, &json!("1")));
    assert_eq!(deletion["options"]["kind"], "DeleteOptions");

    // Webhook configurations are exempt from webhooks.
    api.delete(&format!("{VALIDATING}/check")).await.expect(200);
    api.post(CONFIG_MAPS, &bad).await.expect(201);
    assert_eq!(reviewed_requests(&server), [""; 0]);
}

#[tokio::test]
async fn mutating_webhooks_run_in_name_order_with_reinvocation() {
    let api = Harness::start().await;
    let server = HookServer::start(|path, review| {
        let data = &review["request"]["object"]["data"];
        let stage = path.trim_start_matches('/');
        let is_missing = data[stage].is_null();
        let seen = data.as_object().map_or(0, serde_json::Map::len);
        if is_missing {
            patch(
                review,
                &json!([{"op": "add", "path": format!("/data/{stage}"), "value": seen.to_string()}]),
            )
        } else {
            allow(review)
        }
    })
    .await;
    for (name, policy) in [("b", "Never"), ("a", "IfNeeded")] {
        let client = server.client_config(&format!("/{name}x"));
        let overrides = json!({"reinvocationPolicy": policy});
        api.post(MUTATING, &configuration(name, &client, &["configmaps"], &overrides)).await.expect(201);
    }
    let created = api.post(CONFIG_MAPS, &config_map("m")).await.expect(201);
    assert_eq!(created["data"], json!({"a": "1", "ax": "1", "bx": "2"}));
    let paths: Vec<String> = server.received().into_iter().map(|(path, _)| path).collect();
    assert_eq!(paths, ["/ax?timeout=10s", "/bx?timeout=10s", "/ax?timeout=10s"], "the first looks again");
}

#[tokio::test]
async fn injected_sidecar_is_defaulted_and_validated() {
    let api = Harness::start().await;
    api.post("/api/v1/namespaces/default/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
    let server = HookServer::start(|path, review| {
        let name = if path == "/good" { "side" } else { "NOT A NAME" };
        let names = &review["request"]["object"]["spec"]["containers"][1]["name"];
        if *names == name {
            return allow(review);
        }
        let sidecar = json!({"name": name, "image": "busybox", "unheard": "of"});
        patch(
            review,
            &json!([{"op": "add", "path": "/spec/containers/-", "value": sidecar},
            {"op": "replace", "path": "/metadata/name", "value": "other"}]),
        )
    })
    .await;
    let rule =
        json!([{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}]);
    let inject =
        |path: &str| configuration("inject", &server.client_config(path), &[], &json!({"rules": rule}));
    api.post(MUTATING, &inject("/good")).await.expect(201);
    let created = api.post(PODS, &pod("p")).await.expect(201);
    let sidecar = &created["spec"]["containers"][1];
    assert_eq!((&created["metadata"]["name"], &sidecar["name"]), (&json!("other"), &json!("side")));
    assert_eq!((&sidecar["imagePullPolicy"], &sidecar["unheard"]), (&json!("Always"), &Value::Null));
    let token = &sidecar["volumeMounts"][0]["mountPath"];
    assert_eq!(token, "/var/run/secrets/kubernetes.io/serviceaccount");
    api.delete(&format!("{MUTATING}/inject")).await.expect(200);
    api.post(MUTATING, &inject("/bad")).await.expect(201);
    let rejection = api.post(PODS, &pod("q")).await.expect_error(422);
    assert!(rejection.contains("spec.containers[1].name: Invalid value: \"NOT A NAME\""), "{rejection}");
}

#[tokio::test]
async fn webhook_failure_follows_failure_policy() {
    let api = Harness::start().await;
    let server = HookServer::start(|path, _| if path == "/broken" { Value::Null } else { json!({}) }).await;
    let rejection = async |client: &Value| {
        api.post(VALIDATING, &configuration("down", client, &["configmaps"], &json!({"timeoutSeconds": 1})))
            .await
            .expect(201);
        let rejection = api.post(CONFIG_MAPS, &config_map("m")).await.expect_error(500);
        api.delete(&format!("{VALIDATING}/down")).await.expect(200);
        let prefix = "Internal error occurred: failed calling webhook \"down.example.com\": ";
        rejection.strip_prefix(prefix).unwrap_or_else(|| panic!("{rejection}")).to_owned()
    };
    let error = "an error on the server (\"null\") has prevented the request from succeeding";
    assert_eq!(rejection(&server.client_config("/broken")).await, format!("failed to call webhook: {error}"));
    let absent = "received invalid webhook response: webhook response was absent";
    assert_eq!(rejection(&server.client_config("/empty")).await, absent);
    let mut unknown = server.client_config("/x");
    unknown["caBundle"] = HookServer::start(|_, _| Value::Null).await.ca_bundle.clone().into();
    let post_prefix =
        format!("failed to call webhook: Post \"https://127.0.0.1:{}/x?timeout=1s\": ", server.port);
    assert_eq!(
        rejection(&unknown).await,
        format!(
            "{post_prefix}tls: failed to verify certificate: x509: certificate signed by unknown authority"
        )
    );
    let service = json!({"service": {"namespace": "default", "name": "gone"}, "caBundle": server.ca_bundle});
    assert_eq!(
        rejection(&service).await,
        "failed to call webhook: Post \"https://gone.default.svc:443/?timeout=1s\": service \"gone\" not found"
    );
    // The listener never accepts, so the call times out.
    let unresponsive = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("https://{}/slow", unresponsive.local_addr().expect("bound"));
    assert_eq!(
        rejection(&json!({"url": url})).await,
        format!("failed to call webhook: Post \"{url}?timeout=1s\": context deadline exceeded")
    );
    let ignored = json!({"failurePolicy": "Ignore"});
    api.post(VALIDATING, &configuration("down", &service, &["*"], &ignored)).await.expect(201);
    api.post(CONFIG_MAPS, &config_map("m")).await.expect(201);
}

#[tokio::test]
async fn a_webhook_behind_a_service_is_reached_by_the_services_name() {
    let api = Harness::start().await;
    let server = HookServer::start(|_, review| allow(review)).await;
    let service =
        json!({"metadata": {"name": "hook"}, "spec": {"ports": [{"port": 443, "targetPort": server.port}]}});
    api.post("/api/v1/namespaces/default/services", &service).await.expect(201);
    let client = json!({"service": {"namespace": "default", "name": "hook", "path": "/a"}, "caBundle": server.ca_bundle});
    api.post(VALIDATING, &configuration("svc", &client, &["configmaps"], &json!({}))).await.expect(201);
    let rejection = api.post(CONFIG_MAPS, &config_map("m")).await.expect_error(500);
    assert!(rejection.ends_with("no endpoints available for service \"hook\""), "{rejection}");
    let slice = json!({"metadata": {"name": "hook", "labels": {"kubernetes.io/service-name": "hook"}},
        "addressType": "IPv4", "endpoints": [{"addresses": ["10.42.0.9"]}], "ports": [{"name": "", "port": server.port}]});
    api.post("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", &slice).await.expect(201);
    api.post(CONFIG_MAPS, &config_map("m")).await.expect(201);
    api.delete(&format!("{CONFIG_MAPS}/m")).await.expect(200);
    assert_eq!(reviewed_requests(&server), ["CREATE configmaps m", "DELETE configmaps m"]);
}

#[tokio::test]
async fn subresources_and_connect_are_reviewed_with_their_own_kinds() {
    let api = Harness::start().await;
    let server = HookServer::start(|_, review| {
        let request = &review["request"];
        let forbidden = request["operation"] == "CONNECT";
        review_response(review, &json!({"allowed": !forbidden, "status": {"message": "no way in"}}))
    })
    .await;
    let set = json!({"metadata": {"name": "db"}, "spec": {"serviceName": "db", "replicas": 1,
        "selector": {"matchLabels": {"a": "b"}}, "template": {"metadata": {"labels": {"a": "b"}},
            "spec": {"containers": [{"name": "c", "image": "busybox"}]}}}});
    api.post(STATEFUL_SETS, &set).await.expect(201);
    api.post(PODS, &pod("p")).await.expect(201);
    let subresources = ["pods/*", "statefulsets/scale", "serviceaccounts/token"];
    api.post(VALIDATING, &configuration("parts", &server.client_config("/"), &subresources, &json!({})))
        .await
        .expect(201);
    let last = || server.received().pop().expect("a question").1["request"].take();

    let scale = json!({"metadata": {"name": "db"}, "spec": {"replicas": 3}});
    api.put(&format!("{STATEFUL_SETS}/db/scale"), &scale).await.expect(200);
    let request = last();
    assert_eq!(request["kind"], json!({"group": "autoscaling", "version": "v1", "kind": "Scale"}));
    assert_eq!(request["resource"]["resource"], "statefulsets");
    assert_eq!(
        (&request["object"]["spec"]["replicas"], &request["oldObject"]["spec"]["replicas"]),
        (&json!(3), &json!(1))
    );

    let binding = json!({"metadata": {"name": "p"}, "target": {"name": "n1"}});
    api.post(&format!("{PODS}/p/binding"), &binding).await.expect(201);
    let request = last();
    assert_eq!((&request["operation"], &request["subResource"]), (&json!("CREATE"), &json!("binding")));
    assert_eq!(
        (&request["kind"]["kind"], &request["object"]["target"]["name"]),
        (&json!("Binding"), &json!("n1"))
    );

    let rejection = api.get(&format!("{PODS}/p/exec?command=ls&stdout=true")).await.expect_error(400);
    assert_eq!(rejection, "admission webhook \"parts.example.com\" denied the request: no way in");
    let request = last();
    let expected = json!({"apiVersion": "v1", "kind": "PodExecOptions", "command": ["ls"], "stdout": true, "container": "c"});
    assert_eq!((&request["operation"], &request["object"]), (&json!("CONNECT"), &expected));

    api.patch("merge", &format!("{PODS}/p/status"), &json!({"status": {"phase": "Running"}}))
        .await
        .expect(200);
    assert_eq!(last()["subResource"], "status");
    api.post(&format!("{PODS}/p/eviction"), &json!({"metadata": {"name": "p"}})).await.expect(201);
    assert_eq!(last()["kind"]["kind"], "Eviction");
}

#[tokio::test]
async fn review_reports_dry_run_and_converts_to_rule_version() {
    let api = Harness::start().await;
    let server = HookServer::start(|_, review| allow(review)).await;
    let rule = json!([{"operations": ["*"], "apiGroups": ["autoscaling"], "apiVersions": ["v1"], "resources": ["*"]}]);
    let created = configuration("old", &server.client_config("/"), &[], &json!({"rules": rule}));
    api.post(MUTATING, &created).await.expect(201);
    let hpa = json!({"metadata": {"name": "h"}, "spec": {"maxReplicas": 3,
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db"},
        "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 70}}}]}});
    let path = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers?dryRun=All";
    api.post(path, &hpa).await.expect(201);
    let request = server.received().pop().expect("a question").1["request"].take();
    assert_eq!((&request["dryRun"], &request["options"]["dryRun"]), (&json!(true), &json!(["All"])));
    assert_eq!(
        (&request["kind"]["version"], &request["requestKind"]["version"]),
        (&json!("v1"), &json!("v2"))
    );
    assert_eq!(request["object"]["spec"]["targetCPUUtilizationPercentage"], 70);
}

#[tokio::test]
async fn match_conditions_filter_requests() {
    let api = Harness::start().await;
    let server = HookServer::start(|_, review| allow(review)).await;
    let create = async |expression: &str| {
        let conditions = json!({"matchConditions": [{"name": "some", "expression": expression}]});
        api.post(VALIDATING, &configuration("some", &server.client_config("/"), &["configmaps"], &conditions))
            .await
    };
    let rejection = create("object.").await.expect_error(422);
    assert!(rejection.contains("webhooks[0].matchConditions[0].expression: Invalid value"), "{rejection}");
    let expression = "request.operation == 'CREATE' && object.data.a == 'see' && \
        authorizer.group('').resource('pods').check('get').allowed()";
    create(expression).await.expect(201);
    let mut seen = config_map("seen");
    seen["data"]["a"] = "see".into();
    api.post(CONFIG_MAPS, &seen).await.expect(201);
    api.post(CONFIG_MAPS, &config_map("unseen")).await.expect(201);
    // A delete has no object, but the first operand is false, so the expression does not fail.
    api.delete(&format!("{CONFIG_MAPS}/seen")).await.expect(200);
    assert_eq!(reviewed_requests(&server), ["CREATE configmaps seen"]);
}

#[tokio::test]
async fn a_webhook_that_is_down_does_not_keep_the_server_from_starting() {
    let api = Harness::start().await;
    let client = json!({"service": {"namespace": "default", "name": "gone"}});
    api.post(MUTATING, &configuration("all", &client, &["*/*"], &json!({}))).await.expect(201);
    let role = "/apis/rbac.authorization.k8s.io/v1/clusterroles/view";
    api.delete(role).await.expect_error(500);
    // Delete a bootstrap role from the store, so that the next server has to recreate it.
    let kind = registry::by_name("clusterrole").expect("a kind");
    let (found, _) = store::Store::get(&*api.store, &registry::key(kind, "", "view")).await.expect("a store");
    let expect = store::Expect::Revision(found.expect("a role").revision);
    let key = registry::key(kind, "", "view").into();
    let deletion = store::Write { key, value: None, expect, durability: store::Durability::Sync };
    store::Store::write(&*api.store, deletion).await.expect("gone");
    let next = Harness::with_store(api.store, "10.43.0.0/16", apimachinery::inject::Random::seeded(2)).await;
    next.get(role).await.expect(200);
    next.delete(&format!("{MUTATING}/all")).await.expect(200);
}

#[tokio::test]
async fn admission_lock_is_not_held_during_webhook_call() {
    let api = Harness::start().await;
    let inner = api.api.clone();
    let server = HookServer::start(move |_, review| {
        // Create a Service while another is under review. This requires that the admission lock is not held.
        let name = review["request"]["name"].as_str().unwrap_or_default().to_owned();
        if name == "outer" {
            let inner = inner.clone();
            let created = std::thread::spawn(move || {
                let runtime =
                    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
                runtime.block_on(create_service(inner))
            });
            assert_eq!(created.join().expect("it has ended"), 201);
        }
        allow(review)
    })
    .await;
    let overrides = json!({"objectSelector": {"matchLabels": {"ask": "yes"}}});
    api.post(VALIDATING, &configuration("busy", &server.client_config("/"), &["services"], &overrides))
        .await
        .expect(201);
    let outer =
        json!({"metadata": {"name": "outer", "labels": {"ask": "yes"}}, "spec": {"ports": [{"port": 80}]}});
    let created = api.post("/api/v1/namespaces/default/services", &outer).await.expect(201);
    assert!(created["spec"]["clusterIP"].as_str().is_some_and(|ip| ip.starts_with("10.43.")));
}

async fn create_service(api: apiserver::ApiServer) -> u16 {
    use tower::Service;
    let body = json!({"metadata": {"name": "inner"}, "spec": {"ports": [{"port": 80}]}}).to_string();
    let request =
        http::Request::post("/api/v1/namespaces/default/services").header("content-type", "application/json");
    let request = request.body(http_body_util::Full::<bytes::Bytes>::from(body)).expect("a request");
    let Ok(response) = api.service(apiserver::UserInfo::internal("hook")).call(request).await;
    response.status().as_u16()
}
