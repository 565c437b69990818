//! `stead restore --list`: prints the copies of a workload for `--from`, and its restores for `--undo`.

use anyhow::{Result, bail};
use jiff::Timestamp;
use plan_core::workload::WorkloadRef;
use serde_json::json;
use storage_plan::backup::API_VERSION;
use storage_plan::restore::choice::points::{PastRestore, RestorePoint, RestorePoints};

use super::target;
use crate::api::Url;
use crate::data::files;
use crate::data::operations::describe;
use crate::output::table::align;
use crate::session::Session;

/// The output format of `--list`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// All fields, machine-readable
    Json,
}

pub(super) async fn run(session: &Session, workload: &str, format: Option<Format>) -> Result<()> {
    let mut points = fetch(session, workload).await?;
    files::undo::add_to(session, &mut points).await;
    if format == Some(Format::Json) {
        writeln!(session.out, "{:#}", json!(points));
        return Ok(());
    }
    points.warnings.iter().for_each(|warning| writeln!(session.err, "warning: {warning}"));
    let RestorePoints { workload, items, restores, .. } = &points;
    if items.is_empty() {
        bail!("found no copy of {workload} in namespace {}", session.namespace);
    }
    writeln!(session.out, "copies of {workload}, for --from:");
    print_table(session, ["NAME", "KIND", "TIME", "NOTE"], items.iter().map(point_row));
    if !restores.is_empty() {
        writeln!(session.out, "\nrestores, for --undo=NAME:");
        let rows = restores.iter().map(restore_row);
        print_table(session, ["NAME", "TIME", "CAN UNDO", "RESTORED"], rows);
    }
    Ok(())
}

async fn fetch(session: &Session, text: &str) -> Result<RestorePoints> {
    let namespace = &session.namespace;
    let is_exact = WorkloadRef::parse(text).is_some() || text.starts_with("pvc/");
    let world = session.world(if is_exact { &[] } else { &target::KINDS }).await?;
    for meaning in target::meanings(session, &world, text).await? {
        let url = Url::new(format!("/apis/{API_VERSION}/namespaces/{namespace}/volumecopies"));
        if let Some(points) = session.api.find(&url.with("workload", meaning)).await.map_err(describe)? {
            return Ok(serde_json::from_value(points)?);
        }
    }
    bail!(
        "{text} does not exist in namespace {namespace}, and no backup of it is on record: `{}` searches the \
         repositories",
        session.suggest(&format!("restore {text} --dry-run"))
    )
}

fn print_table(session: &Session, header: [&str; 4], rows: impl Iterator<Item = [String; 4]>) {
    let rows = Vec::from_iter(std::iter::once(header.map(str::to_owned)).chain(rows).map(Vec::from));
    align(&rows).lines().for_each(|line| writeln!(session.out, "{}", line.trim_end()));
}

fn format_time(time: Timestamp) -> String {
    stead_console::local_times(&time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string())
}

fn point_row(point: &RestorePoint) -> [String; 4] {
    let note = match (&point.note, point.is_usable) {
        (Some(note), false) => format!("unusable: {note}"),
        _ if point.is_default => "the default".to_owned(),
        (None, _) if point.is_before_update => "taken before an update".to_owned(),
        (note, _) => note.clone().unwrap_or_default(),
    };
    [point.name.clone(), format!("{:?}", point.kind).to_lowercase(), format_time(point.time), note]
}

fn restore_row(PastRestore { name, time, source, paths, can_undo }: &PastRestore) -> [String; 4] {
    let contents = if paths.is_empty() { "all data".to_owned() } else { paths.join(", ") };
    let can_undo = if *can_undo { "yes" } else { "no" };
    [name.clone(), format_time(*time), can_undo.to_owned(), format!("{contents} from {source}")]
}
