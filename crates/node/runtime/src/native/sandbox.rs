//! The daemon's view of one sandbox: its requested configuration and the connection to its shim.

mod freeze;
mod health;
mod metrics;
mod streams;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use parking_lot::Mutex;
use tokio::sync::broadcast;

use super::cleanup;
use super::client::{Client, Process, RequestError, call};
use crate::cgroup::Hierarchies;
use crate::record::{self, ContainerRecord, SandboxRecord, container_dir};
use crate::shim::protocol::{Reply, Request};
use crate::{
    ContainerConfig, ContainerState, ContainerStatus, Error, PodUsage, Resources, RuntimeEvent, SandboxStatus,
};

/// The time to wait for a shim to exit after it has closed a connection.
const SHIM_EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A sandbox.
pub(super) struct Sandbox {
    /// The sandbox directory.
    pub(super) dir: PathBuf,
    /// The on-disk record.
    pub(super) record: SandboxRecord,
    pub(super) hierarchies: Hierarchies,
    /// True while subscribed to the shim, and after cleanup. Locked while connecting.
    connected: tokio::sync::Mutex<bool>,
    /// The shim's process; `None` once its exit is verified.
    shim: Mutex<Option<Process>>,
    /// Locked during cleanup after the shim's exit, and during removal; true once either is complete. Also locked
    /// while a container's record is deleted.
    pub(super) cleaned_up: tokio::sync::Mutex<bool>,
    containers: Mutex<BTreeMap<String, ContainerRecord>>,
    events: broadcast::Sender<RuntimeEvent>,
    freezes: Arc<Mutex<freeze::Freezes>>,
}

/// Builds an `Error::System`.
#[expect(clippy::needless_pass_by_value, reason = "errors come by value, out of map_err")]
pub(super) fn system_error(operation: impl Into<String>, cause: impl ToString) -> Error {
    Error::System { operation: operation.into(), cause: cause.to_string() }
}

/// Runs blocking work on tokio's blocking thread pool.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(e) => Err(system_error("running a blocking task", e)),
    }
}

impl Sandbox {
    /// Creates a handle that is not yet connected to a shim.
    pub(super) fn new(
        dir: PathBuf,
        record: SandboxRecord,
        hierarchies: Hierarchies,
        events: broadcast::Sender<RuntimeEvent>,
    ) -> Self {
        Self {
            dir,
            record,
            hierarchies,
            connected: tokio::sync::Mutex::new(false),
            shim: Mutex::new(None),
            cleaned_up: tokio::sync::Mutex::new(false),
            containers: Mutex::new(BTreeMap::new()),
            events,
            freezes: Arc::default(),
        }
    }

    /// Returns the sandbox ID.
    pub(super) fn id(&self) -> &str {
        &self.record.config.id
    }

    /// Returns the sandbox's status.
    pub(super) fn status(&self) -> SandboxStatus {
        let pid = self.shim.lock().as_ref().map(|shim| shim.pid);
        SandboxStatus { config: self.record.config.clone(), pid, created_at: self.record.created_at }
    }

    /// Subscribes to the shim, or cleans up the sandbox if the shim has exited. Call this before every request, so that
    /// earlier failures are retried.
    pub(super) async fn connect(self: &Arc<Self>) -> Result<(), Error> {
        let mut connected = self.connected.lock().await;
        if *connected {
            return Ok(());
        }
        self.check_protocol()?;
        self.load_containers()
            .map_err(|e| system_error(format!("reading the containers of pod {}", self.pod()), e))?;
        match self.subscribe().await {
            Ok(client) => {
                self.discard_orphans().await?;
                self.forward_events(client);
            }
            Err(RequestError::NoListener) => self.clean_up().await?,
            Err(e) if self.has_shim_exited().await? => {
                tracing::debug!(sandbox = self.id(), "{e}");
                self.clean_up().await?;
            }
            Err(e) => return Err(system_error(format!("connecting to pod {}", self.pod()), e)),
        }
        *connected = true;
        Ok(())
    }

