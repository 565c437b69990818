//! Tests of a snapshot schedule whose clock steps.

use jiff::SignedDuration;
use plan_core::objects::name;
use serde_json::{Value, json};
use storage_plan::copies::{Position, Version};

use crate::groups::{finish, scheduled};
use crate::sim::Sim;
use crate::why::why;

const HOUR: i64 = 60 * 60;

/// An hourly schedule, and the names of the snapshots that it has taken.
struct Hourly {
    sim: Sim,
    taken: Vec<String>,
}

impl Hourly {
    fn new(retention: Value) -> Self {
        let mut sim = scheduled();
        sim.edit("SnapshotSchedule", "s", |schedule| {
            schedule["spec"]["schedule"] = "0 * * * *".into();
            schedule["spec"]["retention"] = retention;
        });
        sim.settle();
        Self { sim, taken: Vec::new() }
    }

    /// Changes the clock by each number of hours, and finishes the snapshot that must be due then.
    fn run(&mut self, steps: &[i64], phase: &str) {
        for hours in steps {
            self.sim.now += SignedDuration::from_secs(hours * HOUR);
            // Timers use a monotonic clock, so a step does not delay them.
            self.sim.edit("SnapshotSchedule", "s", |schedule| {
                schedule["metadata"]["annotations"] = json!({"run": self.taken.len().to_string()});
            });
            self.sim.tick(0);
            self.sim.settle();
            self.record_versions();
            self.taken.push(finish(&mut self.sim, phase));
        }
    }

    fn record_versions(&mut self) {
        let pending = self.sim.world.group_snapshots.iter().find(|group| group.has_work());
        let group = name(&pending.expect("a snapshot is due").metadata).to_owned();
        let mut versions = json!({});
        for (branch, claim) in (1..).zip(self.sim.names("PersistentVolumeClaim")) {
            let position = Some(Position::root(branch).at(self.taken.len() as u64));
            versions[format!("{group}-{claim}")] =
                json!(Version { time: self.sim.now, position, ..Version::default() });
        }
        self.sim.edit("GroupSnapshot", &group, |group| {
            group["metadata"]["annotations"] = json!({"stead.dev/versions": versions.to_string()});
        });
    }

    /// Returns an `x` for each snapshot that remains, in the order in which they were taken.
    fn remaining(&self) -> String {
        let names = self.sim.names("GroupSnapshot");
        self.taken.iter().map(|taken| if names.contains(taken) { 'x' } else { '.' }).collect()
    }
}

fn remaining(retention: Value, steps: &[i64]) -> String {
    let mut hourly = Hourly::new(retention);
    hourly.run(steps, "Completed");
    hourly.remaining()
}

#[test]
fn step_of_the_clock_expires_no_snapshot_and_stops_no_schedule() {
    for (steps, expected) in [
        (&[1, 1, 1, 1, 1, 1, 1][..], ".xxxxxx"),
        // The clock stays ahead.
        (&[1, 1, 1, 72], "xxxx"),
        (&[1, 1, 1, 72, 1, 1, 1, 1], "...xxxxx"),
        // It is corrected, and the snapshot that it has dated ahead does not count.
        (&[1, 1, 1, 72, -71, 1], "xxxxxx"),
        (&[1, 1, 1, 72, -71, 1, 1, 1], ".xxxxxxx"),
        // It goes back, and passes the times of existing snapshots again.
        (&[1, 1, 1, 1, -3, 1, 1], "xxxxxxx"),
    ] {
        assert_eq!(remaining(json!({"keepWithin": "5h"}), steps), expected, "{steps:?}");
    }
}

#[test]
fn last_snapshots_are_those_that_were_taken_last() {
    assert_eq!(remaining(json!({"keepLast": 2}), &[1, 4, -3, 1, 3]), "...xx");
}

#[test]
fn snapshot_that_is_dated_ahead_hides_no_failure() {
    let mut hourly = Hourly::new(json!({"keepLast": 2}));
    hourly.run(&[72], "Completed");
    hourly.run(&[-71], "Failed");
    let explanation = why(&hourly.sim, "snapshotschedule/s");
    assert!(explanation.contains("failed: no space"), "{explanation}");
}
