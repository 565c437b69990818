//! Measures stead by turns with peers: other builds of it, or any Kubernetes cluster.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::ListParams;
use kube::{Api, Client};

use crate::api;
use crate::daemon::{BenchPaths, Daemon, read_kubeconfig};
use crate::report::{Goal, Report, Unit};
use crate::stateful_sets::StatefulSetRun;
use crate::usage::host_cpu_time;
use crate::workloads::Workload;

/// The host is idle when it uses less than this share of one core.
const IDLE_LOAD: f64 = 0.2;
const SETTLE_INTERVAL: Duration = Duration::from_millis(500);
const MAX_SETTLE_CHECKS: u32 = 60;

/// A system to measure.
enum System {
    /// A build of stead, which is started for each round.
    Binary(BenchPaths),
    /// A running cluster that has the busybox image.
    Cluster(Client),
}

impl System {
    /// Opens a stead binary, or a kubeconfig if the file is not executable.
    async fn open(path: &Path, images: &Path, work: &Path) -> Result<Self> {
        let metadata = path.metadata().with_context(|| format!("cannot read {}", path.display()))?;
        if metadata.permissions().mode() & 0o111 == 0 {
            return Ok(Self::Cluster(Client::try_from(read_kubeconfig(path).await?)?));
        }
        Ok(Self::Binary(BenchPaths::new(path, images, work)?))
    }

    async fn measure(&self, round: u32, report: &mut Report) -> Result<()> {
        match self {
            Self::Cluster(client) => measure_round(client, round, report).await,
            Self::Binary(paths) => {
                let mut daemon = Daemon::prepare(paths, "compared")?;
                daemon.start(&[]).await?;
                measure_round(&daemon.client().await?, round, report).await?;
                daemon.shut_down()
            }
        }
    }
}

/// Measures `stead` and each peer in every round. The report has each peer's times, and their ratios to stead's.
pub(crate) async fn measure(
    stead: BenchPaths,
    peers: &[PathBuf],
    images: &Path,
    rounds: u32,
) -> Result<Report> {
    let mut others = Vec::new();
    for (index, path) in peers.iter().enumerate() {
        let work = stead.work().join(format!("peer-{index}"));
        others.push((System::open(path, images, &work).await?, Report::default()));
    }
    let (stead, mut report) = (System::Binary(stead), Report::default());
    for round in 1..=rounds {
        eprintln!("round {round} of {rounds}");
        stead.measure(round, &mut report).await?;
        for (system, results) in &mut others {
            system.measure(round, results).await?;
        }
    }
    for (path, (_, results)) in peers.iter().zip(others) {
        report.add_peer(&path.file_name().unwrap_or_default().to_string_lossy(), results);
    }
    Ok(report)
}

async fn measure_round(client: &Client, round: u32, report: &mut Report) -> Result<()> {
    let namespace = |name: &str| format!("bench-{}-{round}-{name}", std::process::id());
    // The first pod of a node also loads the image and starts the runtime.
    StatefulSetRun::create(client, &namespace("first"), &Workload::minimal(1, false)).await?.remove().await?;
    settle(client).await?;
    api::measure(client, 1, ("API", api::EMBEDDED), report).await?;
    let three = StatefulSetRun::create(client, &namespace("three"), &Workload::minimal(3, false)).await?;
    let mut times = vec![
        ("3 replicas in order", three.ready_after),
        ("rolling update of 3", three.rolling_update().await?),
        ("replacing a pod", three.replace_pod().await?),
    ];
    three.remove().await?;
    settle(client).await?;
    let twenty = StatefulSetRun::create(client, &namespace("twenty"), &Workload::minimal(20, true)).await?;
    times.extend([
        ("20 replicas in parallel", twenty.ready_after),
        ("rolling update of 20", twenty.rolling_update().await?),
        ("scaling 20 to 0", twenty.scale_to_zero().await?),
    ]);
    for (label, time) in times {
        let row = report.row(label, Unit::Milliseconds, Goal::NONE);
        report.add(row, time.as_secs_f64() * 1e3);
    }
    twenty.remove().await?;
    settle(client).await
}

/// Waits until deleted namespaces are gone and the host is idle. A kubelet works for seconds after its pods have
/// left the API, which would slow the next measurement.
async fn settle(client: &Client) -> Result<()> {
    let (namespaces, terminating) =
        (Api::<Namespace>::all(client.clone()), ListParams::default().fields("status.phase=Terminating"));
    for _ in 0..MAX_SETTLE_CHECKS {
        let are_gone = namespaces.list(&terminating).await?.items.is_empty();
        let before = host_cpu_time()?;
        tokio::time::sleep(SETTLE_INTERVAL).await;
        if are_gone && host_cpu_time()?.saturating_sub(before) < SETTLE_INTERVAL.mul_f64(IDLE_LOAD) {
            return Ok(());
        }
    }
    eprintln!("the host is still busy, which affects the results");
    Ok(())
}
