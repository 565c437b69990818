//! Tests of API aggregation.

use std::time::Duration;

use apiserver::pki::Pki;
use serde_json::{Value, json};

use crate::harness::Harness;
use crate::hook_server::HookServer;

const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
const FLUNDERS: &str = "/apis/wardle.example.com/v1/namespaces/default/flunders";

/// A mock aggregated API with one kind and no objects.
fn wardle(path: &str, _: &Value) -> Value {
    match path {
        "/apis/wardle.example.com/v1" => json!({"kind": "APIResourceList", "apiVersion": "v1",
            "groupVersion": "wardle.example.com/v1", "resources": [
                {"name": "flunders", "singularName": "flunder", "namespaced": true, "kind": "Flunder",
                    "verbs": ["get", "list"], "shortNames": ["fl"]},
                {"name": "flunders/status", "singularName": "", "namespaced": true, "kind": "Flunder", "verbs": ["get"]}]}),
        "/openapi/v3" => json!({"paths": {"apis/wardle.example.com/v1":
            {"serverRelativeURL": "/openapi/v3/apis/wardle.example.com/v1?hash=1"}}}),
        "/openapi/v3/apis/wardle.example.com/v1" => json!({"openapi": "3.0.0"}),
        "/openapi/v2" => {
            json!({"swagger": "2.0", "definitions": {"com.example.wardle.v1.Flunder": {"type": "object"}},
            "paths": {"/version/": {}, "/apis/wardle.example.com/v1/flunders": {"get": {"description": "all flunders"}}}})
        }
        _ => json!({"kind": "FlunderList", "items": []}),
    }
}

fn service(server: &HookServer) -> Value {
    json!({"metadata": {"name": "v1.wardle.example.com"}, "spec": {"group": "wardle.example.com", "version": "v1",
        "groupPriorityMinimum": 2000, "versionPriority": 200, "caBundle": server.ca_bundle,
        "service": {"namespace": "default", "name": "hook"}}})
}

