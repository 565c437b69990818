//! What one node does with many containers: how fast they come, where the time of one goes, and how soon it sees to
//! them again after stead was killed.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Result, ensure};
use futures::TryStreamExt;
use kube::core::WatchEvent;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::daemon::{Daemon, Place};
use crate::operations::Operations;
use crate::report::{Goal, Report, Unit};
use crate::seen::watch_pods;
use crate::sets::SetRun;
use crate::shapes::Shape;
use crate::steps::Steps;
use crate::{SETTLE, idle, network};

/// How many pods come at the same time.
const SIZES: [i32; 4] = [1, 20, 100, 200];
/// How many run when stead is killed.
const SURVIVORS: i32 = 100;
/// A run takes long where the pods are many.
const RUNS: u32 = 3;

/// Brings up sets of real containers, and kills stead under the last of them.
pub(crate) async fn measure(place: &Place, runs: u32, report: &mut Report) -> Result<()> {
    let mut daemon = Daemon::prepare(place, "node")?;
    daemon.start(&[]).await?;
    for run in 1..=runs.min(RUNS) {
        steps(&daemon, run, report).await?;
        for size in SIZES {
            eprintln!("{size} pods at once, {run} of {}", runs.min(RUNS));
            let client = daemon.client().await?;
            let set =
                SetRun::create(&client, &format!("many-{size}-{run}"), &Shape::bare(size, true)).await?;
            let goal = if size == 1 { Goal::NONE } else { Goal::own(100.0) };
            let row = report.row(format!("pods Ready a second, {size} at once"), Unit::PerSecond, goal);
            report.add(row, f64::from(size) / set.ready_after.as_secs_f64());
            set.remove().await?;
        }
    }
    survivors(&mut daemon, report).await?;
    daemon.end()
}

/// Three pods one after the other, and when each was how far.
async fn steps(daemon: &Daemon, run: u32, report: &mut Report) -> Result<()> {
    const WHOSE: &str = "one of 3 replicas with a volume";
    let (client, shape) = (daemon.client().await?, Shape::bare(3, false).with_volumes());
    let before = Operations::read(&client).await?;
    let steps = Steps::watch(&client, shape.replicas()).await?;
    let set = SetRun::create(&client, &format!("steps-{run}"), &shape).await?;
    steps.finish(WHOSE, Goal::own(15.0), report).await?;
    Operations::read(&client).await?.tell_since(&before, WHOSE, report);
    set.remove().await
}

/// Kills stead under a hundred pods, and one process in each of them before stead comes back: it watches over a pod
/// again when it has seen to that.
async fn survivors(daemon: &mut Daemon, report: &mut Report) -> Result<()> {
    eprintln!("stead killed under {SURVIVORS} pods");
    // It goes with its stead, whose address is another one by then.
    SetRun::create(&daemon.client().await?, "survivors", &Shape::bare(SURVIVORS, true)).await?;
    network::measure(daemon, report)?;
    idle::measure(daemon, [&format!("{SURVIVORS} pods without probes"), "one set"], false, report).await?;
    daemon.kill().await?;
    let victims = idle::children(&idle::shims(daemon.dir())?)?;
    ensure!(victims.len() >= usize::try_from(SURVIVORS)?, "only {} containers are left", victims.len());
    for victim in victims {
        kill(Pid::from_raw(victim.cast_signed()), Signal::SIGKILL)?;
    }
    // What the kernel has to take apart is not stead's time.
    tokio::time::sleep(SETTLE).await;
    let start = Instant::now();
    daemon.start(&[]).await?;
    let ready = start.elapsed();
    let mut events = watch_pods(&daemon.client().await?, "labelSelector=app%3Db").await?;
    let mut told = BTreeSet::new();
    while told.len() < usize::try_from(SURVIVORS)? {
        let Some(event) = events.try_next().await? else { break };
        if let WatchEvent::Added(pod) | WatchEvent::Modified(pod) = event
            && pod.status.has_restarted()
        {
            told.insert(pod.metadata.name);
        }
    }
    let watched = start.elapsed();
    for (what, took) in [
        (format!("stead killed under {SURVIVORS} pods: started again → it says ready"), ready),
        (format!("  → a container that ended in each of the {SURVIVORS} is started again"), watched),
    ] {
        let row = report.row(what, Unit::Seconds, Goal::NONE);
        report.add(row, took.as_secs_f64());
    }
    Ok(())
}
