//! The parts of a node that the services need.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use plan_core::{Key, ObjectRef};

use crate::{Error, Storage};

/// A frozen pod, which resumes when this is dropped. It resolves if the pod is thawed before that.
pub type FrozenPod = BoxFuture<'static, ()>;

/// The processes of a node's pods, and the volumes that stead did not provision. Pods are named by their UIDs.
pub trait Machine: Send + Sync {
    /// Returns the state of the services.
    fn storage(&self) -> &Storage;

    /// Returns the pods whose processes may use a PVC, including those that the API no longer has.
    fn users<'a>(&'a self, claim: &'a Key) -> BoxFuture<'a, Result<Vec<String>, Error>>;

    /// Kills the processes of those pods, and returns once they have exited.
    fn stop_users<'a>(&'a self, claim: &'a Key) -> BoxFuture<'a, Result<(), Error>>;

    /// Returns whether a pod has containers.
    fn has_containers<'a>(&'a self, pod: &'a str) -> BoxFuture<'a, bool>;

    /// Freezes a pod, unless it has not started yet or has terminated.
    fn freeze<'a>(&'a self, pod: &'a str) -> BoxFuture<'a, Result<Option<FrozenPod>, Error>>;

    /// Runs a pod's `before-snapshot`, if it has one.
    fn run_before_hook<'a>(&'a self, pod: &'a Pod) -> BoxFuture<'a, Result<(), Error>>;

    /// Runs a pod's `after-snapshot`, if it has one. A failure is an event on `event_target`.
    fn run_after_hook<'a>(&'a self, pod: &'a Pod, event_target: &'a ObjectRef) -> BoxFuture<'a, ()>;

    /// Returns the path at which pods use a CSI volume.
    fn published_path(&self, volume: &str) -> Option<PathBuf>;

    /// Opens a static or CSI volume for writing. Returns `None` for any other.
    fn open_external(
        self: Arc<Self>,
        volume: Arc<PersistentVolume>,
    ) -> BoxFuture<'static, Result<Option<Box<dyn ExternalData>>, Error>>;
}

/// The open data of a volume that stead did not provision.
pub trait ExternalData: Send {
    /// Returns its directory or device.
    fn path(&self) -> &Path;

    /// Releases it, and waits for that.
    fn close(self: Box<Self>) -> BoxFuture<'static, ()>;
}

/// The tasks that start and stop a node's pods.
pub trait Workers: Send + Sync {
    /// Waits until none of them has a PVC mounted. Returns the name of a pod that still has after `timeout`.
    fn wait_for_release<'a>(&'a self, claim: &'a Key, timeout: Duration) -> BoxFuture<'a, Option<String>>;

    /// Has the pods that wait for a PVC try again.
    fn wake(&self, claim: &Key);
}
