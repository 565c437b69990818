//! Round trips of one client over one connection.

use std::time::Instant;

use anyhow::Result;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use serde_json::json;

use crate::report::{Goal, Report, Unit};

/// The number of objects created per run.
const OBJECT_COUNT: usize = 300;
/// The number of list requests per run.
const LIST_COUNT: usize = 50;

/// The goals for create, get and patch, in milliseconds.
pub(crate) type Goals = [f64; 3];

/// The goals with the embedded store.
pub(crate) const EMBEDDED: Goals = [0.5, 0.15, 0.5];

/// Sequentially creates, gets, patches, lists and deletes ConfigMaps. Row names start with `label`.
pub(crate) async fn measure(
    client: &Client,
    runs: u32,
    (label, goals): (&str, Goals),
    report: &mut Report,
) -> Result<()> {
    let [create_goal, get_goal, patch_goal] = goals;
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), "default");
    for run in 1..=runs {
        eprintln!("{label}, {run} of {runs}");
        let mut times = Vec::with_capacity(OBJECT_COUNT);
        for i in 0..OBJECT_COUNT {
            times.push(create(&maps, i).await?);
        }
        record_percentiles(report, &format!("{label} create"), Some(create_goal), &mut times);
        for i in 0..OBJECT_COUNT {
            let start = Instant::now();
            maps.get(&name(i)).await?;
            times.push(start.elapsed().as_secs_f64());
        }
        record_percentiles(report, &format!("{label} get"), Some(get_goal), &mut times);
        for i in 0..OBJECT_COUNT {
            times.push(patch(&maps, i).await?);
        }
        record_percentiles(report, &format!("{label} patch"), Some(patch_goal), &mut times);
        for _ in 0..LIST_COUNT {
            let start = Instant::now();
            maps.list(&ListParams::default().labels("bench=1")).await?;
            times.push(start.elapsed().as_secs_f64());
        }
        record_percentiles(report, &format!("{label} list of {OBJECT_COUNT}"), None, &mut times);
        for i in 0..OBJECT_COUNT {
            let start = Instant::now();
            maps.delete(&name(i), &DeleteParams::default()).await?;
            times.push(start.elapsed().as_secs_f64());
        }
        record_percentiles(report, &format!("{label} delete"), None, &mut times);
    }
    Ok(())
}

/// Creates a ConfigMap, and returns the seconds that the request took.
pub(crate) async fn create(maps: &Api<ConfigMap>, i: usize) -> Result<f64> {
    let object = serde_json::from_value(json!({
        "metadata": {"name": name(i), "labels": {"bench": "1"}},
        "data": {"k": "v".repeat(200)},
    }))?;
    let start = Instant::now();
    maps.create(&PostParams::default(), &object).await?;
    Ok(start.elapsed().as_secs_f64())
}

/// Adds a key to a ConfigMap, and returns the seconds that the request took.
pub(crate) async fn patch(maps: &Api<ConfigMap>, i: usize) -> Result<f64> {
    let patch = Patch::Merge(json!({"data": {"i": i.to_string()}}));
    let start = Instant::now();
    maps.patch(&name(i), &PatchParams::default(), &patch).await?;
    Ok(start.elapsed().as_secs_f64())
}

fn name(i: usize) -> String {
    format!("bench-{i}")
}

/// Records one run's median and 99th percentile, and clears `times`.
pub(crate) fn record_percentiles(report: &mut Report, verb: &str, goal: Option<f64>, times: &mut Vec<f64>) {
    times.sort_by(f64::total_cmp);
    for (percentile, goal) in [(50, goal.map_or(Goal::NONE, Goal::target)), (99, Goal::NONE)] {
        let row = report.row(format!("{verb}, p{percentile}"), Unit::Milliseconds, goal);
        report.add(row, times[times.len() * percentile / 100] * 1e3);
    }
    times.clear();
}
