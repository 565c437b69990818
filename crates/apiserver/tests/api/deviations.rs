//! Small differences from upstream that docs/COMPATIBILITY.md lists, and that no other test is about.

use serde_json::{Value, json};

use crate::harness::{CONFIG_MAPS, Harness, PODS, pod};
use crate::samples::sample;

const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";

async fn made(api: &Harness, kind: &str) -> Value {
    let kind = registry::by_word(kind).expect("a kind");
    api.post(&crate::contract::collection(kind), &sample(kind)).await.expect(201)
}

#[tokio::test]
async fn answers_bear_no_number_for_an_audit() {
    let api = Harness::start().await;
    let answer = api.raw("GET", CONFIG_MAPS, &[], "").await;
    assert!(answer.status() == 200 && !answer.headers().contains_key("audit-id"));
}

#[tokio::test]
async fn half_a_character_is_no_text() {
    let api = Harness::start().await;
    let body = r#"{"metadata": {"name": "a"}, "data": {"a": "\ud800"}}"#;
    let headers = [("content-type", "application/json")];
    api.call("POST", CONFIG_MAPS, &headers, body.to_owned()).await.refused(400);
}

#[tokio::test]
async fn health_is_one_check() {
    let api = Harness::start().await;
    for path in ["/livez", "/livez/ping"] {
        api.get(path).await.expect(200);
    }
    api.get("/livez/etcd").await.refused(404);
}

#[tokio::test]
async fn an_account_that_would_have_its_secrets_listed_holds_no_pod_to_that() {
    let api = Harness::start().await;
    let account = json!({"metadata": {"name": "a", "annotations": {"kubernetes.io/enforce-mountable-secrets": "true"}}});
    api.post(ACCOUNTS, &account).await.expect(201);
    let mut pod = pod("p");
    pod["spec"]["serviceAccountName"] = "a".into();
    pod["spec"]["volumes"] = json!([{"name": "s", "secret": {"secretName": "another"}}]);
    api.post(PODS, &pod).await.expect(201);
}

#[tokio::test]
async fn a_token_that_was_taken_from_its_secret_stays_away() {
    const SECRETS: &str = "/api/v1/namespaces/default/secrets";
    let api = Harness::start().await;
    api.post(ACCOUNTS, &json!({"metadata": {"name": "a"}})).await.expect(201);
    let secret = json!({"metadata": {"name": "s", "annotations": {"kubernetes.io/service-account.name": "a"}},
        "type": "kubernetes.io/service-account-token"});
    api.post(SECRETS, &secret).await.expect(201);
    let emptied = api.patch("merge", &format!("{SECRETS}/s"), &json!({"data": null})).await.expect(200);
    assert_eq!(emptied["data"], Value::Null);
}

#[tokio::test]
async fn kinds_that_nothing_acts_on_say_less_of_themselves() {
    let api = Harness::start().await;
    assert_eq!(made(&api, "priorityclasses").await["metadata"]["generation"], Value::Null);
}

#[tokio::test]
async fn an_autoscaler_begins_without_figures() {
    let api = Harness::start().await;
    let scaler = made(&api, "hpa").await;
    assert!(scaler["status"].get("currentMetrics").is_none(), "{scaler}");
}

#[tokio::test]
async fn metrics_are_told_in_one_form() {
    let api = Harness::start().await;
    let answer = api.raw("GET", "/metrics", &[("accept", "text/plain;version=0.0.4")], "").await;
    let form = answer.headers()["content-type"].to_str().expect("text");
    assert!(form.starts_with("application/openmetrics-text"), "{form}");
}
