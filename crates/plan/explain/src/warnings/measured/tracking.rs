//! Warns about long freezes, damaged copies, and differences from a copy that no write explains.

use std::time::Duration;

use apimachinery::size::format_bytes;
use plan_core::Key;
use plan_core::objects::namespace;
use planner::alert::{Alert, Severity};
use storage_plan::change_tracking::{
    Damage, FINDING_TTL, FORECAST_TTL, Forecast, REMEDY, SLOW_FREEZE, UNTRACKED_REMEDY, UntrackedFile,
    thresholds, tolerated_freeze,
};
use storage_plan::group::MAX_FREEZE_ANNOTATION;

use crate::warnings::{AlertName, Evaluation, Inputs, Subject, Warning};
use crate::{Cause, Fix};

pub(super) fn evaluate(inputs: &Inputs<'_>, found: &mut Evaluation) {
    for (claim, volume) in &inputs.measurements.volumes {
        let Some(report) = &volume.tracking else { continue };
        let predicted = report.forecast.as_ref().and_then(|forecast| long_freeze(inputs, claim, forecast));
        let measured = || slow_freeze(inputs, claim, report.slow_freeze?);
        let refused = || untracked_file(claim, report.untracked.as_ref()?);
        found.warnings.extend(predicted.or_else(refused).or_else(measured));
        found
            .warnings
            .extend(report.missed_write.as_ref().map(|file| missed_write(claim, &volume.node, file)));
        found.warnings.extend(report.damage.as_ref().map(|damage| copy_damaged(claim, &volume.node, damage)));
    }
}

/// Returns whether an alert may still hold although its node does not report it, as after a restart.
pub(super) fn is_unknown(inputs: &Inputs<'_>, alert: &Alert, name: AlertName) -> bool {
    let is_finding = name != AlertName::LongFreeze;
    let ttl = if is_finding { FINDING_TTL } else { FORECAST_TTL };
    let created = alert.metadata.creation_timestamp.as_ref();
    let claim = inputs.world.claims.get(namespace(&alert.metadata), &alert.spec.subject.name);
    created.is_none_or(|created| inputs.now.duration_since(created.0).unsigned_abs() < ttl)
        && claim.is_some_and(|claim| {
            is_finding || inputs.measurements.of_claim(claim).is_none_or(|it| it.tracking.is_none())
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

fn untracked_file(claim: &Key, untracked: &UntrackedFile) -> Option<Warning> {
    if !untracked.is_costly() {
        return None;
    }
    let UntrackedFile { file, bytes, reason, .. } = untracked;
    let text =
        format!("copies of pvc/{} reread {} while its pods are frozen", claim.name, format_bytes(*bytes));
    let refusal = Cause::new(format!("the file {file:?} is not tracked, because {reason}"));
    let cause = Cause::new(text).because([refusal]).fix(Fix::from(UNTRACKED_REMEDY));
    Some(Warning::new(AlertName::LongFreeze, Severity::Warning, subject(claim), cause))
}

fn slow_freeze(inputs: &Inputs<'_>, claim: &Key, duration: Duration) -> Option<Warning> {
    if duration <= tolerated_freeze(inputs.world, &claim.namespace, &claim.name, SLOW_FREEZE)? {
        return None;
    }
    let text =
        format!("the last copy of pvc/{} froze its pods for {:.1} s", claim.name, duration.as_secs_f64());
    let reason = "on this file system, a freeze lists all files and copies the last writes";
    let accept = format!(
        "or accept the pause: set the pod annotation {MAX_FREEZE_ANNOTATION} to three times its length"
    );
    let fix =
        Fix::from("move the data to a disk with btrfs, where a freeze only takes a snapshot").then(accept);
    let cause = Cause::new(text).because([Cause::new(reason)]).fix(fix);
    Some(Warning::new(AlertName::LongFreeze, Severity::Warning, subject(claim), cause))
}

fn copy_damaged(claim: &Key, node: &str, damage: &Damage) -> Warning {
    let Damage { copy, file, offset, is_repaired } = damage;
    let (what, disk) = match (copy.is_empty(), is_repaired) {
        (true, true) => ("the copy on another node or disk".to_owned(), "the disk of that copy".to_owned()),
        (true, false) => {
            ("the standby copy that was promoted".to_owned(), format!("the disk of node {node}"))
        }
        (false, _) => (format!("the snapshot in {copy}"), format!("the disk of node {node}")),
    };
    let text = format!("a copy of pvc/{} has failed its checksum", claim.name);
    let place = Cause::new(format!("{what} was damaged at byte {offset} of the file {file:?}"));
    let check = format!("check {disk}, which has returned wrong data");
    let (severity, effect, fix) = match is_repaired {
        true => (Severity::Warning, "stead has repaired it from the volume", Fix::from(check)),
        false => (
            Severity::Critical,
            "no intact copy of that block was available",
            Fix::from("create a new backup, and keep the earlier ones").then(check),
        ),
    };
    let cause = Cause::new(text).because([place, Cause::new(effect)]).fix(fix);
    Warning { is_immediate: true, ..Warning::new(AlertName::CopyDamaged, severity, subject(claim), cause) }
}

fn missed_write(claim: &Key, node: &str, file: &str) -> Warning {
    let effect =
        "either the volume's disk is damaged, or the backups and snapshots of the last week lack a write";
    let kept = "copies continue with the volume's version; the last snapshot from before is kept, and a standby node \
                keeps the pages that it replaces in .differences beside its volumes";
    let fix =
        Fix::from("check the data with the application's own tools, and keep the earlier backups until then")
            .then(format!("check the disk and memory of node {node}, and report a bug if they are sound"));
    let cause =
        Cause::new(format!("a scrub found an untracked change to the file {file:?} of pvc/{}", claim.name));
    let cause = cause.because([Cause::new(effect), Cause::new(kept)]).fix(fix);
    Warning {
        is_immediate: true,
        ..Warning::new(AlertName::MissedWrite, Severity::Critical, subject(claim), cause)
    }
}
