//! Detects and explains the loss of etcd's quorum.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use datadir::Instance;
use store::{Etcd, EtcdOptions, OpenEtcdError};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::record::{KnownMember, StoreRecord};
use super::recovery::peers;
use super::shared_store::StoreConnection;
use super::{Removal, SharedStore, managed_etcd};

/// The time without a successful read after which quorum counts as lost. It covers an election and a hung member.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(8);
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The reason why this server cannot use the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    /// The cause and the commands that repair it.
    pub message: String,
    /// Whether starting the other servers may not be enough, because this one has a new address or was removed.
    pub needs_action: bool,
}

/// Returns whether etcd serves a linearizable read.
pub(super) async fn has_quorum(options: &EtcdOptions) -> bool {
    !matches!(
        timeout(QUORUM_TIMEOUT, Etcd::exists(options)).await,
        Err(_) | Ok(Err(OpenEtcdError::Unreachable { .. }))
    )
}

impl SharedStore {
    /// Logs and publishes outages. Never returns.
    pub async fn monitor_quorum(&self, outage: &watch::Sender<Option<Outage>>) {
        loop {
            let (connection, moved) = self.tracker().watch_active();
            let is_down = outage.borrow().is_some();
            let latest = tokio::select! {
                () = moved => continue,
                Some(removed) = confirm_removal(&connection), if is_down => {
                    tracing::error!("{}", removed.message);
                    outage.send_replace(Some(removed));
                    while !has_quorum(&connection.options).await {
                        sleep(CHECK_INTERVAL).await;
                    }
                    None
                }
                is_available = has_quorum(&connection.options) => {
                    if is_available { awaited_peers(&connection) } else { Some(diagnose(&connection)) }
                }
            };
            drop(connection);
            if *outage.borrow() != latest {
                match &latest {
                    Some(outage) => tracing::error!("{}", outage.message),
                    None => tracing::info!("etcd has a quorum again"),
                }
                outage.send_replace(latest.clone());
            }
            sleep(if latest.is_some() { CHECK_INTERVAL / 10 } else { CHECK_INTERVAL }).await;
        }
    }
}

/// Asks the other servers whether this one was removed. Its etcd cannot learn that from a last server, which has closed
/// its etcd ports.
async fn confirm_removal(StoreConnection { instance, candidate, .. }: &StoreConnection) -> Option<Outage> {
    let others = instance.servers().ok()?.into_iter().filter(|address| *address != candidate.address);
    let others: Vec<_> = others.filter_map(|address| address.parse().ok()).collect();
    (Removal::query(instance, &others).await? == Removal::Complete).then(|| Outage {
        message: format!(
            "server {} was removed from the cluster: run `{}` and join again with a new token, or {}",
            candidate.name,
            instance.command("stop"),
            instance.purge_advice()
        ),
        needs_action: true,
    })
}

fn awaited_peers(StoreConnection { instance, candidate, .. }: &StoreConnection) -> Option<Outage> {
    let message = peers::explain(instance, &candidate.name, &peers::awaited(instance)?);
    Some(Outage { message, needs_action: false })
}

fn diagnose(connection: &StoreConnection) -> Outage {
    let StoreConnection { instance, candidate, .. } = connection;
    let (Some(member), Ok(address)) = (&connection.local_member, candidate.address.parse::<SocketAddr>())
    else {
        let message = format!(
            "the external etcd has lost its quorum, or server {} cannot reach it: repair etcd, and stead recovers \
             automatically",
            candidate.name
        );
        return Outage { message, needs_action: false };
    };
    let shared = StoreRecord::read(instance).ok().flatten().and_then(|record| record.shared);
    let outage = if managed_etcd::has_log(instance) {
        explain(instance, &candidate.name, address.ip(), &shared.unwrap_or_default().members)
    } else {
        explain_missing_data(instance, &candidate.name)
    };
    let Some(reason) = member.crash_reason() else { return outage };
    let message = format!(
        "the etcd of {} keeps exiting ({reason}), so correct that first; {}",
        candidate.name, outage.message
    );
    Outage { message, ..outage }
}

/// Explains an outage on a server that has nothing from which a reset could start.
fn explain_missing_data(instance: &Instance, name: &str) -> Outage {
    let message = format!(
        "quorum is lost: server {name} has no etcd data in {}, and cannot reach a majority of etcd's members to copy \
         it; start or reconnect the other servers, or, if that is not enough, put the data back and restart {name}, or \
         run `stead store reset --yes` on another server",
        instance.etcd_data().display()
    );
    Outage { message, needs_action: false }
}

fn explain(instance: &Instance, name: &str, address: IpAddr, members: &[KnownMember]) -> Outage {
    let reset = instance.command("store reset --yes");
    let moved = members.iter().find(|member| member.name == name && member.address != address);
    let others: Vec<&str> =
        members.iter().map(|member| &*member.name).filter(|other| *other != name).collect();
    let takeover = match others[..] {
        [other] => peers::takeover_advice(instance, other),
        _ => String::new(),
    };
    let others = if others.is_empty() { String::new() } else { format!(" ({})", others.join(", ")) };
    let message = match moved {
        Some(old) => format!(
            "quorum is lost: the address of server {name} changed from {} to {address}, and it cannot reach the \
             other servers{others}; if their addresses changed too, choose one server (on {name}, run `{reset}` \
             and `{}`), then run the printed `stead join` command on every other node, with --control-plane on \
             servers; all volumes are kept",
            old.address,
            instance.command("node token")
        ),
        None => format!(
            "quorum is lost: server {name} cannot reach a majority of etcd's members; start or reconnect the other \
             servers{others}, or, if they are permanently lost, run `{reset}` on {name}{takeover}"
        ),
    };
    Outage { message, needs_action: moved.is_some() }
}
