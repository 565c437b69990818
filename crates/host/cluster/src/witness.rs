//! A witness: a third member of the managed etcd for two servers, and a fencing witness ([`plan_core::fencing`]).
//!
//! It has a worker's credentials and no CA key, so the leader issues its certificates. It polls the leader, which also
//! brings it into a state that was reset or restored.

pub(crate) mod protocol;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use apiserver::{ApiServer, Witness};
use datadir::{Instance, Role};
use http::Method;
use jiff::{SignedDuration, Timestamp};
use kube::Client;
use serde_json::json;
use store::Candidate;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::protocol::{WitnessRequest, WitnessResponse};
use crate::advertise::{self, advertise_address, advertise_among};
use crate::join::{JoinConfig, Membership};
use crate::settings::Settings;
pub use crate::state::witness::is_enrolled;
use crate::state::witness::{MemberRequest, WitnessMember};
use crate::state::{MemberHealth, etcd_version};
use crate::tasks::TaskGroup;

/// The default port at which self-fencing nodes contact a witness.
pub const PORT: u16 = 6444;
/// The interval between the reports of a healthy witness.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The age at which the certificate of the fencing port is replaced.
const RENEWAL_AGE: SignedDuration = SignedDuration::from_hours(1);
const MAX_CONNECTIONS: usize = 1024;

fn path() -> String {
    format!("/servers/{}", ApiServer::WITNESS_TASK)
}

/// Joins this machine as the witness `name`.
///
/// # Errors
///
/// Fails if the data directory has had another role, or the server rejects the request. The node has then left again.
pub async fn join(
    invitation: &JoinConfig,
    name: &str,
    settings: &Settings,
    instance: &Instance,
) -> Result<()> {
    let has_keys = instance.encryption_keys().exists() || instance.dir.join("pki/ca.key").exists();
    ensure!(
        instance.role() == Role::Witness || !(has_keys || instance.role().is_agent()),
        "{} has been used by a server or worker, and a witness must have no keys or volumes: choose another \
         --data-dir, or {}",
        instance.dir.display(),
        instance.purge_advice()
    );
    etcd_version::supported()?;
    let address = advertise_address(settings.listen)?;
    drop(apiserver::bind(settings.listen).await?);
    let member = WitnessMember::prepare(instance, address.ip()).await?;
    let lag = Some("true".to_owned());
    let request = json!(WitnessRequest {
        name: name.to_owned(),
        address,
        member,
        authority: String::new(),
        lag,
        auto_failover: invitation.auto_failover,
    });
    // An interrupted join has left a valid certificate.
    let membership = match Membership::open(instance).await {
        Ok(membership) if membership.verify().await.is_ok() => membership,
        _ => crate::join::bootstrap_node(invitation, name, instance).await?,
    };
    let response = crate::join::post_with_token(invitation, &path(), &request).await;
    let response = response.and_then(|response| Ok(serde_json::from_value::<WitnessResponse>(response)?));
    match response {
        Ok(response) => {
            advertise::record(instance, address);
            response.member.context("the server has sent no credentials for etcd")?.save(instance)
        }
        Err(error) => {
            membership.leave().await.unwrap_or_else(|error| tracing::warn!("{error:#}"));
            instance.remove_membership().and(Err(error))
        }
    }
}

/// Starts the etcd member and the fencing port, neither of which waits for the API. Returns a channel with the member's
/// health, which closes once the node has been removed and etcd no longer needs it.
///
/// # Errors
///
/// Fails if a port is in use or etcd cannot be started.
pub async fn start(
    instance: &Instance,
    settings: &Settings,
    membership: &Membership,
    tasks: &TaskGroup,
) -> Result<watch::Receiver<bool>> {
    let listener = apiserver::bind(settings.listen).await?;
    let name = membership.node.clone();
    let address = advertise_among(instance, listener.local_addr()?, &[])?;
    let candidate = Candidate { name: name.clone(), address: address.to_string() };
    let mut member = WitnessMember::new(instance, candidate, settings.election_timeout);
    member.ensure_running().await?;
    let fencing = Arc::new(Witness::new(&name, None, instance.fencing_contacts()));
    tasks.spawn_until_stop(serve_fencing(listener, Arc::clone(&fencing)));
    let instance = instance.clone();
    let client = membership.client.clone();
    let agent = Agent { instance, name, address, client, member, fencing, certificate: None };
    let (health_tx, is_healthy) = watch::channel(false);
    tasks.spawn_until_stop(agent.run(health_tx, membership.removed.clone()));
    Ok(is_healthy)
}

async fn serve_fencing(listener: TcpListener, witness: Arc<Witness>) {
    let mut connections = JoinSet::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(RETRY_INTERVAL).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        if connections.len() < MAX_CONNECTIONS {
            let witness = Arc::clone(&witness);
            connections.spawn(async move { witness.serve(stream).await });
        }
    }
}

/// The task that reports to the leader and applies its responses.
struct Agent {
    instance: Instance,
    name: String,
    address: SocketAddr,
    client: Client,
    member: WitnessMember,
    fencing: Arc<Witness>,
    /// The CA's digest and the time at which the fencing port received its certificate.
    certificate: Option<(String, Timestamp)>,
}

impl Agent {
    async fn run(mut self, health_tx: watch::Sender<bool>, removed: CancellationToken) {
        let mut last_error = None;
        while !removed.is_cancelled() {
            let reported = self.report().await;
            let is_healthy = matches!(reported, Ok(true));
            health_tx.send_replace(is_healthy);
            let error = reported.err().map(|error| stead_console::format_error(&error));
            if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                tracing::warn!("this witness cannot report to the leader: {error}");
            }
            last_error = error;
            removed
                .run_until_cancelled(sleep(if is_healthy { REPORT_INTERVAL } else { RETRY_INTERVAL }))
                .await;
        }
        self.member.wait_until_released().await;
    }

    /// Returns whether the member is healthy and has the leader's state.
    async fn report(&mut self) -> Result<bool> {
        let lag = match self.member.health().await {
            MemberHealth::Healthy => None,
            MemberHealth::Absent | MemberHealth::Behind => Some("true".to_owned()),
            MemberHealth::Crashing(reason) => Some(reason),
        };
        // The age is negative after a clock step.
        let current = self
            .certificate
            .clone()
            .filter(|(_, at)| Timestamp::now().duration_since(*at).abs() < RENEWAL_AGE);
        let is_healthy = lag.is_none();
        let request = json!(WitnessRequest {
            name: self.name.clone(),
            address: self.address,
            member: MemberRequest::for_renewal(&self.instance, self.address.ip())?,
            authority: current.map(|(authority, _)| authority).unwrap_or_default(),
            lag,
            auto_failover: false,
        });
        let sent =
            timeout(REQUEST_TIMEOUT, informers::send_json(&self.client, Method::POST, &path(), &request))
                .await;
        let response: WitnessResponse = serde_json::from_value(sent.context("no server responds")??)?;
        if let Some(issued) = response.serving {
            self.fencing.set_certificate(&issued.ca_bundle, &issued.chain, &issued.key)?;
            self.certificate = Some((issued.authority, Timestamp::now()));
        }
        if let Some(credentials) = &response.member {
            self.member.adopt(credentials).await?;
        }
        Ok(is_healthy && response.member.is_none())
    }
}
