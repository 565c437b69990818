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

#[tokio::test]
async fn default_pod_security_level_applies_without_a_label() {
    let api = Harness::start().await;
    let set = async |namespace: &str, field: &str, values: Value| {
        api.patch("merge", &format!("{NAMESPACES}/{namespace}"), &json!({"metadata": {field: values}})).await
    };
    let label = |level: Value| set("default", "labels", json!({"pod-security.kubernetes.io/enforce": level}));
    set("kube-system", "annotations", json!({"stead.dev/pod-security": "severe"})).await.expect(422);
    set("kube-system", "annotations", json!({"stead.dev/pod-security": "baseline:v1.30"})).await.expect(200);
    let privileged = pod("a", &json!({"securityContext": {"privileged": true}}));
    let error = api.post(PODS, &privileged).await.expect_error(403);
    assert!(
        error.contains(r#"violates PodSecurity "baseline:v1.30" (the cluster's default): privileged"#),
        "{error}"
    );
    let template = json!({"metadata": {"name": "a"}, "template": privileged});
    let warnings = api.post(&format!("{NAMESPACES}/default/podtemplates"), &template).await.warnings;
    assert!(warnings.concat().contains("(the cluster's default)"), "{warnings:?}");

    label(json!("privileged")).await.expect(200);
    for namespace in ["default", "kube-system"] {
        let created = api.post(&format!("{NAMESPACES}/{namespace}/pods"), &privileged).await;
        assert_eq!((created.code, created.warnings), (201, vec![]), "{namespace}");
    }
    assert!(label(Value::Null).await.warnings.concat().contains("a: privileged"));

    set("kube-system", "annotations", json!({"stead.dev/pod-security-warn": "restricted"})).await.expect(200);
    let created = api.post(PODS, &pod("b", &json!({}))).await;
    assert!(created.warnings.concat().contains("restricted:latest"), "{:?}", created.warnings);
    created.expect(201);
}

#[tokio::test]
async fn move_label_lowers_only_the_default_and_only_for_administrators() {
    let api = Harness::start().await;
    let default = json!({"metadata": {"annotations": {"stead.dev/pod-security": "restricted"}}});
    api.patch("merge", &format!("{NAMESPACES}/kube-system"), &default).await.expect(200);
    let mut helper = pod("a", &json!({}));
    let path = format!("{PODS}?dryRun=All");
    api.post(&path, &helper).await.expect(403);
    helper["metadata"]["labels"] = json!({"stead.dev/move": "db"});
    api.post(&path, &helper).await.expect(201);

    let controller = "system:serviceaccount:kube-system:job-controller";
    let error = api.send_as_component(controller, "POST", &path, &helper).await.expect_error(403);
    assert!(error.contains("restricted:latest"), "{error}");
    let (mut owned, mut privileged) = (helper.clone(), helper.clone());
    owned["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "a.org/v1", "kind": "Db", "name": "a", "uid": "1"}]);
    assert!(api.post(&path, &owned).await.expect_error(403).contains("restricted:latest"));
    privileged["spec"]["hostPID"] = true.into();
    assert!(api.post(&path, &privileged).await.expect_error(403).contains("baseline:latest"));
    let label = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}});
    api.patch("merge", &format!("{NAMESPACES}/default"), &label).await.expect(200);
    api.post(&path, &helper).await.expect(403);
}
