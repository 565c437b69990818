//! The runtime backend for real containers, with one [`crate::shim`] per pod.
//!
//! This is the daemon side. It prepares directories and cgroups, starts shims and sends them requests. All its state is
//! recoverable: a new [`NativeRuntime`] on the same directories finds all sandboxes, reconnects to their shims, and
//! verifies that those without a shim have no processes.

mod cleanup;
mod client;
mod deletions;
mod dial;
mod fork_server;
mod sandbox;
mod shares;

use std::collections::{BTreeMap, HashSet};
use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use tokio::sync::{Mutex, OnceCell, OwnedMutexGuard, RwLock, broadcast};

use crate::cgroup::{Hierarchies, host_pid_limit};
use crate::fence;
use crate::metrics::SandboxMetrics;
use crate::mountpoints;
use crate::record::{self, SandboxRecord, is_safe_id, sandbox_file};
use crate::shim::protocol::PROTOCOL;
use crate::{
    AttachConfig, AttachSession, ContainerConfig, ContainerStatus, Error, ExecConfig, FreezeGuard, PodUsage,
    Resources, Runtime, RuntimeEvent, SandboxConfig, SandboxStatus, trial,
};
use deletions::Deletions;
use fork_server::ForkServer;
use sandbox::{Sandbox, blocking, system_error};
use shares::CpuShares;

/// The capacity of the event channel. A receiver that lags further must relist.
const EVENT_BACKLOG: usize = 1024;

/// The time that startup recovery waits for unresponsive shims.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval between checks for stopped shims, for which there is no notification.
const SHIM_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The longest path of a unix socket: `sun_path`, less its NUL (unix(7)).
const SOCKET_PATH_LIMIT: usize = 107;

/// The paths and the shim command of the backend.
#[derive(Clone, Debug)]
pub struct NativeConfig {
    /// The parent of the sandbox directories: `DIR/pods`.
    pub root: PathBuf,
    /// The directory of the shims' sockets: `/run/stead/<id>`. With a pod UID appended, the path must be under 108
    /// bytes (unix(7)).
    pub run_dir: PathBuf,
    /// The absolute root cgroup: `/stead-<id>`.
    pub cgroup_root: String,
    /// The command that runs [`crate::shim::main`], such as `["/proc/self/exe", "shim"]`. Arguments are appended.
    pub shim_command: Vec<OsString>,
}

/// The backend that runs real containers.
pub struct NativeRuntime {
    inner: Arc<Inner>,
}

struct Inner {
    config: NativeConfig,
    sandboxes: Mutex<BTreeMap<String, Arc<Sandbox>>>,
    /// Locks by sandbox ID, held during creation and removal.
    locks: Mutex<BTreeMap<String, Weak<Mutex<()>>>>,
    loaded: OnceCell<Hierarchies>,
    /// Read-locked while creating a sandbox; write-locked while removing the shared cgroups.
    cgroup_tree: RwLock<()>,
    shares: CpuShares,
    shims: ForkServer,
    deletions: Arc<Deletions>,
    events: broadcast::Sender<RuntimeEvent>,
}

impl NativeRuntime {
    /// Creates the backend. State is loaded from disk on first use.
    #[must_use]
    pub fn new(config: NativeConfig) -> Arc<Self> {
        let inner = Inner {
            deletions: Arc::new(Deletions::new(config.root.clone())),
            config,
            sandboxes: Mutex::new(BTreeMap::new()),
            locks: Mutex::new(BTreeMap::new()),
            loaded: OnceCell::new(),
            cgroup_tree: RwLock::new(()),
            shares: CpuShares::default(),
            shims: ForkServer::default(),
            events: broadcast::Sender::new(EVENT_BACKLOG),
        };
        Arc::new(Self { inner: Arc::new(inner) })
    }

    /// Runs `work` in its own task, so that it completes even if the caller is cancelled.
    async fn run_to_completion<T, F>(&self, work: impl FnOnce(Arc<Inner>) -> F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        match tokio::spawn(work(Arc::clone(&self.inner))).await {
            Ok(result) => result,
            Err(e) => Err(system_error("running a task", e)),
        }
    }
}

