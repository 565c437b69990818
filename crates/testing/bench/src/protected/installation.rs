//! Runs the fixture on simulated hosts, each with its own disk.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use jiff::Timestamp;
use old_installation::{Fixture, Shape};
use test_hosts::Hosts;

use crate::daemon::{BenchPaths, Daemon};
use crate::loop_disk::Disk;
use crate::usage::Usage;

/// The interval of the snapshots of `stead protect`.
pub(super) const SNAPSHOT_INTERVAL: Duration = Duration::from_mins(15);
/// The time after each of those snapshots in which no short window starts.
const SNAPSHOT_MARGIN: Duration = Duration::from_secs(60);
/// The leader has settled when it uses less than this share of a core.
const SETTLED_LOAD: f64 = 0.05;
const SETTLE_INTERVAL: Duration = Duration::from_secs(3);
const MAX_SETTLE_CHECKS: u32 = 20;

/// The nodes of an installation.
#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
pub(crate) enum Nodes {
    /// One server
    Single,
    /// A server that runs the workloads, and a worker that has their standby copies
    WithStandby,
}

/// A protected installation. Dropping it removes it, in the order of the fields.
pub(super) struct Installation {
    standby: Option<Daemon>,
    pub(super) server: Daemon,
    pub(super) fixture: Fixture,
    hosts: Hosts,
    /// The server's disk, then the standby's.
    pub(super) disks: Vec<Disk>,
    _scratch: tempfile::TempDir,
}

impl Installation {
    /// Builds a new installation.
    pub(super) async fn protect(paths: &BenchPaths, shape: Shape, nodes: Nodes) -> Result<Self> {
        let start = Instant::now();
        let count = if nodes == Nodes::Single { 1 } else { 2 };
        let scratch = tempfile::tempdir_in(paths.work())?;
        let disks = (0..count).map(|_| Disk::new(paths.work())).collect::<Result<Vec<_>>>()?;
        let hosts = Hosts::new(count, scratch.path())?;
        let server = Daemon::prepare_in(paths, disks[0].path(), "protected", Some(hosts.share(0)))?;
        let fixture = Fixture::new(shape, &server.command(&[]), server.dir(), scratch.path());
        let mut this = Self { standby: None, server, fixture, hosts, disks, _scratch: scratch };
        this.start_server().await?;
        this.fixture.deploy()?;
        eprintln!("{} workloads run after {:.1?}", shape.workloads, start.elapsed());
        if nodes == Nodes::WithStandby {
            this.join(paths).await?;
        }
        this.fixture.protect()?;
        if nodes == Nodes::WithStandby {
            this.wait_for_syncs()?;
        }
        eprintln!("they are protected after {:.1?}", start.elapsed());
        Ok(this)
    }

    /// Makes the installation a year old.
    pub(super) async fn age(&mut self) -> Result<()> {
        let start = Instant::now();
        self.server.stop().await?;
        self.fixture.age()?;
        let aged = start.elapsed();
        let ready = self.start_server().await?;
        eprintln!("ageing took {aged:.1?}, and the next start {ready:.1?}");
        Ok(())
    }

    async fn start_server(&mut self) -> Result<Duration> {
        let address = self.hosts[0].endpoint(6443);
        self.server.launch(&["up", "--listen", &address, "--links", "routes"], &[]).await
    }

    async fn join(&mut self, paths: &BenchPaths) -> Result<()> {
        let standby = Daemon::prepare_in(paths, self.disks[1].path(), "standby", Some(self.hosts.share(1)))?;
        let standby = self.standby.insert(standby);
        let join = self.server.run_cli(&["node", "token", "--worker"])?;
        standby.launch(&join.split_whitespace().skip(1).collect::<Vec<_>>(), &[]).await?;
        // An updated pod stays with its volume.
        self.server.run_cli(&["wait", "--for=condition=Ready", "nodes", "--all", "--timeout=2m"]).map(drop)
    }

    /// Waits until every volume's standby copy has all writes up to now.
    pub(super) fn wait_for_syncs(&self) -> Result<()> {
        let start = Timestamp::now();
        let volumes = self.volumes()?.len();
        self.fixture.wait_for_list("standbycopies", |copies| {
            let times = copies.iter().filter_map(|copy| copy["status"]["syncTime"].as_str());
            times.filter(|time| time.parse().is_ok_and(|time: Timestamp| time >= start)).count() == volumes
        })
    }

    /// Returns the name of each PVC, with the directory of its data.
    pub(super) fn volumes(&self) -> Result<Vec<(String, PathBuf)>> {
        let mut volumes = Vec::new();
        for claim in self.fixture.list("persistentvolumeclaims")? {
            let name = claim["metadata"]["name"].as_str().context("a PVC has no name")?;
            let volume = claim["spec"]["volumeName"].as_str().context("a PVC has no volume")?;
            volumes.push((name.to_owned(), crate::disk::volume_dir(self.server.dir(), volume)));
        }
        Ok(volumes)
    }

    /// Returns the CPU time of the daemons so far.
    pub(super) fn cpu_time(&self) -> Result<Duration> {
        let daemons = std::iter::once(&self.server).chain(&self.standby);
        Ok(Usage::sample(&daemons.map(Daemon::pid).collect::<Result<Vec<_>>>()?)?.cpu)
    }

    /// Waits until the daemons have finished their pending work, or have had a minute for it.
    pub(super) async fn settle(&self) -> Result<()> {
        for _ in 0..MAX_SETTLE_CHECKS {
            let before = self.cpu_time()?;
            tokio::time::sleep(SETTLE_INTERVAL).await;
            if self.cpu_time()? - before < SETTLE_INTERVAL.mul_f64(SETTLED_LOAD) {
                return Ok(());
            }
        }
        eprintln!("stead is still busy");
        Ok(())
    }

    /// Waits for the start of a window. One that fits between two scheduled snapshots includes none.
    pub(super) async fn wait_for_window(&self, window: Duration) -> Result<()> {
        self.settle().await?;
        let elapsed = Timestamp::now().as_second().unsigned_abs() % SNAPSHOT_INTERVAL.as_secs();
        let elapsed = Duration::from_secs(elapsed);
        let delay = match elapsed + window >= SNAPSHOT_INTERVAL {
            true => SNAPSHOT_INTERVAL - elapsed + SNAPSHOT_MARGIN,
            false => SNAPSHOT_MARGIN.saturating_sub(elapsed),
        };
        if fits_between_snapshots(window) && !delay.is_zero() {
            eprintln!("waiting {} s for the scheduled snapshots", delay.as_secs());
            tokio::time::sleep(delay).await;
            self.settle().await?;
        }
        Ok(())
    }

    /// Returns the daemons' average CPU use over a window, in cores.
    pub(super) async fn idle_load(&self, window: Duration) -> Result<f64> {
        self.wait_for_window(window).await?;
        let before = self.cpu_time()?;
        tokio::time::sleep(window).await;
        Ok((self.cpu_time()? - before).div_duration_f64(window))
    }
}

pub(super) fn fits_between_snapshots(window: Duration) -> bool {
    window + 2 * SNAPSHOT_MARGIN <= SNAPSHOT_INTERVAL
}
