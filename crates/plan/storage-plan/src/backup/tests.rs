//! Runs the planners of a protection together, over days and weeks.

mod hourly;
mod pairs;
mod records;

use std::sync::Arc;

use apimachinery::patch::merge;
use jiff::{SignedDuration, Timestamp};
use plan_core::cause::{BackupWait, WaitCause};
use plan_core::{Action, Key, Plan, Planner, World};
use serde_json::{Value, json};

use super::maintenance::MaintenancePlanner;
use super::*;

const PLANNERS: [&dyn Planner; 3] = [&BackupSchedulePlanner, &BackupPlanner, &MaintenancePlanner];

/// The objects of a protection that 0.4.0 wrote on January 1 at 03:00, which is also its time. Operations end at once.
struct Run {
    objects: Vec<Value>,
    world: World,
    now: Timestamp,
    /// The status with which backups end.
    outcome: Value,
    /// The times at which Backups were created.
    created: Vec<String>,
    revision: u64,
    /// The time that each backup takes.
    duration: SignedDuration,
    /// The number of BackupMaintenance objects that were created.
    maintenances: usize,
    has_records: bool,
}

impl Run {
    fn new(outcome: Value) -> Self {
        let now = "2026-01-01T03:00:00Z".parse().unwrap();
        let schedule = json!({"kind": "BackupSchedule",
            "metadata": {"name": "protect", "namespace": "shop", "uid": "s", "creationTimestamp": now},
            "spec": {"schedule": "0 3 * * *", "retention": {"keepDaily": 7}, "protection": {}},
            "status": {"protectionError": "kept"}});
        let repository = json!({"kind": "BackupRepository", "metadata": {"name": "r"}});
        let mut run = Self {
            objects: vec![schedule, repository],
            world: World::default(),
            now,
            outcome,
            created: Vec::new(),
            revision: 0,
            duration: SignedDuration::ZERO,
            maintenances: 0,
            has_records: false,
        };
        run.load();
        run
    }

    fn load(&mut self) {
        self.world = World::default();
        for object in &self.objects {
            let kind = World::KINDS.iter().find(|kind| object["kind"] == kind.1).unwrap();
            self.world.apply(*kind, object.clone()).unwrap();
        }
    }

    fn plans(&self) -> Vec<Plan> {
        let keys = self.world.objects_in("shop").into_iter().map(|object| Key::from_meta(object.metadata()));
        let plans = keys.flat_map(|key| PLANNERS.map(|planner| planner.plan(&self.world, &key, self.now)));
        let record = || record::RecordPlanner.plan(&self.world, &Key::new("", ""), self.now);
        plans.chain(self.has_records.then(record)).collect()
    }

    fn execute(&mut self, action: Action) {
        match action {
            Action::Create(mut object) => {
                object["metadata"]["creationTimestamp"] = json!(self.now);
                object["status"] = json!({"phase": "Completed", "repository": "r", "startTime": self.now, "completionTime": self.now});
                if object["kind"] == "Backup" {
                    self.created.push(self.now.strftime("%H:%M").to_string());
                    self.now += self.duration;
                    object["status"]["completionTime"] = json!(self.now);
                    merge::apply(&mut object["status"], &self.outcome);
                }
                self.maintenances += usize::from(object["kind"] == "BackupMaintenance");
                self.revision += 1;
                object["metadata"]["uid"] = format!("uid-{}", self.revision).into();
                object["metadata"]["resourceVersion"] = self.revision.to_string().into();
                self.objects.push(object);
            }
            Action::PatchStatus { patch, .. } => {
                assert!(patch["status"].get("protectionError").is_none(), "{patch}");
                merge::apply(&mut self.objects[0], &patch);
            }
            Action::Patch { target, patch } => {
                let patched =
                    self.objects.iter_mut().find(|object| object["metadata"]["name"] == *target.name);
                merge::apply(patched.unwrap(), &patch);
            }
            Action::Delete { target, .. } => {
                self.objects.retain(|object| object["metadata"]["name"] != *target.name);
            }
            _ => {}
        }
    }

