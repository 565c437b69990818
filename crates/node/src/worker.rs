//! One task for each pod: look, plan, write the status, act, wait for the next change.

mod actions;
mod admit;
mod clock;
mod handle;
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
mod waiting_events;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use planner::Action;
use planner::pod_actions::{
    ContainerId, ImageState, PodAction, Record, Sandbox, Snapshot, Volumes, is_terminal, plan, plan_rejection,
};
use planner::scheduler::ResizeRejection;
use planner::world::object_ref;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::admission::Verdict;
use crate::host::{Host, lock, now};
use crate::pod_volumes::{self, PodMounts};
use crate::probes::Prober;
use crate::required_images::ImageConsumer;

pub(crate) use handle::{Footprint, Handle};
pub(crate) use kill::{MIN_GRACE_PERIOD, stop_signal, termination_grace_period};
use setup::is_initial_setup;
pub(crate) use waiting_events::{statuses, waiting_state};

/// The shortest wait for a token that is due.
const MIN_TOKEN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The first pause after a failed step; it doubles with each failure in a row.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// The longest pause after a failed step.
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// The sandbox as the worker found or made it.
#[derive(Clone, Debug)]
enum SandboxPhase {
    Absent,
    Failed { error: String, retry_at: Timestamp, tries: u32 },
    Alive { ip: IpAddr },
    Dead,
}

/// Something that failed and is tried again then, or when something has changed.
#[derive(Clone, Debug)]
struct RetryableError {
    message: String,
    retry_at: Timestamp,
}

/// What the worker knows besides the pod and the runtime's records. Background tasks write to it.
struct State {
    sandbox: SandboxPhase,
    volumes: Volumes,
    mounts: PodMounts,
    /// What was told of the volumes last, so that it is not told twice, and when to try again.
    mount_failure: Option<RetryableError>,
    /// Runs that could not be started: the runtime has nothing to say of them.
    unstarted: BTreeMap<ContainerId, Record>,
    /// What the pod refers to was asked for once.
    has_fetched_references: bool,
    /// Containers whose spec cannot be turned into a run, by name.
    config_failures: BTreeMap<String, RetryableError>,
    /// Runs that are being stopped, and when they are killed.
    killing: HashMap<ContainerId, watch::Sender<Instant>>,
    /// Runs whose postStart hook has not ended yet: they are not ready.
    post_start: BTreeSet<ContainerId>,
    images: BTreeMap<ImageConsumer, ImageState>,
    /// Which image that is said of.
    image_names: BTreeMap<ImageConsumer, String>,
    /// Whose image was pulled for the start to come.
    pulled: BTreeSet<ImageConsumer>,
    failed_pulls: BTreeMap<ImageConsumer, u32>,
    probers: HashMap<ContainerId, Prober>,
    /// Why the pod keeps the resources that it has, when its spec asks for others.
    resize_rejection: Option<ResizeRejection>,
    /// Containers whose resources could not be changed, by name.
    resize_errors: BTreeMap<String, RetryableError>,
    /// What the node says to the pod, once it has decided.
    admission: Option<Verdict>,
    /// People were told that it waits for others to end.
    reported_waiting: bool,
    /// The `startTime` of the first plan.
    start_time: Option<Option<Time>>,
}

impl Default for State {
    fn default() -> Self {
        Self {
            sandbox: SandboxPhase::Absent,
            volumes: Volumes::Absent,
            mounts: PodMounts::default(),
            mount_failure: None,
            unstarted: BTreeMap::new(),
            has_fetched_references: false,
            config_failures: BTreeMap::new(),
            killing: HashMap::new(),
            post_start: BTreeSet::new(),
            images: BTreeMap::new(),
            image_names: BTreeMap::new(),
            pulled: BTreeSet::new(),
            failed_pulls: BTreeMap::new(),
            probers: HashMap::new(),
            resize_rejection: None,
            resize_errors: BTreeMap::new(),
            admission: None,
            reported_waiting: false,
            start_time: None,
        }
    }
}

