//! Tables as kubectl prints them (`k8s.io/cli-runtime/pkg/printers`): three spaces between columns, headings in upper
//! case.

use apimachinery::meta::ObjectExt;
use serde_json::Value;

use super::escape_terminal;

/// Spaces between columns.
const PADDING: usize = 3;
/// The minimum column width, including padding.
const MIN_COLUMN_WIDTH: usize = 6;

/// Options that select a table's columns.
#[derive(Clone, Debug, Default)]
pub(crate) struct Columns {
    /// Includes the `-o wide` columns.
    pub(crate) wide: bool,
    /// Adds the namespace as the first column.
    pub(crate) namespace: bool,
    /// Adds all labels as the last column.
    pub(crate) labels: bool,
    /// Label keys that each get their own column.
    pub(crate) label_columns: Vec<String>,
    /// A kind prefix for names, as in `statefulset.apps/`.
    pub(crate) kind: Option<String>,
}

/// A server-side table converted to rows of text.
#[derive(Debug)]
pub(crate) struct Grid {
    /// The headings, in upper case.
    pub(crate) headings: Vec<String>,
    /// The rows, with one cell per header.
    pub(crate) rows: Vec<Vec<String>>,
}

/// Converts a `meta.k8s.io/v1.Table`. `definitions` are its `columnDefinitions`, or those of an earlier event, because
/// a watch sends them only once.
pub(crate) fn grid(table: &Value, definitions: &Value, columns: &Columns) -> Grid {
    let definitions = definitions.as_array().map(Vec::as_slice).unwrap_or_default();
    let visible: Vec<usize> =
        (0..definitions.len()).filter(|i| columns.wide || definitions[*i]["priority"] == 0).collect();
    let mut headings = Vec::new();
    if columns.namespace {
        headings.push("NAMESPACE".to_owned());
    }
    headings
        .extend(visible.iter().map(|i| definitions[*i]["name"].as_str().unwrap_or_default().to_uppercase()));
    headings.extend(columns.label_columns.iter().map(|key| label_heading(key)));
    if columns.labels {
        headings.push("LABELS".to_owned());
    }
    let rows = table["rows"].as_array().map(Vec::as_slice).unwrap_or_default();
    let rows = rows.iter().map(|row| {
        let object = &row["object"];
        let mut cells = Vec::new();
        if columns.namespace {
            cells.push(object.namespace().to_owned());
        }
        for (position, column) in visible.iter().enumerate() {
            let text = cell(&row["cells"][*column]);
            cells.push(match &columns.kind {
                Some(kind) if position == 0 => format!("{kind}/{text}"),
                _ => text,
            });
        }
        cells
            .extend(columns.label_columns.iter().map(|key| object.label(key).unwrap_or("<none>").to_owned()));
        if columns.labels {
            cells.push(labels(object));
        }
        cells
    });
    Grid { rows: rows.collect(), headings }
}

/// Returns the column header for a label key: `NAME` for `app.kubernetes.io/name`.
fn label_heading(key: &str) -> String {
    key.rsplit('/').next().unwrap_or(key).to_uppercase()
}

/// Formats an object's labels as `a=b,c=d`, or `<none>`.
pub(crate) fn labels(object: &Value) -> String {
    let pairs: Vec<String> = object
        .meta_map("labels")
        .into_iter()
        .flatten()
        .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
        .collect();
    if pairs.is_empty() { "<none>".to_owned() } else { pairs.join(",") }
}

/// Formats a cell, truncating at the first line break and escaping control characters (CVE-2021-25743).
fn cell(value: &Value) -> String {
    let text = match value {
        Value::String(text) => text.clone(),
        Value::Null => "<none>".to_owned(),
        other => other.to_string(),
    };
    match text.split_once(['\n', '\r', '\u{c}']) {
        Some((first, _)) => escape_terminal(first) + "...",
        None => escape_terminal(&text),
    }
}

/// Aligns a complete set of rows.
pub(crate) fn align(rows: &[Vec<String>]) -> String {
    let mut aligner = Aligner::default();
    aligner.lines(rows)
}

/// Aligns rows that arrive in batches. Columns never shrink, so watch output stays aligned.
#[derive(Debug, Default)]
pub(crate) struct Aligner {
    widths: Vec<usize>,
}

impl Aligner {
    /// Formats rows as aligned lines. The last column is not padded.
    pub(crate) fn lines(&mut self, rows: &[Vec<String>]) -> String {
        for row in rows {
            let padded = row.len().saturating_sub(1);
            self.widths.resize(self.widths.len().max(padded), MIN_COLUMN_WIDTH);
            for (width, text) in self.widths.iter_mut().zip(&row[..padded]) {
                *width = (*width).max(text.chars().count() + PADDING);
            }
        }
        let mut out = String::new();
        for row in rows {
            for (column, text) in row.iter().enumerate() {
                if column + 1 == row.len() {
                    out.push_str(text);
                } else {
                    out.push_str(&format!("{text:<width$}", width = self.widths[column]));
                }
            }
            out.push('\n');
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pods() -> Value {
        json!({
            "columnDefinitions": [
                {"name": "Name", "priority": 0}, {"name": "Ready", "priority": 0},
                {"name": "Node", "priority": 1}, {"name": "Age", "priority": 0},
            ],
            "rows": [
                {"cells": ["web-0", "1/1", "n1", "5m"], "object": {"metadata": {"namespace": "shop", "labels": {"app": "web", "tier": "front"}}}},
                {"cells": ["a-long-name", "0/1", null, "3d\nx"], "object": {"metadata": {"namespace": "default"}}},
            ],
        })
    }

    fn print(columns: &Columns) -> String {
        let table = pods();
        let grid = grid(&table, &table["columnDefinitions"], columns);
        let mut rows = vec![grid.headings];
        rows.extend(grid.rows);
        align(&rows)
    }

    #[test]
    fn rows_align_with_headers() {
        insta::assert_snapshot!(print(&Columns::default()), @r"
NAME          READY   AGE
web-0         1/1     5m
a-long-name   0/1     3d...
");
    }

    #[test]
    fn optional_columns_are_shown() {
        let columns = Columns {
            wide: true,
            namespace: true,
            labels: true,
            label_columns: vec!["example.com/app".to_owned(), "app".to_owned()],
            kind: Some("pod".to_owned()),
        };
        insta::assert_snapshot!(print(&columns), @r"
NAMESPACE   NAME              READY   NODE     AGE     APP      APP      LABELS
shop        pod/web-0         1/1     n1       5m      <none>   web      app=web,tier=front
default     pod/a-long-name   0/1     <none>   3d...   <none>   <none>   <none>
");
    }

    #[test]
    fn cells_escape_control_characters() {
        assert_eq!(cell(&json!("\u{1b}[2Jgone\rhere")), "^[[2Jgone...");
    }

    #[test]
    fn rows_of_a_watch_keep_their_columns() {
        let mut aligner = Aligner::default();
        let row = |a: &str, b: &str| vec![a.to_owned(), b.to_owned()];
        assert_eq!(aligner.lines(&[row("NAME", "AGE"), row("web-10", "1s")]), "NAME     AGE\nweb-10   1s\n");
        assert_eq!(aligner.lines(&[row("web-0", "2s")]), "web-0    2s\n");
        assert_eq!(aligner.lines(&[row("a-longer-one", "2s")]), "a-longer-one   2s\n");
    }
}
