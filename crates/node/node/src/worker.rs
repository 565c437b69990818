//! One task per pod, which loops: observe, plan, write the status, act, and wait for the next change.

mod abandon;
mod actions;
mod admit;
mod clock;
mod config_changes;
mod kill;
mod linger;
mod observe;
mod post_start;
mod progress;
mod pull;
mod references;
mod resize;
mod setup;
mod start;
mod unmounted_data;
mod waiting_events;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use codec::Codec;
use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use node_plan::config_changes::Fingerprints;
use node_plan::pod_actions::{
    ContainerId, ImageState, PodAction, Record, Sandbox, Snapshot, Volumes, is_terminal, plan, plan_rejection,
};
use parking_lot::Mutex;
use plan_core::Action;
use plan_core::identity::object_ref;
use plan_core::scheduling::admission::ResizeRejection;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::admission::Verdict;
use crate::clock::now;
use crate::host::Host;
use crate::metrics::probes::ProbeRecorder;
use crate::pod_handle::{Footprint, Handle};
use crate::pod_volumes::{self, PodMounts};
use crate::probes::Prober;
use crate::required_images::ImageConsumer;
use setup::is_initial_setup;
pub(crate) use waiting_events::{statuses, waiting_state};

/// The minimum delay before retrying a token refresh that is due.
const MIN_TOKEN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The backoff after a failed step.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));

/// The state of the pod's sandbox, as the worker recovered or created it.
#[derive(Clone, Debug)]
enum SandboxPhase {
    Absent,
    Failed { error: String, retry_at: Timestamp, tries: u32 },
    Alive { ips: Vec<IpAddr> },
    Dead,
}

/// A failure that is retried at `retry_at`, or earlier if something changes.
#[derive(Clone, Debug)]
struct RetryableError {
    message: String,
    retry_at: Timestamp,
}

/// The worker's state besides the pod and the runtime's records. Background tasks also update it.
struct State {
    sandbox: SandboxPhase,
    volumes: Volumes,
    mounts: PodMounts,
    /// The last reported mount failure, kept to avoid duplicate events and to schedule the retry.
    mount_failure: Option<RetryableError>,
    /// The last reported teardown failure.
    unmount_failure: Option<String>,
    /// Held while the volumes are measured, so that a hung volume blocks only one thread.
    full_volume_scan: Arc<tokio::sync::Mutex<()>>,
    /// Runs that failed to start, which the runtime has no record of.
    unstarted: BTreeMap<ContainerId, Record>,
    /// Whether the pod's referenced objects have been fetched once.
    has_fetched_references: bool,
    /// Containers whose runtime configuration cannot be built, by name.
    config_failures: BTreeMap<String, RetryableError>,
    /// The ConfigMap and Secret data that each run started with.
    fingerprints: BTreeMap<ContainerId, Fingerprints>,
    /// The `VOLUME` directories without a mount, of the running containers.
    unmounted: Vec<unmounted_data::ImageVolume>,
    /// Runs that are being stopped, with their SIGKILL deadlines.
    killing: HashMap<ContainerId, watch::Sender<Instant>>,
    /// Runs whose postStart hook has not ended yet: they are not ready.
    post_start: BTreeSet<ContainerId>,
    images: BTreeMap<ImageConsumer, ImageState>,
    /// The image reference that each image state applies to.
    image_names: BTreeMap<ImageConsumer, String>,
    /// The containers and volumes whose image was pulled for the next start.
    pulled: BTreeSet<ImageConsumer>,
    failed_pulls: BTreeMap<ImageConsumer, u32>,
    /// The nodes that offered each image when its pull last failed.
    tried_image_sources: BTreeMap<String, Vec<plan_core::image_sharing::ImageSource>>,
    probers: HashMap<ContainerId, Prober>,
    /// The probe counters, by container name.
    probe_metrics: HashMap<String, Arc<ProbeRecorder>>,
    /// The reason why a requested resize was not admitted.
    resize_rejection: Option<ResizeRejection>,
    /// Containers whose resources could not be changed, by name.
    resize_errors: BTreeMap<String, RetryableError>,
    /// The admission decision, once it is final.
    admission: Option<Verdict>,
    /// Whether the event about waiting for terminating pods has been recorded.
    reported_waiting: bool,
    /// The `startTime` of the first plan.
    start_time: Option<Option<Time>>,
    /// The time at which the worker started.
    created_at: Instant,
}

