//! Failed, partial and overdue backups. A schedule has one warning for all its backups.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use plan_core::objects::{controller_of, name, namespace};
use plan_core::{Key, Planner};
use planner::alert::Severity;
use storage_plan::backup::maintenance::MaintenanceExt;
use storage_plan::backup::maintenance::reasons::DAMAGED;
use storage_plan::backup::{BackupExt, BackupSchedulePlanner, Phase, reasons};
use storage_plan::group::{self, SnapshotSchedulePlanner};
use storage_plan::restore::{self, RestorePlanner};

use super::{AlertName, Evaluation, Inputs, Subject, Warning};

/// The reasons of a schedule's waits, most specific first, with their alerts and summaries.
const SCHEDULE_PROBLEMS: [(&str, AlertName, &str); 3] = [
    (reasons::FAILED, AlertName::BackupFailed, "has a failed backup"),
    (reasons::PARTIAL, AlertName::BackupPartial, "has a partial backup"),
    (reasons::OVERDUE, AlertName::BackupOverdue, "is overdue"),
];

pub(super) fn evaluate(inputs: &Inputs<'_>, found: &mut Evaluation) {
    let world = inputs.world;
    let mut reported = BTreeSet::new();
    for schedule in world.backup_schedules.iter() {
        let waits =
            BackupSchedulePlanner.plan(world, &Key::from_meta(&schedule.metadata), inputs.now).waiting_on;
        let problem = SCHEDULE_PROBLEMS
            .into_iter()
            .find(|(reason, ..)| waits.iter().any(|wait| wait.reason == *reason));
        found.warnings.extend(problem.map(|(_, alert, predicate)| Warning {
            shared_cause: Some(schedule.spec.repository.clone()),
            ..warning(inputs, alert, "BackupSchedule", &schedule.metadata, predicate)
        }));
        reported.extend(waits.into_iter().map(|wait| wait.blocker.uid));
    }
    let manual = world.backups.iter().filter(|backup| {
        controller_of(&backup.metadata).is_none_or(|owner| owner.kind != "BackupSchedule")
            && !reported.contains(plan_core::objects::uid(&backup.metadata))
    });
    for backup in manual.filter(|backup| backup.needs_attention(world)) {
        let (alert, predicate) = match backup.status.phase {
            Phase::Partial => (AlertName::BackupPartial, "is partial"),
            _ => (AlertName::BackupFailed, "failed"),
        };
        let series = Subject::new("Backup", namespace(&backup.metadata), &backup.status.repository);
        let key = series.key(alert, backup.scope().unwrap_or_default());
        found.warnings.push(Warning { key, ..warning(inputs, alert, "Backup", &backup.metadata, predicate) });
    }
    for run in world.backup_maintenances.iter().filter(|run| run.needs_attention(world)) {
        let predicate = match run.status.reason.as_deref() {
            Some(DAMAGED) => "found damage in the repository",
            _ if controller_of(&run.metadata).is_some() => "failed",
            // The command that created it has reported the error.
            _ => continue,
        };
        let alert = AlertName::BackupFailed;
        let kind = "BackupMaintenance";
        let key = Subject::new(kind, namespace(&run.metadata), &run.spec.repository).key(alert, "");
        found.warnings.push(Warning { key, ..warning(inputs, alert, kind, &run.metadata, predicate) });
    }
    found.warnings.extend(failed_rehearsals(inputs).chain(failed_snapshots(inputs)));
}

fn failed_rehearsals(inputs: &Inputs<'_>) -> impl Iterator<Item = Warning> {
    let rehearsals = inputs.world.restores.iter().filter(|run| run.spec.rehearses_backup());
    let failed = rehearsals
        .filter(|run| has_wait(inputs, &RestorePlanner, &run.metadata, &[restore::reasons::FAILED]));
    failed.map(|run| {
        let schedule = controller_of(&run.metadata).map_or("", |owner| &owner.name);
        // Each namespace of a schedule has its own result.
        let source = run.spec.from_namespace.as_deref().unwrap_or_default();
        let key =
            Subject::new("Restore", namespace(&run.metadata), schedule).key(AlertName::BackupFailed, source);
        Warning {
            key,
            ..warning(inputs, AlertName::BackupFailed, "Restore", &run.metadata, "is a failed rehearsal")
        }
    })
}

fn failed_snapshots(inputs: &Inputs<'_>) -> impl Iterator<Item = Warning> {
    let reasons = [group::reasons::FAILED, group::reasons::SOURCE_UNAVAILABLE];
    let schedules = inputs.world.snapshot_schedules.iter();
    let schedules = schedules.filter(|schedule| SnapshotSchedulePlanner::may_wait(inputs.world, schedule));
    let schedules = schedules.map(|schedule| &schedule.metadata);
    schedules.filter(move |meta| has_wait(inputs, &SnapshotSchedulePlanner, meta, &reasons)).map(|meta| {
        Warning {
            // The volumes of a new set are unavailable at first.
            is_immediate: false,
            ..warning(inputs, AlertName::BackupFailed, "SnapshotSchedule", meta, "cannot take snapshots")
        }
    })
}

fn has_wait(inputs: &Inputs<'_>, planner: &dyn Planner, meta: &ObjectMeta, reasons: &[&str]) -> bool {
    let waits = planner.plan(inputs.world, &Key::from_meta(meta), inputs.now).waiting_on;
    waits.iter().any(|wait| reasons.contains(&wait.reason))
}

fn warning(inputs: &Inputs<'_>, alert: AlertName, kind: &str, meta: &ObjectMeta, predicate: &str) -> Warning {
    let subject = Subject::new(kind, namespace(meta), name(meta));
    let cause = inputs.explainer(namespace(meta)).explain_object(kind, namespace(meta), name(meta));
    Warning {
        summary: format!("{subject} {predicate}"),
        is_immediate: alert != AlertName::BackupOverdue,
        ..Warning::new(alert, Severity::Warning, subject, cause)
    }
}
