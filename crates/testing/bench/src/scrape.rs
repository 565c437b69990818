//! Measures scrapes of the kubelet port, with the headers that Prometheus sends.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use http::Request;
use http::header::{ACCEPT, ACCEPT_ENCODING};
use http_body_util::BodyExt;
use kube::Client;
use kube::client::Body;

use crate::daemon::{BenchPaths, Daemon};
use crate::report::{Goal, Report, Unit};
use crate::stateful_sets::StatefulSetRun;
use crate::workloads::Workload;

const PODS: i32 = 100;
const SCRAPES_PER_RUN: u32 = 4;
/// Exceeds the time for which a node reuses the sample behind `/stats/summary`.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(6);
/// Each path, with the start of a line that it has once per pod.
const ENDPOINTS: [(&str, &str); 4] = [
    ("/metrics", "kubelet_volume_stats_used_bytes{"),
    ("/metrics/cadvisor", "container_memory_rss{container=\"c\""),
    ("/metrics/resource", "pod_cpu_usage_seconds_total{"),
    ("/metrics/probes", "prober_probe_duration_seconds_count{"),
];

/// Scrapes a node whose pods have a volume and a probe each.
pub(crate) async fn measure(paths: &BenchPaths, runs: u32, report: &mut Report) -> Result<()> {
    eprintln!("scraping {PODS} pods");
    let mut daemon = Daemon::prepare(paths, "scrape")?;
    daemon.start(&[]).await?;
    let workload = Workload::minimal(PODS, true).with_volumes().with_probe();
    StatefulSetRun::create(&daemon.client().await?, "default", &workload).await?;
    let url =
        "-ojsonpath=https://{.status.addresses[0].address}:{.status.daemonEndpoints.kubeletEndpoint.Port}";
    let mut config = daemon.config().await?;
    config.cluster_url = daemon.run_cli(&["get", "node/bench", url])?.trim().parse()?;
    config.proxy_url = None;
    let kubelet = Client::try_from(config)?;
    for (path, series) in ENDPOINTS {
        let row = report.row(
            format!("scrape of {PODS} pods with gzip: {path}"),
            Unit::Milliseconds,
            Goal::target(50.0),
        );
        for _ in 0..runs * SCRAPES_PER_RUN {
            let request = Request::get(path)
                .header(ACCEPT, "application/openmetrics-text")
                .header(ACCEPT_ENCODING, "gzip");
            let start = Instant::now();
            let response = kubelet.send(request.body(Body::empty())?).await?;
            ensure!(response.status().is_success(), "{path} returned {}", response.status());
            response.into_body().collect().await?;
            report.add(row, start.elapsed().as_secs_f64() * 1e3);
        }
        let count = kubelet.request_text(Request::get(path).body(Vec::new())?).await?.matches(series).count();
        ensure!(count == usize::try_from(PODS)?, "{path} covers {count} of {PODS} pods");
    }
    for run in 0..=runs {
        tokio::time::sleep(SUMMARY_INTERVAL).await;
        let start = Instant::now();
        kubelet.request_text(Request::get("/stats/summary").body(Vec::new())?).await?;
        let case = if run == 0 { "first request (1 s is the CPU window)" } else { "repeated" };
        let row =
            report.row(format!("/stats/summary of {PODS} pods, {case}"), Unit::Milliseconds, Goal::NONE);
        report.add(row, start.elapsed().as_secs_f64() * 1e3);
    }
    daemon.shut_down()
}
