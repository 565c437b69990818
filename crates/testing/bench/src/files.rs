//! Measures a volume with many files, of which few change: the pauses for its copies, and the transfers of its files.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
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

/// The tree that `volume cp` and `restore --path` transfer.
const TRANSFERRED: Tree =
    Tree { label: "100,000 files of 4Ki", files: 100_000, file_bytes: 4096, pause_goal_ms: 0.0, copies: &[] };
/// One of this many files changes between two transfers.
const CHANGE_INTERVAL: usize = 100;
const RESTORE_GOAL_SECONDS: f64 = 5.0;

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

pub(crate) async fn measure_transfers(paths: &BenchPaths, report: &mut Report) -> Result<()> {
    eprintln!("{}", TRANSFERRED.label);
    let mut daemon = Daemon::prepare(paths, "files")?;
    daemon.start(&[]).await?;
    let workload = Workload::minimal(1, true).with_volumes_of("12Gi", None);
    let _set = StatefulSetRun::create(&daemon.client().await?, "default", &workload).await?;
    let scratch = tempfile::tempdir_in(paths.work())?;
    let [source, piped, downloaded] = ["source", "piped", "downloaded"].map(|name| scratch.path().join(name));
    [&source, &piped, &downloaded].into_iter().try_for_each(fs::create_dir)?;
    create_files(&source, &TRANSFERRED)?;
    let peer = Counters::during(&daemon, || {
        let script = r#"tar -C "$0" -c . | tar -C "$1" -x && sync -f "$1""#;
        ensure!(
            Command::new("sh").args(["-c", script]).args([&source, &piped]).status()?.success(),
            "tar failed"
        );
        Ok(())
    })?;
    let row = report.row(format!("{}: tar pipe, CPU time", TRANSFERRED.label), Unit::Seconds, Goal::NONE);
    report.add(row, peer.cpu_seconds);
    let mut run = |what: &str, goal: Goal, args: &[&str]| {
        let used = Counters::during(&daemon, || daemon.run_cli(args).map(drop))?;
        for (name, unit, goal, value) in [
            ("CPU time", Unit::Seconds, goal, used.cpu_seconds),
            ("CPU time relative to tar", Unit::Ratio, Goal::NONE, used.cpu_seconds / peer.cpu_seconds),
            ("transferred", Unit::Megabytes, Goal::NONE, used.transferred_bytes / 1e6),
            ("written by the node", Unit::Megabytes, Goal::NONE, used.written_bytes / 1e6),
        ] {
            let row = report.row(format!("{}: {what}, {name}", TRANSFERRED.label), unit, goal);
            report.add(row, value);
        }
        anyhow::Ok(())
    };
    let upload = ["volume", "cp", &format!("{}/.", source.display()), "data-b-0:/files"];
    let download = ["volume", "cp", "data-b-0:/files/.", &downloaded.to_string_lossy()];
    run("first upload", Goal::NONE, &upload)?;
    run("first download", Goal::NONE, &download)?;
    daemon.run_cli(&["volume", "snapshot", "sts/b", "--name", "first"])?;
    for number in (0..TRANSFERRED.files).step_by(CHANGE_INTERVAL) {
        let path = format!("directory-{}/file-{number}", number / FILES_PER_DIRECTORY);
        fs::write(source.join(path), [0xa5; TRANSFERRED.file_bytes])?;
    }
    run("upload of a change of 1 %", Goal::NONE, &upload)?;
    run("download of a change of 1 %", Goal::NONE, &download)?;
    let restore = ["restore", "pvc/data-b-0", "--path", "/files", "--from", "first", "--yes"];
    run("restore --path of a change of 1 %", Goal::target(RESTORE_GOAL_SECONDS), &restore)?;
    daemon.shut_down()
}

/// The resources that stead and the finished commands have used.
struct Counters {
    cpu_seconds: f64,
    /// The bytes on the loopback interface, in both directions.
    transferred_bytes: f64,
    /// The bytes that stead has written to disks.
    written_bytes: f64,
}

impl Counters {
    fn during(daemon: &Daemon, work: impl FnOnce() -> Result<()>) -> Result<Self> {
        nix::unistd::sync();
        let before = Self::sample(daemon.pid()?)?;
        work()?;
        let after = Self::sample(daemon.pid()?)?;
        Ok(Self {
            cpu_seconds: after.cpu_seconds - before.cpu_seconds,
            transferred_bytes: after.transferred_bytes - before.transferred_bytes,
            written_bytes: after.written_bytes - before.written_bytes,
        })
    }

    fn sample(pid: u32) -> Result<Self> {
        /// The positions of `cutime` and `cstime` after the name (proc_pid_stat(5)).
        const CHILD_TIMES: [usize; 2] = [13, 14];
        const TICKS_PER_SECOND: f64 = 100.0;
        let number = |path: &str, after: &str, position: usize| -> Result<f64> {
            let text = fs::read_to_string(path)?;
            let word = text.split_once(after).and_then(|(_, rest)| rest.split_whitespace().nth(position));
            Ok(word.with_context(|| format!("{path} has no {after:?}"))?.parse()?)
        };
        let [user, system] = CHILD_TIMES.map(|position| number("/proc/self/stat", ") ", position));
        Ok(Self {
            cpu_seconds: Usage::sample(&[pid])?.cpu.as_secs_f64() + (user? + system?) / TICKS_PER_SECOND,
            transferred_bytes: number(&format!("/proc/{pid}/net/dev"), " lo:", 0)?,
            written_bytes: number(&format!("/proc/{pid}/io"), "\nwrite_bytes:", 0)?,
        })
    }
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
