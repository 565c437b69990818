//! Benchmark results and their goals.

use anyhow::{Result, ensure};
use serde_json::json;

/// The unit of a measurement.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Unit {
    Seconds,
    Milliseconds,
    Megabytes,
    Gigabytes,
    PercentOfCore,
    PerSecond,
    Ratio,
    Gigabits,
    MegabytesPerSecond,
    Thousands,
    Count,
}

impl Unit {
    fn name(self) -> &'static str {
        match self {
            Self::Seconds => "s",
            Self::Milliseconds => "ms",
            Self::Megabytes => "MB",
            Self::Gigabytes => "GB",
            Self::PercentOfCore => "%",
            Self::PerSecond => "/s",
            Self::Ratio => "×",
            Self::Gigabits => "Gbit/s",
            Self::MegabytesPerSecond => "MB/s",
            Self::Thousands => "k",
            Self::Count => "",
        }
    }
}

/// The target value of a row, in its unit.
#[derive(Clone, Copy)]
pub(crate) struct Goal(Option<f64>);

impl Goal {
    /// No target.
    pub(crate) const NONE: Self = Self(None);

    /// A target of this value.
    pub(crate) const fn target(goal: f64) -> Self {
        Self(Some(goal))
    }
}

/// A row of a report.
#[derive(Clone, Copy)]
pub(crate) struct RowId(usize);

struct Row {
    label: String,
    unit: Unit,
    goal: Goal,
    values: Vec<f64>,
}

impl Row {
    /// Returns the minimum, median and maximum. For an even count, the median is the mean of the two middle values.
    fn summary(&self) -> Option<[f64; 3]> {
        let mut sorted = self.values.clone();
        sorted.sort_by(f64::total_cmp);
        let low = *sorted.first()?;
        let high = *sorted.last()?;
        let half = sorted.len() / 2;
        let median = if sorted.len().is_multiple_of(2) {
            f64::midpoint(sorted[half - 1], sorted[half])
        } else {
            sorted[half]
        };
        Some([low, median, high])
    }
}

/// All measurements, in order.
#[derive(Default)]
pub(crate) struct Report {
    rows: Vec<Row>,
}

impl Report {
    /// Returns the row with this name, appending it if it does not exist.
    pub(crate) fn row(&mut self, label: impl Into<String>, unit: Unit, goal: Goal) -> RowId {
        let label = label.into();
        let found = self.rows.iter().position(|row| row.label == label);
        RowId(found.unwrap_or_else(|| {
            self.rows.push(Row { label, unit, goal, values: Vec::new() });
            self.rows.len() - 1
        }))
    }

    /// Adds a sample to a row.
    pub(crate) fn add(&mut self, row: RowId, value: f64) {
        self.rows[row.0].values.push(value);
    }

    /// Appends a peer's rows, each with the ratio of its median to that of this report.
    pub(crate) fn add_peer(&mut self, name: &str, peer: Self) {
        for row in peer.rows {
            let own = self.rows.iter().find(|own| own.label == row.label).and_then(Row::summary);
            let ratio = own.zip(row.summary()).map(|([_, own, _], [_, other, _])| other / own);
            let label = format!("{name}: {}", row.label);
            let goal = Goal::NONE;
            let ratio = Row {
                label: format!("{label}, ratio"),
                unit: Unit::Ratio,
                goal,
                values: Vec::from_iter(ratio),
            };
            self.rows.extend([Row { label, goal, ..row }, ratio]);
        }
    }

    /// Fails if a median is above its goal.
    pub(crate) fn check_limits(&self) -> Result<()> {
        for row @ Row { label, unit, .. } in &self.rows {
            let (Some([_, median, _]), Some(limit)) = (row.summary(), row.goal.0) else { continue };
            let unit = unit.name();
            ensure!(median <= limit, "{label}: {median:.0} {unit} is above the limit of {limit} {unit}");
        }
        Ok(())
    }

