//! Tests of CSR approval, authorization and signing.

use apiserver::pki::Pki;
use futures::StreamExt;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde_json::{Value, json};
use store::Store;

use crate::harness::Harness;

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

async fn with_request() -> Harness {
    let api = Harness::start().await;
    let request = json!({"metadata": {"name": "ada"},
        "spec": {"request": "eA==", "usages": ["client auth"], "signerName": "example.com/people"}});
    api.post(REQUESTS, &request).await.expect(201);
    api
}

fn with_condition(request: &Value, decision: &str) -> Value {
    let mut request = request.clone();
    let condition = json!({"type": decision, "status": "True", "reason": "ByHand", "message": "looks right"});
    let mut conditions = request["status"]["conditions"].as_array().cloned().unwrap_or_default();
    conditions.push(condition);
    request["status"]["conditions"] = conditions.into();
    request
}

#[tokio::test]
async fn a_request_is_approved_or_denied_once() {
    let api = with_request().await;
    let csr_path = format!("{REQUESTS}/ada");
    let mut approved = with_condition(&api.get(&csr_path).await.expect(200), "Approved");
    approved["spec"]["signerName"] = "example.com/others".into();
    approved["metadata"]["labels"] = json!({"a": "b"});
    let stored = api.put(&format!("{csr_path}/approval"), &approved).await.expect(200);
    let condition = &stored["status"]["conditions"][0];
    assert_eq!((&condition["type"], &condition["reason"]), (&json!("Approved"), &json!("ByHand")));
    assert!(condition["lastUpdateTime"].is_string() && condition["lastTransitionTime"].is_string());
    assert_eq!(stored["spec"]["signerName"], "example.com/people", "nothing else is written here");
    assert_eq!(stored["metadata"]["labels"], json!({"a": "b"}), "but the metadata");
    let annotation_patch = json!({"metadata": {"annotations": {"checked-by": "ada"}}});
    let stored = api.patch("merge", &format!("{csr_path}/approval"), &annotation_patch).await.expect(200);
    assert_eq!(stored["metadata"]["annotations"], annotation_patch["metadata"]["annotations"]);
    let error =
        api.put(&format!("{csr_path}/approval"), &with_condition(&stored, "Denied")).await.expect_error(422);
    assert!(
        error.contains(
            "status.conditions[1].type: Invalid value: \"Denied\": Approved and Denied conditions are mutually exclusive"
        ),
        "{error}"
    );
    assert_eq!(
        api.put(&csr_path, &with_condition(&stored, "Denied")).await.expect(200)["status"],
        stored["status"]
    );
}

#[tokio::test]
async fn status_subresource_cannot_change_approval() {
    let api = with_request().await;
    let status = format!("{REQUESTS}/ada/status");
    let csr = api.get(&status).await.expect(200);
    let error = api.put(&status, &with_condition(&csr, "Approved")).await.expect_error(422);
    assert!(error.contains("updates may not add a condition of type \"Approved\""), "{error}");
    let denied =
        api.put(&format!("{REQUESTS}/ada/approval"), &with_condition(&csr, "Denied")).await.expect(200);
    let mut undecided = denied.clone();
    undecided["status"]["conditions"] = json!([]);
    let error = api.put(&status, &undecided).await.expect_error(422);
    assert!(error.contains("updates may not remove a condition of type \"Denied\""), "{error}");
    let failed = with_condition(&denied, "Failed");
    assert_eq!(api.put(&status, &failed).await.expect(200)["status"]["conditions"][1]["type"], "Failed");
}

#[tokio::test]
async fn approving_and_signing_require_signer_permission() {
    let api = with_request().await;
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let role = |name: &str, verb: &str, resource: &str, resource_names: Value| {
        json!({"metadata": {"name": name}, "rules": [{"verbs": [verb], "apiGroups": ["certificates.k8s.io"],
            "resources": [resource], "resourceNames": resource_names}]})
    };
    for (subresource, verb) in [("approval", "approve"), ("status", "sign")] {
        let grants = [
            role(
                &format!("writes-{subresource}"),
                "update",
                &format!("certificatesigningrequests/{subresource}"),
                json!(null),
            ),
            role(verb, verb, "signers", json!(["example.com/*"])),
        ];
        let csr = api.get(&format!("{REQUESTS}/ada")).await.expect(200);
        let mut written = if subresource == "approval" { with_condition(&csr, "Approved") } else { csr };
        if subresource == "status" {
            written["status"]["certificate"] = "eA==".into();
        }
        let path = format!("{REQUESTS}/ada/{subresource}");
        let update = async || api.send_as("eve", &["system:authenticated"], "PUT", &path, &written).await;
        let errors = ["cannot update resource".to_owned(), format!("user not permitted to {verb}")];
        for (grant, error) in grants.into_iter().zip(errors) {
            let message = update().await.expect_error(403);
            assert!(message.contains(&error), "{message}");
            api.post(&format!("{rbac}/clusterroles"), &grant).await.expect(201);
            let binding = json!({"metadata": {"name": grant["metadata"]["name"]},
                "subjects": [{"kind": "User", "name": "eve"}],
                "roleRef": {"kind": "ClusterRole", "name": grant["metadata"]["name"]}});
            api.post(&format!("{rbac}/clusterrolebindings"), &binding).await.expect(201);
        }
        update().await.expect(200);
    }
}

