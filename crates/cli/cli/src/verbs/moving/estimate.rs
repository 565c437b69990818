//! Estimates the size and duration of a move before anything changes. Data that the user may not read is omitted.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use apimachinery::meta::ObjectExt;
use apimachinery::size::format_bytes;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster_move::estimate::{copy_time_and_downtime, local_only_images, nodes, pvc_usage};
use cluster_move::state::replicas;
use serde_json::{Value, json};

use super::plan::{MoveMode, MovePlan};
use super::progress::format_duration;
use super::site::Site;
use crate::api::Url;

/// The size of the bandwidth probe, in bytes.
const PROBE_BYTES: usize = 300_000;

/// The size and duration estimates of the plan.
#[derive(Debug, Default)]
pub(super) struct Estimate {
    /// The bytes in each claim, where that is known.
    pub(super) used: BTreeMap<String, u64>,
    /// The sentences to print.
    pub(super) lines: Vec<String>,
}

impl Estimate {
    /// Queries both clusters.
    pub(super) async fn gather(source: &Site, destination: &Site, survey: &MovePlan) -> Self {
        let pods = source.list("pods").await.unwrap_or_default();
        let node_names = nodes(&survey.set, &pods);
        let mut summaries = Vec::new();
        for node in &node_names {
            let path = format!("/api/v1/nodes/{}/proxy/stats/summary", crate::api::segment(node));
            summaries.extend(source.session.api.get(&Url::new(path)).await.ok());
        }
        // stead reports the usage of directory volumes.
        let is_measured = source.is_stead().await.unwrap_or(false);
        let is_own = |name: &str, capacity: u64| {
            let claim = survey.claims.iter().find(|(claim, _)| claim.name == name);
            let size = claim.and_then(|(claim, _)| u64::try_from(claim.size().value()).ok());
            size.is_some_and(|size| is_measured || capacity <= size / 10 * 11)
        };
        let used = pvc_usage(&summaries, &source.session.namespace, is_own);
        let mut lines = Vec::new();
        if replicas(&survey.set) > 0 && !used.is_empty() {
            lines.push(duration_summary(source, destination, survey, used.values().sum()).await);
        }
        let own: Vec<Value> =
            pods.into_iter().filter(|pod| pod.controller_uid() == survey.set.uid()).collect();
        if survey.mode == MoveMode::Copy {
            lines.extend(
                own.iter().filter_map(crate::pods::move_warning).map(|warning| format!("Note: {warning}")),
            );
        }
        let there = destination.list("nodes").await.unwrap_or_default();
        for image in local_only_images(&own, &there) {
            lines.push(format!(
                "Note: the image {image} was not pulled from a registry: push it to one that {} can reach",
                destination.session.api.server()
            ));
        }
        Self { used, lines }
    }
}

async fn duration_summary(source: &Site, destination: &Site, survey: &MovePlan, bytes: u64) -> String {
    let rates = [measure_bandwidth(source).await, measure_bandwidth(destination).await];
    let (copy, away) = copy_time_and_downtime(bytes, rates.into_iter().flatten().min());
    let set = &source.set;
    let total = format_bytes(bytes);
    if survey.mode == MoveMode::Copy {
        return format!("{total} to copy, {}; {set} keeps running", format_approximate(copy));
    }
    if survey.mode == MoveMode::OneByOne {
        return format!(
            "{total} to copy, {}; each replica in turn is down for a few seconds",
            format_approximate(copy)
        );
    }
    let is_for_one = survey.claims.iter().any(|(claim, _)| claim.is_read_write_once_pod());
    if is_for_one && source.url("volumesnapshots", None).await.is_err() {
        return format!(
            "{total} to copy, {} in which {set} is stopped (ReadWriteOncePod)",
            format_approximate(copy + away)
        );
    }
    format!(
        "{total} to copy, {} while {set} runs; then it is down for {}",
        format_approximate(copy),
        format_approximate(away)
    )
}

/// Formats an estimated duration. Short ones are too uncertain for a number.
fn format_approximate(time: Duration) -> String {
    if time < Duration::from_secs(10) {
        "a few seconds".to_owned()
    } else {
        format!("about {}", format_duration(time))
    }
}

/// Measures the bandwidth to a cluster in bytes per second, with dry-run creates of a small and a large object.
async fn measure_bandwidth(site: &Site) -> Option<u64> {
    let url = site.url("configmaps", None).await.ok()?.with("dryRun", "All");
    let mut times = [Duration::ZERO; 2];
    for (time, length) in times.iter_mut().zip([1, PROBE_BYTES]) {
        let noise: Vec<u8> = std::iter::repeat_with(rand::random).take(length).collect();
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "move-"},
            "data": {"noise": STANDARD.encode(noise)}});
        let started = Instant::now();
        site.session.api.quiet().create(&url, &object).await.ok()?;
        *time = started.elapsed();
    }
    let milliseconds = times[1].saturating_sub(times[0]).as_millis().max(1);
    // The payload travels in both directions, base64-encoded.
    u64::try_from(PROBE_BYTES as u128 * 2 * 4 / 3 * 1000 / milliseconds).ok()
}
