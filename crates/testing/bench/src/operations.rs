//! Container runtime operation latencies, read from `/metrics`.

use std::collections::BTreeMap;

use anyhow::Result;
use kube::Client;

use crate::report::{Goal, Report, Unit};

const METRIC_PREFIX: &str = "kubelet_runtime_operations_duration_seconds_";

/// The total duration in seconds and the count of each operation type.
#[derive(Default)]
pub(crate) struct Operations(BTreeMap<String, (f64, f64)>);

impl Operations {
    /// Reads the totals since stead started.
    pub(crate) async fn read(client: &Client) -> Result<Self> {
        let text = client.request_text(http::Request::get("/metrics").body(Vec::new())?).await?;
        Ok(Self::parse(&text))
    }

    fn parse(text: &str) -> Self {
        let mut operations = Self::default();
        for line in text.lines().filter_map(|line| line.strip_prefix(METRIC_PREFIX)) {
            let Some((name, value)) = line.split_once("{operation_type=\"") else { continue };
            let Some((operation, value)) = value.split_once("\"} ") else { continue };
            let (sum, count) = operations.0.entry(operation.to_owned()).or_default();
            let value = value.parse().unwrap_or_default();
            match name {
                "sum" => *sum = value,
                "count" => *count = value,
                _ => {}
            }
        }
        operations
    }

    /// Records the mean duration of each operation type since `before`, in rows prefixed with `label`.
    pub(crate) fn report_since(&self, before: &Self, label: &str, report: &mut Report) {
        for (operation, (sum, count)) in &self.0 {
            let (sum_before, count_before) = before.0.get(operation).copied().unwrap_or_default();
            if *count > count_before {
                let row = report.row(format!("  {label}: {operation}"), Unit::Milliseconds, Goal::NONE);
                report.add(row, (sum - sum_before) / (count - count_before) * 1e3);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_and_counts_are_read_and_buckets_are_not() {
        let text = format!(
            "{METRIC_PREFIX}sum{{operation_type=\"create_container\"}} 0.5\n\
             {METRIC_PREFIX}count{{operation_type=\"create_container\"}} 20\n\
             {METRIC_PREFIX}bucket{{le=\"0.005\",operation_type=\"create_container\"}} 3\n\
             other_sum 7\n"
        );
        assert_eq!(Operations::parse(&text).0, [("create_container".to_owned(), (0.5, 20.0))].into());
    }
}
