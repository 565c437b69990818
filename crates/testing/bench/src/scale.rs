//! Control plane benchmarks: large StatefulSets on fake nodes.

use anyhow::Result;

use crate::daemon::{BenchPaths, Daemon};
use crate::fake_nodes::{self, FakeNodes};
use crate::report::{Goal, Report, Unit};
use crate::stateful_sets::StatefulSetRun;
use crate::steps::StartupSteps;
use crate::usage::Usage;
use crate::workloads::Workload;

/// The number of fake nodes.
const NODES: usize = 5;
/// The replica count of the `Parallel` StatefulSet.
const PARALLEL_REPLICAS: i32 = 1000;
/// The replica count of the `OrderedReady` StatefulSet.
const ORDERED_REPLICAS: i32 = 200;
/// Each run takes several seconds and yields several measurements, so a few are enough.
const MAX_RUNS: u32 = 3;

/// Creates and updates StatefulSets, recording the duration and stead's CPU time.
pub(crate) async fn measure(paths: &BenchPaths, runs: u32, report: &mut Report) -> Result<()> {
    let mut daemon = Daemon::prepare(paths, "scale")?;
    daemon.start_with(&["--no-node"], &[]).await?;
    let nodes = FakeNodes::register(&daemon, NODES).await?;
    for run in 1..=runs.min(MAX_RUNS) {
        eprintln!("control plane, {run} of {}", runs.min(MAX_RUNS));
        measure_parallel(&daemon, run, report).await?;
        measure_ordered(&daemon, run, report).await?;
    }
    drop(nodes);
    daemon.shut_down()
}

async fn measure_parallel(daemon: &Daemon, run: u32, report: &mut Report) -> Result<()> {
    let rows = [
        ("1000 replicas, Parallel, nodes that answer at once: created → all Ready", 1.0),
        ("rolling update of 1000, one pod after the other, same", 3.0),
    ];
    let mut row = |index: usize| {
        let (label, goal) = rows[index];
        let goal = Goal::target(goal);
        let time = report.row(label, Unit::Seconds, goal);
        let cpu = ["  CPU of stead, a pod of these 1000", "  CPU of stead, a pod of this update"][index];
        (time, report.row(cpu, Unit::Milliseconds, Goal::NONE))
    };
    let ((time_up, cpu_up), (time_rolled, cpu_rolled)) = (row(0), row(1));
    let client = daemon.client().await?;
    let shape = Workload::minimal(PARALLEL_REPLICAS, true).on_nodes(fake_nodes::LABEL);
    let start = cpu(daemon)?;
    let set = StatefulSetRun::create(&client, &format!("many-{run}"), &shape).await?;
    report.add(time_up, set.ready_after.as_secs_f64());
    let ready = cpu(daemon)?;
    report.add(cpu_up, (ready - start) * 1e3 / f64::from(PARALLEL_REPLICAS));
    report.add(time_rolled, set.rolling_update().await?.as_secs_f64());
    report.add(cpu_rolled, (cpu(daemon)? - ready) * 1e3 / f64::from(PARALLEL_REPLICAS));
    set.remove().await
}

async fn measure_ordered(daemon: &Daemon, run: u32, report: &mut Report) -> Result<()> {
    let goal = Goal::target(0.4);
    let label = "200 replicas, OrderedReady, same: created → all Ready";
    let row = report.row(label, Unit::Seconds, goal);
    let client = daemon.client().await?;
    let steps = StartupSteps::watch(&daemon.client().await?, ORDERED_REPLICAS).await?;
    let shape = Workload::minimal(ORDERED_REPLICAS, false).on_nodes(fake_nodes::LABEL);
    let set = StatefulSetRun::create(&client, &format!("ordered-{run}"), &shape).await?;
    report.add(row, set.ready_after.as_secs_f64());
    steps.finish("one of these 200", Goal::NONE, report).await?;
    set.remove().await
}

/// Seconds of CPU that stead has used so far.
fn cpu(daemon: &Daemon) -> Result<f64> {
    Ok(Usage::sample(&[daemon.pid()?])?.cpu.as_secs_f64())
}