    /// Finds the shim's process through its cgroup, so that liveness is known even if the shim does not respond.
    pub(super) async fn find_shim(&self) -> Result<(), Error> {
        let (hierarchies, cgroup) = (self.hierarchies.clone(), self.record.shim_cgroup());
        let leader = blocking(move || {
            let leader = hierarchies.processes(&cgroup).and_then(|pids| Process::session_leader(&pids));
            leader.map_err(|e| system_error("looking for a shim", e))
        });
        *self.shim.lock() = leader.await?;
        Ok(())
    }

    /// Returns whether an unresponsive shim has exited. A failed connection does not prove that.
    async fn has_shim_exited(&self) -> Result<bool, Error> {
        if !self.is_alive() {
            self.find_shim().await?;
        }
        Ok(self.is_dead().await)
    }

    async fn subscribe(&self) -> Result<Client, RequestError> {
        let mut client = Client::connect(&self.record.socket).await?;
        *self.shim.lock() = Some(client.process()?);
        client.send(&Request::Subscribe, &[]).await?;
        Ok(client)
    }

    /// Forwards the shim's notifications until it exits.
    fn forward_events(self: &Arc<Self>, mut client: Client) {
        let sandbox = Arc::downgrade(self);
        tokio::spawn(async move {
            loop {
                let received = client.receive().await;
                let Some(sandbox) = sandbox.upgrade() else { return };
                if received.is_ok() {
                    sandbox.notify();
                    continue;
                }
                match sandbox.resubscribe().await {
                    Ok(Some(subscription)) => client = subscription,
                    Ok(None) => return,
                    Err(e) => {
                        tracing::error!(sandbox = sandbox.id(), "{e}");
                        *sandbox.connected.lock().await = false;
                        // Subscribers then query the sandbox, which reconnects.
                        return sandbox.notify();
                    }
                }
            }
        });
    }

    /// Renews a closed subscription. If the shim has exited, cleans up and returns `None`.
    async fn resubscribe(&self) -> Result<Option<Client>, Error> {
        if self.is_dead().await {
            return self.clean_up().await.map(|()| None);
        }
        let subscription = self.subscribe().await;
        // A change may have been missed between the subscriptions.
        self.notify();
        subscription.map(Some).map_err(|e| system_error(format!("listening to pod {}", self.pod()), e))
    }

    /// Whether the shim's process is dead, or about to be.
    async fn is_dead(&self) -> bool {
        let shim = self.shim.lock().clone();
        match shim {
            Some(shim) => shim.exits_within(SHIM_EXIT_TIMEOUT).await,
            None => true,
        }
    }

    pub(super) fn pod(&self) -> String {
        format!("{}/{}", self.record.config.namespace, self.record.config.name)
    }

    fn notify(&self) {
        // There may be no subscribers.
        let _ = self.events.send(RuntimeEvent { sandbox: self.id().to_owned() });
    }

    fn load_containers(&self) -> std::io::Result<()> {
        let mut records = Vec::new();
        for id in cleanup::container_ids(&self.dir)? {
            records.extend(cleanup::container_record(&self.dir, &id)?.map(|record| (id, record)));
        }
        *self.containers.lock() = records.into_iter().collect();
        Ok(())
    }

    /// Removes containers unknown to the shim, left by a daemon that crashed while creating them.
    async fn discard_orphans(&self) -> Result<(), Error> {
        let known = self.states().await?;
        let unknown: Vec<String> =
            self.containers.lock().keys().filter(|id| !known.contains_key(*id)).cloned().collect();
        for id in unknown {
            self.discard(&id).await?;
        }
        Ok(())
    }