impl Inner {
    async fn ensure_loaded(self: &Arc<Self>) -> Result<&Hierarchies, Error> {
        let load = || async {
            let loaded = self.load().await?;
            tokio::spawn(Self::monitor_shims(Arc::downgrade(self)));
            Ok(loaded)
        };
        self.loaded.get_or_try_init(load).await
    }

    async fn load(&self) -> Result<Hierarchies, Error> {
        let (root, run_dir) = (self.config.root.clone(), self.config.run_dir.clone());
        let deletions = Arc::clone(&self.deletions);
        let (hierarchies, recovered) = blocking(move || {
            let find = || -> io::Result<_> {
                fs::create_dir_all(&run_dir)?;
                let recovered = find_sandboxes(&root)?;
                mountpoints::create(&root)?;
                deletions.resume()?;
                Ok((Hierarchies::detect()?, recovered))
            };
            find().map_err(|e| system_error("looking for sandboxes", e))
        })
        .await?;
        let recovered = recovered.into_iter().map(|(dir, record)| {
            // Use the hierarchies that the sandbox's shim uses.
            let existing = record.hierarchies.clone().unwrap_or_else(|| hierarchies.clone().unshared());
            Arc::new(Sandbox::new(dir, record, existing, self.events.clone()))
        });
        let recovered: BTreeMap<_, _> = recovered.map(|sandbox| (sandbox.id().to_owned(), sandbox)).collect();
        for sandbox in recovered.values() {
            sandbox.find_shim().await?;
        }
        let connecting = recovered.values().cloned().map(|sandbox| {
            tokio::spawn(async move {
                if let Err(e) = sandbox.connect().await {
                    tracing::error!("{e}; its pod is left alone until that succeeds");
                }
            })
        });
        // An unresponsive shim must not block the others; the next request for it reconnects.
        let _ = tokio::time::timeout(RECOVERY_TIMEOUT, futures::future::join_all(connecting)).await;
        self.sandboxes.lock().await.extend(recovered);
        Ok(hierarchies)
    }

    /// Checks all shims periodically until the backend is dropped.
    async fn monitor_shims(inner: Weak<Self>) {
        loop {
            tokio::time::sleep(SHIM_CHECK_INTERVAL).await;
            let Some(inner) = inner.upgrade() else { return };
            let sandboxes: Vec<_> = inner.sandboxes.lock().await.values().cloned().collect();
            futures::future::join_all(sandboxes.iter().map(|sandbox| sandbox.resume_if_stopped())).await;
        }
    }

    /// Returns the sandbox after connecting to its shim.
    async fn connected(self: &Arc<Self>, id: &str) -> Result<Arc<Sandbox>, Error> {
        let sandbox = self.sandbox(id).await?;
        sandbox.connect().await?;
        Ok(sandbox)
    }

    /// A sandbox, whether or not its shim can be reached.
    async fn sandbox(self: &Arc<Self>, id: &str) -> Result<Arc<Sandbox>, Error> {
        self.ensure_loaded().await?;
        let entry = self.sandboxes.lock().await.get(id).cloned();
        entry.ok_or_else(|| Error::NotFound { kind: "sandbox", id: id.to_owned() })
    }

