//! The services through which the leader changes a node's volumes, with their locks and guards.
//!
//! [`placement`] decides which copy is writable, [`replace`] exchanges a volume's data for a restore, [`files`] reads
//! and writes single files, [`freeze`] pauses the writers of a copy, and [`disk_health`] stops those of a failed disk.
//! The crate knows pods only through [`Machine`], so the storage simulator runs it unchanged. It does not provision
//! volumes.
//!
//! **Invariant: a volume's data is replaced, set aside or handed over only while no process uses it, and no pod can
//! start on it.**

mod cluster;
pub mod comparison;
pub mod disk_health;
mod error;
pub mod files;
pub mod freeze;
mod machine;
pub mod placement;
pub mod replace;
mod writers;

use std::path::PathBuf;
use std::sync::Arc;

use informers::Informers;
use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::storage::provisioner::is_provisioned_by_stead;
use volumes::Volumes;

pub use error::Error;
pub use machine::{ExternalData, FrozenPod, Machine, Workers};
pub use writers::{GroupWriters, PodWriters};

/// The state that a node's services share.
pub struct Storage {
    node: String,
    informers: Arc<Informers>,
    volumes: Arc<Volumes>,
    sessions: placement::Sessions,
    replacements: replace::Locks,
    /// Held while single files of a volume are being replaced.
    file_commits: replace::Locks,
    /// Serializes freezes that run pod hooks. Otherwise a pod could resume writing after one copy while another is
    /// still running.
    hooks_lock: Arc<tokio::sync::Mutex<()>>,
    last_freezes: freeze::LastFreezes,
    database_changes: freeze::DatabaseChanges,
    comparisons: tokio::sync::Semaphore,
}

impl Storage {
    /// Creates the state of the node with this name.
    pub fn new(node: &str, informers: Arc<Informers>, volumes: Arc<Volumes>) -> Self {
        volumes.set_cluster(Arc::new(cluster::View {
            node: node.to_owned(),
            informers: Arc::clone(&informers),
        }));
        Self {
            node: node.to_owned(),
            informers,
            volumes,
            sessions: placement::Sessions::default(),
            replacements: replace::Locks::default(),
            file_commits: replace::Locks::default(),
            hooks_lock: Arc::default(),
            last_freezes: freeze::LastFreezes::default(),
            database_changes: freeze::DatabaseChanges::default(),
            comparisons: tokio::sync::Semaphore::new(comparison::MAX_CONCURRENT),
        }
    }

    /// Waits until no freeze is between its hooks, and keeps others from running theirs.
    pub async fn lock_hooks(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.hooks_lock).lock_owned().await
    }

    /// Waits for a commit of single files that has passed its checks. The caller has made later ones fail them.
    async fn wait_for_file_commit(&self, volume: &str) {
        drop(self.file_commits.of(volume).lock_owned().await);
        // Neither a copy nor later data may meet a database that a crash has left partly replaced.
        let name = volume.to_owned();
        if let Err(error) = self.on_disk(move |volumes| volumes.finish_file_changes(&name)).await {
            tracing::warn!(volume, %error, "cannot complete a change of files");
        }
    }

    /// Runs blocking work on the disk.
    async fn on_disk<T: Send + 'static>(&self, work: impl FnOnce(&Volumes) -> T + Send + 'static) -> T {
        let volumes = Arc::clone(&self.volumes);
        blocking(move || work(&volumes)).await
    }
}

/// Returns the path of a statically provisioned `local` or `hostPath` volume.
pub fn static_volume_path(volume: &PersistentVolume) -> Option<PathBuf> {
    if is_provisioned_by_stead(volume) {
        return None;
    }
    let spec = volume.spec.as_ref()?;
    let path =
        spec.local.as_ref().map(|local| &local.path).or(spec.host_path.as_ref().map(|host| &host.path))?;
    Some(PathBuf::from(path))
}

/// Runs blocking work on the thread pool, and propagates its panic.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops this task too.
        Err(Err(_)) => std::future::pending().await,
    }
}
