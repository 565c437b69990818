//! The pod's status, from what the node knows (`pkg/kubelet/kubelet_pods.go`, `pkg/kubelet/status/generate.go`).

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{
    Container, ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting,
    ContainerStatus, HostIP, PodCondition, PodIP, PodStatus, VolumeMountStatus,
};

use crate::node_pressure::reasons;
use crate::numbers::time;
use crate::objects::controller_of;
use crate::pods::{DISRUPTION_TARGET, is_sidecar};
use crate::scheduler::Rejection;

use super::containers::{is_initialized, is_outdated, will_restart};
use super::ephemeral::{ephemeral_containers, last_word};
use super::phase::phase;
use super::replaced::between_runs;
use super::resize;
use super::restart::next_restart;
use super::snapshot::{ImageState, Record, RecordState, START_ERROR, Sandbox, Snapshot, Volumes};

/// The status of the pod.
pub(super) fn pod_status(snapshot: &Snapshot<'_>, now: Timestamp) -> PodStatus {
    let told = snapshot.pod.status.clone().unwrap_or_default();
    if snapshot.has_ended() && told.container_statuses.is_none() && snapshot.records.is_empty() {
        // The node did not take it: there is nothing to add.
        return told;
    }
    let init: Vec<ContainerStatus> =
        snapshot.init_containers().iter().map(|c| container_status(snapshot, c, true, now)).collect();
    let mut containers: Vec<ContainerStatus> =
        snapshot.spec().containers.iter().map(|c| container_status(snapshot, c, false, now)).collect();
    let mut ephemeral: Vec<ContainerStatus> = ephemeral_containers(snapshot.pod)
        .iter()
        .map(|container| {
            let running = || container_status(snapshot, container, false, now);
            let status = last_word(snapshot, &container.name).unwrap_or_else(running);
            // Nobody waits for it.
            ContainerStatus { ready: false, started: None, ..status }
        })
        .collect();
    // Clients count on this order (upstream: `SortedContainerStatuses`).
    for list in [&mut containers, &mut ephemeral] {
        list.sort_by(|one, other| one.name.cmp(&other.name));
    }
    let end = early_end(snapshot, now);
    let phase = if snapshot.has_ended() {
        told.phase.clone().unwrap_or_default()
    } else if end.is_some() || snapshot.is_lost() {
        "Failed".to_owned()
    } else {
        phase(snapshot, &init, &containers).to_owned()
    };
    let (reason, message) = match end {
        Some((reason, message)) => (Some(reason.to_owned()), Some(message)),
        None => (told.reason.clone(), told.message.clone()),
    };
    let ip = match &snapshot.sandbox {
        Sandbox::Alive { ip } => Some(ip.clone()),
        _ => told.pod_ip.clone(),
    };
    let mut status = PodStatus {
        host_ip: Some(snapshot.host_ip.to_owned()),
        host_ips: Some(vec![HostIP { ip: snapshot.host_ip.to_owned() }]),
        pod_ips: ip.clone().map(|ip| vec![PodIP { ip }]),
        pod_ip: ip,
        start_time: told.start_time.clone().or(Some(time(now))),
        container_statuses: Some(containers),
        init_container_statuses: (!init.is_empty()).then_some(init),
        ephemeral_container_statuses: (!ephemeral.is_empty()).then_some(ephemeral),
        phase: Some(phase),
        reason,
        message,
        observed_generation: snapshot.pod.metadata.generation,
        ..told
    };
    status.conditions = Some(conditions(snapshot, &status, now));
    status
}

/// Takes back that the pod has ended: containers of it still run (`mergePodStatus` of
/// `pkg/kubelet/status/status_manager.go`).
pub(super) fn postpone_end(snapshot: &Snapshot<'_>, status: &mut PodStatus) {
    let told = snapshot.pod.status.clone().unwrap_or_default();
    status.phase = told.phase.or_else(|| Some("Pending".to_owned()));
    (status.reason, status.message) = (told.reason, told.message);
}

