//! Tests of validating and mutating admission policies.

use serde_json::{Value, json};

use crate::harness::{Harness, PODS, pod};
use crate::hook_server::HookServer;

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

fn rules(operations: &Value) -> Value {
    json!({"resourceRules": [{"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": operations,
        "resources": ["deployments"]}]})
}

fn deployment(name: &str, replicas: i64) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": {"replicas": replicas,
        "selector": {"matchLabels": {"app": "a"}}, "template": {"metadata": {"labels": {"app": "a"}},
            "spec": {"containers": [{"name": "a", "image": "a"}]}}}})
}

/// Creates a policy named `few` and its binding.
pub(crate) async fn create_bound_policy(
    api: &Harness,
    policy_type: &str,
    policy: &Value,
    binding: &Value,
) -> Value {
    let mut spec = json!({"matchConstraints": rules(&json!(["CREATE", "UPDATE"]))});
    merge(&mut spec, policy);
    let kind = format!("{policy_type}AdmissionPolicy");
    let created = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": "few"}, "spec": spec});
    let path = format!("{GROUP}/{}admissionpolicies", policy_type.to_lowercase());
    let reply = api.post(&path, &created).await;
    assert!(reply.warnings.is_empty(), "{:?}", reply.warnings);
    let created = reply.expect(201);
    let mut spec = json!({"policyName": "few"});
    merge(&mut spec, binding);
    let binding = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": format!("{kind}Binding"),
        "metadata": {"name": "everywhere"}, "spec": spec});
    api.post(&format!("{GROUP}/{}admissionpolicybindings", policy_type.to_lowercase()), &binding)
        .await
        .expect(201);
    created
}

fn merge(object: &mut Value, patch: &Value) {
    apimachinery::patch::merge::apply(object, patch);
}

#[tokio::test]
async fn policy_applies_to_next_request() {
    let api = Harness::start().await;
    let validations = json!([{"expression": "object.spec.replicas > 1",
        "messageExpression": "'wants replicas > 1, got ' + string(object.spec.replicas)"}]);
    let created = create_bound_policy(
        &api,
        "Validating",
        &json!({"validations": validations}),
        &json!({"validationActions": ["Deny"]}),
    )
    .await;
    assert_eq!(created["status"], json!({"observedGeneration": 1, "typeChecking": {}}));
    let error = api.post(DEPLOYMENTS, &deployment("one", 1)).await.expect_error(422);
    let expected = "deployments.apps \"one\" is forbidden: ValidatingAdmissionPolicy 'few' with binding 'everywhere' denied \
        request: wants replicas > 1, got 1";
    assert_eq!(error, expected);
    api.post(DEPLOYMENTS, &deployment("two", 2)).await.expect(201);
    let object_path = format!("{DEPLOYMENTS}/two");
    api.patch("merge", &object_path, &json!({"spec": {"replicas": 1}})).await.expect_error(422);
    // The policy matches neither the status subresource nor other kinds.
    api.patch("merge", &format!("{object_path}/status"), &json!({"status": {"replicas": 1}}))
        .await
        .expect(200);
    let map = json!({"metadata": {"name": "a"}});
    api.post("/api/v1/namespaces/default/configmaps", &map).await.expect(201);
    api.delete(&format!("{GROUP}/validatingadmissionpolicybindings/everywhere")).await.expect(200);
    api.post(DEPLOYMENTS, &deployment("one", 1)).await.expect(201);
}

#[tokio::test]
async fn warn_action_does_not_reject() {
    let api = Harness::start().await;
    let policy = json!({"validations": [{"expression": "false", "message": "not on a Friday"}]});
    create_bound_policy(&api, "Validating", &policy, &json!({"validationActions": ["Warn", "Audit"]})).await;
    let reply = api.post(DEPLOYMENTS, &deployment("one", 1)).await;
    let expected =
        "Validation failed for ValidatingAdmissionPolicy 'few' with binding 'everywhere': not on a Friday";
    assert!(reply.warnings.join("\n").contains(expected), "{:?}", reply.warnings);
    reply.expect(201);
}

