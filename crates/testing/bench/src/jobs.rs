//! Measures the throughput of many concurrent Jobs with one real pod each.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::stream::{self, StreamExt, TryStreamExt};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::api::{DeleteParams, ListParams, PostParams, PropagationPolicy, WatchEvent, WatchParams};
use kube::{Api, Client, ResourceExt};
use serde_json::json;

use crate::daemon::{BenchPaths, Daemon};
use crate::report::{Goal, Report, Unit};
use crate::usage::{self, Usage};

/// The number of concurrent create requests.
const CREATE_CONCURRENCY: usize = 16;
/// The timeout for all Jobs to complete.
const TIMEOUT: Duration = Duration::from_secs(600);
/// Caps the number of runs, which are slow with many Jobs.
const MAX_RUNS: u32 = 3;

/// Creates `count` Jobs and measures the time until all are complete.
pub(crate) async fn measure(paths: &BenchPaths, count: usize, runs: u32, report: &mut Report) -> Result<()> {
    let mut daemon = Daemon::prepare(paths, "jobs")?;
    daemon.start(&[]).await?;
    let label = format!("{count} Jobs of one real pod each");
    let rows = [
        report.row(format!("{label}: created → all complete"), Unit::Seconds, Goal::NONE),
        report.row("  complete a second", Unit::PerSecond, Goal::target(100.0)),
        report.row("  stead's CPU for each", Unit::Milliseconds, Goal::NONE),
        report.row(
            "  the machine's CPU for each, with all that runs in pods",
            Unit::Milliseconds,
            Goal::NONE,
        ),
    ];
    let client = daemon.client().await?;
    for run in 1..=runs.min(MAX_RUNS) {
        eprintln!("{label}, {run} of {}", runs.min(MAX_RUNS));
        let namespace = format!("jobs-{run}");
        let namespaces: Api<Namespace> = Api::all(client.clone());
        let object = serde_json::from_value(json!({"metadata": {"name": namespace}}))?;
        namespaces.create(&PostParams::default(), &object).await?;
        let (before, host_cpu_before) = (Usage::sample(&[daemon.pid()?])?, usage::host_cpu_time()?);
        let start = Instant::now();
        run_to_completion(&client, &namespace, count).await?;
        let elapsed = start.elapsed().as_secs_f64();
        let cpu = Usage::sample(&[daemon.pid()?])?.cpu.saturating_sub(before.cpu);
        let host_cpu = usage::host_cpu_time()?.saturating_sub(host_cpu_before);
        report.add(rows[0], elapsed);
        report.add(rows[1], count as f64 / elapsed);
        report.add(rows[2], cpu.as_secs_f64() * 1000.0 / count as f64);
        report.add(rows[3], host_cpu.as_secs_f64() * 1000.0 / count as f64);
        remove(&client, &namespace).await?;
        namespaces.delete(&namespace, &DeleteParams::default()).await?;
    }
    daemon.shut_down()
}

fn job(number: usize) -> Result<Job> {
    let container = json!({"name": "c", "image": "docker.io/library/busybox:latest",
        "imagePullPolicy": "IfNotPresent", "command": ["true"]});
    let pod = json!({"restartPolicy": "Never", "containers": [container]});
    let job = json!({"metadata": {"name": format!("j-{number}")}, "spec": {"template": {"spec": pod}}});
    Ok(serde_json::from_value(job)?)
}

/// Creates the Jobs and waits until a watch reports all of them complete.
async fn run_to_completion(client: &Client, namespace: &str, count: usize) -> Result<()> {
    let jobs: Api<Job> = Api::namespaced(client.clone(), namespace);
    let resource_version = jobs.list_metadata(&ListParams::default()).await?.metadata.resource_version;
    let (api, params) = (&jobs, PostParams::default());
    let creating = stream::iter(0..count).map(Ok).try_for_each_concurrent(CREATE_CONCURRENCY, |number| {
        let params = params.clone();
        async move { api.create(&params, &job(number)?).await.map(drop).context("cannot create a job") }
    });
    let watching = async {
        let mut done = BTreeSet::new();
        let parameters = WatchParams::default().timeout(290);
        let mut resource_version = resource_version.unwrap_or_default();
        // Watches time out, so resume from the last resourceVersion.
        while done.len() < count {
            let mut events = jobs.watch(&parameters, &resource_version).await?.boxed();
            while let Some(event) = events.try_next().await? {
                match event {
                    WatchEvent::Added(job) | WatchEvent::Modified(job) => {
                        resource_version = job.resource_version().unwrap_or_default();
                        ensure!(!has_condition(&job, "Failed"), "job {} has failed", job.name_any());
                        if has_condition(&job, "Complete") {
                            done.insert(job.name_any());
                        }
                    }
                    WatchEvent::Error(error) => bail!("the watch ended: {error:?}"),
                    _ => {}
                }
                if done.len() == count {
                    break;
                }
            }
        }
        Ok(())
    };
    let both = async { tokio::try_join!(creating, watching) };
    tokio::time::timeout(TIMEOUT, both)
        .await
        .with_context(|| format!("waited {} s for {count} jobs", TIMEOUT.as_secs()))?
        .map(drop)
}

fn has_condition(job: &Job, condition: &str) -> bool {
    let mut condition_entry = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    condition_entry
        .any(|condition_entry| condition_entry.type_ == condition && condition_entry.status == "True")
}

/// Deletes all Jobs and waits until their pods are gone, so that they do not affect the next measurement.
async fn remove(client: &Client, namespace: &str) -> Result<()> {
    let jobs: Api<Job> = Api::namespaced(client.clone(), namespace);
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let list = pods.list_metadata(&ListParams::default()).await?;
    let mut remaining: BTreeSet<String> = list.items.iter().map(ResourceExt::name_any).collect();
    let cascade =
        DeleteParams { propagation_policy: Some(PropagationPolicy::Background), ..DeleteParams::default() };
    jobs.delete_collection(&cascade, &ListParams::default()).await?;
    let resource_version = list.metadata.resource_version.unwrap_or_default();
    let mut events = pods.watch(&WatchParams::default().timeout(290), &resource_version).await?.boxed();
    while !remaining.is_empty() {
        match events.try_next().await?.context("the watch ended before all pods were deleted")? {
            WatchEvent::Deleted(pod) => drop(remaining.remove(&pod.name_any())),
            WatchEvent::Error(error) => bail!("the watch ended: {error:?}"),
            _ => {}
        }
    }
    Ok(())
}
