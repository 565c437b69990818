//! Compares this server's state with those that the others serve, and records the result of
//! [`plan_core::takeover::next_step`].
//!
//! Former servers may still have a quorum among themselves, or take over in turn. So every server compares before it
//! opens its state, and periodically afterwards. A step other than `Continue` takes effect at the next start of the
//! daemon's components, which makes a crash at any point harmless.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use apimachinery::status::Status as ApiStatus;
use datadir::{Instance, Role};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::Method;
use plan_core::takeover::{Ancestry, Relation, Status, Step, next_step};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::join::{self, Servers};
use crate::state::record::StoreRecord;

/// The endpoint under `/servers/` that returns the [`Ancestry`] of the state.
pub(crate) const EPOCH: &str = "epoch";
/// The timeout for one server. Without a leader, it would hold the request.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The time after which another server's host counts as unreachable, and the interval between attempts until then.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const CONNECT_INTERVAL: Duration = Duration::from_millis(200);
/// The time from the start of one comparison to that of the next.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The times for which two survivors that start together wait for each other. The one with the lower address stops
/// waiting first, and serves.
const SHORT_START_WAIT: Duration = Duration::from_secs(8);
const LONG_START_WAIT: Duration = Duration::from_secs(40);

/// A state that another server serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Served {
    pub(super) address: SocketAddr,
    /// The name of the leader, if it has a node.
    pub(super) node: Option<String>,
    pub(super) state: Ancestry,
}

/// The responses of the known servers.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) served: Vec<Served>,
    /// The servers that accept connections but do not respond, as they do while they start.
    starting: Vec<SocketAddr>,
}

/// Responds to [`EPOCH`].
pub(crate) fn epoch_response(instance: &Instance) -> Result<Value, ApiStatus> {
    let internal = |error: anyhow::Error| ApiStatus::internal(format!("{error:#}"));
    let mut response =
        json!(StoreRecord::read(instance).map_err(internal)?.unwrap_or_default().state.ancestry());
    response["node"] = instance.node_name().map_err(internal)?.into();
    Ok(response)
}

/// Requests [`EPOCH`] from one server.
pub(super) async fn query_epoch(instance: &Instance, server: String) -> Option<Value> {
    timeout(QUERY_TIMEOUT, request_epoch(instance, server)).await.ok()?
}

async fn request_epoch(instance: &Instance, server: String) -> Option<Value> {
    let client = join::reloading_client(&instance.kubeconfig(), &Servers::new(vec![server])).await.ok()?;
    informers::send_json(&client, Method::POST, &format!("/servers/{EPOCH}"), &json!({})).await.ok()
}

