//! Failed, partial and overdue backups. A schedule has one warning for all its backups.

use std::collections::BTreeSet;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use planner::Planner;
use planner::alert::Severity;
use planner::backup::maintenance::reasons::DAMAGED;
use planner::backup::{BackupSchedulePlanner, Phase, reasons};
use planner::objects::{controller_of, name, namespace};
use planner::world::Key;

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
            && !reported.contains(planner::objects::uid(&backup.metadata))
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
        let (alert, kind) = (AlertName::BackupFailed, "BackupMaintenance");
        let key = Subject::new(kind, namespace(&run.metadata), &run.spec.repository).key(alert, "");
        found.warnings.push(Warning { key, ..warning(inputs, alert, kind, &run.metadata, predicate) });
    }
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
