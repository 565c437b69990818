//! Executes the actions of a pod's plan.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PodSpec;
use network::PodRef;
use node_plan::pod_actions::{ContainerId, PodAction, Volumes};
use plan_core::EventType;
use runtime::{PidNamespaceMode, SandboxConfig};

use super::{RetryableError, SandboxPhase, Worker};
use crate::clock::now;
use crate::container_config::runtime_id;
use crate::host::host_name;
use crate::pod_volumes::{self, PodMounts, SetUpError};
use crate::records::{DEFAULT_GRACE_SECONDS, annotation_keys};
use crate::required_images::ImageConsumer;
use crate::{claims, etc_files, pod_files, policies, resources, runtime_handlers, security};

/// The cap on the backoff after a failed sandbox creation, which grows linearly: 1 s, 2 s, … 10 s.
const MAX_SANDBOX_BACKOFF_SECONDS: i64 = 10;
/// The retry interval for failures whose cause cannot be watched, such as a host path or an image's user.
pub(super) const RETRY_INTERVAL: SignedDuration = SignedDuration::from_secs(5);

impl Worker {
    pub(super) async fn execute_action(self: &Arc<Self>, action: &PodAction) -> Result<(), String> {
        match action {
            PodAction::PrepareVolumes => self.prepare_volumes().await,
            PodAction::RunSandbox => self.run_sandbox().await,
            PodAction::PullImage { container } => self.pull(ImageConsumer::Container(container.clone())),
            PodAction::PullVolumeImage { volume } => self.pull(ImageConsumer::Volume(volume.clone())),
            PodAction::StartContainer { id, backoff_step } => self.start(id, *backoff_step).await?,
            PodAction::KillContainer { id, grace, message, after } => self.kill(id, *grace, message, after),
            PodAction::ResizeContainer { id } => self.resize(id).await,
            PodAction::RemoveContainer { id } => self.remove_container(id).await?,
            PodAction::StopSandbox => self.stop_sandbox().await?,
            PodAction::RemoveSandbox => self.remove_sandbox().await?,
            PodAction::TeardownVolumes => self.teardown_volumes().await?,
            PodAction::Finish => {}
        }
        Ok(())
    }

    async fn prepare_volumes(&self) {
        let pod = self.handle.pod();
        // Once a container has run, file ownership is no longer changed.
        let in_use = self.handle.has_run();
        let pvc_check = if in_use { Ok(()) } else { claims::check_not_in_use(&self.host, &pod).await };
        // A sandbox is also created for a pod whose volumes were refused, so it does not prove that they are used.
        let is_running = in_use && {
            let state = self.state.lock();
            matches!(state.sandbox, SandboxPhase::Alive { .. }) && state.mount_failure.is_none()
        };
        let check_writable =
            || if is_running { Ok(()) } else { crate::claims::check_writable(&self.host, &pod) };
        let outcome = match pvc_check.and_then(|()| check_writable()) {
            Ok(()) => pod_volumes::prepare(&self.host, &self.handle, in_use).await,
            Err(missing) => Err(missing.into()),
        };
        // The setup may have used PVs that the cache did not have at the first check.
        let outcome = outcome.and_then(|mounts| Ok(check_writable().map(|()| mounts)?));
        let mut state = self.state.lock();
        match outcome {
            Ok(mounts) => {
                state.mounts = mounts;
                state.volumes = Volumes::Ready;
                state.mount_failure = None;
            }
            Err(error) => {
                let (reason, message) = (error.reason().to_owned(), error.to_string());
                state.volumes = Volumes::Waiting { reason, message };
                state.mount_failure = Some(self.report_mount_failure(&error, state.mount_failure.as_ref()));
            }
        }
        drop(state);
        self.handle.wake();
    }

    /// Records an event for a mount failure unless it repeats `previous`, and schedules the retry.
    fn report_mount_failure(&self, error: &SetUpError, previous: Option<&RetryableError>) -> RetryableError {
        let message = error.to_string();
        if previous.is_none_or(|previous| previous.message != message) {
            self.host.event(&self.handle.pod(), EventType::Warning, error.reason(), &message);
        }
        RetryableError { message, retry_at: time_after(RETRY_INTERVAL) }
    }