    /// Advances the clock, and plans only at the times that the planners request. Returns the times of new Backups.
    fn advance(&mut self, minutes: i64) -> String {
        let end = self.now + SignedDuration::from_mins(minutes);
        while self.now < end {
            let plans = self.plans();
            let delay = plans.iter().filter_map(|plan| plan.requeue_after).min().unwrap();
            let actions: Vec<_> = plans.into_iter().flat_map(|plan| plan.actions).collect();
            if actions.is_empty() {
                self.now = end.min(self.now + delay);
            } else {
                actions.into_iter().for_each(|action| self.execute(action));
                self.load();
            }
        }
        std::mem::take(&mut self.created).join(" ")
    }

    /// Returns a protection with the default schedule, whose backups store `pvc/data`.
    fn hourly() -> Self {
        let mut run = Self::new(json!({"volumeSizes": {"shop/data": 1}}));
        run.objects[0]["spec"]["schedule"] = pace::HOURLY.into();
        run.load();
        run
    }

    /// Adds a bound PVC, and a pod that has just become Ready on it.
    fn deploy(&mut self, claim: &str) {
        let meta = |name: &str| json!({"name": name, "namespace": "shop", "uid": name, "creationTimestamp": self.now});
        let volume = format!("pv-{claim}");
        self.objects.extend([
            json!({"kind": "PersistentVolumeClaim", "metadata": meta(claim), "spec": {"volumeName": volume},
                "status": {"phase": "Bound"}}),
            json!({"kind": "Pod", "metadata": meta(&format!("pod-{claim}")),
                "spec": {"containers": [], "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]},
                "status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": self.now}]}}),
        ]);
        self.load();
    }

    fn wait(&self) -> WaitCause {
        BackupSchedulePlanner
            .plan(&self.world, &Key::new("shop", "protect"), self.now)
            .waiting_on
            .pop()
            .unwrap()
            .cause
    }

    fn set_node(&mut self, ready: &str) {
        self.objects.retain(|object| object["kind"] != "Node");
        let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
        self.objects.push(json!({"kind": "Node", "metadata": {"name": "b"}, "status": status}));
        self.load();
    }
}

#[test]
fn failed_backup_is_retried_with_a_backoff_until_it_completes() {
    let mut run = Run::new(json!({"phase": "Failed"}));
    assert_eq!(run.advance(200), "03:00 03:01 03:03 03:07 03:15 03:31 04:03 05:03 06:03");
    let time = "2026-01-01T07:03:00Z".parse().unwrap();
    assert_eq!(run.wait(), BackupWait::RetryScheduled { time }.into());
    run.outcome = json!({});
    assert_eq!(run.advance(24 * 60), "07:03 03:00");
}

#[test]
fn backup_is_not_retried_after_a_manual_one_or_if_it_crashes_the_leader() {
    let mut run = Run::new(json!({"phase": "Failed"}));
    assert_eq!(run.advance(2), "03:00 03:01");
    run.outcome = json!({});
    run.execute(Action::Create(
        json!({"kind": "Backup", "metadata": {"name": "manual", "namespace": "shop"}}),
    ));
    run.load();
    assert_eq!(run.advance(600), "03:02");

    let mut run = Run::new(json!({"phase": "Failed", "attempts": 30}));
    assert_eq!(run.advance(600), "03:00");
    assert_eq!(run.wait(), BackupWait::LastIncomplete.into());
}

#[test]
fn partial_backup_is_retried_three_times_once_its_node_is_back() {
    let mut run =
        Run::new(json!({"phase": "Partial", "gaps": [{"kind": "missing", "name": "pv:old", "node": "b"}]}));
    run.set_node("False");
    assert_eq!(run.advance(60), "03:00");
    assert_eq!(run.wait(), BackupWait::RetryAwaitsVolume.into());
    run.set_node("True");
    assert_eq!(run.advance(48 * 60), "04:00 04:10 04:30 03:00 03:00");
}

