use serde_json::{Value, json};

use crate::field::{FieldError, Path};
use crate::structural::{Structural, check_schema};

/// A kind with a list of ports that are told apart by name, and these rules about its spec.
fn schema(rules: &Value) -> Value {
    json!({"type": "object", "properties": {"spec": {"type": "object", "x-kubernetes-validations": rules, "properties": {
        "x": {"type": "integer"}, "y": {"type": "integer"}, "name": {"type": "string"},
        "port": {"x-kubernetes-int-or-string": true},
        "tags": {"type": "array", "items": {"type": "string"}},
        "ports": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
            "items": {"type": "object", "required": ["name"], "properties": {
                "name": {"type": "string"},
                "number": {"type": "integer", "x-kubernetes-validations": [
                    {"rule": "self >= oldSelf", "message": "numbers only grow"}, {"rule": "self < 100"}]}}}},
    }}}})
}

fn object(spec: &Value) -> Value {
    json!({"apiVersion": "example.com/v1", "kind": "A", "metadata": {"name": "a"}, "spec": spec})
}

fn refused(rules: &Value, new: &Value, old: Option<&Value>) -> Vec<String> {
    let schema = Structural::new(&schema(rules));
    let old = old.map(object);
    schema.validate(&object(new), old.as_ref()).iter().map(ToString::to_string).collect()
}

#[test]
fn rules_refuse_in_the_words_that_they_say() {
    let check = |rule: Value, spec: Value, expect: &[&str]| {
        assert_eq!(refused(&json!([rule]), &spec, None), expect, "{rule} {spec}");
    };
    let sum = json!({"rule": "self.x + self.y > 0"});
    check(sum.clone(), json!({"x": 1, "y": 0}), &[]);
    check(
        sum.clone(),
        json!({"x": 0, "y": 0}),
        &["spec: Invalid value: \"object\": failed rule: self.x + self.y > 0"],
    );
    let missing = "spec: Invalid value: \"object\": no such key: y evaluating rule: self.x + self.y > 0";
    check(sum, json!({"x": 0}), &[missing]);
    let told =
        json!({"rule": "self.x > 3", "message": "too few", "messageExpression": "'x is ' + string(self.x)"});
    check(told, json!({"x": 2}), &["spec: Invalid value: \"object\": x is 2"]);
    let broken = json!({"rule": "self.x > 3", "message": "too few", "messageExpression": "self.name"});
    check(broken, json!({"x": 2}), &["spec: Invalid value: \"object\": too few"]);
    let placed = json!({"rule": "has(self.name)", "message": "it needs one", "reason": "FieldValueRequired", "fieldPath": ".name"});
    check(placed, json!({}), &["spec.name: Required value: it needs one"]);
    let either = json!({"rule": "type(self.port) == string ? self.port.endsWith('x') : self.port > 0"});
    check(either.clone(), json!({"port": "8x"}), &[]);
    check(either.clone(), json!({"port": 8}), &[]);
    check(
        either,
        json!({"port": "8"}),
        &[
            "spec: Invalid value: \"object\": failed rule: type(self.port) == string ? self.port.endsWith('x') : self.port > 0",
        ],
    );
    check(
        json!({"rule": "true"}),
        json!({"x": "a"}),
        &[
            r#"spec.x: Invalid value: "string": spec.x in body must be of type integer: "string""#,
            "<nil>: Invalid value: null: some validation rules were not checked because the object was invalid; correct the \
         existing errors to complete validation",
        ],
    );
}

#[test]
fn rules_about_changes_are_asked_where_there_was_something() {
    let check = |rule: Value, new: Value, old: Option<Value>, expect: usize| {
        let found = refused(&json!([rule]), &new, old.as_ref());
        assert_eq!(found.len(), expect, "{new} after {old:?}: {found:?}");
    };
    let fixed = json!({"rule": "self.x == oldSelf.x"});
    check(fixed.clone(), json!({"x": 2}), None, 0);
    check(fixed.clone(), json!({"x": 2}), Some(json!({"x": 2})), 0);
    check(fixed, json!({"x": 2}), Some(json!({"x": 1})), 1);
    let optional = json!({"rule": "oldSelf.hasValue() || self.x == 1", "optionalOldSelf": true});
    check(optional.clone(), json!({"x": 2}), None, 1);
    check(optional, json!({"x": 2}), Some(json!({"x": 1})), 0);
    let ports = |a: i64, b: i64| json!({"ports": [{"name": "b", "number": b}, {"name": "a", "number": a}]});
    let before = json!({"ports": [{"name": "a", "number": 5}]});
    check(json!({"rule": "true"}), ports(6, 1), Some(before.clone()), 0);
    check(json!({"rule": "true"}), ports(4, 1), Some(before), 1);
}