/// Returns a base64-encoded PEM CSR for the user.
fn encoded_csr(name: &str, group: &str) -> String {
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.distinguished_name.push(DnType::OrganizationName, group);
    let key = KeyPair::generate().expect("a key");
    let pem = params.serialize_request(&key).and_then(|request| request.pem()).expect("a request");
    base64::Engine::encode(&base64::prelude::BASE64_STANDARD, pem)
}

#[tokio::test]
async fn manually_approved_csr_is_signed_or_marked_failed() {
    let api = Harness::start().await;
    let dir = tempfile::tempdir().expect("a folder");
    let pki = Pki::load_or_create(dir.path(), &[]).expect("certificates");
    let signer = api.api.clone();
    let signing = tokio::spawn(async move { signer.sign_certificates(&pki).await });
    for (name, group, outcome) in [("ada", "people", "certificate"), ("eve", "system:masters", "Failed")] {
        let request = json!({"metadata": {"name": name}, "spec": {"request": encoded_csr(name, group),
            "usages": ["client auth"], "signerName": "kubernetes.io/kube-apiserver-client"}});
        let csr = api.post(REQUESTS, &request).await.expect(201);
        let csr_path = format!("{REQUESTS}/{name}");
        let revision = api.store.revision();
        api.put(&format!("{csr_path}/approval"), &with_condition(&csr, "Approved")).await.expect(200);
        let mut changes = api.store.watch("/certificates.k8s.io/", revision).expect("a watch");
        loop {
            let status = api.get(&csr_path).await.expect(200)["status"].clone();
            if status["certificate"].is_string() || status["conditions"][1]["type"] == "Failed" {
                assert!(status.to_string().contains(outcome), "{name}: {status}");
                break;
            }
            changes.next().await.expect("the signer's word").expect("a change");
        }
    }
    signing.abort();
}

#[tokio::test]
async fn certificates_are_backdated_by_five_minutes() {
    let api = Harness::start().await;
    let dir = tempfile::tempdir().expect("a folder");
    let pki = Pki::load_or_create(dir.path(), &[]).expect("certificates");
    let signer = api.api.clone();
    let signing = tokio::spawn(async move { signer.sign_certificates(&pki).await });
    for (name, seconds, lifetime) in
        [("hour", Some(3600), 3900), ("day", Some(86400), 86400), ("year", None, 365 * 86400)]
    {
        let request = json!({"metadata": {"name": name}, "spec": {"request": encoded_csr(name, "people"),
            "usages": ["client auth"], "signerName": "kubernetes.io/kube-apiserver-client",
            "expirationSeconds": seconds}});
        let before = jiff::Timestamp::now().as_second();
        let created = api.post(REQUESTS, &request).await.expect(201);
        let mut events =
            api.watch(&format!("{REQUESTS}?watch=true&fieldSelector=metadata.name={name}")).await;
        api.put(&format!("{REQUESTS}/{name}/approval"), &with_condition(&created, "Approved"))
            .await
            .expect(200);
        let pem = loop {
            if let Some(encoded) = events.next().await.unwrap()["object"]["status"]["certificate"].as_str() {
                break base64::Engine::decode(&base64::prelude::BASE64_STANDARD, encoded).unwrap();
            }
        };
        let (_, pem) = x509_parser::pem::parse_x509_pem(&pem).unwrap();
        let validity = pem.parse_x509().unwrap().validity().clone();
        let (start, end) = (validity.not_before.timestamp(), validity.not_after.timestamp());
        assert!((before..=jiff::Timestamp::now().as_second()).contains(&(start + 300)), "{validity:?}");
        assert_eq!(end - start, lifetime, "{name}");
    }
    signing.abort();
}
