//! The setting `--links`, of which every Node has a copy ([`planner::overlay::OverlayTransport`]).

use anyhow::Result;
use datadir::Instance;
use http::Method;
use informers::send_json;
use kube::Client;
use network::Transport;
use plan_core::World;
use plan_core::overlay::overlay_config;
use serde_json::Value;

use super::LINKS;
use super::publisher::record_published;
use super::stored::Stored;

/// Changes the cluster's transport while stead runs.
///
/// # Errors
///
/// Fails if a request fails.
pub async fn change_links(transport: Transport, instance: &Instance, client: &Client) -> Result<()> {
    let value = transport.to_string();
    Stored::get(&LINKS, client).await?.set(Some(&value), client).await?;
    record_published(instance, LINKS.flag, Some(&value))
}

/// Returns the transport that the Nodes name.
pub(super) async fn in_use(client: &Client) -> Result<Option<String>> {
    Ok(overlay_config(&list_nodes(client).await?, "").transport)
}

async fn list_nodes(client: &Client) -> Result<World> {
    let nodes = send_json(client, Method::GET, "/api/v1/nodes", &Value::Null).await?;
    let mut world = World::default();
    for node in nodes["items"].as_array().into_iter().flatten() {
        world.apply(("v1", "Node"), node.clone())?;
    }
    Ok(world)
}
