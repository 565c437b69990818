//! What the node knows of one pod.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use crate::pods::is_sidecar;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodSpec, ResourceRequirements};

use super::restart::should_restart;
use crate::node_pressure::Eviction;
use crate::scheduler::ResizeRejection;

/// One run of one container of the pod.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ContainerId {
    /// The container's name in the pod's spec.
    pub name: String,
    /// 0 for the first run; the same as the restart count.
    pub attempt: u32,
}

/// Where a run is in its life.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordState {
    /// It is being made.
    Created,
    /// It runs.
    Running {
        /// Since when.
        started_at: Timestamp,
    },
    /// It ended.
    Exited {
        /// When it was started.
        started_at: Timestamp,
        /// When it ended.
        finished_at: Timestamp,
        /// The exit code.
        exit_code: i32,
        /// The signal that ended it.
        signal: Option<i32>,
        /// `Completed`, `Error`, `OOMKilled`, [`START_ERROR`].
        reason: String,
        /// The termination message, or why it could not be started.
        message: String,
    },
}

/// The exit code of a run whose end nobody saw.
pub(super) const UNKNOWN_EXIT_CODE: i32 = 137;

/// Why a run has ended that never began: its program was not found, or cannot run.
pub const START_ERROR: &str = "StartError";

/// What is known of one run.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    /// Which run.
    pub id: ContainerId,
    /// Where it is in its life.
    pub state: RecordState,
    /// Restarts in a row, as given with [`super::PodAction::StartContainer`].
    pub backoff_step: u32,
    /// The runtime's name for it, as `containerStatuses[].containerID` shows it.
    pub container_id: String,
    /// The image's name, as resolved.
    pub image: String,
    /// The image's digest.
    pub image_id: String,
    /// The image as the spec named it when the run was made; empty when nobody has noted that.
    pub spec_image: String,
    /// The resources that it has been given.
    pub resources: ResourceRequirements,
}

impl Record {
    /// Whether its processes may still run.
    pub fn is_alive(&self) -> bool {
        !matches!(self.state, RecordState::Exited { .. })
    }
}

/// The pod's surroundings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sandbox {
    /// None was made, or it was removed.
    Absent,
    /// It is being made.
    Starting {
        /// Why the last try failed.
        error: Option<String>,
    },
    /// It is there.
    Alive {
        /// The pod's address; the host's with hostNetwork.
        ip: String,
    },
    /// Its processes are gone (killed, or the machine was rebooted), or it was stopped.
    Dead,
}

/// The pod's volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Volumes {
    /// Nothing was done yet.
    Absent,
    /// They are being made ready.
    Preparing,
    /// Something is missing; the node tries again when it changes.
    Waiting {
        /// `FailedMount` and so on.
        reason: String,
        /// One sentence.
        message: String,
    },
    /// All are there.
    Ready,
}

/// The image of a container, or of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageState {
    /// It is here, and may be used as it is under the container's pull policy.
    Present,
    /// It must be fetched (or looked for) first.
    Needed,
    /// It is being fetched.
    Pulling,
    /// It cannot be had now.
    Failed {
        /// `ErrImagePull`, `ImagePullBackOff`, `ErrImageNeverPull`, `InvalidImageName`.
        reason: String,
        /// One sentence.
        message: String,
        /// When to try again; `None` when trying again is useless.
        retry_at: Option<Timestamp>,
    },
}

/// What the probes of a running container say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProbeState {
    /// The startup probe has succeeded, or there is none.
    pub started: bool,
    /// The readiness probe succeeds, or there is none.
    pub ready: bool,
    /// A liveness or startup probe has failed for good.
    pub failed: Option<ProbeFailure>,
    /// What the readiness probe said last, when it failed.
    pub readiness_error: Option<String>,
}

/// What ends a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeFailure {
    /// `liveness` or `startup`.
    pub probe: &'static str,
    /// What it found, in one sentence.
    pub message: String,
}

/// Everything that the plan for a pod depends on.
#[derive(Clone, Debug)]
pub struct Snapshot<'a> {
    /// The pod as the API has it (or had it, when it is gone there).
    pub pod: &'a Pod,
    /// The pod was removed from the API: end it, whatever it says.
    pub removed: bool,
    /// Why the pod has to leave, once the node has decided that.
    pub evicted: Option<Eviction>,
    /// A former pod of the same name still has processes here.
    pub predecessor_running: bool,
    /// The node's address.
    pub host_ip: &'a str,
    /// The pod's surroundings.
    pub sandbox: Sandbox,
    /// The pod's volumes.
    pub volumes: Volumes,
    /// All runs that are known, in any order.
    pub records: Vec<Record>,
    /// Runs that are being stopped.
    pub killing: BTreeSet<ContainerId>,
    /// The images, by container.
    pub images: BTreeMap<String, ImageState>,
    /// The images that are volumes, by volume.
    pub volume_images: BTreeMap<String, ImageState>,
    /// Containers whose environment cannot be made (a missing Secret, key, …), and why.
    pub config_errors: BTreeMap<String, String>,
    /// Those of them that are to be tried again now: what is wrong is still told until it is not.
    pub config_retries: BTreeSet<String>,
    /// Runs whose `postStart` hook has not ended yet.
    pub post_start: BTreeSet<ContainerId>,
    /// The probes of running containers, by container.
    pub probes: BTreeMap<String, ProbeState>,
    /// Why the node does not give the pod the resources that its spec asks for now, when it has others and the node
    /// does not.
    pub resize_rejection: Option<ResizeRejection>,
    /// Containers whose resources could not be changed, and why.
    pub resize_errors: BTreeMap<String, String>,
    /// Those of them that are to be tried again now.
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

    /// Being deleted, or gone from the API already.
    pub(super) fn is_terminating(&self) -> bool {
        self.removed || self.pod.metadata.deletion_timestamp.is_some()
    }

    /// The API says that it has Succeeded or Failed; it never runs again.
    pub(super) fn is_terminal(&self) -> bool {
        crate::pods::is_terminal(self.pod)
    }

    /// The image that a container still waits for, its own or that of a volume that it mounts; its own when all are
    /// here.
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

    /// What the API was told of a container last.
    pub(super) fn reported_status(&self, name: &str) -> Option<&'a ContainerStatus> {
        let status = self.pod.status.as_ref()?;
        let statuses = status.container_statuses.iter().chain(&status.init_container_statuses);
        let statuses = statuses.chain(&status.ephemeral_container_statuses).flatten();
        statuses.into_iter().find(|c| c.name == name)
    }

    /// A container of a lost sandbox that is not to run again: with OnFailure, success is for good (upstream's
    /// `containerSucceeded`), and one that runs once has had its run. Init containers run again with each sandbox.
    pub(super) fn finished_in_lost_sandbox(&self, container: &Container) -> bool {
        let name = &container.name;
        let exit_code =
            self.reported_status(name).and_then(|reported| reported.state.as_ref()).and_then(|state| {
                let terminated = state.terminated.as_ref().map(|terminated| terminated.exit_code);
                terminated.or(state.running.as_ref().map(|_| UNKNOWN_EXIT_CODE))
            });
        !self.init_containers().iter().any(|init| init.name == *name)
            && self.latest(name).is_none()
            && exit_code.is_some_and(|exit_code| !should_restart(self.spec(), container, exit_code))
    }

    /// A pod that runs once, and ran in a sandbox that left no record: nobody knows how it ended. Where only init
    /// containers have run, and to their end, it begins anew.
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
