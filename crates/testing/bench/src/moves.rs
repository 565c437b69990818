//! Moves a PostgreSQL volume between two hosts, by turns with rsync, and measures the cost of a standby copy.
//!
//! rsync talks to its daemon without encryption. Both programs sync the copy to disk.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use test_hosts::Hosts;

use crate::backup::{database_set, seconds};
use crate::daemon::{BenchPaths, Daemon};
use crate::disk;
use crate::report::{Goal, Report, Unit};
use crate::usage::{self, Usage};

/// The standby's interval. Each measurement lasts as long, and so includes one sync.
const INTERVAL: Duration = Duration::from_secs(30);
const WAIT_TIMEOUT: Duration = Duration::from_secs(900);
/// The exit code of rsync if files have disappeared during the copy.
const RSYNC_VANISHED: i32 = 24;

/// The processors on which the nodes and their pods run.
#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
pub(crate) enum Cores {
    Shared,
    OnePerNode,
}

/// PostgreSQL in a cluster of two nodes.
pub(crate) struct Database<'a> {
    /// The server and the worker.
    pub(crate) nodes: [Daemon; 2],
    pub(crate) hosts: Hosts,
    pub(crate) scratch: tempfile::TempDir,
    pub(crate) scale: u32,
    report: &'a mut Report,
}

pub(crate) async fn measure(
    paths: &BenchPaths,
    images: &Path,
    scale: u32,
    runs: u32,
    report: &mut Report,
) -> Result<()> {
    let mut database = Database::start(paths, images, scale, Cores::Shared, report).await?;
    for run in 1..=runs {
        eprintln!("move, {run} of {runs}");
        database.compare_with_rsync("move", &[]).await?;
    }
    eprintln!("standby copy");
    database.measure_standby().await?;
    database.shut_down()
}

impl<'a> Database<'a> {
    pub(crate) async fn start(
        paths: &BenchPaths,
        images: &Path,
        scale: u32,
        cores: Cores,
        report: &'a mut Report,
    ) -> Result<Self> {
        let rsync = Command::new("rsync").arg("--version").output().context("cannot run rsync")?;
        ensure!(rsync.status.success(), "rsync: {}", String::from_utf8_lossy(&rsync.stderr));
        let (hosts, scratch) = (Hosts::new(2, paths.work())?, tempfile::tempdir_in(paths.work())?);
        let prepare = |number| {
            let mut daemon = Daemon::prepare_on(paths, &format!("move-{number}"), Some(hosts.share(number)))?;
            daemon.run_cli(&["image", "import", &images.join("postgres.tar").to_string_lossy()])?;
            if cores == Cores::OnePerNode {
                daemon.run_under(&["taskset", "--cpu-list", &number.to_string()]);
            }
            anyhow::Ok(daemon)
        };
        let (mut server, mut worker) = (prepare(0)?, prepare(1)?);
        server
            .launch(&["up", "--listen", &format!("{}:6443", hosts[0].address()), "--links", "routes"], &[])
            .await?;
        let join = server.run_cli(&["node", "token"])?;
        worker.launch(&join.split_whitespace().skip(1).collect::<Vec<_>>(), &[]).await?;

        let database = Self { nodes: [server, worker], hosts, scratch, scale, report };
        database.create().map(|()| database)
    }

    pub(crate) fn shut_down(self) -> Result<()> {
        self.nodes.into_iter().rev().try_for_each(Daemon::shut_down)
    }

    fn create(&self) -> Result<()> {
        self.set_class(&json!({}))?;
        let mut set = database_set("postgres:17", &["postgres", "-c", "autovacuum=off"]);
        set["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = 120.into();
        set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] = "database".into();
        self.nodes[0].apply(&set)?;
        self.wait_until_ready()?;
        self.shell(&format!("pgbench -i -q -s {} && psql -c checkpoint", self.scale)).map(drop)
    }

    pub(crate) async fn compare_with_rsync(&mut self, label: &str, flags: &[&str]) -> Result<()> {
        self.start_light_load()?;
        let theirs = self.rsync(flags).await?;
        let ours = self.move_volume(label)?;
        self.add(&format!("{label}: first copy, stead"), Unit::Seconds, Goal::NONE, ours);
        self.add(&format!("{label}: first copy, rsync"), Unit::Seconds, Goal::NONE, theirs);
        self.add(
            &format!("{label}: first copy, stead / rsync"),
            Unit::Ratio,
            Goal::target(1.0),
            ours / theirs,
        );
        Ok(())
    }