#[tokio::test]
async fn policy_error_suggests_deleting_binding() {
    let api = Harness::start().await;
    let policy = json!({"paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "validations": [{"expression": "object.spec.replicas <= int(params.data.most)"}]});
    let params = json!({"paramRef": {"name": "limits", "parameterNotFoundAction": "Deny"}, "validationActions": ["Deny"]});
    create_bound_policy(&api, "Validating", &policy, &params).await;
    let error = api.post(DEPLOYMENTS, &deployment("one", 1)).await.expect_error(422);
    assert!(
        error.contains("no params found for policy binding with `Deny` parameterNotFoundAction"),
        "{error}"
    );
    assert!(error.contains("kubectl delete validatingadmissionpolicybinding everywhere"), "{error}");
    let maps = "/api/v1/namespaces/default/configmaps";
    api.post(maps, &json!({"metadata": {"name": "limits"}, "data": {"most": "2"}})).await.expect(201);
    api.post(DEPLOYMENTS, &deployment("one", 1)).await.expect(201);
    let error = api.post(DEPLOYMENTS, &deployment("three", 3)).await.expect_error(422);
    assert!(error.ends_with("failed expression: object.spec.replicas <= int(params.data.most)"), "{error}");
}

#[tokio::test]
async fn policy_is_type_checked_on_create_and_update() {
    let api = Harness::start().await;
    let mistyped = json!({"validations": [{"expression": "object.spec.replicas > '1'"}]});
    let created =
        create_bound_policy(&api, "Validating", &mistyped, &json!({"validationActions": ["Deny"]})).await;
    let warning = &created["status"]["typeChecking"]["expressionWarnings"][0];
    assert_eq!(warning["fieldRef"], "spec.validations[0].expression");
    let expected = "found no matching overload for '_>_' applied to '(int, string)'";
    assert!(warning["warning"].as_str().expect("a text").contains(expected), "{warning}");
    let right = json!({"spec": {"validations": [{"expression": "object.spec.replicas > 1"}]}});
    let changed =
        api.patch("merge", &format!("{GROUP}/validatingadmissionpolicies/few"), &right).await.expect(200);
    assert_eq!(changed["status"], json!({"observedGeneration": 2, "typeChecking": {}}));
}

#[tokio::test]
async fn mutation_runs_before_validation() {
    let api = Harness::start().await;
    let label = "Object{metadata: Object.metadata{annotations: {'mutated-by': 'admission-policy'}}}";
    let mutations = json!([{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": label}},
        {"patchType": "JSONPatch", "jsonPatch": {"expression":
            "[JSONPatch{op: 'replace', path: '/spec/replicas', value: object.spec.replicas + 1}]"}}]);
    let conditions = json!([{"name": "small", "expression": "object.spec.replicas < 3"}]);
    let policy =
        json!({"mutations": mutations, "reinvocationPolicy": "Never", "matchConditions": conditions});
    create_bound_policy(&api, "Mutating", &policy, &json!({})).await;
    let validating = json!({"validations": [{"expression": "object.spec.replicas > 1"}]});
    create_bound_policy(&api, "Validating", &validating, &json!({"validationActions": ["Deny"]})).await;
    let created = api.post(DEPLOYMENTS, &deployment("one", 1)).await.expect(201);
    assert_eq!(created["metadata"]["annotations"]["mutated-by"], "admission-policy");
    assert_eq!(created["spec"]["replicas"], 2);
    let large = api.post(DEPLOYMENTS, &deployment("large", 5)).await.expect(201);
    assert_eq!((&large["spec"]["replicas"], &large["metadata"]["annotations"]), (&json!(5), &Value::Null));
    let changed = api
        .patch("merge", &format!("{DEPLOYMENTS}/one"), &json!({"spec": {"paused": true}}))
        .await
        .expect(200);
    assert_eq!(changed["spec"]["replicas"], 3);
}

#[tokio::test]
async fn policy_can_deny_deletion() {
    let api = Harness::start().await;
    let policy = json!({"matchConstraints": rules(&json!(["DELETE"])), "validations": [
        {"expression": "object == null && oldObject.metadata.?labels.?keep.orValue('') != 'yes'", "message": "it is to stay", "reason": "Forbidden"}]});
    create_bound_policy(&api, "Validating", &policy, &json!({"validationActions": ["Deny"]})).await;
    let mut kept = deployment("kept", 1);
    kept["metadata"]["labels"] = json!({"keep": "yes"});
    api.post(DEPLOYMENTS, &kept).await.expect(201);
    api.post(DEPLOYMENTS, &deployment("other", 1)).await.expect(201);
    let error = api.delete(&format!("{DEPLOYMENTS}/kept")).await.expect_error(403);
    assert!(error.ends_with("denied request: it is to stay"), "{error}");
    api.delete(&format!("{DEPLOYMENTS}/other")).await.expect(200);
    api.delete(DEPLOYMENTS).await.expect_error(403);
    api.delete(&format!("{DEPLOYMENTS}/nobody")).await.expect(404);
}

#[tokio::test]
async fn policies_apply_to_subresources_and_connect() {
    let api = Harness::start().await;
    let resources = json!(["pods/binding", "pods/eviction", "pods/exec"]);
    let constraints = json!({"resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"],
        "resources": resources}]});
    let validations = json!([
        {"expression": "request.kind.kind != 'Binding' || object.target.name != 'full'", "message": "that node is full"},
        {"expression": "request.kind.kind != 'Eviction' || request.dryRun", "message": "nobody goes today"},
        {"expression": "request.operation != 'CONNECT' || object.command[0] != 'sh'", "message": "no shells", "reason": "Forbidden"}]);
    let policy = json!({"matchConstraints": constraints, "validations": validations});
    create_bound_policy(&api, "Validating", &policy, &json!({"validationActions": ["Deny"]})).await;
    api.post(PODS, &pod("p")).await.expect(201);
    let bind = async |node: &str| {
        let binding = json!({"metadata": {"name": "p"}, "target": {"name": node}});
        api.post(&format!("{PODS}/p/binding"), &binding).await
    };
    assert!(bind("full").await.expect_error(422).ends_with("denied request: that node is full"));
    bind("n1").await.expect(201);
    let evict = async |query: &str| {
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p"}});
        api.post(&format!("{PODS}/p/eviction{query}"), &eviction).await
    };
    assert!(evict("").await.expect_error(422).ends_with("denied request: nobody goes today"));
    evict("?dryRun=All").await.expect(201);
    let error = api.get(&format!("{PODS}/p/exec?command=sh&stdout=true")).await.expect_error(403);
    assert!(error.ends_with("denied request: no shells"), "{error}");
    // An admitted request then fails only because it is not an upgrade.
    api.get(&format!("{PODS}/p/exec?command=ls&stdout=true")).await.expect(400);
}