    /// Retries volumes whose objects have changed or whose retry is due, and updates Secret and ConfigMap files.
    pub(super) async fn refresh_volumes(&self) {
        let due = self.host.tokens.due_in(&self.handle.uid).is_some_and(|remaining| remaining.is_zero());
        let stale = self.handle.stale_volumes.swap(false, Ordering::AcqRel) || due;
        {
            let pod = self.handle.pod();
            let mut state = self.state.lock();
            if state.volumes == Volumes::Ready && pod_volumes::lacks_volume(&pod, &state.mounts) {
                state.volumes = Volumes::Absent;
            }
            let due = state.mount_failure.as_ref().is_some_and(|failure| now() >= failure.retry_at);
            if !stale && !due {
                return;
            }
            if matches!(state.volumes, Volumes::Waiting { .. }) {
                state.volumes = Volumes::Absent;
            }
            if state.volumes != Volumes::Ready {
                return;
            }
        }
        let mut mounts = self.state.lock().mounts.clone();
        let failure = pod_volumes::refresh_files(&self.host, &self.handle.pod(), &mut mounts).await.err();
        let mut state = self.state.lock();
        state.mounts = mounts;
        state.mount_failure =
            failure.map(|error| self.report_mount_failure(&error, state.mount_failure.as_ref()));
    }

    async fn run_sandbox(&self) {
        let mut outcome = self.host.operations.time("run_podsandbox", self.create_sandbox()).await;
        if outcome.is_err()
            && let Err(cleanup_error) = self.clear_sandbox().await
        {
            outcome = outcome.map_err(|error| format!("{error}; {cleanup_error}"));
        }
        let mut state = self.state.lock();
        state.sandbox = match outcome {
            Ok(ips) => SandboxPhase::Alive { ips },
            Err(error) => {
                let tries = match &state.sandbox {
                    SandboxPhase::Failed { tries, .. } => tries + 1,
                    _ => 1,
                };
                let message = format!("Failed to create pod sandbox: {error}");
                let pod = self.handle.pod();
                self.host.event(&pod, EventType::Warning, "FailedCreatePodSandBox", &message);
                let delay = SignedDuration::from_secs(i64::from(tries).min(MAX_SANDBOX_BACKOFF_SECONDS));
                SandboxPhase::Failed { error: message, retry_at: time_after(delay), tries }
            }
        };
        drop(state);
        self.handle.wake();
    }

    async fn create_sandbox(&self) -> Result<Vec<IpAddr>, String> {
        let pod = self.handle.pod();
        let oci_runtime = runtime_handlers::select(&self.host, &pod)?;
        plan_core::state_restore::check_start(&self.host.informers.world(), &pod)?;
        plan_core::recovery::check_start(&self.host.informers.world(), &pod)?;
        claims::check_start(&self.host, &pod)?;
        security::isolation::check_pod(&pod)?;
        crate::ipv6::prepare_sandbox(&self.host).await?;
        let spec = pod.spec.as_ref();
        let sysctls = spec
            .and_then(|s| s.security_context.as_ref())
            .and_then(|c| c.sysctls.as_ref())
            .map(|all| all.iter().map(|s| (s.name.clone(), s.value.clone())).collect())
            .unwrap_or_default();
        let grace = spec.and_then(|s| s.termination_grace_period_seconds);
        let stops_in_order = crate::shutdown::order::stops_in_order(&self.host.informers.world(), &pod);
        let config = SandboxConfig {
            id: self.handle.uid.clone(),
            namespace: self.handle.key.namespace.clone(),
            name: self.handle.key.name.clone(),
            hostname: etc_files::hostname(&pod, &host_name(), &self.host.config.cluster_domain)?,
            host_network: etc_files::is_on_host_network(&pod),
            host_ipc: spec.and_then(|s| s.host_ipc).unwrap_or(false),
            pid_namespace: pid_namespace_mode(spec),
            user_namespace: None,
            oci_runtime,
            sysctls,
            cgroup_parent: resources::cgroup_parent(&pod),
            resources: resources::pod_resources(&pod),
            annotations: [
                (
                    annotation_keys::GRACE_SECONDS,
                    grace.unwrap_or(DEFAULT_GRACE_SECONDS.cast_signed()).to_string(),
                ),
                (annotation_keys::STOPS_IN_ORDER, stops_in_order.to_string()),
                (annotation_keys::CLAIMS, claims::names(&pod)),
                (annotation_keys::APP_ARMOR, String::new()),
            ]
            .map(|(name, value)| (name.to_owned(), value))
            .into(),
        };
        // A power failure can lose the record of the previous sandbox, and leave its /etc files empty.
        self.remove_etc_files().await?;
        let status = security::user_namespace::run_sandbox(&self.host, &pod, config).await?;
        let pid = status.pid.ok_or("the sandbox process exited immediately")?;
        self.complete_sandbox(pid).await
    }

    /// Sets up an existing sandbox's network and /etc files. Idempotent.
    pub(super) async fn complete_sandbox(&self, pid: u32) -> Result<Vec<IpAddr>, String> {
        let ips = self.attach(pid).await?;
        let pod = self.handle.pod();
        let written = pod_files::write_etc_files(&self.host, &pod, &ips).await;
        written.map_err(|e| format!("cannot write the pod's /etc files: {e}"))?;
        Ok(ips)
    }

