//! The control plane alone: sets of many replicas, on nodes that answer at once.

use anyhow::Result;

use crate::daemon::{Daemon, Place};
use crate::fake_nodes::{self, FakeNodes};
use crate::report::{Goal, Report, Unit};
use crate::sets::SetRun;
use crate::shapes::Shape;
use crate::steps::Steps;
use crate::usage::Usage;

/// How many nodes register themselves.
const NODES: usize = 5;
/// Replicas of the set whose pods come all at once.
const MANY: i32 = 1000;
/// Replicas of the set whose pods come one after the other.
const ORDERED: i32 = 200;
/// A run takes some seconds and says more than its time: a few are enough.
const RUNS: u32 = 3;

/// Brings up and rolls sets, and says what that took of stead itself.
pub(crate) async fn measure(place: &Place, runs: u32, report: &mut Report) -> Result<()> {
    let mut daemon = Daemon::prepare(place, "scale")?;
    daemon.start_with(&["--no-node"], &[]).await?;
    let nodes = FakeNodes::register(&daemon, NODES).await?;
    for run in 1..=runs.min(RUNS) {
        eprintln!("control plane, {run} of {}", runs.min(RUNS));
        many(&daemon, run, report).await?;
        in_order(&daemon, run, report).await?;
    }
    drop(nodes);
    daemon.end()
}

async fn many(daemon: &Daemon, run: u32, report: &mut Report) -> Result<()> {
    let rows = [
        ("1000 replicas, Parallel, nodes that answer at once: created → all Ready", 1.0),
        ("rolling update of 1000, one pod after the other, same", 3.0),
    ];
    let mut row = |index: usize| {
        let (what, goal) = rows[index];
        let goal = Goal::own(goal);
        let time = report.row(what, Unit::Seconds, goal);
        let cpu = ["  CPU of stead, a pod of these 1000", "  CPU of stead, a pod of this update"][index];
        (time, report.row(cpu, Unit::Milliseconds, Goal::NONE))
    };
    let ((time_up, cpu_up), (time_rolled, cpu_rolled)) = (row(0), row(1));
    let client = daemon.client().await?;
    let shape = Shape::bare(MANY, true).on_nodes(fake_nodes::LABEL);
    let start = cpu(daemon)?;
    let set = SetRun::create(&client, &format!("many-{run}"), &shape).await?;
    report.add(time_up, set.ready_after.as_secs_f64());
    let ready = cpu(daemon)?;
    report.add(cpu_up, (ready - start) * 1e3 / f64::from(MANY));
    report.add(time_rolled, set.roll().await?.as_secs_f64());
    report.add(cpu_rolled, (cpu(daemon)? - ready) * 1e3 / f64::from(MANY));
    set.remove().await
}

async fn in_order(daemon: &Daemon, run: u32, report: &mut Report) -> Result<()> {
    let goal = Goal::own(0.4);
    let what = "200 replicas, OrderedReady, same: created → all Ready";
    let row = report.row(what, Unit::Seconds, goal);
    let client = daemon.client().await?;
    let steps = Steps::watch(&daemon.client().await?, ORDERED).await?;
    let shape = Shape::bare(ORDERED, false).on_nodes(fake_nodes::LABEL);
    let set = SetRun::create(&client, &format!("ordered-{run}"), &shape).await?;
    report.add(row, set.ready_after.as_secs_f64());
    steps.finish("one of these 200", Goal::NONE, report).await?;
    set.remove().await
}

/// Seconds of CPU that stead has used so far.
fn cpu(daemon: &Daemon) -> Result<f64> {
    Ok(Usage::of(&[daemon.pid()?])?.cpu.as_secs_f64())
}
