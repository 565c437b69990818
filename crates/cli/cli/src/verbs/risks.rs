//! `risks`: prints the server's prediction of what each loss would cost. `why` and `node drain` print parts of it.

use std::collections::BTreeSet;
use std::time::Duration;

use plan_core::backup_coverage::ReportedCoverage;
use risks::{Level, Notice, Report, Subject};
use serde_json::{Value, json};
use storage_plan::backup::API_VERSION;

use super::why::one_object;
use crate::api::{Url, segment};
use crate::error::Error;
use crate::output::{Format, table};
use crate::selection::Filters;
use crate::session::Session;

/// The time after which another command continues without the prediction.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The number of workloads whose risks `why` prints.
const MAX_IN_WHY: usize = 5;
const HEADER: [&str; 5] = ["NAMESPACE", "WORKLOAD", "IF THIS IS LOST", "DATA LOST", "BACK IN SERVICE"];

/// Flags of `risks`.
#[derive(Clone, Debug, clap::Args)]
pub struct Risks {
    /// NAME, TYPE/NAME or TYPE NAME, such as sts/db; default: all workloads, and the control plane
    #[arg(num_args = 0..=2, conflicts_with = "all_namespaces")]
    words: Vec<String>,
    /// Predict only this loss: node/NAME, disk/NODE:PATH or all; repeat it to lose several at once
    #[arg(long, value_name = "PART", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    lose: Vec<String>,
    /// In all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Output format: json, yaml, jsonpath=…
    #[arg(short = 'o', long, value_name = "FORMAT")]
    output: Option<Format>,
}

impl Risks {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        let namespace = (!self.all_namespaces).then_some(&*session.namespace);
        let mut url = collection(namespace).with("lose", self.lose.join(","));
        if !self.words.is_empty() {
            let query = one_object(session, &self.words).await?;
            let name = query.name.as_deref().unwrap_or_default();
            if query.resource.kind == "Node" {
                return Err(Error::plain(format!("node/{name} is not a workload: use --lose node/{name}")));
            }
            session.api.get(&query.url(&Filters::default())).await?;
            url = url.with("kind", &query.resource.kind).with("name", name);
        }
        let report = fetch(session, &url).await?;
        let report =
            report.ok_or_else(|| Error::plain("the server does not predict risks: it is not stead"))?;
        match &self.output {
            Some(Format::Data(format)) => session.print(format.print(&json!(report))?),
            Some(Format::Name) => {
                Err(Error::plain("risks have no names to print: use -o json, yaml or jsonpath=…"))
            }
            _ if report.items.is_empty() => {
                session.eprintln("No workloads with replicas and bound PVCs found.")
            }
            _ => session.print_escaped(self.table(&report)),
        }
    }

    fn table(&self, report: &Report) -> String {
        let cells = report.items.iter().map(|risk| {
            [
                &risk.subject.namespace,
                &risk.subject.to_string(),
                &risk.loss,
                &risk.data_loss.text,
                &risk.recovery.text,
            ]
            .map(String::clone)
        });
        let rows = [HEADER.map(String::from)].into_iter().chain(cells);
        let rows = Vec::from_iter(rows.map(|row| row[usize::from(!self.all_namespaces)..].to_vec()));
        let advice = [None].into_iter().chain(report.items.iter().map(|risk| risk.advice.as_ref()));
        let mut text = String::new();
        let mut printed = BTreeSet::new();
        for (line, advice) in table::align(&rows).lines().zip(advice) {
            text += &format!("{line}\n");
            let advice = advice.map(|advice| advice.command.as_ref().unwrap_or(&advice.text));
            text.extend(
                advice.filter(|advice| printed.insert(*advice)).map(|advice| format!("  → {advice}\n")),
            );
        }
        for Notice { subject, text: problem, advice } in &report.unreplicated {
            let scope = if self.all_namespaces { scope(subject, None) } else { String::new() };
            text += &format!("{subject}{scope}: {problem}\n  → {advice}\n");
        }
        text
    }
}

fn collection(namespace: Option<&str>) -> Url {
    let scope = namespace.map(|namespace| format!("/namespaces/{}", segment(namespace))).unwrap_or_default();
    Url::new(format!("/apis/{API_VERSION}{scope}/risks"))
}

