//! Computes the pod's status from the node's observed state (`pkg/kubelet/kubelet_pods.go`,
//! `pkg/kubelet/status/generate.go`).

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{
    Container, ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting,
    ContainerStatus, HostIP, PodCondition, PodIP, PodStatus, VolumeMountStatus,
};
use plan_core::numbers::time;
use plan_core::objects::controller_of;
use plan_core::pods::{DISRUPTION_TARGET, is_sidecar};
use plan_core::scheduling::admission::Rejection;

use super::containers::{has_image_changed, is_initialized, will_restart};
use super::ephemeral::{ephemeral_containers, last_reported_status};
use super::phase::phase;
use super::replaced::status_during_replacement;
use super::resize;
use super::restart::next_restart;
use super::snapshot::{ImageState, Record, RecordState, START_ERROR, Sandbox, Snapshot, Volumes};
use crate::node_pressure::reasons;

/// The status of the pod.
pub(super) fn pod_status(snapshot: &Snapshot<'_>, now: Timestamp) -> PodStatus {
    let reported = snapshot.pod.status.clone().unwrap_or_default();
    if snapshot.is_terminal() && reported.container_statuses.is_none() && snapshot.records.is_empty() {
        // The node rejected the pod, so there is nothing to add.
        return reported;
    }
    let init: Vec<ContainerStatus> =
        snapshot.init_containers().iter().map(|c| container_status(snapshot, c, true, now)).collect();
    let mut containers: Vec<ContainerStatus> =
        snapshot.spec().containers.iter().map(|c| container_status(snapshot, c, false, now)).collect();
    let mut ephemeral: Vec<ContainerStatus> = ephemeral_containers(snapshot.pod)
        .iter()
        .map(|container| {
            let running = || container_status(snapshot, container, false, now);
            let status = last_reported_status(snapshot, &container.name).unwrap_or_else(running);
            // Ephemeral containers do not affect readiness.
            ContainerStatus { ready: false, started: None, ..status }
        })
        .collect();
    // Clients count on this order (upstream: `SortedContainerStatuses`).
    for list in [&mut containers, &mut ephemeral] {
        list.sort_by(|left, other| left.name.cmp(&other.name));
    }
    let failure = forced_failure(snapshot, now);
    let phase = if snapshot.is_terminal() {
        reported.phase.clone().unwrap_or_default()
    } else if failure.is_some() || snapshot.is_lost() {
        "Failed".to_owned()
    } else {
        phase(snapshot, &init, &containers).to_owned()
    };
    let (reason, message) = match failure {
        Some((reason, message)) => (Some(reason.to_owned()), Some(message)),
        None => (reported.reason.clone(), reported.message.clone()),
    };
    let ips = pod_ips(&snapshot.sandbox, &reported);
    let mut status = PodStatus {
        host_ip: snapshot.host_ips.first().cloned(),
        host_ips: Some(snapshot.host_ips.iter().cloned().map(|ip| HostIP { ip }).collect()),
        pod_ip: ips.first().map(|first| first.ip.clone()),
        pod_ips: Some(ips).filter(|ips| !ips.is_empty()),
        start_time: reported.start_time.clone().or(Some(time(now))),
        container_statuses: Some(containers),
        init_container_statuses: (!init.is_empty()).then_some(init),
        ephemeral_container_statuses: (!ephemeral.is_empty()).then_some(ephemeral),
        phase: Some(phase),
        reason,
        message,
        observed_generation: snapshot.pod.metadata.generation,
        ..reported
    };
    status.conditions = Some(conditions(snapshot, &status, now));
    status
}

/// Reverts a terminal phase while containers are still running (`mergePodStatus` of
/// `pkg/kubelet/status/status_manager.go`).
pub(super) fn defer_terminal_phase(snapshot: &Snapshot<'_>, status: &mut PodStatus) {
    let reported = snapshot.pod.status.clone().unwrap_or_default();
    status.phase = reported.phase.or_else(|| Some("Pending".to_owned()));
    (status.reason, status.message) = (reported.reason, reported.message);
}

