//! Keeps APIServices current and publishes the front-proxy CA.

use std::time::Duration;

use apimachinery::status::Status;
use futures::{StreamExt, stream};
use registry::aggregation::GROUP;
use registry::{DEFINITIONS, flow_schemas};

use crate::aggregation::{CHECK_INTERVAL, RETRY_INTERVAL};
use crate::api::ApiServer;
use crate::outbound::Identity;
use crate::pki::Pki;

impl ApiServer {
    /// Loads the front-proxy client certificate and publishes its CA for aggregated servers.
    ///
    /// # Errors
    ///
    /// Fails if the store fails or the certificates cannot be saved.
    pub async fn publish_front_proxy(&self, pki: &Pki) -> Result<(), Status> {
        let proxy = pki.front_proxy().map_err(Status::internal)?;
        let identity = Identity { certificate_pem: proxy.certificate_pem, key_pem: proxy.key_pem };
        self.aggregator().set_front_proxy(identity);
        self.publish_config_map(registry::bootstrap::front_proxy_ca(&proxy.ca_pem)).await
    }

    /// Monitors aggregated servers forever, waking on changes. Like upstream's API server, also maintains the
    /// APIServices of custom resources and the conditions of FlowSchemas.
    pub async fn watch_servers(&self) {
        let prefixes = [GROUP, DEFINITIONS.0, flow_schemas::GROUP].map(|group| format!("/{group}/"));
        loop {
            let revision = self.store().revision();
            let delay = match self.reconcile_aggregation().await {
                Ok(delay) => delay,
                Err(status) => {
                    tracing::warn!("cannot check aggregated API servers: {status}");
                    Some(CHECK_INTERVAL)
                }
            };
            let changed = async {
                let watches = prefixes.iter().map(|prefix| self.store().watch(prefix, revision));
                let received_event = match watches.collect::<Result<Vec<_>, _>>() {
                    Ok(watches) => stream::select_all(watches).next().await.is_some(),
                    Err(_) => false,
                };
                if !received_event {
                    // The store is being migrated, or another server is the leader.
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            };
            match delay {
                None => changed.await,
                Some(delay) => drop(tokio::time::timeout(delay, changed).await),
            }
        }
    }

    /// Reconciles once and returns the delay until the next periodic check, or `None` if there are no aggregated
    /// servers.
    async fn reconcile_aggregation(&self) -> Result<Option<Duration>, Status> {
        self.aggregator().sync_crd_api_services().await?;
        self.mark_flow_schemas().await?;
        self.aggregator().check_aggregated_servers().await
    }
}