/// The status of a pod that the node does not take (`rejectPod` of `pkg/kubelet/kubelet.go`).
pub(super) fn rejected_status(snapshot: &Snapshot<'_>, rejection: &Rejection, now: Timestamp) -> PodStatus {
    let told = snapshot.pod.status.clone().unwrap_or_default();
    let mut status = PodStatus {
        phase: Some("Failed".to_owned()),
        reason: Some(rejection.reason.clone()),
        message: Some(format!("Pod was rejected: {}", rejection.message)),
        start_time: told.start_time.clone().or(Some(time(now))),
        observed_generation: snapshot.pod.metadata.generation,
        ..told
    };
    status.conditions = Some(conditions(snapshot, &status, now));
    status
}

/// Why a pod fails whose containers might run on: the reason and the message.
fn early_end(snapshot: &Snapshot<'_>, now: Timestamp) -> Option<(&'static str, String)> {
    if snapshot.has_ended() || snapshot.is_going() {
        return None;
    }
    if let Some(eviction) = &snapshot.evicted {
        return Some((reasons::EVICTED, eviction.message.clone()));
    }
    let is_overdue = deadline(snapshot).is_some_and(|at| now >= at);
    is_overdue.then(|| (DEADLINE_EXCEEDED, OVERDUE.to_owned()))
}

/// The reason of a pod that was ended by `activeDeadlineSeconds`.
pub const DEADLINE_EXCEEDED: &str = "DeadlineExceeded";

/// Why a pod is ended by `activeDeadlineSeconds` (`pkg/kubelet/active_deadline.go`).
const OVERDUE: &str = "Pod was active on the node longer than the specified deadline";

/// How long a container that somebody waits to talk to is not told to run, unless it ends before. Who is told that it
/// runs joins it, and hears nothing of what it has said; who is told that it has ended reads its log. Upstream's node
/// looks at its containers once a second (`genericPlegRelistPeriod`), and clients rely on that.
const UNTOLD: SignedDuration = SignedDuration::from_secs(1);

/// How much longer no container of the pod that is such a one is told to run.
pub(super) fn untold_rest(snapshot: &Snapshot<'_>, now: Timestamp) -> Option<SignedDuration> {
    let ephemeral = ephemeral_containers(snapshot.pod);
    let all = snapshot.init_containers().iter().chain(&snapshot.spec().containers).chain(&ephemeral);
    all.filter_map(|container| untold(snapshot, container, snapshot.latest(&container.name)?, now)).min()
}

fn untold(
    snapshot: &Snapshot<'_>,
    container: &Container,
    record: &Record,
    now: Timestamp,
) -> Option<SignedDuration> {
    let RecordState::Running { started_at } = record.state else { return None };
    let mut ephemeral = snapshot.spec().ephemeral_containers.iter().flatten();
    let is_ephemeral = ephemeral.any(|other| other.name == container.name);
    // Who is made by hand, with `kubectl run` or `kubectl debug`, is made to talk to.
    let by_hand = is_ephemeral || controller_of(&snapshot.pod.metadata).is_none();
    let is_for_one = container.stdin_once == Some(true) || by_hand && container.stdin == Some(true);
    let rest = UNTOLD - now.duration_since(started_at);
    (is_for_one && record.id.attempt == 0 && rest.is_positive()).then_some(rest)
}

/// When the pod's `activeDeadlineSeconds` are over.
pub(super) fn deadline(snapshot: &Snapshot<'_>) -> Option<Timestamp> {
    let seconds = snapshot.spec().active_deadline_seconds?;
    let started = snapshot.pod.status.as_ref()?.start_time.as_ref()?.0;
    started.saturating_add(SignedDuration::from_secs(seconds)).ok()
}

/// Since when the condition Ready is True; `None` when it is not.
pub fn ready_since(status: &PodStatus) -> Option<Timestamp> {
    let ready = status.conditions.iter().flatten().find(|c| c.type_ == "Ready" && c.status == "True")?;
    ready.last_transition_time.as_ref().map(|t| t.0)
}

