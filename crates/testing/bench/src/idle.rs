//! Measures the idle resource usage of stead and its shims.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::daemon::{BenchPaths, Daemon};
use crate::report::{Goal, Report, Unit};
use crate::stateful_sets::StatefulSetRun;
use crate::usage::{Usage, pss_megabytes, smaps_rollup};
use crate::workloads::Workload;
use crate::{SETTLE_DELAY, receiver};

/// The period over which CPU time is sampled. It includes the tasks that run once a minute.
const SAMPLE_PERIOD: Duration = Duration::from_secs(60);

/// Measures a new instance with three pods that have volumes, an alert receiver and a heartbeat.
pub(crate) async fn measure_fresh(paths: &BenchPaths, report: &mut Report) -> Result<()> {
    let mut daemon = Daemon::prepare(paths, "idle")?;
    daemon.start(&[]).await?;
    StatefulSetRun::create(&daemon.client().await?, "default", &Workload::minimal(3, false).with_volumes())
        .await?;
    let url = receiver::start()?;
    daemon.run_cli(&["alerts", "add", &format!("{url}/alerts")])?;
    daemon.run_cli(&["alerts", "add", &format!("{url}/heartbeat"), "--heartbeat"])?;
    measure(&daemon, ["3 pods with volumes, alerts on", "fresh"], true, report).await?;
    daemon.shut_down()
}

/// Measures the combined memory and CPU of stead and its shims after they settle. `has_goals` is whether the goals
/// apply.
pub(crate) async fn measure(
    daemon: &Daemon,
    [pods, phase]: [&str; 2],
    has_goals: bool,
    report: &mut Report,
) -> Result<()> {
    eprintln!("idle with {pods}, {phase}");
    let goal = |goal| if has_goals { Goal::target(goal) } else { Goal::NONE };
    // Sleep, since no event signals that stead has settled.
    tokio::time::sleep(SETTLE_DELAY).await;
    let stead = daemon.pid()?;
    let shims = shims(daemon.dir())?;
    let pids: Vec<u32> = std::iter::once(stead).chain(shims.iter().copied()).collect();
    let before = Usage::sample(&pids)?;
    let start = Instant::now();
    tokio::time::sleep(SAMPLE_PERIOD).await;
    let used = Usage::sample(&pids)?;
    let seconds = start.elapsed().as_secs_f64();

    let mut record = |label: String, unit, target, value| {
        let row = report.row(label, unit, target);
        report.add(row, value);
    };
    let total = pids.iter().map(|pid| pss_megabytes(*pid)).sum::<Result<f64>>()?;
    record(format!("memory (PSS) of all, {pods}, {phase}"), Unit::Megabytes, goal(40.0), total);
    let stead_pss = pss_megabytes(stead)?;
    record(format!("  stead itself, {phase}"), Unit::Megabytes, Goal::NONE, stead_pss);
    record(
        format!("  each of {} shims, {phase}", shims.len()),
        Unit::Megabytes,
        Goal::NONE,
        (total - stead_pss) / shims.len().max(1) as f64,
    );
    record(
        format!("  stead's resident set (RSS), {phase}"),
        Unit::Megabytes,
        Goal::NONE,
        smaps_rollup(stead, "Rss:")?,
    );
    let cpu = (used.cpu - before.cpu).as_secs_f64() / seconds * 100.0;
    record(format!("CPU over {} s, {pods}", SAMPLE_PERIOD.as_secs()), Unit::PercentOfCore, goal(0.2), cpu);
    let wakes = used.sleeps_since(&before) as f64 / seconds;
    record(format!("  wake-ups, {pods}"), Unit::PerSecond, Goal::NONE, wakes);
    Ok(())
}

/// Returns the PIDs of the shims whose command line contains the data directory `dir`.
pub(crate) fn shims(dir: &Path) -> Result<Vec<u32>> {
    let mut pids = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else {
            continue;
        };
        let args = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let mut args = args.split(|byte| *byte == 0).skip(1);
        let is_shim = args.next() == Some(b"shim".as_slice());
        let is_in_dir = args.next().is_some_and(|path| path.starts_with(dir.as_os_str().as_encoded_bytes()));
        if is_shim && is_in_dir {
            pids.push(pid);
        }
    }
    Ok(pids)
}

/// Returns the running child processes of `parents`.
pub(crate) fn children(parents: &[u32]) -> Result<Vec<u32>> {
    let mut pids = Vec::new();
    for entry in fs::read_dir("/proc")? {
        // The process may exit during the scan.
        let Ok(stat) = fs::read_to_string(entry?.path().join("stat")) else { continue };
        let Some((pid, rest)) = stat.split_once(' ') else { continue };
        // The format is `PID (NAME) STATE PARENT`, and the name may contain spaces and parentheses.
        let mut rest = rest.rsplit(") ").next().unwrap_or_default().split(' ');
        let (state, parent) = (rest.next(), rest.next().and_then(|parent| parent.parse().ok()));
        if state != Some("Z") && parent.is_some_and(|parent| parents.contains(&parent)) {
            pids.push(pid.parse()?);
        }
    }
    Ok(pids)
}