    /// Formats the report as a human-readable table.
    pub(crate) fn table(&self) -> String {
        let width = self.rows.iter().map(|row| row.label.chars().count()).max().unwrap_or(0);
        let mut text = format!(
            "{:<width$}  {:>11}  {:>17}  {:>4}  {:>9}\n",
            "what", "median", "min … max", "runs", "goal"
        );
        for row in &self.rows {
            let Some([low, median, high]) = row.summary() else { continue };
            let unit = row.unit.name();
            let format_goal = |value: Option<f64>| value.map_or(String::new(), |v| format!("{v} {unit}"));
            let range = match row.values.len() {
                1 => String::new(),
                _ => format!("{} … {}", format_significant(low), format_significant(high)),
            };
            let line = format!(
                "{:<width$}  {:>11}  {:>17}  {:>4}  {:>9}",
                row.label,
                format!("{} {unit}", format_significant(median)),
                range,
                row.values.len(),
                format_goal(row.goal.0),
            );
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }

    /// Formats the report as a JSON list of rows with all samples.
    pub(crate) fn json(&self) -> Result<String> {
        let rows = self.rows.iter().filter_map(|row| {
            let [min, median, max] = row.summary()?;
            Some(json!({
                "what": row.label.trim(),
                "unit": row.unit.name(),
                "median": median,
                "min": min,
                "max": max,
                "values": row.values,
                "goal": row.goal.0,
                // Not measured. The key stays for programs that read it.
                "kubernetes": null,
            }))
        });
        Ok(serde_json::to_string_pretty(&rows.collect::<Vec<_>>())?)
    }
}

/// Formats a value with three significant digits, or as an integer from 100 upward.
fn format_significant(value: f64) -> String {
    match value.abs() {
        v if v >= 100.0 => format!("{value:.0}"),
        v if v >= 10.0 => format!("{value:.1}"),
        v if v >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_shows_median_range_and_goal() {
        let mut report = Report::default();
        let goal = Goal::target(0.1);
        let row = report.row("3 replicas", Unit::Seconds, goal);
        for value in [0.25, 0.125, 12.5, 0.5] {
            report.add(row, value);
        }
        let once = report.row("memory", Unit::Megabytes, Goal::NONE);
        report.add(once, 31.26);
        report.row("never measured", Unit::Seconds, Goal::NONE);
        let expected = concat!(
            "what             median          min … max  runs       goal\n",
            "3 replicas      0.375 s     0.125 … 12.5     4      0.1 s\n",
            "memory          31.3 MB                       1\n",
        );
        let squeezed = |text: &str| {
            let lines = text.lines().map(|l| l.split_whitespace().collect::<Vec<_>>().join(" "));
            lines.collect::<Vec<_>>()
        };
        assert_eq!(squeezed(&report.table()), squeezed(expected));
    }

    fn report_of(values: &[f64]) -> Report {
        let mut report = Report::default();
        let row = report.row("create", Unit::Thousands, Goal::target(4.0));
        values.iter().for_each(|value| report.add(row, *value));
        report
    }

    #[test]
    fn peer_is_compared_by_medians() {
        let mut report = report_of(&[1.0, 2.0, 90.0]);
        report.add_peer("old", report_of(&[6.0, 7.0, 5.0]));
        let ratio = report.rows.last().unwrap();
        assert_eq!((&*ratio.label, &*ratio.values), ("old: create, ratio", &[3.0][..]));
    }

    #[test]
    fn count_above_its_limit_is_an_error() {
        assert!(report_of(&[4.0]).check_limits().is_ok());
        let error = report_of(&[5.0]).check_limits().unwrap_err();
        assert_eq!(error.to_string(), "create: 5 k is above the limit of 4 k");
    }

    #[test]
    fn rows_are_reused_by_name() {
        let mut report = Report::default();
        for value in [1.0, 3.0, 2.0] {
            let row = report.row("API get", Unit::Milliseconds, Goal::NONE);
            report.add(row, value);
        }
        assert_eq!(report.rows.len(), 1);
        assert_eq!(report.rows[0].summary(), Some([1.0, 2.0, 3.0]));
    }
}
