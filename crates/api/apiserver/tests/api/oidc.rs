//! Tests of OIDC tokens and anonymous requests under an AuthenticationConfiguration.

mod provider;
mod validation;

use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use ring::hmac;
use serde_json::{Value, json};

use self::provider::{DISCOVERY, Key, Provider, encode, patched};
use crate::harness::{Harness, PODS};

const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
const REVIEWS: &str = "/apis/authentication.k8s.io/v1/tokenreviews";
const UNSIGNED: &str = "not signed by a key of issuer";

fn config(patch: Value) -> String {
    patched(json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration"}), patch)
        .to_string()
}

async fn configure(api: &Harness, patch: Value) {
    api.delete(&format!("{SECRETS}/stead-settings")).await;
    let secret = json!({"metadata": {"name": "stead-settings"}, "stringData": {"authentication-config": config(patch)}});
    api.post(SECRETS, &secret).await.expect(201);
}

async fn start(entry: Value) -> (Harness, Provider) {
    let (api, provider) = (Harness::start().await, Provider::start().await);
    configure(&api, json!({"jwt": [provider.entry(entry)]})).await;
    (api, provider)
}

async fn review(api: &Harness, token: &str) -> Value {
    api.post(REVIEWS, &json!({"spec": {"token": token}})).await.expect(201)["status"].take()
}

async fn expect_user(api: &Harness, token: &str) -> Value {
    let mut status = review(api, token).await;
    assert_eq!(status["authenticated"], true, "{status}");
    status["user"].take()
}

async fn expect_rejected(api: &Harness, token: &str, reason: &str) {
    let status = review(api, token).await;
    assert!(status["error"].as_str().is_some_and(|error| error.contains(reason)), "{reason}: {status}");
}

/// Returns the status code of a GET. An empty token makes the request anonymous.
async fn get(api: &Harness, token: &str, path: &str) -> u16 {
    let headers = [("authorization", &*format!("Bearer {token}"))];
    api.call_as("system:anonymous", &["system:unauthenticated"], "GET", path, &headers, "").await.code
}

async fn advance(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

#[tokio::test]
async fn only_valid_claims_authenticate() {
    let (api, provider) = start(json!({})).await;
    let now = Timestamp::now().as_second();
    let token = provider.token(json!({"aud": ["other", "stead"], "groups": "dba", "nbf": now + 30}));
    let user = json!({"username": "sso:ann", "groups": ["sso:dba", "system:authenticated"]});
    assert_eq!(expect_user(&api, &token).await, user);
    assert_eq!([get(&api, &token, "/apis").await, get(&api, &token, PODS).await], [200, 403]);
    let foreign = api.post(REVIEWS, &json!({"spec": {"token": token, "audiences": ["other"]}})).await;
    assert_eq!(foreign.expect(201)["status"]["error"], "invalid bearer token");
    for (patch, reason) in [
        (json!({"exp": now - 1}), "the token expired"),
        (json!({"exp": null}), "exp is missing"),
        (json!({"nbf": now + 1000}), "not valid yet"),
        (json!({"aud": "other"}), r#"audience is not one of ["stead"]"#),
        (json!({"aud": []}), "audience"),
        (json!({"aud": null}), "aud is missing"),
        (json!({"iss": format!("{}/", provider.url)}), "invalid bearer token"),
        (json!({"email": null}), "email is missing"),
        (json!({"email": ""}), "username is empty"),
        (json!({"email_verified": false}), "not verified"),
        (json!({"email_verified": "true"}), "not verified"),
        (json!({"groups": [1]}), "not a string"),
        (json!({"_claim_names": {"groups": "source"}}), "is distributed"),
    ] {
        let token = provider.token(patch);
        expect_rejected(&api, &token, reason).await;
        assert_eq!(get(&api, &token, "/version").await, 401, "{reason}");
    }
    assert_eq!(provider.fetch_count(), 1);
}

#[tokio::test]
async fn only_the_signing_keys_of_the_issuer_are_trusted() {
    let (api, provider) = start(json!({})).await;
    let (claims, key, other) = (provider.claims(json!({})), &provider.key, Key::new("1"));
    provider.serve("/keys", json!({"keys": [patched(other.jwk(), json!({"use": "enc"})), key.jwk()]}));
    expect_user(&api, &key.sign_with_header(&json!({"alg": "ES256"}), &claims)).await;
    let secret = hmac::Key::new(hmac::HMAC_SHA256, key.public());
    for (token, reason) in [
        (encode(&json!({"alg": "none"}), &claims, |_| ""), "algorithm"),
        (encode(&json!({"alg": "HS256"}), &claims, |message| hmac::sign(&secret, message)), "algorithm"),
        (key.sign_with_header(&json!({"alg": "RS256"}), &claims), UNSIGNED),
        (key.sign_with_header(&json!({"alg": "ES256", "crit": ["new"]}), &claims), "malformed"),
        (other.sign(&claims), UNSIGNED),
        (other.sign_with_header(&json!({"alg": "ES256", "jwk": other.jwk()}), &claims), UNSIGNED),
    ] {
        expect_rejected(&api, &token, reason).await;
    }
}

#[tokio::test]
async fn expressions_map_and_validate_claims() {
    let entry = r#"
claimValidationRules:
- {claim: hd, requiredValue: example.com}
- {expression: claims.exp - claims.nbf <= 86400 && claims.nbf + 1.0 > 0, message: too long}
- expression: claims.?email_verified.orValue(true) == true
claimMappings:
  username: {claim: null, prefix: null, expression: claims.email + ":external"}
  groups: {claim: null, prefix: null, expression: 'claims.realm.roles.split(",")'}
  uid: {claim: sub}
  extra:
  - {key: example.com/domain, valueExpression: claims.hd}
  - {key: example.com/team, valueExpression: 'claims.?team.orValue("")'}
userValidationRules:
- {expression: "user.groups.all(group, !group.startsWith('system:'))", message: reserved}
- expression: user.extra["example.com/domain"] == ["example.com"]"#;
    let (api, provider) = start(apimachinery::yaml::parse(entry).unwrap().remove(0)).await;
    let claims =
        provider.claims(json!({"hd": "example.com", "realm": {"roles": "a,,b"}, "sub": "7", "jti": "x"}));
    assert_eq!(
        expect_user(&api, &provider.key.sign(&claims)).await,
        json!({"username": "ann:external", "uid": "7", "groups": ["a", "b", "system:authenticated"],
            "extra": {"example.com/domain": ["example.com"], "authentication.kubernetes.io/credential-id": ["JTI=x"]}})
    );
    for (patch, reason) in [
        (json!({"hd": null}), r#"hd must be "example.com""#),
        (json!({"nbf": 1}), "failed: too long"),
        (json!({"nbf": null}), "cannot evaluate"),
        (json!({"email_verified": false}), "email_verified"),
        (json!({"realm": {"roles": "system:masters"}}), "failed: reserved"),
    ] {
        expect_rejected(&api, &provider.key.sign(&patched(claims.clone(), patch)), reason).await;
    }
}

#[tokio::test]
async fn keys_follow_rotation_and_outlast_an_outage() {
    let (api, provider) = start(json!({})).await;
    let new_key = Key::new("2");
    let (old, new) = (provider.token(json!({})), new_key.sign(&provider.claims(json!({}))));
    provider.serve("/keys", Value::Null);
    expect_rejected(&api, &old, "responded with 500").await;
    provider.publish(&provider.key);
    join_all((0..10).map(|_| expect_user(&api, &old))).await;
    assert_eq!(provider.fetch_count(), 2, "concurrent requests share a fetch");
    provider.publish(&new_key);
    expect_user(&api, &new).await;
    expect_rejected(&api, &old, UNSIGNED).await;

    provider.serve("/keys", Value::Null);
    advance(Duration::from_mins(5)).await;
    configure(&api, json!({"jwt": [provider.entry(json!({"claimMappings": {"username": {"prefix": ""}}}))]}))
        .await;
    assert_eq!(expect_user(&api, &new).await["username"], "ann");

    provider.publish(&provider.key);
    advance(Duration::from_mins(5)).await;
    expect_rejected(&api, &new, UNSIGNED).await;
}

#[tokio::test]
async fn unknown_keys_cause_a_limited_number_of_fetches() {
    let (api, provider) = start(json!({})).await;
    let (key, started) = (Key::new("2"), std::time::Instant::now());
    let token = key.sign(&provider.claims(json!({})));
    for _ in 0..30 {
        expect_rejected(&api, &token, UNSIGNED).await;
    }
    assert!(provider.fetch_count() as u64 <= 5 + started.elapsed().as_secs() / 10);
    provider.publish(&key);
    advance(Duration::from_secs(10)).await;
    expect_user(&api, &token).await;
}

#[tokio::test]
async fn discovery_is_verified_and_issuers_are_separate() {
    let ((api, first), second) = (start(json!({})).await, Provider::start().await);
    for (patch, reason) in [
        (json!({"issuer": second.url}), "must match it exactly"),
        (json!({"jwks_uri": first.url.replace("https", "http")}), "scheme is not allowed"),
        (json!({"jwks_uri": format!("{}/keys", second.url)}), "invalid peer certificate"),
        (json!({"padding": "x".repeat(1 << 20)}), "exceeds 1Mi"),
    ] {
        first.serve(DISCOVERY, patched(first.discovery(), patch));
        expect_rejected(&api, &first.token(json!({})), reason).await;
    }
    first.serve(DISCOVERY, first.discovery());
    let public = format!("{}/public", second.url);
    second.serve("/internal", patched(second.discovery(), json!({"issuer": public})));
    let entry = second
        .entry(json!({"issuer": {"url": public, "discoveryURL": format!("{}/internal", second.url),
        "audiences": ["ci", "stead"], "audienceMatchPolicy": "MatchAny"}}));
    configure(&api, json!({"jwt": [first.entry(json!({})), entry]})).await;
    expect_user(&api, &first.token(json!({}))).await;
    expect_user(&api, &second.token(json!({"iss": public}))).await;
    expect_rejected(&api, &first.token(json!({"iss": public})), UNSIGNED).await;
    configure(&api, json!({"jwt": [entry]})).await;
    expect_rejected(&api, &first.token(json!({})), "invalid bearer token").await;
}

#[tokio::test]
async fn silent_provider_times_out_without_blocking_other_requests() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let (api, provider) = start(json!({"issuer": {"discoveryURL": url}})).await;
    let token = provider.token(json!({}));
    tokio::join!(expect_rejected(&api, &token, "timed out"), async {
        let connection = listener.accept().await.unwrap();
        assert_eq!(get(&api, "", "/readyz").await, 200);
        advance(Duration::from_secs(10)).await;
        connection
    });
}

#[tokio::test]
async fn anonymous_requests_are_limited_to_the_listed_paths() {
    let api = Harness::start().await;
    for (anonymous, expected) in [
        (Value::Null, [200, 200, 403]),
        (json!({"enabled": false}), [401; 3]),
        (json!({"enabled": true, "conditions": [{"path": "/version"}]}), [401, 200, 401]),
        (json!("invalid"), [200, 401, 401]),
    ] {
        configure(&api, json!({"anonymous": anonymous})).await;
        assert_eq!(join_all(["/livez", "/version", PODS].map(|path| get(&api, "", path))).await, expected);
    }
}
