//! Measures memory use and list latency with 10,000 pods, and event fan-out to 1,000 watchers.

use std::time::Instant;

use anyhow::{Context, Result};
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt};
use http_body_util::BodyExt;
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};

use crate::daemon::{BenchPaths, Daemon};
use crate::fake_nodes::FakeNodes;
use crate::report::{Goal, Report, Unit};
use crate::request::send_request;
use crate::usage::{Usage, pss_megabytes};
use crate::{SETTLE_DELAY, api};

/// The number of fake nodes.
const NODES: usize = 10;
/// Pods in the first namespace, which is listed by itself.
const SMALL_LIST_PODS: usize = 1_000;
/// The number of pods in both namespaces.
const TOTAL_PODS: usize = 10_000;
/// The number of concurrent pod creates.
const CREATE_CONCURRENCY: usize = 16;
/// The number of requests per list benchmark.
const LISTS: usize = 40;
/// The number of watchers, each with its own connection.
const WATCHERS: usize = 1_000;
/// Connections that are opened at the same time.
const CONNECT_CONCURRENCY: usize = 50;
/// The number of updates delivered to every watcher.
const CHANGES: usize = 500;
/// The number of concurrent updates.
const PATCH_CONCURRENCY: usize = 4;

/// Creates the pods on fake nodes, then measures memory, lists and watches.
pub(crate) async fn measure(paths: &BenchPaths, report: &mut Report) -> Result<()> {
    let mut daemon = Daemon::prepare(paths, "crowd")?;
    daemon.start_with(&["--no-node"], &[]).await?;
    let nodes = FakeNodes::register(&daemon, NODES).await?;
    let client = daemon.client().await?;
    // Sleep to let startup work finish, since no event signals its end.
    tokio::time::sleep(SETTLE_DELAY).await;
    let before = pss_megabytes(daemon.pid()?)?;
    eprintln!("{TOTAL_PODS} pods");
    create_pods(&client).await?;
    tokio::time::sleep(SETTLE_DELAY).await;
    let row = report.row("memory (PSS) of stead alone, no pods", Unit::Megabytes, Goal::NONE);
    report.add(row, before);
    let row = report.row("  10,000 running pods more", Unit::Megabytes, Goal::NONE);
    report.add(row, pss_megabytes(daemon.pid()?)? - before);
    measure_lists(&client, report).await?;
    drop(nodes);
    eprintln!("{WATCHERS} watchers");
    measure_watchers(&daemon, report).await?;
    daemon.shut_down()
}

async fn create_pods(client: &Client) -> Result<()> {
    for namespace in ["few", "many"] {
        let object = json!({"metadata": {"name": namespace}});
        send_request(client, "POST", "/api/v1/namespaces", &object).await?;
    }
    let creates = (0..TOTAL_PODS).map(|i| async move {
        let namespace = if i < SMALL_LIST_PODS { "few" } else { "many" };
        anyhow::Ok(
            send_request(client, "POST", &format!("/api/v1/namespaces/{namespace}/pods"), &pod(i)).await?,
        )
    });
    futures::stream::iter(creates).buffer_unordered(CREATE_CONCURRENCY).try_collect::<Vec<()>>().await?;
    // Wait until the nodes have reported every pod as running.
    let running = "/api/v1/pods?fieldSelector=status.phase%3DRunning&watch=true";
    read_events(&mut get_streaming(client, running).await?, TOTAL_PODS).await
}

