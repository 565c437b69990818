//! The final sync of an orderly shutdown.
//!
//! The node reports [`CONDITION`] before it stops its pods, and again afterwards. The leader then syncs and records the
//! condition's message in `status.finalSync`, for which the node waits. No step compares the clocks of two machines.
//! **Invariant: after an orderly shutdown, only a copy with the final sync is promoted automatically.**

use plan_core::nodes::{condition, is_ready};
use plan_core::objects::guarded_status_patch;
use plan_core::{Action, World};
use serde_json::json;

use super::StandbyCopy;
use crate::placement::home;

/// The type of the Node condition, which exists only during a shutdown.
pub const CONDITION: &str = "ShuttingDown";
/// The condition's reason while pods may still write.
pub const STOPPING_PODS: &str = "StoppingPods";
/// The condition's reason once no pod can write. The message is then unique to this shutdown.
pub const PODS_STOPPED: &str = "PodsStopped";
/// The reason of the Ready condition at the end of `stead down`.
const DOWN: &str = "SteadIsDown";

/// The state of the node of a copy's volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source<'w> {
    Running,
    StoppingPods,
    /// The pods have stopped in the shutdown with this identifier.
    PodsStopped(&'w str),
    Down,
    /// The node does not respond, or is not visible.
    Unknown,
}

impl<'w> Source<'w> {
    pub(super) fn of(world: &'w World, copy: &StandbyCopy) -> Self {
        let volume = world.volumes.get("", &copy.spec.volume_name);
        let Some(node) = volume.and_then(|volume| world.nodes.get("", home(world, volume))) else {
            return Self::Unknown;
        };
        let has_reason =
            |kind, reason| condition(node, kind).is_some_and(|found| found.reason.as_deref() == Some(reason));
        match condition(node, CONDITION) {
            Some(found) if has_reason(CONDITION, PODS_STOPPED) => {
                Self::PodsStopped(found.message.as_deref().unwrap_or_default())
            }
            Some(_) => Self::StoppingPods,
            None if is_ready(node) => Self::Running,
            None if has_reason("Ready", DOWN) => Self::Down,
            None => Self::Unknown,
        }
    }

    pub(super) fn shutdown_id(self) -> Option<&'w str> {
        if let Self::PodsStopped(id) = self { Some(id) } else { None }
    }
}

/// Returns the current values of `status.sourceShutDown` and `status.finalSync`.
fn observe<'c>(world: &World, copy: &'c StandbyCopy) -> (bool, Option<&'c str>) {
    let synced = copy.status.final_sync.as_deref();
    match Source::of(world, copy) {
        Source::Running => (false, None),
        Source::StoppingPods => (true, None),
        Source::PodsStopped(id) => (true, synced.filter(|synced| *synced == id)),
        Source::Down => (true, synced),
        Source::Unknown => (copy.status.source_shut_down, synced),
    }
}

/// Returns whether the volume's node was shut down with writes that the copy may lack.
pub fn lacks_final_sync(world: &World, copy: &StandbyCopy) -> bool {
    observe(world, copy) == (true, None)
}

/// Records the shutdown in the copy, because the Node's conditions are overwritten once it stops responding.
pub(super) fn record(world: &World, copy: &StandbyCopy) -> Option<Action> {
    let (is_shut_down, synced) = observe(world, copy);
    ((is_shut_down, synced) != (copy.status.source_shut_down, copy.status.final_sync.as_deref()))
        .then(|| guarded_status_patch(copy, &json!({"sourceShutDown": is_shut_down, "finalSync": synced})))
}

/// The state of a final sync, as seen by the node that waits for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FinalSync {
    /// The copy has all writes.
    Complete,
    /// The leader is syncing.
    Running,
    /// The sync makes no progress for this reason, which may pass.
    Failing(String),
    /// The copy's node is down.
    TargetDown,
}

impl FinalSync {
    /// Returns the state of a copy in the shutdown `id`.
    pub fn of(world: &World, copy: &StandbyCopy, id: &str) -> Self {
        let status = &copy.status;
        if status.final_sync.as_deref() == Some(id) {
            Self::Complete
        } else if !world.nodes.get("", &copy.spec.node_name).is_some_and(|node| is_ready(node)) {
            Self::TargetDown
        } else if !status.source_shut_down {
            Self::Failing("the leader has not started it".to_owned())
        } else if status.message.is_empty() {
            Self::Running
        } else {
            Self::Failing(status.message.clone())
        }
    }
}