/// Waits until the APIService's condition has this reason.
async fn wait_for_reason(api: &Harness, reason: &str) -> Value {
    let mut watch = api.watch(&format!("{API_SERVICES}?watch=true&resourceVersion=0")).await;
    let found = async {
        loop {
            let event = watch.next().await.expect("an event");
            let condition = &event["object"]["status"]["conditions"][0];
            if event["object"]["metadata"]["name"] == "v1.wardle.example.com" && condition["reason"] == reason
            {
                return condition.clone();
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), found).await.expect("in time")
}

/// Creates a Service and an EndpointSlice for the server.
async fn expose(api: &Harness, server: &HookServer) {
    let service =
        json!({"metadata": {"name": "hook"}, "spec": {"ports": [{"port": 443, "targetPort": server.port}]}});
    api.post("/api/v1/namespaces/default/services", &service).await.expect(201);
    let slice = json!({"metadata": {"name": "hook", "labels": {"kubernetes.io/service-name": "hook"}},
        "addressType": "IPv4", "endpoints": [{"addresses": ["10.42.0.9"]}], "ports": [{"name": "", "port": server.port}]});
    api.post("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", &slice).await.expect(201);
}

#[tokio::test]
async fn aggregated_requests_are_proxied_with_user_headers() {
    let api = Harness::start().await;
    let dir = tempfile::tempdir().expect("a folder");
    let pki = Pki::load_or_create(dir.path(), &[]).expect("certificates");
    api.api.publish_ca("the clients' authority").await.expect("published");
    api.api.publish_front_proxy(&pki).await.expect("published");
    // Republishing the client CA must keep the front-proxy keys.
    api.api.publish_ca("the clients' authority").await.expect("published");
    let path = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    let auth_config = api.get(path).await.expect(200)["data"].take();
    assert_eq!(auth_config["client-ca-file"], "the clients' authority");
    assert_eq!(auth_config["requestheader-username-headers"], r#"["X-Remote-User"]"#);
    let ca = auth_config["requestheader-client-ca-file"].as_str().expect("PEM");
    let server = HookServer::with_client_ca(Some(ca), wardle).await;

    api.get(FLUNDERS).await.expect(404);
    let watcher = api.api.clone();
    let watching = tokio::spawn(async move { watcher.watch_servers().await });
    api.post(API_SERVICES, &service(&server)).await.expect(201);
    assert_eq!(
        wait_for_reason(&api, "ServiceNotFound").await["message"],
        "service/hook in \"default\" is not present"
    );
    let error = api.get(FLUNDERS).await.expect_error(503);
    assert!(error.contains("(apiservice/v1.wardle.example.com): service/hook in"), "{error}");
    expose(&api, &server).await;
    assert_eq!(wait_for_reason(&api, "Passed").await["message"], "all checks passed");

    server.received();
    let headers = [("x-remote-user", "somebody else"), ("authorization", "Bearer secret")];
    let list = api.call("GET", &format!("{FLUNDERS}?limit=5"), &headers, "").await.expect(200);
    assert_eq!(list["kind"], "FlunderList");
    // Availability checks may reach the server concurrently.
    let received = server.received();
    let (_, request) =
        received.iter().find(|(path, _)| *path == format!("{FLUNDERS}?limit=5")).expect("it was asked");
    let header_values = |name: &str| -> Vec<&str> {
        let headers = request["headers"].as_array().expect("headers").iter();
        headers.filter(|header| header[0] == name).filter_map(|header| header[1].as_str()).collect()
    };
    assert_eq!(
        (header_values("x-remote-user"), header_values("x-remote-group")),
        (vec!["test"], vec!["system:masters"])
    );
    assert_eq!(
        (header_values("authorization"), header_values("host")),
        (vec![], vec!["hook.default.svc:443"])
    );

    let groups = api.get("/apis").await.expect(200);
    let group = groups["groups"].as_array().and_then(|groups| groups.last()).expect("a group");
    assert_eq!(
        (&group["name"], &group["preferredVersion"]["version"]),
        (&json!("wardle.example.com"), &json!("v1"))
    );
    assert_eq!(api.get("/apis/wardle.example.com").await.expect(200)["kind"], "APIGroup");
    assert_eq!(api.get("/apis/wardle.example.com/v1").await.expect(200)["resources"][0]["name"], "flunders");
    let discovery = api.get_as("/apis", AGGREGATED).await.expect(200);
    let group = discovery["items"].as_array().and_then(|items| items.last()).expect("a group");
    let resource = &group["versions"][0]["resources"][0];
    assert_eq!((&resource["resource"], &resource["scope"]), (&json!("flunders"), &json!("Namespaced")));
    assert_eq!(resource["subresources"][0]["subresource"], "status");
    let index = api.get("/openapi/v3").await.expect(200);
    let address =
        index["paths"]["apis/wardle.example.com/v1"]["serverRelativeURL"].as_str().expect("a place");
    assert_eq!(api.get(address).await.expect(200)["openapi"], "3.0.0");
    let merged = api.get("/openapi/v2").await.expect(200);
    assert_eq!(merged["definitions"]["com.example.wardle.v1.Flunder"]["type"], "object");
    assert_eq!(merged["paths"]["/apis/wardle.example.com/v1/flunders"]["get"]["description"], "all flunders");
    assert_eq!(merged["paths"]["/version/"], Value::Null, "each speaks for its own group alone");

    api.delete(&format!("{API_SERVICES}/v1.wardle.example.com")).await.expect(200);
    api.get(FLUNDERS).await.expect(404);
    watching.abort();
}

#[tokio::test]
async fn namespace_deletion_waits_for_unavailable_aggregated_api() {
    let api = Harness::start().await;
    let server = HookServer::start(|path, request| {
        let verbs = ["deletecollection", "list"];
        match path {
            "/apis/wardle.example.com/v1" => {
                json!({"resources": [{"name": "flunders", "namespaced": true, "verbs": verbs}]})
            }
            _ if request["method"] == "DELETE" => json!({}),
            _ => json!({"items": []}),
        }
    })
    .await;
    api.post(API_SERVICES, &service(&server)).await.expect(201);
    let mut namespace = api.post("/api/v1/namespaces", &json!({"metadata": {"name": "n"}})).await.expect(201);
    api.delete("/api/v1/namespaces/n").await.expect(200);
    namespace["spec"]["finalizers"] = json!([]);
    namespace["metadata"]["resourceVersion"] = Value::Null;
    let error = api.put("/api/v1/namespaces/n/finalize", &namespace).await.expect_error(409);
    let expected = "Discovery failed for some groups, 1 failing: unable to retrieve the complete list of server APIs: \
        wardle.example.com/v1: availability has not been checked yet";
    assert!(error.ends_with(expected), "{error}");
    let conditions = api.get("/api/v1/namespaces/n").await.expect(200)["status"]["conditions"].take();
    let actual = (&conditions[0]["type"], &conditions[0]["message"]);
    assert_eq!(actual, (&json!("NamespaceDeletionDiscoveryFailure"), &json!(expected)));

    let watcher = api.api.clone();
    let watching = tokio::spawn(async move { watcher.watch_servers().await });
    expose(&api, &server).await;
    wait_for_reason(&api, "Passed").await;
    server.received();
    api.put("/api/v1/namespaces/n/finalize", &namespace).await.expect(200);
    api.get("/api/v1/namespaces/n").await.expect(404);
    let path = "/apis/wardle.example.com/v1/namespaces/n/flunders";
    assert!(
        server.received().iter().any(|(request, details)| request == path && details["method"] == "DELETE")
    );
    watching.abort();
}

#[tokio::test]
async fn custom_resources_have_apiservices_for_as_long_as_they_are_served() {
    let api = Harness::start().await;
    let watcher = api.api.clone();
    let watching = tokio::spawn(async move { watcher.watch_servers().await });
    let mut watch = api.watch(&format!("{API_SERVICES}?watch=true&resourceVersion=0")).await;
    let mut wait_for = async |kind: &str, name: &str| {
        let found = async {
            loop {
                let event = watch.next().await.expect("an event");
                if event["type"] == kind && event["object"]["metadata"]["name"] == name {
                    return event["object"].clone();
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(30), found).await.expect("in time")
    };
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let version = |name: &str, is_stored: bool| {
        json!({"name": name, "served": true, "storage": is_stored,
            "schema": {"openAPIV3Schema": {"type": "object"}}})
    };
    let mut definition = json!({"metadata": {"name": "shelves.db.example.com"}, "spec": {"group": "db.example.com",
        "scope": "Namespaced", "names": {"plural": "shelves", "kind": "Shelf"},
        "versions": [version("v1", true), version("v2", false)]}});
    api.post(definitions, &definition).await.expect(201);
    let created = wait_for("ADDED", "v1.db.example.com").await;
    assert_eq!(
        created["spec"],
        json!({"group": "db.example.com", "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 100})
    );
    assert_eq!(created["status"]["conditions"][0]["reason"], "Local");
    wait_for("ADDED", "v2.db.example.com").await;
    definition["spec"]["versions"] = json!([version("v1", true)]);
    api.patch("merge", &format!("{definitions}/shelves.db.example.com"), &definition).await.expect(200);
    wait_for("DELETED", "v2.db.example.com").await;
    api.delete(&format!("{API_SERVICES}/v1.db.example.com")).await.expect(200);
    wait_for("DELETED", "v1.db.example.com").await;
    wait_for("ADDED", "v1.db.example.com").await;
    watching.abort();
}

#[tokio::test]
async fn flow_schemas_report_dangling_priority_level() {
    const FLOW_CONTROL: &str = "/apis/flowcontrol.apiserver.k8s.io/v1";
    let api = Harness::start().await;
    let watcher = api.api.clone();
    let watching = tokio::spawn(async move { watcher.watch_servers().await });
    let mut watch =
        api.watch(&format!("{FLOW_CONTROL}/flowschemas?watch=true&fieldSelector=metadata.name=own")).await;
    let mut wait_for = async |status: &str| {
        let found = async {
            loop {
                let event = watch.next().await.expect("an event");
                let condition = &event["object"]["status"]["conditions"][0];
                if condition["type"] == "Dangling" && condition["status"] == status {
                    return;
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(30), found).await.expect("in time");
    };
    let schema =
        json!({"metadata": {"name": "own"}, "spec": {"priorityLevelConfiguration": {"name": "own"}}});
    api.post(&format!("{FLOW_CONTROL}/flowschemas"), &schema).await.expect(201);
    wait_for("True").await;
    let level = json!({"metadata": {"name": "own"}, "spec": {"type": "Exempt"}});
    api.post(&format!("{FLOW_CONTROL}/prioritylevelconfigurations"), &level).await.expect(201);
    wait_for("False").await;
    api.delete(&format!("{FLOW_CONTROL}/prioritylevelconfigurations/own")).await.expect(200);
    wait_for("True").await;
    let table =
        api.get_as(&format!("{FLOW_CONTROL}/flowschemas/probes"), crate::harness::TABLE).await.expect(200);
    assert_eq!(table["rows"][0]["cells"][5], "False");
    watching.abort();
}

#[tokio::test]
async fn builtin_groups_have_local_api_services() {
    let api = Harness::start().await;
    let table = api.get_as(API_SERVICES, crate::harness::TABLE).await.expect(200);
    let rows = table["rows"].as_array().expect("rows");
    let row = rows.iter().find(|row| row["cells"][0] == "v1.apps").expect("a row");
    assert_eq!((&row["cells"][1], &row["cells"][2]), (&json!("Local"), &json!("True")));
    assert!(rows.iter().any(|row| row["cells"][0] == "v1."), "the core group is there, too");
    // That APIService is left for a metrics server installation to create, because Helm does not adopt existing
    // objects.
    assert!(!rows.iter().any(|row| row["cells"][0] == "v1beta1.metrics.k8s.io"));
    let mut metrics = json!({"metadata": {"name": "v1beta1.metrics.k8s.io"}, "spec": {"group": "metrics.k8s.io",
        "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100, "insecureSkipTLSVerify": true,
        "service": {"namespace": "kube-system", "name": "metrics-server"}}});
    metrics["spec"]["versionPriority"] = 0.into();
    let error = api.post(API_SERVICES, &metrics).await.expect_error(422);
    assert!(
        error.contains("spec.versionPriority: Invalid value: 0: must be positive and less than 1000"),
        "{error}"
    );
    metrics["spec"]["versionPriority"] = 100.into();
    let reply = api.post(API_SERVICES, &metrics).await;
    assert!(reply.warnings[0].contains("stead serves metrics.k8s.io/v1beta1 itself"), "{:?}", reply.warnings);
    reply.expect(201);
}
