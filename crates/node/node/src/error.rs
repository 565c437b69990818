//! The errors of the node agent.

/// A node error, displayed as one sentence.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API server rejected the node's registration.
    #[error("node {name} cannot register: {source}")]
    Register {
        /// The node's name.
        name: String,
        /// The API error.
        source: kube::Error,
    },
    /// The server did not assign a pod CIDR to the node.
    #[error("the server assigned no pod CIDR to node {name}: specify a free one with --pod-cidr")]
    NoPodCidr {
        /// The node's name.
        name: String,
    },
    /// The Node has another provider ID than the configured one.
    #[error(
        "--provider-id {requested} differs from the spec.providerID of node {name}, which cannot change: start with \
         --provider-id {current}, or register the node again (see \"Provider IDs\" in the manual)"
    )]
    ProviderId {
        /// The node's name.
        name: String,
        /// The Node's ID.
        current: String,
        /// The configured ID.
        requested: String,
    },
    /// The size of the host's memory is unknown.
    #[error("cannot read the size of the memory from /proc/meminfo: {0}")]
    Memory(#[source] std::io::Error),
    /// The pods from before the restart cannot be listed.
    #[error("cannot recover existing pods: {0}")]
    Recover(#[source] runtime::Error),
    /// The pod is not on this node.
    #[error("pod {namespace}/{name} is not on this node")]
    NoSuchPod {
        /// The pod's namespace.
        namespace: String,
        /// The pod's name.
        name: String,
    },
    /// The requested run of the container does not exist.
    #[error("{0}")]
    NotStarted(String),
    /// No more exec or attach sessions are admitted.
    #[error(
        "{scope} has reached its limit of {limit} open exec and attach sessions: close some and try again"
    )]
    TooManySessions {
        /// The pod or the node.
        scope: String,
        /// The session limit.
        limit: usize,
    },
    /// The container runtime failed.
    #[error("{0}")]
    Runtime(runtime::Error),
    /// An I/O operation failed.
    #[error("{doing}: {source}")]
    Io {
        /// The failed operation.
        doing: &'static str,
        /// The underlying error.
        source: std::io::Error,
    },
}

pub(crate) fn is_not_found(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 404)
}

pub(crate) fn is_conflict(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 409)
}

/// The reason why a volume cannot be set up yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("MountVolume.SetUp failed for volume \"{volume}\": {reason}")]
pub(crate) struct VolumeNotReady {
    pub(crate) volume: String,
    pub(crate) reason: String,
}
