//! Tests of issuing, authenticating and invalidating service account tokens.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::harness::{CONFIG_MAPS, Harness, PODS, pod};

const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const TOKEN: &str = "/api/v1/namespaces/default/serviceaccounts/robot/token";
const REVIEWS: &str = "/apis/authentication.k8s.io/v1/tokenreviews";
const API: &str = "https://kubernetes.default.svc.cluster.local";

async fn with_account() -> Harness {
    let api = Harness::start().await;
    api.post(ACCOUNTS, &json!({"metadata": {"name": "robot"}})).await.expect(201);
    api
}

async fn token(api: &Harness, spec: Value) -> String {
    let created = api.post(TOKEN, &json!({"spec": spec})).await.expect(201);
    created["status"]["token"].as_str().expect("a token").to_owned()
}

/// Sends a GET with only this bearer token and returns the status code and message.
async fn get_with_token(api: &Harness, token: &str, path: &str) -> (u16, String) {
    let bearer = format!("Bearer {token}");
    let headers = [("authorization", bearer.as_str())];
    let reply = api.call_as("system:anonymous", &["system:unauthenticated"], "GET", path, &headers, "").await;
    (reply.code, reply.body["message"].as_str().unwrap_or_default().to_owned())
}

async fn review_token(api: &Harness, spec: Value) -> Value {
    api.post(REVIEWS, &json!({"spec": spec})).await.expect(201)["status"].clone()
}

fn claims(token: &str) -> Value {
    let claims = token.split('.').nth(1).expect("three parts");
    serde_json::from_slice(&BASE64.decode(claims).expect("base64")).expect("JSON")
}

fn bound_to(name: &str) -> Value {
    json!({"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": name}})
}

async fn robot_pod(api: &Harness) -> Value {
    let mut robot = pod("p");
    robot["spec"]["serviceAccountName"] = "robot".into();
    robot["spec"]["nodeName"] = "n1".into();
    api.post(PODS, &robot).await.expect(201)
}

#[tokio::test]
async fn token_has_permissions_of_its_service_account() {
    let api = with_account().await;
    let token = token(&api, json!({})).await;
    let (code, message) = get_with_token(&api, &token, CONFIG_MAPS).await;
    assert_eq!(code, 403);
    assert!(message.contains("User \"system:serviceaccount:default:robot\" cannot list"), "{message}");
    let binding = json!({"metadata": {"name": "b"}, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "ServiceAccount", "name": "robot"}]});
    api.post("/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings", &binding)
        .await
        .expect(201);
    assert_eq!(get_with_token(&api, &token, CONFIG_MAPS).await.0, 200);
    assert_eq!(get_with_token(&api, &token, "/api/v1/configmaps").await.0, 403);
    // Every service account may read the issuer discovery endpoints.
    assert_eq!(get_with_token(&api, &token, "/openid/v1/jwks").await.0, 200);
    assert_eq!(get_with_token(&api, &token, "/.well-known/openid-configuration").await.0, 200);
}

#[tokio::test]
async fn legacy_token_is_valid_until_secret_is_deleted() {
    const SECRETS: &str = "/api/v1/namespaces/default/secrets";
    let api = Harness::start().await;
    api.api.publish_ca("CERTIFICATE").await.expect("it is stored");
    let secret = json!({"metadata": {"name": "s", "annotations": {"kubernetes.io/service-account.name": "robot"}},
        "type": "kubernetes.io/service-account-token"});
    let error = api.post(SECRETS, &secret).await.expect_error(403);
    assert!(error.contains("serviceaccount \"robot\", which does not exist: create that first"), "{error}");
    let account = api.post(ACCOUNTS, &json!({"metadata": {"name": "robot"}})).await.expect(201);
    let created = api.post(SECRETS, &secret).await.expect(201);
    assert_eq!(
        created["metadata"]["annotations"]["kubernetes.io/service-account.uid"],
        account["metadata"]["uid"]
    );
    assert_eq!(created["metadata"]["ownerReferences"][0]["uid"], account["metadata"]["uid"]);
    let secret_data = |key: &str| {
        let text = created["data"][key].as_str().expect("a key of the Secret");
        String::from_utf8(BASE64_STANDARD.decode(text).expect("base64")).expect("text")
    };
    assert_eq!((&*secret_data("namespace"), &*secret_data("ca.crt")), ("default", "CERTIFICATE"));
    let (code, message) = get_with_token(&api, &secret_data("token"), CONFIG_MAPS).await;
    assert_eq!(code, 403);
    assert!(message.contains("User \"system:serviceaccount:default:robot\" cannot list"), "{message}");
    api.delete(&format!("{SECRETS}/s")).await.expect(200);
    assert_eq!(get_with_token(&api, &secret_data("token"), CONFIG_MAPS).await.0, 401);
}