    /// Acquires the per-sandbox lock.
    async fn lock(&self, id: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock().await;
            locks.retain(|_, lock| lock.strong_count() > 0);
            let existing = locks.get(id).and_then(Weak::upgrade);
            existing.unwrap_or_else(|| {
                let lock = Arc::default();
                locks.insert(id.to_owned(), Arc::downgrade(&lock));
                lock
            })
        };
        lock.lock_owned().await
    }

    async fn run(self: &Arc<Self>, config: SandboxConfig) -> Result<SandboxStatus, Error> {
        let _guard = self.lock(&config.id).await;
        if let Ok(existing) = self.sandbox(&config.id).await {
            let status = existing.status();
            let reject = |cause| Err(system_error(format!("creating sandbox {}", config.id), cause));
            return match status.pid {
                Some(_) if status.config == config => Ok(status),
                Some(_) => reject("a different sandbox with this ID already exists"),
                None => reject("the stopped sandbox must be removed first"),
            };
        }
        let hierarchies = self.ensure_loaded().await?.clone();
        let record = SandboxRecord { hierarchies: Some(hierarchies.clone()), ..self.record(config)? };
        let dir = self.config.root.join(&record.config.id);
        let sandbox = Sandbox::new(dir, record, hierarchies.clone(), self.events.clone());
        let sandbox = Arc::new(sandbox);
        // Held until the sandbox is listed, or removing the last other sandbox would remove this one's cgroups.
        let keep_shared_cgroups = self.cgroup_tree.read().await;
        let created = {
            let (inner, created) = (Arc::clone(self), Arc::clone(&sandbox));
            match blocking(move || inner.create_sandbox(&created)).await {
                Ok(()) => sandbox.connect().await,
                Err(e) => Err(e),
            }
        };
        if let Err(e) = created {
            drop(keep_shared_cgroups);
            // The parent cgroups may have been removed externally.
            self.shares.invalidate();
            self.tear_down(&sandbox).await?;
            return Err(e);
        }
        let status = sandbox.status();
        self.sandboxes.lock().await.insert(sandbox.id().to_owned(), sandbox);
        Ok(status)
    }

    /// Creates the directories, cgroups and shim. Kills leftover processes in the pod's cgroup first, so that the pod
    /// never runs twice.
    fn create_sandbox(&self, sandbox: &Sandbox) -> Result<(), Error> {
        let Sandbox { dir, record, hierarchies, .. } = sandbox;
        let operation = || format!("creating the sandbox of pod {}", sandbox.pod());
        if [record.shim_cgroup(), record.pod_cgroup()]
            .iter()
            .any(|cgroup| hierarchies.may_have_processes(cgroup))
        {
            cleanup::kill_processes(hierarchies, record)?;
        }
        let prepare = || -> io::Result<()> {
            fs::create_dir_all(dir.join("containers"))?;
            record::write(&sandbox_file(dir), record)?;
            hierarchies.create_per_pod(&record.pod_cgroup())?;
            self.shares.prepare(record.pod_cgroup(), || {
                self.shares.apply(hierarchies, &record.cgroup_root)?;
                // Reserve a quarter of the host's PIDs for processes outside pods.
                hierarchies.set_pids_limit(&record.cgroup_root, host_pid_limit() / 4 * 3)?;
                hierarchies.create(&record.shims_cgroup())
            })?;
            hierarchies.apply(&record.pod_cgroup(), &record.config.resources)?;
            hierarchies.limit_huge_pages(&record.pod_cgroup(), &record.config.resources)?;
            hierarchies.create_for_processes(&record.shim_cgroup())
        };
        prepare().map_err(|e| system_error(operation(), e))?;
        self.shims.start(&self.config.shim_command, dir, &sandbox.pod())
    }

    async fn stop(self: &Arc<Self>, id: &str) -> Result<(), Error> {
        match self.sandbox(id).await {
            Ok(sandbox) => sandbox.stop().await,
            Err(Error::NotFound { .. }) => Ok(()),
            Err(e) => Err(e),
        }
    }

    async fn remove(self: &Arc<Self>, id: &str) -> Result<(), Error> {
        let _guard = self.lock(id).await;
        let sandbox = match self.sandbox(id).await {
            Ok(sandbox) => sandbox,
            Err(Error::NotFound { .. }) => return Ok(()),
            Err(e) => return Err(e),
        };
        sandbox.stop().await?;
        self.tear_down(&sandbox).await
    }

    /// Kills a sandbox's processes, deletes its state and unregisters it.
    async fn tear_down(self: &Arc<Self>, sandbox: &Sandbox) -> Result<(), Error> {
        let hierarchies = self.ensure_loaded().await?.clone();
        let (tree, dir, record) = (hierarchies.clone(), sandbox.dir.clone(), sandbox.record.clone());
        // A cleanup that failed on a full disk is retried, and must not write exit records during the removal.
        let mut cleaned_up = sandbox.cleaned_up.lock().await;
        let deletions = Arc::clone(&self.deletions);
        let has_stopped = *cleaned_up;
        blocking(move || {
            if !has_stopped {
                cleanup::kill_processes(&tree, &record)?;
            }
            cleanup::remove_sandbox_state(&tree, &deletions, &dir, &record)
        })
        .await?;
        *cleaned_up = true;
        drop(cleaned_up);
        self.sandboxes.lock().await.remove(sandbox.id());
        self.remove_shared_cgroups(hierarchies).await
    }

    /// Removes the shared parent cgroups if no sandbox remains.
    async fn remove_shared_cgroups(&self, hierarchies: Hierarchies) -> Result<(), Error> {
        if !self.sandboxes.lock().await.is_empty() {
            return Ok(());
        }
        let _tree_guard = self.cgroup_tree.write().await;
        if !self.sandboxes.lock().await.is_empty() {
            return Ok(());
        }
        let root = self.config.cgroup_root.clone();
        self.shares.invalidate();
        blocking(move || {
            hierarchies.remove(&root).map_err(|e| system_error("removing the runtime's cgroup", e))
        })
        .await
    }

    fn record(&self, config: SandboxConfig) -> Result<SandboxRecord, Error> {
        let operation = || format!("creating the sandbox of pod {}/{}", config.namespace, config.name);
        let is_safe_relative = |path: &str| {
            !path.is_empty()
                && Path::new(path).components().all(|c| matches!(c, std::path::Component::Normal(_)))
        };
        if !is_safe_id(&config.id) {
            return Err(system_error(operation(), format!("{:?} is not a valid ID", config.id)));
        }
        if !is_safe_relative(&config.cgroup_parent) {
            return Err(system_error(
                operation(),
                format!("{:?} is not a valid cgroup path", config.cgroup_parent),
            ));
        }
        if let (Some(runtime), Some(_)) = (&config.oci_runtime, config.user_namespace) {
            let cause = format!(
                "stead creates no user namespaces with the handler {}; remove spec.hostUsers or spec.runtimeClassName",
                runtime.handler
            );
            return Err(system_error("cannot enforce spec.hostUsers: false", cause));
        }
        let socket = self.config.run_dir.join(format!("{}.sock", config.id));
        if socket.as_os_str().len() > SOCKET_PATH_LIMIT {
            let cause = format!("the path of its socket is too long: {}", socket.display());
            return Err(system_error(operation(), cause));
        }
        let boot_id = cleanup::boot_id().map_err(|e| system_error("reading the boot ID", e))?;
        let (created_at, cgroup_root) = (Timestamp::now(), self.config.cgroup_root.clone());
        let (protocol, hierarchies) = (PROTOCOL, None);
        let fence = Some(self.config.run_dir.join(fence::FILE));
        Ok(SandboxRecord { config, created_at, boot_id, cgroup_root, socket, protocol, hierarchies, fence })
    }
}

