//! `cluster-info`: prints the URLs of the API server and of cluster Services.

use apimachinery::meta::ObjectExt;
use serde_json::Value;

use crate::api::Url;
use crate::error::Error;
use crate::session::Session;

/// The collection and label selector of cluster Services (upstream: `kubectl cluster-info`).
const SERVICES: &str = "/api/v1/namespaces/kube-system/services";
const CLUSTER_SERVICE: &str = "kubernetes.io/cluster-service=true";
/// The label with a cluster Service's display name.
const DISPLAY_NAME_LABEL: &str = "kubernetes.io/name";

/// `cluster-info` has no flags.
#[derive(Clone, Debug, clap::Args)]
pub struct ClusterInfo {}

impl ClusterInfo {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        // Send a request first, so that an unreachable server is not reported as running.
        let services = session.api.get(&Url::new(SERVICES).with("labelSelector", CLUSTER_SERVICE)).await?;
        let server = session.api.server();
        session.println(format!("Kubernetes control plane is running at {server}"))?;
        for service in services["items"].as_array().into_iter().flatten() {
            let name = service.label(DISPLAY_NAME_LABEL).unwrap_or(service.name());
            session.println(format!(
                "{name} is running at {server}{SERVICES}/{}/proxy",
                proxy_target(service)
            ))?;
        }
        Ok(())
    }
}

/// Formats a Service and its first port for the API proxy: `[https:]name[:port]`.
fn proxy_target(service: &Value) -> String {
    let port = &service["spec"]["ports"][0];
    let (name, port_name) = (service.name(), port["name"].as_str().unwrap_or_default());
    let scheme = if port_name == "https" || port["port"] == 443 { "https:" } else { "" };
    if scheme.is_empty() && port_name.is_empty() {
        name.to_owned()
    } else {
        format!("{scheme}{name}:{port_name}")
    }
}
