//! Keeps the CA identical on all servers, and rotates certificates while the cluster runs.
//!
//! Each server reports a digest of its CA and adopts the leader's ([`follow`]). The leader takes a step only when all
//! servers have its state, so any of them can continue as the next leader. Nodes replace their certificates when an
//! annotation requests it, and confirm that on their Node.
//!
//! The reports also carry each server's time, because a leader with a wrong clock rejects valid certificates.

mod progress;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use apimachinery::status::Status;
use apiserver::pki::{Authority, Pki, RotationPhase};
use apiserver::{ApiServer, UserInfo};
use http::Method;
use jiff::Timestamp;
use kube::Client;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

pub(crate) use self::progress::{COMPLETED_ROTATION, REQUESTED_ROTATION, confirmation};
pub use self::progress::{NODE_CERTIFICATE, Progress};
use crate::addresses::SETTINGS_PATH;
use crate::clock::Skew;
use crate::kubeconfig::AdminKubeconfig;

/// The endpoint under `/servers/` for the servers' reports.
pub(crate) const REPORT: &str = "certificate-authority";
/// The endpoint under `/servers/` for a [`RotationRequest`].
pub const ROTATION: &str = "certificate-rotation";

const REPORT_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The age at which a report no longer counts as a reading of the server's clock.
const MAX_REPORT_AGE: Duration = Duration::from_secs(10);

/// Starts a rotation, or returns the [`Progress`] of the one with this ID.
#[derive(Serialize, Deserialize)]
pub struct RotationRequest {
    /// A random ID, which makes the request safe to repeat.
    pub id: String,
    /// Whether to replace the CA too.
    pub ca: bool,
}

#[derive(Serialize, Deserialize)]
struct Report {
    name: String,
    digest: String,
    time: Timestamp,
}

struct ServerState {
    digest: String,
    skew: Option<Skew>,
    received: Instant,
}

/// The leader's side of the distribution and rotation.
pub struct CertificateCoordinator {
    admin: Arc<AdminKubeconfig>,
    /// This server's node name.
    name: String,
    /// All servers; none for a standalone one.
    servers: watch::Receiver<Vec<String>>,
    reports: watch::Sender<BTreeMap<String, ServerState>>,
    /// The latest progress, and the digest of the state that it describes.
    progress: watch::Sender<Option<(String, Progress)>>,
    wake: Notify,
}

impl CertificateCoordinator {
    /// Creates the coordinator of the leader `name`.
    pub fn new(admin: &Arc<AdminKubeconfig>, name: &str, servers: watch::Receiver<Vec<String>>) -> Arc<Self> {
        Arc::new(Self {
            admin: Arc::clone(admin),
            name: name.to_owned(),
            servers,
            reports: watch::Sender::default(),
            progress: watch::Sender::default(),
            wake: Notify::new(),
        })
    }

    pub(crate) fn authority(&self) -> Authority {
        self.admin.pki.authority()
    }

    pub(crate) fn pki(&self) -> &Pki {
        &self.admin.pki
    }

    /// Advances rotations. Never returns.
    pub async fn run(self: Arc<Self>, api: ApiServer) {
        let client = Client::new(api.service(UserInfo::internal("system:apiserver")), "default");
        loop {
            let authority = self.authority();
            let outcome = self.reconcile(&authority, &api, &client).await;
            if let Err(error) = &outcome {
                tracing::warn!("cannot continue the certificate rotation yet: {error:#}");
            }
            if outcome.is_ok() && authority.phase() == RotationPhase::Stable {
                self.wake.notified().await;
            } else {
                let _ = timeout(REPORT_INTERVAL, self.wake.notified()).await;
            }
        }
    }

    async fn reconcile(&self, authority: &Authority, api: &ApiServer, client: &Client) -> Result<()> {
        if authority.rotation.requests.is_empty() {
            return Ok(());
        }
        let pki = &self.admin.pki;
        let digest = authority.digest();
        self.admin.write()?;
        // Nodes fetch the bundle when they replace their certificates.
        api.publish_ca(&pki.ca_pem()).await.map_err(|status| anyhow!("{status}"))?;
        api.publish_front_proxy(pki).await.map_err(|status| anyhow!("{status}"))?;
        let mut progress = Progress { phase: authority.phase(), waiting_for: Default::default() };
        if progress.phase != RotationPhase::Distributing {
            let request = progress::request(authority);
            let patch = json!({"metadata": {"annotations": {REQUESTED_ROTATION: request}}});
            informers::send_json(client, Method::PATCH, SETTINGS_PATH, &patch).await?;
            let nodes = informers::send_json(client, Method::GET, "/api/v1/nodes", &Value::Null).await?;
            progress.waiting_for = progress::unconfirmed_nodes(&nodes, &request);
        }
        if self.servers.borrow().is_empty() {
            // The node of a standalone server has no certificate.
            progress.waiting_for.remove(&self.name);
        }
        progress.waiting_for.extend(self.outdated_servers(&digest));
        if progress.phase != RotationPhase::Stable && progress.waiting_for.is_empty() {
            pki.replace_authority(authority, &authority.advance(Timestamp::now())?)?;
            self.wake.notify_one();
        } else {
            self.progress.send_replace(Some((digest, progress)));
        }
        Ok(())
    }

