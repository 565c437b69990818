//! Many Jobs at once, of one real pod each: how fast containers come, do their work and are counted.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::stream::{self, StreamExt, TryStreamExt};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::api::{DeleteParams, ListParams, PostParams, PropagationPolicy, WatchEvent, WatchParams};
use kube::{Api, Client, ResourceExt};
use serde_json::json;

use crate::daemon::{Daemon, Place};
use crate::report::{Goal, Report, Unit};
use crate::usage::{self, Usage};

/// How many requests are under way at the same time.
const TOGETHER: usize = 16;
/// How long anything here may take.
const PATIENCE: Duration = Duration::from_secs(600);
/// A run takes long where the jobs are many.
const RUNS: u32 = 3;

/// Makes so many Jobs, and waits until all are complete.
pub(crate) async fn measure(place: &Place, count: usize, runs: u32, report: &mut Report) -> Result<()> {
    let mut daemon = Daemon::prepare(place, "jobs")?;
    daemon.start(&[]).await?;
    let what = format!("{count} Jobs of one real pod each");
    let rows = [
        report.row(format!("{what}: created → all complete"), Unit::Seconds, Goal::NONE),
        report.row("  complete a second", Unit::PerSecond, Goal::own(100.0)),
        report.row("  stead's CPU for each", Unit::Milliseconds, Goal::NONE),
        report.row(
            "  the machine's CPU for each, with all that runs in pods",
            Unit::Milliseconds,
            Goal::NONE,
        ),
    ];
    let client = daemon.client().await?;
    for run in 1..=runs.min(RUNS) {
        eprintln!("{what}, {run} of {}", runs.min(RUNS));
        let namespace = format!("jobs-{run}");
        let namespaces: Api<Namespace> = Api::all(client.clone());
        let object = serde_json::from_value(json!({"metadata": {"name": namespace}}))?;
        namespaces.create(&PostParams::default(), &object).await?;
        let (before, all_before) = (Usage::of(&[daemon.pid()?])?, usage::of_machine()?);
        let start = Instant::now();
        complete(&client, &namespace, count).await?;
        let took = start.elapsed().as_secs_f64();
        let cpu = Usage::of(&[daemon.pid()?])?.cpu.saturating_sub(before.cpu);
        let all = usage::of_machine()?.saturating_sub(all_before);
        report.add(rows[0], took);
        report.add(rows[1], count as f64 / took);
        report.add(rows[2], cpu.as_secs_f64() * 1000.0 / count as f64);
        report.add(rows[3], all.as_secs_f64() * 1000.0 / count as f64);
        remove(&client, &namespace).await?;
        namespaces.delete(&namespace, &DeleteParams::default()).await?;
    }
    daemon.end()
}

fn job(number: usize) -> Result<Job> {
    let container = json!({"name": "c", "image": "docker.io/library/busybox:latest",
        "imagePullPolicy": "IfNotPresent", "command": ["true"]});
    let pod = json!({"restartPolicy": "Never", "containers": [container]});
    let job = json!({"metadata": {"name": format!("j-{number}")}, "spec": {"template": {"spec": pod}}});
    Ok(serde_json::from_value(job)?)
}

/// From the first request to the moment at which a watch has told of the last job that it is complete.
async fn complete(client: &Client, namespace: &str, count: usize) -> Result<()> {
    let jobs: Api<Job> = Api::namespaced(client.clone(), namespace);
    let from = jobs.list_metadata(&ListParams::default()).await?.metadata.resource_version;
    let (api, params) = (&jobs, PostParams::default());
    let creating = stream::iter(0..count).map(Ok).try_for_each_concurrent(TOGETHER, |number| {
        let params = params.clone();
        async move { api.create(&params, &job(number)?).await.map(drop).context("cannot create a job") }
    });
    let watching = async {
        let mut done = BTreeSet::new();
        let parameters = WatchParams::default().timeout(290);
        let mut from = from.unwrap_or_default();
        // A watch ends by itself in the end; the next goes on where it was.
        while done.len() < count {
            let mut events = jobs.watch(&parameters, &from).await?.boxed();
            while let Some(event) = events.try_next().await? {
                match event {
                    WatchEvent::Added(job) | WatchEvent::Modified(job) => {
                        from = job.resource_version().unwrap_or_default();
                        ensure!(!has(&job, "Failed"), "job {} has failed", job.name_any());
                        if has(&job, "Complete") {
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
    tokio::time::timeout(PATIENCE, both)
        .await
        .with_context(|| format!("waited {} s for {count} jobs", PATIENCE.as_secs()))?
        .map(drop)
}

fn has(job: &Job, condition: &str) -> bool {
    let mut held = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    held.any(|held| held.type_ == condition && held.status == "True")
}

/// Deletes all jobs with their pods, and waits until these are gone: what is measured next is undisturbed.
async fn remove(client: &Client, namespace: &str) -> Result<()> {
    let jobs: Api<Job> = Api::namespaced(client.clone(), namespace);
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let list = pods.list_metadata(&ListParams::default()).await?;
    let mut left: BTreeSet<String> = list.items.iter().map(ResourceExt::name_any).collect();
    let along =
        DeleteParams { propagation_policy: Some(PropagationPolicy::Background), ..DeleteParams::default() };
    jobs.delete_collection(&along, &ListParams::default()).await?;
    let from = list.metadata.resource_version.unwrap_or_default();
    let mut events = pods.watch(&WatchParams::default().timeout(290), &from).await?.boxed();
    while !left.is_empty() {
        match events.try_next().await?.context("pods are left")? {
            WatchEvent::Deleted(pod) => drop(left.remove(&pod.name_any())),
            WatchEvent::Error(error) => bail!("the watch ended: {error:?}"),
            _ => {}
        }
    }
    Ok(())
}
