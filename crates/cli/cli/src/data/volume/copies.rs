//! `stead volume copies`: lists the copies of a PVC. It needs only a namespace's permissions.

use anyhow::{Result, bail};
use http::Method;
use serde::Deserialize;
use serde_json::Value;
use storage_plan::backup::{API_VERSION, excluded_paths};
use storage_plan::copies::Relation;
use storage_plan::copies::list::{CopyList, ListedCopy};

use super::Format;
use crate::output::table::align;
use crate::session::Session;

/// Flags of `stead volume copies`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct CopiesArgs {
    /// The PVC, which may have been deleted
    #[arg(value_parser = super::moves::parse_claim)]
    claim: String,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", value_enum)]
    output: Option<Format>,
}

/// Returns the [`CopyList`] of a PVC.
pub(crate) async fn fetch(session: &Session, claim: &str) -> Result<Value> {
    let path = format!("/apis/{API_VERSION}/namespaces/{}/volumecopies?name={claim}", session.namespace);
    session.send(Method::GET, &path, &Value::Null).await
}

pub(super) async fn run(session: &Session, CopiesArgs { claim, output }: &CopiesArgs) -> Result<()> {
    let namespace = &session.namespace;
    let response = fetch(session, claim).await?;
    let CopyList { items, unreadable } = CopyList::deserialize(&response)?;
    for location in unreadable {
        writeln!(session.err, "warning: {location} cannot be read, and may have newer copies");
    }
    match output {
        Some(Format::Json) => writeln!(session.out, "{response:#}"),
        Some(Format::Name) => {
            for item in &items {
                writeln!(session.out, "{}", item.copy.name);
            }
        }
        None if items.is_empty() => {
            bail!("found no copy of pvc/{claim} in namespace {namespace}: check the name and --namespace")
        }
        None => {
            let header = ["ROLE", "STATE", "TIME", "LOCATION", "NAME"].map(str::to_owned).to_vec();
            let lines: Vec<_> = [header].into_iter().chain(items.into_iter().map(row)).collect();
            writeln!(session.out, "{}", align(&lines).trim_end());
        }
    }
    Ok(())
}

fn row(ListedCopy { location, relation, copy, excluded_paths: excluded, .. }: ListedCopy) -> Vec<String> {
    let state = match relation {
        Relation::Same | Relation::Newer => "newest",
        Relation::Older => "older",
        Relation::Diverged => "diverged",
    };
    let time = stead_console::local_times(&copy.version.time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string());
    let name = match excluded.is_empty() {
        true => copy.name,
        false => format!("{} (without {})", copy.name, excluded_paths::list(&excluded)),
    };
    vec![format!("{:?}", copy.role).to_lowercase(), state.to_owned(), time, location, name]
}