    /// Assigns the sandbox's IP addresses, or returns its existing ones.
    async fn attach(&self, pid: u32) -> Result<Vec<IpAddr>, String> {
        let pod = self.handle.pod();
        if etc_files::is_on_host_network(&pod) {
            return Ok(self.host.host_ips());
        }
        let reference = PodRef {
            uid: self.handle.uid.clone(),
            namespace: self.handle.key.namespace.clone(),
            name: self.handle.key.name.clone(),
        };
        // The policy rules must be in place before the pod can send anything.
        let policies = policies::sync(&self.host, Some(self.handle.key.clone())).await;
        policies.map_err(|e| format!("network: {e}"))?;
        let attached = self.host.network.attach(reference, pid).await;
        attached.map(|link| link.addresses()).map_err(|e| format!("network: {e}"))
    }

    async fn remove_container(&self, id: &ContainerId) -> Result<(), String> {
        let was_unstarted = self.state.lock().unstarted.remove(id).is_some();
        let removed = self.host.runtime.remove_container(&self.handle.uid, &runtime_id(id)).await;
        match removed {
            Err(runtime::Error::NotFound { .. }) if was_unstarted => Ok(()),
            other => other.map_err(|e| e.to_string()),
        }?;
        pod_files::remove_run_files(&self.host, &self.handle.uid, id).await.map_err(|e| e.to_string())
    }

    /// Stops and removes a sandbox completely, so that the next one starts clean.
    async fn clear_sandbox(&self) -> Result<(), String> {
        self.stop_and_detach_sandbox().await?;
        self.discard_sandbox().await
    }

    async fn discard_sandbox(&self) -> Result<(), String> {
        // The /etc files contain an address that the pod no longer has.
        self.remove_etc_files().await?;
        ignore_missing(self.host.runtime.remove_pod_sandbox(&self.handle.uid).await)
    }

    async fn remove_etc_files(&self) -> Result<(), String> {
        let removed = pod_files::remove_etc_files(&self.host, &self.handle.uid).await;
        removed.map_err(|e| format!("cannot remove the pod's /etc files: {e}"))
    }

    async fn stop_and_detach_sandbox(&self) -> Result<(), String> {
        ignore_missing(self.host.runtime.stop_pod_sandbox(&self.handle.uid).await)?;
        // The processes have exited, so the address can be released.
        self.host.network.detach(&self.handle.uid).await;
        Ok(())
    }

    async fn stop_sandbox(&self) -> Result<(), String> {
        self.stop_and_detach_sandbox().await?;
        let mut state = self.state.lock();
        state.sandbox = SandboxPhase::Dead;
        state.probers.clear();
        Ok(())
    }

    async fn remove_sandbox(&self) -> Result<(), String> {
        self.discard_sandbox().await?;
        let mut state = self.state.lock();
        state.sandbox = SandboxPhase::Absent;
        state.unstarted.clear();
        drop(state);
        self.handle.runtime_changed();
        Ok(())
    }

    /// Records an event for a teardown failure, unless it repeats the previous one.
    pub(super) fn report_unmount_failure(&self, error: &str) {
        if self.state.lock().unmount_failure.replace(error.to_owned()).as_deref() != Some(error) {
            let message = format!("UnmountVolume.TearDown failed: {error}");
            self.host.event(&self.handle.pod(), EventType::Warning, "FailedUnmount", &message);
        }
    }

    async fn teardown_volumes(&self) -> Result<(), String> {
        pod_volumes::teardown(&self.host, &self.handle.uid)
            .await
            .inspect_err(|error| self.report_unmount_failure(error))?;
        let mut state = self.state.lock();
        state.volumes = Volumes::Absent;
        state.mount_failure = None;
        state.mounts = PodMounts::default();
        Ok(())
    }
}

/// Returns the PID namespace mode of the pod's containers.
fn pid_namespace_mode(spec: Option<&PodSpec>) -> PidNamespaceMode {
    let is_set = |flag: fn(&PodSpec) -> Option<bool>| spec.and_then(flag).unwrap_or(false);
    match (is_set(|s| s.host_pid), is_set(|s| s.share_process_namespace)) {
        (true, _) => PidNamespaceMode::Host,
        (false, true) => PidNamespaceMode::Pod,
        (false, false) => PidNamespaceMode::Container,
    }
}

/// Returns the current time plus `delay`.
pub(super) fn time_after(delay: SignedDuration) -> Timestamp {
    now().saturating_add(delay).unwrap_or(Timestamp::MAX)
}

pub(super) fn ignore_missing(result: Result<(), runtime::Error>) -> Result<(), String> {
    match result {
        Err(runtime::Error::NotFound { .. }) | Ok(()) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}
