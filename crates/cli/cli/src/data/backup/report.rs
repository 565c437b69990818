//! `stead backup report`.

use anyhow::Result;
use apimachinery::time::human_age;
use http::Method;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;
use storage_plan::backup::API_VERSION;
use storage_plan::backup::record::report::{Report, Row};

use super::Env;
use crate::output::table::align;

/// Flags of `stead backup report`.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Args {
    /// Start of the period, such as 90d or 2027-01-01; its whole day in UTC counts
    #[arg(long, value_name = "TIME", default_value = "30d", value_parser = crate::time::parse_start)]
    since: Timestamp,
    /// Report on the whole cluster (the default without -n, if you are permitted to)
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Output format, which includes each day
    #[arg(short, long, value_name = "FORMAT", value_enum)]
    output: Option<Format>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Format {
    Json,
    Yaml,
}

pub(super) async fn run(args: &Args, env: &Env<'_>) -> Result<()> {
    let session = env.connect().await?;
    let scope = session.scope_or_all(args.all_namespaces).await?;
    let prefix =
        if scope.all_namespaces { String::new() } else { format!("/namespaces/{}", scope.namespace) };
    let since = args.since.strftime("%Y-%m-%dT%H:%M:%SZ");
    let path = format!("/apis/{API_VERSION}{prefix}/backupreports?since={since}");
    let response = session.send(Method::GET, &path, &Value::Null).await?;
    let report = Report::deserialize(&response)?;
    match args.output {
        Some(Format::Json) => writeln!(env.out, "{response:#}"),
        Some(Format::Yaml) => write!(env.out, "{}", apimachinery::yaml::to_string(&response)),
        None if report.items.is_empty() => writeln!(env.err, "There are no workloads with data."),
        None => write!(env.out, "{}", table(&report.items, Timestamp::now())),
    }
    let unreadable = Vec::from_iter(report.unreadable).join(", ");
    anyhow::ensure!(
        unreadable.is_empty(),
        "the report is incomplete, because these cannot be read: {unreadable}"
    );
    Ok(())
}

fn table(rows: &[Row], now: Timestamp) -> String {
    let header =
        ["NAMESPACE", "WORKLOAD", "SINCE", "DUE", "MADE", "MISSED", "VERIFIED", "REHEARSED", "OLDEST DATA"];
    let passed_of = |passed: u32, failed: u32| format!("{passed}/{}", passed.saturating_add(failed));
    let line = |Row { namespace, workload, deleted, first_day, counts, oldest_copy, .. }: &Row| {
        vec![
            namespace.clone(),
            if *deleted { format!("{workload} (deleted)") } else { workload.clone() },
            first_day.map_or("<none>".to_owned(), |day| day.to_string()),
            counts.due.to_string(),
            counts.made.to_string(),
            counts.missed.to_string(),
            passed_of(counts.verifications_passed, counts.verifications_failed),
            passed_of(counts.rehearsals_passed, counts.rehearsals_failed),
            oldest_copy.as_ref().map_or("<none>".to_owned(), |copy| human_age(copy.time, now)),
        ]
    };
    align(&Vec::from_iter(std::iter::once(header.map(str::to_owned).to_vec()).chain(rows.iter().map(line))))
}
