//! Starts the node agent and its background tasks.

use std::future::Future;
use std::sync::Arc;

use futures::future::BoxFuture;
use plan_core::EventType;
use tokio::task::JoinSet;

use crate::agent::Node;
use crate::error::Error;
use crate::host::{Config, Dependencies, Host};
use crate::manager::Manager;
use crate::security::app_armor;
use crate::{
    annotations, cpu_shares, csi, fence, floating, host_network, ipv6, lease, log_history, overlay, policies,
    pressure, provisioning, registration, sandbox_trial, services, state_restore, var_log,
};

impl Node {
    /// Registers the node and adopts its existing pods. On return, the node is Ready and each pod's status is up to
    /// date.
    ///
    /// # Errors
    ///
    /// Fails if the API server rejects the node or the runtime cannot be queried.
    pub fn start(config: Config, parts: Dependencies) -> BoxFuture<'static, Result<Self, Error>> {
        Self::launch(config, parts, false)
    }

    /// Like [`Node::start`], but starts no containers: the node only provides Services for [`Node::stop_pods`].
    ///
    /// # Errors
    /// As [`Node::start`].
    pub fn start_for_shutdown(
        config: Config,
        parts: Dependencies,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Self::launch(config, parts, true)
    }

    fn launch(
        config: Config,
        parts: Dependencies,
        is_for_shutdown: bool,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            // A node without memory would reject the pods that it has.
            let memory = crate::host::total_memory().map_err(Error::Memory)?;
            let host = Arc::new(Host::new(config, parts, memory));
            let trial = (!is_for_shutdown).then(|| tokio::spawn(sandbox_trial::attempt(Arc::clone(&host))));
            if is_for_shutdown {
                host.work.shut_down().await;
            }
            host.informers.synced().await;
            if !is_for_shutdown {
                registration::check_provider_id(&host)?;
            }
            // Check for pressure now, so that the first node status includes it.
            host.pressure.observe(&host);
            host.node_event(EventType::Normal, "Starting", "Starting kubelet.");
            ipv6::start(&host).await;
            let registered = registration::register(&host).await;
            registered.map_err(|source| Error::Register { name: host.config.name.clone(), source })?;
            let _ = tokio::task::spawn_blocking(app_armor::update_default).await;
            policies::start(&host).await;
            fence::rejoin::rejoin(&host, None).await;
            let manager = Manager::new(Arc::clone(&host));
            manager.start().await?;
            if let Some(trial) = trial {
                // A later result still reaches the Node.
                let _ = tokio::time::timeout(sandbox_trial::START_WAIT, trial).await;
            }
            Ok(Self {
                host,
                manager,
                samples: Arc::default(),
                listeners: Arc::default(),
                sizes: Arc::default(),
                sessions: Arc::default(),
            })
        })
    }

    /// Runs until `shutdown` resolves. Pods keep running, and this node no longer modifies them after it returns.
    pub async fn run(self, shutdown: impl Future<Output = ()>) {
        let mut tasks = self.tasks();
        shutdown.await;
        self.host.exiting.cancel();
        tasks.shutdown().await;
        self.host.work.shut_down().await;
    }

    fn tasks(&self) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        tasks.spawn(registration::heartbeat(Arc::clone(&self.host)));
        tasks.spawn(Arc::clone(&self.manager).follow_runtime());
        tasks.spawn(Arc::clone(&self.manager).follow_images());
        tasks.spawn(annotations::run(Arc::clone(&self.host), Arc::clone(&self.manager)));
        tasks.spawn(pressure::run(Arc::clone(&self.host), Arc::clone(&self.manager)));
        tasks.spawn(log_history::run(Arc::clone(&self.host)));
        tasks.spawn(var_log::run(Arc::clone(&self.host)));
        tasks.spawn(provisioning::run(Arc::clone(&self.host)));
        tasks.spawn(crate::space::run(Arc::clone(&self.host)));
        tasks.spawn(crate::volume_stops::run(Arc::clone(&self.host)));
        tasks.spawn(csi::run(Arc::clone(&self.host)));
        tasks.spawn(services::run(Arc::clone(&self.host)));
        tasks.spawn(floating::run(Arc::clone(&self.host)));
        tasks.spawn(policies::run(Arc::clone(&self.host)));
        tasks.spawn(ipv6::follow::run(Arc::clone(&self.host), Arc::clone(&self.manager)));
        tasks.spawn(overlay::run(Arc::clone(&self.host)));
        tasks.spawn(host_network::run(Arc::clone(&self.host), Arc::clone(&self.manager)));
        tasks.spawn(state_restore::run(Arc::clone(&self.host), Arc::clone(&self.manager)));
        tasks.spawn(sandbox_trial::retry(Arc::clone(&self.host)));
        tasks.spawn(cpu_shares::run(Arc::clone(&self.host)));
        tasks.spawn(lease::run(Arc::clone(&self.host)));
        tasks.spawn(fence::witnesses::run(Arc::clone(&self.host)));
        tasks.spawn(fence::rejoin::run(Arc::clone(&self.host), Arc::clone(&self.manager)));
        tasks
    }
}
