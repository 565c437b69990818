//! Measures how long copies pause a pod whose volume has many files, of which few change.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::daemon::{BenchPaths, Daemon};
use crate::disk;
use crate::report::{Goal, Report, Unit};
use crate::stateful_sets::StatefulSetRun;
use crate::usage::Usage;
use crate::workloads::Workload;

const FILES_PER_DIRECTORY: u32 = 1000;
/// Longer than the time after which stead regards a tracked file as idle.
const IDLE_TIME: Duration = Duration::from_secs(6);
const SCRIPT: &str = "while usleep 100000; do echo row >> /data/log; done";

/// The files of a volume.
struct Tree {
    label: &'static str,
    files: u32,
    file_bytes: usize,
    pause_goal_ms: f64,
    /// The measured copies, with the kinds that report their pauses. A backup includes snapshots, so it comes first.
    copies: &'static [(&'static str, &'static str)],
}

const BACKUP: (&str, &str) = ("backup", "backups.stead.dev");
const SNAPSHOT: (&str, &str) = ("snapshot", "groupsnapshots");
const TREES: [Tree; 2] = [
    Tree {
        label: "5,000 idle files of 256Ki",
        files: 5000,
        file_bytes: 256 << 10,
        pause_goal_ms: 100.0,
        copies: &[BACKUP, SNAPSHOT],
    },
    Tree {
        label: "a million small files",
        files: 1_000_000,
        file_bytes: 100,
        pause_goal_ms: 2300.0,
        copies: &[SNAPSHOT],
    },
];

pub(crate) async fn measure(paths: &BenchPaths, runs: u32, report: &mut Report) -> Result<()> {
    for tree in &TREES {
        eprintln!("{}", tree.label);
        let mut daemon = Daemon::prepare(paths, "files")?;
        daemon.start(&[]).await?;
        let workload = Workload::minimal(1, true).with_volumes_of("12Gi", None).with_script(SCRIPT);
        let _set = StatefulSetRun::create(&daemon.client().await?, "default", &workload).await?;
        let volume = daemon.run_cli(&["get", "pvc/data-b-0", "-o", "jsonpath={.spec.volumeName}"])?;
        create_files(&disk::volume_dir(daemon.dir(), &volume), tree)?;
        tokio::time::sleep(IDLE_TIME).await;
        measure_copies(&daemon, tree, runs, report)?;
        daemon.shut_down()?;
    }
    Ok(())
}

fn create_files(volume: &Path, tree: &Tree) -> Result<()> {
    let mut content = vec![0x5a; tree.file_bytes];
    for number in 0..tree.files {
        let dir = volume.join(format!("directory-{}", number / FILES_PER_DIRECTORY));
        if number.is_multiple_of(FILES_PER_DIRECTORY) {
            fs::create_dir(&dir)?;
        }
        content[..4].copy_from_slice(&number.to_le_bytes());
        fs::write(dir.join(format!("file-{number}")), &content)?;
    }
    nix::unistd::sync();
    Ok(())
}

fn measure_copies(daemon: &Daemon, tree: &Tree, runs: u32, report: &mut Report) -> Result<()> {
    let scratch = tempfile::tempdir_in(daemon.dir().parent().context("no work directory")?)?;
    let [password, repository] =
        ["password", "repository"].map(|name| format!("{}/{name}", scratch.path().display()));
    fs::write(&password, "benchmark")?;
    let backup = ["-n", "default", "backup", "create", "--init", "--password-file", &password, &repository];
    for &(what, kind) in tree.copies {
        for run in 0..=runs {
            let name = format!("run-{run}");
            let snapshot = ["volume", "snapshot", "sts/b", "--name", &name];
            let before = Usage::sample(&[daemon.pid()?])?;
            daemon.run_cli(if what == "backup" { &backup } else { &snapshot })?;
            let cpu = Usage::sample(&[daemon.pid()?])?.cpu - before.cpu;
            let label = format!("{}: {} {what}", tree.label, if run == 0 { "first" } else { "later" });
            let row =
                report.row(format!("{label}, pause"), Unit::Milliseconds, Goal::target(tree.pause_goal_ms));
            let pause = last_pause(daemon, kind)?;
            eprintln!("  {label}: {pause} ms");
            report.add(row, pause);
            let row = report.row(format!("{label}, CPU time"), Unit::Seconds, Goal::NONE);
            report.add(row, cpu.as_secs_f64());
        }
    }
    Ok(())
}

/// Returns the pause of the newest object of a kind, in milliseconds. A status omits a pause of zero.
pub(crate) fn last_pause(daemon: &Daemon, kind: &str) -> Result<f64> {
    let list: Value = serde_json::from_str(&daemon.run_cli(&["get", kind, "-o", "json"])?)?;
    let objects = list["items"].as_array().into_iter().flatten();
    let newest = objects.max_by_key(|object| object["metadata"]["creationTimestamp"].as_str());
    Ok(newest.context("no result")?["status"]["frozenMilliseconds"].as_f64().unwrap_or(0.0))
}