fn container_status(
    snapshot: &Snapshot<'_>,
    container: &Container,
    init: bool,
    now: Timestamp,
) -> ContainerStatus {
    let name = container.name.as_str();
    let told = snapshot.told(name);
    let Some(record) = snapshot.latest(name) else {
        let is_terminated =
            |told: &&ContainerStatus| told.state.as_ref().is_some_and(|s| s.terminated.is_some());
        if let Some(last) = told.filter(is_terminated).filter(|_| snapshot.has_ended()) {
            return last.clone();
        }
        // A lost sandbox takes its records along: what the API was told stays the last word on them.
        let is_lost = snapshot.is_lost() || snapshot.is_over(container);
        let over = is_lost || snapshot.is_going() || snapshot.has_ended();
        let (state, last) = match told.filter(|_| over) {
            Some(told) => {
                let state = told.state.clone().unwrap_or_default();
                let state = if is_lost && state.running.is_some() { lost(told) } else { state };
                (state, told.last_state.clone())
            }
            None => (waiting(&waiting_reason(snapshot, container, init)), told.and_then(before)),
        };
        return ContainerStatus {
            name: name.to_owned(),
            image: container.image.clone().unwrap_or_default(),
            state: Some(state),
            last_state: Some(last.unwrap_or_default()),
            started: Some(false),
            restart_count: told.map_or(0, |t| t.restart_count),
            container_id: told.and_then(|t| t.container_id.clone()),
            image_id: told.map(|t| t.image_id.clone()).unwrap_or_default(),
            ..ContainerStatus::default()
        };
    };
    if let Some(told) = between_runs(snapshot, container) {
        return told.clone();
    }
    let quiet = untold(snapshot, container, record, now)
        .map(|_| Record { state: RecordState::Created, ..record.clone() });
    let record = quiet.as_ref().unwrap_or(record);
    let probes = snapshot.probes.get(name).cloned().unwrap_or_default();
    let running = matches!(record.state, RecordState::Running { .. });
    let through = init && !is_sidecar(container);
    let ready = match &record.state {
        RecordState::Running { .. } => !through && probes.started && probes.ready,
        RecordState::Exited { exit_code, .. } => through && *exit_code == 0,
        RecordState::Created => false,
    };
    let (state, last_state) = states(snapshot, container, record, now);
    ContainerStatus {
        name: name.to_owned(),
        image: record.image.clone(),
        image_id: record.image_id.clone(),
        // An id means that it ran.
        container_id: (record.state != RecordState::Created).then(|| record.container_id.clone()),
        restart_count: i32::try_from(record.id.attempt).unwrap_or(i32::MAX),
        ready,
        started: Some(running && (through || probes.started)),
        state: Some(state),
        last_state: Some(last_state),
        allocated_resources: record.resources.requests.clone(),
        resources: Some(record.resources.clone()),
        volume_mounts: volume_mounts(container),
        stop_signal: container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.stop_signal.clone()),
        ..ContainerStatus::default()
    }
}

/// The volumes as they are mounted. What else is mounted below a read-only one stays writable, unless all is to be
/// read-only.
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

/// The state of a container that ran when its sandbox was lost, as `TerminatePod` of `pkg/kubelet/status` words it.
fn lost(told: &ContainerStatus) -> ContainerState {
    let running = told.state.as_ref().and_then(|state| state.running.as_ref());
    let terminated = ContainerStateTerminated {
        container_id: told.container_id.clone(),
        exit_code: 137,
        reason: Some("ContainerStatusUnknown".to_owned()),
        message: Some("The container could not be located when the pod was terminated".to_owned()),
        started_at: running.and_then(|running| running.started_at.clone()),
        ..ContainerStateTerminated::default()
    };
    ContainerState { terminated: Some(terminated), ..ContainerState::default() }
}

