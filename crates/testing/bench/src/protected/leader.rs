//! The idle leader's CPU time and the time of `stead status`, and how both grow with the installation.

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use old_installation::Shape;

use super::installation::{Installation, Nodes};
use super::{Figure, Options, record};
use crate::daemon::BenchPaths;
use crate::report::{Goal, Report, Unit};

/// A `stead status` that takes longer is ended, and counts with this time.
const STATUS_TIMEOUT: Duration = Duration::from_secs(120);
const STATUS_RUNS: usize = 3;

/// The costs of an installation at rest.
#[derive(Clone, Copy)]
struct Costs {
    /// The leader's share of a core.
    load: f64,
    status: Duration,
}

pub(super) async fn measure(paths: &BenchPaths, options: &Options, report: &mut Report) -> Result<()> {
    let shape = options.shape();
    let mut larger = vec![
        (Figure::TenfoldSnapshots, "snapshots", Shape { snapshots: shape.snapshots * 10, ..shape }),
        (Figure::TenfoldWorkloads, "workloads", Shape { workloads: shape.workloads * 10, ..shape }),
    ];
    larger.retain(|(figure, ..)| options.is_selected(*figure));
    if larger.is_empty() && !options.is_selected(Figure::Leader) {
        return Ok(());
    }
    let mut installation = Installation::protect(paths, shape, Nodes::Single).await?;
    let new = Costs::measure(&installation, options).await?;
    new.record("new installation", Goal::NONE, report);
    installation.age().await?;
    let old = Costs::measure(&installation, options).await?;
    drop(installation);
    old.record("after a year", Goal::target(1.0), report);
    record(report, "idle leader: after a year / new", Unit::Ratio, Goal::target(1.5), old.load / new.load);
    for (_, noun, shape) in larger {
        let mut installation = Installation::protect(paths, shape, Nodes::Single).await?;
        installation.age().await?;
        let large = Costs::measure(&installation, options).await?;
        let label = format!("ten times the {noun}");
        large.record(&label, Goal::NONE, report);
        let status = large.status.div_duration_f64(old.status);
        for (what, ratio) in [("idle leader", large.load / old.load), ("stead status", status)] {
            record(
                report,
                &format!("{what}: {label} / after a year"),
                Unit::Ratio,
                Goal::target(15.0),
                ratio,
            );
        }
    }
    Ok(())
}

impl Costs {
    async fn measure(installation: &Installation, options: &Options) -> Result<Self> {
        let load = installation.idle_load(options.window()).await?;
        let mut times = Vec::new();
        while times.len() < STATUS_RUNS && times.last() != Some(&STATUS_TIMEOUT) {
            times.push(time_status(installation).await?);
        }
        times.sort();
        Ok(Self { load, status: times[times.len() / 2] })
    }

    fn record(self, label: &str, status_goal: Goal, report: &mut Report) {
        record(report, &format!("idle leader, {label}"), Unit::PercentOfCore, Goal::NONE, self.load * 100.0);
        record(
            report,
            &format!("stead status, {label}"),
            Unit::Seconds,
            status_goal,
            self.status.as_secs_f64(),
        );
    }
}

async fn time_status(installation: &Installation) -> Result<Duration> {
    let mut command = tokio::process::Command::from(installation.server.command(&["status"]));
    command.stdin(Stdio::null()).kill_on_drop(true);
    let start = Instant::now();
    let Ok(output) = tokio::time::timeout(STATUS_TIMEOUT, command.output()).await else {
        return Ok(STATUS_TIMEOUT);
    };
    let output = output?;
    // The exit code only tells whether anything is broken, which includes the host.
    ensure!(!output.stdout.is_empty(), "stead status: {}", String::from_utf8_lossy(&output.stderr));
    Ok(start.elapsed())
}
