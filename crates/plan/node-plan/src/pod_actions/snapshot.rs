//! The node agent's observed state of one pod.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    Container, ContainerStateTerminated, ContainerStatus, Pod, PodSpec, ResourceRequirements,
};
use plan_core::pods::is_sidecar;
use plan_core::scheduling::admission::ResizeRejection;

use super::restart::should_restart;
use super::status::SHUTDOWN_MESSAGE;
use crate::node_pressure::Eviction;

/// One run of one container of the pod.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ContainerId {
    /// The container's name in the pod's spec.
    pub name: String,
    /// 0 for the first run; the same as the restart count.
    pub attempt: u32,
}

/// The lifecycle state of a container run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordState {
    /// The container is created but not started.
    Created,
    /// The container is running.
    Running {
        /// The start time.
        started_at: Timestamp,
    },
    /// The container has exited.
    Exited {
        /// The start time.
        started_at: Timestamp,
        /// The exit time.
        finished_at: Timestamp,
        /// The exit code.
        exit_code: i32,
        /// The signal that killed the container.
        signal: Option<i32>,
        /// `Completed`, `Error`, `OOMKilled`, [`START_ERROR`].
        reason: String,
        /// The termination message, or why it could not be started.
        message: String,
    },
}

/// The exit code reported if a container's exit was not observed.
pub(super) const UNKNOWN_EXIT_CODE: i32 = 137;

/// Returns the exit code on which restarts and the phase depend. A run that a shutdown interrupted has not succeeded.
pub(super) fn effective_exit_code(terminated: &ContainerStateTerminated) -> i32 {
    if terminated.message.as_deref() == Some(SHUTDOWN_MESSAGE) {
        UNKNOWN_EXIT_CODE
    } else {
        terminated.exit_code
    }
}

/// The termination reason of a container whose command was not found or could not be executed.
pub const START_ERROR: &str = "StartError";

/// The observed state of one container run.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    /// The container name and attempt.
    pub id: ContainerId,
    /// The lifecycle state.
    pub state: RecordState,
    /// The number of consecutive restarts, from [`super::PodAction::StartContainer`].
    pub backoff_step: u32,
    /// The runtime's ID, as shown in `containerStatuses[].containerID`.
    pub container_id: String,
    /// The image's name, as resolved.
    pub image: String,
    /// The image's digest.
    pub image_id: String,
    /// The image in the spec when the container was created; empty if not recorded.
    pub spec_image: String,
    /// The resources applied to the container.
    pub resources: ResourceRequirements,
}

impl Record {
    /// Returns whether the container's processes may still be running.
    pub fn is_alive(&self) -> bool {
        !matches!(self.state, RecordState::Exited { .. })
    }
}

/// The state of the pod sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sandbox {
    /// The sandbox was never created or was removed.
    Absent,
    /// The sandbox is being created.
    Starting {
        /// The error of the last attempt.
        error: Option<String>,
    },
    /// The sandbox is running.
    Alive {
        /// The pod's addresses, the primary one first; the host's with hostNetwork.
        ips: Vec<String>,
    },
    /// The sandbox was stopped or killed, or the node rebooted.
    Dead,
}

/// The pod's volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Volumes {
    /// Volume setup has not started.
    Absent,
    /// Volume setup is in progress.
    Preparing,
    /// A dependency is missing; the node retries when it changes.
    Waiting {
        /// `FailedMount` and so on.
        reason: String,
        /// A human-readable explanation.
        message: String,
    },
    /// All volumes are ready.
    Ready,
}

/// The image of a container, or of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageState {
    /// The image is present and satisfies the pull policy.
    Present,
    /// The image must be pulled or looked up first.
    Needed,
    /// The image is being pulled.
    Pulling,
    /// The image is currently unavailable.
    Failed {
        /// `ErrImagePull`, `ImagePullBackOff`, `ErrImageNeverPull`, `InvalidImageName`.
        reason: String,
        /// The error message.
        message: String,
        /// The time of the next retry; `None` if the error is permanent.
        retry_at: Option<Timestamp>,
    },
}

/// The probe results of a running container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProbeState {
    /// The startup probe has succeeded, or there is none.
    pub started: bool,
    /// The readiness probe succeeds, or there is none.
    pub ready: bool,
    /// Set once a liveness or startup probe reaches its failure threshold.
    pub failed: Option<ProbeFailure>,
    /// The latest readiness probe error.
    pub readiness_error: Option<String>,
    /// The report in the output of the latest readiness probe.
    pub writes: Option<crate::write_report::WriteReport>,
}

/// A probe failure that kills the container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeFailure {
    /// `liveness` or `startup`.
    pub probe: &'static str,
    /// The probe's error message.
    pub message: String,
}

