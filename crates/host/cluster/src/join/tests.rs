//! Tests joining over TLS on loopback, with a real API server and a node data directory.

use std::sync::Arc;

use datadir::Instance;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use kube::Client;
use serde_json::{Value, json};

use super::*;
use crate::test_api::TestApi;

/// A server that nodes can join.
struct Server {
    admin: Client,
    address: String,
    ca_hash: String,
    _dir: tempfile::TempDir,
}

impl Server {
    async fn start() -> Self {
        let TestApi { api, pki, admin, dir } = TestApi::start().await;
        let listener = apiserver::bind(([127, 0, 0, 1], 0).into()).await.expect("a free port");
        let address = format!("https://{}", listener.local_addr().expect("bound"));
        let server = api.clone();
        let signer = api.clone();
        let certificates = Arc::clone(&pki);
        tokio::spawn(async move { signer.sign_certificates(&certificates).await });
        let ca_hash = ca_discovery::hash_of_pem(&pki.ca_pem());
        tokio::spawn(async move { server.serve(listener, &pki, std::future::pending()).await });
        Self { admin, address, ca_hash, _dir: dir }
    }

    async fn send(&self, method: Method, path: &str, body: &Value) -> Value {
        informers::send_json(&self.admin, method, path, body).await.expect("done")
    }

    /// Creates a token that is valid for `minutes`, and returns its join configuration.
    async fn create_token(&self, id: &str, minutes: i64) -> JoinConfig {
        let expiry = Timestamp::now() + SignedDuration::from_mins(minutes);
        let secret = json!({"metadata": {"name": format!("bootstrap-token-{id}")}, "type": "bootstrap.kubernetes.io/token",
            "stringData": {"token-id": id, "token-secret": "0123456789abcdef", "expiration": expiry.to_string(),
                "usage-bootstrap-authentication": "true"}});
        self.send(Method::POST, "/api/v1/namespaces/kube-system/secrets", &secret).await;
        self.join_config(id, &self.ca_hash)
    }

    fn join_config(&self, id: &str, ca_hash: &str) -> JoinConfig {
        JoinConfig::parse(&self.address, &format!("{id}.0123456789abcdef.{ca_hash}")).expect("an invitation")
    }
}

fn new_instance() -> (tempfile::TempDir, Instance) {
    let dir = tempfile::tempdir().expect("a folder");
    let instance = Instance::open(dir.path()).expect("a data directory");
    (dir, instance)
}

async fn join_error(config: &JoinConfig, name: &str) -> String {
    let (_dir, instance) = new_instance();
    let message = bootstrap_node(config, name, &instance).await.err().expect("refused").to_string();
    assert!(!instance.role().is_agent(), "nothing is kept");
    message
}

#[tokio::test]
async fn node_joins_renews_certificate_and_is_rejected_after_removal() {
    let server = Server::start().await;
    let config = server.create_token("abcdef", 60).await;
    let (_dir, instance) = new_instance();
    let joined = bootstrap_node(&config, "b", &instance).await.expect("joined");
    assert!(instance.role().is_agent());
    joined.check().await.expect("known");
    assert_eq!(joined.service_cidr().await.expect("a range").to_string(), "10.43.0.0/16");
    let secrets = informers::send_json(&joined.client, Method::GET, "/api/v1/secrets", &Value::Null).await;
    assert!(
        matches!(secrets, Err(kube::Error::Api(status)) if status.code == 403),
        "not everybody's Secrets"
    );
    assert!(join_error(&config, "b").await.contains("node b already exists"));

    let before = std::fs::read(instance.kubeconfig()).expect("a file");
    joined.renew_now().await.expect("renewed");
    assert_ne!(std::fs::read(instance.kubeconfig()).expect("a file"), before);
    joined.check().await.expect("known by the new certificate, too");

    let reopened = Membership::open(&instance).await.expect("what was kept");
    server.send(Method::DELETE, "/api/v1/nodes/b", &json!({})).await;
    let removed = reopened.check().await.expect_err("removed").to_string();
    assert!(removed.contains("node b was removed from"), "{removed}");
    assert!(reopened.removed.is_cancelled());
    // The name can be reused, and the old certificate stays invalid.
    let (_dir, other) = new_instance();
    bootstrap_node(&config, "b", &other).await.expect("joined");
    reopened.check().await.expect_err("still removed");
}

#[tokio::test]
async fn token_of_another_cluster_is_rejected_unless_it_replaces_the_nodes_server() {
    let own = Server::start().await;
    let other = Server::start().await;
    let own_token = own.create_token("abcdef", 60).await;
    let other_token = other.create_token("abcdef", 60).await;
    let (_dir, instance) = new_instance();
    assert!(!needs_new_credentials(&instance, &other_token).await.expect("not a member yet"));
    bootstrap_node(&own_token, "b", &instance).await.expect("joined");
    assert!(!needs_new_credentials(&instance, &own_token).await.expect("its own cluster"));
    let error =
        needs_new_credentials(&instance, &other_token).await.expect_err("another cluster").to_string();
    assert!(error.contains(&format!("belongs to another cluster than {}", other.address)), "{error}");
    own.send(Method::DELETE, "/api/v1/nodes/b", &json!({})).await;
    needs_new_credentials(&instance, &other_token).await.expect("a removed node may join any cluster");

    instance.save_servers(&[other.address.trim_start_matches("https://").to_owned()]).expect("saved");
    assert!(needs_new_credentials(&instance, &other_token).await.expect("a new CA at a known address"));
    let unproven = other.join_config("abcdef", &"ab".repeat(32));
    assert!(!needs_new_credentials(&instance, &unproven).await.expect("the server did not issue the token"));
}

#[tokio::test]
async fn join_failures_have_specific_messages() {
    let server = Server::start().await;
    let config = server.create_token("abcdef", 60).await;
    let expired = server.create_token("ghijkl", -1).await;
    assert!(join_error(&expired, "b").await.contains("no longer accepts this token"));
    let unknown = server.join_config("mnopqr", &server.ca_hash);
    assert!(join_error(&unknown, "b").await.contains("no longer accepts this token"));
    let wrong_ca = server.join_config("abcdef", &"ab".repeat(32));
    assert!(join_error(&wrong_ca, "b").await.contains("is not the server that the token is from"));
    let mut unreachable = config;
    let free =
        std::net::TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a free port");
    unreachable.server = join_config::Address(format!("https://{free}").parse().expect("an address"));
    assert!(join_error(&unreachable, "b").await.contains("cannot connect to"));
}
