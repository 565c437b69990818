//! Admits new servers, either on the leader or on a server that was standalone until now.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use apimachinery::status::Status;
use apiserver::{Admission, ApiServer, Server};
use datadir::{Instance, Role};
use futures::future::BoxFuture;
use plan_core::servers::Handover;
use serde_json::Value;
use store::Candidate;
use tokio::sync::{Mutex, Notify, OnceCell, watch};

use super::advertise;
use super::keys::{self, KeyCoordinator};
use crate::certificates::{self, CertificateCoordinator};
use crate::join::{self, ServerJoinRequest, ServerJoinResponse};
use crate::settings::Settings;
use crate::state::{self, State, recovery};
use crate::witness::protocol::{ServingCertificate, WitnessRequest, WitnessResponse};

/// The endpoint under `/servers/` where a server that was down queries the state's location.
pub(crate) const STORE_LOCATION: &str = "whereabouts";
/// The retry delay in seconds while this server is not yet ready for others.
const RETRY_AFTER_SECONDS: u64 = 1;

/// Decodes a join request, and rejects a machine whose etcd could not become a member.
fn validate_request(instance: &Instance, request: Value) -> Result<ServerJoinRequest, Status> {
    let request: ServerJoinRequest =
        serde_json::from_value(request).map_err(|error| Status::bad_request(error.to_string()))?;
    state::check_joining(instance, &request).map_err(|error| Status::bad_request(format!("{error:#}")))?;
    Ok(request)
}

/// Admission on a standalone server. The first join request makes it restart in multi-server mode, and the requester
/// must retry.
pub struct StandaloneAdmission {
    instance: Instance,
    /// The node's name, or `None` without a node.
    node: Option<String>,
    listen: SocketAddr,
    /// Weak, because the API server owns this struct and stops before the state.
    state: Weak<State>,
    certificates: Arc<CertificateCoordinator>,
    restart_requested: Notify,
    /// Set by the first join request. Enrolling again would fail, because the API server is stopping.
    enrolled: OnceCell<()>,
    /// Serializes join requests. Each probes etcd's ports by binding them, which would make another's probe fail.
    admitting: Mutex<()>,
}

impl StandaloneAdmission {
    /// Creates the join handler of a standalone server.
    pub fn new(
        instance: &Instance,
        node: Option<String>,
        listen: SocketAddr,
        settings: &Settings,
        state: &Arc<State>,
        certificates: Arc<CertificateCoordinator>,
    ) -> Arc<Self> {
        let node = if settings.no_node { None } else { node };
        Arc::new(Self {
            instance: instance.clone(),
            node,
            listen,
            state: Arc::downgrade(state),
            certificates,
            restart_requested: Notify::new(),
            enrolled: OnceCell::new(),
            admitting: Mutex::default(),
        })
    }

    /// Completes when this server must restart in multi-server mode.
    pub async fn restart_requested(&self) {
        self.restart_requested.notified().await;
    }

    /// Updates this server's published address, which nodes still use if the cluster once had several servers.
    pub async fn update_address(&self, api: &ApiServer) -> anyhow::Result<()> {
        let known = api.peers().await.map_err(|status| anyhow::anyhow!("{status}"))?;
        let (Some(known), Ok(address)) = (known.first(), self.address()) else {
            return Ok(());
        };
        if Some(&known.name) == self.node.as_ref() && known.address != address {
            api.publish_address(&known.name, address).await.map_err(|status| anyhow::anyhow!("{status}"))?;
        }
        Ok(())
    }

    fn address(&self) -> anyhow::Result<SocketAddr> {
        advertise::advertise_among(&self.instance, self.listen, &[])
    }

    /// Returns this server's name and advertised address.
    fn local_server(&self) -> Result<Server, String> {
        let name = self.node.clone().ok_or(
            "the server runs without a node (--no-node), but servers are identified by their nodes: start \
             it with one",
        )?;
        let address = self.address().map_err(|error| error.to_string())?;
        Ok(Server { name, address, is_ready: true })
    }

    /// Requests the restart in multi-server mode, and returns the status that makes the client retry.
    async fn restart(&self, api: &ApiServer, local: &Server) -> Status {
        if let Err(error) = self.enrolled.get_or_try_init(|| join::enrol(api, local, &self.instance)).await {
            return Status::internal(format!("{error:#}"));
        }
        tracing::info!("another server is joining: restarting in multi-server mode");
        self.restart_requested.notify_one();
        retry_later("the server is restarting in multi-server mode: try again")
    }
}

