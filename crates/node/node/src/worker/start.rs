//! Creates and starts containers and their probes.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, FileKeySelector, Pod};
use node_plan::config_changes::fingerprints;
use node_plan::pod_actions::{ContainerId, ProbeState, Record, RecordState, START_ERROR, target_container};
use node_plan::write_report::WriteReport;
use plan_core::EventType;
use runtime::{ContainerConfig, Mount};
use tokio::sync::SemaphorePermit;

use super::actions::{RETRY_INTERVAL, ignore_missing, time_after};
use super::{RetryableError, SandboxPhase, Worker, post_start};
use crate::clock::now;
use crate::container_config::{ContainerInputs, ImageInfo, container_config, runtime_id, status_id};
use crate::env::environment;
use crate::host::host_name;
use crate::probes::Prober;
use crate::records::{annotation_keys, find};
use crate::storage::upload_owners;
use crate::work::blocking;
use crate::{claims, env_file, etc_files, log_history, pod_files, pod_volumes, resources, security};

/// The exit code of a container that could not be started (upstream's `ContainerCannotRun`).
const CANNOT_RUN: i32 = 128;
/// The longest time that a start counts towards the limit on concurrent starts. It may be waiting for a hung volume.
const MAX_PERMIT_TIME: Duration = Duration::from_secs(5);

impl Worker {
    /// Creates and starts one run. A start error counts as a failed run. A configuration error does not, and is
    /// retried.
    pub(super) async fn start(self: &Arc<Self>, id: &ContainerId, backoff_step: u32) -> Result<(), String> {
        let pod = self.handle.pod();
        let Some(container) = find(&pod, &id.name) else { return Ok(()) };
        let container = self.as_allocated(container);
        // Before the data is read, so that a concurrent change is not missed.
        let started_with = fingerprints(&self.host.informers.world(), &pod, &container);
        let sandbox_check = security::isolation::check_sandbox(&*self.host.runtime, &pod, &container).await;
        // Resolving a subPath blocks for as long as its volume does not respond.
        let config = blocking({
            let this = Arc::clone(self);
            let pod = Arc::clone(&pod);
            let container = Container::clone(&container);
            let id = id.clone();
            move || {
                sandbox_check?;
                claims::check_start(&this.host, &pod)?;
                log_history::record_pod(&this.host, &pod);
                this.recheck_images(&pod, &container)
                    .and_then(|()| this.configure(&pod, &container, &id, backoff_step))
            }
        })
        .await;
        let Ok(permit) = self.host.start_permits.acquire().await else { return Ok(()) };
        let mut config = match config {
            Ok(config) => config,
            Err(error) => {
                let failure = RetryableError { message: error, retry_at: time_after(RETRY_INTERVAL) };
                self.state.lock().config_failures.insert(id.name.clone(), failure);
                return Ok(());
            }
        };
        config.annotations.insert(
            annotation_keys::CONFIG_FINGERPRINTS.to_owned(),
            serde_json::json!(started_with).to_string(),
        );
        self.state.lock().config_failures.remove(&id.name);
        self.report_present_images(&pod, &container);
        for missing in self.missing_sub_paths(&container) {
            self.host.container_event(&pod, &id.name, EventType::Warning, "FailedMount", &missing);
        }
        pod_files::remove_older_logs(&self.host, &self.handle.uid, id).await.map_err(|e| e.to_string())?;
        let hook = post_start::hook(&container);
        if hook.is_some() {
            self.expect_post_start(id)?;
        }
        if let Err(error) = hold_briefly(permit, self.launch_as_resized(&pod, id, config)).await {
            return self.handle_launch_failure(&pod, id, backoff_step, error).await;
        }
        tracing::info!(pod = %self.handle.key.name, container = %id.name, attempt = id.attempt, "started");
        self.handle.runtime_changed();
        if let Some(hook) = hook {
            self.post_start(&pod, &container, id, hook.clone());
        }
        Ok(())
    }

    async fn handle_launch_failure(
        &self,
        pod: &Pod,
        id: &ContainerId,
        backoff_step: u32,
        error: String,
    ) -> Result<(), String> {
        self.clear_post_start(id);
        if !self.is_sandbox_alive().await? {
            // The sandbox failed, not the container.
            self.handle.runtime_changed();
            return Err(error);
        }
        // Remove the partly created container, which a synthetic record replaces. Fail if it cannot be removed, because
        // it may be running.
        ignore_missing(self.host.runtime.remove_container(&self.handle.uid, &runtime_id(id)).await)?;
        let missing =
            find(pod, &id.name).map(|container| self.missing_sub_paths(&container)).unwrap_or_default();
        let error = std::iter::once(error).chain(missing).collect::<Vec<_>>().join("; ");
        self.record_start_error(pod, id, backoff_step, &error);
        Ok(())
    }

