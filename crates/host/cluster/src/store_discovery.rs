//! Queries the other servers for the location of the shared state, in case it was migrated while this server was down.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use datadir::Instance;
use http::Method;
use serde_json::json;
use store::Candidate;
use tokio::time::timeout;

use super::admission::STORE_LOCATION;
use crate::join;
use crate::state::StoreTracker;

/// The time without a leader after which the other servers are queried.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Finds the shared state after a migration that this server missed.
pub struct StoreDiscovery {
    instance: Instance,
    candidate: Candidate,
    /// The admin kubeconfig.
    kubeconfig: PathBuf,
    tracker: Arc<StoreTracker>,
}

impl StoreDiscovery {
    /// Creates the discovery for the server `candidate`, which authenticates with the admin `kubeconfig`.
    pub fn new(
        instance: &Instance,
        candidate: Candidate,
        kubeconfig: &Path,
        tracker: &Arc<StoreTracker>,
    ) -> Self {
        let instance = instance.clone();
        let kubeconfig = kubeconfig.to_owned();
        Self { instance, candidate, kubeconfig, tracker: Arc::clone(tracker) }
    }

    /// Queries the other servers whenever this one sees no leader.
    pub async fn run(self) {
        let mut leader = self.tracker.leader();
        loop {
            self.tracker.set_queried_peers(false);
            if leader.wait_for(Option::is_none).await.is_err() {
                return;
            }
            if timeout(LEADER_TIMEOUT, leader.wait_for(Option::is_some)).await.is_ok() {
                continue;
            }
            let peers = self.instance.servers().unwrap_or_default();
            for peer in peers.into_iter().filter(|peer| *peer != self.candidate.address) {
                match self.query_peer(&peer).await {
                    Ok(()) => break,
                    Err(error) => tracing::debug!("cannot get the state's location from {peer}: {error:#}"),
                }
            }
            self.tracker.set_queried_peers(true);
            let _ = timeout(LEADER_TIMEOUT, leader.wait_for(Option::is_some)).await;
        }
    }

    async fn query_peer(&self, peer: &str) -> Result<()> {
        let client =
            join::reloading_client(&self.kubeconfig, &join::Servers::new(vec![peer.to_owned()])).await?;
        let path = format!("/servers/{STORE_LOCATION}");
        let request = json!({"name": self.candidate.name});
        // A server without a leader would hold the request.
        let response =
            timeout(LEADER_TIMEOUT, informers::send_json(&client, Method::POST, &path, &request)).await??;
        self.tracker.adopt(&serde_json::from_value(response)?).await
    }
}
