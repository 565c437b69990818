//! Tests that remote nodes with their own certificates can read and write only their own objects.

mod snapshot_commands;
mod workers;

use k8s_openapi::api::core::v1::{Node, Pod, Secret};
use kube::Client;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use crate::harness::{PODS, pod};
use crate::tls::Server;

const NODES: &str = "/api/v1/nodes";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

async fn server() -> Server {
    let server = Server::start().await;
    for name in ["mine", "other"] {
        server.harness.post(SECRETS, &json!({"metadata": {"name": name}})).await.expect(201);
    }
    let mut bound = pod("p");
    bound["spec"]["nodeName"] = "n1".into();
    bound["spec"]["volumes"] = json!([{"name": "s", "secret": {"secretName": "mine"}}]);
    server.harness.post(PODS, &bound).await.expect(201);
    server
}

fn error_message(error: &kube::Error) -> &str {
    match error {
        kube::Error::Api(status) => &status.message,
        other => panic!("{other}"),
    }
}

async fn expect_rejection(client: &Client, method: &str, path: &str, body: &Value) -> String {
    let media_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    let request = http::Request::builder().method(method).uri(path).header("content-type", media_type);
    let request = request.body(body.to_string().into_bytes()).expect("a request");
    let error = client.request::<Value>(request).await.expect_err(path);
    error_message(&error).to_owned()
}

#[tokio::test]
async fn node_reads_only_secrets_of_its_pods() {
    let server = server().await;
    let (own_node, other_node) = (server.as_node("n1").await, server.as_node("n2").await);
    let secrets: Api<Secret> = Api::default_namespaced(own_node.clone());
    secrets.get("mine").await.expect("its pod needs it");
    let named = ListParams::default().fields("metadata.name=mine");
    assert_eq!(secrets.list(&named).await.expect("the same by a list").items.len(), 1);
    let forbidden = |node: &str, name: &str| {
        format!(
            "secrets {name:?} is forbidden: User \"system:node:{node}\" cannot get resource \"secrets\" in API group \
             \"\" in the namespace \"default\": no relationship found between node '{node}' and this object"
        )
    };
    let error = secrets.get("other").await.expect_err("nobody's");
    assert_eq!(error_message(&error), forbidden("n1", "other"));
    let other_secrets: Api<Secret> = Api::default_namespaced(other_node.clone());
    assert_eq!(
        error_message(&other_secrets.get("mine").await.expect_err("another's")),
        forbidden("n2", "mine")
    );
    // Access ends as soon as the pod is deleted.
    let pods: Api<Pod> = Api::default_namespaced(own_node.clone());
    pods.delete("p", &DeleteParams::default().grace_period(0)).await.expect("its own");
    assert_eq!(error_message(&secrets.get("mine").await.expect_err("not any more")), forbidden("n1", "mine"));
    server.stop().await;
}

#[tokio::test]
async fn node_registers_only_itself() {
    let server = server().await;
    let client = server.as_node("n1").await;
    let nodes: Api<Node> = Api::all(client.clone());
    let new_node = |name: &str, label: &str| -> Node {
        serde_json::from_value(json!({"metadata": {"name": name, "labels": {label: "x"}}})).expect("typed")
    };
    nodes.create(&PostParams::default(), &new_node("n1", "kubernetes.io/hostname")).await.expect("itself");
    let error = nodes.create(&PostParams::default(), &new_node("n2", "a")).await.expect_err("another");
    assert_eq!(
        error_message(&error),
        "nodes \"n2\" is forbidden: node \"n1\" is not allowed to modify node \"n2\""
    );
    let error = nodes.list(&ListParams::default()).await.expect_err("all");
    assert_eq!(
        error_message(&error),
        "nodes is forbidden: User \"system:node:n1\" cannot list resource \"nodes\" in API group \"\" at the cluster \
         scope: node 'n1' cannot read all nodes, only its own Node object"
    );
    let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    nodes.patch_status("n1", &PatchParams::default(), &Patch::Merge(&ready)).await.expect("its own status");
    let path = format!("{NODES}/n1");
    let check = async |patch: Value, reason: &str| {
        let message = expect_rejection(&client, "PATCH", &path, &patch).await;
        assert_eq!(message, format!("nodes \"n1\" is forbidden: {reason}"));
    };
    check(
        json!({"metadata": {"labels": {"node-restriction.kubernetes.io/trusted": "yes"}}}),
        "is not allowed to modify labels: node-restriction.kubernetes.io/trusted",
    )
    .await;
    check(
        json!({"spec": {"taints": [{"key": "a", "effect": "NoSchedule"}]}}),
        "node \"n1\" is not allowed to modify taints",
    )
    .await;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    let lease = |name: &str| json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name}});
    assert_eq!(
        expect_rejection(&client, "POST", leases, &lease("n2")).await,
        "leases.coordination.k8s.io \"n2\" is forbidden: can only access node lease with the same name as the requesting \
         node"
    );
    server.stop().await;
}