/// Returns the status of a pod that failed node admission (`rejectPod` of `pkg/kubelet/kubelet.go`).
pub(super) fn rejected_status(snapshot: &Snapshot<'_>, rejection: &Rejection, now: Timestamp) -> PodStatus {
    let reported = snapshot.pod.status.clone().unwrap_or_default();
    let mut status = PodStatus {
        phase: Some("Failed".to_owned()),
        reason: Some(rejection.reason.clone()),
        message: Some(format!("Pod was rejected: {}", rejection.message)),
        start_time: reported.start_time.clone().or(Some(time(now))),
        observed_generation: snapshot.pod.metadata.generation,
        ..reported
    };
    status.conditions = Some(conditions(snapshot, &status, now));
    status
}

/// Returns the reason and message if the pod was evicted or exceeded its deadline.
fn forced_failure(snapshot: &Snapshot<'_>, now: Timestamp) -> Option<(&'static str, String)> {
    if snapshot.is_terminal() || snapshot.is_terminating() {
        return None;
    }
    if let Some(eviction) = &snapshot.evicted {
        return Some((reasons::EVICTED, eviction.message.clone()));
    }
    let is_overdue = deadline(snapshot).is_some_and(|at| now >= at);
    is_overdue.then(|| (DEADLINE_EXCEEDED, DEADLINE_MESSAGE.to_owned()))
}

/// The termination reason of a container whose exit was not observed.
pub const STATUS_UNKNOWN: &str = "ContainerStatusUnknown";

/// The termination message of a container that ended in a shutdown of its node.
pub const SHUTDOWN_MESSAGE: &str = "The container ended during a shutdown of its node";

/// The reason of a pod that exceeded `activeDeadlineSeconds`.
pub const DEADLINE_EXCEEDED: &str = "DeadlineExceeded";

/// The message of a pod that exceeded `activeDeadlineSeconds` (`pkg/kubelet/active_deadline.go`).
const DEADLINE_MESSAGE: &str = "Pod was active on the node longer than the specified deadline";

/// The delay before an interactive container is reported as running. A client that sees Running attaches and misses
/// earlier output, while one that sees Terminated reads the log. The kubelet relists containers once a second
/// (`genericPlegRelistPeriod`), and clients rely on that.
const RUNNING_REPORT_DELAY: SignedDuration = SignedDuration::from_secs(1);

/// Returns the time until the next interactive container is reported as running.
pub(super) fn min_report_delay(snapshot: &Snapshot<'_>, now: Timestamp) -> Option<SignedDuration> {
    let ephemeral = ephemeral_containers(snapshot.pod);
    let all = snapshot.init_containers().iter().chain(&snapshot.spec().containers).chain(&ephemeral);
    all.filter_map(|container| {
        remaining_report_delay(snapshot, container, snapshot.latest(&container.name)?, now)
    })
    .min()
}

fn remaining_report_delay(
    snapshot: &Snapshot<'_>,
    container: &Container,
    record: &Record,
    now: Timestamp,
) -> Option<SignedDuration> {
    let RecordState::Running { started_at } = record.state else { return None };
    let mut ephemeral = snapshot.spec().ephemeral_containers.iter().flatten();
    let is_ephemeral = ephemeral.any(|other| other.name == container.name);
    // Containers created manually, with `kubectl run` or `kubectl debug`, expect a client to attach.
    let is_manual = is_ephemeral || controller_of(&snapshot.pod.metadata).is_none();
    let is_interactive = container.stdin_once == Some(true) || is_manual && container.stdin == Some(true);
    let remaining = RUNNING_REPORT_DELAY - now.duration_since(started_at);
    (is_interactive && record.id.attempt == 0 && remaining.is_positive()).then_some(remaining)
}

/// Returns the time at which `activeDeadlineSeconds` expires.
pub(super) fn deadline(snapshot: &Snapshot<'_>) -> Option<Timestamp> {
    let seconds = snapshot.spec().active_deadline_seconds?;
    let started = snapshot.pod.status.as_ref()?.start_time.as_ref()?.0;
    started.saturating_add(SignedDuration::from_secs(seconds)).ok()
}