#[test]
fn what_was_wrong_before_stays_writable_until_it_is_touched() {
    let rules = json!([{"rule": "self.x > 3"}]);
    let check = |new: Value, old: Value, expect: usize| {
        assert_eq!(refused(&rules, &new, Some(&old)).len(), expect, "{new} after {old}");
    };
    check(json!({"x": 1}), json!({"x": 1}), 0);
    check(json!({"x": 1, "y": 1}), json!({"x": 1}), 1);
    let ports = |number: i64| json!({"x": 4, "ports": [{"name": "a", "number": number}]});
    check(ports(200), ports(200), 0);
    check(ports(201), ports(200), 1);
}

#[test]
fn a_rule_that_costs_too_much_ends_and_says_so() {
    let rules = json!([{"rule": "self.tags.all(a, self.tags.all(b, self.tags.all(c, a + b != c)))", "message": "no"}]);
    let found = refused(&rules, &json!({"tags": vec!["x"; 1000]}), None);
    assert_eq!(
        found,
        [
            "spec: Invalid value: \"object\": 'operation cancelled: actual cost limit exceeded': no further validation rules \
         will be run due to call cost exceeds limit for rule: no",
        ]
    );
}

#[test]
fn a_definition_with_rules_that_make_no_sense_is_refused() {
    let path = Path::new("openAPIV3Schema");
    let check = |rule: Value, expect: &[&str]| {
        let found: Vec<String> =
            check_schema(&schema(&json!([rule])), &path).iter().map(FieldError::to_string).collect();
        let at = "openAPIV3Schema.properties[spec].x-kubernetes-validations[0].";
        let expect: Vec<String> = expect.iter().map(|words| format!("{at}{words}")).collect();
        assert_eq!(found, expect, "{rule}");
    };
    check(json!({"rule": "self.x > 0"}), &[]);
    check(
        json!({"rule": "self.z == 100"}),
        &[
            "rule: Invalid value: {\"rule\":\"self.z == 100\"}: compilation failed: ERROR: <input>:1:5: undefined field 'z'\n | \
         self.z == 100\n | ....^",
        ],
    );
    check(
        json!({"rule": "self.x"}),
        &["rule: Invalid value: {\"rule\":\"self.x\"}: cel expression must evaluate to a bool"],
    );
    check(json!({"rule": " "}), &["rule: Required value: rule is not specified"]);
    check(
        json!({"rule": "true", "message": "a\nb"}),
        &["message: Invalid value: \"a\\nb\": message must not contain line breaks"],
    );
    check(
        json!({"rule": "true", "reason": "Nope"}),
        &[
            "reason: Unsupported value: \"Nope\": supported values: \"FieldValueDuplicate\", \"FieldValueForbidden\", \
         \"FieldValueInvalid\", \"FieldValueRequired\"",
        ],
    );
    check(
        json!({"rule": "true", "fieldPath": ".nope"}),
        &[
            "fieldPath: Invalid value: \".nope\": fieldPath must be a valid path: does not refer to a valid field",
        ],
    );
    check(
        json!({"rule": "true", "fieldPath": ".ports[0]"}),
        &[
            "fieldPath: Invalid value: \".ports[0]\": fieldPath must be a valid path: expected single quoted string but got 0",
        ],
    );
    check(
        json!({"rule": "true", "optionalOldSelf": true}),
        &["optionalOldSelf: Invalid value: true: may not be set if oldSelf is not used in rule"],
    );
    let mut unmatched = schema(&json!([]));
    unmatched["properties"]["spec"]["properties"]["tags"]["items"]["x-kubernetes-validations"] =
        json!([{"rule": "self == oldSelf"}]);
    let found = check_schema(&unmatched, &path);
    assert!(
        found[0].detail.ends_with("within openAPIV3Schema.properties[spec].properties[tags]"),
        "{found:?}"
    );
    let mut wrong = schema(&json!([]));
    wrong["properties"]["spec"]["properties"]["x"] =
        json!({"type": "integer", "default": 1, "x-kubernetes-validations": [{"rule": "self > 1"}]});
    let found: Vec<String> = check_schema(&wrong, &path).iter().map(ToString::to_string).collect();
    assert_eq!(
        found,
        [
            "openAPIV3Schema.properties[spec].properties[x].default: Invalid value: \"integer\": failed rule: self > 1",
        ]
    );
}
