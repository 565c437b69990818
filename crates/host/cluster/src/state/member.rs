//! This server's member of the managed multi-server etcd. It joins once the leader has added it, starts from scratch if
//! it was removed or has lost its data, and tracks the other members' endpoints.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use datadir::Instance;
use store::{Election, Endpoint, Endpoints, EtcdOptions, Member, Members};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::etcd_ca::{EtcdCa, MemberTlsFiles};
use super::etcd_version;
use super::managed_etcd::{self, ClusterConfig, ManagedEtcd};
use super::record::{EtcdMembership, KnownMember, StoreConfig, StoreRecord};

/// etcd's usual ports: for clients, and for other members.
pub const PORTS: [u16; 2] = [2379, 2380];
/// The maximum wait for a previous etcd process to release its ports.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that a healthy member may take to respond, on a busy host or during an etcd leader election.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between retries.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between probes of a member that does not respond.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// The health of this server's etcd member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MemberHealth {
    /// The member responds, or the etcd is external.
    Healthy,
    /// The leader has not added the member yet.
    Absent,
    /// The member does not respond: it is starting, stopped or lagging.
    Behind,
    /// The process keeps exiting, for this reason.
    Crashing(String),
}

/// This server's etcd member. Dropping it stops the etcd process.
pub(super) struct LocalMember {
    /// The member's ID, if it was the only member until now.
    pub(super) initial_member_id: Option<u64>,
    member: Arc<MemberState>,
    reconciler: OnceLock<JoinHandle<()>>,
}

struct MemberState {
    instance: Instance,
    peers: ClusterConfig,
    endpoints: Endpoints,
    etcd: Mutex<Option<ManagedEtcd>>,
}

/// The way a member starts.
pub(super) enum StartMode {
    /// As the only member: etcd is new or was standalone until now.
    First,
    /// As one of several members, with the recorded membership.
    Known(EtcdMembership),
    /// Like `Known`, with a certificate that the leader has issued.
    Witness(EtcdMembership),
}

impl StartMode {
    /// Returns the mode recorded by the last start.
    pub(super) fn from_record(record: &StoreRecord) -> Self {
        record.shared.clone().map_or(Self::First, Self::Known)
    }
}

/// Returns the client and peer URLs of the member at `address`.
pub(super) fn urls(address: IpAddr) -> [String; 2] {
    PORTS.map(|port| format!("https://{}", SocketAddr::new(address, port)))
}

/// Returns the options with which a command connects to the member at `address`.
pub(super) fn remote_options(
    instance: &Instance,
    config: &StoreConfig,
    address: IpAddr,
) -> Result<EtcdOptions> {
    let endpoint = Endpoint::Tcp { host: address.to_string(), port: PORTS[0], is_secure: true };
    let tls = MemberTlsFiles::for_instance(instance).for_clients();
    Ok(EtcdOptions { tls, ..super::options(instance, config, vec![endpoint])? })
}

/// Probes the member at `address`.
pub(super) async fn is_healthy(instance: &Instance, config: &StoreConfig, address: IpAddr) -> bool {
    let Ok(options) = remote_options(instance, config, address) else { return false };
    let Ok(members) = Members::new(&options) else { return false };
    members.is_healthy(&options.endpoints.current()[0]).await
}

/// Returns the address in a member's client or peer URL.
pub(super) fn address_of(url: &str) -> Option<IpAddr> {
    Some(url.strip_prefix("https://")?.parse::<SocketAddr>().ok()?.ip())
}

impl LocalMember {
    /// Starts this server's etcd, if it has a member's data. Otherwise the reconciler starts it.
    pub(super) async fn start(
        instance: &Instance,
        (name, address): (&str, IpAddr),
        config: &StoreConfig,
        mode: StartMode,
        election_timeout: Duration,
    ) -> Result<(EtcdOptions, Self)> {
        if address.is_unspecified() {
            bail!("other servers cannot reach this one at {address}");
        }
        let previous = instance.clone();
        tokio::task::spawn_blocking(move || managed_etcd::stop_orphaned_etcd(&previous)).await?;
        wait_for_ports(address).await?;
        let tls = match &mode {
            StartMode::Witness(_) => MemberTlsFiles::for_instance(instance),
            StartMode::Known(shared) if !shared.other_endpoints.is_empty() => {
                EtcdCa::load(instance)?.issue(instance, address)?
            }
            _ => EtcdCa::ensure(instance)?.issue(instance, address)?,
        };
        let mut config = config.clone();
        config.location.tls = tls.clone().for_clients();
        let known = match &mode {
            StartMode::First => None,
            StartMode::Known(shared) | StartMode::Witness(shared) => Some(shared),
        };
        let others =
            known.into_iter().flat_map(|shared| &shared.other_endpoints).filter_map(|url| url.parse().ok());
        let socket = managed_etcd::new_socket();
        let endpoints = [managed_etcd::endpoint_at(instance, &socket)].into_iter().chain(others).collect();
        let options = super::options(instance, &config, endpoints)?;
        let [client, peer] = urls(address);
        let cluster = vec![(name.to_owned(), peer.clone())];
        let is_new = known.is_none();
        let peers = ClusterConfig {
            name: name.to_owned(),
            peer,
            client,
            tls,
            cluster,
            socket,
            is_new,
            election_timeout,
        };
        let has_data = known.is_none_or(|shared| shared.member.is_some() && managed_etcd::has_log(instance));
        if !has_data {
            etcd_version::supported()?;
        }
        let etcd = has_data.then(|| ManagedEtcd::start(instance, Some(&peers))).transpose()?;
        let member = MemberState {
            instance: instance.clone(),
            peers,
            endpoints: options.endpoints.clone(),
            etcd: Mutex::new(etcd),
        };
        let initial_id = match known {
            None => Some(member.become_first(&Members::new(&options)?).await?),
            Some(_) => None,
        };
        Ok((
            options,
            Self { initial_member_id: initial_id, member: Arc::new(member), reconciler: OnceLock::new() },
        ))
    }