    /// Moves the volume to the other node. Returns the duration of the first copy in seconds.
    pub(crate) fn move_volume(&mut self, label: &str) -> Result<f64> {
        let (source, pids) = (self.location()?, self.pids()?);
        pids.into_iter().try_for_each(usage::reset_peak_memory)?;
        nix::unistd::sync();
        self.stead(&["volume", "move", "data-db-0", "--to", self.hosts[1 - source].name()])?;
        let seconds = |field| anyhow::Ok(self.status("volumemoves", field)?.parse::<f64>()? / 1000.0);
        let (copy, downtime) = (seconds("copyMilliseconds")?, seconds("downtimeMilliseconds")?);
        let memory = usage::peak_megabytes(pids[0])?.max(usage::peak_megabytes(pids[1])?);
        self.add(
            &format!("{label}: downtime without its own restart"),
            Unit::Seconds,
            Goal::target(1.0),
            downtime,
        );
        self.add(&format!("{label}: stead's peak memory"), Unit::Megabytes, Goal::NONE, memory);
        self.stead(&["delete", "volumemoves", "--all"])?;
        self.wait_until_ready()?;
        self.empty_trash().map(|()| copy)
    }

    pub(crate) fn empty_trash(&self) -> Result<()> {
        for node in &self.nodes {
            for trashed in fs::read_dir(node.dir().join("volumes/.trash"))? {
                fs::remove_dir_all(trashed?.path())?;
            }
        }
        Ok(())
    }

    /// Returns the directory of the first replica's data.
    pub(crate) fn volume(&self) -> Result<PathBuf> {
        let name = self.stead(&["get", "pvc/data-db-0", "-o", "jsonpath={.spec.volumeName}"])?;
        Ok(disk::volume_dir(self.nodes[self.location()?].dir(), &name))
    }

    /// Copies the volume to the other host, and returns the duration in seconds.
    async fn rsync(&self, flags: &[&str]) -> Result<f64> {
        let (source, copy, config) =
            (self.location()?, tempfile::tempdir_in(&self.scratch)?, self.scratch.path().join("rsyncd.conf"));
        let (from, to) = (&self.hosts[source], &self.hosts[1 - source]);
        let module = format!("[copy]\npath = {}\nread only = no\nuid = 0\ngid = 0\n", copy.path().display());
        fs::write(&config, format!("reverse lookup = no\nlog file = /dev/null\n{module}"))?;
        let mut daemon = tokio::process::Command::from(to.command("rsync"));
        daemon.args(["--daemon", "--no-detach", "--config"]).arg(config).stdin(Stdio::null());
        let _daemon = daemon.kill_on_drop(true).spawn()?;
        let url = format!("rsync://{}/copy", to.address());
        wait_for("rsync's daemon", || Ok(from.command("rsync").arg(&url).output()?.status.success())).await?;
        let volume = self.volume()?;
        seconds(|| {
            let output = from
                .command("rsync")
                .args(["-aHAX", "--numeric-ids"])
                .args(flags)
                .arg(volume)
                .arg(&url)
                .output()?;
            let is_copied = matches!(output.status.code(), Some(0 | RSYNC_VANISHED));
            ensure!(is_copied, "rsync: {}", String::from_utf8_lossy(&output.stderr));
            Ok(nix::unistd::syncfs(fs::File::open(copy.path())?)?)
        })
        .await
    }

