//! Compares backups and restores with restic, by turns on the same data, and measures their cost for a busy database.
//!
//! stead backs up one namespace, which leaves out the imported images. Its restores end with a sync; restic's do not.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::daemon::{BenchPaths, Daemon};
use crate::report::{Goal, Report, Unit};
use crate::{disk, usage};

/// The time for which pgbench runs alone, before and after a backup.
const BASELINE: Duration = Duration::from_secs(15);

/// The sizes of the data sets.
#[derive(clap::Args)]
pub(crate) struct Sizes {
    /// Scale factor of the database to back up or move
    #[arg(long, value_name = "N", default_value_t = 80)]
    pub(crate) pgbench_scale: u32,
    /// Number of small files to back up
    #[arg(long, value_name = "N", default_value_t = 200_000)]
    small_files: usize,
}

pub(crate) async fn measure(
    paths: &BenchPaths,
    images: &Path,
    sizes: &Sizes,
    runs: u32,
    report: &mut Report,
) -> Result<()> {
    let mut daemon = Daemon::prepare(paths, "backup")?;
    daemon.run_cli(&["image", "import", &images.join("postgres.tar").to_string_lossy()])?;
    daemon.start(&[]).await?;
    let scratch = tempfile::tempdir_in(paths.work())?;
    fs::write(scratch.path().join("password"), "benchmark")?;
    let data_set = |namespace, label| DataSet { daemon: &daemon, scratch: scratch.path(), namespace, label };

    let database = data_set("database", format!("PostgreSQL at scale {}", sizes.pgbench_scale));
    let volume = database.create("postgres:17", &["postgres", "-c", "autovacuum=off"])?;
    database.shell("until pg_isready -q -h 127.0.0.1; do sleep 0.1; done")?;
    database.shell(&format!("pgbench -i -q -s {} && psql -c checkpoint", sizes.pgbench_scale))?;
    for run in 1..=runs {
        database.compare(&volume, run, report).await?;
    }
    database.under_load(report).await?;

    let files = data_set("files", format!("{} small files", sizes.small_files));
    let volume = files.create("busybox", &["sleep", "infinity"])?;
    for number in 0..sizes.small_files {
        let dir = volume.join((number / 500).to_string());
        fs::create_dir_all(&dir)?;
        let lines = (0..=number % 128).map(|line| format!("line {line} of file {number}\n"));
        fs::write(dir.join(number.to_string()), lines.collect::<String>())?;
    }
    for run in 1..=runs {
        files.compare(&volume, run, report).await?;
    }
    daemon.shut_down()
}

/// A namespace with one pod and its volume.
struct DataSet<'a> {
    daemon: &'a Daemon,
    scratch: &'a Path,
    namespace: &'a str,
    label: String,
}