    /// Starts the task that reconciles this member.
    pub(super) fn start_reconciler(&self, election: Arc<Election>, members: Members) {
        let member = Arc::clone(&self.member);
        self.reconciler
            .get_or_init(|| tokio::spawn(async move { member.reconcile_loop(&election, &members).await }));
    }

    /// Probes this member. [`MemberHealth::Behind`] takes [`RESPONSE_TIMEOUT`].
    pub(super) async fn health(&self, options: &EtcdOptions) -> Result<MemberHealth> {
        let MemberState { instance, peers, .. } = &*self.member;
        let list = Members::new(options)?.list().await?;
        let Some(member) = list.iter().find(|member| member.peer_urls.contains(&peers.peer)) else {
            return Ok(MemberHealth::Absent);
        };
        let endpoint = managed_etcd::endpoint_at(instance, &peers.socket);
        let local =
            Members::new(&EtcdOptions { endpoints: vec![endpoint.clone()].into(), ..options.clone() })?;
        let responds = async {
            while self.crash_reason().is_none() {
                // A learner serves no linearizable reads.
                let is_healthy = if member.is_learner {
                    local.is_healthy(&endpoint).await
                } else {
                    local.list().await.is_ok()
                };
                if is_healthy {
                    return true;
                }
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
            false
        };
        if timeout(RESPONSE_TIMEOUT, responds).await.unwrap_or(false) {
            return Ok(MemberHealth::Healthy);
        }
        Ok(self.crash_reason().map_or(MemberHealth::Behind, MemberHealth::Crashing))
    }

    /// Returns the reason for the last exit of the member's etcd, if it keeps exiting.
    pub(super) fn crash_reason(&self) -> Option<String> {
        self.member.crash_reason()
    }

    /// Stops the member's etcd and waits for it to exit.
    pub(super) async fn stop(&self) {
        if let Some(task) = self.reconciler.get() {
            task.abort();
        }
        self.member.stop().await;
    }
}

impl Drop for LocalMember {
    fn drop(&mut self) {
        if let Some(task) = self.reconciler.get() {
            task.abort();
        }
        drop(self.member.take());
    }
}

/// Waits until the ports are free. The etcd of a killed instance may still be exiting.
pub(super) async fn wait_for_ports(address: IpAddr) -> Result<()> {
    let deadline = Instant::now() + PORT_RELEASE_TIMEOUT;
    while check_ports(address).is_err() && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    check_ports(address)
}

/// Checks that the ports are free.
pub(crate) fn check_ports(address: IpAddr) -> Result<()> {
    for port in PORTS {
        TcpListener::bind((address, port)).with_context(|| {
            format!("the etcd that the servers share needs port {port} of {address}, as etcd does by default")
        })?;
    }
    Ok(())
}

impl MemberState {
    /// Gives a standalone etcd a peer URL that others can reach. Returns its member ID.
    async fn become_first(&self, members: &Members) -> Result<u64> {
        let list = members.list().await?;
        let [only] = list.as_slice() else {
            bail!("the etcd in {} has other members already", self.instance.etcd_data().display());
        };
        if only.peer_urls != [self.peers.peer.as_str()] {
            members.update_peer_url(only.id, &self.peers.peer).await?;
        }
        Ok(only.id)
    }

    fn crash_reason(&self) -> Option<String> {
        self.etcd.lock().expect("nothing panics under this lock").as_ref()?.crash_reason()
    }

    /// Returns whether etcd has no write-ahead log, and is not about to create one.
    fn lacks_data(&self) -> bool {
        let etcd = self.etcd.lock().expect("nothing panics under this lock");
        let is_running = etcd.as_ref().is_some_and(|etcd| etcd.crash_reason().is_none());
        !is_running && !managed_etcd::has_log(&self.instance)
    }

    fn update_record(&self, change: impl FnOnce(&mut EtcdMembership)) -> Result<()> {
        StoreRecord::update(&self.instance, |record| change(record.shared.get_or_insert_default()))
    }

