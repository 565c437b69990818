//! Tests the copy of a rehearsal, and explains its failure.

use std::time::Duration;

use explain::warnings::LogRequest;
use k8s_openapi::api::core::v1::Event;
use plan_core::World;
use plan_core::objects::{controller_of, name, namespace};
use plan_core::workload::{Workload, WorkloadRef};
use storage_plan::restore::{RestorePhase, Step, next_step, rehearsals};
use tunnel::node_streams::ContainerRef;

use super::Job;
use crate::exec::{self, read_tail};
use crate::{Error, Result};

/// The number of container logs that an explanation quotes.
const MAX_LOGS: usize = 4;
/// The time for reading one of them.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);

impl Job {
    /// Returns the limit of the schedule that created this rehearsal, in bytes per second.
    pub(super) fn bandwidth_limit(&self) -> Option<u64> {
        let meta = &self.restore.metadata;
        let owner = controller_of(meta).filter(|owner| owner.kind == "BackupSchedule")?;
        let world = self.cx.informers.world();
        storage_plan::backup::bandwidth_limit(world.backup_schedules.get(namespace(meta), &owner.name)?)
    }

    /// Returns whether the pods stay Ready for `minReadySeconds`.
    pub(super) async fn stays_ready(&self) -> bool {
        let Some(seconds) =
            self.restore.spec.rehearsal.as_ref().and_then(|rehearsal| rehearsal.min_ready_seconds)
        else {
            return true;
        };
        let changed = self.cx.wait_for(|world| (next_step(world, &self.restore) != Step::Test).then_some(()));
        tokio::time::timeout(Duration::from_secs(seconds.into()), changed).await.is_err()
    }

    /// Records why the pods are not Ready, before their namespace is deleted. The user may be unable to read that.
    pub(super) async fn explain_failure(&self) -> Result<()> {
        let status = &self.current().status;
        if status.phase != RestorePhase::Failed || !status.replaced || !status.output.is_empty() {
            return Ok(());
        }
        let mut logs = Vec::new();
        let requests = LogRequest::in_namespace(&self.cx.informers.world(), &self.namespace);
        for request in requests.into_iter().take(MAX_LOGS) {
            let get = http::Request::get(&request.path).body(Vec::new()).map_err(kube::Error::HttpError)?;
            if let Ok(Ok(log)) = tokio::time::timeout(LOG_TIMEOUT, self.cx.client.request_text(get)).await {
                logs.push((request, log));
            }
        }
        let mut list = self.get_if_served(format!("/api/v1/namespaces/{}/events", self.namespace)).await?;
        let events: Vec<Event> = serde_json::from_value(list["items"].take()).unwrap_or_default();
        let text = explain::rehearsal::failure(
            &self.cx.informers.world(),
            &events,
            &logs,
            &self.namespace,
            self.cx.now(),
        );
        let passed = rehearsals::passed(&self.cx.informers.world(), &self.restore, self.cx.now());
        self.update_status(|status| (status.output, status.passed) = (text, passed)).await
    }

    /// Runs the command and records its output.
    pub(super) async fn run_command(&self) -> Result<()> {
        let command = self.restore.spec.rehearsal.clone().unwrap_or_default().command;
        if command.is_empty() {
            return Ok(());
        }
        let container = self.first_container(&self.cx.informers.world());
        let container = container
            .ok_or_else(|| Error::Rejected("the workload has no pod to run the command in".to_owned()))?;
        let session = exec::start(&self.cx, &container, command, false).await?;
        let (stdout, stderr, exit) =
            tokio::join!(read_tail(session.stdout), read_tail(session.stderr), session.exit);
        self.update_status(|status| status.output = stdout + &stderr).await?;
        match exit {
            Ok(0) => Ok(()),
            Ok(code) => Err(Error::Rejected(format!(
                "the command exited with code {code}; status.output has its output"
            ))),
            Err(status) => Err(Error::Rejected(format!("cannot run the command: {}", status.message))),
        }
    }

    /// Returns the default container of the first pod of the first selected workload.
    fn first_container(&self, world: &World) -> Option<ContainerRef> {
        let workload =
            Workload::find(world, &self.namespace, WorkloadRef::parse(self.restore.spec.only.first()?)?)?;
        // Of two ordinals, the shorter one is lower.
        let pod = workload
            .pods(world)
            .into_iter()
            .min_by_key(|pod| (name(&pod.metadata).len(), name(&pod.metadata)))?;
        exec::default_container(pod)
    }
}
