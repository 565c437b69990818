use apimachinery::apply::TypeInfo;
use apimachinery::cel::{Authorizer, AuthzCheck, Decision};
use apimachinery::schema::Schema;
use serde_json::json;

use super::*;

/// Lets everybody read.
struct Readers;

impl Authorizer for Readers {
    fn authorize(&self, question: &AuthzCheck<'_>) -> Decision {
        let reason =
            format!("{} {}/{} in {}", question.verb, question.group, question.resource, question.namespace);
        Decision { allowed: question.verb == "get", reason }
    }
}

fn deployment(replicas: i64) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "labels": {"app": "web"}},
        "spec": {"replicas": replicas, "template": {"spec": {"containers": [{"name": "a", "image": "a:1"}]}}}})
}

fn policy(spec: &Value) -> Value {
    let rules = json!({"resourceRules": [{"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE"],
        "resources": ["deployments"]}]});
    let mut policy = json!({"metadata": {"name": "p"}, "spec": {"matchConstraints": rules}});
    apimachinery::patch::merge::apply(&mut policy["spec"], spec);
    policy
}

fn seen<'a>(request: &'a Value, object: &'a Value, params: &'a Value) -> Seen<'a> {
    Seen { request, object, old_object: &Value::Null, namespace: &Value::Null, params, authorizer: &Readers }
}

fn request() -> Value {
    let resource = json!({"group": "apps", "version": "v1", "resource": "deployments"});
    json!({"requestResource": resource, "resource": resource, "namespace": "default", "name": "web",
        "operation": "CREATE", "userInfo": {"username": "ann", "groups": ["dev"]}, "dryRun": false})
}

fn judged(spec: &Value, object: &Value, params: &Value) -> Vec<String> {
    let (policy, request) = (Policy::read(&policy(spec)), request());
    policy.judge(&seen(&request, object, params)).into_iter().map(|denial| denial.message).collect()
}

#[test]
fn a_policy_says_what_it_has_against_an_object() {
    let check = |spec: Value, expect: &[&str]| {
        assert_eq!(judged(&spec, &deployment(1), &json!({"data": {"most": "3"}})), expect, "{spec}");
    };
    let one = |expression: &str| json!({"validations": [{"expression": expression}]});
    check(one("object.spec.replicas > 0"), &[]);
    check(one("object.spec.replicas > 1"), &["failed expression: object.spec.replicas > 1"]);
    check(
        one("request.userInfo.username == 'ann' && request.namespace == 'default' && !request.dryRun"),
        &[],
    );
    check(one("oldObject == null && namespaceObject == null"), &[]);
    check(one("authorizer.group('apps').resource('deployments').check('get').allowed()"), &[]);
    check(
        one("authorizer.requestResource.check('delete').allowed()"),
        &["failed expression: authorizer.requestResource.check('delete').allowed()"],
    );
    let missing = "expression 'object.spec.nope == 1' resulted in error: no such key: nope";
    check(one("object.spec.nope == 1"), &[missing]);
    check(json!({"validations": [{"expression": "object.spec.nope == 1"}], "failurePolicy": "Ignore"}), &[]);
    check(json!({"validations": [{"expression": "false", "message": "no"}]}), &["no"]);
    let told = json!([{"expression": "false", "message": "no", "messageExpression": "'has ' + string(object.spec.replicas)"}]);
    check(json!({"validations": told}), &["has 1"]);
    let variables = json!([{"name": "n", "expression": "object.spec.replicas"}, {"name": "twice", "expression": "variables.n * 2"}]);
    check(json!({"variables": variables, "validations": [{"expression": "variables.twice == 2"}]}), &[]);
    let params = json!({"paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "validations": [{"expression": "object.spec.replicas > int(params.data.most)"}]});
    check(params, &["failed expression: object.spec.replicas > int(params.data.most)"]);
    let conditions = json!([{"name": "others", "expression": "request.userInfo.username != 'ann'"}]);
    check(json!({"matchConditions": conditions, "validations": [{"expression": "false"}]}), &[]);
}

#[test]
fn conditions_leave_out_whom_they_do_not_mean() {
    let (request, object) = (request(), deployment(1));
    let check = |expressions: &[&str], expect: Result<bool, &str>| {
        let list: Vec<Value> =
            expressions.iter().map(|text| json!({"name": "a", "expression": text})).collect();
        let conditions = MatchConditions::of_webhook(&list.into());
        let found = conditions.hold(&seen(&request, &object, &Value::Null));
        assert_eq!(found, expect.map_err(str::to_owned), "{expressions:?}");
    };
    check(&[], Ok(true));
    check(&["object.spec.replicas == 1", "'dev' in request.userInfo.groups"], Ok(true));
    check(&["object.nope", "false"], Ok(false));
    check(&["object.nope"], Err("expression 'object.nope' resulted in error: no such key: nope"));
}

#[test]
fn mutations_merge_by_schema_or_patch() {
    let (request, object) = (request(), deployment(1));
    let types = TypeInfo::BuiltIn(Schema::builtin().gvk("apps/v1", "Deployment").expect("a type"));
    let mutated = |mutations: Value| {
        let policy = Policy::read(&policy(&json!({"mutations": mutations, "reinvocationPolicy": "Never"})));
        policy.mutate(&seen(&request, &object, &Value::Null), types)
    };
    let apply = |expression: &str| json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}});
    let patch = |expression: &str| json!({"patchType": "JSONPatch", "jsonPatch": {"expression": expression}});
    let made = mutated(json!([
        apply("Object{metadata: Object.metadata{annotations: {'by': 'policy'}}}"),
        apply("Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{
            containers: [Object.spec.template.spec.containers{name: 'b', image: object.metadata.annotations.by}]}}}}"),
        patch("[JSONPatch{op: 'add', path: '/metadata/labels/' + jsonpatch.escapeKey('a/b'), value: 'c'}]"),
    ]));
    let made = made.expect("an object");
    assert_eq!(made["metadata"]["annotations"], json!({"by": "policy"}));
    assert_eq!(made["metadata"]["labels"], json!({"app": "web", "a/b": "c"}));
    let images = made["spec"]["template"]["spec"]["containers"].as_array().expect("containers");
    assert_eq!(
        images.iter().map(|c| c["image"].as_str().expect("an image")).collect::<Vec<_>>(),
        ["a:1", "policy"]
    );
    let refused = |mutation: Value| mutated(json!([mutation])).expect_err("a refusal");
    assert!(
        refused(apply("Object{spec: Object.spec{selector: Object.spec.selector{matchLabels: {'a': 'b'}}}}"))
            .contains("may not mutate atomic arrays, maps or structs: .spec.selector")
    );
    assert!(refused(apply("Object{nope: 1}")).contains("field not declared in schema"));
    assert!(
        refused(patch("[JSONPatch{op: 'remove', path: '/nope'}]")).starts_with("error applying JSON Patch: ")
    );
}

