//! The credentials of a joined node: `DIR/kubeconfig`, with the server's address and the node's certificate.

mod renewal;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result, anyhow, bail};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use datadir::{Instance, Role, files};
use http::{Method, Request};
use informers::Informers;
use jiff::Timestamp;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use plan_core::storage::provisioner::{PROVISIONED_BY, PROVISIONER};
use rustls::pki_types::CertificateDer;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::certificate::Certificate;
use super::connector::{self, Servers};
use super::join_config::Address;
use super::responses;
use crate::clock::Skew;
use crate::dual_stack::{SERVICE_CIDR_PATH, ipv6_range};
use crate::settings::Ranges;

/// This node's membership in a cluster with a remote server.
pub struct Membership {
    /// The node's name.
    pub node: String,
    /// The server's URL.
    pub server: Address,
    /// A client that authenticates with the node's current certificate.
    pub client: Client,
    /// Cancelled when the node has been removed from the cluster.
    pub removed: CancellationToken,
    /// The servers that the client connects to.
    pub servers: Servers,
    /// The difference between this machine's clock and that of the last response.
    skew: watch::Sender<Option<Skew>>,
    informers: OnceLock<Arc<Informers>>,
    path: PathBuf,
    purge_advice: String,
}

impl Membership {
    /// Stores the credentials of a node that has just joined.
    pub(super) async fn create(
        instance: &Instance,
        server: &Address,
        ca: &CertificateDer<'_>,
        node: &str,
        issued: &Certificate,
    ) -> Result<Self> {
        let ca = tls::to_pem("CERTIFICATE", ca);
        let text = kubeconfig(&server.to_string(), ca.as_bytes(), node, issued);
        files::replace(&instance.kubeconfig(), &text, 0o600)?;
        // Replace the ranges and servers of any earlier membership.
        instance.save_pod_cidr_v6(None)?;
        instance.save_service_cidr_v6(None)?;
        instance.save_servers(&[host_port(&server.to_string())])?;
        Self::open(instance).await
    }

    /// Loads the credentials stored when the node joined.
    ///
    /// # Errors
    ///
    /// Fails if they cannot be read.
    pub async fn open(instance: &Instance) -> Result<Self> {
        let path =
            if instance.role() == Role::Server { instance.node_kubeconfig() } else { instance.kubeconfig() };
        let url = read(&path)?.clusters.first().and_then(|named| named.cluster.as_ref()?.server.clone());
        let known = instance.servers()?;
        let servers = if known.is_empty() { vec![host_port(&url.unwrap_or_default())] } else { known };
        Self::load(instance, path, Servers::new(servers)).await
    }

    /// Loads the node credentials of an HA server, which connects to its own API server.
    ///
    /// # Errors
    ///
    /// See [`Membership::open`].
    pub async fn open_on_server(instance: &Instance, address: SocketAddr) -> Result<Self> {
        Self::load(instance, instance.node_kubeconfig(), Servers::new(vec![address.to_string()])).await
    }

    async fn load(instance: &Instance, path: PathBuf, servers: Servers) -> Result<Self> {
        let config = read(&path)?;
        let user = config.auth_infos.first().map(|named| named.name.clone()).unwrap_or_default();
        let node = user
            .strip_prefix("system:node:")
            .with_context(|| format!("{} is not a node kubeconfig", path.display()))?;
        let node = node.to_owned();
        let config = client_config(config).await?;
        let server = Address(config.cluster_url.clone());
        let removed = CancellationToken::new();
        let skew = watch::Sender::default();
        let client = connector::reloading_client(&path, &servers).await?;
        let client = responses::observe(client, removed.clone(), skew.clone());
        let informers = OnceLock::new();
        let purge_advice = instance.purge_advice();
        Ok(Self { node, server, client, removed, servers, skew, informers, path, purge_advice })
    }

    /// Checks that the node is still a member. An unreachable server is not an error.
    ///
    /// # Errors
    ///
    /// Fails if the node was removed.
    pub async fn check(&self) -> Result<()> {
        match self.get(&format!("/api/v1/nodes/{}", self.node)).await {
            Err(kube::Error::Api(status)) if status.code == 401 && self.removed.is_cancelled() => bail!(
                "node {} was removed from {}: join again with a new token, or {}",
                self.node,
                self.server,
                self.purge_advice
            ),
            // The certificate is valid by this machine's clock. The difference has been logged, and may pass.
            Err(kube::Error::Api(status))
                if status.code == 401
                    && self.skew.borrow().is_some()
                    && self.certificate()?.expires > Timestamp::now() =>
            {
                Ok(())
            }
            Err(error @ kube::Error::Api(_)) => Err(error.into()),
            Err(error) => {
                tracing::warn!(
                    "{} does not respond; retrying while pods keep running ({error})",
                    self.server
                );
                Ok(())
            }
            Ok(_) => Ok(()),
        }
    }

    /// Like [`Self::check`], but also fails if no server responds.
    pub async fn verify(&self) -> Result<(), kube::Error> {
        self.get(&format!("/api/v1/nodes/{}", self.node)).await.map(drop)
    }

    /// Returns the service CIDRs.
    ///
    /// # Errors
    ///
    /// Fails if the server does not return a valid one.
    pub async fn service_cidr(&self) -> Result<Ranges> {
        let cidrs = self.get(SERVICE_CIDR_PATH).await?["spec"]["cidrs"].take();
        let range = cidrs[0].as_str().unwrap_or_default();
        let v4 = range
            .parse()
            .map_err(|error| anyhow!("the server's service CIDR {range:?} is invalid: {error}"))?;
        Ok(Ranges { v4, v6: ipv6_range(&cidrs) })
    }

