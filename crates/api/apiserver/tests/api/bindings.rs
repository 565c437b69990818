//! Tests of binding pods to nodes.

use serde_json::{Value, json};

use crate::harness::{Harness, PODS, pod};

#[tokio::test]
async fn a_pod_is_bound_once() {
    let api = Harness::start().await;
    api.post(PODS, &pod("p")).await.expect(201);
    let binding = |node: &str| {
        json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": "p"},
        "target": {"kind": "Node", "name": node}})
    };
    let path = format!("{PODS}/p/binding");
    for (field, value, code) in
        [("name", "q", 400), ("uid", "of-an-earlier-one", 409), ("resourceVersion", "1", 409)]
    {
        let mut stale = binding("n1");
        stale["metadata"][field] = value.into();
        let error = api.post(&path, &stale).await.expect_error(code);
        assert!(error.contains(if code == 400 { "name in URL" } else { "Precondition failed" }), "{error}");
    }
    assert_eq!(api.post(&path, &binding("n1")).await.expect(201)["status"], "Success");
    let bound = api.get(&format!("{PODS}/p")).await.expect(200);
    assert_eq!(bound["spec"]["nodeName"], "n1");
    let conditions = bound["status"]["conditions"].as_array().expect("conditions");
    assert!(
        conditions.iter().any(|c| c["type"] == "PodScheduled" && c["status"] == "True"),
        "{conditions:?}"
    );
    let error = api.post(&path, &binding("n2")).await.expect_error(409);
    assert!(error.contains("already assigned to node"), "{error}");
}

#[tokio::test]
async fn standalone_binding_names_its_pod() {
    let api = Harness::start().await;
    api.post(PODS, &pod("p")).await.expect(201);
    let bindings = "/api/v1/namespaces/default/bindings";
    let binding = json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n1"}});
    assert_eq!(api.post(bindings, &binding).await.expect(201)["status"], "Success");
    assert_eq!(api.get(&format!("{PODS}/p")).await.expect(200)["spec"]["nodeName"], "n1");
    api.get(bindings).await.expect_error(405);
    let missing_pod = json!({"metadata": {"name": "q"}, "target": {"kind": "Node", "name": "n1"}});
    assert_eq!(api.post(bindings, &missing_pod).await.expect_error(404), "pods \"q\" not found");
}

#[tokio::test]
async fn gated_pod_cannot_be_bound() {
    let api = Harness::start().await;
    let mut gated = pod("gated");
    gated["spec"]["schedulingGates"] = json!([{"name": "example.com/quota"}]);
    let mut placed = gated.clone();
    placed["spec"]["nodeName"] = "n".into();
    let error = api.post(PODS, &placed).await.expect_error(422);
    assert!(error.ends_with("cannot be set until all schedulingGates have been cleared"), "{error}");
    let created = api.post(PODS, &gated).await.expect(201);
    assert_eq!(created["status"]["conditions"][0]["reason"], "SchedulingGated");
    let binding = json!({"metadata": {"name": "gated"}, "target": {"kind": "Node", "name": "n"}});
    let error = api.post(&format!("{PODS}/gated/binding"), &binding).await.expect_error(409);
    assert!(error.ends_with("pod gated has non-empty .spec.schedulingGates"), "{error}");
}

#[tokio::test]
async fn bound_pod_gets_node_topology_labels() {
    let api = Harness::start().await;
    let labels = json!({"topology.kubernetes.io/zone": "cellar", "rack": "1"});
    let node = json!({"metadata": {"name": "n", "labels": labels}});
    api.post("/api/v1/nodes", &node).await.expect(201);
    api.post(PODS, &pod("a")).await.expect(201);
    let binding = json!({"metadata": {"name": "a"}, "target": {"kind": "Node", "name": "n"}});
    api.post(&format!("{PODS}/a/binding"), &binding).await.expect(201);
    let mut prebound = pod("b");
    prebound["spec"]["nodeName"] = json!("n");
    api.post(PODS, &prebound).await.expect(201);
    for name in ["a", "b"] {
        let labels = &api.get(&format!("{PODS}/{name}")).await.expect(200)["metadata"]["labels"];
        assert_eq!(
            (&labels["topology.kubernetes.io/zone"], &labels["rack"]),
            (&json!("cellar"), &Value::Null)
        );
    }
}
