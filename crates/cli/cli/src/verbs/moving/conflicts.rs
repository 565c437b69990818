//! Rejects a move that conflicts with the state of either StatefulSet.

use cluster_move::state::{Phase, State, replicas};
use serde_json::Value;

use super::site::Site;
use crate::error::Error;

/// Rejects the move if either StatefulSet conflicts with it.
pub(super) fn check_conflicts(
    source: &Site,
    destination: &Site,
    set: &Value,
    at_destination: Option<&Value>,
) -> Result<(), Error> {
    let name = &source.set;
    if source.id() == destination.id() {
        return Err(Error::plain(format!(
            "statefulset/{name} is in {} already: choose another cluster, or another namespace with --to-namespace",
            destination.describe()
        )));
    }
    let state = State::from_set(set);
    let (phase, other) = state.as_ref().map_or((None, ""), |state| (Some(state.phase), &state.other));
    match phase {
        Some(Phase::Receiving | Phase::Joining) => {
            return Err(Error::plain(format!(
                "statefulset/{name} in {} has not received all its data yet: first finish or undo its move \
                 from {other}",
                source.describe()
            )));
        }
        Some(Phase::Copying | Phase::Stopped | Phase::Moved | Phase::Leaving)
            if state.as_ref().is_some_and(|state| state.other_id != destination.id()) =>
        {
            return Err(Error::plain(format!(
                "statefulset/{name} is being moved to {other}: first finish that move, or end it with --undo"
            )));
        }
        _ => {}
    }
    if phase == Some(Phase::Moved)
        && replicas(set) > 0
        && at_destination.is_some_and(|at_destination| replicas(at_destination) > 0)
    {
        return Err(Error::plain(format!(
            "statefulset/{name} is running in both clusters, and their data diverges: scale the outdated \
             one to 0 (stead scale sts/{name} --replicas=0), and move the other one"
        )));
    }
    if matches!(phase, None | Some(Phase::Arrived)) && replicas(set) == 0 {
        return Err(Error::plain(format!(
            "statefulset/{name} has no replicas, so its PVCs cannot be determined: scale it up first"
        )));
    }
    let Some(at_destination) = at_destination else { return Ok(()) };
    match State::from_set(at_destination) {
        Some(other) if other.other_id == source.id() && replicas(at_destination) == 0 => Ok(()),
        // The move completed but its final response was lost, or the replicas are split across both clusters.
        Some(other)
            if other.other_id == source.id() && matches!(phase, Some(Phase::Moved | Phase::Leaving)) =>
        {
            Ok(())
        }
        _ => Err(Error::plain(format!(
            "statefulset/{name} exists in {}, and does not belong to this move: choose another namespace \
             with --to-namespace, or delete that StatefulSet, which can delete its PVCs and their data",
            destination.describe()
        ))),
    }
}
