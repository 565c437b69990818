//! Creates the real workloads, backup and snapshots that the fixture multiplies.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{DAY, Fixture, Workload, history, text};

/// A node runs at most 250 pods. Further workloads are scaled to zero once they have their data.
const MAX_RUNNING: usize = 240;
/// Every fifth workload is updated, which leaves a snapshot from before the update.
const UPDATE_PERIOD: usize = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time limit of each wait, for every 30 workloads.
const TIMEOUT: Duration = Duration::from_secs(180);

impl Fixture {
    /// Starts the workloads. A node that joins afterwards gets none of them, and so becomes their standby.
    ///
    /// # Errors
    ///
    /// Fails if a command fails, or if the pods do not become Ready.
    pub fn deploy(&self) -> Result<()> {
        let workloads: Vec<Workload> = self.shape.all().collect();
        let namespaces: BTreeSet<&str> = workloads.iter().map(|workload| &*workload.namespace).collect();
        let manifest = |name| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        self.run(&["apply", "-f", &self.write_list(namespaces.into_iter().map(manifest).collect())?])?;
        let (running, stopped) = workloads.split_at(workloads.len().min(MAX_RUNNING));
        for batch in stopped.chunks(MAX_RUNNING) {
            self.roll_out(batch.iter(), 1, 1)?;
            self.roll_out(batch.iter(), 1, 0)?;
        }
        self.roll_out(running.iter(), 1, 1)
    }

    /// Runs `stead protect`, updates some workloads, and takes one scheduled snapshot of each. The result is a new
    /// installation.
    ///
    /// # Errors
    ///
    /// Fails if a command fails, or if a copy is not made.
    pub fn protect(&self) -> Result<()> {
        let repository = self.repository();
        self.run(&["protect", "--yes", "--rehearse=false", "--backup-to", &repository.to_string_lossy()])?;
        self.wait_for_list("snapshotschedules", |schedules| schedules.len() == self.shape.workloads)?;
        let running: Vec<Workload> = self.shape.all().take(MAX_RUNNING).collect();
        self.roll_out(running.iter().step_by(UPDATE_PERIOD), 2, 1)?;
        self.run_schedules()?;
        self.wait_for_list("backupmaintenances", |runs| {
            runs.iter().any(|run| !run["spec"]["prune"].is_null())
                && runs.iter().all(|run| run["status"]["phase"] == "Completed")
        })?;
        self.wait("the first usage samples", || history::has_usage(&self.data_dir))
    }

    /// Makes every SnapshotSchedule due now, and waits until each has a snapshot of this instant or a later one.
    ///
    /// # Errors
    ///
    /// Fails if a command fails, or if a schedule does not succeed.
    pub fn run_schedules(&self) -> Result<()> {
        let schedules = self.write_list(self.list("snapshotschedules")?)?;
        let start = Timestamp::from_second(Timestamp::now().as_second())?;
        // A schedule takes a time in the future for a wrong clock, and runs at once.
        let patch = json!({"status": {"lastScheduleTime": start + DAY}}).to_string();
        self.run(&["patch", "-f", &schedules, "--subresource=status", "--type=merge", "-p", &patch])?;
        self.wait_for_list("snapshotschedules", |schedules| {
            schedules.iter().all(|schedule| {
                let time = |field| text(&schedule["status"][field]).parse::<Timestamp>().ok();
                time("lastSuccessfulTime") >= time("lastScheduleTime").max(Some(start))
            })
        })
    }

    /// Returns the objects of a resource in all namespaces.
    ///
    /// # Errors
    ///
    /// Fails if the command fails.
    pub fn list(&self, resource: &str) -> Result<Vec<Value>> {
        let mut list: Value = serde_json::from_str(&self.run(&["get", resource, "-A", "-o", "json"])?)?;
        Ok(list["items"].as_array_mut().map(std::mem::take).unwrap_or_default())
    }

    /// Waits until the objects of a resource in all namespaces meet a condition.
    ///
    /// # Errors
    ///
    /// Fails if a command fails, or after a few minutes.
    pub fn wait_for_list(&self, resource: &str, condition: impl Fn(&[Value]) -> bool) -> Result<()> {
        self.wait(resource, || Ok(condition(&self.list(resource)?)))
    }

    fn roll_out<'w>(
        &self,
        workloads: impl Iterator<Item = &'w Workload>,
        version: u32,
        replicas: u32,
    ) -> Result<()> {
        let objects = workloads.flat_map(|workload| workload.manifests(version, replicas)).collect();
        self.run(&["apply", "-f", &self.write_list(objects)?])?;
        self.wait_for_list("statefulsets,deployments", |all| all.iter().all(is_rolled_out))
    }

    /// Writes objects to a file, and returns its path.
    fn write_list(&self, items: Vec<Value>) -> Result<String> {
        let path = self.scratch.join("objects.json");
        let list = json!({"apiVersion": "v1", "kind": "List", "items": Value::Array(items)});
        std::fs::write(&path, list.to_string())?;
        Ok(path.to_string_lossy().into_owned())
    }

    fn wait(&self, description: &str, condition: impl Fn() -> Result<bool>) -> Result<()> {
        let timeout = TIMEOUT * u32::try_from(self.shape.workloads.div_ceil(30))?;
        let start = Instant::now();
        loop {
            let attempt = Instant::now();
            if condition()? {
                return Ok(());
            }
            if start.elapsed() > timeout {
                bail!("timed out: waited {} s for {description}", timeout.as_secs());
            }
            // An expensive attempt must not take the CPU from the daemon.
            std::thread::sleep(POLL_INTERVAL.max(attempt.elapsed() * 2));
        }
    }
}

fn is_rolled_out(workload: &Value) -> bool {
    let status = &workload["status"];
    let wanted = workload["spec"]["replicas"].as_u64();
    let has_wanted = |field: &str| Some(status[field].as_u64().unwrap_or(0)) == wanted;
    status["observedGeneration"] == workload["metadata"]["generation"]
        && ["replicas", "updatedReplicas", "readyReplicas"].into_iter().all(has_wanted)
}