/// Returns the time at which Ready became True, or `None` if the pod is not Ready.
pub fn ready_since(status: &PodStatus) -> Option<Timestamp> {
    let ready = status.conditions.iter().flatten().find(|c| c.type_ == "Ready" && c.status == "True")?;
    ready.last_transition_time.as_ref().map(|t| t.0)
}

/// Returns the status of a container of which the runtime has no record.
fn status_without_record(snapshot: &Snapshot<'_>, container: &Container, init: bool) -> ContainerStatus {
    let name = container.name.as_str();
    let reported = snapshot.reported_status(name);
    let is_terminated =
        |reported: &&ContainerStatus| reported.state.as_ref().is_some_and(|s| s.terminated.is_some());
    if let Some(last) = reported.filter(is_terminated).filter(|_| snapshot.is_terminal()) {
        return last.clone();
    }
    // Records are lost with their sandbox, so keep the status last reported to the API.
    let is_lost = snapshot.is_lost() || snapshot.finished_in_lost_sandbox(container);
    let is_finished = is_lost || snapshot.is_terminating() || snapshot.is_terminal();
    let (state, last) = match reported.filter(|_| is_finished) {
        Some(reported) => {
            let state = reported.state.clone().unwrap_or_default();
            let state =
                if is_lost && state.running.is_some() { unknown_termination(reported) } else { state };
            (state, reported.last_state.clone())
        }
        None => {
            (waiting(&waiting_reason(snapshot, container, init)), reported.and_then(last_termination_state))
        }
    };
    ContainerStatus {
        name: name.to_owned(),
        image: container.image.clone().unwrap_or_default(),
        state: Some(state),
        last_state: Some(last.unwrap_or_default()),
        started: Some(false),
        restart_count: reported.map_or(0, |t| t.restart_count),
        container_id: reported.and_then(|t| t.container_id.clone()),
        image_id: reported.map(|t| t.image_id.clone()).unwrap_or_default(),
        ..ContainerStatus::default()
    }
}

fn container_status(
    snapshot: &Snapshot<'_>,
    container: &Container,
    init: bool,
    now: Timestamp,
) -> ContainerStatus {
    let name = container.name.as_str();
    let Some(record) = snapshot.latest(name) else {
        return status_without_record(snapshot, container, init);
    };
    if let Some(reported) = status_during_replacement(snapshot, container) {
        return reported.clone();
    }
    let as_created = remaining_report_delay(snapshot, container, record, now)
        .map(|_| Record { state: RecordState::Created, ..record.clone() });
    let record = as_created.as_ref().unwrap_or(record);
    let probes = snapshot.probes.get(name).cloned().unwrap_or_default();
    let running = matches!(record.state, RecordState::Running { .. });
    let is_plain_init = init && !is_sidecar(container);
    let ready = match &record.state {
        RecordState::Running { .. } => !is_plain_init && probes.started && probes.ready,
        RecordState::Exited { exit_code, .. } => is_plain_init && *exit_code == 0,
        RecordState::Created => false,
    };
    let (state, last_state) = states(snapshot, container, record, now);
    ContainerStatus {
        name: name.to_owned(),
        image: record.image.clone(),
        image_id: record.image_id.clone(),
        // A container ID means that the container has started.
        container_id: (record.state != RecordState::Created).then(|| record.container_id.clone()),
        restart_count: i32::try_from(record.id.attempt).unwrap_or(i32::MAX),
        ready,
        started: Some(running && (is_plain_init || probes.started)),
        state: Some(state),
        last_state: Some(last_state),
        allocated_resources: record.resources.requests.clone(),
        resources: Some(record.resources.clone()),
        volume_mounts: volume_mounts(container),
        stop_signal: container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.stop_signal.clone()),
        ..ContainerStatus::default()
    }
}

/// Returns the volume mount statuses. Submounts of a read-only mount stay writable unless `recursiveReadOnly` is
/// enabled.
fn volume_mounts(container: &Container) -> Option<Vec<VolumeMountStatus>> {
    let mounts = container.volume_mounts.iter().flatten().map(|mount| VolumeMountStatus {
        name: mount.name.clone(),
        mount_path: mount.mount_path.clone(),
        read_only: mount.read_only,
        recursive_read_only: (mount.read_only == Some(true)).then(|| {
            let is_recursive = matches!(mount.recursive_read_only.as_deref(), Some("Enabled" | "IfPossible"));
            if is_recursive { "Enabled" } else { "Disabled" }.to_owned()
        }),
        volume_status: None,
    });
    Some(mounts.collect::<Vec<_>>()).filter(|mounts| !mounts.is_empty())
}