/// Loads all sandbox records. A corrupt record is skipped: the host crashed during creation, so no process is running.
/// Other read errors are fatal, because the sandbox's state is unknown.
fn find_sandboxes(root: &Path) -> io::Result<Vec<(PathBuf, SandboxRecord)>> {
    fs::create_dir_all(root)?;
    let mut sandboxes = Vec::new();
    for entry in fs::read_dir(root)? {
        let dir = entry?.path();
        match record::read(&sandbox_file(&dir)) {
            Ok(Some(record)) => sandboxes.push((dir, record)),
            Ok(None) => {}
            Err(e) if matches!(e.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) => {
                tracing::warn!("skipping a sandbox with a corrupt record: {e}");
            }
            Err(e) => return Err(e),
        }
    }
    Ok(sandboxes)
}

/// Returns the layers of all containers under an [`NativeConfig::root`], including exited ones. Image removal must keep
/// these. Only reads the disk, so it is safe while stead is running.
///
/// # Errors
///
/// Fails if a directory or a container record cannot be read.
pub fn layers_in_use(root: &Path) -> io::Result<HashSet<PathBuf>> {
    let mut layers = HashSet::new();
    let sandboxes = match fs::read_dir(root) {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(layers),
        entries => entries?,
    };
    for sandbox in sandboxes {
        let sandbox = sandbox?.path();
        for id in cleanup::container_ids(&sandbox)? {
            let file = record::container_dir(&sandbox, &id).join("container.json");
            let container: Option<record::ContainerRecord> = record::read(&file)?;
            layers.extend(container.iter().flat_map(|container| container.config.all_layers().cloned()));
        }
    }
    Ok(layers)
}

