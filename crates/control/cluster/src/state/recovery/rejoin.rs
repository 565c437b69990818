//! Brings a server into a state that another server has reset or restored.
//!
//! Former servers may still have a quorum among themselves, so every server compares epochs with the others before it
//! starts its etcd, and periodically afterwards.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::Result;
use apimachinery::status::Status;
use datadir::Instance;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::Method;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::salvage;
use super::snapshots::{self, Trigger};
use crate::join::{self, Membership, Servers};
use crate::state::flags::Backend;
use crate::state::member::urls;
use crate::state::record::StoreRecord;

/// The endpoint under `/servers/` that returns the name and epoch of the state.
pub(crate) const EPOCH: &str = "epoch";
/// The timeout for one server. Without a leader, it would hold the request.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The time after which another server's host counts as unreachable, and the interval between attempts until then.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const CONNECT_INTERVAL: Duration = Duration::from_millis(200);
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// This server's place in the newest state.
#[derive(Debug, PartialEq, Eq)]
pub enum Standing {
    /// It shares that state.
    Member,
    /// Its Node was deleted there.
    Removed,
}

/// Responds to [`EPOCH`].
pub(crate) fn epoch_response(instance: &Instance) -> Result<Value, Status> {
    let record = StoreRecord::read(instance).map_err(|error| Status::internal(format!("{error:#}")))?;
    let state = record.unwrap_or_default().state;
    Ok(json!({"name": state.name, "epoch": state.epoch}))
}

/// Adds the etcd member at `address` to those that a server tries at its next start.
pub(crate) fn add_endpoint(instance: &Instance, address: IpAddr) -> Result<()> {
    let [client, _] = urls(address);
    StoreRecord::update(instance, |record| {
        if let Some(shared) = &mut record.shared
            && record.state.location.backend == Backend::Managed
            && !shared.other_endpoints.contains(&client)
        {
            shared.other_endpoints.insert(0, client);
        }
    })
}

/// Requests [`EPOCH`] from one server.
pub(super) async fn query_epoch(instance: &Instance, server: String) -> Option<Value> {
    let client = join::reloading_client(&instance.kubeconfig(), &Servers::new(vec![server])).await.ok()?;
    let path = format!("/servers/{EPOCH}");
    let body = json!({});
    timeout(QUERY_TIMEOUT, client::send_json(&client, Method::POST, &path, &body)).await.ok()?.ok()
}

/// Returns a server other than `local` whose state supersedes this server's.
pub(super) async fn find_successor(instance: &Instance, local: Option<SocketAddr>) -> Option<SocketAddr> {
    let state = &StoreRecord::read(instance).ok()??.state;
    // An older release drops the epoch from its record, but keeps the name.
    let found = find_server(instance, local, |epoch, name| epoch > state.epoch && name != state.name).await;
    found.map(|(server, _)| server)
}

/// Returns a known server other than `local`, with its epoch, if the epoch and the name of its state match.
pub(super) async fn find_server(
    instance: &Instance,
    local: Option<SocketAddr>,
    matches: impl Fn(u64, &str) -> bool + Copy,
) -> Option<(SocketAddr, u64)> {
    let query = |peer: SocketAddr| async move {
        timeout(CONNECT_TIMEOUT, wait_for_host(peer)).await.ok()?;
        let theirs = query_epoch(instance, peer.to_string()).await?;
        let epoch = theirs["epoch"].as_u64()?;
        matches(epoch, theirs["name"].as_str()?).then_some((peer, epoch))
    };
    let peers = instance.servers().ok()?.into_iter().filter_map(|peer| peer.parse().ok());
    let queries: FuturesUnordered<_> = peers.filter(|peer| Some(*peer) != local).map(query).collect();
    queries.filter_map(std::future::ready).next().await
}

/// Waits until the host accepts or refuses a connection. The first attempts fail on a link that has just come up.
async fn wait_for_host(peer: SocketAddr) {
    let route = outbound::Route::within_cluster(&format!("https://{peer}"));
    let address = peer.to_string();
    while route
        .connect(&address, |_| Ok(()))
        .await
        .is_err_and(|error| error.kind() != ErrorKind::ConnectionRefused)
    {
        sleep(CONNECT_INTERVAL).await;
    }
}

fn mark_superseded(instance: &Instance) -> Result<()> {
    StoreRecord::update(instance, |record| record.shared.get_or_insert_default().is_superseded = true)
}

/// Returns when another server has reset or restored the state. The server at `local` must then restart.
///
/// # Errors
///
/// Fails if that cannot be recorded.
pub async fn wait_until_superseded(instance: &Instance, local: SocketAddr) -> Result<()> {
    while find_successor(instance, Some(local)).await.is_none() {
        sleep(CHECK_INTERVAL).await;
    }
    mark_superseded(instance)
}

/// Joins the newer state, if there is one, as the server at `local`. This server's etcd must not be running.
///
/// # Errors
///
/// Fails if the other server rejects this one.
pub async fn rejoin_if_superseded(
    instance: &Instance,
    local: SocketAddr,
    warn: impl Fn(&str),
) -> Result<Standing> {
    let record = StoreRecord::read(instance)?.unwrap_or_default();
    let Some(shared) = &record.shared else { return Ok(Standing::Member) };
    let mut has_warned = false;
    let successor = loop {
        match find_successor(instance, Some(local)).await {
            Some(successor) => break successor,
            None if !shared.is_superseded => return Ok(Standing::Member),
            None if std::mem::replace(&mut has_warned, true) => sleep(CHECK_INTERVAL).await,
            None => warn(
                "waiting for the server on which the state was reset or restored: start it, or, if its address \
                 changed, run `stead node token` there and the printed command here",
            ),
        }
    };
    mark_superseded(instance)?;
    warn(&format!("the state was reset or restored on {successor}: rejoining it with this node's volumes"));
    if record.state.location.backend == Backend::Managed {
        // This copy may have writes that the other server never received.
        let contents = salvage::read(instance, &record).await;
        match contents
            .and_then(|contents| snapshots::save(instance, &contents, Trigger::Replaced, Timestamp::now()))
        {
            Ok(name) => tracing::info!("saved this server's previous state as snapshot {name}"),
            Err(error) => warn(&format!("cannot save this server's previous state: {error:#}")),
        }
    }
    let membership = Membership::open_on_server(instance, successor).await?;
    match membership.verify().await {
        Err(_) if membership.removed.is_cancelled() => return Ok(Standing::Removed),
        verified => verified?,
    }
    join::rejoin_as_server(instance, &membership, local).await?;
    Ok(Standing::Member)
}