    async fn measure_standby(&mut self) -> Result<()> {
        let before = self.throughput()?;
        self.shell("psql -c checkpoint")?;
        self.set_class(
            &json!({"standbyCopies": "1", "standbyInterval": format!("{}s", INTERVAL.as_secs())}),
        )?;
        self.wait_for_sync().await?;
        self.wait_for_sync().await?;
        let start = Usage::sample(&self.pids()?)?;
        tokio::time::sleep(INTERVAL).await;
        let cpu = Usage::sample(&self.pids()?)?.cpu.saturating_sub(start.cpu).div_duration_f64(INTERVAL);
        self.add("standby, idle: CPU of both nodes", Unit::PercentOfCore, Goal::NONE, cpu * 100.0);

        // The first run supplies a whole interval of changes.
        self.throughput()?;
        let during = self.throughput()?;
        // A sync of a large volume can take longer than both runs, and the status omits a freeze of zero.
        let frozen = || self.status("standbycopies", "frozenMilliseconds");
        wait_for("a sync under load", || Ok(!frozen()?.is_empty() || self.throughput().map(|_| false)?))
            .await?;
        let frozen = frozen()?.parse()?;
        self.add("standby, under pgbench: frozen per sync", Unit::Milliseconds, Goal::NONE, frozen);
        self.start_light_load()?;
        self.wait_for_sync().await?;
        let copy = self.move_volume("move to the standby")?;
        self.add("move to the standby: first copy", Unit::Seconds, Goal::NONE, copy);

        self.remove_standby().await?;
        let kept = during / f64::midpoint(before, self.throughput()?);
        self.add("standby, under pgbench: throughput kept", Unit::Ratio, Goal::NONE, kept);
        Ok(())
    }

    pub(crate) async fn remove_standby(&self) -> Result<()> {
        self.set_class(&json!({}))?;
        wait_for("the standby's removal", || {
            Ok(self.stead(&["get", "standbycopies", "-o", "name"])?.is_empty())
        })
        .await
    }

    /// Returns the transactions per second of pgbench at full speed.
    pub(crate) fn throughput(&self) -> Result<f64> {
        let output = self.shell(&format!("pgbench -n -c 4 -T {}", INTERVAL.as_secs()))?;
        crate::database::throughput(&output)
    }

    /// Starts 100 transactions per second on random rows, until the pod stops.
    fn start_light_load(&self) -> Result<()> {
        self.shell("setsid pgbench -n -c 2 -R 100 -T 86400 >/dev/null 2>&1 &").map(drop)
    }

    async fn wait_for_sync(&self) -> Result<()> {
        let last = self.status("standbycopies", "syncTime")?;
        wait_for("a sync", || Ok(self.status("standbycopies", "syncTime")? != last)).await
    }

    fn wait_until_ready(&self) -> Result<()> {
        self.stead(&["wait", "--for=condition=Available", "sts/db"])?;
        self.shell("until pg_isready -q -h 127.0.0.1; do sleep 0.1; done").map(drop)
    }

    /// Returns the number of the host that runs the pod.
    pub(crate) fn location(&self) -> Result<usize> {
        let node = self.stead(&["get", "pod/db-0", "-o", "jsonpath={.spec.nodeName}"])?;
        Ok(usize::from(node == self.hosts[1].name()))
    }

    pub(crate) fn pids(&self) -> Result<[u32; 2]> {
        Ok([self.nodes[0].pid()?, self.nodes[1].pid()?])
    }

    pub(crate) fn set_class(&self, parameters: &Value) -> Result<()> {
        self.stead(&["delete", "storageclass/database", "--ignore-not-found"])?;
        self.nodes[0].apply(&json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "database"},
            "provisioner": "stead.dev/local", "volumeBindingMode": "WaitForFirstConsumer", "parameters": parameters,
        }))
    }

    /// Returns a status field of the only object of a kind.
    pub(crate) fn status(&self, kind: &str, field: &str) -> Result<String> {
        self.stead(&["get", kind, "-o", &format!("jsonpath={{.items[*].status.{field}}}")])
    }

    pub(crate) fn shell(&self, script: &str) -> Result<String> {
        self.stead(&["exec", "db-0", "--", "sh", "-c", script])
    }

    pub(crate) fn stead(&self, args: &[&str]) -> Result<String> {
        self.nodes[0].run_cli(args)
    }

    pub(crate) fn add(&mut self, what: &str, unit: Unit, goal: Goal, value: f64) {
        eprintln!("  {what}: {value:.2}");
        let row = self.report.row(format!("PostgreSQL at scale {}, {what}", self.scale), unit, goal);
        self.report.add(row, value);
    }
}

pub(crate) async fn wait_for(what: &str, is_done: impl Fn() -> Result<bool>) -> Result<()> {
    let start = Instant::now();
    while !is_done()? {
        ensure!(start.elapsed() < WAIT_TIMEOUT, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}
