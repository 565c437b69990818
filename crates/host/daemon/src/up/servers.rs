//! A server in an HA control plane. Only the leader uses the state, serves the API and runs the controllers. The others
//! stand by and forward connections to it ([`listener`](cluster::listener)), and one takes over if it fails.
//!
//! Each server's node runs like any joined node, so pods are unaffected by a leader change.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use apimachinery::status::Status;
use apiserver::audit::AuditLog;
use apiserver::{ApiServer, Server, UserInfo, Witness};
use cluster::addresses::{self, ClusterAddresses};
use cluster::admission::{Leader, Peers};
use cluster::certificates::{self, CertificateCoordinator};
use cluster::join::{self, Membership};
use cluster::keys::{self, KeyCoordinator};
use cluster::kubeconfig::AdminKubeconfig;
use cluster::listener::ConnectionRouter;
use cluster::settings::{EffectiveSettings, Publisher, Ranges, Settings, effective_alert_delay};
use cluster::state::{SharedStore, State};
use cluster::step_down::StepDown;
use cluster::store_discovery::StoreDiscovery;
use cluster::tasks::TaskGroup;
use cluster::upgrade::OutdatedMembers;
use cluster::{advertise, catch_up, dual_stack, node_network};
use datadir::Instance;
use network::Ipv4Cidr;
use plan_core::nodes::WITH_SERVERS;
use store::{Candidate, OpenEtcdError};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::api::{self, ClusterEndpoints};
use super::worker::{self, LocalApi};
use super::{Components, ExitAction, Up, announce_ready, apply_files, components, outage};
use crate::node_link::NodeLink;

/// The interval for republishing the leader's data.
const RESYNC_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum time that the other servers may need a removed server's etcd.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);
/// The backoff after a failed attempt to lead, which lets another server try.
const FAILURE_BACKOFF: Duration = Duration::from_secs(3);

/// A change of this server's role, as seen in the leader's state.
enum RoleChange {
    /// This server was removed.
    Removed,
    /// This server was removed as the last one, and has enrolled itself again.
    Reenrolled,
    /// All others were removed.
    Standalone,
}

impl RoleChange {
    fn apply(&self, instance: &Instance) -> Result<ExitAction> {
        match self {
            Self::Removed => Ok(ExitAction::Removed { at_start: false }),
            Self::Reenrolled => Ok(ExitAction::Restart),
            Self::Standalone => instance.become_standalone().map(|()| ExitAction::Restart),
        }
    }
}

