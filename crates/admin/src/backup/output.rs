//! Formats backups for output.

use std::fmt::Write;

use apimachinery::size::format_bytes;
use backup::Backup;
use serde_json::{Value, json};

/// The output format for backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// All fields, machine-readable
    Json,
    /// Names only
    Name,
}

/// Formats a list of backups. Each line ends with a newline.
pub(super) fn format_list(backups: &[Backup], format: Option<Format>) -> String {
    match format {
        None => table(backups),
        Some(Format::Name) => backups.iter().fold(String::new(), |out, backup| out + &backup.id + "\n"),
        Some(Format::Json) => {
            let value = |backup: &Backup| {
                json!({
                    "id": backup.id, "time": backup.started_at.to_string(), "node": backup.host, "contents": backup.description,
                    "size": backup.size, "added": backup.added_bytes,
                    "missing": backup.missing(), "skipped": backup.skipped(),
                })
            };
            format!("{:#}\n", Value::from(backups.iter().map(value).collect::<Vec<_>>()))
        }
    }
}

/// Describes what a backup contains and what it lacks.
fn contents(backup: &Backup) -> String {
    let mut text = backup.description.clone();
    for (names, label) in [(backup.missing(), "partial, missing"), (backup.skipped(), "skipped")] {
        if !names.is_empty() {
            let _ = write!(text, "; {label}: {}", names.join(", "));
        }
    }
    text
}

fn table(backups: &[Backup]) -> String {
    let line = |backup: &Backup| {
        [
            backup.id.clone(),
            backup.started_at.strftime("%Y-%m-%d %H:%M:%S UTC").to_string(),
            backup.host.clone(),
            format_bytes(backup.size),
            format_bytes(backup.added_bytes),
            contents(backup),
        ]
    };
    let header = ["BACKUP", "TIME", "NODE", "SIZE", "NEW", "CONTENTS"].map(str::to_owned);
    let lines: Vec<_> = std::iter::once(header).chain(backups.iter().map(line)).collect();
    let width = |column: usize| lines.iter().map(|line| line[column].len()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..lines[0].len()).map(width).collect();
    let mut out = String::new();
    for line in &lines {
        let padded = line.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
        // Writing to a string cannot fail.
        let _ = writeln!(out, "{}", padded.collect::<Vec<_>>().join("   ").trim_end());
    }
    out
}