#[tokio::test]
async fn legacy_token_must_match_its_secret() {
    const SECRET: &str = "/api/v1/namespaces/default/secrets/s";
    const MERGE: &str = "merge";
    let api = with_account().await;
    let secret = json!({"metadata": {"name": "s", "annotations": {"kubernetes.io/service-account.name": "robot"}},
        "type": "kubernetes.io/service-account-token"});
    let created = api.post("/api/v1/namespaces/default/secrets", &secret).await.expect(201);
    let secret_data = created["data"]["token"].clone();
    let token = BASE64_STANDARD.decode(secret_data.as_str().expect("a token")).expect("base64");
    let token = String::from_utf8(token).expect("text");
    let code_after = async |patch: Value| {
        api.patch(MERGE, SECRET, &patch).await.expect(200);
        get_with_token(&api, &token, CONFIG_MAPS).await.0
    };
    let invalid = "kubernetes.io/legacy-token-invalid-since";
    assert_eq!(code_after(json!({"metadata": {"labels": {invalid: "2026-01-01"}}})).await, 401);
    assert_eq!(
        code_after(json!({"metadata": {"labels": {invalid: null}}})).await,
        403,
        "robot may do nothing"
    );
    assert_eq!(code_after(json!({"data": {"token": "b3RoZXI="}})).await, 401);
    let account = |name: &str| json!({"metadata": {"annotations": {"kubernetes.io/service-account.name": name}}, "data": {"token": secret_data}});
    assert_eq!(code_after(account("other")).await, 401);
    assert_eq!(code_after(account("robot")).await, 403);
}

#[tokio::test]
async fn token_claims_match_upstream() {
    let api = with_account().await;
    let pod = robot_pod(&api).await;
    let token = token(&api, bound_to("p")).await;
    let claims = claims(&token);
    assert_eq!(claims["iss"], API);
    assert_eq!(claims["aud"], json!([API]));
    assert_eq!(claims["sub"], "system:serviceaccount:default:robot");
    assert_eq!(claims["exp"].as_i64().expect("exp") - claims["iat"].as_i64().expect("iat"), 3600);
    assert_eq!(claims["kubernetes.io"]["pod"], json!({"name": "p", "uid": pod["metadata"]["uid"]}));
    assert_eq!(claims["kubernetes.io"]["node"], json!({"name": "n1"}));
    let status = review_token(&api, json!({"token": token})).await;
    assert_eq!(status["authenticated"], true, "{status}");
    assert_eq!(status["audiences"], json!([API]));
    let extra = &status["user"]["extra"];
    assert_eq!(extra["authentication.kubernetes.io/pod-name"], json!(["p"]));
    assert_eq!(extra["authentication.kubernetes.io/node-name"], json!(["n1"]));
    let id = format!("JTI={}", claims["jti"].as_str().expect("an id"));
    assert_eq!(extra["authentication.kubernetes.io/credential-id"], json!([id]));
}

#[tokio::test]
async fn projected_token_expiration_is_extended_to_one_year() {
    let api = with_account().await;
    robot_pod(&api).await;
    let mut spec = bound_to("p");
    spec["expirationSeconds"] = 3607.into();
    let claims = claims(&token(&api, spec).await);
    let after = |claim: &Value| claim.as_i64().expect("a time") - claims["iat"].as_i64().expect("iat");
    assert_eq!(
        (after(&claims["exp"]), after(&claims["kubernetes.io"]["warnafter"])),
        (365 * 24 * 3600, 3607)
    );
}

#[tokio::test]
async fn token_for_other_audience_is_rejected() {
    let api = with_account().await;
    let token = token(&api, json!({"audiences": ["vault"]})).await;
    assert_eq!(get_with_token(&api, &token, CONFIG_MAPS).await, (401, "Unauthorized".to_owned()));
    let status = review_token(&api, json!({"token": token, "audiences": ["vault", "other"]})).await;
    assert_eq!((&status["authenticated"], &status["audiences"]), (&json!(true), &json!(["vault"])));
    let status = review_token(&api, json!({"token": token})).await;
    assert!(status["authenticated"].is_null() && status["error"].is_string(), "{status}");
}