#[test]
fn prunes_of_an_earlier_protection_keep_48_hours() {
    let mut run = Run::new(json!({}));
    run.advance(1);
    let prune = run.world.backup_maintenances.iter().find_map(|run| run.spec.prune.clone()).unwrap();
    assert_eq!(json!(prune.retention), json!({"keepDaily": 7, "keepWithin": "48h"}));
}

#[test]
fn weeks_with_outages_leave_few_objects_which_request_nothing() {
    let mut run = Run::new(json!({}));
    for (phase, days) in [("Completed", 13), ("Failed", 1), ("Partial", 4), ("Completed", 4)] {
        run.outcome = json!({"phase": phase});
        run.advance(days * 24 * 60);
        assert!(run.world.backups.len() <= 11, "{phase}");
        assert!(run.world.backup_maintenances.len() <= 6, "{phase}");
    }
    let busy = run.plans().into_iter().filter(|plan| *plan != Plan::default());
    assert_eq!(busy.count(), 1, "only the schedule has a timer");
}

#[test]
fn schedule_runs_prunes_and_reports_failures_after_the_clock_was_ahead() {
    let mut run = Run::new(json!({}));
    run.advance(12 * 24 * 60 - 60);
    run.now -= SignedDuration::from_hours(11 * 24);
    // The backups of the next days have the names of existing ones.
    assert_eq!(run.advance(2 * 24 * 60), "02:00 03:00 03:00");
    let is_recent = |time: Timestamp| (0..24).contains(&run.now.duration_since(time).as_hours());
    let is_recent_prune = |one: &Arc<maintenance::BackupMaintenance>| {
        one.spec.prune.is_some() && is_recent(one.status.completion_time.as_ref().unwrap().0)
    };
    assert!(run.world.backup_maintenances.iter().any(is_recent_prune));

    run.outcome = json!({"phase": "Failed"});
    assert_eq!(run.advance(65), "03:00 03:01 03:03");
    assert!(matches!(run.wait(), WaitCause::Backup(BackupWait::RetryScheduled { .. })));
    run.advance(60);
    assert_eq!(run.objects[0]["status"]["overdue"], true);
}

#[test]
fn backup_that_is_dated_in_the_future_covers_nothing() {
    let mut run = Run::new(json!({}));
    let mut newest = |id: &str, hours| {
        let status = json!({"phase": "Completed", "id": id, "repository": "r", "startTime": run.now + SignedDuration::from_hours(hours)});
        run.objects.push(json!({"kind": "Backup", "metadata": {"name": id, "namespace": SYSTEM_NAMESPACE},
            "spec": {"allNamespaces": true}, "status": status}));
        run.load();
        let usable = coverage::Catalog::new(&run.world, run.now).all_of_cluster();
        usable.map_or_else(|problem| problem.message, |mut backups| backups.remove(0).id)
    };
    assert_eq!(newest("ahead", 72), "backup ahead is dated in the future");
    assert_eq!(newest("later", 0), "later");
}

#[test]
fn recovered_cluster_prunes_only_as_a_replacement_and_a_rehearsal_schedules_nothing() {
    use plan_core::recovery::{ANNOTATION, Purpose};
    for (purpose, backs_up, prunes) in [
        (Purpose::Production, true, true),
        (Purpose::Unconfirmed, true, false),
        (Purpose::Rehearsal, false, false),
    ] {
        let mut run = Run::new(json!({}));
        let annotations =
            std::collections::BTreeMap::from_iter(purpose.value().map(|value| (ANNOTATION, value)));
        run.objects.push(
            json!({"kind": "Namespace", "metadata": {"name": SYSTEM_NAMESPACE, "annotations": annotations}}),
        );
        run.load();
        if backs_up {
            assert_eq!(run.advance(60), "03:00");
        } else {
            assert!(run.plans().iter().all(|plan| plan.actions.is_empty()));
            assert_eq!(run.wait(), BackupWait::Rehearsal.into());
        }
        assert_eq!(
            run.objects.iter().any(|object| object["spec"]["prune"].is_object()),
            prunes,
            "{purpose:?}"
        );
    }
}