/// Returns whether any running or stopped sandbox may exist under an [`NativeConfig::root`]. Only reads the disk, like
/// [`layers_in_use`].
pub fn has_sandboxes(root: &Path) -> bool {
    let is_absent =
        |error: &io::Error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory);
    let may_have_record = |entry: io::Result<fs::DirEntry>| {
        !entry.and_then(|entry| sandbox_file(&entry.path()).metadata()).is_err_and(|error| is_absent(&error))
    };
    match fs::read_dir(root) {
        Ok(mut entries) => entries.any(may_have_record),
        Err(error) => !is_absent(&error),
    }
}

#[async_trait]
impl Runtime for NativeRuntime {
    async fn run_pod_sandbox(&self, config: SandboxConfig) -> Result<SandboxStatus, Error> {
        self.run_to_completion(|inner| async move { inner.run(config).await }).await
    }

    async fn stop_pod_sandbox(&self, sandbox: &str) -> Result<(), Error> {
        let id = sandbox.to_owned();
        self.run_to_completion(|inner| async move { inner.stop(&id).await }).await
    }

    async fn remove_pod_sandbox(&self, sandbox: &str) -> Result<(), Error> {
        let id = sandbox.to_owned();
        self.run_to_completion(|inner| async move { inner.remove(&id).await }).await
    }

    async fn wait_for_deletions(&self) {
        self.inner.deletions.wait().await;
    }

    async fn try_sandbox(&self) -> Option<trial::Failure> {
        let command = self.inner.config.shim_command.clone();
        tokio::task::spawn_blocking(move || trial::run(&command)).await.ok()?
    }

    async fn list_pod_sandboxes(&self) -> Result<Vec<SandboxStatus>, Error> {
        self.inner.ensure_loaded().await?;
        Ok(self.inner.sandboxes.lock().await.values().map(|sandbox| sandbox.status()).collect())
    }

    async fn select_pod_sandboxes(
        &self,
        filter: crate::SandboxFilter<'_>,
    ) -> Result<Vec<SandboxStatus>, Error> {
        self.inner.ensure_loaded().await?;
        let sandboxes = self.inner.sandboxes.lock().await;
        let selected = sandboxes.values().filter(|sandbox| filter(&sandbox.record.config));
        Ok(selected.map(|sandbox| sandbox.status()).collect())
    }

    async fn pod_sandbox_status(&self, sandbox: &str) -> Result<Option<SandboxStatus>, Error> {
        self.inner.ensure_loaded().await?;
        Ok(self.inner.sandboxes.lock().await.get(sandbox).map(|sandbox| sandbox.status()))
    }

    async fn create_container(&self, sandbox: &str, config: ContainerConfig) -> Result<(), Error> {
        if !is_safe_id(&config.id) {
            return Err(system_error("creating a container", format!("{:?} is not a valid ID", config.id)));
        }
        let id = sandbox.to_owned();
        self.run_to_completion(|inner| async move { inner.connected(&id).await?.create(config).await }).await
    }

    async fn start_container(&self, sandbox: &str, container: &str) -> Result<(), Error> {
        self.inner.connected(sandbox).await?.start(container).await
    }

    async fn signal_container(&self, sandbox: &str, container: &str, signal: i32) -> Result<(), Error> {
        self.inner.connected(sandbox).await?.signal(container, signal).await
    }

