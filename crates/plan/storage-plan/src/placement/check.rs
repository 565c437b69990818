//! The invariant checker for every step that gives up a copy of a volume, or lets pods mount one.
//!
//! A PV points only at data whose node has recorded itself as the owner, and only once the previous node can no longer
//! mount its copy. After a reset, another node's record stands for that of a lost owner. Only complete replicas are
//! activated, and never over a volume. A copy is discarded or begins to expire only if another has all its writes, and
//! the copy that a PV points at is never removed.
//!
//! A node's command carries only [`CheckedSteps`], and only [`write`] turns a [`Transition`] into a write.

mod location;
mod steps;
#[cfg(test)]
mod tests;

use k8s_openapi::api::core::v1::PersistentVolume;
use plan_core::objects::guarded_patch;
use plan_core::storage::provisioner::is_provisioned_by_stead;
use plan_core::{Action, World};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Copies, DiskStep, Location, Obstacle, Repair, Transition, home};

/// Steps that violate no invariant. The default has none, so its command only reads the node's copy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CheckedSteps(Vec<DiskStep>);

impl CheckedSteps {
    /// Checks steps for the named volume on `node`, given the copies of the nodes that responded.
    ///
    /// # Errors
    ///
    /// Returns [`Obstacle::Unsafe`] with the first violation.
    pub fn new(
        world: &World,
        volume: &str,
        copies: &Copies,
        node: &str,
        steps: Vec<DiskStep>,
    ) -> Result<Self, Obstacle> {
        refuse_first(steps::violations(world, volume, copies, node, &steps))?;
        Ok(Self(steps))
    }

    /// Returns the steps.
    pub fn into_steps(self) -> Vec<DiskStep> {
        self.0
    }
}

/// Returns the write that makes a transition.
///
/// # Errors
///
/// Returns [`Obstacle::Unsafe`] with the first violation.
pub fn write(
    world: &World,
    volume: &PersistentVolume,
    copies: &Copies,
    transition: &Transition,
) -> Result<Action, Obstacle> {
    let bound = Bound::new(world, volume, copies);
    refuse_first(location::transition_violations(&bound, transition))?;
    Ok(guarded_patch(volume, json!({"metadata": {"annotations": transition.annotations(&bound.location)}})))
}

/// Returns the invariants that a step for the named volume would violate; empty if it is safe to execute.
pub fn violations(world: &World, volume: &str, copies: &Copies, repair: &Repair) -> Vec<String> {
    match (repair, Bound::find(world, volume, copies)) {
        (Repair::Wait(_), _) => Vec::new(),
        (Repair::Disk(node, steps), _) => steps::violations(world, volume, copies, node, steps),
        (_, None) => vec!["writes to a PV that stead has not provisioned".to_owned()],
        (Repair::PointAt(owner), Some(bound)) => location::point_at_violations(&bound, owner),
        (Repair::Locate(transition), Some(bound)) => location::transition_violations(&bound, transition),
        (Repair::Write(action), Some(_)) if updates_standby_copy(action) => Vec::new(),
        (Repair::Write(_), Some(_)) => vec!["writes something other than a StandbyCopy".to_owned()],
    }
}

fn updates_standby_copy(action: &Action) -> bool {
    match action {
        Action::Create(object) => object["kind"] == "StandbyCopy",
        Action::Patch { target, .. } | Action::PatchStatus { target, .. } => target.kind == "StandbyCopy",
        _ => false,
    }
}

fn refuse_first(violations: Vec<String>) -> Result<(), Obstacle> {
    violations.into_iter().next().map_or(Ok(()), |violation| Err(Obstacle::Unsafe(violation)))
}

/// A volume that has a PV.
struct Bound<'a> {
    world: &'a World,
    volume: &'a PersistentVolume,
    location: Location,
    copies: &'a Copies,
    /// The node that the PV points at.
    home: &'a str,
}

impl<'a> Bound<'a> {
    fn new(world: &'a World, volume: &'a PersistentVolume, copies: &'a Copies) -> Self {
        Self { world, volume, location: Location::of(volume), copies, home: home(world, volume) }
    }

    fn find(world: &'a World, name: &str, copies: &'a Copies) -> Option<Self> {
        let volume = world.volumes.get("", name).filter(|volume| is_provisioned_by_stead(volume))?;
        Some(Self::new(world, volume, copies))
    }

    /// Returns whether the PV's node may let pods mount its copy. One that has not responded may.
    fn is_writable(&self) -> bool {
        let record = self.copies.get(self.home).and_then(|copy| copy.placement.as_ref());
        !self.location.is_unsettled() && record.is_none_or(|record| record.is_owned_by(self.home))
    }
}