#[tokio::test]
async fn policy_is_reinvoked_after_webhook_mutation() {
    let api = Harness::start().await;
    let server = HookServer::start(|_, review| {
        let patch = json!([{"op": "replace", "path": "/spec/replicas", "value": 1}]);
        let patch = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, patch.to_string());
        json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": {
            "uid": review["request"]["uid"], "allowed": true, "patchType": "JSONPatch", "patch": patch}})
    })
    .await;
    let hook = json!({"metadata": {"name": "one"}, "webhooks": [{"name": "one.example.com", "sideEffects": "None",
        "clientConfig": server.client_config("/"), "admissionReviewVersions": ["v1"], "rules": [{"operations": ["CREATE"],
            "apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"]}]}]});
    api.post(&format!("{GROUP}/mutatingwebhookconfigurations"), &hook).await.expect(201);
    let expression =
        "Object{spec: Object.spec{replicas: object.spec.replicas < 2 ? 2 : object.spec.replicas}}";
    let mutations =
        json!([{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}}]);
    let policy = |reinvocation: &str| json!({"mutations": mutations, "reinvocationPolicy": reinvocation});
    create_bound_policy(&api, "Mutating", &policy("Never"), &json!({})).await;
    let created = api.post(DEPLOYMENTS, &deployment("once", 5)).await.expect(201);
    assert_eq!(created["spec"]["replicas"], 1);
    let path = format!("{GROUP}/mutatingadmissionpolicies/few");
    api.patch("merge", &path, &json!({"spec": {"reinvocationPolicy": "IfNeeded"}})).await.expect(200);
    let created = api.post(DEPLOYMENTS, &deployment("twice", 5)).await.expect(201);
    assert_eq!(created["spec"]["replicas"], 2);
}

#[tokio::test]
async fn types_of_custom_resources_are_checked_too() {
    let api = Harness::start().await;
    let schema = json!({"type": "object", "properties": {"spec": {"type": "object",
        "properties": {"size": {"type": "integer"}}}}});
    let definition = json!({"metadata": {"name": "shelves.db.example.com"}, "spec": {"group": "db.example.com",
        "scope": "Namespaced", "names": {"plural": "shelves", "kind": "Shelf"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]}});
    api.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await.expect(201);
    let constraints = json!({"resourceRules": [{"apiGroups": ["db.example.com"], "apiVersions": ["v1"],
        "operations": ["CREATE"], "resources": ["shelves"]}]});
    let validations =
        json!([{"expression": "object.spec.size > 1"}, {"expression": "object.spec.width > 1"}]);
    let policy = json!({"matchConstraints": constraints, "validations": validations});
    let created =
        create_bound_policy(&api, "Validating", &policy, &json!({"validationActions": ["Deny"]})).await;
    let warnings = created["status"]["typeChecking"]["expressionWarnings"].as_array().expect("warnings");
    assert_eq!((warnings.len(), &warnings[0]["fieldRef"]), (1, &json!("spec.validations[1].expression")));
    let warning = warnings[0]["warning"].as_str().expect("a text");
    assert!(
        warning.starts_with("db.example.com/v1, Kind=Shelf: ERROR: <input>:1:12: undefined field 'width'"),
        "{warning}"
    );
}

#[tokio::test]
async fn mutating_policy_names_a_new_object() {
    let api = Harness::start().await;
    let expression = "[JSONPatch{op: 'add', path: '/metadata/name', value: 'chosen'}]";
    let policy = json!({"mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": expression}}],
        "reinvocationPolicy": "Never"});
    create_bound_policy(&api, "Mutating", &policy, &json!({})).await;
    api.post(DEPLOYMENTS, &deployment("one", 1)).await.expect(201);
    api.get(&format!("{DEPLOYMENTS}/chosen")).await.expect(200);
}
