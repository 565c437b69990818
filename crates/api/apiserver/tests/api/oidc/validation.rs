//! Tests the errors for invalid AuthenticationConfigurations.

use apiserver::AuthenticationConfig;
use apiserver::settings::SettingsFile;
use serde_json::{Value, json};

use super::config;
use super::provider::patched;

/// Changes to a valid entry of `jwt`, and the start of each error.
const CASES: &str = r#"
issuer: {url: "http://a"} => issuer.url: "http://a" is invalid
issuer: {url: "https://u:secret@a"} => issuer.url: "…@a" is invalid
issuer: {url: "https://a?b"} => issuer.url
issuer: {url: "https://kubernetes.default.svc.cluster.local"} => issuer.url: this is the issuer of service
issuer: {discoveryURL: "https://a/"} => issuer.discoveryURL: it equals url
issuer: {discoveryURL: "http://b"} => issuer.discoveryURL
issuer: {certificateAuthority: /etc/ca.pem} => issuer.certificateAuthority
issuer: {audiences: []} => issuer.audiences: list
issuer: {audiences: a} => issuer.audiences: invalid type
issuer: {audiences: [a, b]} => issuer.audienceMatchPolicy
issuer: {egressSelectorType: cluster} => issuer.egressSelectorType
userValidationRule: [] => userValidationRule: unknown field
claimMappings: null => claimMappings.username: set claim or expression
claimMappings: {username: {claim: sub}} => claimMappings.username.prefix
claimMappings: {username: {claim: sub, prefix: ""}} => claimMappings.username: remove
claimMappings: {username: {expression: "claims.?email.orValue('')"}} => claimMappings.username.expression: claims.email may
claimMappings: {groups: {expression: "claims."}} => claimMappings.groups.expression: "claims." does not compile
claimMappings: {uid: {claim: sub, prefix: a}} => claimMappings.uid.prefix
claimMappings: {extra: [{key: authentication.kubernetes.io/node-name, valueExpression: claims.a}]} => claimMappings.extra[0].key
claimMappings: {extra: [{key: a.org/b}]} => claimMappings.extra[0].valueExpression
claimValidationRules: [{claim: a, expression: "true"}] => claimValidationRules[0]: set either
claimValidationRules: [{expression: "1"}] => claimValidationRules[0].expression: "1" must evaluate to a bool
userValidationRules: [{expression: "user.name == ''"}] => userValidationRules[0].expression"#;

#[test]
fn error_names_the_invalid_field() {
    let check = |patch: Value, expected: &str| {
        let error = AuthenticationConfig::parse(&config(patch)).err().unwrap_or_default();
        assert!(error.starts_with(expected) && !error.contains('\n'), "{expected}: {error}");
    };
    let entry = json!({"issuer": {"url": "https://a", "audiences": ["a"]}, "userValidationRules": null,
        "claimMappings": {"username": {"expression": "claims.email_alias"}}});
    let beta = config(json!({"apiVersion": "apiserver.config.k8s.io/v1beta1", "jwt": [entry]}));
    assert_eq!(AuthenticationConfig::parse(&beta).err(), None);
    for (patch, expected) in CASES.trim().lines().map(|line| line.split_once(" => ").unwrap()) {
        let patch = apimachinery::yaml::parse(patch).unwrap().remove(0);
        check(json!({"jwt": [patched(entry.clone(), patch)]}), &format!("jwt[0].{expected}"));
    }
    check(json!({"jwt": [entry, entry]}), r#"jwt[1]: "https://a" is listed twice"#);
    check(json!({"jwt": vec![entry; 65]}), "jwt: list at most 64");
    check(json!({"apiVersion": "v1"}), "apiVersion");
    check(json!({"anonymous": {"conditions": [{"path": "/livez"}]}}), "anonymous.conditions");
    check(Value::Null, "expected one YAML document");
}