/// Returns the state of a container that was running when its sandbox was lost (`TerminatePod` of
/// `pkg/kubelet/status`).
fn unknown_termination(reported: &ContainerStatus) -> ContainerState {
    let running = reported.state.as_ref().and_then(|state| state.running.as_ref());
    let terminated = ContainerStateTerminated {
        container_id: reported.container_id.clone(),
        exit_code: 137,
        reason: Some(STATUS_UNKNOWN.to_owned()),
        message: Some("The container could not be located when the pod was terminated".to_owned()),
        started_at: running.and_then(|running| running.started_at.clone()),
        ..ContainerStateTerminated::default()
    };
    ContainerState { terminated: Some(terminated), ..ContainerState::default() }
}

/// Returns the `lastState` of a container whose reported run has exited or was lost with its sandbox, as after a
/// reboot.
pub(super) fn last_termination_state(reported: &ContainerStatus) -> Option<ContainerState> {
    match &reported.state {
        Some(state) if state.terminated.is_some() => Some(state.clone()),
        Some(state) if state.running.is_some() => Some(unknown_termination(reported)),
        _ => reported.last_state.clone(),
    }
}

/// The state and the last state of a container that has run.
fn states(
    snapshot: &Snapshot<'_>,
    container: &Container,
    record: &Record,
    now: Timestamp,
) -> (ContainerState, ContainerState) {
    let last = snapshot.previous(&container.name).map(terminated);
    // After a lost sandbox, only the API has the previous run.
    let last = last.or_else(|| {
        let reported = snapshot.reported_status(&container.name)?;
        let same = reported.container_id.as_deref() == Some(&record.container_id);
        if same { reported.last_state.clone() } else { last_termination_state(reported) }
    });
    let last = last.unwrap_or_default();
    match &record.state {
        RecordState::Created => (waiting(&("ContainerCreating".to_owned(), None)), last),
        RecordState::Running { started_at } => {
            let running = ContainerStateRunning { started_at: Some(time(*started_at)) };
            (ContainerState { running: Some(running), ..ContainerState::default() }, last)
        }
        RecordState::Exited { .. } => match restart_blocked_reason(snapshot, container, record, now)
            .or_else(|| start_error_reason(snapshot, container, record))
        {
            Some(reason) => (waiting(&reason), terminated(record)),
            None => (terminated(record), last),
        },
    }
}

/// Returns the waiting reason of a container that failed to start and will be retried.
fn start_error_reason(
    snapshot: &Snapshot<'_>,
    container: &Container,
    record: &Record,
) -> Option<(String, Option<String>)> {
    let RecordState::Exited { reason, message, .. } = &record.state else { return None };
    (reason == START_ERROR && will_restart(snapshot, container, record))
        .then(|| ("RunContainerError".to_owned(), Some(message.clone())))
}

/// Returns the waiting reason of an exited container that cannot restart yet.
fn restart_blocked_reason(
    snapshot: &Snapshot<'_>,
    container: &Container,
    record: &Record,
    now: Timestamp,
) -> Option<(String, Option<String>)> {
    match snapshot.image_state(container) {
        Some((_, ImageState::Failed { reason, message, .. }))
            if will_restart(snapshot, container, record) =>
        {
            Some((reason.clone(), Some(message.clone())))
        }
        _ => backoff_reason(snapshot, container, record, now).or_else(|| {
            let error = snapshot.config_errors.get(&container.name)?;
            will_restart(snapshot, container, record)
                .then(|| ("CreateContainerConfigError".to_owned(), Some(error.clone())))
        }),
    }
}

