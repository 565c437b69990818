//! Promotes a joined node to a server. The leader sends it all keys and the location of the state.
//!
//! The files are written so that only the last one makes the node a server. If interrupted earlier, it remains a worker
//! and repeats the request.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use apiserver::pki::Authority;
use apiserver::{ApiServer, Server, UserInfo};
use datadir::{Instance, Role, files};
use http::Method;
use kube::Client;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{JoinConfig, Membership, bootstrap, ca_discovery, certificate, membership};
use crate::state::{self, StoreJoinInfo, etcd_version};

/// The files in `DIR/pki` that all servers share. Each server issues its own certificates from them.
const SHARED_PKI_FILES: [&str; 5] =
    ["ca.crt", "ca.key", "sa.key", "front-proxy-ca.crt", "front-proxy-ca.key"];
const JOIN_PATH: &str = "/servers";
/// The timeout for joining. The first server, and possibly its etcd, restarts when a second one joins.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// A node's request to become a server.
#[derive(Debug, Serialize, Deserialize)]
pub struct ServerJoinRequest {
    /// The node's name.
    pub name: String,
    /// The advertised address of the node's API server.
    pub address: SocketAddr,
    /// The version of the node's etcd, or empty if it has none.
    pub etcd_version: String,
    /// The reason why an etcd could not listen on the node's address, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_port_error: Option<String>,
}

/// The keys and configuration that a new server receives.
#[derive(Serialize, Deserialize)]
pub struct ServerJoinResponse {
    /// Files of `DIR/pki`.
    pki: BTreeMap<String, String>,
    /// The CA in a consistent state, even during a rotation. It overrides the files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    authority: Option<Authority>,
    /// The keys that encrypt Secrets.
    encryption_keys: String,
    /// The location of the state store.
    state: StoreJoinInfo,
}

impl ServerJoinResponse {
    /// Builds the response from this server's files.
    pub fn load(instance: &Instance, authority: Authority, state: StoreJoinInfo) -> Result<Self> {
        let read = |path: &Path| {
            std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
        };
        let pki =
            SHARED_PKI_FILES.map(|name| Ok((name.to_owned(), read(&instance.dir.join("pki").join(name))?)));
        Ok(Self {
            pki: pki.into_iter().collect::<Result<_>>()?,
            authority: Some(authority),
            encryption_keys: read(&instance.encryption_keys())?,
            state,
        })
    }

    fn save(&self, instance: &Instance) -> Result<()> {
        for name in SHARED_PKI_FILES {
            let text = self.pki.get(name).with_context(|| format!("the other server has not sent {name}"))?;
            files::replace(&instance.dir.join("pki").join(name), text, 0o600)?;
        }
        if let Some(authority) = &self.authority {
            authority.save(&instance.dir.join("pki"))?;
        }
        store::Keys::replace(&instance.encryption_keys(), &self.encryption_keys)?;
        if instance.role() != Role::Server {
            let node =
                std::fs::read_to_string(instance.kubeconfig()).context("this machine has not joined")?;
            files::replace(&instance.node_kubeconfig(), &node, 0o600)?;
        }
        state::accept(instance, &self.state)
    }
}

/// Promotes this joined node to a server that listens at `address`.
///
/// Returns advice for the operator, if any.
///
/// # Errors
///
/// Fails with the other server's message if it rejects the request. The node is then unchanged.
pub async fn become_server(
    invitation: &JoinConfig,
    membership: &Membership,
    instance: &Instance,
    address: SocketAddr,
) -> Result<Option<&'static str>> {
    let ca = ca_discovery::fetch_ca(invitation).await?;
    let client = bootstrap::token_client(invitation, &ca)?;
    request_admission(&client, &invitation.server.to_string(), membership, instance, address).await
}

/// Makes a former server share the state of the server that `membership` connects to. It has the cluster's keys, so it
/// needs no token.
pub(crate) async fn rejoin_as_server(
    instance: &Instance,
    membership: &Membership,
    address: SocketAddr,
) -> Result<()> {
    let admin = super::reloading_client(&instance.kubeconfig(), &membership.servers).await?;
    request_admission(&admin, &membership.servers.addresses().concat(), membership, instance, address)
        .await
        .map(drop)
}

