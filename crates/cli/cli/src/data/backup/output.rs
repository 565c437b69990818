//! Formats backups for output.

use std::fmt::Write;

use apimachinery::size::format_bytes;
use serde_json::{Value, json};
use storage_plan::backup::maintenance::ListedBackup;
use storage_plan::backup::maintenance::expiry::UNKNOWN_CLUSTER;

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

fn table(rows: &[Row]) -> String {
    let line = |(repository, backup): &Row| {
        let time = apimachinery::time::parse(&backup.time).unwrap_or_default();
        vec![
            backup.id.clone(),
            stead_console::local_times(&time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()),
            backup.node.clone(),
            format_bytes(backup.size),
            format_bytes(backup.added),
            repository.clone(),
            session(backup).to_owned(),
            contents(backup),
        ]
    };
    let header = ["BACKUP", "TIME", "NODE", "SIZE", "NEW", "REPOSITORY", "CLUSTER", "CONTENTS"];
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

/// Aligns the cells of a header and its rows in columns.
pub(crate) fn align(lines: &[Vec<String>]) -> String {
    let width = |column: usize| lines.iter().map(|line| line[column].len()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..lines[0].len()).map(width).collect();
    let mut out = String::new();
    for line in lines {
        let padded = line.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
        // Writing to a string cannot fail.
        let _ = writeln!(out, "{}", padded.collect::<Vec<_>>().join("   ").trim_end());
    }
    out
}
