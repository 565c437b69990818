//! The dependencies that all operations share.

use std::path::PathBuf;
use std::sync::Arc;

use apimachinery::inject::Clock;
use informers::{Clients, Executor, Informers, Recorder};
use jiff::Timestamp;
use plan_core::{EventType, ObjectRef, World};
use serde_json::{Value, json};
use storage_plan::backup::ancestry::Stamp;
use storage_plan::operation::HasStatus;
use storage_plan::protection::Usage;
pub(crate) use storage_plan::restore::CONTROLLER_USER;
use tokio::sync::{Mutex, watch};
use tunnel::service::NodeServices;

/// Returns the current settings in the format of a settings file.
pub type ExportSettings = Box<dyn Fn() -> String + Send + Sync>;

/// The leader's access to the API, the nodes and its data directory.
pub struct Context {
    /// The controller's own client, which has all permissions.
    pub client: kube::Client,
    /// The clients of other users.
    pub clients: Clients,
    /// The cache that the planners also use.
    pub informers: Arc<Informers>,
    /// Executes actions through `client`.
    pub executor: Executor,
    /// Opens streams to nodes.
    pub nodes: Arc<dyn NodeServices>,
    /// The leader's data directory.
    pub data_dir: PathBuf,
    /// The leader's node name.
    pub host: String,
    /// The leader's settings, for a disaster recovery.
    pub settings: ExportSettings,
    /// Held while the key files of a repository change, because two creations would write conflicting ones.
    pub(crate) initializing: Arc<Mutex<()>>,
    /// The stamp of the last backup of this term.
    pub(crate) last_stamp: Mutex<Option<Stamp>>,
    /// The last measurement of the disks and volumes.
    pub(crate) usage: parking_lot::Mutex<Usage>,
    /// The last backups of the PVCs, for the list of deleted workloads.
    pub(crate) listings: parking_lot::Mutex<crate::restore_points::Listings>,
    pub(crate) moves: crate::volume_moves::Shared,
    pub(crate) clock: Clock,
    recorder: Recorder,
    changed: watch::Sender<()>,
}

impl Context {
    /// Creates the context of one term of a leader.
    pub fn new(
        clients: Clients,
        informers: Arc<Informers>,
        nodes: Arc<dyn NodeServices>,
        data_dir: PathBuf,
        host: String,
        settings: ExportSettings,
        clock: Clock,
    ) -> Arc<Self> {
        let client = clients.for_user(CONTROLLER_USER);
        let recorder = Recorder::new(client.clone(), "backup-controller", &host, clock.clone());
        let executor = Executor::new(client.clone(), Arc::clone(&informers), recorder.clone());
        let changed = watch::Sender::new(());
        let sender = changed.clone();
        // Sending fails at no cost while no operation is waiting.
        informers.on_change(move |_, _| sender.send(()).unwrap_or_default());
        Arc::new(Self {
            moves: crate::volume_moves::Shared::new(&clients, &informers, &host, &clock),
            client,
            clients,
            informers,
            executor,
            nodes,
            data_dir,
            host,
            settings,
            initializing: Arc::default(),
            last_stamp: Mutex::default(),
            usage: parking_lot::Mutex::default(),
            listings: parking_lot::Mutex::default(),
            clock,
            recorder,
            changed,
        })
    }

    /// Returns the current time.
    pub fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// Merges `status` into an object's status. The world has the result on return.
    ///
    /// # Errors
    ///
    /// Fails if the object with this uid no longer exists, or the API rejects the write.
    pub async fn patch_status(&self, object: &ObjectRef, status: Value) -> crate::Result<()> {
        let patch = json!({"metadata": {"uid": object.uid}, "status": status});
        Ok(self.executor.patch_status(object, &patch).await?)
    }

    /// Returns the latest version of an object, or the object itself if it has been deleted.
    pub(crate) fn latest<O: HasStatus>(&self, object: &Arc<O>) -> Arc<O> {
        Arc::clone(object.latest(&self.informers.world()).unwrap_or(object))
    }

    /// Writes the fields that `change` modifies in an object's latest status. The world has the result on return.
    pub(crate) async fn update_status<O: HasStatus>(
        &self,
        object: &O,
        change: impl FnOnce(&mut O::Status),
    ) -> crate::Result<()> {
        let latest = object.latest(&self.informers.world()).cloned();
        Ok(self.executor.execute(&latest.as_deref().unwrap_or(object).update(change)).await?)
    }

    /// Waits until `check` returns a value.
    pub async fn wait_for<T>(&self, mut check: impl FnMut(&World) -> Option<T>) -> T {
        let mut changes = self.changed.subscribe();
        loop {
            if let Some(value) = check(&self.informers.world()) {
                return value;
            }
            // The channel stays open, because `self` has a sender.
            let _ = changes.changed().await;
        }
    }

    /// Returns the ID that distinguishes this cluster's backups from others in a repository.
    pub fn cluster_id(&self) -> String {
        self.ancestry().cluster
    }

    /// Records an event.
    pub fn event(&self, object: &ObjectRef, event_type: EventType, reason: &str, message: &str) {
        self.recorder.record(object, event_type, reason, message);
    }
}