/// Returns `None` if the server makes no predictions.
async fn fetch(session: &Session, url: &Url) -> Result<Option<Report>, Error> {
    let Some(body) = session.api.find(url).await? else { return Ok(None) };
    let mut report: Report = serde_json::from_value(body)
        .map_err(|error| Error::plain(format!("cannot read the server's risks: {error}")))?;
    let advice = report.items.iter_mut().filter_map(|risk| risk.advice.as_mut());
    let advice = advice.chain(report.unreplicated.iter_mut().map(|notice| &mut notice.advice));
    for command in advice.filter_map(|advice| advice.command.as_mut()) {
        *command = session.flags.add_to(command);
    }
    Ok(Some(report))
}

/// Fetches a report for another command, which must also work without it.
async fn fetch_optional(session: &Session, url: &Url) -> Result<Report, Error> {
    let reason = match tokio::time::timeout(TIMEOUT, fetch(session, url)).await {
        Ok(Err(error)) if !error.is_forbidden() => error.to_string(),
        Ok(report) => return Ok(report.unwrap_or_default().unwrap_or_default()),
        Err(_) => format!("timed out after {} s", TIMEOUT.as_secs()),
    };
    session.eprintln(format!("Warning: cannot predict risks: {reason}")).map(|()| Report::default())
}

/// Loads the leader's answers to whether workloads are backed up.
pub(crate) async fn add_coverage(
    session: &Session,
    namespace: Option<&str>,
    world: &mut plan_core::World,
) -> Result<(), Error> {
    world.reported_coverage = coverage(session, namespace).await?;
    Ok(())
}

/// Returns the leader's answers to whether workloads are backed up.
pub(super) async fn coverage(session: &Session, namespace: Option<&str>) -> Result<ReportedCoverage, Error> {
    let report = fetch_optional(session, &collection(namespace).with("backups", "true")).await?;
    let entries = report.backups.into_iter().map(|risks::BackupState { subject, coverage }| {
        let key = plan_core::Key::new(&subject.namespace, &subject.name);
        ((subject.kind, key), coverage)
    });
    Ok(entries.collect())
}

/// Returns the losses that would destroy all data of a workload, because its backups are in the cluster too.
pub(super) async fn total_losses(
    session: &Session,
    namespace: Option<&str>,
) -> Result<Vec<risks::Risk>, Error> {
    let mut report = fetch_optional(session, &collection(namespace).with("lose", "all")).await?;
    report.items.retain(|risk| {
        risk.data_loss.extent == risks::Extent::Everything && !risk.subject.namespace.is_empty()
    });
    Ok(report.items)
}

fn scope(subject: &Subject, current: Option<&str>) -> String {
    let namespace = &*subject.namespace;
    if current == Some(namespace) { String::new() } else { format!(" in namespace {namespace}") }
}

/// Adds the worst risk of each healthy workload to the text and the data of `why`. An empty kind or name selects all.
pub(super) async fn add_to_why(
    session: &Session,
    namespace: Option<&str>,
    (kind, name): (&str, &str),
    text: &mut String,
    data: &mut Value,
) -> Result<(), Error> {
    let report =
        fetch_optional(session, &collection(namespace).with("kind", kind).with("name", name)).await?;
    let mut worst = report.worst(Level::Warning);
    worst.retain(|risk| !report.degraded.contains(&risk.subject));
    worst.sort_by_key(|risk| std::cmp::Reverse(risk.level));
    for risk in worst.iter().take(MAX_IN_WHY) {
        text.push_str(&format!("risk{}: {risk}\n", scope(&risk.subject, namespace)));
        if risk.level == Level::Alert {
            text.extend(risk.advice.iter().map(|advice| format!("→ {advice}\n")));
        }
    }
    if worst.len() > MAX_IN_WHY {
        text.push_str(&format!("`stead risks` lists all {} workloads with risks\n", worst.len()));
    }
    if !worst.is_empty() {
        data["risks"] = json!(worst);
    }
    Ok(())
}

/// Prints the workloads that a drain will stop, and the risks that it will make worse.
pub(super) async fn warn_about_drain(
    session: &Session,
    node: &str,
    leaves_volumes: bool,
) -> Result<(), Error> {
    let url = collection(None).with("drain", node).flag("leaveVolumes", leaves_volumes);
    let report = fetch_optional(session, &url).await?;
    let current = Some(&*session.namespace);
    for subject in &report.stopped {
        session.eprintln(format!(
            "Warning: the drain takes {subject}{} out of service",
            scope(subject, current)
        ))?;
    }
    report.items.iter().try_for_each(|risk| {
        session.eprintln(format!("Warning: the drain adds a risk{}: {risk}", scope(&risk.subject, current)))
    })
}