/// Returns a pod of typical size.
fn pod(i: usize) -> Value {
    json!({
        "metadata": {"name": format!("p-{i}"), "labels": {
            "app.kubernetes.io/name": "crowd", "app.kubernetes.io/instance": format!("crowd-{}", i % 100),
        }},
        "spec": {
            "nodeName": FakeNodes::name(i % NODES),
            "containers": [{
                "name": "server",
                "image": "docker.io/library/busybox:latest",
                "command": ["sh", "-c", "exec httpd -f -p 80 -h /"],
                "ports": [{"containerPort": 80, "name": "http"}],
                "env": [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
                "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}},
                "readinessProbe": {"httpGet": {"path": "/", "port": "http"}},
            }],
        },
    })
}

/// Measures list latency to the last byte, excluding client-side parsing.
async fn measure_lists(client: &Client, report: &mut Report) -> Result<()> {
    for (label, path) in [("1,000", "/api/v1/namespaces/few/pods"), ("10,000", "/api/v1/pods")] {
        let mut times = Vec::with_capacity(LISTS);
        let mut bytes = 0;
        for _ in 0..LISTS {
            let start = Instant::now();
            let mut body = get_streaming(client, path).await?;
            bytes = 0;
            while let Some(frame) = body.frame().await {
                bytes += frame?.data_ref().map_or(0, |data| data.len());
            }
            times.push(start.elapsed().as_secs_f64());
        }
        let name = format!("API list of {label} pods ({:.1} MB) to the last byte", bytes as f64 / 1e6);
        api::record_percentiles(report, &name, None, &mut times);
    }
    Ok(())
}

/// Measures event fan-out to many watchers.
async fn measure_watchers(daemon: &Daemon, report: &mut Report) -> Result<()> {
    let client = daemon.client().await?;
    let maps = "/api/v1/namespaces/default/configmaps";
    let object = json!({"metadata": {"name": "news"}, "data": {"k": "v".repeat(200)}});
    send_request(&client, "POST", maps, &object).await?;
    let before = pss_megabytes(daemon.pid()?)?;
    let watch = format!("{maps}?watch=true&fieldSelector=metadata.name%3Dnews");
    let opening = (0..WATCHERS).map(|_| async {
        let mut body = get_streaming(&client, &watch).await?;
        // Wait for the initial event, after which no update can be missed.
        read_events(&mut body, 1).await?;
        anyhow::Ok(body)
    });
    let watches: Vec<Body> =
        futures::stream::iter(opening).buffer_unordered(CONNECT_CONCURRENCY).try_collect().await?;
    let memory = pss_megabytes(daemon.pid()?)? - before;
    let cpu_before = Usage::sample(&[daemon.pid()?])?.cpu;
    let start = Instant::now();
    let readers: FuturesUnordered<_> =
        watches.into_iter().map(|mut body| async move { read_events(&mut body, CHANGES).await }).collect();
    let patches = (0..CHANGES).map(|i| {
        let (client, patch) = (&client, json!({"data": {"i": i.to_string()}}));
        async move { anyhow::Ok(send_request(client, "PATCH", &format!("{maps}/news"), &patch).await?) }
    });
    let patches = futures::stream::iter(patches).buffer_unordered(PATCH_CONCURRENCY).try_collect::<Vec<()>>();
    futures::try_join!(patches, readers.try_collect::<Vec<()>>())?;
    let seconds = start.elapsed().as_secs_f64();
    let events = (WATCHERS * CHANGES) as f64;
    let cpu = (Usage::sample(&[daemon.pid()?])?.cpu - cpu_before).as_secs_f64();
    for (label, unit, value) in [
        ("events delivered to 1,000 watchers of one kind", Unit::PerSecond, events / seconds),
        ("  CPU of stead, a thousand events", Unit::Milliseconds, cpu * 1e6 / events),
        ("  memory (PSS) of stead for 1,000 watchers", Unit::Megabytes, memory),
    ] {
        let row = report.row(label, unit, Goal::NONE);
        report.add(row, value);
    }
    Ok(())
}

/// Reads `count` watch events.
async fn read_events(body: &mut Body, count: usize) -> Result<()> {
    let mut remaining = count;
    while remaining > 0 {
        let frame = body.frame().await.context("a watch ended")??;
        remaining = remaining.saturating_sub(count_lines(frame.data_ref().map_or(&[][..], |data| data)));
    }
    Ok(())
}

/// Counts newlines, one per event.
fn count_lines(bytes: &[u8]) -> usize {
    bytes.iter().filter(|byte| **byte == b'\n').count()
}

/// Sends a GET and returns the unread response body.
async fn get_streaming(client: &Client, path: &str) -> Result<Body> {
    let response = client.send(http::Request::get(path).body(Body::empty())?).await?;
    anyhow::ensure!(response.status().is_success(), "GET {path}: {}", response.status());
    Ok(response.into_body())
}