impl Default for State {
    fn default() -> Self {
        Self {
            sandbox: SandboxPhase::Absent,
            volumes: Volumes::Absent,
            mounts: PodMounts::default(),
            mount_failure: None,
            unmount_failure: None,
            full_volume_scan: Arc::default(),
            unstarted: BTreeMap::new(),
            has_fetched_references: false,
            config_failures: BTreeMap::new(),
            fingerprints: BTreeMap::new(),
            unmounted: Vec::new(),
            killing: HashMap::new(),
            post_start: BTreeSet::new(),
            images: BTreeMap::new(),
            image_names: BTreeMap::new(),
            pulled: BTreeSet::new(),
            failed_pulls: BTreeMap::new(),
            tried_image_sources: BTreeMap::new(),
            probers: HashMap::new(),
            probe_metrics: HashMap::new(),
            resize_rejection: None,
            resize_errors: BTreeMap::new(),
            admission: None,
            reported_waiting: false,
            start_time: None,
            created_at: Instant::now(),
        }
    }
}

/// The worker for one pod on this node.
pub(crate) struct Worker {
    host: Arc<Host>,
    handle: Arc<Handle>,
    state: Mutex<State>,
}

/// The reason why a worker exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WorkerExit {
    /// The pod has been removed completely.
    Removed,
    /// The pod has finished, and only its object and logs are left.
    Retired,
    /// The node is shutting down, and the pod keeps running.
    Stopped,
}

/// The outcome of a sync step.
enum Step {
    /// Sync again after this delay, or when something changes.
    Wait(Option<Duration>),
    /// The pod has been removed completely.
    Finished,
    /// See [`WorkerExit::Retired`].
    Retired,
}

/// A failed sync step. The next step retries.
enum StepError {
    /// The API has a newer version of the pod than the plan was made from.
    Stale,
    /// Any other failure, with its message.
    Failed(String),
}

impl From<String> for StepError {
    fn from(message: String) -> Self {
        Self::Failed(message)
    }
}

/// Runs a pod's worker for the pod's whole lifetime. `recovered` is the PID of an existing sandbox, or `Some(None)` if
/// that sandbox is dead. On node shutdown, the worker exits after its current step.
pub(crate) async fn run(host: Arc<Host>, handle: Arc<Handle>, recovered: Option<Option<u32>>) -> WorkerExit {
    let worker = Arc::new(Worker { host, handle, state: Mutex::default() });
    if let Some(pid) = recovered {
        worker.recover(pid).await;
        worker.resume_post_start().await;
    }
    let mut backoff = BACKOFF;
    let mut clock_steps = worker.host.informers.clock_steps();
    let mut pending_since = (recovered.is_none() && worker.has_phase("Pending")).then(Instant::now);
    loop {
        let step_started = Instant::now();
        let mut outcome = worker.step().await;
        if matches!(outcome, Err(StepError::Failed(_))) && worker.abandon().await == Ok(true) {
            outcome = Ok(Step::Finished);
        }
        worker.host.operations.record_pod_sync(pending_since.is_some(), step_started.elapsed());
        if let Some(since) = pending_since.take_if(|_| worker.has_phase("Running")) {
            worker.host.operations.record_pod_start(since.elapsed());
        }
        if !matches!(outcome, Err(StepError::Stale)) {
            worker.handle.mark_synced();
        }
        let delay = match outcome {
            Ok(Step::Finished) => {
                worker.handle.set_footprint(Footprint::Nothing);
                return WorkerExit::Removed;
            }
            Ok(Step::Retired) => return WorkerExit::Retired,
            Ok(Step::Wait(delay)) => {
                backoff.reset();
                delay
            }
            Err(error) => {
                if let StepError::Failed(message) = error {
                    tracing::warn!(pod = %worker.handle.key.name, "{message}");
                }
                Some(backoff.next_delay())
            }
        };
        tokio::select! {
            biased;
            () = worker.host.work.stopped() => return WorkerExit::Stopped,
            Ok(()) = clock_steps.changed() => worker.reset_deadlines(),
            () = worker.wait(delay) => {}
        }
    }
}

