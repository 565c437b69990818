//! `label` and `annotate`: update the labels or annotations of objects.

use apimachinery::meta::ObjectExt;
use serde_json::{Map, Value, json};

use crate::api::PatchType;
use crate::error::Error;
use crate::manifests::Files;
use crate::output::{DryRun, Report};
use crate::selection::{self, FetchedObject, Filters};
use crate::session::{Failures, Session};

/// Flags of `label` and `annotate`.
#[derive(Clone, Debug, clap::Args)]
pub struct Label {
    /// TYPE NAME… or TYPE/NAME…, then KEY=VALUE to set, KEY- to remove
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    filters: Filters,
    /// All objects of the type in the namespace
    #[arg(long)]
    all: bool,
    /// Replace existing values
    #[arg(long)]
    overwrite: bool,
    /// Only list the current values
    #[arg(long)]
    list: bool,
    /// Only if the object has this resourceVersion
    #[arg(long, value_name = "VERSION")]
    resource_version: Option<String>,
    #[command(flatten)]
    report: Report,
}

/// The metadata map to update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetadataField {
    /// `metadata.labels`.
    Labels,
    /// `metadata.annotations`.
    Annotations,
}

impl MetadataField {
    fn field(self) -> &'static str {
        match self {
            Self::Labels => "labels",
            Self::Annotations => "annotations",
        }
    }
}

/// The keys to set (`Some`) or remove (`None`).
type Changes = Vec<(String, Option<String>)>;

impl Label {
    pub(crate) async fn run(&self, session: &Session, field: MetadataField) -> Result<(), Error> {
        let (args, changes) = split(&self.words)?;
        if changes.is_empty() && !self.list {
            return Err(Error::plain(format!(
                "at least one of {} to change is required: KEY=VALUE or KEY-",
                field.field()
            )));
        }
        let selection = selection::select(session, &args, &self.files).await?;
        selection.require_names(&self.filters, self.all)?;
        let mut failures = Failures::default();
        for query in &selection.queries {
            let fetched = selection::fetch(session, query, &self.filters).await;
            for found in failures.record(session, fetched)?.unwrap_or_default() {
                failures.record(session, self.update_one(session, field, &found, &changes).await)?;
            }
        }
        failures.into_result()
    }

    async fn update_one(
        &self,
        session: &Session,
        field: MetadataField,
        found: &FetchedObject,
        changes: &Changes,
    ) -> Result<(), Error> {
        let none = Map::new();
        let current = found.object.meta_map(field.field()).unwrap_or(&none);
        if self.list {
            let lines =
                current.iter().map(|(key, value)| format!("{key}={}\n", value.as_str().unwrap_or_default()));
            session.print(lines.collect::<String>())?;
        }
        if changes.is_empty() {
            return Ok(());
        }
        let (patch, operation) = plan(field, current, changes, self.overwrite)?;
        for (key, _) in changes.iter().filter(|(key, value)| value.is_none() && !current.contains_key(key)) {
            let noun = field.field().trim_end_matches('s');
            session.eprintln(format!("{noun} {key:?} not found."))?;
        }
        let mut body = json!({"metadata": {field.field(): patch}});
        if let Some(version) = &self.resource_version {
            body["metadata"]["resourceVersion"] = version.clone().into();
        }
        let changed = match self.report.dry_run {
            DryRun::Client => found.object.clone(),
            dry_run => {
                let url = found.url().with("dryRun", dry_run.parameter());
                session.api.patch(&url, PatchType::Merge, &body).await?
            }
        };
        self.report.print_result(session, &found.resource, &changed, operation)
    }
}

/// Splits the arguments into objects and changes.
fn split(args: &[String]) -> Result<(Vec<String>, Changes), Error> {
    let mut objects = Vec::new();
    let mut changes: Changes = Vec::new();
    for arg in args {
        let change = match arg.split_once('=') {
            Some((key, value)) => Some((key.to_owned(), Some(value.to_owned()))),
            None => arg.strip_suffix('-').map(|key| (key.to_owned(), None)),
        };
        match change {
            Some((key, _)) if changes.iter().any(|(earlier, _)| *earlier == key) => {
                return Err(Error::plain(format!("{key} is specified twice: set or remove it only once")));
            }
            Some((key, _)) if key.is_empty() => {
                return Err(Error::plain(format!("{arg:?} has no key: write KEY=VALUE or KEY-")));
            }
            Some(change) => changes.push(change),
            None if !changes.is_empty() => {
                return Err(Error::plain(format!(
                    "{arg:?} comes after the changes: specify all objects first"
                )));
            }
            None => objects.push(arg.clone()),
        }
    }
    Ok((objects, changes))
}

/// Returns the merge patch for the changes, and the operation to report.
fn plan(
    field: MetadataField,
    current: &Map<String, Value>,
    changes: &Changes,
    overwrite: bool,
) -> Result<(Map<String, Value>, &'static str), Error> {
    let mut patch = Map::new();
    let (mut sets, mut removes) = (false, false);
    for (key, value) in changes {
        let existing = current.get(key).and_then(Value::as_str);
        match (value, existing) {
            (Some(value), Some(existing)) if value != existing && !overwrite => {
                return Err(Error::plain(format!(
                    "'{key}' already has a value ({existing}), and --overwrite is false"
                )));
            }
            (Some(value), existing) => sets |= existing != Some(value.as_str()),
            (None, existing) => removes |= existing.is_some(),
        }
        patch.insert(key.clone(), value.clone().map_or(Value::Null, Value::String));
    }
    let operation = match (field, sets, removes) {
        (MetadataField::Annotations, ..) => "annotated",
        (MetadataField::Labels, true, _) => "labeled",
        (MetadataField::Labels, false, true) => "unlabeled",
        (MetadataField::Labels, false, false) => "not labeled",
    };
    Ok((patch, operation))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_args(args: &[&str]) -> Vec<String> {
        args.iter().map(|arg| (*arg).to_owned()).collect()
    }

    #[track_caller]
    fn check(changes: &[&str], overwrite: bool, expect: Result<&str, &str>) {
        let (_, changes) = split(&to_args(changes)).expect("changes");
        let current = json!({"app": "web"});
        let planned = plan(MetadataField::Labels, current.as_object().expect("a map"), &changes, overwrite);
        let reported = planned.map(|(_, operation)| operation).map_err(|e| e.to_string());
        assert_eq!(reported.as_ref().map(|s| *s).map_err(String::as_str), expect);
    }

    #[test]
    fn reports_the_operation() {
        check(&["tier=front"], false, Ok("labeled"));
        check(&["app=web"], false, Ok("not labeled"));
        check(&["app-"], false, Ok("unlabeled"));
        check(&["other-"], false, Ok("not labeled"));
        check(&["app=db"], true, Ok("labeled"));
        check(&["app=db"], false, Err("error: 'app' already has a value (web), and --overwrite is false"));
    }

    #[test]
    fn objects_come_before_changes() {
        let (objects, changes) = split(&to_args(&["pods", "web-0", "a=b=c", "d-"])).expect("split");
        assert_eq!(objects, ["pods", "web-0"]);
        assert_eq!(changes, [("a".to_owned(), Some("b=c".to_owned())), ("d".to_owned(), None)]);
        assert!(split(&to_args(&["pods", "a=b", "web-0"])).is_err());
        assert!(split(&to_args(&["pods", "a=b", "a-"])).is_err());
    }
}
