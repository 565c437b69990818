//! The barrier that freezes pods on several nodes together.
//!
//! The leader sends each node a [`Request`] and then each [`Step`] in turn, and waits for a [`Response`] from all nodes
//! in between. **Invariant: if [`Frozen::thaw`] succeeds, all pods were frozen from the return of [`freeze`] until that
//! call.** Their volumes were then in a state that a power failure of all nodes could have left. A node thaws its pods
//! when the stream ends or the request's limit expires.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::{fmt, io};

use futures::future::{join_all, try_join_all};
use node_rpc::{receive, send};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use crate::service::{NodeServices, ServiceStream};

/// The timeout of steps that wait for hooks. Each hook has its own, shorter timeout.
const HOOKS_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The timeout of all other steps.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The pods to freeze on one node. The node responds once no other freeze is running hooks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The namespace of the PVCs and pods.
    pub namespace: String,
    /// The PVCs that must not change. All pods that mount them are frozen.
    pub claims: BTreeSet<String>,
    /// The uids of further pods, which would otherwise treat the frozen ones as failed.
    pub peers: BTreeSet<String>,
    /// The time after which the node thaws the pods by itself.
    pub limit: Duration,
    /// Whether CSI drivers take snapshots during the freeze. The node then flushes the volumes, and reads nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_for_driver: bool,
}

/// The steps of a freeze, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Run the `before-snapshot` hooks.
    Prepare,
    /// Freeze the pods.
    Freeze,
    /// Thaw the pods. Fails if they did not stay frozen.
    Thaw,
    /// Run the `after-snapshot` hooks.
    Finish,
}

/// A node's response to a request or step. After an error, the node thaws its pods and closes the stream.
pub type Response = Result<(), (FreezeErrorKind, String)>;

/// The cause of a failed freeze.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FreezeErrorKind {
    /// The node is down or did not respond.
    Unreachable,
    /// A hook failed, or a pod's annotations are invalid.
    Hook,
    /// The request's limit expired.
    Expired,
    /// The node predicts that the limit would expire, and has frozen nothing.
    TooLong,
    /// A pod could not be frozen, or started or stopped during the freeze.
    #[serde(other)]
    Interrupted,
}

/// A failed freeze. Data that was copied during it may be inconsistent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FreezeError {
    /// The node on which it failed.
    pub node: String,
    /// The cause.
    pub kind: FreezeErrorKind,
    /// A sentence for the user.
    pub message: String,
}

impl FreezeError {
    /// Returns whether an immediate retry may succeed.
    pub fn is_transient(&self) -> bool {
        matches!(self.kind, FreezeErrorKind::Expired | FreezeErrorKind::Interrupted)
    }
}

impl fmt::Display for FreezeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for FreezeError {}

/// A node that takes part in a freeze.
struct Participant {
    node: String,
    stream: ServiceStream,
}

impl Participant {
    async fn call(&mut self, message: &impl Serialize, limit: Duration) -> Result<(), FreezeError> {
        let Self { node, stream } = self;
        let exchange = async {
            // A node that has given up has already sent the reason, and closed its end.
            let sent = send(stream, message).await;
            match receive::<Response>(stream).await? {
                Ok(()) => sent.map(Ok),
                failed => Ok(failed),
            }
        };
        let response = timeout(limit, exchange).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let response = response.unwrap_or_else(|error: io::Error| {
            Err((
                FreezeErrorKind::Unreachable,
                format!("node {node} stopped responding during the freeze: {error}"),
            ))
        });
        response.map_err(|(kind, message)| FreezeError { node: node.clone(), kind, message })
    }
}

/// Pods that are frozen. Dropping it thaws them.
pub struct Frozen {
    participants: Vec<Participant>,
    since: Instant,
}

/// Runs the hooks and freezes the pods of each node's request. An unreachable node that has only peers is skipped.
///
/// # Errors
///
/// Fails if any other node fails. All pods are then thawed.
pub async fn freeze(
    nodes: &dyn NodeServices,
    requests: BTreeMap<String, Request>,
) -> Result<Frozen, FreezeError> {
    let mut participants = Vec::new();
    // A request locks the node's hooks. Locking in name order prevents deadlocks between concurrent freezes.
    for (node, request) in requests {
        let opened = timeout(STEP_TIMEOUT, nodes.open(&node, node_rpc::services::FREEZE)).await;
        let mut participant = match opened.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(stream) => Participant { node, stream },
            Err(_) if request.claims.is_empty() => continue,
            Err(error) => {
                return Err(FreezeError {
                    node,
                    kind: FreezeErrorKind::Unreachable,
                    message: error.to_string(),
                });
            }
        };
        participant.call(&request, HOOKS_TIMEOUT).await?;
        participants.push(participant);
    }
    try_join_all(participants.iter_mut().map(|node| node.call(&Step::Prepare, HOOKS_TIMEOUT))).await?;
    let since = Instant::now();
    try_join_all(participants.iter_mut().map(|node| node.call(&Step::Freeze, STEP_TIMEOUT))).await?;
    Ok(Frozen { participants, since })
}

impl Frozen {
    /// Thaws the pods, waits for their hooks, and returns the duration of the freeze.
    ///
    /// # Errors
    ///
    /// Fails unless every node confirms that its pods stayed frozen.
    pub async fn thaw(mut self) -> Result<Duration, FreezeError> {
        try_join_all(self.participants.iter_mut().map(|node| node.call(&Step::Thaw, STEP_TIMEOUT))).await?;
        let duration = self.since.elapsed();
        // The copies are valid regardless. Nodes report failed hooks as events.
        join_all(self.participants.iter_mut().map(|node| node.call(&Step::Finish, HOOKS_TIMEOUT))).await;
        Ok(duration)
    }
}
