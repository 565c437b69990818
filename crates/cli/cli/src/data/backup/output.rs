//! Formats backups for output.

use std::fmt::Write;

use apimachinery::size::format_bytes;
use serde_json::{Value, json};
use storage_plan::backup::maintenance::ListedBackup;
use storage_plan::backup::maintenance::expiry::UNKNOWN_CLUSTER;

use crate::output::table::align;

/// The output format for backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// All fields, machine-readable
    Json,
    /// The same fields as YAML
    Yaml,
    /// Names only
    Name,
}

/// A backup, after the location of its repository.
type Row = (String, ListedBackup);

/// Formats a list of backups. Each line ends with a newline.
pub(super) fn format_list(rows: &[Row], format: Option<Format>) -> String {
    let value = |(repository, backup): &Row| {
        json!({
            "id": backup.id, "time": backup.time, "node": backup.node, "contents": backup.contents,
            "size": backup.size, "added": backup.added, "missing": backup.missing, "skipped": backup.skipped,
            "repository": repository, "cluster": session(backup), "namespace": backup.namespace,
            "expires": backup.expires, "keptBecause": backup.kept_because,
        })
    };
    let values = || rows.iter().map(value).collect::<Value>();
    match format {
        None => table(rows),
        Some(Format::Name) => rows.iter().fold(String::new(), |out, (_, backup)| out + &backup.id + "\n"),
        Some(Format::Json) => format!("{:#}\n", values()),
        Some(Format::Yaml) => apimachinery::yaml::to_string(&values()),
    }
}

fn session(backup: &ListedBackup) -> &str {
    backup.cluster.as_deref().unwrap_or(UNKNOWN_CLUSTER)
}

/// Describes what a backup contains and what it lacks.
fn contents(backup: &ListedBackup) -> String {
    let mut text = backup.contents.clone();
    for (names, label) in [(&backup.missing, "partial, missing"), (&backup.skipped, "skipped")] {
        if !names.is_empty() {
            let _ = write!(text, "; {label}: {}", names.join(", "));
        }
    }
    text
}

fn format_time(text: &str) -> String {
    let time = apimachinery::time::parse(text).unwrap_or_default();
    stead_console::local_times(&time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string())
}

/// Only a running cluster that has the repository knows its schedules.
fn expiry(backup: &ListedBackup) -> String {
    match (&backup.expires, &backup.kept_because) {
        (Some(time), _) => format_time(time),
        (None, Some(reason)) => format!("never: {reason}"),
        (None, None) => "unknown without its cluster".to_owned(),
    }
}

fn table(rows: &[Row]) -> String {
    let line = |(repository, backup): &Row| {
        vec![
            backup.id.clone(),
            format_time(&backup.time),
            backup.node.clone(),
            format_bytes(backup.size),
            // Every backup adds something, so this one's record is lost.
            if backup.added == 0 { "unknown".to_owned() } else { format_bytes(backup.added) },
            repository.clone(),
            session(backup).to_owned(),
            expiry(backup),
            contents(backup),
        ]
    };
    let header = ["BACKUP", "TIME", "NODE", "SIZE", "NEW", "REPOSITORY", "CLUSTER", "EXPIRES", "CONTENTS"];
    let mut lines: Vec<_> =
        std::iter::once(header.map(str::to_owned).to_vec()).chain(rows.iter().map(line)).collect();
    for (column, title) in header.into_iter().enumerate().rev() {
        let is_uniform = lines[1..].windows(2).all(|pair| pair[0][column] == pair[1][column]);
        if is_uniform && matches!(title, "REPOSITORY" | "CLUSTER") {
            lines.iter_mut().for_each(|line| drop(line.remove(column)));
        }
    }
    align(&lines)
}