    /// Kills any remaining processes, records the exits and notifies subscribers.
    async fn clean_up(&self) -> Result<(), Error> {
        let mut cleaned_up = self.cleaned_up.lock().await;
        if *cleaned_up {
            // Do not touch the files again: removal may be in progress.
            return Ok(());
        }
        let (hierarchies, dir, record) = (self.hierarchies.clone(), self.dir.clone(), self.record.clone());
        blocking(move || cleanup::clean_up_dead_sandbox(&hierarchies, &dir, &record)).await?;
        *cleaned_up = true;
        *self.shim.lock() = None;
        self.notify();
        Ok(())
    }

    fn is_alive(&self) -> bool {
        self.shim.lock().is_some()
    }

    /// Sends a request to the shim. Returns `None` if the shim has exited.
    async fn call_shim(&self, request: &Request) -> Result<Option<Reply>, Error> {
        if !self.is_alive() {
            return Ok(None);
        }
        self.check_supported(request)?;
        match call(&self.record.socket, request).await {
            Ok(Reply::Failed(fault)) => Err(fault.into()),
            Ok(reply) => Ok(Some(reply)),
            Err(RequestError::NoListener | RequestError::Closed) if self.is_dead().await => {
                self.clean_up().await?;
                Ok(None)
            }
            Err(e) => Err(system_error(format!("sending a request to the shim of pod {}", self.pod()), e)),
        }
    }

    fn stopped_error(&self) -> Error {
        system_error(format!("using the sandbox of pod {}", self.pod()), "the sandbox has stopped")
    }

    /// Stops the sandbox and waits for all its processes to exit.
    pub(super) async fn stop(&self) -> Result<(), Error> {
        if let Err(e) = self.call_shim(&Request::Stop).await {
            // The cleanup below kills the shim instead.
            tracing::warn!(sandbox = self.id(), "{e}");
        }
        match self.clean_up().await {
            // The processes are gone, as requested. Writing the exit records can wait for free disk space.
            Err(e) if self.has_no_processes().await? => {
                tracing::warn!(sandbox = self.id(), "{e}");
                Ok(())
            }
            cleaned_up => cleaned_up,
        }
    }

    /// Returns whether the pod's and the shim's cgroups are both empty.
    async fn has_no_processes(&self) -> Result<bool, Error> {
        let (hierarchies, record) = (self.hierarchies.clone(), self.record.clone());
        blocking(move || {
            let count = |cgroup: &str| {
                let processes = hierarchies.processes(cgroup);
                processes.map(|pids| pids.len()).map_err(|e| system_error("looking for processes", e))
            };
            Ok(count(&record.pod_cgroup())? + count(&record.shim_cgroup())? == 0)
        })
        .await
    }

    /// Creates a container.
    pub(super) async fn create(&self, config: ContainerConfig) -> Result<(), Error> {
        let id = config.id.clone();
        let same_config = self.containers.lock().get(&id).map(|record| record.config == config);
        match same_config {
            Some(true) if self.states().await?.contains_key(&id) => return Ok(()),
            Some(false) => {
                return Err(system_error(
                    format!("creating container {id}"),
                    "a different container with this ID already exists",
                ));
            }
            _ => {}
        }
        if !self.is_alive() {
            return Err(self.stopped_error());
        }
        let record = ContainerRecord { config, created_at: jiff::Timestamp::now() };
        let request = Request::Create {
            id: id.clone(),
            log_path: record.config.log_path.clone(),
            tty: record.config.tty,
            stdin: record.config.stdin,
            stdin_once: record.config.stdin_once,
            joins: record.config.pid_namespace_target.clone(),
        };
        self.containers.lock().insert(id.clone(), record.clone());
        let (hierarchies, cgroup) = (self.hierarchies.clone(), self.record.container_cgroup(&id));
        let dir = container_dir(&self.dir, &id);
        let created = blocking(move || prepare(&hierarchies, &cgroup, &dir, &record)).await;
        let created = match created {
            Ok(()) => self
                .call_shim(&request)
                .await
                .and_then(|reply| reply.map(drop).ok_or_else(|| self.stopped_error())),
            Err(e) => Err(e),
        };
        if created.is_err() {
            self.discard(&id).await?;
        }
        created
    }

