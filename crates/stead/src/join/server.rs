//! From a machine that has joined to a server: the leader gives it all keys and says where the state is.
//!
//! What it is given is kept in an order in which the last file makes it a server: whoever is cut short before that is a
//! machine that has joined, and asks again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use apiserver::{ApiServer, Server, UserInfo};
use http::Method;
use kube::Client;
use serde::{Deserialize, Serialize};

use super::{JoinConfig, Membership, bootstrap, ca_discovery, certificate, membership};
use crate::files;
use crate::instance::Instance;
use crate::state::{self, StoreJoinInfo};

/// What all servers have in common, in `DIR/pki`. What is signed with that each makes for itself.
const SHARED_PKI_FILES: [&str; 5] =
    ["ca.crt", "ca.key", "sa.key", "front-proxy-ca.crt", "front-proxy-ca.key"];
/// How long the others may take: the first one starts anew when it is no longer alone, and its etcd may, too.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Who wants to become a server.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ServerJoinRequest {
    /// Its node's name.
    pub(crate) name: String,
    /// Where others reach its API.
    pub(crate) address: SocketAddr,
}

/// What it is given.
#[derive(Serialize, Deserialize)]
pub(crate) struct ServerJoinResponse {
    /// Files of `DIR/pki`.
    pki: BTreeMap<String, String>,
    /// What Secrets are encrypted with.
    encryption_keys: String,
    /// Where the state is.
    state: StoreJoinInfo,
}

impl ServerJoinResponse {
    /// What this server has.
    pub(crate) fn load(instance: &Instance, state: StoreJoinInfo) -> Result<Self> {
        let read = |path: &Path| {
            std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
        };
        let pki =
            SHARED_PKI_FILES.map(|name| Ok((name.to_owned(), read(&instance.dir.join("pki").join(name))?)));
        Ok(Self {
            pki: pki.into_iter().collect::<Result<_>>()?,
            encryption_keys: read(&instance.encryption_keys())?,
            state,
        })
    }

    fn save(&self, instance: &Instance) -> Result<()> {
        for name in SHARED_PKI_FILES {
            let text = self.pki.get(name).with_context(|| format!("the other server has not sent {name}"))?;
            files::replace(&instance.dir.join("pki").join(name), text, 0o600)?;
        }
        files::replace(&instance.encryption_keys(), &self.encryption_keys, 0o600)?;
        let node = std::fs::read_to_string(instance.kubeconfig()).context("this machine has not joined")?;
        files::replace(&instance.node_kubeconfig(), &node, 0o600)?;
        state::accept(instance, &self.state)
    }
}

/// Has this machine, which has joined, become a server that listens at `listen`.
///
/// Answers with what its owner should know.
///
/// # Errors
/// With the other server's sentence when it refuses; this machine is then what it was.
pub(crate) async fn become_server(
    invitation: &JoinConfig,
    membership: &Membership,
    instance: &Instance,
    address: SocketAddr,
) -> Result<Option<&'static str>> {
    let ca = ca_discovery::fetch_ca(invitation).await?;
    let client = bootstrap::token_client(invitation, &ca)?;
    let request = serde_json::to_value(ServerJoinRequest { name: membership.node.clone(), address })?;
    let started = Instant::now();
    loop {
        let failure = match client::send_json(&client, Method::POST, "/servers", &request).await {
            Ok(response) => {
                let response: ServerJoinResponse = serde_json::from_value(response)?;
                return response.save(instance).map(|()| response.state.advice());
            }
            Err(error) => error,
        };
        match &failure {
            kube::Error::Api(status) if status.code == 403 => bail!(
                "this token is for machines that only run pods: run `stead node token` on a server for another one"
            ),
            kube::Error::Api(status) if status.code == 404 => {
                bail!("{} is an older stead, which stays alone: upgrade it first", invitation.server)
            }
            kube::Error::Api(status) if status.code != 503 => return Err(anyhow!("{}", status.message)),
            _ if started.elapsed() > JOIN_TIMEOUT => {
                return Err(failure).with_context(|| format!("{} lets no server in", invitation.server));
            }
            // It starts anew, or another one begins to lead.
            _ => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}

/// Makes the node of the process that has the API one of the servers, and gets it what it asks the others with.
pub(crate) async fn enrol(api: &ApiServer, server: &Server, instance: &Instance) -> Result<()> {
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

    /// The same, as a newer release might say it.
    fn with_unknown_fields(value: &Value) -> Value {
        let Some(object) = value.as_object() else { return value.clone() };
        let known = object.iter().map(|(name, value)| (name.clone(), with_unknown_fields(value)));
        known.chain([("new".to_owned(), json!("more"))]).collect()
    }

    #[test]
    fn server_join_messages_are_compatible_across_releases() {
        // Words of the first release with several servers. Fields may come, with a default; none of these goes.
        let request = json!({"name": "b", "address": "10.0.0.2:6443"});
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
            // All files are named there; a server keeps those that it knows.
            assert_eq!(decoded["pki"].as_object_mut().expect("files").remove("new").is_some(), is_newer);
            assert_eq!(decoded, response);
        }
        let decoded: ServerJoinRequest =
            serde_json::from_value(with_unknown_fields(&request)).expect("understood");
        assert_eq!(serde_json::to_value(decoded).expect("JSON"), request);
    }
}