/// Runs until this server is removed.
pub(super) async fn run(
    up: &Up,
    effective: &EffectiveSettings,
    instance: &Instance,
    components: &Components,
) -> Result<ExitAction> {
    let settings = &effective.settings;
    let name = datadir::node_name(settings.node_name.as_deref(), instance)?;
    let audit = settings.audit.start(instance, up.in_background)?;
    let listener = apiserver::bind(settings.listen).await?;
    let address = listener.local_addr()?;
    let advertised = advertise::advertise_among(instance, address, &instance.servers()?)?;
    let server = Server { name: name.clone(), address: advertised, is_ready: true };
    let candidate = Candidate { name: name.clone(), address: server.address.to_string() };
    let shared_store = SharedStore::connect(instance, candidate.clone(), settings.election_timeout).await?;
    let shared_store = Arc::new(shared_store.context("the state is in a local file")?);
    let _ = components.shared_store.set(Arc::clone(&shared_store));
    let clients = &components.clients;
    let router = start_router(instance, &candidate, &shared_store, listener, components);

    let services = instance.service_cidr()?.unwrap_or(settings.service_cidr.v4);
    let names = api::server_names(settings.pod_cidr.v4, services, address.ip())?;
    let pki = addresses::load_pki(instance, settings, &names)?;
    router.set_witness(Witness::new(&name, Some(Arc::clone(&pki)), instance.fencing_contacts()));
    let local_address = api::local_address(address);
    let admin = AdminKubeconfig::new(instance, &pki, local_address);
    let addresses = ClusterAddresses::start(instance, settings, address, &admin)?;
    outage::report(up, components, &shared_store, &router, &pki);
    // A new address must also apply to the start after a reset.
    if !instance.servers()?.contains(&candidate.address) {
        effective.save(instance)?;
    }
    let ((role_tx, mut role_change), (fatal_tx, mut fatal_rx)) = (mpsc::channel(1), mpsc::channel(1));
    let candidacy = {
        let (instance, settings) = (instance.clone(), settings.clone());
        Candidacy { instance, server, services, names, admin, router, role_tx, fatal_tx, settings, audit }
    };
    let (router, admin) = (candidacy.router.clone(), Arc::clone(&candidacy.admin));
    candidacy.spawn(Arc::clone(&shared_store), &components.server);

    let discovery = StoreDiscovery::new(instance, candidate, &admin.file, shared_store.tracker());
    clients.spawn_until_stop(discovery.run());

    let membership = Membership::open_on_server(instance, local_address).await?;
    membership.reissue_if_expired(&admin.pki)?;
    let node = async {
        wait_for_leader(&router, &mut fatal_rx).await?;
        if membership.check().await.is_err() && membership.removed.is_cancelled() {
            return Ok(ExitAction::Removed { at_start: true });
        }
        let (serving, pki) = (router.serving(), Arc::clone(&admin.pki));
        let local_api =
            LocalApi { address: advertised, clients: admin.clients(&membership).await?, serving, pki };
        worker::start(effective, instance, components, &membership, Some(local_api)).await?;
        route_from_gateway(&router, address, components).await?;
        let client = join::reloading_client(&admin.file, &membership.servers).await?;
        dual_stack::publish(instance, settings, &client).await?;
        Arc::clone(&addresses).connect(client.clone(), clients, up.in_background).await;
        Publisher::new(instance, effective).start(client.clone(), clients, up.in_background).await;
        clients.spawn_until_stop(certificates::follow(Arc::clone(&admin), name.clone(), client.clone()));
        clients.spawn_until_stop(keys::follow(instance.clone(), name.clone(), client.clone()));
        effective.save(instance)?;
        advertise::publish_address(&client, &name, advertised).await?;
        catch_up::start(Arc::clone(&shared_store), (client, name.clone()), clients, up.in_background).await;
        run_until_removed(up, components, &admin, &membership, &router).await;
        Ok::<_, anyhow::Error>(ExitAction::Removed { at_start: false })
    };
    let next = tokio::select! {
        outcome = node => outcome?,
        never = admin.renew(&membership) => match never {},
        Some(role_change) = role_change.recv() => role_change.apply(instance)?,
    };
    release_if_removed(next, &shared_store).await
}

/// Returns `next`. A removed server first waits until the others no longer need its etcd.
async fn release_if_removed(next: ExitAction, shared_store: &SharedStore) -> Result<ExitAction> {
    if let ExitAction::Removed { .. } = next {
        let released = tokio::time::timeout(RELEASE_TIMEOUT, shared_store.wait_until_released()).await;
        released.context("this server was removed, but the others still need its etcd: start it again")??;
    }
    Ok(next)
}

/// Starts routing the connections of `listener` to the leader.
fn start_router(
    instance: &Instance,
    local: &Candidate,
    store: &SharedStore,
    listener: tokio::net::TcpListener,
    components: &Components,
) -> ConnectionRouter {
    let (saved, own, stop) = (instance.clone(), local.address.clone(), components.clients.stop.clone());
    let others = move || saved.servers().into_iter().flatten().filter(|address| *address != own).collect();
    let router =
        ConnectionRouter::new(&local.name, store.leader(), &instance.kubeconfig(), stop).with_relays(others);
    components.server.spawn(router.clone().listen(listener, components.server.stop.clone()));
    router
}

