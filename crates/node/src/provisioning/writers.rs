//! Quiesces the pods that write to a volume during the final pass of a copy.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use futures::FutureExt;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use planner::snapshot::hooks::SnapshotHooks;
use planner::volume_binder::inventory;
use planner::world::object_ref;
use planner::{EventType, ObjectRef};
use runtime::{ContainerState, FreezeGuard};
use tokio::runtime::Handle;
use tokio::sync::OwnedMutexGuard;
use tokio_util::sync::CancellationToken;
use volumes::Writers;

use crate::claims;
use crate::hooks::{ExecInContainer, RuntimeExec};
use crate::host::Host;

/// The number of rounds for freezing pods, since new ones may start while others are being frozen.
const MAX_FREEZE_ROUNDS: usize = 5;

/// The pods that mount a claim.
pub(super) struct PodWriters {
    pub(super) host: Arc<Host>,
    /// The tokio handle for async calls, because copies run on blocking threads.
    pub(super) handle: Handle,
    /// The PVC whose volume is copied; `None` for a snapshot, which has no writers.
    pub(super) claim: Option<(String, String)>,
    /// The object that gets events about failed `after-snapshot` hooks.
    pub(super) event_target: ObjectRef,
    /// Cancelled when the copy is no longer needed.
    pub(super) cancellation: CancellationToken,
    pub(super) state: Mutex<QuiesceState>,
}

/// The quiescing that must be undone after the copy.
#[derive(Default)]
pub(super) struct QuiesceState {
    /// The pods whose hooks were started.
    hooked_pods: Vec<Pod>,
    /// Blocks other copies whose pods have hooks.
    guard: Option<OwnedMutexGuard<()>>,
    /// The frozen pods, by UID.
    frozen: Vec<(String, FreezeGuard)>,
}

impl PodWriters {
    /// The pods of this node that mount the claim now.
    fn pods(&self) -> Vec<Pod> {
        let Some((namespace, claim)) = &self.claim else { return Vec::new() };
        let world = self.host.informers.world();
        let users = inventory::pods_using_claim(&world, namespace, claim);
        let is_local = |pod: &&Pod| {
            pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) == Some(&self.host.config.name)
        };
        users.filter(is_local).cloned().collect()
    }

    /// Returns the UIDs of all possible writers, including running sandboxes whose pods were deleted from the API.
    async fn running(&self) -> Result<BTreeSet<String>, String> {
        let Some((namespace, claim)) = &self.claim else { return Ok(BTreeSet::new()) };
        let sandbox_users =
            claims::users(&*self.host.runtime, namespace, claim).await.map_err(|e| e.to_string())?;
        Ok(self.pods().into_iter().filter_map(|pod| pod.metadata.uid).chain(sandbox_users).collect())
    }

    /// Runs `before-snapshot` in all pods that have it.
    async fn run_before_hooks(&self) -> Result<(), String> {
        if self.pods().iter().any(|pod| SnapshotHooks::parse(pod).is_ok_and(|commands| !commands.is_empty()))
        {
            let guard = Arc::clone(&self.host.quiesce_lock).lock_owned().await;
            self.lock().guard = Some(guard);
        }
        for pod in self.pods() {
            self.lock().hooked_pods.push(pod.clone());
            if SnapshotHooks::parse(&pod).is_ok_and(|commands| !commands.after.is_empty()) {
                let marker = marker_path(&self.host, &pod);
                match std::fs::write(&marker, "") {
                    // The pod has not started.
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                    written => written.map_err(|error| format!("{}: {error}", marker.display()))?,
                }
            }
            run_hook(&self.host, &pod, |commands| commands.before).await?;
        }
        Ok(())
    }

    async fn freeze_all(&self) -> Result<(), String> {
        for _ in 0..MAX_FREEZE_ROUNDS {
            let frozen: BTreeSet<String> = self.lock().frozen.iter().map(|(uid, _)| uid.clone()).collect();
            let mut froze_any = false;
            for uid in self.running().await? {
                if frozen.contains(&uid) {
                    continue;
                }
                match self.host.runtime.freeze_pod_sandbox(&uid).await {
                    Ok(freeze_guard) => {
                        froze_any = true;
                        self.lock().frozen.push((uid, freeze_guard));
                    }
                    // The pod has not started yet or has terminated.
                    Err(runtime::Error::NotFound { .. }) => {}
                    Err(error) => return Err(error.to_string()),
                }
            }
            if !froze_any {
                return Ok(());
            }
        }
        Err("pods that mount the volume are starting faster than they can be frozen".to_owned())
    }

    /// Returns whether all pods stayed frozen and no other pod started.
    async fn stayed_frozen(&self) -> bool {
        let frozen_uids: BTreeSet<String> = {
            let mut state = self.lock();
            if state.frozen.iter_mut().any(|(_, frozen)| (&mut frozen.thawed).now_or_never().is_some()) {
                return false;
            }
            state.frozen.iter().map(|(uid, _)| uid.clone()).collect()
        };
        let Ok(running) = self.running().await else { return false };
        for uid in running.difference(&frozen_uids) {
            if self.host.runtime.containers(uid).await.is_ok_and(|containers| !containers.is_empty()) {
                return false;
            }
        }
        true
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, QuiesceState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Writers for PodWriters {
    fn exist(&self) -> bool {
        !self.pods().is_empty()
    }

    fn freeze(&self) -> Result<(), String> {
        self.handle.block_on(async {
            let result = self.cancellation.run_until_cancelled(self.run_before_hooks()).await;
            result.unwrap_or_else(|| Err("the copy was cancelled".to_owned()))?;
            self.freeze_all().await
        })
    }

    fn thaw(&self) -> Result<(), String> {
        let stayed_frozen = self.handle.block_on(self.stayed_frozen());
        // Thaw the pods before anything else.
        let QuiesceState { hooked_pods, frozen, guard } = std::mem::take(&mut *self.lock());
        drop(frozen);
        self.handle.block_on(async {
            for pod in hooked_pods {
                run_after_hook(&self.host, &pod, &self.event_target).await;
            }
        });
        drop(guard);
        let reason = || "a pod that mounts the volume started or stopped during the copy".to_owned();
        stayed_frozen.then_some(()).ok_or_else(reason)
    }

    fn is_copy_wanted(&self) -> bool {
        !self.cancellation.is_cancelled()
    }
}

/// Runs `after-snapshot` in pods whose `before-snapshot` was started by a stead process that was then killed.
pub(super) async fn resume_interrupted(host: &Host) {
    let pods: Vec<Pod> = {
        let world = host.informers.world();
        world.pods.iter().filter(|pod| marker_path(host, pod).exists()).map(|pod| (**pod).clone()).collect()
    };
    join_all(pods.iter().map(|pod| async move { run_after_hook(host, pod, &object_ref(pod)).await })).await;
}

/// Runs `after-snapshot`, and records a failure as an event on `event_target`.
async fn run_after_hook(host: &Host, pod: &Pod, event_target: &ObjectRef) {
    if let Err(reason) = run_hook(host, pod, |commands| commands.after).await {
        host.provisioner.recorder.record(event_target, EventType::Warning, "AfterSnapshotFailed", &reason);
    }
    match std::fs::remove_file(marker_path(host, pod)) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!("cannot remove the snapshot marker file: {error}");
        }
        _ => {}
    }
}