/// Returns the status that makes a joining server repeat its request.
fn retry_later(message: &str) -> Status {
    let mut status = Status::new(503, "ServiceUnavailable", message);
    status.details = serde_json::json!({"retryAfterSeconds": RETRY_AFTER_SECONDS});
    status
}

impl Admission for StandaloneAdmission {
    fn admit<'a>(&'a self, api: &'a ApiServer, request: Value) -> BoxFuture<'a, Result<Value, Status>> {
        Box::pin(async move {
            let local = self.local_server().map_err(Status::bad_request)?;
            validate_request(&self.instance, request)?;
            let _guard = self.admitting.lock().await;
            // An earlier request may have started the restart.
            let state =
                self.state.upgrade().ok_or_else(|| retry_later("the server is stopping: try again"))?;
            let shared = state.share(self.instance.clone(), local.address.ip()).await;
            shared.map_err(|error| Status::bad_request(format!("on server {}: {error:#}", local.name)))?;
            if self.instance.role() == Role::Standalone {
                api.create_standby_class().await?;
            }
            Err(self.restart(api, &local).await)
        })
    }

    fn admit_witness<'a>(
        &'a self,
        api: &'a ApiServer,
        request: Value,
    ) -> BoxFuture<'a, Result<Value, Status>> {
        Box::pin(async move {
            let local = self.local_server().map_err(Status::bad_request)?;
            WitnessRequest::validate(&self.instance, request)?;
            Err(self.restart(api, &local).await)
        })
    }

    fn run_task<'a>(&'a self, task: &'a str, request: Value) -> BoxFuture<'a, Result<Value, Status>> {
        Box::pin(async move {
            match task {
                certificates::ROTATION => self.certificates.rotate(request).await,
                recovery::EPOCH => recovery::epoch_response(&self.instance),
                _ => Err(Status::no_such_path()),
            }
        })
    }
}

/// The server list for the etcd membership reconciler. A new server is listed here before it is admitted.
pub struct Peers {
    names: watch::Sender<Vec<String>>,
    /// The servers and the witness.
    members: watch::Sender<Vec<String>>,
    handover: watch::Sender<Handover>,
    /// Serializes refreshes, so that an older list never overwrites a newer one.
    refresh_lock: Mutex<()>,
}

impl Peers {
    /// Loads the current servers from the API.
    pub async fn new(api: &ApiServer) -> Result<Self, Status> {
        let peers = Self {
            names: watch::Sender::default(),
            members: watch::Sender::default(),
            handover: watch::Sender::default(),
            refresh_lock: Mutex::default(),
        };
        peers.refresh(api).await.map(|_| peers)
    }

    /// Lists the current servers and publishes their names.
    pub async fn refresh(&self, api: &ApiServer) -> Result<Vec<Server>, Status> {
        let _guard = self.refresh_lock.lock().await;
        let servers = api.peers().await?;
        let latest: Vec<String> = servers.iter().map(|server| server.name.clone()).collect();
        let witness = api.witness().await?;
        let members: Vec<String> = latest.iter().cloned().chain(witness).collect();
        self.members.send_if_modified(|current| std::mem::replace(current, members) != *current);
        self.names.send_if_modified(|current| std::mem::replace(current, latest) != *current);
        let handover = api.vote_handover().await?;
        self.handover.send_if_modified(|current| std::mem::replace(current, handover) != *current);
        Ok(servers)
    }

    /// Registers the witness, unless the cluster has another one.
    async fn enrol_witness(&self, api: &ApiServer, request: &WitnessRequest) -> Result<(), Status> {
        let guard = self.refresh_lock.lock().await;
        if let Some(other) = api.witness().await?.filter(|other| *other != request.name) {
            return Err(Status::bad_request(format!(
                "the cluster already has the witness {other}: remove it first, with `stead node remove {other}`"
            )));
        }
        api.enrol_witness(&request.name, request.address, request.lag.as_deref()).await?;
        if request.auto_failover {
            api.enable_auto_failover(&request.name).await?;
        }
        drop(guard);
        self.refresh(api).await.map(drop)
    }

    fn witness(&self) -> Option<String> {
        let servers = self.names.borrow().clone();
        self.members.borrow().iter().find(|member| !servers.contains(member)).cloned()
    }