    async fn reconcile_loop(&self, election: &Election, members: &Members) {
        let mut changes = election.membership();
        let mut has_asked = false;
        loop {
            changes.mark_unchanged();
            let outcome = self.reconcile(election, members, &mut has_asked).await;
            if let Err(error) = &outcome {
                tracing::debug!("cannot reconcile this server's etcd member yet: {error:#}");
            }
            // Wait for a membership change.
            if outcome.is_ok_and(|is_settled| is_settled) {
                if changes.changed().await.is_err() {
                    return;
                }
            } else {
                let _ = timeout(RETRY_INTERVAL, changes.changed()).await;
            }
        }
    }

    /// Reconciles the local member with etcd's member list. Returns whether nothing remains to be done.
    ///
    /// `has_asked` tracks whether the leader has been signalled since the member was last listed.
    async fn reconcile(&self, election: &Election, members: &Members, has_asked: &mut bool) -> Result<bool> {
        let list = members.list().await?;
        self.update_endpoints(&list)?;
        let known = StoreRecord::read(&self.instance)?.and_then(|record| record.shared?.member);
        let peer = &self.peers.peer;
        let by_id = list.iter().find(|member| Some(member.id) == known);
        let listed = by_id.or_else(|| list.iter().find(|member| member.peer_urls.contains(peer)));
        *has_asked &= listed.is_none();
        let has_request = election.membership().borrow().join_requests.get(&self.peers.name) == Some(peer);
        match listed {
            None => {
                self.stop().await;
                if !has_request || !*has_asked {
                    election.set_join_request(Some(peer)).await?;
                    *has_asked = true;
                }
                // The leader signals a change once it has added the member.
                Ok(true)
            }
            Some(local_member) if Some(local_member.id) != known || self.lacks_data() => {
                if local_member.name.is_empty() {
                    self.join(local_member.id, &list).await?;
                } else {
                    // Without a request, the leader would count one server less and take another one's vote.
                    if !has_request {
                        election.set_join_request(Some(peer)).await?;
                    }
                    // The member has forgotten what it acknowledged, so its identity cannot be reused.
                    members.remove(local_member.id).await?;
                    tracing::warn!("this server's etcd data is missing: copying it from the other servers");
                }
                Ok(false)
            }
            // The leader promotes the member once it has started. Keep the join request until then: removing it signals
            // the change.
            Some(local_member) if local_member.name.is_empty() => Ok(false),
            Some(local_member) => {
                if !local_member.peer_urls.contains(peer) {
                    tracing::info!("this server's address has changed: its etcd member is now at {peer}");
                    // Withdrawing this request afterwards notifies the other servers, even after a crash.
                    election.set_join_request(Some(peer)).await?;
                    members.update_peer_url(local_member.id, peer).await?;
                    return Ok(false);
                }
                if election.membership().borrow().join_requests.contains_key(&self.peers.name) {
                    election.set_join_request(None).await?;
                }
                Ok(true)
            }
        }
    }

    /// Updates and saves the endpoints of the other members.
    fn update_endpoints(&self, list: &[Member]) -> Result<()> {
        // A peer URL changes before the client URL does, and a member has no name until it has started.
        let members = list.iter().filter(|member| !member.name.is_empty()).filter_map(|member| {
            let address = address_of(member.peer_urls.first()?)?;
            Some(KnownMember { name: member.name.clone(), address, voter: !member.is_learner })
        });
        let mut members: Vec<KnownMember> = members.collect();
        members.sort_by(|one, other| one.name.cmp(&other.name));
        let others =
            members.iter().map(|member| urls(member.address)).filter(|[_, peer]| *peer != self.peers.peer);
        let mut others: Vec<String> = others.map(|[client, _]| client).collect();
        others.sort();
        let endpoints = others.iter().filter_map(|url| url.parse::<Endpoint>().ok());
        let local = managed_etcd::endpoint_at(&self.instance, &self.peers.socket);
        let endpoints: Vec<_> = [local].into_iter().chain(endpoints).collect();
        self.endpoints.set(endpoints);
        self.update_record(|shared| (shared.other_endpoints, shared.members) = (others, members))
    }

    /// Starts etcd as the newly added member. Existing data belongs to a removed member and is deleted.
    async fn join(&self, id: u64, list: &[Member]) -> Result<()> {
        self.stop().await;
        managed_etcd::remove(&self.instance)?;
        self.update_record(|shared| shared.member = Some(id))?;
        let cluster = list.iter().flat_map(|member| {
            // The other members need names, but any will do.
            let name = if member.id == id { self.peers.name.clone() } else { format!("{:x}", member.id) };
            member.peer_urls.iter().map(move |peer| (name.clone(), peer.clone()))
        });
        let cluster = cluster.collect();
        let etcd = ManagedEtcd::start(
            &self.instance,
            Some(&ClusterConfig { cluster, is_new: false, ..self.peers.clone() }),
        )?;
        *self.etcd.lock().expect("nothing panics under this lock") = Some(etcd);
        Ok(())
    }

    /// Stops etcd if it is running, and waits for it to exit.
    async fn stop(&self) {
        let etcd = self.take();
        let _ = tokio::task::spawn_blocking(move || drop(etcd)).await;
    }

    fn take(&self) -> Option<ManagedEtcd> {
        self.etcd.lock().expect("nothing panics under this lock").take()
    }
}
