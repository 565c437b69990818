//! Connects the node agent to the kubelet API of [`apiserver::kubelet`], with the node's credentials.

mod certificate;
pub(crate) mod metrics;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use apimachinery::cidr::Family;
use apiserver::kubelet::{Endpoint, Kubelet, KubeletServer};
use apiserver::metrics::process::HEALTH_CHECKS;
use futures::future::BoxFuture;
use http::Method;
use node::{KubeletListener, Node};
use plan_core::takeover::Presence;
use serde_json::{Value, json};
use tunnel::service::ServiceStream;

pub use self::certificate::Issuer;
use self::certificate::ServingCertificate;
pub use self::metrics::process_metrics;
use crate::presence::{self, Target};
use crate::tasks::TaskGroup;

/// Serves the node's kubelet port until `tasks` stop. Returns a warning if the port is not available yet.
pub fn start(node: Node, issuer: Issuer, tasks: &TaskGroup) -> Option<String> {
    let mut listener = KubeletListener::open(&node)?;
    let warning = listener.error();
    // Each address has its own certificate, so a denial for one does not affect the other.
    let new_server = |family, node, issuer| {
        KubeletServer::new(Arc::new(LocalKubelet { node, family, issuer, certificate: Default::default() }))
    };
    let mut v4 = new_server(Family::V4, node.clone(), issuer.clone());
    let mut v6 = new_server(Family::V6, node, issuer);
    tasks.spawn_until_stop(async move {
        loop {
            let (stream, peer) = listener.accept().await;
            let server = if peer.is_ipv4() { &mut v4 } else { &mut v6 };
            server.serve(stream, peer);
        }
    });
    warning
}

/// Serves one request of the API's node proxy.
pub fn serve_proxy(node: Node, stream: ServiceStream) -> BoxFuture<'static, io::Result<()>> {
    Box::pin(apiserver::kubelet::serve_proxy(stream, move |endpoint| content(node, endpoint)))
}

async fn content(node: Node, endpoint: Endpoint) -> String {
    match endpoint {
        Endpoint::Metrics => node.kubelet_metrics().await + &process_metrics(Some(&node)),
        Endpoint::Cadvisor => node.cadvisor_metrics().await,
        Endpoint::Resource => node.resource_metrics().await,
        Endpoint::Probes => node.probe_metrics(),
        Endpoint::HealthChecks => HEALTH_CHECKS.to_owned(),
        Endpoint::Summary { with_disk } => node.summary(with_disk).await.to_string(),
        Endpoint::Pods => node.pod_list(),
        Endpoint::Health => "ok".to_owned(),
        Endpoint::Presence(address) => json!(presence_at(&node, address).await).to_string(),
    }
}

/// Probes the node at `address`. Other addresses are not contacted.
async fn presence_at(node: &Node, address: IpAddr) -> Presence {
    let Some((kubelet, is_member)) = node.kubelet_at(address) else { return Presence::Silent };
    presence::probe(Target { kubelet, is_member }).await
}

struct LocalKubelet {
    node: Node,
    family: Family,
    issuer: Issuer,
    certificate: tokio::sync::Mutex<ServingCertificate>,
}

impl Kubelet for LocalKubelet {
    fn name(&self) -> &str {
        self.node.name()
    }

    fn ca_bundle(&self) -> String {
        self.issuer.ca_bundle()
    }

    fn tls(&self) -> BoxFuture<'_, Option<Arc<rustls::ServerConfig>>> {
        Box::pin(async move {
            let address = self.node.addresses().into_iter().find(|ip| Family::of(*ip) == self.family)?;
            let config = self.certificate.lock().await.get(&self.issuer, &self.node, address).await;
            config.inspect_err(|error| tracing::warn!("cannot serve the kubelet port: {error:#}")).ok()
        })
    }

    fn review<'a>(&'a self, path: &'a str, review: &'a Value) -> BoxFuture<'a, Result<Value, String>> {
        Box::pin(async move {
            informers::send_json(self.node.client(), Method::POST, path, review)
                .await
                .map_err(|error| error.to_string())
        })
    }

    fn content(&self, endpoint: Endpoint) -> BoxFuture<'_, String> {
        Box::pin(content(self.node.clone(), endpoint))
    }
}
