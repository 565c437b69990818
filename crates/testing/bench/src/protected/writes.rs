//! The disk writes of snapshots and syncs that have little or nothing to copy, and the CPU time of idle syncs.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use jiff::Timestamp;
use old_installation::Shape;

use super::installation::{Installation, Nodes, SNAPSHOT_INTERVAL, fits_between_snapshots};
use super::{Figure, Options, record};
use crate::daemon::BenchPaths;
use crate::loop_disk::{Disk, Writes};
use crate::report::{Goal, Report, Unit};

const DAY: Duration = Duration::from_hours(24);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const PHOTO_BYTES: u64 = 256 << 10;
const PHOTOS_PER_DIRECTORY: u32 = 1000;
const PHOTOS_PER_SYNC: u32 = 10_000;

/// Measures a single idle node.
pub(super) async fn measure_node(paths: &BenchPaths, options: &Options, report: &mut Report) -> Result<()> {
    let mut installation = Installation::protect(paths, options.shape(), Nodes::Single).await?;
    installation.age().await?;
    let daily = daily_writes(&installation, options.window(), &[]).await?[0];
    let round = SnapshotRound::measure(&installation, daily).await?;
    let freezes = round.freezes as f64 / options.workloads as f64;
    let flushes = round.writes.flushes / installation.volumes()?.len() as f64;
    record(report, "snapshot of an unchanged workload: freezes", Unit::Count, Goal::target(0.0), freezes);
    record(report, "snapshot of an unchanged volume: flushes", Unit::Count, Goal::target(0.0), flushes);
    record_writes(report, "idle node", Goal::target(0.5), round.add_to(daily, options.window()));
    Ok(())
}

/// Measures a node and its standby, at rest and with workloads that log.
pub(super) async fn measure_standby(
    paths: &BenchPaths,
    options: &Options,
    report: &mut Report,
) -> Result<()> {
    let mut installation = Installation::protect(paths, options.shape(), Nodes::WithStandby).await?;
    installation.age().await?;
    installation.wait_for_syncs()?;
    if options.is_selected(Figure::Standby) {
        let daily = daily_writes(&installation, options.window(), &[]).await?;
        let round = SnapshotRound::measure(&installation, daily[0]).await?;
        record_writes(
            report,
            "idle node with a standby",
            Goal::target(0.5),
            round.add_to(daily[0], options.window()),
        );
        record_writes(report, "its standby", Goal::target(0.5), daily[1]);
    }
    if options.is_selected(Figure::Logs) {
        let databases = installation.volumes()?.into_iter().filter(|(claim, _)| claim.contains("database"));
        let logs: Vec<PathBuf> = databases.map(|(_, dir)| dir.join("log")).collect();
        append_lines(&logs)?;
        installation.wait_for_syncs()?;
        let daily = daily_writes(&installation, options.window(), &logs).await?;
        record_writes(report, "standby of workloads that log every 10 s", Goal::target(10.0), daily[1]);
    }
    Ok(())
}

/// Measures the syncs of one volume with many files that do not change.
pub(super) async fn measure_photos(paths: &BenchPaths, options: &Options, report: &mut Report) -> Result<()> {
    let shape = Shape { workloads: 1, ..Shape::TYPICAL };
    let installation = Installation::protect(paths, shape, Nodes::WithStandby).await?;
    let (_, volume) = installation.volumes()?.pop().context("the workload has no volume")?;
    // One sync of all photos would outlast the wait's timeout.
    for start in (0..options.photos).step_by(PHOTOS_PER_SYNC as usize) {
        create_photos(&volume, start..options.photos.min(start + PHOTOS_PER_SYNC))?;
        installation.wait_for_syncs()?;
    }
    // This sync finds the files idle.
    installation.wait_for_syncs()?;
    let load = installation.idle_load(options.window()).await?;
    let label = format!("idle syncs of {} photos: CPU time of both nodes in a minute", options.photos);
    record(report, &label, Unit::Seconds, Goal::target(1.5), load * 60.0);
    Ok(())
}

/// Creates sparse files. An idle sync does not read them, so only their number and size count.
fn create_photos(volume: &Path, numbers: std::ops::Range<u32>) -> Result<()> {
    for number in numbers {
        let dir = volume.join(format!("album-{}", number / PHOTOS_PER_DIRECTORY));
        if number.is_multiple_of(PHOTOS_PER_DIRECTORY) {
            fs::create_dir(&dir)?;
        }
        let mut photo = File::create(dir.join(format!("{number}.jpg")))?;
        photo.write_all(&number.to_le_bytes())?;
        photo.set_len(PHOTO_BYTES)?;
    }
    Ok(nix::unistd::syncfs(File::open(volume)?)?)
}

/// Returns the writes of each disk in a day, at their rate during a window in which `logs` grow.
async fn daily_writes(
    installation: &Installation,
    window: Duration,
    logs: &[PathBuf],
) -> Result<Vec<Writes>> {
    installation.wait_for_window(window).await?;
    let read = || installation.disks.iter().map(Disk::writes).collect::<Result<Vec<_>>>();
    let before = read()?;
    let start = Instant::now();
    while start.elapsed() < window {
        append_lines(logs)?;
        tokio::time::sleep(LOG_INTERVAL.min(window.saturating_sub(start.elapsed()))).await;
    }
    let windows = DAY.div_duration_f64(start.elapsed());
    Ok(read()?.into_iter().zip(before).map(|(after, before)| after.since(before).times(windows)).collect())
}

fn append_lines(logs: &[PathBuf]) -> Result<()> {
    for log in logs {
        let line = format!("{} checkpoint complete\n", Timestamp::now());
        File::options().create(true).append(true).open(log)?.write_all(line.as_bytes())?;
    }
    Ok(())
}

fn record_writes(report: &mut Report, label: &str, goal: Goal, daily: Writes) {
    record(report, &format!("{label}: disk writes in a day"), Unit::Gigabytes, goal, daily.bytes / 1e9);
    record(report, &format!("{label}: flushes in a day"), Unit::Thousands, Goal::NONE, daily.flushes / 1e3);
}

/// The costs on the server of one run of every SnapshotSchedule, when no volume has changed.
struct SnapshotRound {
    writes: Writes,
    freezes: usize,
}

impl SnapshotRound {
    /// Runs the schedules, and deducts the `daily` writes that happen anyway.
    async fn measure(installation: &Installation, daily: Writes) -> Result<Self> {
        // The first run after a start may have to read the volumes.
        installation.fixture.run_schedules()?;
        installation.wait_for_window(Duration::from_secs(60)).await?;
        let before = installation.disks[0].writes()?;
        let start = Timestamp::from_second(Timestamp::now().as_second())?;
        let timer = Instant::now();
        installation.fixture.run_schedules()?;
        installation.settle().await?;
        let all = installation.disks[0].writes()?.since(before);
        let writes = all.plus(-timer.elapsed().div_duration_f64(DAY), daily);
        // Each GroupSnapshot freezes its pods, though its status omits a pause below a millisecond.
        let groups = installation.fixture.list("groupsnapshots")?;
        let created = groups.iter().filter_map(|group| group["metadata"]["creationTimestamp"].as_str());
        let freezes = created.filter(|time| time.parse().is_ok_and(|time: Timestamp| time >= start)).count();
        Ok(Self { writes, freezes })
    }

    /// Adds a day's rounds to the writes of a day, unless the window has included its share.
    fn add_to(&self, daily: Writes, window: Duration) -> Writes {
        match fits_between_snapshots(window) {
            true => daily.plus(DAY.div_duration_f64(SNAPSHOT_INTERVAL), self.writes),
            false => daily,
        }
    }
}