    /// Watches the names of the nodes that share the state: the servers and the witness.
    pub fn members(&self) -> watch::Receiver<Vec<String>> {
        self.members.subscribe()
    }

    /// Watches the servers that should give up or take a vote.
    pub fn handover(&self) -> watch::Receiver<Handover> {
        self.handover.subscribe()
    }

    /// Watches the servers' node names.
    pub fn names(&self) -> watch::Receiver<Vec<String>> {
        self.names.subscribe()
    }
}

/// The leader of several servers.
pub struct Leader {
    /// The leader's data directory.
    pub instance: Instance,
    /// The servers of the cluster.
    pub peers: Arc<Peers>,
    /// Distributes encryption keys to the other servers.
    pub keys: Arc<KeyCoordinator>,
    /// Distributes and rotates the CA.
    pub certificates: Arc<CertificateCoordinator>,
    /// Weak, because the API server owns this struct and stops before the state.
    pub state: Weak<State>,
}

impl Leader {
    fn state(&self) -> Result<Arc<State>, Status> {
        let not_leader =
            || Status::new(503, "ServiceUnavailable", "this server is no longer the leader: try again");
        self.state.upgrade().ok_or_else(not_leader)
    }
}

impl Admission for Leader {
    fn admit<'a>(&'a self, api: &'a ApiServer, request: Value) -> BoxFuture<'a, Result<Value, Status>> {
        Box::pin(async move {
            let ServerJoinRequest { name, address, .. } = validate_request(&self.instance, request)?;
            let bad_request = |error: anyhow::Error| Status::bad_request(format!("{error:#}"));
            let state = self.state()?;
            api.enrol_server(&Server { name: name.clone(), address, is_ready: true }).await?;
            self.peers.refresh(api).await?;
            let candidate = Candidate { name, address: address.to_string() };
            let store_info = state.admit(&candidate).await.map_err(bad_request)?;
            let response =
                ServerJoinResponse::load(&self.instance, self.certificates.authority(), store_info)
                    .map_err(bad_request)?;
            serde_json::to_value(response).map_err(|error| Status::internal(error.to_string()))
        })
    }

    fn admit_witness<'a>(
        &'a self,
        api: &'a ApiServer,
        request: Value,
    ) -> BoxFuture<'a, Result<Value, Status>> {
        Box::pin(async move {
            let request = WitnessRequest::validate(&self.instance, request)?;
            let state = self.state()?;
            let unavailable =
                |error: anyhow::Error| Status::new(503, "ServiceUnavailable", format!("{error:#}"));
            self.peers.enrol_witness(api, &request).await?;
            let member =
                state.admit_witness(&request.candidate(), &request.member).await.map_err(unavailable)?;
            let serving = ServingCertificate::issue_if_outdated(self.certificates.pki(), &request.authority);
            Ok(serde_json::json!(WitnessResponse {
                member,
                serving: serving.map_err(unavailable)?,
                auto_failover: request.auto_failover
            }))
        })
    }

    fn run_task<'a>(&'a self, task: &'a str, request: Value) -> BoxFuture<'a, Result<Value, Status>> {
        Box::pin(async move {
            match task {
                certificates::REPORT => self.certificates.handle_report(request),
                certificates::ROTATION => self.certificates.rotate(request).await,
                keys::KEYS => self.keys.handle_report(request).await,
                keys::ROTATION => self.keys.rotate(request).await,
                recovery::EPOCH => recovery::epoch_response(&self.instance),
                state::MOVE => {
                    if let Some(witness) = self.peers.witness() {
                        return Err(Status::bad_request(format!(
                            "the state is in the managed etcd, which the witness needs: to move it, first run \
                             `stead node remove {witness}`"
                        )));
                    }
                    let target = serde_json::from_value(request)
                        .map_err(|error| Status::bad_request(error.to_string()))?;
                    let message = self.state()?.relocate_all(target).await;
                    message.map(Value::from).map_err(|error| Status::bad_request(format!("{error:#}")))
                }
                STORE_LOCATION => {
                    let name = request["name"].as_str().unwrap_or_default();
                    if !self.peers.names().borrow().iter().any(|known| known == name) {
                        return Err(Status::bad_request(format!("{name} is no longer a server")));
                    }
                    let location = self.state()?.current_location().await;
                    location
                        .and_then(|location| Ok(serde_json::to_value(location)?))
                        .map_err(|error| Status::internal(format!("{error:#}")))
                }
                _ => Err(Status::no_such_path()),
            }
        })
    }
}