/// Also routes the connections to the pods' gateway, if pods cannot reach `address`.
async fn route_from_gateway(
    router: &ConnectionRouter,
    address: SocketAddr,
    components: &Components,
) -> Result<()> {
    if let Some(listener) = api::bind_gateway(components, address).await? {
        components.server.spawn(router.clone().listen(listener, components.server.stop.clone()));
    }
    Ok(())
}

/// Waits until a leader serves the API. Fails if there is none and this server can never lead.
async fn wait_for_leader(
    router: &ConnectionRouter,
    fatal_rx: &mut mpsc::Receiver<anyhow::Error>,
) -> Result<()> {
    tokio::select! {
        () = router.wait_for_leader() => Ok(()),
        Some(cause) = fatal_rx.recv() => Err(cause),
    }
}

/// Reports readiness, and renews the node's certificate until the server is removed.
async fn run_until_removed(
    up: &Up,
    components: &Components,
    admin: &AdminKubeconfig,
    membership: &Membership,
    router: &ConnectionRouter,
) {
    if !up.in_background
        && let Err(error) = apply_files(&up.files, &admin.file).await
    {
        tracing::error!("{error:#}");
    }
    announce_ready(
        up.in_background,
        components,
        &admin.url,
        &format!("{} (kubeconfig {})", admin.url, admin.file.display()),
    );
    tokio::select! {
        () = membership.renew() => {}
        () = membership.removed.cancelled() => {}
    }
    if *router.serving().borrow() {
        // The leader detects its own role change.
        std::future::pending::<()>().await;
    }
}

/// A server that runs for leader whenever it can.
struct Candidacy {
    instance: Instance,
    server: Server,
    services: Ipv4Cidr,
    /// The names in this server's serving certificate.
    names: Vec<String>,
    admin: Arc<AdminKubeconfig>,
    router: ConnectionRouter,
    role_tx: mpsc::Sender<RoleChange>,
    /// Reports why this server can never lead, if there is no other leader.
    fatal_tx: mpsc::Sender<anyhow::Error>,
    settings: Settings,
    audit: Option<AuditLog>,
}

/// The reason that a leadership term ended.
enum TermEnd {
    /// The server is shutting down.
    Stopped,
    /// The lease was not renewed in time, so another server may be the leader.
    Lost(anyhow::Error),
    RoleChanged(RoleChange),
    Failed(anyhow::Error),
}

impl Candidacy {
    fn spawn(self, shared_store: Arc<SharedStore>, tasks: &TaskGroup) {
        let stop = tasks.stop.clone();
        tasks.spawn(async move {
            let _withdrawn = self.router.candidacy();
            self.run(&shared_store, &stop).await;
        });
    }

    async fn run(self, shared_store: &SharedStore, stop: &CancellationToken) {
        if stop.run_until_cancelled(shared_store.wait_for_peers()).await.is_none() {
            return;
        }
        let step_down = StepDown::default();
        loop {
            let state = match stop.run_until_cancelled(shared_store.lead()).await {
                None => return,
                Some(Ok(state)) => state,
                Some(Err(error)) => {
                    self.handle_failure(error, stop).await;
                    continue;
                }
            };
            tracing::info!("this server is now the leader");
            let components = Components::default();
            let outcome = tokio::select! {
                biased;
                lost = state.lost() => TermEnd::Lost(lost),
                () = stop.cancelled() => TermEnd::Stopped,
                outcome = self.lead(&state, &components, &step_down) => {
                    outcome.map_or_else(TermEnd::Failed, TermEnd::RoleChanged)
                }
            };
            self.router.stop_serving();
            if let TermEnd::Lost(cause) = outcome {
                tracing::warn!("this server is no longer the leader: {cause:#}");
                // Another leader may already be writing, so stop serving stale data.
                if let Some((api, _)) = components.api.get() {
                    api.abort_connections();
                }
                // Shut down in the background: tasks waiting for etcd may take long, and can no longer write.
                components.clients.stop.cancel();
                components.server.stop.cancel();
                tokio::spawn(async move { end_term(&components, &state).await });
                continue;
            }
            end_term(&components, &state).await;
            match outcome {
                TermEnd::Failed(error) => self.handle_failure(error, stop).await,
                TermEnd::RoleChanged(role_change) => return drop(self.role_tx.send(role_change).await),
                TermEnd::Stopped | TermEnd::Lost(_) => return,
            }
        }
    }