impl DataSet<'_> {
    /// Starts the pod and returns the path of its volume.
    fn create(&self, image: &str, args: &[&str]) -> Result<PathBuf> {
        fs::write(self.path("set.json"), database_set(image, args).to_string())?;
        self.stead(&["create", "namespace", self.namespace])?;
        self.stead(&["apply", "-f", &self.path("set.json")])?;
        self.stead(&["wait", "--for=condition=Available", "sts/db"])?;
        self.volume(self.namespace)
    }

    fn volume(&self, namespace: &str) -> Result<PathBuf> {
        let volume = self.daemon.run_cli(&[
            "-n",
            namespace,
            "get",
            "pvc/data-db-0",
            "-o",
            "jsonpath={.spec.volumeName}",
        ])?;
        Ok(disk::volume_dir(self.daemon.dir(), &volume))
    }

    /// Runs each operation with both programs, on new repositories.
    async fn compare(&self, volume: &Path, run: u32, report: &mut Report) -> Result<()> {
        eprintln!("backup: {}, run {run}", self.label);
        let name = format!("{}-{run}", self.namespace);
        let (volume, target) = (volume.to_string_lossy(), self.path("restic/restored"));
        let restore = ["restore", "--only", "pvc/data-db-0", "--to-namespace", &name, "--yes"];
        let operations: [(&str, f64, &[&str], &[&str]); 3] = [
            ("first backup", 0.5, &["create", "--init"], &["backup", &volume]),
            ("nothing changed", 1.0, &["create"], &["backup", &volume]),
            ("restore", 0.5, &restore, &["restore", "latest", "--target", &target]),
        ];
        self.restic(&["init"])?;
        for (operation, goal, stead, restic) in operations {
            usage::reset_peak_memory(self.daemon.pid()?)?;
            let ours = seconds(|| self.backup(&name, stead)).await?;
            let theirs = seconds(|| self.restic(restic)).await?;
            self.record(
                report,
                operation,
                [
                    ("stead", Unit::Seconds, Goal::NONE, ours),
                    ("restic", Unit::Seconds, Goal::NONE, theirs),
                    ("stead / restic", Unit::Ratio, Goal::target(goal), ours / theirs),
                ],
            )?;
        }
        // Otherwise the copy would stay in the trash.
        fs::remove_dir_all(self.volume(&name)?)?;
        self.stead(&["delete", "namespace", &name])?;
        Ok(fs::remove_dir_all(self.path("restic"))?)
    }

    /// Makes a backup while pgbench runs at full speed.
    async fn under_load(&self, report: &mut Report) -> Result<()> {
        eprintln!("backup: {}, under load", self.label);
        self.shell("setsid pgbench -c 4 -T 86400 >/dev/null 2>&1 &")?;
        let alone = async || {
            tokio::time::sleep(BASELINE).await;
            Ok(())
        };
        let (before, _) = self.throughput(alone()).await?;
        usage::reset_peak_memory(self.daemon.pid()?)?;
        self.stead(&["delete", "backups.stead.dev", "--all"])?;
        let (during, seconds) =
            self.throughput(async { self.backup(&format!("{}-1", self.namespace), &["create"]) }).await?;
        let (after, _) = self.throughput(alone()).await?;
        ensure!(after > 1.0, "pgbench has stopped");
        let frozen = self.stead(&[
            "get",
            "backups.stead.dev",
            "-o",
            "jsonpath={.items[0].status.frozenMilliseconds}",
        ])?;
        self.record(
            report,
            "under pgbench",
            [
                ("backup", Unit::Seconds, Goal::NONE, seconds),
                ("frozen", Unit::Milliseconds, Goal::target(1000.0), frozen.parse()?),
                ("throughput kept", Unit::Ratio, Goal::target(0.8), during / f64::midpoint(before, after)),
            ],
        )?;
        self.stead(&["delete", "namespace", self.namespace]).map(drop)
    }

    /// Returns the transactions per second while `work` runs, and its duration in seconds.
    async fn throughput(&self, work: impl Future<Output = Result<()>>) -> Result<(f64, f64)> {
        let count = || anyhow::Ok(self.shell("psql -tAc 'select txid_current()'")?.trim().parse::<f64>()?);
        let (first, start) = (count()?, Instant::now());
        work.await?;
        let (last, seconds) = (count()?, start.elapsed().as_secs_f64());
        Ok(((last - first) / seconds, seconds))
    }

    fn record(
        &self,
        report: &mut Report,
        operation: &str,
        values: [(&str, Unit, Goal, f64); 3],
    ) -> Result<()> {
        let memory = (
            "stead's peak memory",
            Unit::Megabytes,
            Goal::target(200.0),
            usage::peak_megabytes(self.daemon.pid()?)?,
        );
        for (what, unit, goal, value) in values.into_iter().chain([memory]) {
            let row = report.row(format!("{}, {operation}: {what}", self.label), unit, goal);
            report.add(row, value);
        }
        Ok(())
    }

    fn path(&self, name: &str) -> String {
        self.scratch.join(name).display().to_string()
    }

    fn stead(&self, args: &[&str]) -> Result<String> {
        self.daemon.run_cli(&[&["-n", self.namespace], args].concat())
    }

    fn shell(&self, script: &str) -> Result<String> {
        self.stead(&["exec", "db-0", "--", "sh", "-c", script])
    }

    fn backup(&self, repository: &str, args: &[&str]) -> Result<()> {
        self.stead(
            &[&["backup"], args, &["--password-file", &self.path("password"), &self.path(repository)]]
                .concat(),
        )
        .map(drop)
    }

    fn restic(&self, args: &[&str]) -> Result<()> {
        let mut restic = Command::new("restic");
        restic.args(["--repo", &self.path("restic/repository"), "--cache-dir", &self.path("restic/cache")]);
        let output = restic.args(["--password-file", &self.path("password")]).args(args).output();
        let output = output.context("cannot run restic")?;
        ensure!(output.status.success(), "restic {args:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }
}

/// Returns the StatefulSet `db`, with one pod and its volume.
pub(crate) fn database_set(image: &str, args: &[&str]) -> Value {
    let container = json!({
        "name": "main", "image": image, "args": args,
        "env": [{"name": "POSTGRES_PASSWORD", "value": "benchmark"}, {"name": "PGUSER", "value": "postgres"}],
        "volumeMounts": [{"name": "data", "mountPath": "/var/lib/postgresql/data"}],
    });
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {
        "selector": {"matchLabels": {"app": "db"}},
        "template": {
            "metadata": {"labels": {"app": "db"}},
            "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]},
        },
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }})
}

/// Times `work`, without the writeback of what came before.
pub(crate) async fn seconds(work: impl FnOnce() -> Result<()>) -> Result<f64> {
    tokio::task::spawn_blocking(nix::unistd::sync).await?;
    let start = Instant::now();
    work().map(|()| start.elapsed().as_secs_f64())
}