    async fn remove_container(&self, sandbox: &str, container: &str) -> Result<(), Error> {
        let (id, container) = (sandbox.to_owned(), container.to_owned());
        self.run_to_completion(|inner| async move {
            match inner.connected(&id).await {
                Ok(sandbox) => sandbox.remove(&container).await,
                Err(Error::NotFound { .. }) => Ok(()),
                Err(e) => Err(e),
            }
        })
        .await
    }

    async fn containers(&self, sandbox: &str) -> Result<Vec<ContainerStatus>, Error> {
        self.inner.connected(sandbox).await?.statuses().await
    }

    async fn update_container_resources(
        &self,
        sandbox: &str,
        container: &str,
        resources: Resources,
        annotations: BTreeMap<String, String>,
    ) -> Result<(), Error> {
        let (id, container) = (sandbox.to_owned(), container.to_owned());
        self.run_to_completion(|inner| async move {
            inner.connected(&id).await?.update(&container, resources, annotations).await
        })
        .await
    }

    async fn update_pod_sandbox_resources(&self, sandbox: &str, resources: Resources) -> Result<(), Error> {
        self.inner.connected(sandbox).await?.update_pod(resources).await
    }

    async fn enforce_fence_deadline(&self) -> Result<Vec<String>, Error> {
        self.inner.ensure_loaded().await?;
        let sandboxes: Vec<_> = self.inner.sandboxes.lock().await.values().cloned().collect();
        let results =
            futures::future::join_all(sandboxes.iter().map(|sandbox| sandbox.enforce_fence_deadline())).await;
        Ok(sandboxes
            .iter()
            .zip(results)
            .filter(|(_, enforces)| !enforces)
            .map(|(sandbox, _)| sandbox.pod())
            .collect())
    }

    async fn set_cpu_shares(&self, groups: BTreeMap<String, u64>) -> Result<(), Error> {
        let hierarchies = self.inner.ensure_loaded().await?.clone();
        let inner = Arc::clone(&self.inner);
        inner.shares.set(groups);
        blocking(move || {
            let applied = inner.shares.apply(&hierarchies, &inner.config.cgroup_root);
            applied.map_err(|e| system_error("setting CPU shares", e))
        })
        .await
    }

    async fn pod_sandbox_stats(&self, sandbox: &str) -> Result<PodUsage, Error> {
        self.inner.connected(sandbox).await?.usage().await
    }

    async fn list_pod_sandbox_metrics(&self) -> Result<BTreeMap<String, SandboxMetrics>, Error> {
        self.inner.ensure_loaded().await?;
        let sandboxes: Vec<_> = self.inner.sandboxes.lock().await.values().cloned().collect();
        blocking(move || Ok(Sandbox::read_metrics(&sandboxes))).await
    }

    async fn freeze_pod_sandbox(&self, sandbox: &str) -> Result<FreezeGuard, Error> {
        self.inner.connected(sandbox).await?.freeze().await
    }

    async fn was_frozen_since(&self, sandbox: &str, since: std::time::Instant) -> bool {
        self.inner.sandbox(sandbox).await.is_ok_and(|sandbox| sandbox.was_frozen_since(since))
    }

    async fn writable_layers(&self, sandbox: &str) -> Result<BTreeMap<String, PathBuf>, Error> {
        Ok(self.inner.connected(sandbox).await?.writable_layers())
    }

    async fn exec(&self, sandbox: &str, container: &str, config: ExecConfig) -> Result<i32, Error> {
        self.inner.connected(sandbox).await?.exec(container, config).await
    }

    async fn attach(
        &self,
        sandbox: &str,
        container: &str,
        config: AttachConfig,
    ) -> Result<AttachSession, Error> {
        self.inner.connected(sandbox).await?.attach(container, config).await
    }

    async fn port_forward(&self, sandbox: &str, port: u16) -> Result<TcpStream, Error> {
        self.inner.connected(sandbox).await?.port_forward(port).await
    }

    fn events(&self) -> broadcast::Receiver<RuntimeEvent> {
        self.inner.events.subscribe()
    }
}
