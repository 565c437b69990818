//! Tests of pod priority admission.

use serde_json::{Value, json};

use crate::harness::Harness;

const PODS: &str = "/api/v1/namespaces/default/pods";
const CLASSES: &str = "/apis/scheduling.k8s.io/v1/priorityclasses";

fn pod(name: &str, spec: &Value) -> Value {
    let mut pod =
        json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": "busybox"}]}});
    for (field, value) in spec.as_object().into_iter().flatten() {
        pod["spec"][field] = value.clone();
    }
    pod
}

/// Creates a pod and returns its PriorityClass name, priority and preemption policy.
async fn created_priority(api: &Harness, name: &str, spec: Value) -> [Value; 3] {
    let reply = api.post(PODS, &pod(name, &spec)).await;
    assert!(reply.warnings.is_empty(), "{:?}", reply.warnings);
    let created = reply.expect(201);
    ["priorityClassName", "priority", "preemptionPolicy"].map(|field| created["spec"][field].clone())
}

#[tokio::test]
async fn pod_priority_comes_from_priority_class() {
    let api = Harness::start().await;
    let preempts = json!("PreemptLowerPriority");
    assert_eq!(created_priority(&api, "plain", json!({})).await, [Value::Null, json!(0), preempts.clone()]);
    for (class, value) in
        [("system-node-critical", 2_000_001_000), ("system-cluster-critical", 2_000_000_000)]
    {
        let found = created_priority(&api, class, json!({"priorityClassName": class})).await;
        assert_eq!(found, [json!(class), json!(value), preempts.clone()]);
    }
    let error = api.post(PODS, &pod("p", &json!({"priorityClassName": "gold"}))).await.expect_error(403);
    assert_eq!(error, "pods \"p\" is forbidden: no PriorityClass with name gold was found");
    let gold = json!({"metadata": {"name": "gold"}, "value": 1000, "preemptionPolicy": "Never"});
    assert!(api.post(CLASSES, &gold).await.warnings.is_empty());
    let named = json!({"priorityClassName": "gold", "priority": 1000});
    assert_eq!(created_priority(&api, "rich", named).await, [json!("gold"), json!(1000), json!("Never")]);
    let error = api.post(PODS, &pod("p", &json!({"priority": 5}))).await.expect_error(403);
    assert_eq!(
        error,
        "pods \"p\" is forbidden: the integer value of priority (5) must not be provided in pod spec; priority admission \
         controller computed 0 from the given PriorityClass name"
    );
    let preempting = json!({"priorityClassName": "gold", "preemptionPolicy": "PreemptLowerPriority"});
    let error = api.post(PODS, &pod("p", &preempting)).await.expect_error(403);
    assert!(
        error.contains("the string value of PreemptionPolicy (PreemptLowerPriority) must not"),
        "{error}"
    );
}

#[tokio::test]
async fn single_global_default_applies_to_pods_without_class() {
    let api = Harness::start().await;
    let class =
        |name: &str, value: i64| json!({"metadata": {"name": name}, "value": value, "globalDefault": true});
    api.post(CLASSES, &class("usual", 7)).await.expect(201);
    let error = api.post(CLASSES, &class("other", 8)).await.expect_error(403);
    assert_eq!(
        error,
        "priorityclasses.scheduling.k8s.io \"other\" is forbidden: PriorityClass usual is already marked as default. Only \
         one default can exist"
    );
    let labelled = json!({"metadata": {"labels": {"a": "b"}}});
    api.patch("merge", &format!("{CLASSES}/usual"), &labelled).await.expect(200);
    let [name, value, _] = created_priority(&api, "p", json!({})).await;
    assert_eq!((name, value), (json!("usual"), json!(7)));
    api.delete(&format!("{CLASSES}/usual")).await.expect(200);
    let [name, value, _] = created_priority(&api, "q", json!({})).await;
    assert_eq!((name, value), (Value::Null, json!(0)));
}

#[tokio::test]
async fn system_priority_classes_are_protected() {
    let api = Harness::start().await;
    let error = api.delete(&format!("{CLASSES}/system-node-critical")).await.expect_error(403);
    assert_eq!(
        error,
        "priorityclasses.scheduling.k8s.io \"system-node-critical\" is forbidden: this is a system priority class and \
         cannot be deleted"
    );
    let custom = json!({"metadata": {"name": "system-mine"}, "value": 1});
    let error = api.post(CLASSES, &custom).await.expect_error(422);
    assert!(error.contains("system-mine is not a known system priority class"), "{error}");
}
