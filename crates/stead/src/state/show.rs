//! `stead store show`: where the state is, and which of several servers leads.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use http::Request;
use k8s_openapi::List;
use k8s_openapi::api::core::v1::Node;
use planner::servers::Servers;

use super::flags::Place;
use super::record::Record;
use crate::instance::Instance;
use crate::join;

/// How long the servers may take to say who leads.
const PATIENCE: Duration = Duration::from_secs(5);

/// Prints it.
pub(super) fn show(instance: &Instance) -> Result<()> {
    if instance.has_joined() {
        say!("the state is with the servers: this machine only runs pods");
    } else {
        let record = Record::read(instance)?.unwrap_or_default();
        say!("{}", described(&record.state.spot.place, instance));
        if !instance.is_one_of_servers() {
            return Ok(());
        }
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let asked = runtime.block_on(async {
        let asked = tokio::time::timeout(PATIENCE, servers(instance)).await;
        asked.unwrap_or_else(|_| bail!("no server answers"))
    });
    match asked {
        Ok(Some(servers)) => say!("{}", told(&servers)),
        // One that was alone when the others were asked.
        Ok(None) => {}
        Err(error) => say!("which server leads is not known: {error:#}"),
    }
    Ok(())
}

/// A place in words.
pub(super) fn described(place: &Place, instance: &Instance) -> String {
    match place {
        Place::Embedded => format!("the state is in {}", instance.state().display()),
        Place::Own => {
            format!("the state is in an etcd that stead looks after, in {}", instance.etcd_data().display())
        }
        Place::Etcd(_) => format!("the state is in etcd at {place}"),
    }
}

/// The servers as any of them knows them.
async fn servers(instance: &Instance) -> Result<Option<Servers>> {
    let client = join::nearest(instance).await?;
    let nodes: List<Node> =
        client.request(Request::get("/api/v1/nodes").body(Vec::new())?).await.context("no server answers")?;
    Ok(Servers::from_nodes(&nodes.items))
}

fn told(servers: &Servers) -> String {
    let names: Vec<&str> = servers.ready.keys().map(String::as_str).collect();
    let leader = servers.leader.as_deref().unwrap_or("nobody");
    format!("{leader} leads the servers {}: {}", names.join(", "), servers.summary())
}