    fn missing_sub_paths(&self, container: &Container) -> Vec<String> {
        pod_volumes::missing_sub_paths(container, &self.state.lock().mounts)
    }

    pub(super) async fn launch(
        &self,
        pod: &Pod,
        id: &ContainerId,
        config: ContainerConfig,
    ) -> Result<(), String> {
        let sandbox = &self.handle.uid;
        let name = runtime_id(id);
        let runtime = &self.host.runtime;
        let operations = &self.host.operations;
        let create = operations.time("create_container", runtime.create_container(sandbox, config));
        create.await.map_err(|e| e.to_string())?;
        let record_event =
            |reason, message| self.host.container_event(pod, &id.name, EventType::Normal, reason, message);
        record_event("Created", "Container created");
        let start = operations.time("start_container", runtime.start_container(sandbox, &name));
        start.await.map_err(|e| e.to_string())?;
        self.host.var_log.push(sandbox, pod_logs::PodState::Active);
        record_event("Started", "Container started");
        Ok(())
    }

    fn record_start_error(&self, pod: &Pod, id: &ContainerId, backoff_step: u32, error: &str) {
        self.host.container_event(pod, &id.name, EventType::Warning, "Failed", &format!("Error: {error}"));
        let container = find(pod, &id.name).map(|container| self.as_allocated(container).into_owned());
        let Container { image, resources, .. } = container.unwrap_or_default();
        let record = Record {
            id: id.clone(),
            state: RecordState::Exited {
                started_at: now(),
                finished_at: now(),
                exit_code: CANNOT_RUN,
                signal: None,
                reason: START_ERROR.to_owned(),
                message: error.to_owned(),
            },
            backoff_step,
            container_id: status_id(pod, id),
            image: image.clone().unwrap_or_default(),
            image_id: String::new(),
            spec_image: image.unwrap_or_default(),
            resources: resources.unwrap_or_default(),
        };
        self.state.lock().unstarted.insert(id.clone(), record);
        self.handle.runtime_changed();
    }

    /// Returns the running container whose PID namespace an ephemeral container joins.
    fn pid_target(&self, pod: &Pod, id: &ContainerId) -> Option<String> {
        target_container(pod, &id.name).and_then(|target| {
            let records = self.handle.records.borrow();
            let running = |r: &&Record| r.id.name == target && matches!(r.state, RecordState::Running { .. });
            records.iter().find(running).map(|r| runtime_id(&r.id))
        })
    }

    fn configure(
        &self,
        pod: &Pod,
        container: &Container,
        id: &ContainerId,
        backoff_step: u32,
    ) -> Result<ContainerConfig, String> {
        let name = container.image.as_deref().unwrap_or_default();
        let image = self.images(pod).present(name)?;
        let user = security::user_to_resolve(pod, container, &image.config.user);
        let ids = images::resolve_user(&image, &user)
            .map_err(|e| format!("user {user:?} of container {}: {e}", container.name))?;
        upload_owners::prepare(&self.host, pod, container, ids.uid, ids.gid)?;
        let user = security::ImageUser { uid: ids.uid, gid: ids.gid, additional_gids: ids.additional_gids };
        let (ips, mounts) = {
            let state = self.state.lock();
            let SandboxPhase::Alive { ips } = &state.sandbox else {
                return Err("the sandbox is gone".to_owned());
            };
            (ips.clone(), state.mounts.clone())
        };
        let context = self.host.downward_context(&ips);
        let files = |selector: &FileKeySelector| env_file::value(&mounts, selector);
        let env = environment(pod, container, &self.host.informers.world(), &files, context);
        let env = env.map_err(|e| e.to_string())?;
        let message_file = pod_files::termination_message(&self.host, &self.handle.uid, id)
            .map_err(|e| format!("cannot create the termination message file: {e}"))?;
        let mut all_mounts =
            pod_volumes::container_mounts(&self.images(pod), &self.handle.uid, container, &mounts, &env)?;
        let devices = pod_volumes::container_devices(container, &mounts)?;
        all_mounts.extend(pod_files::etc_mounts(&self.host, pod, container));
        let path = container.termination_message_path.as_deref().unwrap_or("/dev/termination-log");
        let source = message_file.clone();
        let destination = PathBuf::from(path);
        all_mounts.push(Mount { source, destination, ..Mount::default() });
        pod_volumes::create_nested_mount_points(&all_mounts, &mounts)?;
        let mut security = security::security(pod, container, user)?;
        security.app_armor_profile = security::app_armor::profile(pod, container)?;
        if let Some(file) = security::localhost_profile(pod, container) {
            security.seccomp_profile = Some(self.host.seccomp_profile(file)?);
        }
        container_config(ContainerInputs {
            devices,
            pid_namespace_target: self.pid_target(pod, id),
            pod,
            container,
            id,
            backoff_step,
            ip: ips.first().copied(),
            hostname: etc_files::hostname(pod, &host_name(), &self.host.config.cluster_domain)?,
            image: ImageInfo {
                name: name.to_owned(),
                id: image.id.clone(),
                entrypoint: image.config.entrypoint.clone(),
                cmd: image.config.cmd.clone(),
                env: image.config.env.clone(),
                working_dir: image.config.working_dir.clone(),
                stop_signal: image.config.stop_signal.clone().unwrap_or_default(),
                layers: image.layers.clone(),
                volumes: image.config.volumes.clone(),
            },
            env,
            mounts: all_mounts,
            security,
            resources: resources::container_resources(pod, container, self.host.memory),
            log_path: pod_files::log_path(&self.host, &self.handle.uid, id),
            termination_message: &message_file,
        })
    }

