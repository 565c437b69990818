//! Measures the protection of a PostgreSQL database that is larger than stead's memory.
//!
//! The volume is evicted from the page cache before each backup, snapshot and period of syncs. The *changed bytes* are
//! those of the WAL, and a page for each of its full-page images, so stead plays no part in counting them.

pub(crate) mod limits;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde_json::json;

use crate::backup::seconds;
use crate::daemon::BenchPaths;
use crate::moves::{Cores, Database};
use crate::report::{Goal, Report, Unit};
use crate::usage;
use limits::Limits;

/// The time for which a standby's age is sampled.
const SAMPLING: Duration = Duration::from_secs(20);
/// The scale of the copy over a delayed link, whose emulation in user space is slow.
const DELAYED_SCALE: u32 = 68;
/// The largest scale of the second and third replica, which limits the disk space.
const REPLICA_SCALE: u32 = 68;
/// The names and pgbench flags of the loads, with the goals for a pause in milliseconds and an age in seconds.
const LOADS: [Load; 2] = [("100 tps", "-c 2 -R 100", 250.0, 10.0), ("full load", "-c 4", 1000.0, 30.0)];

type Load = (&'static str, &'static str, f64, f64);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Scale factors of the databases in the part `large`; 68 is 1 GB
    #[arg(long, value_name = "N", value_delimiter = ',', default_values_t = [68, 680])]
    large_scales: Vec<u32>,
    /// Run only these steps of the part `large` (default: all)
    #[arg(long, value_name = "STEP", value_delimiter = ',')]
    large_steps: Vec<Step>,
    /// Cores of the two nodes in the part `large`
    #[arg(long, value_name = "CORES", default_value = "shared")]
    large_cores: Cores,
}

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum Step {
    Backup,
    Snapshot,
    Standby,
    Throughput,
    Replicas,
    Latency,
}

pub(crate) async fn measure(
    paths: &BenchPaths,
    images: &Path,
    options: &Options,
    runs: u32,
    report: &mut Report,
) -> Result<()> {
    let wants = |step| options.large_steps.is_empty() || options.large_steps.contains(&step);
    for scale in options.large_scales.iter().filter(|_| options.large_steps != [Step::Latency]) {
        let limits = [Limits::new(paths.work(), 0)?, Limits::new(paths.work(), 1)?];
        let db = Database::start(paths, images, *scale, options.large_cores, report).await?;
        limits.iter().zip(db.pids()?).try_for_each(|(limits, pid)| limits.add(pid))?;
        let mut large = Large { db, limits: &limits[0], runs };
        fs::write(large.path("password"), "benchmark")?;
        if wants(Step::Backup) {
            large.backups().await?;
        }
        if wants(Step::Snapshot) {
            large.snapshots()?;
        }
        if wants(Step::Throughput) {
            large.throughput().await?;
        }
        if wants(Step::Standby) {
            large.standby().await?;
        }
        if wants(Step::Replicas) {
            large.replicas().await?;
        }
        large.db.shut_down()?;
    }
    if wants(Step::Latency) {
        let mut db = Database::start(paths, images, DELAYED_SCALE, options.large_cores, report).await?;
        let delay = db.hosts[1].delay_link(Duration::from_millis(10), Duration::ZERO, db.scratch.path())?;
        for _ in 0..runs {
            db.compare_with_rsync("move over 20 ms", &["--compress", "--compress-choice=lz4"]).await?;
        }
        drop(delay);
        db.shut_down()?;
    }
    Ok(())
}

struct Large<'a> {
    db: Database<'a>,
    limits: &'a Limits,
    runs: u32,
}