/// Everything that the plan for a pod depends on.
#[derive(Clone, Debug)]
pub struct Snapshot<'a> {
    /// The pod from the API, or its last known state if deleted.
    pub pod: &'a Pod,
    /// The pod was deleted from the API and must be stopped regardless of its state.
    pub removed: bool,
    /// The eviction, once the node has decided on one.
    pub evicted: Option<Eviction>,
    /// A previous pod of the same name still has processes on this node.
    pub predecessor_running: bool,
    /// The node's addresses, the primary one first.
    pub host_ips: Vec<String>,
    /// The state of the sandbox.
    pub sandbox: Sandbox,
    /// The pod's volumes.
    pub volumes: Volumes,
    /// All runs that are known, in any order.
    pub records: Vec<Record>,
    /// Runs that are being stopped.
    pub killing: BTreeSet<ContainerId>,
    /// The images, by container.
    pub images: BTreeMap<String, ImageState>,
    /// The state of image volumes, by volume name.
    pub volume_images: BTreeMap<String, ImageState>,
    /// Errors from building each container's environment, such as a missing Secret or key.
    pub config_errors: BTreeMap<String, String>,
    /// Containers with a config error that are due for a retry. The error is reported until it is resolved.
    pub config_retries: BTreeSet<String>,
    /// Runs whose `postStart` hook has not ended yet.
    pub post_start: BTreeSet<ContainerId>,
    /// The probes of running containers, by container.
    pub probes: BTreeMap<String, ProbeState>,
    /// The reason why the node has not admitted a pending resize.
    pub resize_rejection: Option<ResizeRejection>,
    /// Containers whose resources could not be changed, and why.
    pub resize_errors: BTreeMap<String, String>,
    /// Containers with a resize error that are due for a retry.
    pub resize_retries: BTreeSet<String>,
}

impl<'a> Snapshot<'a> {
    pub(super) fn spec(&self) -> &'a PodSpec {
        static EMPTY: std::sync::LazyLock<PodSpec> = std::sync::LazyLock::new(PodSpec::default);
        self.pod.spec.as_ref().unwrap_or(&EMPTY)
    }

    pub(super) fn init_containers(&self) -> &'a [Container] {
        self.spec().init_containers.as_deref().unwrap_or_default()
    }

    /// Whether this names an ephemeral container.
    pub(super) fn is_ephemeral(&self, name: &str) -> bool {
        self.spec().ephemeral_containers.iter().flatten().any(|container| container.name == name)
    }

    /// Returns whether the pod is terminating or already deleted from the API.
    pub(super) fn is_terminating(&self) -> bool {
        self.removed || self.pod.metadata.deletion_timestamp.is_some()
    }

    /// Returns whether the pod's phase in the API is Succeeded or Failed.
    pub(super) fn is_terminal(&self) -> bool {
        plan_core::pods::is_terminal(self.pod)
    }

    /// Returns the first missing image of the container or its image volumes, or the container's own if all are
    /// present.
    pub(super) fn image_state<'s>(&'s self, container: &'s Container) -> Option<(&'s str, &'s ImageState)> {
        let container_image =
            (container.image.as_deref().unwrap_or_default(), self.images.get(&container.name)?);
        let mounted = container.volume_mounts.iter().flatten().filter_map(|mount| {
            let volume = self.spec().volumes.iter().flatten().find(|volume| volume.name == mount.name)?;
            let reference = volume.image.as_ref()?.reference.as_deref()?;
            Some((reference, self.volume_images.get(&volume.name)?))
        });
        let mut missing =
            iter::once(container_image).chain(mounted).filter(|(_, image)| **image != ImageState::Present);
        Some(missing.next().unwrap_or(container_image))
    }

    /// Returns the container's status as last reported to the API.
    pub(super) fn reported_status(&self, name: &str) -> Option<&'a ContainerStatus> {
        let status = self.pod.status.as_ref()?;
        let statuses = status.container_statuses.iter().chain(&status.init_container_statuses);
        let statuses = statuses.chain(&status.ephemeral_container_statuses).flatten();
        statuses.into_iter().find(|c| c.name == name)
    }

    /// Returns whether a container from a lost sandbox must not rerun: it succeeded under OnFailure (upstream's
    /// `containerSucceeded`) or never restarts. Init containers rerun in each sandbox.
    pub(super) fn finished_in_lost_sandbox(&self, container: &Container) -> bool {
        let name = &container.name;
        let exit_code =
            self.reported_status(name).and_then(|reported| reported.state.as_ref()).and_then(|state| {
                let terminated = state.terminated.as_ref().map(effective_exit_code);
                terminated.or(state.running.as_ref().map(|_| UNKNOWN_EXIT_CODE))
            });
        !self.init_containers().iter().any(|init| init.name == *name)
            && self.latest(name).is_none()
            && exit_code.is_some_and(|exit_code| !should_restart(self.spec(), container, exit_code))
    }

    /// Returns whether a pod that never restarts ran in a sandbox that left no records, so its outcome is unknown. If
    /// only init containers ran, and they finished, the pod starts over instead.
    pub(super) fn is_lost(&self) -> bool {
        let state = |container: &Container| self.reported_status(&container.name)?.state.as_ref();
        let runs = |container: &Container| state(container).is_some_and(|s| s.running.is_some());
        let terminated = |container: &Container| state(container).is_some_and(|s| s.terminated.is_some());
        self.spec().restart_policy.as_deref() == Some("Never")
            && !self
                .spec()
                .containers
                .iter()
                .any(|container| should_restart(self.spec(), container, UNKNOWN_EXIT_CODE))
            && self.records.is_empty()
            && (self.spec().containers.iter().any(|c| runs(c) || terminated(c))
                || self.init_containers().iter().any(|c| runs(c) && !is_sidecar(c)))
    }

    /// The last run of a container.
    pub(super) fn latest(&self, name: &str) -> Option<&Record> {
        self.records.iter().filter(|r| r.id.name == name).max_by_key(|r| r.id.attempt)
    }

    /// The run before the last.
    pub(super) fn previous(&self, name: &str) -> Option<&Record> {
        let latest = self.latest(name)?;
        self.records.iter().filter(|r| r.id.name == name && r.id != latest.id).max_by_key(|r| r.id.attempt)
    }

    pub(super) fn is_killing(&self, record: &Record) -> bool {
        self.killing.contains(&record.id)
    }
}
