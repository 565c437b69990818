//! The result of the checks, and its text form.

use std::fmt;

use serde::Serialize;

use crate::facts::Role;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Status {
    Ok,
    /// An optional feature is unavailable, or a fact may surprise.
    Info,
    /// stead runs, but a part of it does not work or is at risk.
    Warning,
    /// stead or all of its pods cannot start.
    Failed,
    /// The check was not possible.
    Skipped,
}

impl Status {
    /// Returns a finding of the check `name` with this status.
    pub(crate) fn of(self, name: &'static str, message: impl Into<String>) -> Finding {
        Finding { name, status: self, message: message.into(), fix: None }
    }
}

/// One line of the report. A check may have several.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) name: &'static str,
    pub(crate) status: Status,
    pub(crate) message: String,
    /// Absent if the message includes the fix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fix: Option<String>,
}

impl Finding {
    pub(crate) fn fix(self, fix: impl Into<String>) -> Self {
        Self { fix: Some(fix.into()), ..self }
    }
}

#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    pub(crate) data_dir: String,
    pub(crate) role: Role,
    pub(crate) checks: Vec<Finding>,
}

impl Report {
    pub(crate) fn count(&self, status: Status) -> usize {
        self.checks.iter().filter(|finding| finding.status == status).count()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = self.checks.iter().map(|finding| finding.name.len()).max().unwrap_or(0);
        for Finding { name, status, message, fix } in &self.checks {
            writeln!(out, "{:7}  {name:width$}  {message}", format!("{status:?}").to_lowercase())?;
            if let Some(fix) = fix {
                writeln!(out, "{:7}  {:width$}  → {fix}", "", "")?;
            }
        }
        let [failed, warnings, skipped] =
            [Status::Failed, Status::Warning, Status::Skipped].map(|status| self.count(status));
        write!(
            out,
            "\n{failed} failed, {warnings} warning{}, {skipped} skipped",
            if warnings == 1 { "" } else { "s" }
        )
    }
}