    fn outdated_servers(&self, digest: &str) -> Vec<String> {
        let mut servers = self.servers.borrow().clone();
        let reports = self.reports.borrow();
        servers.retain(|name| {
            *name != self.name && reports.get(name).is_none_or(|state| state.digest != digest)
        });
        servers
    }

    /// Records a server's report, and responds with the leader's CA if it differs.
    pub(crate) fn handle_report(&self, request: Value) -> Result<Value, Status> {
        let Report { name, digest, time } =
            serde_json::from_value(request).map_err(|error| Status::bad_request(error.to_string()))?;
        if name == self.name || !self.servers.borrow().contains(&name) {
            return Ok(json!({}));
        }
        let newer = Some(self.authority()).filter(|authority| authority.digest() != digest);
        let state =
            ServerState { digest, skew: Skew::between(Timestamp::now(), time), received: Instant::now() };
        self.reports.send_modify(|reports| drop(reports.insert(name, state)));
        Ok(json!({"authority": newer}))
    }

    /// Handles a [`RotationRequest`].
    pub(crate) async fn rotate(&self, request: Value) -> Result<Value, Status> {
        let RotationRequest { id, ca } =
            serde_json::from_value(request).map_err(|error| Status::bad_request(error.to_string()))?;
        let pki = &self.admin.pki;
        let mut current = pki.authority();
        while !current.rotation.requests.contains(&id) {
            let next = current.begin_rotation(&id, ca, Timestamp::now()).map_err(Status::internal)?;
            pki.replace_authority(&current, &next).map_err(Status::internal)?;
            current = pki.authority();
        }
        self.wake.notify_one();
        let mut progress = self.progress.subscribe();
        let latest = progress.wait_for(|latest| {
            latest.as_ref().is_some_and(|(digest, _)| *digest == pki.authority().digest())
        });
        match timeout(REQUEST_TIMEOUT, latest).await {
            Ok(Ok(latest)) => Ok(json!(latest.as_ref().map(|(_, progress)| progress))),
            _ => Err(Status::internal(format!(
                "the rotation is not advancing: see stead's log on node {}",
                self.name
            ))),
        }
    }

    /// Completes when most servers contradict this one's clock. It must then stop leading.
    pub async fn wrong_clock(&self) -> anyhow::Error {
        let mut reports = self.reports.subscribe();
        loop {
            let recent =
                |state: &ServerState| state.skew.filter(|_| state.received.elapsed() < MAX_REPORT_AGE);
            let skews: Vec<Skew> = reports.borrow_and_update().values().filter_map(recent).collect();
            let servers = self.servers.borrow().len();
            if let Some(skew) = Skew::of_majority(&skews, servers) {
                return anyhow!(
                    "the clock of node {} is {skew} the other servers': set it by NTP",
                    self.name
                );
            }
            // The sender lives as long as `self`.
            let _ = reports.changed().await;
        }
    }
}

/// Keeps the CA of the server `name` identical to the leader's. Never returns.
pub async fn follow(admin: Arc<AdminKubeconfig>, name: String, client: Client) {
    loop {
        if let Err(error) = follow_once(&admin, &name, &client).await {
            tracing::warn!("cannot store the leader's CA: {error:#}");
        }
        sleep(REPORT_INTERVAL).await;
    }
}

async fn follow_once(admin: &AdminKubeconfig, name: &str, client: &Client) -> Result<()> {
    let current = admin.pki.authority();
    // After the report, the leader may distrust the CA of an older kubeconfig.
    admin.write()?;
    let report = json!(Report { name: name.to_owned(), digest: current.digest(), time: Timestamp::now() });
    let path = format!("/servers/{REPORT}");
    // There may be no leader.
    if let Ok(Ok(response)) =
        timeout(REQUEST_TIMEOUT, informers::send_json(client, Method::POST, &path, &report)).await
        && let Some(newer) = Option::<Authority>::deserialize(&response["authority"])?
    {
        admin.pki.replace_authority(&current, &newer)?;
    }
    admin.write()
}