    /// Starts a container.
    pub(super) async fn start(&self, id: &str) -> Result<(), Error> {
        self.require_container(id)?;
        match self.call_shim(&Request::Start { id: id.to_owned() }).await? {
            Some(_) => Ok(()),
            None => Err(Error::WrongState { id: id.to_owned(), state: "exited".to_owned() }),
        }
    }

    /// Signals a container.
    pub(super) async fn signal(&self, id: &str, signal: i32) -> Result<(), Error> {
        self.require_container(id)?;
        self.call_shim(&Request::Signal { id: id.to_owned(), signal }).await.map(drop)
    }

    /// Removes a container.
    pub(super) async fn remove(&self, id: &str) -> Result<(), Error> {
        if self.require_container(id).is_err() {
            return Ok(());
        }
        self.call_shim(&Request::Remove { id: id.to_owned() }).await?;
        self.discard(id).await
    }

    /// Updates and persists a container's limits.
    pub(super) async fn update(
        &self,
        id: &str,
        resources: Resources,
        annotations: BTreeMap<String, String>,
    ) -> Result<(), Error> {
        self.require_container(id)?;
        let (hierarchies, cgroup) = (self.hierarchies.clone(), self.record.container_cgroup(id));
        let file = container_dir(&self.dir, id).join("container.json");
        let Some(mut record) = self.containers.lock().get(id).cloned() else {
            return self.require_container(id);
        };
        record.config.update(&resources, annotations);
        let operation = format!("resizing container {id}");
        let record = blocking(move || {
            let limits = &record.config.resources;
            let result = hierarchies.update(&cgroup, limits).and_then(|()| record::write(&file, &record));
            result.map(|()| record).map_err(|e| system_error(operation, e))
        })
        .await?;
        self.containers.lock().insert(id.to_owned(), record);
        self.notify();
        Ok(())
    }

    /// Updates the pod cgroup's limits.
    pub(super) async fn update_pod(&self, resources: Resources) -> Result<(), Error> {
        let (hierarchies, cgroup) = (self.hierarchies.clone(), self.record.pod_cgroup());
        let operation = format!("resizing pod {}", self.pod());
        blocking(move || hierarchies.update(&cgroup, &resources).map_err(|e| system_error(operation, e)))
            .await
    }

    /// Returns the usage of the pod and its running containers.
    pub(super) async fn usage(&self) -> Result<PodUsage, Error> {
        let states = self.states().await?;
        let running = states.into_iter().filter(|(_, s)| matches!(s, ContainerState::Running { .. }));
        let cgroups: Vec<_> = running.map(|(id, _)| (self.record.container_cgroup(&id), id)).collect();
        let (hierarchies, pod_cgroup) = (self.hierarchies.clone(), self.record.pod_cgroup());
        let operation = format!("reading the resource usage of pod {}", self.pod());
        blocking(move || {
            let pod = hierarchies.usage(&pod_cgroup).map_err(|e| system_error(operation, e))?;
            // Skip containers that have exited in the meantime.
            let per_container =
                cgroups.into_iter().filter_map(|(path, id)| Some((id, hierarchies.usage(&path).ok()?)));
            Ok(PodUsage { pod, containers: per_container.collect() })
        })
        .await
    }

    /// Returns whether the shim enforces the fence deadline or has exited. Any request makes a shim reread the deadline
    /// file.
    pub(super) async fn enforce_fence_deadline(self: &Arc<Self>) -> bool {
        if self.connect().await.is_err() {
            return false;
        }
        !self.is_alive() || (self.record.fence.is_some() && self.call_shim(&Request::State).await.is_ok())
    }

    /// Returns each container's writable layer directory.
    pub(super) fn writable_layers(&self) -> BTreeMap<String, PathBuf> {
        let containers = self.containers.lock();
        containers.keys().map(|id| (id.clone(), container_dir(&self.dir, id).join("upper"))).collect()
    }

