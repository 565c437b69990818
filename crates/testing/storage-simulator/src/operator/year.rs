//! A year under `stead protect`, in which data grows and is rewritten, and the user does nothing for the protection.
//!
//! The timers of a year would take days to simulate. So the wall clock steps from one visit to the next, which makes
//! the schedules due, and only the work that follows each step runs on simulated time.

mod ceiling;
mod checks;
mod space;

use std::collections::HashSet;
use std::fs;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use http::Method;
use serde_json::json;
use storage_plan::backup::{API_VERSION, SYSTEM_NAMESPACE};
use tokio::time::Instant;

use self::checks::Seen;
use self::space::{Disks, GROWTH};
use super::{Operator, SETTLE_TIMEOUT};
use crate::host;
use crate::script::{NODES, Set};

const DAY: Duration = Duration::from_hours(24);
/// The interval of `protect`'s snapshots.
const QUARTER_HOUR: Duration = Duration::from_mins(15);
/// The number of snapshots that are due on a day with an incident. Other days have one.
const SNAPSHOTS_PER_DAY: u32 = 3;
/// The interval of the leader's measurements.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(15);
/// The time without unfinished work after which no more follows.
const QUIET_TIME: Duration = Duration::from_secs(4);
/// The time in which stead notices that a fault has ended. It exceeds the interval of standby syncs.
const RECOVERY_TIME: Duration = Duration::from_secs(35);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Incident {
    /// Other files fill a node's disk.
    DiskFills(&'static str),
    LinkIsDown(&'static str),
    RepositoryIsDown,
    /// The user deletes [`Set::Queue`] with its PVC, and applies it again on the next visit.
    WorkloadIsDeleted,
}

/// The incidents, in their order. The database is on node a, and the queue on node b.
const INCIDENTS: [Incident; 7] = [
    Incident::DiskFills("a"),
    Incident::RepositoryIsDown,
    Incident::LinkIsDown("b"),
    Incident::WorkloadIsDeleted,
    Incident::DiskFills("b"),
    Incident::LinkIsDown("c"),
    Incident::DiskFills("c"),
];
/// The number of incidents in a year with daily visits.
const MAX_INCIDENTS: u32 = 21;

struct Year<'o> {
    operator: &'o mut Operator,
    disks: Disks,
    seen: Seen,
    next_sample: Instant,
    has_ceiling: bool,
}

pub(super) async fn run(operator: &mut Operator, days: u32, has_ceiling: bool) -> Result<()> {
    operator.sim.is_idle.store(true, Ordering::Relaxed);
    let mut year = Year {
        operator,
        disks: Disks::default(),
        seen: Seen::default(),
        next_sample: Instant::now(),
        has_ceiling,
    };
    year.protect().await?;
    let mut incidents = INCIDENTS.into_iter().cycle();
    let incident_interval = days.div_ceil(MAX_INCIDENTS);
    let mut has_long_intervals = false;
    for day in 1..=days {
        year.disks.grow_data(day, days);
        let incident = if day % incident_interval == 0 { incidents.next() } else { None };
        year.operator.sim.report().trace(&format!("visit {day}: {incident:?}"));
        if !year.operator.sets.contains(&Set::Queue) {
            year.operator.deploy(Set::Queue, "b").await?;
            year.wait(RECOVERY_TIME).await?;
        }
        let since_last = DAY * 365 / days;
        // After short intervals, retention takes the first long one for a step of the clock, and does not count it.
        if !std::mem::replace(&mut has_long_intervals, incident.is_none()) {
            year.advance(since_last).await?;
        }
        match incident {
            Some(incident) => year.visit_with(incident, since_last).await?,
            None => year.advance(since_last).await?,
        }
        year.check_protected().await;
        year.check_bounds().await?;
    }
    year.operator.sim.is_idle.store(false, Ordering::Relaxed);
    Ok(())
}

impl Year<'_> {
    /// Creates the schedule of `stead protect`. The simulated nodes cannot run the pods of a rehearsal.
    async fn protect(&mut self) -> Result<()> {
        self.write()?;
        let spec = json!({"schedule": "15 3 * * *", "allNamespaces": true, "protection": {"rehearse": false},
            "retention": {"keepDaily": 7, "keepWeekly": 4, "keepMonthly": 6},
            "keepAtMost": self.has_ceiling.then_some(ceiling::KEEP_AT_MOST)});
        let metadata = json!({"name": "protect", "namespace": SYSTEM_NAMESPACE});
        let schedule =
            json!({"apiVersion": API_VERSION, "kind": "BackupSchedule", "metadata": metadata, "spec": spec});
        self.operator.create(schedule).await?;
        if self.has_ceiling {
            self.back_up_by_hand().await?;
        }
        self.wait(RECOVERY_TIME).await
    }

    async fn visit_with(&mut self, incident: Incident, since_last: Duration) -> Result<()> {
        match incident {
            Incident::DiskFills(node) => {
                // Without earlier snapshots, there would be nothing to drop.
                self.take_snapshots(since_last).await?;
                self.fill_disk(node).await?;
                self.advance(QUARTER_HOUR).await?;
                self.disks.other_files.clear();
            }
            Incident::LinkIsDown(node) => {
                self.operator.fail(node, crate::site::Site::kill);
                self.wait(RECOVERY_TIME * 2).await?;
                self.take_snapshots(since_last).await?;
                self.operator.boot_all().await;
            }
            Incident::RepositoryIsDown => {
                self.set_repository_offline(true)?;
                self.take_snapshots(since_last).await?;
                self.set_repository_offline(false)?;
            }
            Incident::WorkloadIsDeleted => {
                self.take_snapshots(since_last).await?;
                self.delete(Set::Queue).await?;
            }
        }
        self.wait(RECOVERY_TIME).await?;
        // Failed backups are retried within this time, long before the next one is due.
        self.advance(QUARTER_HOUR * 8).await
    }

    async fn take_snapshots(&mut self, since_last: Duration) -> Result<()> {
        self.advance(since_last).await?;
        for _ in 1..SNAPSHOTS_PER_DAY {
            self.advance(QUARTER_HOUR).await?;
        }
        Ok(())
    }

    /// Lets the pods write, steps the clock, and waits for the copies that are then due.
    async fn advance(&mut self, time: Duration) -> Result<()> {
        self.write()?;
        host::step_wall_clock(time);
        if time >= DAY {
            self.seen.expect_backups(self.operator);
        }
        for node in NODES {
            let volumes = self.operator.site.machine(node).disk.clone();
            volumes
                .map(|volumes| volumes.expire_trash(Some(SystemTime::now()), &HashSet::new()))
                .transpose()?;
        }
        self.wait(RECOVERY_TIME).await?;
        if self.has_ceiling && time >= DAY {
            self.check_ceiling().await?;
            self.confirm_clock().await?;
        }
        if self.has_ceiling {
            self.check_ceiling().await?;
        }
        self.check_gaps_are_reported().await;
        Ok(())
    }

    fn write(&mut self) -> Result<()> {
        let site = &self.operator.site;
        let sim = &self.operator.sim;
        sim.is_idle.store(false, Ordering::Relaxed);
        site.write();
        sim.is_idle.store(true, Ordering::Relaxed);
        self.disks.rewrite_data(site)
    }

    /// Waits for at least this time, and then until the leader has no work left. In an outage, some may remain.
    async fn wait(&mut self, minimum: Duration) -> Result<()> {
        let started = Instant::now();
        let mut busy_at = started;
        while started.elapsed() < minimum
            || busy_at.elapsed() < QUIET_TIME && started.elapsed() < SETTLE_TIMEOUT
        {
            self.tick().await?;
            if !self.operator.unfinished(&self.operator.cache().await.world()).is_empty() {
                busy_at = Instant::now();
            }
        }
        Ok(())
    }

    async fn tick(&mut self) -> Result<()> {
        self.operator.tick().await;
        self.disks.measure(&self.operator.site)?;
        if self.next_sample <= Instant::now() {
            self.disks.report(&self.operator.site)?;
            self.next_sample = Instant::now() + SAMPLE_INTERVAL;
        }
        self.check_last_copies();
        Ok(())
    }

    /// Adds other files to a disk, at a rate that leaves stead one measurement for each step, until it is full.
    async fn fill_disk(&mut self, node: &'static str) -> Result<()> {
        while self.check_room(node, GROWTH) {
            *self.disks.other_files.entry(node).or_default() += GROWTH;
            let next_step = Instant::now() + SAMPLE_INTERVAL;
            while Instant::now() < next_step {
                self.tick().await?;
            }
        }
        Ok(())
    }

    fn set_repository_offline(&self, is_offline: bool) -> Result<()> {
        let sim = &self.operator.sim;
        let from = sim.repository();
        sim.is_repository_offline.store(is_offline, Ordering::Relaxed);
        Ok(fs::rename(from, sim.repository())?)
    }

    async fn delete(&mut self, set: Set) -> Result<()> {
        self.operator.sets.retain(|other| *other != set);
        self.seen.on_deleted(set, self.operator.sim.oracle().writes());
        self.operator.sim.oracle().on_deleted(set);
        let mut paths = vec![format!("/apis/apps/v1/namespaces/default/statefulsets/{}", set.name())];
        let claims = set.claims().iter();
        paths
            .extend(claims.map(|claim| format!("/api/v1/namespaces/default/persistentvolumeclaims/{claim}")));
        for path in paths {
            self.operator.send(Method::DELETE, &path, json!({})).await?;
        }
        Ok(())
    }
}
