//! Measures how each command that a user waits for grows with the number of workloads, and with their data.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::daemon::{BenchPaths, Daemon};
use crate::disk;
use crate::report::{Goal, Report, Unit};
use crate::usage::Usage;
use crate::workloads::Workload;

/// An installation of StatefulSets with one pod and one volume each, of which the first has files.
struct Size {
    label: &'static str,
    workloads: usize,
    files: usize,
}

/// The first is the base of the ratios.
const SIZES: [Size; 3] = [
    Size { label: "10 workloads, 1,000 files", workloads: 10, files: 1000 },
    Size { label: "100 workloads", workloads: 100, files: 1000 },
    Size { label: "10,000 files", workloads: 10, files: 10_000 },
];
const FILE_BYTES: usize = 32 << 10;
const FILES_PER_DIRECTORY: usize = 100;
/// The limit for the growth of a command on ten times the input.
const MAX_GROWTH: f64 = 12.0;
/// The time after a command in which the controllers react to it.
const AFTERMATH: Duration = Duration::from_millis(200);

/// The commands in the order in which they run. `DIR` is a scratch directory, and `RUN` the number of the run. Those
/// after `;` are not measured.
const COMMANDS: &[&str] = &[
    "apply -f DIR/sets.json; wait --for=condition=Available --timeout=5m sts --all",
    "backup create",
    "backup ls",
    "backup verify",
    "backup prune --keep-last 1 --yes",
    "get pods",
    "describe sts/set0",
    "status",
    "why",
    "why sts/set0",
    "risks",
    "events",
    "timeline sts/set0",
    "top pod",
    "alerts list",
    "logs sts/set0",
    "exec set0-0 -- true",
    "protect --dry-run",
    "volume ls",
    "volume snapshot sts/set0 --name run-RUN",
    "volume copies data-set0-0",
    "volume files data-set0-0:/0 --from run-RUN",
    "volume cp data-set0-0:/. DIR/copy-RUN",
    "volume cp DIR/copy-RUN/. data-set0-0:/; exec set0-0 -- rm /data/0/0",
    "restore sts/set0 --path /data --from run-RUN --yes",
    "restore sts/set0 --from run-RUN --yes",
    "restore sts/set0 --undo --yes",
    "restore sts/set0 --from run-RUN --to-namespace copy-RUN --yes",
    "delete namespace copy-RUN; rollout restart sts/set0",
    "rollout status sts/set0",
    "new postgres shop",
    "user add user-RUN --role view --namespace default",
    "store snapshot",
];

/// The duration of a command, and the CPU time of the daemon, in seconds.
type Cost = [f64; 2];

pub(crate) async fn measure(paths: &BenchPaths, runs: u32, report: &mut Report) -> Result<()> {
    let mut base = Vec::new();
    for size in &SIZES {
        eprintln!("commands: {}", size.label);
        let costs = measure_size(paths, size, runs).await?;
        for (index, [elapsed, cpu]) in costs.iter().copied().enumerate() {
            let label = format!("{}: {}", measured(COMMANDS[index]), size.label);
            let row = report.row(&label, Unit::Milliseconds, Goal::NONE);
            report.add(row, elapsed * 1e3);
            let Some([base_elapsed, base_cpu]): Option<&Cost> = base.get(index) else { continue };
            for (what, growth) in [("time", elapsed / base_elapsed), ("CPU time", cpu / base_cpu)] {
                let row =
                    report.row(format!("{label}, growth of {what}"), Unit::Ratio, Goal::target(MAX_GROWTH));
                report.add(row, growth);
            }
        }
        if base.is_empty() {
            base = costs;
        }
    }
    Ok(())
}

fn measured(line: &str) -> &str {
    line.split_once(';').map_or(line, |(first, _)| first)
}

/// Returns the mean cost of each command.
async fn measure_size(paths: &BenchPaths, size: &Size, runs: u32) -> Result<Vec<Cost>> {
    let mut daemon = Daemon::prepare(paths, "commands")?;
    daemon.start(&[]).await?;
    let scratch = tempfile::tempdir_in(paths.work())?;
    let dir = scratch.path().to_string_lossy();
    let stead = |line: &str, run: u32| {
        let words =
            line.split_whitespace().map(|word| word.replace("RUN", &run.to_string()).replace("DIR", &dir));
        daemon.run_cli(&Vec::from_iter(Vec::from_iter(words).iter().map(String::as_str)))
    };
    let sets = (0..size.workloads).map(stateful_set).collect::<Result<Vec<_>>>()?;
    let list = json!({"apiVersion": "v1", "kind": "List", "items": sets});
    fs::write(scratch.path().join("sets.json"), list.to_string())?;
    COMMANDS[0].split(';').try_for_each(|line| stead(line, 0).map(drop))?;
    let volume = stead("get pvc/data-set0-0 -o jsonpath={.spec.volumeName}", 0)?;
    create_files(&disk::volume_dir(daemon.dir(), &volume), size.files)?;
    fs::write(scratch.path().join("password"), "benchmark")?;
    stead("backup create --init --password-file DIR/password DIR/repository", 0)?;
    tokio::time::sleep(crate::SETTLE_DELAY).await;

    let pids = [daemon.pid()?];
    let mut costs = vec![Cost::default(); COMMANDS.len()];
    for run in 1..=runs {
        for (line, [elapsed, cpu]) in COMMANDS.iter().zip(&mut costs) {
            nix::unistd::sync();
            let before = Usage::sample(&pids)?.cpu;
            let start = Instant::now();
            let result = stead(measured(line), run);
            *elapsed += start.elapsed().as_secs_f64() / f64::from(runs);
            // These exit with 1 for a finding, such as a host's disk that is nearly full.
            if !["status", "why"].contains(line) {
                result?;
            }
            tokio::time::sleep(AFTERMATH).await;
            *cpu += Usage::sample(&pids)?.cpu.saturating_sub(before).as_secs_f64() / f64::from(runs);
            line.split(';').skip(1).try_for_each(|line| stead(line, run).map(drop))?;
        }
    }
    daemon.shut_down().map(|()| costs)
}

fn create_files(volume: &Path, count: usize) -> Result<()> {
    for number in 0..count {
        let path = volume.join(format!("{}/{number}", number / FILES_PER_DIRECTORY));
        fs::create_dir_all(path.parent().context("no parent")?)?;
        fs::write(path, crate::restores::random(FILE_BYTES as u64)?)?;
    }
    Ok(())
}

fn stateful_set(number: usize) -> Result<Value> {
    let mut set = serde_json::to_value(Workload::minimal(1, false).with_volumes_of("1Gi", None).set)?;
    let name = format!("set{number}");
    set["spec"]["selector"]["matchLabels"]["app"] = name.as_str().into();
    set["spec"]["template"]["metadata"]["labels"]["app"] = name.as_str().into();
    set["metadata"]["name"] = name.into();
    Ok(set)
}