/// Queries the known servers other than `local`. It ends early at a state that has replaced this server's.
pub(super) async fn survey(instance: &Instance, local: Option<SocketAddr>) -> Result<Survey> {
    let own = StoreRecord::read(instance)?.unwrap_or_default().state.ancestry();
    // A survivor's own address in the list may have another form than the one at which it listens.
    let own_ips =
        network::own_addresses().ok().filter(|_| instance.role() == Role::Survivor).unwrap_or_default();
    let peers = instance.servers()?.into_iter().filter_map(|peer| peer.parse().ok());
    let peers = peers.filter(|peer: &SocketAddr| Some(*peer) != local && !own_ips.contains(&peer.ip()));
    let query = async |peer: SocketAddr| {
        timeout(CONNECT_TIMEOUT, wait_for_host(peer)).await.ok()?;
        Some((peer, timeout(QUERY_TIMEOUT, request_epoch(instance, peer.to_string())).await))
    };
    let mut queries: FuturesUnordered<_> = peers.map(query).collect();
    let mut survey = Survey::default();
    while let Some(response) = queries.next().await {
        match response {
            Some((address, Ok(Some(response)))) => {
                let Ok(state) = Ancestry::deserialize(&response) else { continue };
                let is_successor = own.relation(&state) == Relation::Ancestor;
                survey.served.push(Served {
                    address,
                    node: response["node"].as_str().map(str::to_owned),
                    state,
                });
                if is_successor {
                    break;
                }
            }
            Some((address, Err(_))) => survey.starting.push(address),
            _ => {}
        }
    }
    Ok(survey)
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

/// Returns a server other than `local` whose state supersedes this server's.
pub(super) async fn find_successor(instance: &Instance, local: Option<SocketAddr>) -> Option<SocketAddr> {
    let record = StoreRecord::read(instance).ok()??;
    let own = record.state.ancestry();
    let is_successor = |served: &Served| match own.relation(&served.state) {
        Relation::Ancestor => true,
        // The record of a server that began to rejoin with release 0.3 has no common ancestor.
        Relation::Competing => record.is_superseded() && own.epoch < served.state.epoch,
        Relation::Same | Relation::Descendant => false,
    };
    survey(instance, local).await.ok()?.served.into_iter().find(is_successor).map(|served| served.address)
}

/// Records the next step. Returns whether the server continues as it is.
pub(super) fn record_step(instance: &Instance, status: Status, served: &[Served]) -> Result<bool> {
    let own = StoreRecord::read(instance)?.unwrap_or_default().state.ancestry();
    let states: Vec<Ancestry> = served.iter().map(|served| served.state.clone()).collect();
    match next_step(&own, status, &states) {
        Step::Continue => return Ok(true),
        Step::Rejoin(_) => StoreRecord::update(instance, |record| {
            record.competitor = None;
            record.shared.get_or_insert_default().is_superseded = true;
        })?,
        Step::Suspend(index) => {
            StoreRecord::update(instance, |record| record.competitor = Some(served[index].clone()))?;
        }
    }
    Ok(false)
}

/// Completes a recorded step: a survivor whose state is superseded becomes one of several servers again.
///
/// # Errors
///
/// Fails if the data directory cannot be written.
pub fn complete_step(instance: &Instance) -> Result<()> {
    if instance.role() == Role::Survivor
        && StoreRecord::read(instance)?.is_some_and(|record| record.shared.is_some())
    {
        instance.become_server_again()?;
    }
    Ok(())
}

/// Returns whether a starting server may open its state. Otherwise its components must start again. A survivor must
/// have bound `local`, so that another one sees it starting.
///
/// # Errors
///
/// Fails if the data directory cannot be written.
pub async fn may_start(instance: &Instance, local: SocketAddr) -> Result<bool> {
    let role = instance.role();
    if role == Role::Standalone || StoreRecord::read(instance)?.is_none_or(|record| record.is_superseded()) {
        return Ok(true);
    }
    let started = Instant::now();
    loop {
        let Survey { served, starting } = survey(instance, Some(local)).await?;
        if !record_step(instance, Status::Starting, &served)? {
            return Ok(false);
        }
        // One of several servers starts no pod before it has found the others (`super::peers`).
        let wait = |peer: &SocketAddr| if local < *peer { SHORT_START_WAIT } else { LONG_START_WAIT };
        if role != Role::Survivor || starting.iter().all(|peer| started.elapsed() > wait(peer)) {
            return Ok(true);
        }
    }
}

/// Returns when this running server must start its components again, to rejoin or to suspend its state.
///
/// # Errors
///
/// Fails if the data directory cannot be written.
pub async fn wait_until_replaced(instance: &Instance) -> Result<()> {
    let status = match instance.role() {
        Role::Survivor => Status::Serving,
        // Its own address responds for as long as any server leads its state.
        Role::Server => Status::Starting,
        _ => return std::future::pending().await,
    };
    loop {
        let next_check = Instant::now() + CHECK_INTERVAL;
        if !record_step(instance, status, &survey(instance, None).await?.served)? {
            return Ok(());
        }
        sleep_until(next_check).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::record::StoreConfig;

    fn served(config: &StoreConfig) -> [Served; 1] {
        [Served { address: ([10, 0, 0, 2], 6443).into(), node: None, state: config.ancestry() }]
    }

    #[test]
    fn survivor_keeps_its_state_until_the_other_is_chosen_whenever_it_crashes() {
        let home = tempfile::tempdir().unwrap();
        let instance = Instance::open(home.path()).unwrap();
        let shared = StoreConfig::default();
        let own = shared.successor(10, &[]);
        let other = shared.successor(10, &[]);
        let chosen = other.successor(other.epoch, &own.ancestry().epochs());
        StoreRecord { state: own.clone(), ..StoreRecord::default() }.write(&instance).unwrap();
        std::fs::write(instance.node_kubeconfig(), "credentials").unwrap();
        instance.become_survivor().unwrap();
        // Every start repeats `complete_step`, and a step has no other write than that of the record.
        let restart = || {
            complete_step(&instance).unwrap();
            complete_step(&instance).unwrap();
            let record = StoreRecord::read(&instance).unwrap().unwrap();
            assert_eq!(record.state, own);
            (instance.role(), record.competitor.is_some(), record.is_superseded())
        };
        assert!(record_step(&instance, Status::Starting, &served(&shared)).unwrap());
        assert_eq!(restart(), (Role::Survivor, false, false));
        assert!(!record_step(&instance, Status::Starting, &served(&other)).unwrap());
        assert_eq!(restart(), (Role::Survivor, true, false));
        assert!(record_step(&instance, Status::Suspended, &[]).unwrap());
        assert_eq!(restart(), (Role::Survivor, true, false));
        assert!(!record_step(&instance, Status::Suspended, &served(&chosen)).unwrap());
        assert_eq!(restart(), (Role::Server, false, true));
    }

    #[tokio::test]
    async fn survivor_does_not_start_without_its_list_of_servers() {
        let home = tempfile::tempdir().unwrap();
        let instance = Instance::open(home.path()).unwrap();
        StoreRecord::default().write(&instance).unwrap();
        std::fs::write(instance.node_kubeconfig(), "credentials").unwrap();
        instance.become_survivor().unwrap();
        std::fs::create_dir(instance.dir.join("servers")).unwrap();
        may_start(&instance, ([127, 0, 0, 1], 6443).into()).await.unwrap_err();
    }
}
