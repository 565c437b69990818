//! The etcd member of a witness, in `DIR/witness-member`. It never stands for the servers' election, and passes etcd's
//! own leadership on, because every write goes through that leader's disk and network.
//!
//! Its credentials are saved in one file, from which each start derives the others.

use std::fs::DirBuilder;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use datadir::{Instance, Role, files};
use futures::stream::{FuturesUnordered, StreamExt};
use serde::{Deserialize, Serialize};
use store::{Candidate, Endpoint, Member, Members};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::etcd_ca::{EtcdCa, MemberCertificate};
use super::flags::Backend;
use super::member::{MemberHealth, StartMode, urls, wait_for_ports};
use super::record::{StoreConfig, StoreRecord};
use super::shared_store::StoreConnection;
use super::{State, etcd_version, managed_etcd};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout for a health check, which cannot complete without a quorum.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
/// The time after which a removed witness stops waiting for an etcd that does not respond.
const RELEASE_TIMEOUT: Duration = Duration::from_mins(1);

/// A witness's description of its member.
#[derive(Serialize, Deserialize)]
pub(crate) struct MemberRequest {
    /// The name of the state for which the witness has credentials.
    state: Option<String>,
    /// All addresses of the host, because etcd checks a connection's source against the certificate.
    addresses: Vec<IpAddr>,
    /// The installed version, in a request to join.
    etcd_version: Option<String>,
}

/// Everything that a member needs. It includes no key but the member's own.
#[derive(Serialize, Deserialize)]
pub(crate) struct MemberCredentials {
    state: StoreConfig,
    address: IpAddr,
    certificate: MemberCertificate,
    /// The client URLs of the servers' members.
    endpoints: Vec<String>,
}

fn credentials_path(instance: &Instance) -> PathBuf {
    instance.witness().dir.join("credentials.json")
}

/// Returns whether the leader has admitted this node as the witness.
pub fn is_enrolled(instance: &Instance) -> bool {
    instance.role() == Role::Witness && datadir::files::may_exist(&credentials_path(instance))
}

impl MemberRequest {
    /// Returns a request for new credentials, in case the state or the witness's address has changed.
    pub(crate) fn for_renewal(instance: &Instance, address: IpAddr) -> Result<Self> {
        let saved = MemberCredentials::load(instance).ok().filter(|saved| saved.address == address);
        let addresses = network::own_addresses().context("cannot list the machine's addresses")?;
        let addresses = addresses.into_iter().chain([address]).collect();
        Ok(Self { state: saved.map(|saved| saved.state.name), addresses, etcd_version: None })
    }

    /// Checks that the member could join the etcd of this server.
    pub(crate) fn check(&self, instance: &Instance) -> Result<()> {
        ensure!(
            StoreRecord::read(instance)?.unwrap_or_default().state.location.backend == Backend::Managed,
            "a witness is a member of the managed etcd, but the state is not in it: first join a second server, or \
             run `{}` on a server",
            instance.command("store move etcd")
        );
        self.etcd_version.as_deref().map_or(Ok(()), |version| etcd_version::check_joining(instance, version))
    }
}

impl MemberCredentials {
    fn load(instance: &Instance) -> Result<Self> {
        Ok(serde_json::from_slice(&std::fs::read(credentials_path(instance))?)?)
    }

    pub(crate) fn save(&self, instance: &Instance) -> Result<()> {
        files::replace(&credentials_path(instance), &serde_json::to_string(self)?, 0o600)
    }
}

impl State {
    /// Admits the witness to the managed etcd. Returns its credentials, unless it has current ones.
    pub(crate) async fn admit_witness(
        &self,
        witness: &Candidate,
        request: &MemberRequest,
    ) -> Result<Option<MemberCredentials>> {
        let connection = self.shared.as_ref().context("this server does not share its state")?.active();
        let admitted = connection.election.admitted().await?;
        if !admitted.contains(witness) {
            connection.election.admit(witness).await?;
        }
        if request.state.as_ref() == Some(&connection.config.name) {
            return Ok(None);
        }
        let servers = admitted.iter().filter(|server| server.name != witness.name);
        let addresses = servers.filter_map(|server| server.address.parse::<SocketAddr>().ok());
        Ok(Some(MemberCredentials {
            state: connection.config.clone(),
            address: witness.address.parse::<SocketAddr>()?.ip(),
            certificate: EtcdCa::load(&connection.instance)?.sign(request.addresses.iter().copied())?,
            endpoints: addresses.map(|address| urls(address.ip())[0].clone()).collect(),
        }))
    }
}

/// The member of a running witness. Dropping it stops etcd.
pub(crate) struct WitnessMember {
    instance: Instance,
    candidate: Candidate,
    election_timeout: Duration,
    running: Option<(StoreConnection, JoinSet<()>)>,
}

