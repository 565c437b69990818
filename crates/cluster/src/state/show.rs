//! `stead store show`: prints the location of the state and the current leader.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use cli::outln;
use datadir::Instance;
use http::Request;
use k8s_openapi::List;
use k8s_openapi::api::core::v1::Node;
use planner::servers::Servers;

use super::flags::Backend;
use super::record::StoreRecord;
use crate::join;

/// The timeout for querying the leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Prints the location of the state and, with several servers, the leader.
pub(super) fn show(instance: &Instance) -> Result<()> {
    if instance.has_joined() {
        outln!("the state is stored on the servers: this is a worker node");
    } else {
        let record = StoreRecord::read(instance)?.unwrap_or_default();
        outln!("{}", describe_backend(&record.state.location.backend, instance));
        if !instance.is_ha_server() {
            return Ok(());
        }
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(async {
        let result = tokio::time::timeout(REQUEST_TIMEOUT, servers(instance)).await;
        result.unwrap_or_else(|_| bail!("no server responds"))
    });
    match result {
        Ok(Some(servers)) => outln!("{}", describe_servers(&servers)),
        // The cluster had only one server at the time of the query.
        Ok(None) => {}
        Err(error) => outln!("cannot determine the leader: {error:#}"),
    }
    Ok(())
}

/// Describes a storage backend for the user.
pub(super) fn describe_backend(backend: &Backend, instance: &Instance) -> String {
    format!("the state is in {}", describe_location(backend, instance))
}

/// Returns the location of the state, as a noun phrase.
pub(super) fn describe_location(backend: &Backend, instance: &Instance) -> String {
    match backend {
        Backend::Embedded => instance.state().display().to_string(),
        Backend::Managed => format!("an etcd managed by stead, in {}", instance.etcd_data().display()),
        Backend::Etcd(_) => format!("etcd at {backend}"),
    }
}

/// Lists the servers through any reachable one.
async fn servers(instance: &Instance) -> Result<Option<Servers>> {
    let client = join::local_first_client(instance).await?;
    let nodes: List<Node> = client
        .request(Request::get("/api/v1/nodes").body(Vec::new())?)
        .await
        .context("no server responds")?;
    Ok(Servers::from_nodes(&nodes.items))
}

fn describe_servers(servers: &Servers) -> String {
    let names: Vec<&str> = servers.ready.keys().map(String::as_str).collect();
    let leader = servers.leader.as_deref().unwrap_or("nobody");
    format!("{leader} leads the servers {}: {}", names.join(", "), servers.summary())
}
