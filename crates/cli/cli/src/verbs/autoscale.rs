//! `autoscale`: creates a HorizontalPodAutoscaler for a workload.

use apimachinery::meta::ObjectExt;
use apimachinery::quantity::Quantity;
use serde_json::{Value, json};

use crate::error::Error;
use crate::manifests::Files;
use crate::output::{DryRun, Report};
use crate::selection::{self, FetchedObject, Filters};
use crate::session::{Failures, Session};

/// Flags of `autoscale`.
#[derive(Clone, Debug, clap::Args)]
pub struct Autoscale {
    /// TYPE NAME… or TYPE/NAME…
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    /// Minimum number of replicas
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..))]
    min: i32,
    /// Maximum number of replicas
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    max: i32,
    /// Target CPU usage per pod: a percentage of its request (70%) or a quantity (500m)
    #[arg(long, value_name = "TARGET", value_parser = |text: &str| parse_target(text, "m"))]
    cpu: Option<Value>,
    /// Like --cpu, as a percentage
    #[arg(long, value_name = "PERCENT", conflicts_with = "cpu", value_parser = clap::value_parser!(i32).range(1..))]
    cpu_percent: Option<i32>,
    /// Target memory usage per pod: a percentage of its request (70%) or a quantity (200Mi)
    #[arg(long, value_name = "TARGET", value_parser = |text: &str| parse_target(text, "Mi"))]
    memory: Option<Value>,
    /// Name of the autoscaler; default: the workload's name
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    #[command(flatten)]
    report: Report,
}

/// Parses `70%` or `500m` into a metric target. As in kubectl, a bare number gets the suffix `unit`.
fn parse_target(text: &str, unit: &str) -> Result<Value, String> {
    if let Some(percent) = text.strip_suffix('%') {
        let percent = percent.parse::<i32>().ok().filter(|percent| *percent > 0);
        return percent
            .map(|percent| json!({"type": "Utilization", "averageUtilization": percent}))
            .ok_or_else(|| format!("{text:?} is not a valid percentage: use a value such as 70%"));
    }
    let is_bare = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let text = if is_bare { format!("{text}{unit}") } else { text.to_owned() };
    let amount = Quantity::parse(&text).ok().filter(|amount| !amount.is_zero() && !amount.is_negative());
    amount
        .map(|_| json!({"type": "AverageValue", "averageValue": text}))
        .ok_or_else(|| format!("{text:?} is not a valid quantity: use a value such as 500m, 200Mi or 70%"))
}

impl Autoscale {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        if self.max < self.min {
            return Err(Error::plain(format!("--max={} is less than --min={}", self.max, self.min)));
        }
        let selection = selection::select(session, &self.words, &self.files).await?;
        let filters = Filters::default();
        selection.require_names(&filters, false)?;
        let mut failures = Failures::default();
        for query in &selection.queries {
            let found = failures.record(session, selection::fetch(session, query, &filters).await)?;
            for found in found.into_iter().flatten() {
                failures.record(session, self.create_for(session, &found).await)?;
            }
        }
        failures.into_result()
    }

    async fn create_for(&self, session: &Session, found: &FetchedObject) -> Result<(), Error> {
        let (target, object) = (&found.resource, &found.object);
        let scale =
            session.api.get(&target.subresource_url(object.namespace(), object.name(), "scale")).await;
        scale.map_err(|error| {
            let has_no_scale = error.is_not_found();
            if has_no_scale { Error::plain(format!("cannot autoscale a {}", target.kind)) } else { error }
        })?;
        let hpa = self.build_hpa(found);
        let resource = session.resource_of(&hpa).await?;
        let dry_run = self.report.dry_run;
        let url = resource.collection(Some(found.object.namespace())).with("dryRun", dry_run.parameter());
        let created = match dry_run {
            DryRun::Client => hpa,
            _ => session.api.create(&url, &hpa).await?,
        };
        self.report.print_result(session, &resource, &created, "autoscaled")
    }

    fn build_hpa(&self, found: &FetchedObject) -> Value {
        let (resource, object) = (&found.resource, &found.object);
        let percent = |percent| json!({"type": "Utilization", "averageUtilization": percent});
        let cpu = self.cpu.clone().or(self.cpu_percent.map(percent));
        let metric = |(name, target): (&str, Option<Value>)| {
            Some(json!({"type": "Resource", "resource": {"name": name, "target": target?}}))
        };
        let metrics: Vec<Value> =
            [("cpu", cpu), ("memory", self.memory.clone())].into_iter().filter_map(metric).collect();
        let name = self.name.as_deref().unwrap_or(object.name());
        let mut hpa = json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": name, "namespace": object.namespace()},
            "spec": {"minReplicas": self.min, "maxReplicas": self.max,
                "scaleTargetRef": {"apiVersion": resource.api_version(), "kind": resource.kind, "name": object.name()}}});
        // Without metrics, the server applies its default.
        if !metrics.is_empty() {
            hpa["spec"]["metrics"] = metrics.into();
        }
        hpa
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_is_percentage_or_quantity() {
        assert_eq!(parse_target("70%", "m"), Ok(json!({"type": "Utilization", "averageUtilization": 70})));
        for text in ["200", "200Mi"] {
            assert_eq!(
                parse_target(text, "Mi"),
                Ok(json!({"type": "AverageValue", "averageValue": "200Mi"}))
            );
        }
        for wrong in ["", "%", "0%", "-5%", "0", "-1", "much"] {
            assert!(parse_target(wrong, "m").is_err(), "{wrong}");
        }
    }
}
