//! A runtime with failure injection.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use runtime::fake::Fake;
use runtime::{
    ContainerConfig, ContainerStatus, Error, ExecConfig, PodUsage, Resources, Runtime, RuntimeEvent,
    SandboxConfig, SandboxStatus,
};
use tokio::sync::{broadcast, watch};

/// The runtime operations at which a test can inject a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailPoint {
    RunPodSandbox,
    /// Sandbox creation blocks until the fail point is changed.
    SlowRunPodSandbox,
    /// Simulates a crash after the sandbox is created and before the call returns.
    AfterRunPodSandbox,
    /// Simulates a crash between creating and starting a container.
    StartContainer,
    Containers,
    /// Background deletions last until the fail point is changed.
    SlowDeletions,
}

/// The fake runtime, with injectable failures.
pub(crate) struct FlakyRuntime {
    pub(crate) fake: Arc<Fake>,
    failing: watch::Sender<Option<FailPoint>>,
    pub(crate) failed: watch::Sender<u32>,
    /// The number of CPU share updates.
    pub(crate) cpu_share_updates: watch::Sender<u32>,
}

impl FlakyRuntime {
    pub(crate) fn new() -> Self {
        let (failing, failed, cpu_share_updates) =
            (watch::Sender::new(None), watch::Sender::new(0), watch::Sender::new(0));
        Self { fake: Fake::new(), failing, failed, cpu_share_updates }
    }

    /// Activates a fail point until the next call.
    pub(crate) fn fail(&self, fail_point: Option<FailPoint>) {
        self.failing.send_replace(fail_point);
    }

    /// Returns the number of injected failures.
    pub(crate) fn failures(&self) -> u32 {
        *self.failed.borrow()
    }

    async fn hang_if_failing(&self, fail_point: FailPoint) {
        if self.check_fail_point(fail_point).is_err() {
            std::future::pending::<()>().await;
        }
    }

    fn check_fail_point(&self, fail_point: FailPoint) -> Result<(), Error> {
        if *self.failing.borrow() != Some(fail_point) {
            return Ok(());
        }
        self.failed.send_modify(|count| *count += 1);
        Err(Error::System { operation: format!("{fail_point:?}"), cause: "the test says so".to_owned() })
    }
}

#[async_trait]
impl Runtime for FlakyRuntime {
    async fn run_pod_sandbox(&self, config: SandboxConfig) -> Result<SandboxStatus, Error> {
        self.check_fail_point(FailPoint::RunPodSandbox)?;
        if self.check_fail_point(FailPoint::SlowRunPodSandbox).is_err() {
            let slow = |fail_point: &Option<FailPoint>| *fail_point == Some(FailPoint::SlowRunPodSandbox);
            self.failing.subscribe().wait_for(|fail_point| !slow(fail_point)).await.unwrap();
        }
        let created = self.fake.run_pod_sandbox(config).await;
        self.hang_if_failing(FailPoint::AfterRunPodSandbox).await;
        created
    }

    async fn stop_pod_sandbox(&self, sandbox: &str) -> Result<(), Error> {
        self.fake.stop_pod_sandbox(sandbox).await
    }

    async fn remove_pod_sandbox(&self, sandbox: &str) -> Result<(), Error> {
        self.fake.remove_pod_sandbox(sandbox).await
    }

    async fn wait_for_deletions(&self) {
        if self.check_fail_point(FailPoint::SlowDeletions).is_err() {
            self.failing
                .subscribe()
                .wait_for(|point| *point != Some(FailPoint::SlowDeletions))
                .await
                .unwrap();
        }
    }

    async fn list_pod_sandboxes(&self) -> Result<Vec<SandboxStatus>, Error> {
        self.fake.list_pod_sandboxes().await
    }

    async fn create_container(&self, sandbox: &str, config: ContainerConfig) -> Result<(), Error> {
        self.fake.create_container(sandbox, config).await
    }

    async fn start_container(&self, sandbox: &str, container: &str) -> Result<(), Error> {
        self.hang_if_failing(FailPoint::StartContainer).await;
        self.fake.start_container(sandbox, container).await
    }

    async fn signal_container(&self, sandbox: &str, container: &str, signal: i32) -> Result<(), Error> {
        self.fake.signal_container(sandbox, container, signal).await
    }

    async fn remove_container(&self, sandbox: &str, container: &str) -> Result<(), Error> {
        self.fake.remove_container(sandbox, container).await
    }

    async fn containers(&self, sandbox: &str) -> Result<Vec<ContainerStatus>, Error> {
        self.check_fail_point(FailPoint::Containers)?;
        self.fake.containers(sandbox).await
    }

    async fn update_container_resources(
        &self,
        sandbox: &str,
        container: &str,
        resources: Resources,
        annotations: BTreeMap<String, String>,
    ) -> Result<(), Error> {
        self.fake.update_container_resources(sandbox, container, resources, annotations).await
    }

    async fn update_pod_sandbox_resources(&self, sandbox: &str, resources: Resources) -> Result<(), Error> {
        self.fake.update_pod_sandbox_resources(sandbox, resources).await
    }

    async fn set_cpu_shares(&self, groups: BTreeMap<String, u64>) -> Result<(), Error> {
        self.fake.set_cpu_shares(groups).await?;
        self.cpu_share_updates.send_modify(|count| *count += 1);
        Ok(())
    }

    async fn pod_sandbox_stats(&self, sandbox: &str) -> Result<PodUsage, Error> {
        self.fake.pod_sandbox_stats(sandbox).await
    }

    async fn freeze_pod_sandbox(&self, sandbox: &str) -> Result<runtime::FreezeGuard, Error> {
        self.fake.freeze_pod_sandbox(sandbox).await
    }

    async fn exec(&self, sandbox: &str, container: &str, config: ExecConfig) -> Result<i32, Error> {
        self.fake.exec(sandbox, container, config).await
    }

    fn events(&self) -> broadcast::Receiver<RuntimeEvent> {
        self.fake.events()
    }
}
