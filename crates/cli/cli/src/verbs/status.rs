//! `status`: prints on one screen what is broken or unprotected, and the next command for each.

use std::collections::BTreeSet;

use explain::status;
pub use explain::status::{Category, Finding};
use jiff::Timestamp;
use plan_core::World;
use plan_core::operator::{Kinds, definition};
use serde_json::{Value, json};
use storage_plan::protection::OtherData;

use super::why::fetch::{ClusterState, fetch};
use super::why::snapshots::Snapshots;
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
        let mut found = status::evaluate(&world, &events, namespace, Timestamp::now());
        add_total_losses(session, &world, namespace, &mut found.findings).await?;
        found.findings.extend(status::stock_servers(&world, namespace));
        found.findings.extend(failing_resources(session, &world, namespace).await);
        if namespace.is_none() {
            found.findings.extend(self.host.iter().cloned());
        }
        found.findings.sort_by_key(|finding| finding.category);
        for finding in &mut found.findings {
            finding.command = session.flags.add_to(&finding.command);
        }
        let is_broken = found.findings.iter().any(|finding| finding.category == Category::Broken);
        match &self.output {
            Some(Format::Data(format)) => {
                let mut data = json!(found);
                data["healthy"] = (!is_broken).into();
                session.print(format.print(&data)?)?;
            }
            Some(Format::Name) => {
                return Err(Error::plain("status has no names to print: use -o json, yaml or jsonpath=…"));
            }
            None | Some(Format::Wide) => session.print_report(self.render(&found, namespace))?,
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

    fn render(&self, found: &status::Status, namespace: Option<&str>) -> String {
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
        if !found.branches.is_empty() {
            text += "Branches:\n";
            text.extend(
                found.branches.iter().map(|branch| format!("  {} {}\n", branch.name, branch.description)),
            );
        }
        text
    }
}

/// Formats findings with the same message, and the command of the first.
fn render_entry(findings: &[&Finding], current: Option<&str>) -> String {
    let name = |finding: &&Finding| match &*finding.namespace {
        own if own.is_empty() || own == current.unwrap_or("default") => finding.object.clone(),
        own => format!("{} ({own})", finding.object),
    };
    let mut objects = Vec::from_iter(findings.iter().take(MAX_OBJECTS).map(name)).join(", ");
    if findings.len() > MAX_OBJECTS {
        objects += &format!(" and {} more", findings.len() - MAX_OBJECTS);
    }
    let Finding { object, message, command, .. } = findings[0];
    // A message may begin with its object, and a finding about the cluster has none.
    let rest = message.strip_prefix(object).filter(|rest| object.is_empty() || rest.starts_with([' ', ':']));
    let line = rest.map_or_else(|| format!("{objects}: {message}"), |rest| format!("{objects}{rest}"));
    format!("  {line}\n    → {command}\n")
}

/// Adds the workloads whose backups would not survive the cluster, including those of operators.
async fn add_total_losses(
    session: &Session,
    world: &World,
    namespace: Option<&str>,
    findings: &mut Vec<Finding>,
) -> Result<(), Error> {
    for risk in super::risks::total_losses(session, namespace).await? {
        let ns = &risk.subject.namespace;
        let object = format!("{}/{}", risk.subject.kind.to_lowercase(), risk.subject.name);
        let is_reported = findings.iter().any(|known| {
            known.category == Category::Unprotected && known.object == object && known.namespace == *ns
        });
        if !is_reported && !plan_core::namespaces::is_disposable(world, ns) {
            let message = format!("losing all nodes loses {}", risk.data_loss.text);
            findings.push(
                Finding::new(Category::Unprotected, message, "protect --backup-to s3://BUCKET/FOLDER")
                    .about(ns, object),
            );
        }
    }
    Ok(())
}

/// Returns a finding for each custom resource whose operator reports a failure: those with data, and those of known
/// operators, which may have failed before they got a PVC.
async fn failing_resources(session: &Session, world: &World, namespace: Option<&str>) -> Vec<Finding> {
    let known = Kinds::of(world);
    let mut kinds = BTreeSet::new();
    for data in OtherData::all(world) {
        kinds.extend(data.resource().map(|resource| format!("{}.{}", resource.kind, resource.group)));
    }
    for kind in known.iter().filter(|kind| kind.has_parts()) {
        if world.is_hidden("CustomResourceDefinition") || definition(world, kind.group, kind.kind).is_some() {
            kinds.insert(format!("{}.{}", kind.kind.to_lowercase(), kind.group));
        }
    }
    let mut findings = Vec::new();
    for kind in kinds {
        // The kind may be missing, or hidden from this user.
        if let Ok(resource) = session.resource(&kind).await
            && let Ok(list) = session.api.quiet().get(&resource.collection(namespace)).await
        {
            findings.extend(
                list["items"].as_array().into_iter().flatten().filter_map(status::of_custom_resource),
            );
        }
    }
    findings
}
