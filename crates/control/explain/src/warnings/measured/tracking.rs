//! Warns about long freezes of volumes without change tracking, and about writes that tracking has missed.

use planner::Key;
use planner::alert::{Alert, Severity};
use planner::objects::namespace;
use storage_plan::change_tracking::{FORECAST_TTL, Forecast, MISSED_WRITE_TTL, REMEDY, thresholds};
use storage_plan::group::MAX_FREEZE_ANNOTATION;

use crate::warnings::{AlertName, Evaluation, Inputs, Subject, Warning};
use crate::{Cause, Fix};

pub(super) fn evaluate(inputs: &Inputs<'_>, found: &mut Evaluation) {
    for (claim, volume) in &inputs.measurements.volumes {
        let Some(report) = &volume.tracking else { continue };
        found
            .warnings
            .extend(report.forecast.as_ref().and_then(|forecast| long_freeze(inputs, claim, forecast)));
        found
            .warnings
            .extend(report.missed_write.as_ref().map(|file| missed_write(claim, &volume.node, file)));
    }
}

/// Returns whether an alert may still hold although its node does not report it, as after a restart.
pub(super) fn is_unknown(inputs: &Inputs<'_>, alert: &Alert, name: AlertName) -> bool {
    let is_missed_write = name == AlertName::MissedWrite;
    let ttl = if is_missed_write { MISSED_WRITE_TTL } else { FORECAST_TTL };
    let created = alert.metadata.creation_timestamp.as_ref();
    let claim = inputs.world.claims.get(namespace(&alert.metadata), &alert.spec.subject.name);
    created.is_none_or(|created| inputs.now.duration_since(created.0).unsigned_abs() < ttl)
        && claim.is_some_and(|claim| {
            is_missed_write || inputs.measurements.of_claim(claim).is_none_or(|it| it.tracking.is_none())
        })
}

fn subject(claim: &Key) -> Subject {
    Subject::new("PersistentVolumeClaim", &claim.namespace, &claim.name)
}

fn long_freeze(inputs: &Inputs<'_>, claim: &Key, forecast: &Forecast) -> Option<Warning> {
    let (tolerated, limit) = thresholds(inputs.world, &claim.namespace, &claim.name)?;
    let is_firing = inputs.is_firing(&subject(claim).key(AlertName::LongFreeze, ""));
    if forecast.duration <= if is_firing { tolerated * 3 / 4 } else { tolerated } {
        return None;
    }
    let state = if forecast.duration > limit { "exceed" } else { "need a long freeze, and will fail at" };
    let text = format!("copies of pvc/{} {state} the freeze limit of {} s", claim.name, limit.as_secs());
    let accept = format!(
        "or accept the pause: set the pod annotation {MAX_FREEZE_ANNOTATION} to three times its length"
    );
    let cause =
        Cause::new(text).because([Cause::new(forecast.to_string())]).fix(Fix::from(REMEDY).then(accept));
    Some(Warning::new(AlertName::LongFreeze, Severity::Warning, subject(claim), cause))
}

fn missed_write(claim: &Key, node: &str, file: &str) -> Warning {
    let effect = "the next copies read the whole volume, but the backups and snapshots of the last week may be damaged";
    let fix = Fix::from("create a new backup")
        .then(format!("check the disk and memory of node {node}, and report a bug if they are sound"));
    let cause =
        Cause::new(format!("a scrub found an untracked change to the file {file:?} of pvc/{}", claim.name));
    let cause = cause.because([Cause::new(effect)]).fix(fix);
    Warning {
        is_immediate: true,
        ..Warning::new(AlertName::MissedWrite, Severity::Critical, subject(claim), cause)
    }
}