    /// Logs the error and backs off, so that another server can take over.
    async fn handle_failure(&self, error: anyhow::Error, stop: &CancellationToken) {
        tracing::error!("this server cannot lead: {error:#}");
        stop.run_until_cancelled(tokio::time::sleep(FAILURE_BACKOFF)).await;
        // No retry helps, for example because a newer release wrote the data in etcd.
        if (error.is::<OpenEtcdError>() || error.is::<OutdatedMembers>()) && !self.router.has_leader() {
            let _ = self.fatal_tx.try_send(error);
        }
    }

    /// Starts and runs the leader's components.
    async fn lead(
        &self,
        state: &Arc<State>,
        components: &Components,
        step_down: &StepDown,
    ) -> Result<RoleChange> {
        let (link, audit) = (NodeLink::default(), self.audit.clone());
        let services = Ranges { v4: self.services, v6: self.instance.service_cidr_v6()? };
        let (api, encrypted) =
            api::open(&self.instance, services, (state, &self.admin.pki), components, &link, audit).await?;
        api::start_aggregator_and_signer(&api, &self.admin.pki, components);
        if let Some(role_change) = self.check_membership(&api).await? {
            return Ok(role_change);
        }
        let peers = Arc::new(Peers::new(&api).await.map_err(status_error)?);
        let servers = api.peers().await.map_err(status_error)?;
        self.update_certificate_names(&servers, &gateways(&api, &servers).await?)?;
        // At the end of the term, pending key requests return, and are retried on the next leader.
        let stop = components.clients.stop.clone();
        let keys = Arc::new(KeyCoordinator::new(&self.server.name, encrypted, peers.names(), stop));
        let certificates = CertificateCoordinator::new(&self.admin, &self.server.name, peers.names());
        components.clients.spawn_until_stop(Arc::clone(&certificates).run(api.clone()));
        api.set_server_admission(Arc::new(Leader {
            instance: self.instance.clone(),
            certificates: Arc::clone(&certificates),
            keys: Arc::clone(&keys),
            peers: Arc::clone(&peers),
            state: Arc::downgrade(state),
        }));
        let (server, pki, stop) = (api.clone(), Arc::clone(&self.admin.pki), components.server.stop.clone());
        let client = kube::Client::new(api.service(UserInfo::internal("system:apiserver")), "default");
        let alert_delay = effective_alert_delay(&self.settings, &client).await?;
        // Start these first, so that the timeline has the first writes of clients.
        components::start_controllers_for(
            &api,
            &self.instance,
            self.server.name.clone(),
            alert_delay,
            components,
        );
        let accepted = self.router.start_serving();
        components.server.spawn(async move { server.serve(accepted, &pki, stop.cancelled()).await });
        components.server.spawn_until_stop(async move { keys.run().await });
        // Clients are already being served at this point.
        tokio::select! {
            role_change = self.publish_loop(&api, &peers, state) => role_change,
            cause = certificates.wrong_clock() => Err(cause),
            cause = step_down.wait(peers.handover(), &self.server.name) => Err(cause),
            () = state.reconcile_members(peers.members(), peers.handover()) => {
                api.retire_server(&self.server.name).await.map_err(status_error)?;
                Ok(RoleChange::Standalone)
            }
        }
    }