/// Returns whether two adjacent actions of a plan may run concurrently.
fn can_overlap(one: &PodAction, next: &PodAction, has_run: bool) -> bool {
    match (one, next) {
        // Once a pod has run, its sandbox shows that its volumes were checked.
        (PodAction::PrepareVolumes, PodAction::RunSandbox) => !has_run,
        (PodAction::RemoveSandbox, PodAction::TeardownVolumes) => true,
        _ => false,
    }
}

fn footprint(snapshot: &Snapshot<'_>) -> Footprint {
    if snapshot.volumes != Volumes::Absent || snapshot.records.iter().any(Record::is_alive) {
        Footprint::Alive
    } else if snapshot.sandbox != Sandbox::Absent {
        Footprint::Files
    } else {
        Footprint::Nothing
    }
}

impl Worker {
    fn has_phase(&self, phase: &str) -> bool {
        self.handle.pod().status.as_ref().is_some_and(|status| status.phase.as_deref() == Some(phase))
    }

    async fn wait(&self, delay: Option<Duration>) {
        let woken = self.handle.woken();
        match delay {
            Some(delay) => {
                // A wakeup and a timeout are equivalent, because the loop rechecks everything.
                let _ = tokio::time::timeout(delay, woken).await;
            }
            None => woken.await,
        }
    }

    /// Observes, plans and acts once. Fails if the records cannot be read, because planning without them could start a
    /// running container twice.
    async fn step(self: &Arc<Self>) -> Result<Step, StepError> {
        self.refresh_records().await?;
        self.fetch_references().await;
        self.refresh_volumes().await;
        let pod = self.handle.pod();
        self.shorten_kills(&pod);
        self.start_probers(&pod);
        let snapshot = self.snapshot(&pod);
        self.handle.set_footprint(footprint(&snapshot));
        if let Some(delay) = self.first_status_delay(&pod) {
            return Ok(Step::Wait(Some(delay)));
        }
        let mut plan = match self.admit(&pod) {
            Verdict::Admitted => plan(&snapshot, now()),
            Verdict::Rejected(rejection) => plan_rejection(&snapshot, &rejection, now()),
            Verdict::RetryAfter(delay) => return Ok(Step::Wait(Some(delay.unsigned_abs()))),
            Verdict::AwaitingTermination(_) => return Ok(Step::Wait(None)),
        };
        crate::shutdown::exits::restore(&self.host, &self.handle.uid, &mut plan.status);
        self.record_waiting_events(&pod, &plan.status);
        if is_initial_setup(&pod, &snapshot.records, &plan) {
            self.run_initial_setup(&pod, &mut plan).await?;
            return Ok(Step::Wait(Some(Duration::ZERO)));
        }
        self.preserve_start_time(&mut plan.status);
        self.report_config_changes(&pod, &snapshot.records, &mut plan.status);
        let rescan = self.report_unmounted_data(&pod, &mut plan.status).await;
        let written = self.write_status(&pod, &plan.status).await;
        // Only the status records that a run has ended, so nothing is removed or started until it is written. A
        // terminating pod does not wait for that.
        match written {
            Err(StepError::Failed(message)) if self.is_terminating(&pod) => {
                tracing::warn!(pod = %self.handle.key.name, "{message}");
            }
            other => other?,
        }
        self.handle.mark_synced();
        if self.execute_actions(&plan.actions).await? {
            return Ok(Step::Finished);
        }
        if is_terminal(&pod) && footprint(&snapshot) == Footprint::Nothing && self.handle.can_retire() {
            pod_volumes::keep_only_logs(&self.host, &self.handle.uid)
                .await
                .inspect_err(|error| self.report_unmount_failure(error))?;
            self.host.admission.release(&self.handle.uid);
            return Ok(Step::Retired);
        }
        let planned = plan.requeue_after.map(SignedDuration::unsigned_abs);
        // Retry a failed token refresh after a short delay instead of immediately.
        let renewal =
            self.host.tokens.due_in(&self.handle.uid).map(|remaining| remaining.max(MIN_TOKEN_RETRY_DELAY));
        Ok(Step::Wait(planned.into_iter().chain(self.next_retry()).chain(renewal).chain(rescan).min()))
    }

