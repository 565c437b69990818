//! Single-node benchmarks: pod start throughput, startup latency by step, and recovery after stead is killed.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Result, ensure};
use futures::TryStreamExt;
use kube::core::WatchEvent;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::daemon::{BenchPaths, Daemon};
use crate::operations::Operations;
use crate::partial_pod::watch_pods;
use crate::report::{Goal, Report, Unit};
use crate::stateful_sets::StatefulSetRun;
use crate::steps::StartupSteps;
use crate::workloads::Workload;
use crate::{SETTLE_DELAY, idle, network};

/// The numbers of pods started concurrently.
const SIZES: [i32; 4] = [1, 20, 100, 200];
/// The number of running pods when stead is killed.
const RECOVERY_PODS: i32 = 100;
/// Caps the number of runs, which are slow with many pods.
const MAX_RUNS: u32 = 3;

/// Starts StatefulSets with real containers, then kills stead while the last one is running.
pub(crate) async fn measure(paths: &BenchPaths, runs: u32, report: &mut Report) -> Result<()> {
    let mut daemon = Daemon::prepare(paths, "node")?;
    daemon.start(&[]).await?;
    for run in 1..=runs.min(MAX_RUNS) {
        measure_startup_steps(&daemon, run, report).await?;
        for size in SIZES {
            eprintln!("{size} pods at once, {run} of {}", runs.min(MAX_RUNS));
            let client = daemon.client().await?;
            let set = StatefulSetRun::create(
                &client,
                &format!("many-{size}-{run}"),
                &Workload::minimal(size, true),
            )
            .await?;
            let goal = if size == 1 { Goal::NONE } else { Goal::target(100.0) };
            let row = report.row(format!("pods Ready a second, {size} at once"), Unit::PerSecond, goal);
            report.add(row, f64::from(size) / set.ready_after.as_secs_f64());
            set.remove().await?;
        }
    }
    measure_recovery(&mut daemon, report).await?;
    daemon.shut_down()
}

/// Starts three pods in order and records the duration of each startup step.
async fn measure_startup_steps(daemon: &Daemon, run: u32, report: &mut Report) -> Result<()> {
    const LABEL: &str = "one of 3 replicas with a volume";
    let (client, shape) = (daemon.client().await?, Workload::minimal(3, false).with_volumes());
    let before = Operations::read(&client).await?;
    let steps = StartupSteps::watch(&client, shape.replicas()).await?;
    let set = StatefulSetRun::create(&client, &format!("steps-{run}"), &shape).await?;
    steps.finish(LABEL, Goal::target(15.0), report).await?;
    Operations::read(&client).await?.report_since(&before, LABEL, report);
    set.remove().await
}

/// Kills stead and then one process in each of 100 pods, and measures the time until the restarted stead has restarted
/// them all.
async fn measure_recovery(daemon: &mut Daemon, report: &mut Report) -> Result<()> {
    eprintln!("killing stead with {RECOVERY_PODS} pods running");
    // This StatefulSet is deleted with the instance, whose address changes on restart.
    StatefulSetRun::create(&daemon.client().await?, "survivors", &Workload::minimal(RECOVERY_PODS, true))
        .await?;
    network::measure(daemon, report)?;
    idle::measure(daemon, [&format!("{RECOVERY_PODS} pods without probes"), "one set"], false, report)
        .await?;
    daemon.kill().await?;
    let victims = idle::children(&idle::shims(daemon.dir())?)?;
    ensure!(victims.len() >= usize::try_from(RECOVERY_PODS)?, "only {} containers are left", victims.len());
    for victim in victims {
        kill(Pid::from_raw(victim.cast_signed()), Signal::SIGKILL)?;
    }
    // Exclude the kernel's cleanup from the measurement.
    tokio::time::sleep(SETTLE_DELAY).await;
    let start = Instant::now();
    daemon.start(&[]).await?;
    let ready = start.elapsed();
    let mut events = watch_pods(&daemon.client().await?, "labelSelector=app%3Db").await?;
    let mut restarted = BTreeSet::new();
    while restarted.len() < usize::try_from(RECOVERY_PODS)? {
        let Some(event) = events.try_next().await? else { break };
        if let WatchEvent::Added(pod) | WatchEvent::Modified(pod) = event
            && pod.status.has_restarted()
        {
            restarted.insert(pod.metadata.name);
        }
    }
    let recovered = start.elapsed();
    for (label, elapsed) in [
        (format!("stead killed under {RECOVERY_PODS} pods: started again → it says ready"), ready),
        (format!("  → a container that ended in each of the {RECOVERY_PODS} is started again"), recovered),
    ] {
        let row = report.row(label, Unit::Seconds, Goal::NONE);
        report.add(row, elapsed.as_secs_f64());
    }
    Ok(())
}
