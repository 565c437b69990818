//! Runs the planner over days, with steps of the clock.

use apimachinery::patch::merge;
use plan_core::{Action, Key, Planner};

use super::*;

/// A schedule, a repository and a database. Operations end at once, with `result`.
struct Run {
    objects: Vec<Value>,
    now: Timestamp,
    result: Value,
    /// The `before` of each operation on the repository.
    cutoffs: Vec<Timestamp>,
    revision: u64,
}

impl Run {
    fn new() -> Self {
        let meta = json!({"name": "protect", "namespace": "shop"});
        let objects = vec![
            json!({"kind": "BackupSchedule", "metadata": meta, "spec": {"keepAtMost": "30d"}}),
            json!({"kind": "ConfigMap", "data": {"logs.sh": ""},
                "metadata": {"name": "db", "namespace": "shop", "labels": {"app.kubernetes.io/name": "mysql"}}}),
            json!({"kind": "BackupRepository", "metadata": {"name": "r"}, "status": {"initialized": true}}),
        ];
        let result = json!({"phase": "Completed", "ceiling": {"oldest": days_ago(20)}});
        let mut run = Self { objects, now: days_ago(0), result, cutoffs: Vec::new(), revision: 0 };
        run.advance(1);
        run
    }

    /// Lets hours pass, and plans only at the times that the planner requests.
    fn advance(&mut self, hours: i64) {
        let end = self.now + SignedDuration::from_hours(hours);
        while self.now < end {
            assert!(self.revision < 5000, "the planner keeps creating operations");
            let world = world(&self.objects);
            let [own, map] =
                ["protect", "db"].map(|name| CeilingPlanner.plan(&world, &Key::new("shop", name), self.now));
            if own.actions.is_empty() && map.actions.is_empty() {
                self.now = own.requeue_after.map_or(end, |delay| end.min(self.now + delay));
            }
            own.actions.into_iter().chain(map.actions).for_each(|action| self.execute(action));
        }
    }

    fn execute(&mut self, action: Action) {
        match action {
            Action::Create(mut run) => {
                let before = run["spec"]["prune"]["ceiling"]["before"].as_str().unwrap().parse::<Timestamp>();
                self.cutoffs.extend(before.ok().filter(|_| run["spec"]["repository"] == "r"));
                self.revision += 1;
                run["status"] = self.result.clone();
                run["status"]["completionTime"] = json!(self.now);
                run["metadata"]["resourceVersion"] = self.revision.to_string().into();
                self.objects.push(run);
            }
            Action::PatchStatus { patch, .. } => merge::apply(&mut self.objects[0], &patch),
            Action::Patch { patch, .. } => merge::apply(&mut self.objects[1], &patch),
            Action::Delete { target, .. } => {
                self.objects.retain(|object| object["metadata"]["name"] != *target.name);
            }
            other => panic!("{other:?}"),
        }
    }

    fn findings(&self) -> Vec<Exceeded> {
        let world = world(&self.objects);
        exceeded(&world, world.backup_schedules.iter().next().unwrap(), self.now)
    }

    /// Returns the time before which the database must have no log.
    fn log_cutoff(&self) -> Timestamp {
        let value = self.objects[1]["data"][logs::KEY].as_str().unwrap();
        Timestamp::from_second(value.split(' ').nth(1).unwrap().parse().unwrap()).unwrap()
    }
}

#[test]
fn ceiling_is_applied_twice_a_day_and_leaves_nothing_behind() {
    let mut run = Run::new();
    run.advance(48);
    assert_eq!((run.cutoffs.len(), run.cutoffs[0], run.cutoffs[4]), (5, days_ago(29), days_ago(27)));
    assert_eq!((run.objects.len(), run.findings()), (5, Vec::new()));
    assert_eq!(run.log_cutoff(), days_ago(25) + SignedDuration::from_hours(12));
    run.objects[0]["spec"] = json!({});
    run.advance(1);
    assert_eq!(run.objects.len(), 3);
    assert!(run.objects[0]["status"]["clock"].is_null() && run.objects[1]["data"][logs::KEY].is_null());
}

#[test]
fn step_of_the_clock_expires_nothing_until_the_user_confirms_it() {
    let mut run = Run::new();
    let log_cutoff = run.log_cutoff();
    run.now = days_ago(-60);
    run.advance(13);
    assert!(run.cutoffs.len() == 2 && run.cutoffs[1] < days_ago(28), "{:?}", run.cutoffs);
    assert_eq!(run.log_cutoff(), log_cutoff + SignedDuration::from_hours(12));
    let finding = run.findings().remove(0);
    assert!(finding.message.contains("the clock has stepped"), "{finding:?}");
    let (key, value) = finding.command.rsplit(' ').next().unwrap().split_once('=').unwrap();
    run.objects[0]["metadata"]["annotations"] = json!({key: value});
    run.advance(1);
    assert!(run.cutoffs[2] > days_ago(-31), "{:?}", run.cutoffs);
}

#[test]
fn clock_that_returns_from_a_wrong_time_expires_nothing() {
    for wrong in [-60, 60] {
        let mut run = Run::new();
        run.now = days_ago(wrong);
        run.advance(1);
        run.now = days_ago(0) + SignedDuration::from_hours(2);
        run.advance(24);
        assert!(run.cutoffs.iter().all(|time| *time < days_ago(27)), "{wrong}: {:?}", run.cutoffs);
    }
}

#[test]
fn waiting_operation_ends_with_a_higher_ceiling_or_a_suspension() {
    for change in [json!({"keepAtMost": "90d"}), json!({"suspend": true})] {
        let mut run = Run::new();
        run.result = json!({"phase": "Running"});
        run.advance(12);
        let waiting = run.objects.last().unwrap()["metadata"].clone();
        merge::apply(&mut run.objects[0]["spec"], &change);
        run.advance(1);
        assert!(run.objects.iter().all(|object| object["metadata"] != waiting), "{change}");
    }
}

#[test]
fn copy_is_a_finding_from_the_moment_that_it_exceeds_the_ceiling() {
    let mut run = Run::new();
    run.result["ceiling"]["kept"] =
        json!([{"name": "backup 1", "time": days_ago(29), "message": "it is needed"}]);
    run.advance(22);
    assert_eq!(run.findings(), []);
    run.advance(2);
    assert_eq!(
        run.findings()[0].message,
        "backup 1 has data that is 30d old, and exceeds the ceiling of 30d: it is needed"
    );

    let mut run = Run::new();
    run.result = json!({"phase": "Failed"});
    run.objects[0]["status"]["clock"]["time"] = json!(days_ago(-11));
    run.now = days_ago(-11);
    run.advance(1);
    assert!(
        run.findings()[1].message.starts_with("data in repository r may be 31d old"),
        "{:?}",
        run.findings()
    );
}