    /// Keeps `startTime` at the time when the node first saw the pod, even if the status is written later.
    fn preserve_start_time(&self, status: &mut PodStatus) {
        let start_time =
            self.state.lock().start_time.get_or_insert_with(|| status.start_time.clone()).clone();
        let is_new = self.handle.pod().status.as_ref().is_none_or(|reported| reported.start_time.is_none());
        if is_new && status.start_time.is_some() {
            status.start_time = start_time;
        }
    }

    /// Returns whether the pod is being deleted or has already been removed from the API.
    fn is_terminating(&self, pod: &Pod) -> bool {
        self.handle.is_removed() || pod.metadata.deletion_timestamp.is_some()
    }

    /// Returns the time until the next retry of a failed operation.
    fn next_retry(&self) -> Option<Duration> {
        let state = self.state.lock();
        let sandbox = match &state.sandbox {
            SandboxPhase::Failed { retry_at, .. } => Some(*retry_at),
            _ => None,
        };
        let mounts = state.mount_failure.as_ref().map(|f| f.retry_at);
        let container_retries =
            state.config_failures.values().chain(state.resize_errors.values()).map(|r| r.retry_at);
        // An overdue retry is blocked by something else, which will wake the worker.
        let remaining = |at: Timestamp| Duration::try_from(at.duration_since(now())).ok();
        sandbox.into_iter().chain(mounts).chain(container_retries).filter_map(remaining).min()
    }

    async fn write_status(&self, pod: &Pod, status: &PodStatus) -> Result<(), StepError> {
        if self.handle.is_removed() || pod.status.as_ref() == Some(status) {
            return Ok(());
        }
        let meta = json!({"uid": self.handle.uid, "resourceVersion": pod.metadata.resource_version});
        let mut patch = json!({"metadata": meta});
        patch["status"] = status.write().map_err(|error| error.to_string())?;
        match self.host.executor.patch_status(&object_ref(pod), &patch).await {
            Ok(()) => Ok(()),
            Err(error) if error.is_stale() => Err(StepError::Stale),
            Err(error) => Err(StepError::Failed(error.to_string())),
        }
    }

    /// Executes actions in order, except those that [`can_overlap`]. Returns whether the pod is finished.
    async fn execute_actions(self: &Arc<Self>, actions: &[PodAction]) -> Result<bool, String> {
        let has_run = self.handle.has_run();
        for group in actions.chunk_by(|one, next| can_overlap(one, next, has_run)) {
            if group == [PodAction::Finish] {
                return self.finish().await;
            }
            // A failure must not cancel the other action.
            let results = join_all(group.iter().map(|action| self.execute_action(action))).await;
            results.into_iter().collect::<Result<(), _>>()?;
        }
        if !actions.is_empty() {
            // Sync again immediately, because no other event may report these changes.
            self.handle.runtime_changed();
        }
        Ok(false)
    }

    /// Finishes a pod that has no processes or mounts left: removes its local state, then deletes its object to free
    /// the name.
    async fn finish(&self) -> Result<bool, String> {
        if self.sandbox_exists().await? {
            // An earlier cleanup failed and left an untracked sandbox. Remove it first.
            self.state.lock().sandbox = SandboxPhase::Dead;
            return Err("the pod's sandbox still exists".to_owned());
        }
        crate::log_history::complete_records(&self.host, vec![self.handle.pod()]).await;
        pod_volumes::remove_pod_dir(&self.host, &self.handle.uid)
            .await
            .inspect_err(|error| self.report_unmount_failure(error))?;
        self.release_name().await
    }

    /// Deletes the object of a pod whose processes have exited.
    async fn release_name(&self) -> Result<bool, String> {
        // Release the resources before the API shows them as free.
        self.host.admission.release(&self.handle.uid);
        self.linger().await;
        if self.handle.is_removed() {
            return Ok(true);
        }
        let pod = self.handle.pod();
        let target = object_ref(&*pod);
        let delete = Action::Delete { target, resource_version: None, grace_period: Some(0) };
        match self.host.executor.execute_action(&delete).await {
            // A conflict does not prove that the pod is gone. Retry until the deletion succeeds or is observed.
            Err(error) if !error.is_not_found() => Err(error.to_string()),
            _ => Ok(true),
        }
    }
}
