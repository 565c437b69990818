//! The audit annotations of admission.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::{Audit, ENCODED_PASSWORD, EVERYTHING, SECRETS};
use crate::harness::{CONFIG_MAPS, Harness, PODS, pod};
use crate::hook_server::HookServer;
use crate::policies::create_bound_policy;
use crate::webhooks::{MUTATING, VALIDATING, configuration, review_response};

fn object(value: &str) -> Value {
    json!({"metadata": {"name": "a"}, "data": {"a": value}})
}

fn parse(annotation: &Value) -> Value {
    serde_json::from_str(annotation.as_str().expect("an annotation")).unwrap()
}

/// A policy whose message and annotation quote an expression.
fn quoting_policy(expression: &str) -> Value {
    json!({"matchConstraints": {"resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"],
            "operations": ["CREATE"], "resources": ["configmaps", "secrets"]}]},
        "validations": [{"expression": "true"}, {"expression": "false", "messageExpression": expression}],
        "auditAnnotations": [{"key": "a", "valueExpression": expression}, {"key": "b", "valueExpression": "null"}]})
}

#[tokio::test]
async fn policies_annotate_without_quoting_secrets() {
    let api = Harness::start().await;
    let mut audit = Audit::with_policy(&api, EVERYTHING).await;
    let binding = json!({"validationActions": ["Audit"]});
    create_bound_policy(&api, "Validating", &quoting_policy("string(object.data.a)"), &binding).await;
    for (path, value, expected) in [(CONFIG_MAPS, "x", "x"), (SECRETS, ENCODED_PASSWORD, "[redacted]")] {
        api.post(path, &object(value)).await.expect(201);
        let annotations = &audit.last().await["annotations"];
        assert_eq!((&annotations["few/a"], annotations.get("few/b")), (&json!(expected), None));
        let failure = json!([{"message": expected, "policy": "few", "binding": "everywhere", "expressionIndex": 1,
            "validationActions": ["Audit"]}]);
        assert_eq!(parse(&annotations["validation.policy.admission.k8s.io/validation_failure"]), failure);
    }
    // The annotation's expression fails, and the binding does not deny.
    api.post(CONFIG_MAPS, &json!({"metadata": {"name": "empty"}})).await.expect(201);
    assert!(audit.last().await["annotations"].to_string().contains("no such key"));
}

#[tokio::test]
async fn secret_parameter_of_a_policy_is_not_recorded() {
    let api = Harness::start().await;
    let mut audit = Audit::with_policy(&api, EVERYTHING).await;
    api.post(SECRETS, &object(ENCODED_PASSWORD)).await.expect(201);
    let mut policy = quoting_policy("string(params.data.a)");
    policy["paramKind"] = json!({"apiVersion": "v1", "kind": "Secret"});
    let binding = json!({"validationActions": ["Deny", "Audit"],
        "paramRef": {"name": "a", "parameterNotFoundAction": "Deny"}});
    create_bound_policy(&api, "Validating", &policy, &binding).await;
    assert!(api.post(CONFIG_MAPS, &object("x")).await.expect_error(422).contains(ENCODED_PASSWORD));
    assert_eq!(audit.last().await["annotations"]["few/a"], "[redacted]");
}

#[tokio::test]
async fn webhooks_annotate_without_quoting_secrets() {
    let api = Harness::start().await;
    let mut audit = Audit::with_policy(&api, EVERYTHING).await;
    let server = HookServer::start(|path, review| {
        let value = &review["request"]["object"]["data"]["a"];
        let patch = BASE64_STANDARD.encode(json!([{"op": "add", "path": "/data/b", "value": value}]).to_string());
        let response = json!({"allowed": true, "auditAnnotations": {"a": value}, "patchType": "JSONPatch", "patch": patch});
        if path.starts_with("/copy") { review_response(review, &response) } else { Value::Null }
    })
    .await;
    for (path, name) in [(MUTATING, "copy"), (VALIDATING, "broken")] {
        let (client, ignore) =
            (server.client_config(&format!("/{name}")), json!({"failurePolicy": "Ignore"}));
        api.post(path, &configuration(name, &client, &["configmaps", "secrets"], &ignore)).await.expect(201);
    }
    for (path, value, expected) in [(CONFIG_MAPS, "x", "x"), (SECRETS, ENCODED_PASSWORD, "[redacted]")] {
        api.post(path, &object(value)).await.expect(201);
        let annotations = &audit.last().await["annotations"];
        let of_call =
            |prefix: &str| &annotations[format!("{prefix}.webhook.admission.k8s.io/round_0_index_0")];
        assert_eq!(annotations["copy.example.com/a"], expected);
        assert_eq!(of_call("failed-open.validating"), "broken.example.com");
        assert_eq!(
            parse(of_call("mutation")),
            json!({"configuration": "copy", "webhook": "copy.example.com", "mutated": true})
        );
        assert_eq!(of_call("patch").to_string().contains("/data/b"), path == CONFIG_MAPS);
    }
}

#[tokio::test]
async fn pod_security_annotates_its_level_and_violations() {
    let api = Harness::start().await;
    let mut audit = Audit::with_policy(&api, EVERYTHING).await;
    let labels = json!({"pod-security.kubernetes.io/enforce": "baseline", "pod-security.kubernetes.io/audit": "restricted"});
    api.patch("merge", "/api/v1/namespaces/default", &json!({"metadata": {"labels": labels}}))
        .await
        .expect(200);
    api.post(PODS, &pod("p")).await.expect(201);
    let annotations = &audit.last().await["annotations"];
    assert_eq!(annotations["pod-security.kubernetes.io/enforce-policy"], "baseline:latest");
    let violations = annotations["pod-security.kubernetes.io/audit-violations"].as_str().unwrap();
    assert!(violations.starts_with("would violate PodSecurity \"restricted:latest\""), "{violations}");
}

#[tokio::test]
async fn default_pod_security_audit_level_is_annotated() {
    let api = Harness::start().await;
    let mut audit = Audit::with_policy(&api, EVERYTHING).await;
    let default = json!({"metadata": {"annotations": {"stead.dev/pod-security-audit": "restricted"}}});
    api.patch("merge", "/api/v1/namespaces/kube-system", &default).await.expect(200);
    let created = api.post(PODS, &pod("p")).await;
    assert_eq!((created.code, created.warnings), (201, vec![]));
    let annotations = &audit.last().await["annotations"];
    let violations = annotations["pod-security.kubernetes.io/audit-violations"].as_str().unwrap();
    assert!(violations.starts_with("would violate PodSecurity \"restricted:latest\""), "{violations}");
}