/// Returns the CrashLoopBackOff reason and message if the container is in backoff.
fn backoff_reason(
    snapshot: &Snapshot<'_>,
    container: &Container,
    record: &Record,
    now: Timestamp,
) -> Option<(String, Option<String>)> {
    let restart = next_restart(record).filter(|_| will_restart(snapshot, container, record))?;
    if !restart.is_pending(now)
        || has_image_changed(snapshot, container, record)
        || resize::is_resized(snapshot, container, record)
    {
        return None;
    }
    let meta = &snapshot.pod.metadata;
    let message = format!(
        "back-off {} restarting failed container={} pod={}_{}({})",
        format_duration(restart.delay.as_secs()),
        record.id.name,
        meta.name.as_deref().unwrap_or_default(),
        meta.namespace.as_deref().unwrap_or_default(),
        meta.uid.as_deref().unwrap_or_default(),
    );
    Some(("CrashLoopBackOff".to_owned(), Some(message)))
}

/// `10s`, `2m40s`, as Go prints durations.
fn format_duration(seconds: i64) -> String {
    if seconds < 60 { format!("{seconds}s") } else { format!("{}m{}s", seconds / 60, seconds % 60) }
}

/// Returns the waiting reason of a container that has never run.
fn waiting_reason(snapshot: &Snapshot<'_>, container: &Container, init: bool) -> (String, Option<String>) {
    if let Some((_, ImageState::Failed { reason, message, .. })) = snapshot.image_state(container) {
        return (reason.clone(), Some(message.clone()));
    }
    let details = snapshot.config_errors.get(&container.name);
    if let (Some(details), Volumes::Ready) = (details, &snapshot.volumes) {
        return ("CreateContainerConfigError".to_owned(), Some(details.clone()));
    }
    let initializing = !snapshot.init_containers().is_empty() && (init || !is_initialized(snapshot));
    (if initializing { "PodInitializing" } else { "ContainerCreating" }.to_owned(), None)
}

fn waiting((reason, message): &(String, Option<String>)) -> ContainerState {
    let waiting = ContainerStateWaiting { reason: Some(reason.clone()), message: message.clone() };
    ContainerState { waiting: Some(waiting), ..ContainerState::default() }
}

/// Returns the state of a run that has exited, or an empty state for any other.
pub fn terminated(record: &Record) -> ContainerState {
    let RecordState::Exited { started_at, finished_at, exit_code, signal, reason, message } = &record.state
    else {
        return ContainerState::default();
    };
    let terminated = ContainerStateTerminated {
        container_id: Some(record.container_id.clone()),
        exit_code: *exit_code,
        signal: *signal,
        reason: Some(reason.clone()),
        message: (!message.is_empty()).then(|| message.clone()),
        started_at: Some(time(*started_at)),
        finished_at: Some(time(*finished_at)),
    };
    ContainerState { terminated: Some(terminated), ..ContainerState::default() }
}

