//! Tests of LimitRanges and Pod Security admission.

use serde_json::{Value, json};

use crate::harness::Harness;

const NAMESPACES: &str = "/api/v1/namespaces";
const PODS: &str = "/api/v1/namespaces/default/pods";

fn pod(name: &str, container: &Value) -> Value {
    let mut container = container.clone();
    container["name"] = "c".into();
    container["image"] = "busybox".into();
    json!({"metadata": {"name": name}, "spec": {"containers": [container]}})
}

#[tokio::test]
async fn limit_range_defaults_determine_resources_and_qos_class() {
    let api = Harness::start().await;
    let limits = json!([{"type": "Container", "default": {"cpu": "500m", "memory": "64Mi"}, "max": {"cpu": "1", "memory": "1Gi"}}]);
    let range = json!({"metadata": {"name": "small"}, "spec": {"limits": limits}});
    let created = api.post("/api/v1/namespaces/default/limitranges", &range).await;
    assert!(created.warnings.is_empty(), "{:?}", created.warnings);
    created.expect(201);
    let created = api.post(PODS, &pod("a", &json!({}))).await.expect(201);
    let quantities = json!({"cpu": "500m", "memory": "64Mi"});
    assert_eq!(
        created["spec"]["containers"][0]["resources"],
        json!({"limits": quantities, "requests": quantities})
    );
    assert_eq!(created["status"]["qosClass"], "Guaranteed");
    let oversized = pod("b", &json!({"resources": {"limits": {"cpu": "2"}}}));
    let error = api.post(PODS, &oversized).await.expect_error(403);
    assert_eq!(error, "pods \"b\" is forbidden: maximum cpu usage per Container is 1, but limit is 2");
    // Defaulted fields have no field manager.
    let owned = created["metadata"]["managedFields"].to_string();
    assert!(!owned.contains("f:cpu"), "{owned}");
}

#[tokio::test]
async fn namespace_enforces_pod_security_level() {
    let api = Harness::start().await;
    let privileged = json!({"securityContext": {"privileged": true}});
    api.post(PODS, &pod("old", &privileged)).await.expect(201);
    let label = |level: &str| json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": level}}});
    let namespace = format!("{NAMESPACES}/default");
    let error = api.patch("merge", &namespace, &label("severe")).await.expect_error(422);
    assert!(error.ends_with("must be one of privileged, baseline, restricted"), "{error}");
    let labelled = api.patch("merge", &namespace, &label("baseline")).await;
    let warnings = labelled.warnings.join("\n");
    assert!(
        warnings
            .contains("existing pods in namespace \\\"default\\\" violate the new PodSecurity enforce level"),
        "{warnings}"
    );
    assert!(warnings.contains("old: privileged"), "{warnings}");
    labelled.expect(200);
    let error = api.post(PODS, &pod("new", &privileged)).await.expect_error(403);
    assert_eq!(
        error,
        "pods \"new\" is forbidden: violates PodSecurity \"baseline:latest\": privileged (container \"c\" must not set \
         securityContext.privileged=true)"
    );
    let mut set = pod("new", &privileged);
    set["metadata"]["labels"] = json!({"app": "web"});
    let set = json!({"metadata": {"name": "web"}, "spec": {"serviceName": "web", "selector": {"matchLabels": {"app": "web"}}, "template": set}});
    let created = api.post("/apis/apps/v1/namespaces/default/statefulsets", &set).await;
    assert!(created.warnings[0].contains("would violate PodSecurity"), "{:?}", created.warnings);
    created.expect(201);
    // An existing violating pod can be labeled, but cannot get an ephemeral container.
    api.patch("merge", &format!("{PODS}/old"), &json!({"metadata": {"labels": {"a": "b"}}}))
        .await
        .expect(200);
    let debug = json!({"spec": {"ephemeralContainers": [{"name": "d", "image": "busybox"}]}});
    let error = api
        .patch("strategic-merge", &format!("{PODS}/old/ephemeralcontainers"), &debug)
        .await
        .expect_error(403);
    assert!(error.contains("violates PodSecurity"), "{error}");
}
