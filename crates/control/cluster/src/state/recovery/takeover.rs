//! The control plane's part of `stead takeover`.
//!
//! The last server resets the state even if it has a quorum by itself, so that it no longer waits for the other at its
//! next start. If it is then lost in turn, the user may take over on the other, which leaves two servers that each act
//! alone. So both keep looking for each other, and one yields: the one that is starting, or else the lower epoch.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use datadir::{Instance, files};
use planner::state_restore::REVISION_BUMP;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::{commands, peers, rejoin};
use crate::state::member::PORTS;
use crate::state::record::StoreRecord;

/// The time within which a machine that is powered on responds.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the file with the node's credentials from before the takeover, with which this server can rejoin.
fn former_kubeconfig(instance: &Instance) -> PathBuf {
    instance.dir.join("pki/former-node-kubeconfig")
}

/// Returns whether this is the only server since a takeover.
pub fn has_taken_over(instance: &Instance) -> bool {
    former_kubeconfig(instance).exists() && !instance.is_ha_server()
}

/// Checks that this server can take over from the `lost` nodes, and returns whether it must [`reset`] the state.
///
/// # Errors
///
/// Fails if a lost member responds, or the remaining ones have no quorum.
pub async fn check(instance: &Instance, lost: &[String], force: bool) -> Result<bool> {
    let record = commands::server_record(instance).await?;
    let local = instance.node_name()?.unwrap_or_default();
    ensure!(!lost.contains(&local), "{local} is this machine: name the node that is lost");
    ensure!(
        instance.lock_holder().is_some(),
        "stead is not running: start it with `{}`, and run this command while it waits for the other servers",
        instance.command("up")
    );
    let members = record.shared.iter().flat_map(|shared| &shared.members);
    let others: Vec<_> = members.filter(|member| member.name != local).collect();
    for member in others.iter().filter(|member| lost.contains(&member.name)) {
        check_off(&member.name, member.address, force).await?;
    }
    if others.iter().all(|member| lost.contains(&member.name)) {
        return Ok(!others.is_empty());
    }
    let names: Vec<&str> = others.iter().map(|member| &*member.name).collect();
    ensure!(
        commands::has_quorum(instance, &record).await,
        "etcd has no quorum: start or reconnect its other members ({}), or, if all of them are powered off, run `{}`",
        names.join(", "),
        instance.command(&format!("takeover {}", names.join(" ")))
    );
    Ok(false)
}

/// Checks that the node at `address` does not respond. `force` accepts a machine on which only the kernel does.
///
/// # Errors
///
/// Fails if it responds. Pods keep running while stead is stopped.
pub async fn check_off(name: &str, address: IpAddr, force: bool) -> Result<()> {
    match timeout(PROBE_TIMEOUT, TcpStream::connect((address, PORTS[1]))).await {
        Ok(Ok(_)) => bail!("node {name} is still running at {address}: power it off first"),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused && !force => bail!(
            "the machine of node {name} still responds at {address}, so its pods may be running: power it off, or run \
             `stead down` there and add --force here"
        ),
        _ => Ok(()),
    }
}

/// Returns whether this server has not reached the others since it started, so that they may have newer data.
pub fn may_be_outdated(instance: &Instance) -> bool {
    peers::awaited(instance).is_some()
}

/// Makes this server the only one.
///
/// # Errors
///
/// Fails if its copy of the state is unreadable.
pub async fn reset(instance: &Instance) -> Result<()> {
    files::replace(
        &former_kubeconfig(instance),
        &std::fs::read_to_string(instance.node_kubeconfig())?,
        0o600,
    )?;
    commands::reset_store(instance).await.map(drop)
}

/// Prepares a starting server to rejoin a former one that has taken over from it in turn.
///
/// # Errors
///
/// Fails if the data directory cannot be written.
pub async fn yield_at_start(instance: &Instance) -> Result<()> {
    let former = former_kubeconfig(instance);
    if !former.exists() {
        return Ok(());
    }
    if instance.is_ha_server() {
        return Ok(std::fs::remove_file(former)?);
    }
    let StoreRecord { state, shared, .. } = StoreRecord::read(instance)?.unwrap_or_default();
    // The epoch of the state that both shared is lower by at least the bump.
    let was_reset = |epoch: u64, name: &str| epoch + REVISION_BUMP > state.epoch && name != state.name;
    if shared.is_some() || yield_if(instance, was_reset).await? {
        std::fs::rename(former, instance.node_kubeconfig())?;
    }
    Ok(())
}

/// Returns when this running server must restart to rejoin a former one.
///
/// # Errors
///
/// Fails if the data directory cannot be written.
pub async fn wait_until_yielded(instance: &Instance) -> Result<()> {
    while former_kubeconfig(instance).exists() {
        sleep(rejoin::CHECK_INTERVAL).await;
        let state = StoreRecord::read(instance)?.unwrap_or_default().state;
        if yield_if(instance, |epoch, name| (epoch, name) > (state.epoch, state.name.as_str())).await? {
            return Ok(());
        }
    }
    std::future::pending().await
}

/// Marks this state as superseded if that of a former server `matches`.
async fn yield_if(instance: &Instance, matches: impl Fn(u64, &str) -> bool + Copy) -> Result<bool> {
    let Some((server, epoch)) = rejoin::find_server(instance, None, matches).await else { return Ok(false) };
    // This server responds too, and a migration changes the name of its state.
    if network::own_addresses()?.contains(&server.ip()) {
        return Ok(false);
    }
    StoreRecord::update(instance, |record| {
        record.state.epoch = record.state.epoch.min(epoch.saturating_sub(1));
        record.shared.get_or_insert_default().is_superseded = true;
    })?;
    Ok(true)
}
