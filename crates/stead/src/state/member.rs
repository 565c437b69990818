//! This server's member of an etcd that several servers run: it joins when the leader has added it, begins anew when
//! it was removed and added again, and knows where the others are.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use store::{Election, Endpoint, Endpoints, EtcdOptions, Member, Members};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::etcd_ca::EtcdCa;
use super::managed_etcd::{self, ClusterConfig, ManagedEtcd};
use super::record::{EtcdMembership, StoreConfig, StoreRecord};
use crate::instance::Instance;

/// etcd's usual ports: for clients, and for other members.
const PORTS: [u16; 2] = [2379, 2380];
/// How long a former etcd may take to leave its ports.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a member may take to answer that keeps up: on a busy machine, or while etcd elects its leader.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait before what has failed is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// See the module. Dropped, its etcd ends.
pub(super) struct LocalMember {
    /// Which member it is, where it was the only one until now.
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

/// How a member begins.
pub(super) enum StartMode {
    /// It is the only one: its etcd was alone until now, or is new.
    First,
    /// As one of several, of which this is known.
    Known(EtcdMembership),
}

impl StartMode {
    /// As the last start has left it.
    pub(super) fn from_record(record: &StoreRecord) -> Self {
        record.shared.clone().map_or(Self::First, Self::Known)
    }
}

/// Where the member of a server is reached that has this address: by clients, and by other members.
pub(super) fn urls(address: IpAddr) -> [String; 2] {
    PORTS.map(|port| format!("https://{}", SocketAddr::new(address, port)))
}

impl LocalMember {
    /// Starts it, if this server has one already.
    pub(super) async fn start(
        instance: &Instance,
        (name, address): (&str, IpAddr),
        config: &StoreConfig,
        mode: StartMode,
    ) -> Result<(EtcdOptions, Self)> {
        managed_etcd::check_installed()?;
        if address.is_unspecified() {
            bail!("other servers cannot reach this one at {address}");
        }
        let previous = instance.clone();
        tokio::task::spawn_blocking(move || managed_etcd::stop_orphaned_etcd(&previous)).await?;
        wait_for_ports(address).await?;
        let ca = match &mode {
            StartMode::Known(shared) if !shared.other_endpoints.is_empty() => EtcdCa::load(instance)?,
            _ => EtcdCa::ensure(instance)?,
        };
        let tls = ca.issue(instance, address)?;
        let mut config = config.clone();
        config.location.tls = tls.clone().for_clients();
        let known = match &mode {
            StartMode::First => None,
            StartMode::Known(shared) => Some(shared),
        };
        let others =
            known.into_iter().flat_map(|shared| &shared.other_endpoints).filter_map(|url| url.parse().ok());
        let socket = managed_etcd::new_socket();
        let endpoints = [managed_etcd::endpoint_at(instance, &socket)].into_iter().chain(others).collect();
        let options = super::options(instance, &config, endpoints)?;
        let [client, peer] = urls(address);
        let cluster = vec![(name.to_owned(), peer.clone())];
        let is_new = known.is_none();
        let peers = ClusterConfig { name: name.to_owned(), peer, client, tls, cluster, socket, is_new };
        let has_data = known.is_none_or(|shared| shared.member.is_some());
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

    /// Looks after it from now on.
    pub(super) fn start_reconciler(&self, election: Arc<Election>, members: Members) {
        let member = Arc::clone(&self.member);
        self.reconciler
            .get_or_init(|| tokio::spawn(async move { member.reconcile_loop(&election, &members).await }));
    }

    /// Whether it has a vote and does not answer as the others do: it is still starting, has ended, or lags. That it is
    /// behind takes [`RESPONSE_TIMEOUT`] to say.
    pub(super) async fn is_behind(&self, options: &EtcdOptions) -> Result<bool> {
        let MemberState { instance, peers, .. } = &*self.member;
        let list = Members::new(options)?.list().await?;
        if !list.iter().any(|member| !member.is_learner && member.peer_urls.contains(&peers.peer)) {
            return Ok(false);
        }
        let endpoints = vec![managed_etcd::endpoint_at(instance, &peers.socket)].into();
        let local = Members::new(&EtcdOptions { endpoints, ..options.clone() })?;
        let responds = async {
            while local.list().await.is_err() {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        Ok(timeout(RESPONSE_TIMEOUT, responds).await.is_err())
    }

    /// Ends its etcd, and waits for that.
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

/// A killed stead's etcd may still be ending.
async fn wait_for_ports(address: IpAddr) -> Result<()> {
    let deadline = Instant::now() + PORT_RELEASE_TIMEOUT;
    for port in PORTS {
        while let Err(error) = TcpListener::bind((address, port)) {
            if Instant::now() > deadline {
                return Err(error).with_context(|| {
                    format!("the etcd that the servers share needs port {port} of {address}, as etcd does by default")
                });
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    Ok(())
}

impl MemberState {
    /// An etcd that was alone is reached by others from now on. Answers which member it is.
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

    fn update_record(&self, change: impl FnOnce(&mut EtcdMembership)) -> Result<()> {
        StoreRecord::update(&self.instance, |record| change(record.shared.get_or_insert_default()))
    }

    async fn reconcile_loop(&self, election: &Election, members: &Members) {
        let mut changes = election.membership();
        loop {
            changes.mark_unchanged();
            let outcome = self.reconcile(election, members).await;
            if let Err(error) = &outcome {
                tracing::debug!("this server's etcd has to wait: {error:#}");
            }
            // Until others say that something has changed.
            if outcome.is_ok_and(|is_settled| is_settled) {
                if changes.changed().await.is_err() {
                    return;
                }
            } else {
                let _ = timeout(RETRY_INTERVAL, changes.changed()).await;
            }
        }
    }

    /// Brings this server's member in line with what the others know. Answers whether all is as it should be.
    async fn reconcile(&self, election: &Election, members: &Members) -> Result<bool> {
        let list = members.list().await?;
        self.update_endpoints(&list)?;
        let known = StoreRecord::read(&self.instance)?.and_then(|record| record.shared?.member);
        let peer = &self.peers.peer;
        let by_id = list.iter().find(|member| Some(member.id) == known);
        match by_id.or_else(|| list.iter().find(|member| member.peer_urls.contains(peer))) {
            None => {
                self.stop().await;
                if election.membership().borrow().join_requests.get(&self.peers.name) != Some(peer) {
                    election.set_join_request(Some(peer)).await?;
                }
                // The leader tells when it has added it.
                Ok(true)
            }
            Some(local_member) if Some(local_member.id) != known => {
                if local_member.name.is_empty() {
                    self.join(local_member.id, &list).await?;
                } else {
                    // Its data is lost: nobody can go on as that member.
                    members.remove(local_member.id).await?;
                }
                Ok(false)
            }
            // The leader makes it a voter when it has seen that it started: until then the wish tells of news.
            Some(local_member) if local_member.name.is_empty() => Ok(false),
            Some(local_member) => {
                if !local_member.peer_urls.contains(peer) {
                    members.update_peer_url(local_member.id, peer).await?;
                }
                if election.membership().borrow().join_requests.contains_key(&self.peers.name) {
                    election.set_join_request(None).await?;
                }
                Ok(true)
            }
        }
    }

    /// Notes where the others are, for now and for the next start.
    fn update_endpoints(&self, list: &[Member]) -> Result<()> {
        let others = list.iter().filter(|member| !member.peer_urls.contains(&self.peers.peer));
        if others.clone().any(|member| !member.client_urls.iter().all(|url| url.starts_with("https://"))) {
            // One that has been alone until now tells its socket still.
            return Ok(());
        }
        let mut others: Vec<String> = others.flat_map(|member| member.client_urls.clone()).collect();
        others.sort();
        let endpoints = others.iter().filter_map(|url| url.parse::<Endpoint>().ok());
        let local = managed_etcd::endpoint_at(&self.instance, &self.peers.socket);
        let endpoints: Vec<_> = [local].into_iter().chain(endpoints).collect();
        if *self.endpoints.current() != *endpoints {
            self.endpoints.set(endpoints);
            self.update_record(|shared| shared.other_endpoints = others)?;
        }
        Ok(())
    }

    /// Begins as the member that was added. What it had before belongs to one that was removed.
    async fn join(&self, id: u64, list: &[Member]) -> Result<()> {
        self.stop().await;
        managed_etcd::remove(&self.instance)?;
        self.update_record(|shared| shared.member = Some(id))?;
        let cluster = list.iter().flat_map(|member| {
            // The others' names make no difference, as long as there are some.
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

    /// Ends the etcd that runs, if one does, and waits for that.
    async fn stop(&self) {
        let etcd = self.take();
        let _ = tokio::task::spawn_blocking(move || drop(etcd)).await;
    }

    fn take(&self) -> Option<ManagedEtcd> {
        self.etcd.lock().expect("nothing panics under this lock").take()
    }
}