    /// Publishes the servers and their addresses until this server is removed.
    async fn publish_loop(&self, api: &ApiServer, peers: &Peers, state: &State) -> Result<RoleChange> {
        let mut voters = state.voters();
        loop {
            let revision = api.revision();
            if let Some(role_change) = self.check_membership(api).await? {
                return Ok(role_change);
            }
            let voting = voters.borrow_and_update().clone();
            let state_location = if state.uses_managed_etcd() { WITH_SERVERS } else { "elsewhere" };
            // Keep the previous leader's voter list until etcd reports its members.
            let known = Some(&voting).filter(|voting| !voting.is_empty() || state_location != WITH_SERVERS);
            api.publish_leader(&self.server.name, state_location, known).await.map_err(status_error)?;
            let servers = peers.refresh(api).await.map_err(status_error)?;
            if let Err(error) = self.publish(api, &servers).await {
                tracing::warn!("cannot publish the server addresses: {error:#}");
            }
            let changed = async {
                tokio::select! {
                    () = api.node_changed(revision) => {}
                    Ok(()) = voters.changed() => {}
                }
            };
            let _ = tokio::time::timeout(RESYNC_INTERVAL, changed).await;
        }
    }

    /// Checks whether this server was removed. The last server enrols itself again, since no other could readmit it.
    async fn check_membership(&self, api: &ApiServer) -> Result<Option<RoleChange>> {
        let servers = api.peers().await.map_err(status_error)?;
        let entry = servers.iter().find(|server| server.name == self.server.name);
        match entry {
            Some(entry) if entry.address == self.server.address => Ok(None),
            Some(_) => api.enrol_server(&self.server).await.map(|_| None).map_err(status_error),
            None if servers.is_empty() => {
                join::enrol(api, &self.server, &self.instance).await.map(|()| Some(RoleChange::Reenrolled))
            }
            None => Ok(Some(RoleChange::Removed)),
        }
    }

    /// Adds all servers to the serving certificate, because clients reach the leader through any of them.
    fn update_certificate_names(
        &self,
        servers: &[Server],
        gateways: &BTreeMap<String, Ipv4Addr>,
    ) -> Result<()> {
        let names = servers.iter().flat_map(|server| [server.name.clone(), server.address.ip().to_string()]);
        let names = names.chain(gateways.values().map(Ipv4Addr::to_string));
        Ok(self.admin.pki.set_server_names(&self.names.iter().cloned().chain(names).collect::<Vec<_>>())?)
    }

    async fn publish(&self, api: &ApiServer, servers: &[Server]) -> Result<()> {
        let gateways = gateways(api, servers).await?;
        self.update_certificate_names(servers, &gateways)?;
        let port = self.server.address.port();
        // The Service has a single port. A server on another port is reachable only at its own address.
        let is_endpoint = |server: &&Server| {
            server.address.port() == port && (server.is_ready || server.name == self.server.name)
        };
        let address = |server: &Server| match server.address.ip() {
            IpAddr::V4(ip) => Some(ip),
            IpAddr::V6(_) => gateways.get(&server.name).copied(),
        };
        let api_ips = servers.iter().filter(is_endpoint).filter_map(address).collect();
        let dns = self.instance.pod_cidr()?.map(Ipv4Cidr::gateway);
        api::publish(api, &self.admin.pki, &ClusterEndpoints { api: api_ips, port, dns })
            .await
            .map_err(status_error)
    }
}

/// Returns the pod gateway of each server that has an IPv6 address. Pods reach its API there.
async fn gateways(api: &ApiServer, servers: &[Server]) -> Result<BTreeMap<String, Ipv4Addr>> {
    let names: Vec<&String> =
        servers.iter().filter(|server| server.address.is_ipv6()).map(|server| &server.name).collect();
    if names.is_empty() {
        return Ok(BTreeMap::new());
    }
    let client = kube::Client::new(api.service(UserInfo::internal("system:apiserver")), "default");
    let nodes = node_network::list(&client).await?.into_iter().filter(|node| names.contains(&&node.name));
    Ok(nodes.map(|node| (node.name, node.pods.v4.gateway())).collect())
}

/// Stops the leader's components and ends its term.
async fn end_term(components: &Components, state: &State) {
    let outcome = components.shutdown().await.and(state.close().await);
    outcome.unwrap_or_else(|error| tracing::warn!("cannot end the leadership term cleanly: {error:#}"));
}

fn status_error(status: Status) -> anyhow::Error {
    anyhow!(status.message)
}
