//! The knowledge that a running node has from the API. Commands work on the volumes without it.

use std::fmt::Debug;
use std::sync::Arc;

use crate::{VolumeError, VolumeSpec, Volumes};

/// A node's view of the PVs.
pub trait Cluster: Debug + Send + Sync {
    /// Returns the specification that the API has for the volume or snapshot with this name.
    fn spec(&self, name: &str) -> Option<VolumeSpec>;

    /// Checks that this node has the writable copy of a volume, if that has a PV.
    ///
    /// # Errors
    ///
    /// Returns the reason why a pod could not mount it.
    fn check_writable(&self, volumes: &Volumes, name: &str) -> Result<(), String>;
}

impl Volumes {
    /// Has all handles check captures against the cluster, and rebuild damaged records from it.
    pub fn set_cluster(&self, cluster: Arc<dyn Cluster>) {
        *self.table.cluster.lock() = Some(cluster);
    }

    pub(crate) fn cluster(&self) -> Option<Arc<dyn Cluster>> {
        self.table.cluster.lock().clone()
    }

    /// Checks that a volume may be captured. A copy of outdated data would pass for the newest one.
    pub(crate) fn check_writable(&self, name: &str) -> Result<(), VolumeError> {
        let Some(cluster) = self.cluster() else { return Ok(()) };
        cluster.check_writable(self, name).map_err(|reason| VolumeError::NotWritable { reason })
    }
}
