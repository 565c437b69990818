//! The consequences of a restore that only the user can accept.

pub use stead_api::change::Hazard;

use super::RestoreSpec;

/// Adds the choice that puts the hazard's reason into `spec.accept`.
pub fn acceptable(hazard: Hazard, result: &str) -> Hazard {
    let reason = hazard.reason.clone();
    hazard.with_choice(&["--accept", &reason], result)
}

/// Returns the hazards that stop a restore. A rehearsal has none, because it changes nothing that lasts.
pub fn unaccepted(spec: &RestoreSpec, mut hazards: Vec<Hazard>) -> Vec<Hazard> {
    hazards.retain(|hazard| spec.rehearsal.is_none() && !spec.accept.contains(&hazard.reason));
    hazards.dedup();
    hazards
}

/// Returns the message of a Restore that fails because of these hazards, if there are any.
pub fn refusal(hazards: &[Hazard]) -> Option<String> {
    let sentence =
        |hazard: &Hazard| format!("{} (to continue, add {} to spec.accept)", hazard.message, hazard.reason);
    (!hazards.is_empty()).then(|| Vec::from_iter(hazards.iter().map(sentence)).join("; "))
}