impl Large<'_> {
    async fn backups(&mut self) -> Result<()> {
        self.pause("first backup", LOADS[0], Self::backup)?;
        let volume = self.db.volume()?.display().to_string();
        self.restic(&["init"])?;
        self.restic(&["backup", &volume])?;
        self.backup()?;
        for _ in 0..self.runs {
            // A transaction changes about two pages, and each unit of the scale has about 2,000.
            self.change(self.db.scale)?;
            let sizes = || anyhow::Ok([disk_usage(self.path("stead"))?, disk_usage(self.path("restic"))?]);
            let before = sizes()?;
            let ours = seconds(|| self.backup().map(drop)).await?;
            self.evict()?;
            let theirs = seconds(|| self.restic(&["backup", &volume])).await?;
            let after = sizes()?;
            let added = after[0] - before[0];
            self.db.add("later backup: time", Unit::Seconds, Goal::NONE, ours);
            self.db.add("later backup: added", Unit::Megabytes, Goal::NONE, added / 1e6);
            self.ratio("later backup: time / restic's", 0.1, ours / theirs);
            self.ratio("later backup: added / restic's", 0.25, added / (after[1] - before[1]));
        }
        LOADS.into_iter().try_for_each(|load| self.pause("later backup", load, Self::backup))?;
        self.memory("backups")
    }

    fn snapshots(&mut self) -> Result<()> {
        self.pause("first snapshot", LOADS[0], Self::snapshot)?;
        self.snapshot()?;
        let node = &self.db.nodes[self.db.location()?];
        let (pid, volumes, volume) = (node.pid()?, node.dir().join("volumes"), self.db.volume()?);
        let sample = || anyhow::Ok([usage::read_bytes(pid)?, disk_usage(&volumes)? - disk_usage(&volume)?]);
        for _ in 0..self.runs {
            let (changed, before) = (self.change(1000)?, sample()?);
            self.snapshot()?;
            let after = sample()?;
            self.ratio("later snapshot: read / changed", 3.0, (after[0] - before[0]) / changed);
            self.ratio("later snapshot: disk / changed", 3.0, (after[1] - before[1]) / changed);
        }
        LOADS.into_iter().try_for_each(|load| self.pause("later snapshot", load, Self::snapshot))?;
        self.db.stead(&["delete", "groupsnapshots,volumesnapshots,volumesnapshotcontents", "--all"])?;
        self.db.empty_trash()?;
        self.memory("snapshots")
    }

    /// Compares the throughput with tracking, and with a standby, to the mean of the untracked runs around them.
    async fn throughput(&mut self) -> Result<()> {
        let mut before = self.untracked_throughput().await?;
        for _ in 0..self.runs {
            self.backup()?;
            let tracked = self.warm_throughput()?;
            self.set_interval("30s").await?;
            // The first run supplies a whole interval of changes.
            self.db.throughput()?;
            let synced = self.warm_throughput()?;
            self.db.remove_standby().await?;
            let after = self.untracked_throughput().await?;
            self.ratio("pgbench kept with tracking", 0.98, tracked / before.midpoint(after));
            self.ratio("pgbench kept with a 30 s standby", 0.9, synced / before.midpoint(after));
            self.db.add("pgbench untracked, after / before", Unit::Ratio, Goal::NONE, after / before);
            before = after;
        }
        Ok(())
    }

    /// A node stops tracking a disk whose logs are gone, and then removes their parent directory.
    async fn untracked_throughput(&self) -> Result<f64> {
        let logs = self.db.nodes[self.db.location()?].dir().join("volumes/.tracking");
        fs::read_dir(&logs).into_iter().flatten().try_for_each(|disk| fs::remove_dir_all(disk?.path()))?;
        crate::moves::wait_for("the end of tracking", || Ok(!logs.exists())).await?;
        self.warm_throughput()
    }

    /// Starts each run after a checkpoint, and with the tables in the pod's page cache.
    fn warm_throughput(&self) -> Result<f64> {
        self.db.shell("psql -c checkpoint && cat $PGDATA/base/*/[0-9]* >/dev/null")?;
        self.db.throughput()
    }

    async fn standby(&mut self) -> Result<()> {
        self.set_interval("5s").await?;
        let pid = self.db.pids()?[self.db.location()?];
        let sample = async |large: &Self| {
            let changed = large.checkpoint()?;
            large.wait_for_sync().await?;
            anyhow::Ok([changed, usage::read_bytes(pid)?, usage::sent_bytes(pid)?])
        };
        let before = sample(self).await?;
        self.watch_syncs(LOADS[0]).await?;
        let after = sample(self).await?;
        let [changed, read, sent] = [0, 1, 2].map(|index| after[index] - before[index]);
        self.ratio("later syncs: read / changed", 3.0, read / changed);
        self.ratio("later syncs: sent / changed", 3.0, sent / changed);
        self.watch_syncs(LOADS[1]).await?;
        self.memory("syncs")?;
        self.start_load(LOADS[0])?;
        self.wait_for_sync().await?;
        let pids = self.db.pids()?;
        let read = || anyhow::Ok(usage::read_bytes(pids[0])? + usage::read_bytes(pids[1])?);
        let before = read()?;
        let size = disk_usage(self.db.volume()?)?;
        self.db.move_volume("move to the standby")?;
        self.db.add(
            "move to the standby: read for verification / size",
            Unit::Ratio,
            Goal::NONE,
            (read()? - before) / size,
        );
        Ok(())
    }

    async fn replicas(&mut self) -> Result<()> {
        self.db.remove_standby().await?;
        let other = self.db.hosts[1 - self.db.location()?].name();
        self.db.stead(&["patch", "node", other, "-p", r#"{"spec": {"unschedulable": true}}"#])?;
        self.db.stead(&["scale", "sts/db", "--replicas=3"])?;
        self.db.stead(&["rollout", "status", "sts/db"])?;
        self.db.stead(&["node", "uncordon", other])?;
        self.on_each_pod(&format!(
            "until pg_isready -q -h 127.0.0.1; do sleep 0.1; done; [ $HOSTNAME = db-0 ] || pgbench -i -q -s {}",
            self.db.scale.min(REPLICA_SCALE)
        ))?;
        self.checkpoint()?;
        for load in LOADS {
            self.pause("backup of three replicas", load, Self::backup)?;
            self.pause("snapshot of three replicas", load, Self::snapshot)?;
        }
        self.memory("three replicas")
    }

    /// Records the pause of an operation, which returns it in milliseconds.
    fn pause(&mut self, what: &str, load: Load, operation: fn(&Self) -> Result<f64>) -> Result<()> {
        self.start_load(load)?;
        let start = Instant::now();
        let (pause, duration) = (operation(self)?, start.elapsed().as_secs_f64());
        self.db.add(&format!("{what}, {}: time", load.0), Unit::Seconds, Goal::NONE, duration);
        self.db.add(&format!("{what}, {}: pause", load.0), Unit::Milliseconds, Goal::target(load.2), pause);
        if !self.db.nodes[self.db.location()?].dir().join("volumes/.tracking").exists() {
            eprintln!("{what}: writes are not tracked here, so this measures btrfs or full scans");
        }
        self.stop_load()
    }

    async fn watch_syncs(&mut self, load: Load) -> Result<()> {
        self.start_load(load)?;
        let (start, first, mut age, mut pause) = (Instant::now(), self.sync_time()?, 0.0, 0.0);
        let mut last = first;
        while start.elapsed() < SAMPLING || last == first {
            tokio::time::sleep(Duration::from_millis(500)).await;
            // Measuring before the update makes the age an upper bound.
            age = Timestamp::now().duration_since(last).as_secs_f64().max(age);
            let previous = std::mem::replace(&mut last, self.sync_time()?);
            if last != previous {
                pause = self.last_pause("standbycopies")?.max(pause);
            }
        }
        let (name, _, pause_goal, age_goal) = load;
        self.db.add(
            &format!("sync, {name}: longest pause"),
            Unit::Milliseconds,
            Goal::target(pause_goal),
            pause,
        );
        self.db.add(&format!("sync, {name}: greatest age"), Unit::Seconds, Goal::target(age_goal), age);
        self.stop_load()
    }

    fn backup(&self) -> Result<f64> {
        let (password, repository) = (self.path("password"), self.path("stead"));
        self.db.stead(&[
            "-n",
            "default",
            "backup",
            "create",
            "--init",
            "--password-file",
            &password,
            &repository,
        ])?;
        self.last_pause("backups.stead.dev")
    }

    fn snapshot(&self) -> Result<f64> {
        let name = format!("at-{}", Timestamp::now().as_millisecond());
        self.db.stead(&["volume", "snapshot", "sts/db", "--name", &name])?;
        self.last_pause("groupsnapshots")
    }

    fn last_pause(&self, kind: &str) -> Result<f64> {
        crate::files::last_pause(&self.db.nodes[0], kind)
    }

    fn restic(&self, args: &[&str]) -> Result<()> {
        let mut restic = self.limits.command("restic");
        restic.args(["--repo", &self.path("restic"), "--cache-dir", &self.path("cache")]);
        output(restic.args(["--password-file", &self.path("password")]).args(args)).map(drop)
    }

    async fn set_interval(&self, interval: &str) -> Result<()> {
        self.db.set_class(&json!({"standbyCopies": "1", "standbyInterval": interval}))?;
        self.wait_for_sync().await
    }

    /// Waits until the standby has everything that was written before the call.
    async fn wait_for_sync(&self) -> Result<()> {
        let start = Timestamp::now();
        crate::moves::wait_for("a sync", || Ok(self.sync_time().is_ok_and(|time| time > start))).await
    }

    fn sync_time(&self) -> Result<Timestamp> {
        Ok(self.db.status("standbycopies", "syncTime")?.parse()?)
    }

    /// Runs transactions on random rows, and returns the changed bytes.
    fn change(&self, transactions: u32) -> Result<f64> {
        let before = self.checkpoint()?;
        self.db.shell(&format!("pgbench -n -t {transactions}"))?;
        let changed = self.checkpoint()? - before;
        self.evict().map(|()| changed)
    }

    /// Writes the changed pages, and returns the total of the changed bytes.
    fn checkpoint(&self) -> Result<f64> {
        self.on_each_pod("psql -c checkpoint")?;
        Ok(self.db.shell("psql -tAc 'select wal_bytes + 8192 * wal_fpi from pg_stat_wal'")?.trim().parse()?)
    }

    /// Starts pgbench in each pod, and returns after its first report. A shell waits for it, because PostgreSQL
    /// restarts if it inherits a process that is killed.
    fn start_load(&self, (_, flags, ..): Load) -> Result<()> {
        self.evict()?;
        self.on_each_pod(&format!(
            "rm -f /tmp/load; setsid sh -c 'pgbench -n {flags} -P 2 -T 86400 & echo $! > /tmp/pid; wait' >/tmp/load 2>&1 &
            until grep -qs progress /tmp/load; do kill -0 $! || exit; sleep 0.1; done"
        ))
    }

    /// Fails if pgbench has not kept running.
    fn stop_load(&self) -> Result<()> {
        self.on_each_pod("kill $(cat /tmp/pid) && psql -c checkpoint")
    }

    fn on_each_pod(&self, script: &str) -> Result<()> {
        let pods = self.db.stead(&["get", "pods", "-o", "name"])?;
        pods.lines().try_for_each(|pod| self.db.stead(&["exec", pod, "--", "sh", "-c", script]).map(drop))
    }

    fn evict(&self) -> Result<()> {
        self.db.nodes.iter().try_for_each(|node| limits::evict(&node.dir().join("volumes")))
    }

    fn memory(&mut self, what: &str) -> Result<()> {
        let pids = self.db.pids()?;
        let peak = usage::peak_megabytes(pids[0])?.max(usage::peak_megabytes(pids[1])?);
        self.db.add(&format!("{what}: peak memory"), Unit::Megabytes, Goal::target(200.0), peak);
        pids.into_iter().try_for_each(usage::reset_peak_memory)
    }

    fn ratio(&mut self, what: &str, goal: f64, value: f64) {
        self.db.add(what, Unit::Ratio, Goal::target(goal), value);
    }

    fn path(&self, name: &str) -> String {
        self.db.scratch.path().join(name).display().to_string()
    }
}

/// Returns the allocated bytes of a tree, in which a file with several names counts once.
fn disk_usage(path: impl AsRef<Path>) -> Result<f64> {
    let output = output(Command::new("du").arg("-sB1").arg(path.as_ref()))?;
    Ok(output.split_whitespace().next().unwrap_or_default().parse()?)
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