/// The last state of a container whose told run has ended, or is lost: with its sandbox, as after a reboot.
pub(super) fn before(told: &ContainerStatus) -> Option<ContainerState> {
    match &told.state {
        Some(state) if state.terminated.is_some() => Some(state.clone()),
        Some(state) if state.running.is_some() => Some(lost(told)),
        _ => told.last_state.clone(),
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
    // After a lost sandbox the run before is known to the API only.
    let last = last.or_else(|| {
        let told = snapshot.told(&container.name)?;
        let same = told.container_id.as_deref() == Some(&record.container_id);
        if same { told.last_state.clone() } else { before(told) }
    });
    let last = last.unwrap_or_default();
    match &record.state {
        RecordState::Created => (waiting(&("ContainerCreating".to_owned(), None)), last),
        RecordState::Running { started_at } => {
            let running = ContainerStateRunning { started_at: Some(time(*started_at)) };
            (ContainerState { running: Some(running), ..ContainerState::default() }, last)
        }
        RecordState::Exited { .. } => match held_up(snapshot, container, record, now)
            .or_else(|| not_started(snapshot, container, record))
        {
            Some(reason) => (waiting(&reason), terminated(record)),
            None => (terminated(record), last),
        },
    }
}

/// Why a container that could not be started, and is about to be tried again, does not run.
fn not_started(
    snapshot: &Snapshot<'_>,
    container: &Container,
    record: &Record,
) -> Option<(String, Option<String>)> {
    let RecordState::Exited { reason, message, .. } = &record.state else { return None };
    (reason == START_ERROR && will_restart(snapshot, container, record))
        .then(|| ("RunContainerError".to_owned(), Some(message.clone())))
}

/// Why an ended container is not started again yet.
fn held_up(
    snapshot: &Snapshot<'_>,
    container: &Container,
    record: &Record,
    now: Timestamp,
) -> Option<(String, Option<String>)> {
    match snapshot.image_of(container) {
        Some((_, ImageState::Failed { reason, message, .. }))
            if will_restart(snapshot, container, record) =>
        {
            Some((reason.clone(), Some(message.clone())))
        }
        _ => backing_off(snapshot, container, record, now),
    }
}

/// Whether an ended container waits for its next start, and why.
fn backing_off(
    snapshot: &Snapshot<'_>,
    container: &Container,
    record: &Record,
    now: Timestamp,
) -> Option<(String, Option<String>)> {
    let restart = next_restart(record).filter(|_| will_restart(snapshot, container, record))?;
    if !restart.is_pending(now)
        || is_outdated(snapshot, container, record)
        || resize::is_resized(snapshot, container, record)
    {
        return None;
    }
    let meta = &snapshot.pod.metadata;
    let message = format!(
        "back-off {} restarting failed container={} pod={}_{}({})",
        short(restart.delay.as_secs()),
        record.id.name,
        meta.name.as_deref().unwrap_or_default(),
        meta.namespace.as_deref().unwrap_or_default(),
        meta.uid.as_deref().unwrap_or_default(),
    );
    Some(("CrashLoopBackOff".to_owned(), Some(message)))
}

/// `10s`, `2m40s`, as Go prints durations.
fn short(seconds: i64) -> String {
    if seconds < 60 { format!("{seconds}s") } else { format!("{}m{}s", seconds / 60, seconds % 60) }
}

/// Why a container that has never run does not run yet.
fn waiting_reason(snapshot: &Snapshot<'_>, container: &Container, init: bool) -> (String, Option<String>) {
    if let Some((_, ImageState::Failed { reason, message, .. })) = snapshot.image_of(container) {
        return (reason.clone(), Some(message.clone()));
    }
    let why = snapshot.config_errors.get(&container.name);
    if let (Some(why), Volumes::Ready) = (why, &snapshot.volumes) {
        return ("CreateContainerConfigError".to_owned(), Some(why.clone()));
    }
    let initializing = !snapshot.init_containers().is_empty() && (init || !is_initialized(snapshot));
    (if initializing { "PodInitializing" } else { "ContainerCreating" }.to_owned(), None)
}

fn waiting((reason, message): &(String, Option<String>)) -> ContainerState {
    let waiting = ContainerStateWaiting { reason: Some(reason.clone()), message: message.clone() };
    ContainerState { waiting: Some(waiting), ..ContainerState::default() }
}

pub(super) fn terminated(record: &Record) -> ContainerState {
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

/// The node's conditions; those of others (readiness gates) stay as they are.
fn conditions(snapshot: &Snapshot<'_>, status: &PodStatus, now: Timestamp) -> Vec<PodCondition> {
    let all = snapshot.pod.status.as_ref().and_then(|s| s.conditions.clone()).unwrap_or_default();
    let mut told = Conditions { all, generation: snapshot.pod.metadata.generation, now };
    let alive = matches!(snapshot.sandbox, Sandbox::Alive { .. });
    // One that was made with its node has no word of a scheduler.
    told.set("PodScheduled", true, None);
    told.set("PodReadyToStartContainers", alive, None);

    let completed = |reason: &str| Some((reason.to_owned(), None));
    let over = match status.phase.as_deref() {
        Some("Succeeded") => completed("PodCompleted"),
        Some("Failed") => completed("PodFailed"),
        _ => None,
    };
    let ended = over.is_some();
    let unfinished = names(&status.init_container_statuses, |c| !c.ready);
    // A finished pod has no records left to show it.
    let was_initialized = told.all.iter().any(|held| held.type_ == "Initialized" && held.status == "True");
    let initialized = is_initialized(snapshot) || snapshot.has_ended() && was_initialized;
    let why = unready("ContainersNotInitialized", "containers with incomplete status", &unfinished);
    let succeeded = status.phase.as_deref() == Some("Succeeded");
    let why = if initialized { over.clone().filter(|_| succeeded) } else { Some(why) };
    told.set("Initialized", initialized, why);

    let sidecars = || snapshot.init_containers().iter().filter(|container| is_sidecar(container));
    let mut unready_names = names(&status.init_container_statuses, |status| {
        !status.ready && sidecars().any(|sidecar| sidecar.name == status.name)
    });
    unready_names.extend(names(&status.container_statuses, |c| !c.ready));
    let containers_ready = initialized && !ended && unready_names.is_empty();
    let why = (!containers_ready).then(|| {
        over.unwrap_or_else(|| {
            unready("ContainersNotReady", "containers with unready status", &unready_names)
        })
    });
    told.set("ContainersReady", containers_ready, why.clone());

    let gates: Vec<String> = snapshot
        .spec()
        .readiness_gates
        .iter()
        .flatten()
        .filter_map(|gate| {
            let name = &gate.condition_type;
            match told.all.iter().find(|condition| condition.type_ == *name) {
                None => {
                    Some(format!("corresponding condition of pod readiness gate {name:?} does not exist."))
                }
                Some(held) if held.status == "True" => None,
                Some(held) => Some(format!(
                    "the status of pod readiness gate {name:?} is not \"True\", but {}",
                    held.status
                )),
            }
        })
        .collect();
    let ready = containers_ready && gates.is_empty();
    let why = if containers_ready && !ready {
        Some(("ReadinessGatesNotReady".to_owned(), Some(gates.join(", "))))
    } else {
        why
    };
    told.set("Ready", ready, why);
    resize::set_conditions(snapshot, status, &mut told.all, now);
    if let Some(eviction) = snapshot.evicted.as_ref().filter(|eviction| eviction.is_disruption) {
        let why = (reasons::TERMINATION_BY_KUBELET.to_owned(), Some(eviction.message.clone()));
        told.set(DISRUPTION_TARGET, true, Some(why));
    }
    told.all
}

fn names(statuses: &Option<Vec<ContainerStatus>>, pick: impl Fn(&ContainerStatus) -> bool) -> Vec<String> {
    statuses.iter().flatten().filter(|c| pick(c)).map(|c| c.name.clone()).collect()
}

fn unready(reason: &str, words: &str, names: &[String]) -> (String, Option<String>) {
    (reason.to_owned(), Some(format!("{words}: [{}]", names.join(" "))))
}

/// A pod's conditions, as one after the other is set.
pub(super) struct Conditions {
    pub(super) all: Vec<PodCondition>,
    /// Of the pod that they are about.
    pub(super) generation: Option<i64>,
    pub(super) now: Timestamp,
}

impl Conditions {
    pub(super) fn set(&mut self, type_: &str, status: bool, why: Option<(String, Option<String>)>) {
        let status = if status { "True" } else { "False" };
        let (reason, message) = why.map_or((None, None), |(reason, message)| (Some(reason), message));
        let held = self.all.iter().position(|held| held.type_ == type_);
        let since = held.filter(|at| self.all[*at].status == status);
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
        match held {
            Some(at) => self.all[at] = condition,
            None => self.all.push(condition),
        }
    }
}
