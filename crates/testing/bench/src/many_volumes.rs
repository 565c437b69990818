//! Measures how the CPU time of an unchanged backup grows with the number of volumes.

use std::time::Duration;

use anyhow::Result;

use crate::daemon::{BenchPaths, Daemon};
use crate::report::{Goal, Report, Unit};
use crate::usage::Usage;
use crate::workloads::Workload;

/// The numbers of StatefulSets, each with one pod and one empty volume.
const COUNTS: [usize; 2] = [10, 100];
/// The time after a backup in which the controllers react to its records.
const AFTERMATH: Duration = Duration::from_millis(500);

pub(crate) async fn measure(paths: &BenchPaths, runs: u32, report: &mut Report) -> Result<()> {
    let mut daemon = Daemon::prepare(paths, "many-volumes")?;
    daemon.start(&[]).await?;
    let scratch = tempfile::tempdir_in(paths.work())?;
    let password = scratch.path().join("password");
    std::fs::write(&password, "benchmark")?;
    let password = password.to_string_lossy();
    let repository = scratch.path().join("repository");
    let repository = repository.to_string_lossy();
    let back_up = ["backup", "create", "--init", "--password-file", &password, &repository];
    let pids = [daemon.pid()?];
    let mut created = 0;
    let mut totals = Vec::new();
    for count in COUNTS {
        eprintln!("backup: {count} empty volumes");
        (created..count).try_for_each(|number| daemon.apply(&stateful_set(number)?))?;
        created = count;
        daemon.run_cli(&["wait", "--for=condition=Available", "--timeout=5m", "sts", "--all"])?;
        daemon.run_cli(&back_up)?;
        tokio::time::sleep(crate::SETTLE_DELAY).await;
        let label = format!("unchanged backup of {count} empty volumes: CPU time");
        let row = report.row(label, Unit::Milliseconds, Goal::NONE);
        let mut total = Duration::ZERO;
        for _ in 0..runs {
            let before = Usage::sample(&pids)?.cpu;
            daemon.run_cli(&back_up)?;
            tokio::time::sleep(AFTERMATH).await;
            let used = Usage::sample(&pids)?.cpu.saturating_sub(before);
            report.add(row, used.as_secs_f64() * 1e3);
            total += used;
        }
        totals.push(total);
    }
    let label = format!("  {} volumes / {}", COUNTS[1], COUNTS[0]);
    let row = report.row(label, Unit::Ratio, Goal::target(12.0));
    report.add(row, totals[1].div_duration_f64(totals[0]));
    daemon.shut_down()
}

fn stateful_set(number: usize) -> Result<serde_json::Value> {
    let mut set = serde_json::to_value(Workload::minimal(1, false).with_volumes().set)?;
    let name = format!("set{number}");
    set["spec"]["selector"]["matchLabels"]["app"] = name.as_str().into();
    set["spec"]["template"]["metadata"]["labels"]["app"] = name.as_str().into();
    set["metadata"]["name"] = name.into();
    Ok(set)
}