/// Returns the marker file that exists from before `before-snapshot` until `after-snapshot` has run.
fn marker_path(host: &Host, pod: &Pod) -> PathBuf {
    host.pod_dir(pod.metadata.uid.as_deref().unwrap_or_default()).join("in-snapshot")
}

/// Runs one of the pod's snapshot hooks, if it is defined.
async fn run_hook(host: &Host, pod: &Pod, select: fn(SnapshotHooks) -> Vec<String>) -> Result<(), String> {
    let pod_name = format!("pod/{}", pod.metadata.name.as_deref().unwrap_or_default());
    let commands = SnapshotHooks::parse(pod).map_err(|reason| format!("{pod_name}: {reason}"))?;
    let (timeout, container) = (commands.timeout, commands.container.clone());
    let argv = select(commands);
    if argv.is_empty() {
        return Ok(());
    }
    let description = format!("command {argv:?} in container {container} of {pod_name}");
    let sandbox = pod.metadata.uid.clone().unwrap_or_default();
    let containers = host.runtime.containers(&sandbox).await.map_err(|e| format!("{description}: {e}"))?;
    let is_running = |state: &ContainerState| matches!(state, ContainerState::Running { .. });
    let is_target = |id: &str| id.rsplit_once('.').is_some_and(|(name, _)| name == container);
    let running =
        containers.into_iter().find(|status| is_target(&status.config.id) && is_running(&status.state));
    let Some(running) = running else {
        // A stopped container has nothing in memory to flush.
        return Ok(());
    };
    let runtime = Arc::clone(&host.runtime);
    let exec = RuntimeExec { runtime, sandbox, container: running.config.id };
    match tokio::time::timeout(timeout, exec.exec(argv)).await {
        Err(_) => Err(format!("{description} timed out after {} s", timeout.as_secs())),
        Ok(Err(error)) => Err(format!("{description}: {error}")),
        Ok(Ok(output)) if output.exit_code != 0 => {
            Err(format!("{description} failed with exit code {}: {}", output.exit_code, output.text.trim()))
        }
        Ok(Ok(_)) => Ok(()),
    }
}
