//! `stead.dev/v1` BackupSchedule.

use apimachinery::field::{FieldError, Path};
use apimachinery::quantity::Quantity;
use jiff::Timestamp;
use serde_json::Value;

use super::Rules;
use crate::check::{ErrorList, Errors};
use crate::kind::{Column, Kind};
use crate::print::{self, AGE, NAME, column};
use crate::value::{boolean, text};

/// The registry entry for BackupSchedule.
pub(crate) static KIND: Kind = super::kind(
    ["BackupSchedule", "backupschedule", "backupschedules"],
    &Rules { validate, is_spec_immutable: false, columns: COLUMNS, cells },
);

/// The name is a label value on the schedule's Backups.
const MAX_NAME_LEN: usize = 63;

/// The lowest budget of rehearsals. A lower one almost certainly lacks its unit.
const MIN_BUDGET_BYTES: i64 = 1 << 20;

const COLUMNS: &[Column] = &[
    NAME,
    column("Schedule", "string", "The times in cron format."),
    column("Repository", "string", "The name or URL of the BackupRepository."),
    column("Status", "string", "Active, Suspended or Overdue."),
    column("Last Backup", "string", "The age of the last complete backup."),
    AGE,
];

fn validate(errors: &mut Errors, path: &Path, schedule: &Value) {
    let spec = &schedule["spec"];
    if text(&schedule["metadata"]["name"]).len() > MAX_NAME_LEN {
        errors.add(FieldError::too_long(&Path::new("metadata").child("name"), MAX_NAME_LEN));
    }
    super::backup::validate(errors, path, schedule);
    if let Some(second) = spec["alsoTo"].as_str()
        && (second.is_empty() || second == text(&spec["repository"]))
    {
        let message = "must name another BackupRepository than spec.repository";
        errors.add(FieldError::invalid(&path.child("alsoTo"), second, message));
    }
    super::restore::check_rehearsal(errors, &path.child("rehearsal"), schedule);
    super::check_schedule(errors, path, spec);
    super::check_retention(errors, &path.child("retention"), &spec["retention"]);
    if let Some(ceiling) = spec["keepAtMost"].as_str() {
        super::check_ceiling(errors, &path.child("keepAtMost"), ceiling);
    }
    let budget = &spec["protection"]["rehearsalBudget"];
    if !budget.is_null()
        && !Quantity::from_value(budget).is_ok_and(|budget| budget.value() >= MIN_BUDGET_BYTES)
    {
        let path = path.child("protection").child("rehearsalBudget");
        errors.add(FieldError::invalid(&path, budget.clone(), "must be at least 1Mi, such as 200Gi"));
    }
    let only = path.child("protection").child("only");
    for (index, entry) in crate::value::items(&spec["protection"]["only"]).iter().map(text).enumerate() {
        if boolean(&spec["allNamespaces"]) {
            errors.add(FieldError::forbidden(
                &only.index(index),
                "may not be set together with spec.allNamespaces",
            ));
        } else if apimachinery::names::parse_selection(entry)
            .is_none_or(|(kind, _)| kind == "PersistentVolumeClaim")
            && !super::group_snapshot::is_qualified_resource(entry)
        {
            let format = "must be sts/NAME or deploy/NAME, or KIND.GROUP/NAME for a custom resource";
            errors.add(FieldError::invalid(&only.index(index), entry, format));
        }
    }
}

fn cells(schedule: &Value, now: Timestamp) -> Vec<Value> {
    let spec = &schedule["spec"];
    let status = &schedule["status"];
    let state = match (boolean(&spec["suspend"]), boolean(&status["overdue"])) {
        (true, _) => "Suspended",
        (false, true) => "Overdue",
        (false, false) => "Active",
    };
    vec![
        spec["schedule"].clone(),
        print::or_none(text(&spec["repository"])),
        state.into(),
        super::since(&status["lastSuccessfulTime"], now),
    ]
}