#[tokio::test]
async fn deleting_bound_object_invalidates_token() {
    let api = with_account().await;
    robot_pod(&api).await;
    let (pod_token, account_token) = (token(&api, bound_to("p")).await, token(&api, json!({})).await);
    assert_eq!(get_with_token(&api, &pod_token, CONFIG_MAPS).await.0, 403);
    api.send("DELETE", &format!("{PODS}/p"), &json!({"gracePeriodSeconds": 0})).await.expect(200);
    assert_eq!(get_with_token(&api, &pod_token, CONFIG_MAPS).await.0, 401);
    let status = review_token(&api, json!({"token": pod_token})).await;
    assert_eq!(status["error"], "service account token has been invalidated");
    // A recreated pod has a different UID.
    robot_pod(&api).await;
    assert_eq!(get_with_token(&api, &pod_token, CONFIG_MAPS).await.0, 401);
    assert_eq!(get_with_token(&api, &account_token, CONFIG_MAPS).await.0, 403);
    api.delete(&format!("{ACCOUNTS}/robot")).await.expect(200);
    assert_eq!(get_with_token(&api, &account_token, CONFIG_MAPS).await.0, 401);
    api.post(ACCOUNTS, &json!({"metadata": {"name": "robot"}})).await.expect(201);
    assert_eq!(get_with_token(&api, &account_token, CONFIG_MAPS).await.0, 401);
}

#[tokio::test]
async fn invalid_token_is_unauthorized_on_all_paths() {
    let api = with_account().await;
    let good = token(&api, json!({})).await;
    let other = with_account().await;
    let foreign = token(&other, json!({})).await;
    for bad in ["x", "a.b.c", &good[..good.len() - 4], &foreign] {
        for path in [CONFIG_MAPS, "/healthz", "/version"] {
            assert_eq!(get_with_token(&api, bad, path).await.0, 401, "{bad} {path}");
        }
    }
    let other_scheme = [("authorization", "Basic YTpi")];
    let groups = &["system:unauthenticated"];
    let reply = api.call_as("system:anonymous", groups, "GET", "/version", &other_scheme, "").await;
    assert_eq!(reply.code, 200);
}

#[tokio::test]
async fn invalid_token_request_is_rejected_with_cause() {
    let api = with_account().await;
    api.post(PODS, &pod("other")).await.expect(201);
    let check = async |body: Value, code: u16, expect: &str| {
        let message = api.post(TOKEN, &body).await.expect_error(code);
        assert!(message.contains(expect), "{message}");
    };
    let spec = |spec: Value| json!({"spec": spec});
    check(
        spec(json!({"expirationSeconds": 599})),
        422,
        "spec.expirationSeconds: Invalid value: 599: may not specify a duration less than 10 minutes",
    )
    .await;
    check(
        spec(json!({"expirationSeconds": 1_i64 << 33})),
        422,
        "may not specify a duration larger than 2^32 seconds",
    )
    .await;
    check(
        json!({"metadata": {"name": "x"}, "spec": {}}),
        422,
        "metadata.name: Invalid value: \"x\": must match",
    )
    .await;
    check(spec(bound_to("gone")), 404, "pods \"gone\" not found").await;
    check(
        spec(bound_to("other")),
        400,
        "cannot bind token for serviceaccount \"robot\" to pod running with different serviceaccount name.",
    )
    .await;
    let reference = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"});
    check(
        spec(json!({"boundObjectRef": reference})),
        400,
        "cannot bind token to object of type apps/v1, Kind=Deployment",
    )
    .await;
    robot_pod(&api).await;
    let mut wrong = bound_to("p");
    wrong["boundObjectRef"]["uid"] = "another".into();
    check(
        spec(wrong),
        409,
        "the UID in the bound object reference (another) does not match the UID in record",
    )
    .await;
    let missing_path = "/api/v1/namespaces/default/serviceaccounts/gone/token";
    assert_eq!(
        api.post(missing_path, &json!({"spec": {}})).await.expect_error(404),
        "serviceaccounts \"gone\" not found"
    );
    assert_eq!(
        api.post(REVIEWS, &json!({"spec": {}})).await.expect_error(400),
        "token is required for TokenReview in authentication"
    );
}

#[tokio::test]
async fn token_request_with_stale_uid_is_rejected() {
    let api = with_account().await;
    let path = "/api/v1/namespaces/default/serviceaccounts/robot/token";
    let error = api.post(path, &json!({"metadata": {"uid": "former"}, "spec": {}})).await.expect_error(409);
    assert!(error.contains("the UID in the token request (former) does not match"), "{error}");
}
