//! `stead up --links MODE` on a running instance: changes the mode without a restart.

use anyhow::{Context, Result, bail};
use cli::outln;
use client::send_json;
use cluster::settings::EffectiveSettings;
use datadir::Instance;
use http::Method;
use network::Transport;
use planner::overlay::TRANSPORT;
use serde_json::{Value, json};

/// Publishes the mode on this node's Node, from which all nodes take it, and saves it for the next start.
pub(super) fn change(transport: Transport, effective: &EffectiveSettings, instance: &Instance) -> Result<()> {
    let node = instance.node_name()?.context("this server runs no node: pass --links to the first node")?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let client = cli::client(&instance.kubeconfig()).await?;
        let nodes = send_json(&client, Method::GET, "/api/v1/nodes", &Value::Null).await?;
        if let Some(other) = deciding_node(&nodes, &node).filter(|deciding| *deciding != node) {
            bail!("node {other} sets --links for the cluster: run this command there");
        }
        let patch = json!({"metadata": {"annotations": {TRANSPORT: transport.to_string()}}});
        send_json(&client, Method::PATCH, &format!("/api/v1/nodes/{node}"), &patch).await?;
        Ok(())
    })?;
    effective.save(instance)?;
    outln!("pod traffic between nodes now uses {transport}; stead keeps running");
    Ok(())
}

/// Returns the node whose mode applies once `local` has set one: the oldest that sets any.
fn deciding_node<'n>(nodes: &'n Value, local: &str) -> Option<&'n str> {
    let metadata = nodes["items"].as_array()?.iter().map(|node| &node["metadata"]);
    let candidates =
        metadata.filter(|node| node["name"] == local || node["annotations"][TRANSPORT].is_string());
    candidates.map(|node| (node["creationTimestamp"].as_str(), node["name"].as_str())).min()?.1
}