/// Computes the pod conditions that the node owns. Others, such as readiness gates, are preserved.
fn conditions(snapshot: &Snapshot<'_>, status: &PodStatus, now: Timestamp) -> Vec<PodCondition> {
    let all = snapshot.pod.status.as_ref().and_then(|s| s.conditions.clone()).unwrap_or_default();
    let mut reported = Conditions { all, generation: snapshot.pod.metadata.generation, now };
    let alive = matches!(snapshot.sandbox, Sandbox::Alive { .. });
    // A pod created with `nodeName` set never gets this condition from the scheduler.
    reported.set("PodScheduled", true, None);
    reported.set("PodReadyToStartContainers", alive, None);

    let completed = |reason: &str| Some((reason.to_owned(), None));
    let terminal_reason = match status.phase.as_deref() {
        Some("Succeeded") => completed("PodCompleted"),
        Some("Failed") => completed("PodFailed"),
        _ => None,
    };
    let ended = terminal_reason.is_some();
    let unfinished = names(&status.init_container_statuses, |c| !c.ready);
    // A finished pod has no records left to show it.
    let was_initialized =
        reported.all.iter().any(|existing| existing.type_ == "Initialized" && existing.status == "True");
    let initialized = is_initialized(snapshot) || snapshot.is_terminal() && was_initialized;
    let details = unready("ContainersNotInitialized", "containers with incomplete status", &unfinished);
    let succeeded = status.phase.as_deref() == Some("Succeeded");
    let details = if initialized { terminal_reason.clone().filter(|_| succeeded) } else { Some(details) };
    reported.set("Initialized", initialized, details);

    let sidecars = || snapshot.init_containers().iter().filter(|container| is_sidecar(container));
    let mut unready_names = names(&status.init_container_statuses, |status| {
        !status.ready && sidecars().any(|sidecar| sidecar.name == status.name)
    });
    unready_names.extend(names(&status.container_statuses, |c| !c.ready));
    let containers_ready = initialized && !ended && unready_names.is_empty();
    let details = (!containers_ready).then(|| {
        terminal_reason.unwrap_or_else(|| {
            unready("ContainersNotReady", "containers with unready status", &unready_names)
        })
    });
    reported.set("ContainersReady", containers_ready, details.clone());

    let gates: Vec<String> = snapshot
        .spec()
        .readiness_gates
        .iter()
        .flatten()
        .filter_map(|gate| {
            let name = &gate.condition_type;
            match reported.all.iter().find(|condition| condition.type_ == *name) {
                None => {
                    Some(format!("corresponding condition of pod readiness gate {name:?} does not exist."))
                }
                Some(existing) if existing.status == "True" => None,
                Some(existing) => Some(format!(
                    "the status of pod readiness gate {name:?} is not \"True\", but {}",
                    existing.status
                )),
            }
        })
        .collect();
    let ready = containers_ready && gates.is_empty();
    let details = if containers_ready && !ready {
        Some(("ReadinessGatesNotReady".to_owned(), Some(gates.join(", "))))
    } else {
        details
    };
    reported.set("Ready", ready, details);
    resize::set_conditions(snapshot, status, &mut reported.all, now);
    if let Some(eviction) = snapshot.evicted.as_ref().filter(|eviction| eviction.is_disruption) {
        let details = (reasons::TERMINATION_BY_KUBELET.to_owned(), Some(eviction.message.clone()));
        reported.set(DISRUPTION_TARGET, true, Some(details));
    }
    let writes = snapshot.probes.values().find_map(|probes| probes.writes.as_ref());
    crate::write_report::set_condition(&mut reported.all, writes, now);
    reported.all
}

fn names(
    statuses: &Option<Vec<ContainerStatus>>,
    predicate: impl Fn(&ContainerStatus) -> bool,
) -> Vec<String> {
    statuses.iter().flatten().filter(|c| predicate(c)).map(|c| c.name.clone()).collect()
}

fn unready(reason: &str, prefix: &str, names: &[String]) -> (String, Option<String>) {
    (reason.to_owned(), Some(format!("{prefix}: [{}]", names.join(" "))))
}

/// A builder for a pod's conditions.
pub(super) struct Conditions {
    pub(super) all: Vec<PodCondition>,
    /// The pod's generation.
    pub(super) generation: Option<i64>,
    pub(super) now: Timestamp,
}

impl Conditions {
    pub(super) fn set(&mut self, type_: &str, status: bool, details: Option<(String, Option<String>)>) {
        let status = if status { "True" } else { "False" };
        let (reason, message) = details.map_or((None, None), |(reason, message)| (Some(reason), message));
        let existing = self.all.iter().position(|existing| existing.type_ == type_);
        let since = existing.filter(|at| self.all[*at].status == status);
        let since = since.and_then(|at| self.all[at].last_transition_time.clone());
        let condition = PodCondition {
            type_: type_.to_owned(),
            status: status.to_owned(),
            reason,
            message,
            last_transition_time: since.or_else(|| Some(time(self.now))),
            observed_generation: self.generation,
            last_probe_time: None,
        };
        match existing {
            Some(at) => self.all[at] = condition,
            None => self.all.push(condition),
        }
    }
}

/// Returns the addresses of the sandbox, or else those that the pod last had.
fn pod_ips(sandbox: &Sandbox, reported: &PodStatus) -> Vec<PodIP> {
    let ips = match (sandbox, &reported.pod_ips) {
        (Sandbox::Alive { ips }, _) => ips.as_slice(),
        (_, Some(previous)) => return previous.clone(),
        (_, None) => reported.pod_ip.as_slice(),
    };
    ips.iter().cloned().map(|ip| PodIP { ip }).collect()
}
