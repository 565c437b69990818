//! `patch`: applies a strategic merge, merge or JSON patch.

use std::path::PathBuf;

use apimachinery::yaml;
use serde_json::Value;

use crate::api::PatchType;
use crate::error::Error;
use crate::manifests::Files;
use crate::output::{DryRun, Report};
use crate::selection::{self, FetchedObject, Filters};
use crate::session::{Failures, Session};
use crate::text;

/// Flags of `patch`.
#[derive(Clone, Debug, clap::Args)]
pub struct Patch {
    /// TYPE NAME or TYPE/NAME
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    /// The patch, as JSON or YAML
    #[arg(short = 'p', long, value_name = "PATCH", required_unless_present = "patch_file")]
    patch: Option<String>,
    /// A file with the patch
    #[arg(long, value_name = "FILE", conflicts_with = "patch")]
    patch_file: Option<PathBuf>,
    /// Type of the patch
    #[arg(long = "type", value_name = "FORM", default_value = "strategic")]
    form: PatchType,
    /// Patch this subresource: status, scale, resize
    #[arg(long, value_name = "PART")]
    subresource: Option<String>,
    #[command(flatten)]
    report: Report,
}

impl Patch {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        let patch = self.read()?;
        let selection = selection::select(session, &self.words, &self.files).await?;
        selection.require_names(&Filters::default(), false)?;
        let mut failures = Failures::default();
        for query in &selection.queries {
            let fetched = selection::fetch(session, query, &Filters::default()).await;
            for found in failures.record(session, fetched)?.unwrap_or_default() {
                failures.record(session, self.patch_one(session, &found, &patch).await)?;
            }
        }
        failures.into_result()
    }

    fn read(&self) -> Result<Value, Error> {
        let text = match (&self.patch, &self.patch_file) {
            (Some(text), _) => text.clone(),
            (None, Some(path)) => text::read(path).map_err(Error::plain)?,
            (None, None) => String::new(),
        };
        let mut documents =
            yaml::parse(&text).map_err(|e| Error::plain(format!("unable to parse the patch: {e}")))?;
        match (documents.pop(), documents.is_empty()) {
            (Some(patch @ (Value::Object(_) | Value::Array(_))), true) => Ok(patch),
            _ => Err(Error::plain("the patch must be one object, or with --type=json one list")),
        }
    }

    async fn patch_one(&self, session: &Session, found: &FetchedObject, patch: &Value) -> Result<(), Error> {
        let dry_run = self.report.dry_run;
        if dry_run == DryRun::Client {
            return self.report.print_result(session, &found.resource, &found.object, "patched");
        }
        let base = found.url();
        let url = match &self.subresource {
            Some(part) => crate::api::Url::new(format!("{}/{part}", base.as_str())),
            None => base,
        };
        let patched = session.api.patch(&url.with("dryRun", dry_run.parameter()), self.form, patch).await?;
        let changed = patched["metadata"]["resourceVersion"] != found.object["metadata"]["resourceVersion"];
        let operation = if changed || dry_run == DryRun::Server { "patched" } else { "patched (no change)" };
        self.report.print_result(session, &found.resource, &patched, operation)
    }
}
