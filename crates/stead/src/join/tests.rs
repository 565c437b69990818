//! Joining over TLS on loopback: a real API, and a machine with a data directory.

use std::sync::Arc;

use http::Method;
use jiff::{SignedDuration, Timestamp};
use kube::Client;
use serde_json::{Value, json};

use super::*;
use crate::instance::Instance;
use crate::test_api::TestApi;

/// A server that machines can join.
struct Server {
    admin: Client,
    address: String,
    authority: String,
    _dir: tempfile::TempDir,
}

impl Server {
    async fn start() -> Self {
        let TestApi { api, pki, admin, dir } = TestApi::start().await;
        let listener = apiserver::bind(([127, 0, 0, 1], 0).into()).await.expect("a free port");
        let address = format!("https://{}", listener.local_addr().expect("bound"));
        let (server, signer, certificates) = (api.clone(), api.clone(), Arc::clone(&pki));
        tokio::spawn(async move { signer.sign_certificates(&certificates).await });
        let authority = authority::hash_of_pem(&pki.ca_pem());
        tokio::spawn(async move { server.serve(listener, &pki, std::future::pending()).await });
        Self { admin, address, authority, _dir: dir }
    }

    async fn send(&self, method: Method, path: &str, body: &Value) -> Value {
        client::send_json(&self.admin, method, path, body).await.expect("done")
    }

    /// Makes a token that is good for so many minutes, and the invitation with it.
    async fn invite(&self, id: &str, minutes: i64) -> Invitation {
        let end = Timestamp::now() + SignedDuration::from_mins(minutes);
        let secret = json!({"metadata": {"name": format!("bootstrap-token-{id}")}, "type": "bootstrap.kubernetes.io/token",
            "stringData": {"token-id": id, "token-secret": "0123456789abcdef", "expiration": end.to_string(),
                "usage-bootstrap-authentication": "true"}});
        self.send(Method::POST, "/api/v1/namespaces/kube-system/secrets", &secret).await;
        self.invitation(id, &self.authority)
    }

    fn invitation(&self, id: &str, authority: &str) -> Invitation {
        Invitation::parse(&self.address, &format!("{id}.0123456789abcdef.{authority}"))
            .expect("an invitation")
    }
}

fn machine() -> (tempfile::TempDir, Instance) {
    let dir = tempfile::tempdir().expect("a folder");
    let instance = Instance::open(dir.path()).expect("a data directory");
    (dir, instance)
}

async fn refusal(invitation: &Invitation, name: &str) -> String {
    let (_dir, instance) = machine();
    let refused = enter(invitation, name, &instance).await.err().expect("refused").to_string();
    assert!(!instance.has_joined(), "nothing is kept");
    refused
}

#[tokio::test]
async fn a_machine_joins_renews_its_certificate_and_counts_until_its_node_is_removed() {
    let server = Server::start().await;
    let invitation = server.invite("abcdef", 60).await;
    let (_dir, instance) = machine();
    let joined = enter(&invitation, "b", &instance).await.expect("joined");
    assert!(instance.has_joined());
    joined.check().await.expect("known");
    assert_eq!(joined.service_cidr().await.expect("a range").to_string(), "10.43.0.0/16");
    let secrets = client::send_json(&joined.client, Method::GET, "/api/v1/secrets", &Value::Null).await;
    assert!(
        matches!(secrets, Err(kube::Error::Api(status)) if status.code == 403),
        "not everybody's Secrets"
    );
    assert!(refusal(&invitation, "b").await.contains("there is a node b already"));

    let before = std::fs::read(instance.kubeconfig()).expect("a file");
    joined.renew_now().await.expect("renewed");
    assert_ne!(std::fs::read(instance.kubeconfig()).expect("a file"), before);
    joined.check().await.expect("known by the new certificate, too");

    let again = Membership::open(&instance).await.expect("what was kept");
    server.send(Method::DELETE, "/api/v1/nodes/b", &json!({})).await;
    let removed = again.check().await.expect_err("removed").to_string();
    assert!(removed.contains("node b was removed from"), "{removed}");
    assert!(again.removed.is_cancelled());
    // The name is free, and the old certificate does not come to life again.
    let (_dir, other) = machine();
    enter(&invitation, "b", &other).await.expect("joined");
    again.check().await.expect_err("still removed");
}

#[tokio::test]
async fn each_reason_why_a_machine_cannot_join_is_one_sentence() {
    let server = Server::start().await;
    let invitation = server.invite("abcdef", 60).await;
    let ended = server.invite("ghijkl", -1).await;
    assert!(refusal(&ended, "b").await.contains("does not take this token any more"));
    let unknown = server.invitation("mnopqr", &server.authority);
    assert!(refusal(&unknown, "b").await.contains("does not take this token any more"));
    let stranger = server.invitation("abcdef", &"ab".repeat(32));
    assert!(refusal(&stranger, "b").await.contains("is not the server that the token is from"));
    let mut nobody = invitation;
    let free =
        std::net::TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a free port");
    nobody.server = invitation::Address(format!("https://{free}").parse().expect("an address"));
    assert!(refusal(&nobody, "b").await.contains("nobody answers at"));
}
