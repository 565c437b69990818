//! Tests of `/metrics` and metrics.k8s.io, including authorization.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apiserver::metrics::{MetricsSource, Usage, UsageSample};
use futures::future::BoxFuture;
use serde_json::{Value, json};

use crate::harness::{Harness, Reply, TABLE, pod};

/// Reports a single pod whose container `main` uses a quarter of a CPU.
pub(crate) struct FakeMetricsSource {
    pub(crate) node: &'static str,
    pub(crate) pod: &'static str,
}

const LOCAL_SOURCE: FakeMetricsSource = FakeMetricsSource { node: "node-1", pod: "a" };

fn quarter_cpu_sample(name: &str) -> UsageSample {
    let usage = [(name.to_owned(), Usage { cpu_nanocores: 250_000_000, memory: 8 << 20 })].into();
    UsageSample {
        timestamp: "2026-01-01T00:00:00Z".parse().unwrap(),
        window: Duration::from_millis(1500),
        usage,
    }
}

impl MetricsSource for FakeMetricsSource {
    fn text(&self) -> BoxFuture<'_, String> {
        Box::pin(async move { "# TYPE others gauge\nothers 1\n".to_owned() })
    }

    fn nodes(&self) -> BoxFuture<'_, BTreeMap<String, UsageSample>> {
        Box::pin(async move { [(self.node.to_owned(), quarter_cpu_sample(""))].into() })
    }

    fn pods(&self) -> BoxFuture<'_, BTreeMap<(String, String), UsageSample>> {
        Box::pin(
            async move { [(("default".to_owned(), self.pod.to_owned()), quarter_cpu_sample("main"))].into() },
        )
    }

    fn summary<'a>(&'a self, node: &'a str, with_disk: bool) -> BoxFuture<'a, Option<Value>> {
        Box::pin(async move {
            (node == self.node).then(|| json!({"node": {"nodeName": node}, "withDisk": with_disk}))
        })
    }
}

async fn api_with_metrics() -> Harness {
    let api = Harness::start().await;
    for name in ["a", "b"] {
        let mut pod = pod(name);
        pod["metadata"]["labels"] = json!({"app": name});
        api.post("/api/v1/namespaces/default/pods", &pod).await.expect(201);
    }
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node-1"}});
    api.post("/api/v1/nodes", &node).await.expect(201);
    api.api.set_metrics_source(Arc::new(LOCAL_SOURCE));
    api
}

const METRICS: &str = "/apis/metrics.k8s.io/v1beta1";

#[tokio::test]
async fn component_statuses_report_health() {
    let api = Harness::start().await;
    let collection_path = "/api/v1/componentstatuses";
    let cells = |table: Value| -> Vec<Value> {
        table["rows"].as_array().expect("rows").iter().map(|row| row["cells"].clone()).collect()
    };
    let without_controllers = cells(api.get_as(collection_path, TABLE).await.expect(200));
    assert_eq!(
        without_controllers[0],
        json!(["controller-manager", "Unhealthy", "", "not running on this server"])
    );
    assert_eq!(without_controllers[1], json!(["etcd-0", "Healthy", "ok", ""]));
    api.api.set_metrics_source(Arc::new(LOCAL_SOURCE));
    let scheduler = api.get(&format!("{collection_path}/scheduler")).await.expect(200);
    assert_eq!(scheduler["conditions"], json!([{"type": "Healthy", "status": "True", "message": "ok"}]));
    api.get(&format!("{collection_path}/nobody")).await.expect_error(404);
    api.post(collection_path, &json!({"metadata": {"name": "x"}})).await.expect_error(405);
}