#[tokio::test]
async fn node_updates_evicts_and_gets_tokens_only_for_its_pods() {
    let server = server().await;
    let (own_node, other_node) = (server.as_node("n1").await, server.as_node("n2").await);
    let status = json!({"status": {"phase": "Running"}});
    let pods: Api<Pod> = Api::default_namespaced(own_node.clone());
    let patched =
        pods.patch_status("p", &PatchParams::default(), &Patch::Merge(&status)).await.expect("its own");
    let uid = patched.metadata.uid.expect("a uid");
    assert_eq!(
        expect_rejection(&other_node, "PATCH", &format!("{PODS}/p/status"), &status).await,
        "pods \"p\" is forbidden: node \"n2\" can only update pod status for pods with spec.nodeName set to itself"
    );
    assert_eq!(
        expect_rejection(
            &other_node,
            "DELETE",
            &format!("{PODS}/p"),
            &json!({"kind": "DeleteOptions", "apiVersion": "v1"})
        )
        .await,
        "pods \"p\" is forbidden: node \"n2\" can only delete pods with spec.nodeName set to itself"
    );
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p"}});
    assert_eq!(
        expect_rejection(&other_node, "POST", &format!("{PODS}/p/eviction"), &eviction).await,
        "pods \"p\" is forbidden: node n2 can only evict pods with spec.nodeName set to itself"
    );
    let tokens = "/api/v1/namespaces/default/serviceaccounts/default/token";
    let token_request = |audiences: Value, uid: &str| {
        json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {"audiences": audiences,
            "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": uid}}})
    };
    server
        .harness
        .post("/api/v1/namespaces/default/serviceaccounts", &json!({"metadata": {"name": "default"}}))
        .await
        .expect(201);
    let request = http::Request::post(tokens).header("content-type", "application/json");
    let request = request.body(token_request(json!([]), &uid).to_string().into_bytes()).expect("a request");
    let issued: Value = own_node.request(request).await.expect("for its own pod");
    assert!(issued["status"]["token"].is_string());
    let prefix = "serviceaccounts \"default\" is forbidden: ";
    assert_eq!(
        expect_rejection(&own_node, "POST", tokens, &token_request(json!(["vault"]), &uid)).await,
        format!(
            "{prefix}audience \"vault\" not found in pod spec volume, system:node:n1 is not authorized to request tokens \
             for this audience"
        )
    );
    assert_eq!(
        expect_rejection(
            &own_node,
            "POST",
            tokens,
            &json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
            "spec": {"audiences": []}})
        )
        .await,
        format!("{prefix}node requested token not bound to a pod")
    );
    assert_eq!(
        expect_rejection(&other_node, "POST", tokens, &token_request(json!([]), &uid)).await,
        format!(
            "{prefix}User \"system:node:n2\" cannot create resource \"serviceaccounts/token\" in API group \"\" in the \
             namespace \"default\": no relationship found between node 'n2' and this object"
        )
    );
    server.stop().await;
}

#[tokio::test]
async fn stale_node_delete_gets_precondition_error() {
    let server = server().await;
    let path = format!("{PODS}/p");
    let options =
        json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": "of-a-former-pod"}});
    let message = expect_rejection(&server.as_node("n2").await, "DELETE", &path, &options).await;
    assert!(
        message.contains("the UID in the precondition (of-a-former-pod) does not match the UID in record"),
        "{message}"
    );
    assert_eq!(server.harness.get(&path).await.code, 200);
    server.stop().await;
}
