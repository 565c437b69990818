//! Plans `--undo`: the writes of the destination return to the source.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt;
use serde_json::Value;
use stead_api::change::{ChangePlan, Hazard};

use crate::claims::Claim;
use crate::hazards::{self, Side};
use crate::outdated::{Outdated, Saved};
use crate::set::images;
use crate::state::{Phase, State, replicas};

/// The flag with which the source starts on the data that it had before the move.
const KEEP_SOURCE_DATA: &str = "--keep-source-data";

/// The work of an undo.
#[derive(Debug, Default)]
pub struct UndoPlan {
    /// The PVCs of the destination whose data returns.
    pub returning: Vec<Claim>,
    /// The PVCs of the source that an interrupted undo has begun to overwrite, and that get their saved data back.
    pub reverting: Vec<(Claim, Saved)>,
    /// The consequences.
    pub change: ChangePlan,
}

/// Returns whether the undo is a move in the opposite direction. That is needed if the destination has another replica
/// count or other versions of its images, because its data may not work with those of the source.
pub fn needs_reversal(source: &Side, destination: &Side) -> bool {
    let (Some(old), Some(new)) = (&source.set, &destination.set) else { return false };
    let Some(state) = State::from_set(old).filter(|state| state.other_id == destination.id) else {
        return false;
    };
    if state.phase != Phase::Moved {
        return state.is_reversal && !state.phase.is_source();
    }
    let is_scaled = replicas(new) > 0 && replicas(new) != state.replicas;
    let has_started = destination.phase().is_some_and(|phase| phase != Phase::Receiving);
    replicas(old) == 0 && has_started && (is_scaled || versions(old) != versions(new))
}

/// Returns the images without their registries, which often differ between clusters.
fn versions(set: &Value) -> BTreeSet<&str> {
    images(set).into_iter().filter_map(|image| image.rsplit('/').next()).collect()
}

/// Plans the undo of a move of `claims`, which are those of the source.
pub fn plan(source: &Side, destination: &Side, claims: &[Claim], keeps_source_data: bool) -> UndoPlan {
    let mut plan = UndoPlan::default();
    let Some(set) = &source.set else { return plan };
    let subject = format!("statefulset/{}", set.name());
    let has_moved = matches!(source.phase(), Some(Phase::Moved | Phase::Leaving));
    let has_diverged = source.phase() == Some(Phase::Moved) && source.replicas() > 0;
    let moved = claims.iter().filter(|claim| has_moved && !has_diverged && !source.runs(claim));
    let mut missing = Vec::new();
    for claim in moved.filter(|claim| !claim.is_read_only_for(set)) {
        let mark = Outdated::of(&claim.object, &destination.id);
        match claim.counterpart(&destination.claims) {
            Some(there) if keeps_source_data => plan.keep(claim, mark, Some(&there)),
            // The replica was stopped, and its data has not arrived yet.
            Some(there)
                if source.phase() == Some(Phase::Leaving)
                    && mark.is_none()
                    && Outdated::of(&there.object, &source.id).is_some() => {}
            Some(there) => {
                plan.change.add_effect(format!("pvc/{}", claim.name), "gets the data of the destination");
                plan.change.hazards.extend(hazards::of_other_writer(source, claim));
                plan.returning.push(there);
            }
            None => {
                missing.push(format!("pvc/{}", claim.name));
                plan.keep(claim, mark, None);
            }
        }
    }
    let with_choice = |hazard: Hazard| {
        hazard.with_choice(
            &[KEEP_SOURCE_DATA],
            "uses the data of the source, and keeps that of the destination",
        )
    };
    if !missing.is_empty() && !plan.returning.is_empty() {
        let message =
            format!("only a part of the data can return: {} lacks {}", destination.place, missing.join(", "));
        plan.change.hazards.push(with_choice(Hazard::new("MissingData", message)));
    }
    if has_diverged && !keeps_source_data {
        let message = format!(
            "{subject} has run in both places since the move: to replace the data in {}, scale it to 0 there first",
            source.place
        );
        plan.change.hazards.push(with_choice(Hazard::new("Diverged", message)));
    }
    if !plan.returning.is_empty() {
        plan.change.hazards.extend(hazards::of_unmoved_data(destination));
    }
    plan.change.hazards.extend(hazards::of_restart(destination, source));
    plan.change.add_effect(subject, format!("stops in {}, and runs in {}", destination.place, source.place));
    plan
}

impl UndoPlan {
    /// Plans that a PVC of the source has the data from before the move.
    fn keep(&mut self, claim: &Claim, mark: Option<Outdated>, there: Option<&Claim>) {
        let object = format!("pvc/{}", claim.name);
        let later_writes = if there.is_some() { "later writes stay at" } else { "it is missing from" };
        let effect = format!("has the data from before the move; {later_writes} the destination");
        match mark.map(|mark| mark.saved) {
            None => {}
            Some(Some(saved)) => self.reverting.push((claim.clone(), saved)),
            Some(None) => {
                let message = format!(
                    "an undo with --no-snapshot has begun to overwrite {object}: complete that undo, or restore the \
                     PVC from a backup"
                );
                return self.change.hazards.push(Hazard::new("PartlyOverwritten", message));
            }
        }
        self.change.add_effect(object, effect);
    }
}
