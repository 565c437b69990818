//! Finds out whether a node still runs, from this machine and through all others ([`plan_core::takeover`]).

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use datadir::Instance;
use futures::future::join_all;
use http::Method;
use kube::Client;
use plan_core::takeover::{Observation, Presence};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::join;
use crate::state::ETCD_PORTS;

/// The time within which a machine that is powered on responds.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for another node to authorize a request and to probe.
const QUERY_TIMEOUT: Duration = Duration::from_secs(6);

/// The ports on which a node shows that it runs.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The address of its kubelet API. The port is 0 if that is disabled or unknown.
    pub kubelet: SocketAddr,
    /// Whether it is a member of the managed etcd. On another node, an etcd is not stead's.
    pub is_member: bool,
}

/// Connects to a node from this machine.
pub async fn probe(Target { kubelet, is_member }: Target) -> Presence {
    let etcd = connect(SocketAddr::new(kubelet.ip(), ETCD_PORTS[1]));
    let agent = async { if kubelet.port() == 0 { Presence::Silent } else { connect(kubelet).await } };
    let (etcd, agent) = tokio::join!(etcd, agent);
    agent.max(if is_member { etcd } else { etcd.min(Presence::HostOnly) })
}

async fn connect(address: SocketAddr) -> Presence {
    match timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Presence::Running,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Presence::HostOnly,
        _ => Presence::Silent,
    }
}

/// Returns what the `local` server, and then each of the other `nodes` that responds, observes of the `lost` ones.
pub(crate) async fn observe(
    instance: &Instance,
    local: &str,
    nodes: &BTreeMap<String, Target>,
    lost: impl Fn(&str) -> bool,
) -> Vec<Observation> {
    let observers = nodes.iter().filter(|(name, _)| *name != local && !lost(name));
    let observers: Vec<_> = observers.map(|(name, observer)| (&**name, Some(observer.kubelet))).collect();
    let mut queries = Vec::new();
    for (node, target) in nodes.iter().filter(|(name, _)| lost(name)) {
        for (observer, kubelet) in [(local, None)].into_iter().chain(observers.iter().copied()) {
            queries.push(async move {
                let presence = match kubelet {
                    None => probe(*target).await,
                    Some(kubelet) => query(instance, observer, kubelet, target.kubelet.ip()).await?,
                };
                Some(Observation { observer: observer.to_owned(), node: node.clone(), presence })
            });
        }
    }
    join_all(queries).await.into_iter().flatten().collect()
}

/// Has a node probe `address`. Its kubelet port may be closed, and its tunnel may lead to another server, so this tries
/// both.
async fn query(instance: &Instance, node: &str, kubelet: SocketAddr, address: IpAddr) -> Option<Presence> {
    let get = async |client: anyhow::Result<Client>, path: String| {
        let client = client.ok()?;
        let response =
            timeout(QUERY_TIMEOUT, informers::send_json(&client, Method::GET, &path, &Value::Null)).await;
        serde_json::from_value::<Presence>(response.ok()?.ok()?).ok()
    };
    let path = format!("/presence/{address}");
    let direct = join::kubelet_client(&instance.kubeconfig(), kubelet).await;
    let proxied = get(cli::client(&instance.kubeconfig()).await, format!("/api/v1/nodes/{node}/proxy{path}"));
    let (proxied, direct) = tokio::join!(proxied, get(direct, path));
    proxied.max(direct)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn node_runs_while_its_kubelet_port_accepts_connections() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = Target { kubelet: listener.local_addr().unwrap(), is_member: false };
        assert_eq!(probe(target).await, Presence::Running);
        drop(listener);
        assert_eq!(probe(target).await, Presence::HostOnly);
    }
}
