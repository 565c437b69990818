//! Contacts the API with the credentials in the data directory.

use anyhow::Result;
use futures::future::select_ok;
use http::Request;
use http::header::DATE;
use jiff::Timestamp;
use kube::Client;
use kube::client::Body;
use kube::config::{KubeConfigOptions, Kubeconfig};
use plan_core::objects::{name, namespace};
use plan_core::overlay::TRANSPORT;
use plan_core::{World, open_ports};
use serde_json::Value;
use tokio::time::timeout;

use super::TIMEOUT;
use crate::facts::{Api, Observed};
use crate::target::Target;

/// Returns the facts about the first server that responds, and a client of it unless it responded with an error.
pub(crate) async fn connect(target: &Target) -> (Option<Client>, Option<Observed<Api>>) {
    let kubeconfig = match &target.kubeconfig {
        None => return (None, None),
        Some(Err(error)) => return (None, Some(Err(error.clone()))),
        Some(Ok(kubeconfig)) => kubeconfig,
    };
    let servers = std::iter::once(None).chain(target.servers.iter().map(Some));
    match timeout(TIMEOUT, select_ok(servers.map(|server| Box::pin(query(kubeconfig, server))))).await {
        Ok(Ok(((client, api), _))) => (api.error.is_none().then_some(client), Some(Ok(api))),
        Ok(Err(error)) => (None, Some(Err(error.root_cause().to_string()))),
        Err(_) => (None, Some(Err(format!("timed out after {} s", TIMEOUT.as_secs())))),
    }
}

/// Lists the nodes at `server`, or at the kubeconfig's address.
async fn query(kubeconfig: &Kubeconfig, server: Option<&String>) -> Result<(Client, Api)> {
    let mut config = outbound::load_kubeconfig(kubeconfig.clone(), &KubeConfigOptions::default()).await?;
    if let Some(server) = server {
        config.cluster_url = format!("https://{server}").parse()?;
        // Every server's certificate has this name.
        config.tls_server_name = Some("kubernetes.default.svc".to_owned());
    }
    let url = config.cluster_url.to_string().trim_end_matches('/').to_owned();
    let client = outbound::kube_client(config, outbound::Route::within_cluster(&url))?;
    let (head, body) = client.send(Request::get("/api/v1/nodes").body(Body::empty())?).await?.into_parts();
    let date = head.headers.get(DATE).and_then(|date| date.to_str().ok());
    let skew = date.and_then(|date| cluster::clock::Skew::from_date(Timestamp::now(), date));
    let body: Value = serde_json::from_slice(&body.collect_bytes().await?).unwrap_or_default();
    let error = (!head.status.is_success())
        .then(|| body["message"].as_str().unwrap_or(head.status.as_str()).to_owned());
    let mut nodes: Vec<&Value> =
        body["items"].as_array().into_iter().flatten().map(|node| &node["metadata"]).collect();
    nodes.sort_by_key(|node| node["creationTimestamp"].as_str());
    let transport = nodes.iter().find_map(|node| node["annotations"][TRANSPORT].as_str()?.parse().ok());
    let open_services = if error.is_none() { open_services(&client).await? } else { Vec::new() };
    Ok((client, Api { url, error, skew, nodes: nodes.len(), transport, open_services }))
}

async fn open_services(client: &Client) -> Result<Vec<(String, Vec<String>)>> {
    let response = client.send(Request::get("/api/v1/services").body(Body::empty())?).await?;
    let list: Value =
        serde_json::from_slice(&response.into_body().collect_bytes().await?).unwrap_or_default();
    let mut world = World::default();
    world.replace(("v1", "Service"), list["items"].as_array().cloned().unwrap_or_default(), 0);
    let all = world.services.iter().map(|service| {
        let meta = &service.metadata;
        (format!("service/{} in namespace {}", name(meta), namespace(meta)), open_ports::of(service))
    });
    Ok(all.filter(|(_, ports)| !ports.is_empty()).collect())
}