    /// Returns the statuses of all containers.
    pub(super) async fn statuses(&self) -> Result<Vec<ContainerStatus>, Error> {
        let states = self.states().await?;
        let containers = self.containers.lock();
        let known = containers.iter().filter_map(|(id, record)| {
            Some(ContainerStatus {
                config: record.config.clone(),
                created_at: record.created_at,
                state: states.get(id)?.clone(),
            })
        });
        Ok(known.collect())
    }

    /// Returns the container states from the shim, or from disk if it has exited.
    async fn states(&self) -> Result<BTreeMap<String, ContainerState>, Error> {
        // The shim has no containers that the daemon does not know.
        if self.containers.lock().is_empty() {
            return Ok(BTreeMap::new());
        }
        if let Some(Reply::State(states)) = self.call_shim(&Request::State).await? {
            return Ok(states);
        }
        let ids: Vec<String> = self.containers.lock().keys().cloned().collect();
        let mut states = BTreeMap::new();
        for id in ids {
            let exit = cleanup::exit_record(&self.dir, &id);
            let exit =
                exit.map_err(|e| system_error(format!("reading the exit record of container {id}"), e))?;
            states.extend(exit.map(|state| (id, state)));
        }
        Ok(states)
    }

    fn require_container(&self, id: &str) -> Result<(), Error> {
        match self.containers.lock().contains_key(id) {
            true => Ok(()),
            false => Err(Error::NotFound { kind: "container", id: id.to_owned() }),
        }
    }

    /// Removes a stopped container's files and cgroups.
    async fn discard(&self, id: &str) -> Result<(), Error> {
        let (hierarchies, cgroup) = (self.hierarchies.clone(), self.record.container_cgroup(id));
        let dir = container_dir(&self.dir, id);
        let bundle = self.record.bundles_dir().join(id);
        let operation = format!("removing container {id}");
        let error = move |e| system_error(operation, e);
        let stop = move || {
            hierarchies.kill_and_wait(&cgroup, cleanup::KILL_TIMEOUT)?;
            hierarchies.remove(&cgroup)
        };
        let stop_error = error.clone();
        blocking(move || stop().map_err(stop_error)).await?;
        // The cleanup after the shim's exit writes an exit record into each directory that has a container record.
        let cleanup_lock = self.cleaned_up.lock().await;
        let (record, record_error) = (dir.join("container.json"), error.clone());
        blocking(move || cleanup::ignore_missing(fs::remove_file(record)).map_err(record_error)).await?;
        drop(cleanup_lock);
        let remove = move || {
            cleanup::ignore_missing(fs::remove_dir_all(bundle))?;
            cleanup::ignore_missing(fs_tree::removal::remove_tree(&dir))
        };
        blocking(move || remove().map_err(error)).await?;
        self.containers.lock().remove(id);
        Ok(())
    }
}

/// Creates a container's directories, record and cgroup before the request to the shim.
fn prepare(
    hierarchies: &Hierarchies,
    cgroup: &str,
    dir: &std::path::Path,
    record: &ContainerRecord,
) -> Result<(), Error> {
    let config = &record.config;
    let create = || -> io::Result<()> {
        for part in ["upper", "work"] {
            fs::create_dir_all(dir.join(part))?;
        }
        // This becomes the container's root directory, which must be world-readable.
        let permissions = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        fs::set_permissions(dir.join("upper"), permissions)?;
        if let Some(logs) = config.log_path.parent() {
            fs::create_dir_all(logs)?;
        }
        record::write(&dir.join("container.json"), record)?;
        hierarchies.create_per_pod(cgroup)?;
        if !config.security.privileged {
            hierarchies.restrict_devices(cgroup, &config.devices)?;
        }
        hierarchies.enable_oom_group(cgroup)?;
        hierarchies.limit_huge_pages(cgroup, &config.resources)?;
        hierarchies.apply(cgroup, &config.resources)
    };
    create().map_err(|e| system_error(format!("preparing container {}", config.id), e))
}