    /// Starts probes for running containers that have none. Stops all liveness probes of a terminating pod, including
    /// those of sidecars.
    pub(super) fn start_probers(&self, pod: &Arc<Pod>) {
        self.start_missing_probers(pod);
        if self.is_terminating(pod) {
            self.state.lock().probers.values().for_each(Prober::stop_liveness);
        }
    }

    fn start_missing_probers(&self, pod: &Arc<Pod>) {
        let running: Vec<(ContainerId, jiff::Timestamp, String)> = {
            let records = self.handle.records.borrow();
            let alive = records.iter().filter_map(|r| match r.state {
                RecordState::Running { started_at } => {
                    Some((r.id.clone(), started_at, r.container_id.clone()))
                }
                _ => None,
            });
            alive.collect()
        };
        for (id, started_at, container_id) in running {
            let should_skip = {
                let state = self.state.lock();
                state.probers.contains_key(&id) || state.post_start.contains(&id)
            };
            if should_skip {
                continue;
            }
            let (Some(container), Some(target)) = (find(pod, &id.name), self.target(&id)) else { continue };
            let age = now().duration_since(started_at).unsigned_abs();
            let host = Arc::clone(&self.host);
            let event_pod = Arc::clone(pod);
            let name = id.name.clone();
            let warn = Arc::new(move |reason: &'static str, message: String| {
                host.container_event(&event_pod, &name, EventType::Warning, reason, &message);
            });
            let recovered = recovered_probe_state(pod, &container, &container_id);
            let changed = Arc::clone(&self.handle.wake);
            let key = &self.handle.key;
            let probes = &self.host.operations.probes;
            let recorder =
                || Arc::new(probes.recorder(&key.namespace, &key.name, &self.handle.uid, &id.name));
            let metrics =
                Arc::clone(self.state.lock().probe_metrics.entry(id.name.clone()).or_insert_with(recorder));
            let prober = Prober::start(&container, &target, age, recovered, &changed, &(warn as _), &metrics);
            self.state.lock().probers.insert(id, prober);
        }
    }
}

/// Runs `work` to completion, and releases `permit` after at most [`MAX_PERMIT_TIME`].
async fn hold_briefly<T>(permit: SemaphorePermit<'_>, work: impl Future<Output = T>) -> T {
    tokio::pin!(work);
    let early = tokio::time::timeout(MAX_PERMIT_TIME, &mut work).await;
    drop(permit);
    match early {
        Ok(result) => result,
        Err(_) => work.await,
    }
}

/// Returns the probe state that was reported for this run before stead restarted.
fn recovered_probe_state(pod: &Pod, container: &Container, container_id: &str) -> Option<ProbeState> {
    let status = pod.status.as_ref()?;
    let reported = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    let reported = reported.into_iter().find(|c| c.container_id.as_deref() == Some(container_id))?;
    let runs_command = container.readiness_probe.as_ref().is_some_and(|probe| probe.exec.is_some());
    Some(ProbeState {
        started: reported.started.unwrap_or(false) || container.startup_probe.is_none(),
        ready: reported.ready || container.readiness_probe.is_none(),
        writes: runs_command.then(|| WriteReport::of_pod(pod)).flatten(),
        ..ProbeState::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hung_start_releases_its_permit() {
        let permits = tokio::sync::Semaphore::new(1);
        let start = tokio::time::Instant::now();
        let next_start = tokio::time::timeout(MAX_PERMIT_TIME * 2, permits.acquire());
        assert!(hold_briefly(permits.acquire().await.unwrap(), next_start).await.is_ok());
        assert_eq!(start.elapsed(), MAX_PERMIT_TIME);
    }
}