impl WitnessMember {
    /// Marks the data directory as a witness's, and returns the request to join.
    pub(crate) async fn prepare(instance: &Instance, address: IpAddr) -> Result<MemberRequest> {
        wait_for_ports(address).await?;
        let dir = instance.witness().dir;
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        created.with_context(|| format!("cannot create {}", dir.display()))?;
        let etcd_version = Some(etcd_version::installed()?.to_string());
        Ok(MemberRequest { state: None, etcd_version, ..MemberRequest::for_renewal(instance, address)? })
    }

    pub(crate) fn new(instance: &Instance, candidate: Candidate, election_timeout: Duration) -> Self {
        Self { instance: instance.clone(), candidate, election_timeout, running: None }
    }

    /// Starts the member if it has credentials. The data of a state that has been replaced is deleted.
    pub(crate) async fn ensure_running(&mut self) -> Result<()> {
        if self.running.is_some() {
            return Ok(());
        }
        let Ok(credentials) = MemberCredentials::load(&self.instance) else { return Ok(()) };
        let MemberCredentials { state, certificate, endpoints, .. } = credentials;
        let local = self.instance.witness();
        let record = StoreRecord::read(&local)?.filter(|record| record.state.name == state.name);
        let mut shared = record.and_then(|record| record.shared).unwrap_or_default();
        if shared.member.is_none() {
            managed_etcd::stop_orphaned_etcd(&local);
            managed_etcd::remove(&local)?;
        }
        if shared.other_endpoints.is_empty() {
            shared.other_endpoints = endpoints;
        }
        StoreRecord { state: state.clone(), shared: Some(shared.clone()), ..StoreRecord::default() }
            .write(&local)?;
        certificate.save(&local)?;
        let mode = StartMode::Witness(shared);
        let connection =
            StoreConnection::connect(&local, &self.candidate, state, mode, self.election_timeout).await?;
        connection.start_member_reconciler()?;
        let mut tasks = JoinSet::new();
        let socket = connection.options.endpoints.current()[0].clone();
        tasks.spawn(decline_leadership(
            Members::new(&connection.options)?,
            socket,
            self.candidate.name.clone(),
        ));
        self.running = Some((connection, tasks));
        Ok(())
    }

    /// Restarts the member with new credentials.
    pub(crate) async fn adopt(&mut self, credentials: &MemberCredentials) -> Result<()> {
        let epoch = MemberCredentials::load(&self.instance).map_or(0, |saved| saved.state.epoch);
        ensure!(credentials.state.epoch >= epoch, "it serves a state that has since been reset or restored");
        credentials.save(&self.instance)?;
        let previous = self.running.take();
        tokio::task::spawn_blocking(move || drop(previous)).await?;
        self.ensure_running().await
    }

    /// Probes the member, and starts it again after a failed start.
    pub(crate) async fn health(&mut self) -> MemberHealth {
        if let Err(error) = self.ensure_running().await {
            return MemberHealth::Crashing(format!("{error:#}"));
        }
        let Some((StoreConnection { local_member: Some(member), options, .. }, _)) = &self.running else {
            return MemberHealth::Absent;
        };
        let health = timeout(HEALTH_TIMEOUT, member.health(options)).await;
        health.ok().and_then(Result::ok).unwrap_or(MemberHealth::Behind)
    }

    /// Waits until this removed witness has left etcd. While a server is down, the quorum still needs it.
    pub(crate) async fn wait_until_released(&self) {
        let Some(Ok(members)) =
            self.running.as_ref().map(|(connection, _)| Members::new(&connection.options))
        else {
            return;
        };
        let mut last_response = Instant::now();
        while last_response.elapsed() < RELEASE_TIMEOUT {
            match members.list().await {
                Ok(list) if list.iter().all(|member| member.name != self.candidate.name) => return,
                Ok(_) => last_response = Instant::now(),
                Err(_) => {}
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Transfers etcd's leadership to a server whenever the member `name` at `local` has won it. Never returns.
async fn decline_leadership(members: Members, local: Endpoint, name: String) {
    loop {
        if members.is_leader(&local).await
            && let Some(successor) = find_successor(&members, &name).await
        {
            match members.move_leader(&local, successor.id).await {
                Ok(()) => tracing::info!("transferred etcd's leadership to {}", successor.name),
                Err(error) => tracing::debug!("cannot transfer etcd's leadership yet: {error}"),
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns another voter that responds. etcd drops writes for as long as it attempts a transfer.
async fn find_successor(members: &Members, name: &str) -> Option<Member> {
    let list = members.list().await.ok()?;
    let mut probes = FuturesUnordered::new();
    for member in list {
        if !member.is_learner && member.name != name {
            probes.push(async move {
                let endpoint: Endpoint = member.client_urls.first()?.parse().ok()?;
                members.is_healthy(&endpoint).await.then_some(member)
            });
        }
    }
    loop {
        if let Some(member) = probes.next().await? {
            return Some(member);
        }
    }
}