    /// Marks the node as not Ready and force-deletes its pods, so that they can be replaced. The caller must have
    /// verified that they have stopped.
    ///
    /// # Errors
    ///
    /// Fails if a request fails.
    pub async fn report_shutdown(&self) -> Result<()> {
        let path = format!("/api/v1/nodes/{}", self.node);
        let now = apimachinery::time::format_seconds(Timestamp::now());
        let unready = json!([{"type": "Ready", "status": "False", "reason": "SteadIsDown",
            "message": "stead was stopped with `stead down`", "lastHeartbeatTime": now, "lastTransitionTime": now}]);
        let patch = json!({"status": {"conditions": unready}});
        self.send(Method::PATCH, &format!("{path}/status"), &patch).await?;
        let pods = self.get(&format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}", self.node)).await?;
        for pod in pods["items"].as_array().into_iter().flatten() {
            let metadata = |field: &str| pod["metadata"][field].as_str().unwrap_or_default();
            let path = format!("/api/v1/namespaces/{}/pods/{}", metadata("namespace"), metadata("name"));
            let delete_options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": metadata("uid")}});
            self.send(Method::DELETE, &path, &delete_options).await?;
        }
        Ok(())
    }

    /// Deletes the Node, which revokes its certificate's permissions, and its PVs, whose data is purged.
    ///
    /// # Errors
    ///
    /// Fails if a request fails.
    pub async fn leave(&self) -> Result<()> {
        let volumes = self.get("/api/v1/persistentvolumes").await?;
        for volume in volumes["items"].as_array().into_iter().flatten() {
            let terms = &volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"];
            let is_provisioned = volume["metadata"]["annotations"][PROVISIONED_BY] == PROVISIONER;
            if is_provisioned && terms[0]["matchExpressions"][0]["values"] == json!([self.node]) {
                let name = volume["metadata"]["name"].as_str().unwrap_or_default();
                self.send(Method::DELETE, &format!("/api/v1/persistentvolumes/{name}"), &json!({})).await?;
            }
        }
        let lease = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{}", self.node);
        self.send(Method::DELETE, &lease, &json!({})).await?;
        self.send(Method::DELETE, &format!("/api/v1/nodes/{}", self.node), &json!({})).await
    }

    /// Sends a request, ignoring a 404 response.
    async fn send(&self, method: Method, path: &str, body: &Value) -> Result<()> {
        match informers::send_json(&self.client, method, path, body).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            sent => sent
                .map(drop)
                .with_context(|| format!("cannot notify {} that node {} is down", self.server, self.node)),
        }
    }

    async fn get(&self, path: &str) -> Result<Value, kube::Error> {
        let request = Request::get(path).body(Vec::new()).map_err(kube::Error::HttpError)?;
        self.client.request(request).await
    }

    fn save(&self, issued: &Certificate, ca: &str) -> Result<()> {
        let server =
            read(&self.path)?.clusters.first().and_then(|named| named.cluster.as_ref()?.server.clone());
        let text = kubeconfig(&server.unwrap_or_default(), ca.as_bytes(), &self.node, issued);
        files::replace(&self.path, &text, 0o600)
    }
}

pub(super) fn read(path: &std::path::Path) -> Result<Kubeconfig> {
    Kubeconfig::read_from(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Address and port of a URL.
fn host_port(url: &str) -> String {
    url.trim_start_matches("https://").trim_end_matches('/').to_owned()
}

/// Builds the client configuration from a kubeconfig.
async fn client_config(kubeconfig: Kubeconfig) -> Result<Config> {
    let mut config = outbound::load_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    config.default_retry = false;
    Ok(config)
}

fn client_certificate(config: &Kubeconfig) -> Certificate {
    let info = config.auth_infos.first().and_then(|named| named.auth_info.clone()).unwrap_or_default();
    let text = |data: Option<String>| {
        let bytes = BASE64_STANDARD.decode(data.unwrap_or_default()).unwrap_or_default();
        String::from_utf8(bytes).unwrap_or_default()
    };
    Certificate { certificate: text(info.client_certificate_data), key: String::new() }
}

/// Returns the CA certificates in a node's kubeconfig, in PEM.
pub(crate) fn read_ca_bundle(kubeconfig: &std::path::Path) -> Result<String> {
    Ok(String::from_utf8(ca_data(&read(kubeconfig)?))?)
}

fn ca_data(config: &Kubeconfig) -> Vec<u8> {
    let cluster = config.clusters.first().and_then(|named| named.cluster.clone()).unwrap_or_default();
    BASE64_STANDARD.decode(cluster.certificate_authority_data.unwrap_or_default()).unwrap_or_default()
}

pub(super) fn kubeconfig(server: &str, ca: &[u8], node: &str, issued: &Certificate) -> String {
    let user = format!("system:node:{node}");
    let data = |bytes: &[u8]| BASE64_STANDARD.encode(bytes);
    apimachinery::yaml::to_string(&json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "stead",
        "clusters": [{"name": "stead", "cluster": {"server": server, "certificate-authority-data": data(ca)}}],
        "users": [{"name": user, "user": {
            "client-certificate-data": data(issued.certificate.as_bytes()), "client-key-data": data(issued.key.as_bytes())}}],
        "contexts": [{"name": "stead", "context": {"cluster": "stead", "user": user, "namespace": "default"}}],
    }))
}