#[tokio::test]
async fn pod_and_node_metrics_are_served() {
    let api = api_with_metrics().await;
    let pods = api.get(&format!("{METRICS}/namespaces/default/pods")).await.expect(200);
    assert_eq!(
        (&pods["kind"], &pods["apiVersion"]),
        (&"PodMetricsList".into(), &"metrics.k8s.io/v1beta1".into())
    );
    assert_eq!(
        pods["items"],
        json!([{"metadata": {"name": "a", "namespace": "default", "labels": {"app": "a"},
                "creationTimestamp": "2026-01-01T00:00:00Z"},
            "timestamp": "2026-01-01T00:00:00Z", "window": "1.500s",
            "containers": [{"name": "main", "usage": {"cpu": "250000000n", "memory": "8192Ki"}}]}]),
        "of b nothing is known"
    );
    let empty = api.get(&format!("{METRICS}/pods?labelSelector=app%3Db")).await.expect(200);
    assert_eq!(empty["items"], json!([]));
    let node = api.get(&format!("{METRICS}/nodes/node-1")).await.expect(200);
    assert_eq!((&node["kind"], &node["usage"]["memory"]), (&"NodeMetrics".into(), &"8192Ki".into()));
    let error = api.get(&format!("{METRICS}/namespaces/default/pods/b")).await.expect_error(404);
    assert_eq!(error, "pods.metrics.k8s.io \"b\" not found");
    api.delete(&format!("{METRICS}/nodes/node-1")).await.expect_error(405);
}

#[tokio::test]
async fn metrics_kinds_are_in_discovery_but_not_openapi() {
    let api = Harness::start().await;
    let resources = api.get(METRICS).await.expect(200);
    let resource = |name: &str, kind: &str, namespaced: bool| json!({"name": name, "singularName": "", "namespaced": namespaced, "kind": kind, "verbs": ["get", "list"]});
    assert_eq!(
        resources["resources"],
        json!([resource("nodes", "NodeMetrics", false), resource("pods", "PodMetrics", true)])
    );
    let error = api.get(&format!("{METRICS}/nodes")).await.expect_error(503);
    assert_eq!(error, "metrics are unavailable: this server runs no node, and no node is connected");
    let index = api.get("/openapi/v3").await.expect(200);
    let url = index["paths"]["apis/metrics.k8s.io/v1beta1"]["serverRelativeURL"].as_str().unwrap();
    assert_eq!(api.get(url).await.expect(200)["paths"], json!({}));
}

#[tokio::test]
async fn requests_are_counted_by_verb_resource_and_code() {
    let api = api_with_metrics().await;
    let read_as =
        async |user: &str, groups: &[&str]| api.call_as(user, groups, "GET", "/metrics", &[], "").await;
    let text = |reply: Reply| reply.expect(200).as_str().expect("text").to_owned();
    let read = text(read_as("admin", &["system:masters"]).await);
    let line = "apiserver_request_total{verb=\"POST\",group=\"\",version=\"v1\",resource=\"pods\",subresource=\"\",\
                scope=\"resource\",code=\"201\"} 2";
    assert!(read.lines().any(|l| l == line), "{read}");
    assert!(read.contains("\nothers 1\n") && read.ends_with("# EOF\n"), "{read}");
    read_as("ada", &[]).await.expect_error(403);
    let read = text(read_as("ada", &["system:monitoring"]).await);
    let forbidden_line = "apiserver_request_total{verb=\"GET\",group=\"\",version=\"\",resource=\"\",subresource=\"\",\
                   scope=\"\",code=\"403\"} 1";
    assert!(read.lines().any(|l| l == forbidden_line), "{read}");
}

#[tokio::test]
async fn stats_summary_requires_node_stats_permission() {
    let api = api_with_metrics().await;
    let path = "/api/v1/nodes/node-1/proxy/stats/summary";
    assert_eq!(api.get(path).await.expect(200), json!({"node": {"nodeName": "node-1"}, "withDisk": true}));
    let without_disk = api.get(&format!("{path}?only_cpu_and_memory=true")).await.expect(200);
    assert_eq!(without_disk["withDisk"], false);
    let error = api.get("/api/v1/nodes/node-1/proxy/configz").await.expect_error(501);
    assert!(error.contains("serves only /metrics, "), "{error}");

    let get_as_ada = async |path: &str| api.call_as("ada", &[], "GET", path, &[], "").await;
    let error = get_as_ada(path).await.expect_error(403);
    assert!(error.contains("cannot get resource \"nodes/proxy\""), "{error}");
    let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "stats"},
        "rules": [{"apiGroups": [""], "resources": ["nodes/stats"], "verbs": ["get"]}]});
    api.post("/apis/rbac.authorization.k8s.io/v1/clusterroles", &role).await.expect(201);
    let binding = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
        "metadata": {"name": "stats"}, "subjects": [{"kind": "User", "name": "ada"}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "stats"}});
    api.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding).await.expect(201);
    get_as_ada(path).await.expect(200);
    get_as_ada("/api/v1/nodes/node-1/proxy/pods").await.expect_error(403);
}