#[test]
fn rules_selectors_and_bindings_say_what_is_meant() {
    let kind = crate::by_word("deployments").expect("a kind");
    let mut policies = Policies::default();
    policies.apply(VALIDATING, "p", Some(&policy(&json!({"validations": [{"expression": "true"}]}))));
    let bind = |spec: Value| {
        let mut binding =
            json!({"metadata": {"name": "b"}, "spec": {"policyName": "p", "validationActions": ["Deny"]}});
        apimachinery::patch::merge::apply(&mut binding["spec"], &spec);
        binding
    };
    let (object, namespace) = (deployment(1), json!({"metadata": {"labels": {"team": "a"}}}));
    let mut check = |operation: &str, subresource: &str, binding: Value, expect: usize| {
        policies.apply(VALIDATING_BINDINGS, "b", Some(&bind(binding.clone())));
        let subject = Subject {
            kind,
            operation,
            subresource,
            name: "web",
            new: &object,
            old: &Value::Null,
            namespace: &namespace,
        };
        assert_eq!(
            policies.concerned(Purpose::Validate, &subject).len(),
            expect,
            "{operation} {subresource} {binding}"
        );
        assert!(policies.concerned(Purpose::Mutate, &subject).is_empty());
    };
    check("CREATE", "", json!({}), 1);
    check("DELETE", "", json!({}), 0);
    check("UPDATE", "status", json!({}), 0);
    check("CREATE", "", json!({"policyName": "other"}), 0);
    let selects =
        |what: &str, value: &str| json!({"matchResources": {what: {"matchLabels": {"team": value}}}});
    check("CREATE", "", selects("namespaceSelector", "a"), 1);
    check("CREATE", "", selects("namespaceSelector", "b"), 0);
    check("CREATE", "", selects("objectSelector", "a"), 0);
    let excluded = json!([{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*"], "resourceNames": ["web"]}]);
    check("CREATE", "", json!({"matchResources": {"excludeResourceRules": excluded}}), 0);
}

#[test]
fn types_are_checked_against_the_kinds_that_rules_name() {
    let validations = json!([{"expression": "object.spec.replicas > '1'", "messageExpression": "'got ' + object.spec.replicas"}]);
    let checked = type_checking(&policy(&json!({"validations": validations})), &[]);
    let warnings = checked["expressionWarnings"].as_array().expect("warnings");
    let said =
        |at: usize| (warnings[at]["fieldRef"].as_str(), warnings[at]["warning"].as_str().expect("a text"));
    assert_eq!(said(0).0, Some("spec.validations[0].expression"));
    let expected = "apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for '_>_' applied to '(int, string)'";
    assert!(said(0).1.starts_with(expected), "{}", said(0).1);
    assert_eq!(said(1).0, Some("spec.validations[0].messageExpression"));
    assert!(said(1).1.contains("found no matching overload for '_+_' applied to '(string, int)'"));
    assert_eq!(
        type_checking(&policy(&json!({"validations": [{"expression": "object.spec.replicas > 1"}]})), &[]),
        json!({})
    );
}
