//! `status`: prints on one screen what is broken or unprotected, and the next command for each.

pub(super) mod reports;

use explain::status;
pub use explain::status::{Category, Finding};
use serde_json::{Value, json};
use storage_plan::restore::deleted::Deleted;

use self::reports::{Reports, operator_kinds};
use super::why::fetch::{ClusterState, fetch};
use super::why::snapshots::Snapshots;
use crate::data::restore::deleted;
use crate::error::Error;
use crate::output::Format;
use crate::session::Session;

/// The number of entries that fit into 24 lines, with two lines each, the headings and the summary.
const MAX_ENTRIES: usize = 8;
/// The number of objects that one entry names.
const MAX_OBJECTS: usize = 3;

/// Flags of `status`.
#[derive(Clone, Debug, clap::Args)]
pub struct Status {
    /// Show every finding, even if they do not fit on one screen
    #[arg(long)]
    all: bool,
    /// In all namespaces (the default without -n, if you are permitted to)
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Output format: json, yaml, jsonpath=…
    #[arg(short = 'o', long, value_name = "FORMAT")]
    output: Option<Format>,
    /// The findings about the local machine, which the full binary adds.
    #[arg(skip)]
    pub host: Vec<Finding>,
}

impl Status {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        let namespace = self.scope(session).await?;
        let ClusterState { world, events } =
            fetch(session, namespace, namespace.is_none(), &Value::Null, Snapshots::Unfinished).await?;
        let reports = Reports::fetch(session, namespace, operator_kinds(&world)).await?;
        let mut found = reports.evaluate(session, &world, &events, namespace);
        if namespace.is_none() {
            let with_flags =
                |own: &Finding| Finding { command: session.flags.add_to(&own.command), ..own.clone() };
            found.findings.extend(self.host.iter().map(with_flags));
            found.findings.sort_by_key(|finding| finding.category);
        }
        let deleted = deleted::fetch(session, namespace).await;
        let is_broken = found.findings.iter().any(|finding| finding.category == Category::Broken);
        match &self.output {
            Some(Format::Data(format)) => {
                let mut data = json!(found);
                data["healthy"] = (!is_broken).into();
                data["deleted"] = json!(deleted);
                session.print(format.print(&data)?)?;
            }
            Some(Format::Name) => {
                return Err(Error::plain("status has no names to print: use -o json, yaml or jsonpath=…"));
            }
            None | Some(Format::Wide) => {
                session.print_report(self.render(session, &found, &deleted, namespace))?;
            }
        }
        if is_broken { Err(Error::Exit(1)) } else { Ok(()) }
    }

    /// Returns the namespace to examine, or `None` for the cluster.
    async fn scope<'s>(&self, session: &'s Session) -> Result<Option<&'s str>, Error> {
        if self.all_namespaces || session.namespace_is_explicit {
            return Ok((!self.all_namespaces).then_some(&*session.namespace));
        }
        match session
            .api
            .quiet()
            .get(&session.resource("pods").await?.collection(None).with("limit", "1"))
            .await
        {
            Err(error) if error.is_forbidden() => Ok(Some(&session.namespace)),
            response => response.map(|_| None),
        }
    }

    fn render(
        &self,
        session: &Session,
        found: &status::Status,
        deleted: &[Deleted],
        namespace: Option<&str>,
    ) -> String {
        let mut entries: Vec<Vec<&Finding>> = Vec::new();
        for finding in &found.findings {
            let is_same = |other: &Finding| {
                !self.all && other.message == finding.message && other.category == finding.category
            };
            match entries.iter_mut().find(|entry| is_same(entry[0])) {
                Some(entry) => entry.push(finding),
                None => entries.push(vec![finding]),
            }
        }
        let scope = namespace.map(|namespace| format!(" in namespace {namespace}")).unwrap_or_default();
        let mut text = format!(
            "Workloads with data{scope}: {}, of which backed up: {}\n",
            found.workloads_with_data, found.backed_up
        );
        let mut room = if self.all { usize::MAX } else { MAX_ENTRIES };
        for (category, title) in [
            (Category::Broken, "Broken"),
            (Category::Unprotected, "Unprotected"),
            (Category::Advice, "Advice"),
        ] {
            let own: Vec<_> = entries.iter().filter(|entry| entry[0].category == category).collect();
            text += &format!("{title}:{}\n", if own.is_empty() { " nothing" } else { "" });
            let shown = own.len().min(room);
            room -= shown;
            text.extend(own[..shown].iter().map(|entry| render_entry(entry, namespace)));
            if shown < own.len() {
                text += &format!("  {} more: add --all\n", own.len() - shown);
            }
        }
        if !found.starting.is_empty() {
            let names = found.starting.iter().map(|one| qualified(&one.namespace, &one.object, namespace));
            text += &format!("Starting: {}\n", list(names, if self.all { usize::MAX } else { MAX_OBJECTS }));
        }
        text += &deleted::render(session, deleted, namespace, self.all);
        if !found.branches.is_empty() {
            text += "Branches:\n";
            text.extend(
                found.branches.iter().map(|branch| format!("  {} {}\n", branch.name, branch.description)),
            );
        }
        text
    }
}

/// Adds the namespace to an object's name, unless it is the current one.
fn qualified(namespace: &str, object: &str, current: Option<&str>) -> String {
    if namespace.is_empty() || namespace == current.unwrap_or("default") {
        object.to_owned()
    } else {
        format!("{object} ({namespace})")
    }
}

/// Joins the first names, and counts the others.
fn list(names: impl ExactSizeIterator<Item = String>, limit: usize) -> String {
    let more = names.len().saturating_sub(limit);
    let first = names.take(limit).collect::<Vec<_>>().join(", ");
    if more == 0 { first } else { format!("{first} and {more} more") }
}

/// Formats findings with the same message, and the command of the first.
fn render_entry(findings: &[&Finding], current: Option<&str>) -> String {
    let names = findings.iter().map(|finding| qualified(&finding.namespace, &finding.object, current));
    let objects = list(names, MAX_OBJECTS);
    let Finding { object, message, command, .. } = findings[0];
    // A message may begin with its object, and a finding about the cluster has none.
    let rest = message.strip_prefix(object).filter(|rest| object.is_empty() || rest.starts_with([' ', ':']));
    let line = rest.map_or_else(|| format!("{objects}: {message}"), |rest| format!("{objects}{rest}"));
    format!("  {line}\n    → {command}\n")
}