/// One pod on this node.
pub(crate) struct Worker {
    host: Arc<Host>,
    handle: Arc<Handle>,
    state: Mutex<State>,
}

/// Why a worker has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WorkerExit {
    /// The pod is gone for good.
    Removed,
    /// The pod has finished, and only its object and logs are left.
    Retired,
    /// The node ends; the pod runs on.
    Stopped,
}

/// What came of a step.
enum Step {
    /// Look again after this long, or when something has changed.
    Wait(Option<Duration>),
    /// The pod is gone for good.
    Finished,
    /// See [`WorkerExit::Retired`].
    Retired,
}

/// Why a step was not done; the next one tries again.
enum StepError {
    /// The API has a newer version of the pod than the plan was made from.
    Stale,
    /// One sentence.
    Failed(String),
}

impl From<String> for StepError {
    fn from(message: String) -> Self {
        Self::Failed(message)
    }
}

/// Runs a pod from its first sight to its end. `recovered` is the pid that holds its sandbox when the sandbox was there
/// already: `Some(None)` when the sandbox is dead. When the node ends, the step that is under way is the last one.
pub(crate) async fn run(host: Arc<Host>, handle: Arc<Handle>, recovered: Option<Option<u32>>) -> WorkerExit {
    let worker = Arc::new(Worker { host, handle, state: Mutex::default() });
    if let Some(pid) = recovered {
        worker.recover(pid).await;
        worker.resume_post_start().await;
    }
    let mut failures: u32 = 0;
    let mut clock_steps = worker.host.informers.clock_steps();
    loop {
        let outcome = worker.step().await;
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
                failures = 0;
                delay
            }
            Err(error) => {
                failures += 1;
                if let StepError::Failed(message) = error {
                    tracing::warn!(pod = %worker.handle.key.name, "{message}");
                }
                Some(INITIAL_BACKOFF.saturating_mul(1 << (failures - 1).min(10)).min(MAX_BACKOFF))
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
    async fn wait(&self, delay: Option<Duration>) {
        let woken = self.handle.woken();
        match delay {
            Some(delay) => {
                // Waking early or late is the same: the loop looks at everything again.
                let _ = tokio::time::timeout(delay, woken).await;
            }
            None => woken.await,
        }
    }

    /// Looks, plans and acts once. Nothing is planned on records that could not be read: what runs unseen
    /// would be started a second time.
    async fn step(self: &Arc<Self>) -> Result<Step, StepError> {
        self.refresh_records().await?;
        self.fetch_references().await;
        self.refresh_volumes().await;
        let pod = self.handle.pod();
        self.shorten_kills(&pod);
        self.start_probers(&pod);
        let snapshot = self.snapshot(&pod);
        self.handle.set_footprint(footprint(&snapshot));
        let mut plan = match self.admit(&pod) {
            Verdict::Admitted => plan(&snapshot, now()),
            Verdict::Rejected(rejection) => plan_rejection(&snapshot, &rejection, now()),
            Verdict::RetryAfter(delay) => return Ok(Step::Wait(Some(delay.unsigned_abs()))),
            Verdict::AwaitingTermination(_) => return Ok(Step::Wait(None)),
        };
        self.record_waiting_events(&pod, &plan.status);
        if is_initial_setup(&pod, &snapshot.records, &plan) {
            self.run_initial_setup(&pod, &mut plan).await?;
            return Ok(Step::Wait(Some(Duration::ZERO)));
        }
        self.preserve_start_time(&mut plan.status);
        let written = self.write_status(&pod, &plan.status).await;
        // The status is where a run's end is remembered: nothing is removed or begun that it does not tell
        // of. The end of a pod does not wait for that.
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
            pod_volumes::keep_only_logs(&self.host, &self.handle.uid).await.map_err(|e| e.to_string())?;
            self.host.admission.release(&self.handle.uid);
            return Ok(Step::Retired);
        }
        let planned = plan.requeue_after.map(SignedDuration::unsigned_abs);
        // What is due and was not replaced is tried again soon, and not at once.
        let renewal =
            self.host.tokens.due_in(&self.handle.uid).map(|remaining| remaining.max(MIN_TOKEN_RETRY_DELAY));
        Ok(Step::Wait(planned.into_iter().chain(self.next_retry()).chain(renewal).min()))
    }

    /// The pod has begun when the node saw it first, whenever that is told.
    fn preserve_start_time(&self, status: &mut PodStatus) {
        let start_time =
            lock(&self.state).start_time.get_or_insert_with(|| status.start_time.clone()).clone();
        let is_new = self.handle.pod().status.as_ref().is_none_or(|reported| reported.start_time.is_none());
        if is_new && status.start_time.is_some() {
            status.start_time = start_time;
        }
    }

    /// Whether the pod, as seen, is being deleted, or has gone from the API since.
    fn is_terminating(&self, pod: &Pod) -> bool {
        self.handle.is_removed() || pod.metadata.deletion_timestamp.is_some()
    }

    /// When something that failed is due to be tried again.
    fn next_retry(&self) -> Option<Duration> {
        let state = lock(&self.state);
        let sandbox = match &state.sandbox {
            SandboxPhase::Failed { retry_at, .. } => Some(*retry_at),
            _ => None,
        };
        let mounts = state.mount_failure.as_ref().map(|f| f.retry_at);
        let container_retries =
            state.config_failures.values().chain(state.resize_errors.values()).map(|r| r.retry_at);
        // What is due and was not tried waits for something else, which wakes us.
        let remaining = |at: Timestamp| Duration::try_from(at.duration_since(now())).ok();
        sandbox.into_iter().chain(mounts).chain(container_retries).filter_map(remaining).min()
    }

    async fn write_status(&self, pod: &Pod, status: &PodStatus) -> Result<(), StepError> {
        if self.handle.is_removed() || pod.status.as_ref() == Some(status) {
            return Ok(());
        }
        let meta = json!({"uid": self.handle.uid, "resourceVersion": pod.metadata.resource_version});
        let patch = json!({"metadata": meta, "status": status});
        match self.host.executor.patch_status(&object_ref(pod), &patch).await {
            Ok(()) => Ok(()),
            Err(error) if error.is_stale() => Err(StepError::Stale),
            Err(error) => Err(StepError::Failed(error.to_string())),
        }
    }

    /// Carries out actions in order; answers whether the pod is finished.
    async fn execute_actions(self: &Arc<Self>, actions: &[PodAction]) -> Result<bool, String> {
        for action in actions {
            if *action == PodAction::Finish {
                return self.finish().await;
            }
            self.execute_action(action).await?;
        }
        if !actions.is_empty() {
            // What was done shows at once; nobody else may wake us for it.
            self.handle.runtime_changed();
        }
        Ok(false)
    }

    /// Nothing of the pod runs or is mounted any more: forgets it here, then frees its name on the API.
    async fn finish(&self) -> Result<bool, String> {
        if self.sandbox_exists().await? {
            // One of which the worker did not know (it could not be cleared away): it goes first.
            lock(&self.state).sandbox = SandboxPhase::Dead;
            return Err("its sandbox is still there".to_owned());
        }
        pod_volumes::remove_pod_dir(&self.host, &self.handle.uid).await.map_err(|e| e.to_string())?;
        // Before the API tells others that there is room.
        self.host.admission.release(&self.handle.uid);
        self.linger().await;
        if self.handle.is_removed() {
            return Ok(true);
        }
        let pod = self.handle.pod();
        let target = object_ref(&*pod);
        let delete = Action::Delete { target, resource_version: None, grace_period: Some(0) };
        match self.host.executor.execute_action(&delete).await {
            // A conflict does not say that it is gone: it is asked again, or its removal is heard of.
            Err(error) if !error.is_not_found() => Err(error.to_string()),
            _ => Ok(true),
        }
    }
}
