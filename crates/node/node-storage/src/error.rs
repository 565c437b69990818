//! The errors of the services. The leader receives them as text, because nodes of any release may send them.

use std::io;

use serde::Serialize;
use tunnel::service::ServiceStream;
use volumes::VolumeError;

/// The reason why a service has refused or failed a request. The fields are the names of objects.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants")]
pub enum Error {
    #[error("volume {0} is not bound to a PVC")]
    Unbound(String),
    #[error("pod {pod} still uses volume {volume}")]
    UsedByPod { pod: String, volume: String },
    #[error("a pod's processes still use volume {0}")]
    UsedByProcesses(String),
    #[error("volume {0} is being moved")]
    Locked(String),
    #[error("the node has not observed the restore yet")]
    NotHeld,
    #[error("the replica of volume {0} changed before its activation")]
    ReplicaChanged(String),
    #[error("pods that mount the volume are starting faster than they can be frozen")]
    KeepStarting,
    #[error("a pod that mounts the volume started, stopped or resumed during the copy")]
    Thawed,
    #[error(transparent)]
    NotWritable(#[from] storage_plan::placement::MountError),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Replica(#[from] volume_sync::Error),
    /// The container runtime, a hook or a CSI driver has failed.
    #[error("{0}")]
    Machine(Box<dyn std::error::Error + Send + Sync>),
}

impl Error {
    /// Wraps an error of a [`crate::Machine`].
    pub fn machine(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Machine(error.into())
    }
}

/// Sends a result as `Result<T, String>`.
pub(crate) async fn respond<T: Serialize + Sync>(
    stream: &mut ServiceStream,
    result: Result<T, Error>,
) -> io::Result<()> {
    node_rpc::send(stream, &result.map_err(|error| error.to_string())).await
}