async fn request_admission(
    client: &Client,
    server: &str,
    membership: &Membership,
    instance: &Instance,
    address: SocketAddr,
) -> Result<Option<&'static str>> {
    // A server reads the range from its data directory before its node has started.
    let services = membership.service_cidr().await?;
    instance.save_service_cidr(services.v4)?;
    instance.save_service_cidr_v6(services.v6)?;
    let etcd_version = etcd_version::installed().map(|version| version.to_string()).unwrap_or_default();
    // The etcd of a server that rejoins may still be exiting.
    let ports = if instance.role() == Role::Server { Ok(()) } else { state::check_ports(address.ip()) };
    let etcd_port_error = ports.err().map(|error| format!("{error:#}"));
    let name = membership.node.clone();
    let request = serde_json::to_value(ServerJoinRequest { name, address, etcd_version, etcd_port_error })?;
    let response: ServerJoinResponse =
        serde_json::from_value(post(client, server, JOIN_PATH, &request).await?)?;
    response.save(instance).map(|()| response.state.advice())
}

/// Sends a request to join the control plane, authenticated by the join token.
pub(crate) async fn post_with_token(invitation: &JoinConfig, path: &str, request: &Value) -> Result<Value> {
    let client = bootstrap::token_client(invitation, &ca_discovery::fetch_ca(invitation).await?)?;
    post(&client, &invitation.server.to_string(), path, request).await
}

/// Sends a request to join the control plane, and repeats it while there is no leader.
async fn post(client: &Client, server: &str, path: &str, request: &Value) -> Result<Value> {
    let started = Instant::now();
    loop {
        let failure = match informers::send_json(client, Method::POST, path, request).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        match &failure {
            kube::Error::Api(status) if status.code == 403 => bail!(
                "this token is only for worker nodes: run `stead node token` on a server for another one"
            ),
            kube::Error::Api(status) if status.code != 503 => return Err(anyhow!("{}", status.message)),
            _ if started.elapsed() > JOIN_TIMEOUT => {
                return Err(failure)
                    .with_context(|| format!("timed out joining the control plane at {server}"));
            }
            // The server is restarting, or the leader is changing.
            _ => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}

/// Registers the API server's own node as a server, and writes the kubeconfig that it uses for the other servers.
pub async fn enrol(api: &ApiServer, server: &Server, instance: &Instance) -> Result<()> {
    let uid = api.enrol_server(server).await.map_err(|status| anyhow!("{status}"))?;
    let user = UserInfo { uid, ..UserInfo::joined_node(&server.name) };
    let issued = certificate::obtain(&Client::new(api.service(user), "default"), &server.name).await?;
    let url = format!("https://{}", server.address);
    let path = instance.dir.join("pki").join("ca.crt");
    let ca = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let text = membership::kubeconfig(&url, &ca, &server.name, &issued);
    files::replace(&instance.node_kubeconfig(), &text, 0o600)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Adds unknown fields to `value`, as a newer release might.
    fn with_unknown_fields(value: &Value) -> Value {
        let Some(object) = value.as_object() else { return value.clone() };
        let known = object.iter().map(|(name, value)| (name.clone(), with_unknown_fields(value)));
        known.chain([("new".to_owned(), json!("more"))]).collect()
    }

    #[test]
    fn server_join_messages_are_compatible_across_releases() {
        // Fields may be added with a default, but not removed.
        let request = json!({"name": "b", "address": "10.0.0.2:6443", "etcd_version": "3.5.16"});
        let response = json!({
            "pki": {"ca.crt": "certificate"},
            "encryption_keys": "keys",
            "state": {
                "state": {"name": "one", "store": "etcd", "prefix": "/stead"},
                "files": {"authority": null, "certificate": null, "key": null},
                "etcd": {"authority": {"certificate": "c", "key": "k"}, "members": ["https://10.0.0.1:2379"]},
                "servers": 2,
            },
        });
        for (sent, is_newer) in [(response.clone(), false), (with_unknown_fields(&response), true)] {
            let decoded: ServerJoinResponse = serde_json::from_value(sent).expect("understood");
            let mut decoded = serde_json::to_value(decoded).expect("JSON");
            // The map accepts any file name. A server stores only the files it knows.
            assert_eq!(decoded["pki"].as_object_mut().expect("files").remove("new").is_some(), is_newer);
            assert_eq!(decoded, response);
        }
        let decoded: ServerJoinRequest =
            serde_json::from_value(with_unknown_fields(&request)).expect("understood");
        assert_eq!(serde_json::to_value(decoded).expect("JSON"), request);
    }
}
