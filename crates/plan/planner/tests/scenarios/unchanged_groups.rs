//! Tests of scheduled runs that find the volumes unchanged.

use plan_core::workload::Workload;
use serde_json::json;
use storage_plan::group::rollback::{Request, select_for_workload};
use storage_plan::group::unchanged::{Candidate, confirm};
use storage_plan::group::{Comparison, SnapshotSchedule};
use storage_plan::operation::{HasStatus, Next, Operation};
use storage_plan::update::history;
use storage_plan::update::record::{self, Record};

use crate::groups::{WEB, finish, run_next, scheduled, subject};
use crate::script::run_line;
use crate::sim::Sim;
use crate::why::why;

const DAY: i64 = 24 * 60 * 60;

fn schedule(sim: &Sim) -> SnapshotSchedule {
    SnapshotSchedule::clone(sim.world.snapshot_schedules.get("default", "s").unwrap())
}

/// Records what the controller does after a snapshot: its versions and its revision.
fn record_versions(sim: &mut Sim, name: &str) {
    let workload = Workload::find(&sim.world, "default", WEB).unwrap();
    let record = Record::current(&sim.world, workload).unwrap();
    let revision = history::describe(&sim.world, workload, record.name.clone(), sim.now);
    sim.edit("GroupSnapshot", name, |group| group["status"]["revision"] = json!(revision));
    if !sim.names("Secret").contains(&record.name) {
        let secret = record.to_secret(sim.world.group_snapshots.get("default", name).unwrap());
        sim.create_object(secret);
    }
    let versions = json!({"member": {"lineage": [], "time": sim.now}}).to_string();
    sim.edit("GroupSnapshot", name, |group| {
        group["metadata"]["annotations"] = json!({"stead.dev/versions": versions});
    });
    sim.settle();
}

/// Returns a schedule with one snapshot, and the name of that.
fn with_snapshot() -> (Sim, String) {
    let mut sim = scheduled();
    let name = run_next(&mut sim, "Completed");
    record_versions(&mut sim, &name);
    (sim, name)
}

/// Advances the time, and returns what the nodes are to compare.
fn start_comparison(sim: &mut Sim, seconds: i64) -> Candidate {
    sim.tick(seconds);
    sim.settle();
    assert!(schedule(sim).has_work());
    let Next::Run(candidate) = schedule(sim).next_step(&sim.world, sim.now) else { panic!("no candidate") };
    candidate
}

fn execute(sim: &mut Sim, plan: &plan_core::Plan) {
    plan.actions.iter().for_each(|action| assert!(sim.apply_action(action).is_ok(), "{action:?}"));
    sim.settle();
}

/// Advances the time, with a run at least every hour.
fn run_unchanged(sim: &mut Sim, seconds: i64) {
    (0..seconds).step_by(3600).for_each(|start| run_once_unchanged(sim, (seconds - start).min(3600)));
}

fn run_once_unchanged(sim: &mut Sim, seconds: i64) {
    let candidate = start_comparison(sim, seconds);
    let plan = confirm(&sim.world, &schedule(sim), &candidate, sim.now);
    execute(sim, &plan);
}

fn run_changed(sim: &mut Sim, seconds: i64) -> String {
    start_comparison(sim, seconds);
    let plan = schedule(sim).update(|status| status.comparison = Some(Comparison::Changed));
    execute(sim, &plan);
    let name = finish(sim, "Completed");
    record_versions(sim, &name);
    name
}

#[test]
fn unchanged_snapshot_stands_for_the_runs_that_it_replaces() {
    let (mut sim, first) = with_snapshot();
    let taken_at = sim.now;
    let candidate = start_comparison(&mut sim, 60);
    assert_eq!(candidate.members.len(), 2);
    assert!(why(&sim, "snapshotschedule/s").contains("is comparing the volumes"));
    run_unchanged(&mut sim, 60);
    let between = sim.now;
    run_unchanged(&mut sim, 3 * DAY);
    assert_eq!(sim.names("GroupSnapshot"), [&*first]);
    assert_eq!(schedule(&sim).status.last_successful_time.map(|time| time.0), Some(sim.now));
    let second = run_changed(&mut sim, 60);
    let select = |at| {
        let found =
            select_for_workload(&sim.world, "default", Request::Newest(&subject(&sim, "sts/web"), at), WEB);
        found.ok().map(|found| (found.name, found.time))
    };
    assert_eq!(select(Some(taken_at - jiff::SignedDuration::from_secs(1))), None);
    assert_eq!(select(Some(between)), Some((first, between)));
    assert_eq!(select(None), Some((second, sim.now)));
}

#[test]
fn state_before_a_mistake_is_kept_however_long_it_was_unchanged() {
    for retention in [json!({"keepWithin": "24h"}), json!({"keepDaily": 2})] {
        let (mut sim, good) = with_snapshot();
        sim.edit("SnapshotSchedule", "s", |schedule| schedule["spec"]["retention"] = retention.clone());
        run_unchanged(&mut sim, 3 * DAY);
        let bad = run_changed(&mut sim, 60);
        assert_eq!(sim.names("GroupSnapshot"), [good, bad.clone()], "{retention}");
        run_unchanged(&mut sim, DAY);
        if retention["keepWithin"].is_string() {
            assert_eq!(sim.names("GroupSnapshot"), [bad]);
        }
    }
}

#[test]
fn snapshot_does_not_stand_for_a_step_of_the_clock() {
    let (mut sim, first) = with_snapshot();
    sim.tick(3 * DAY);
    sim.settle();
    assert!(!schedule(&sim).has_work());
    let second = finish(&mut sim, "Completed");
    assert_eq!(sim.names("GroupSnapshot"), [first, second]);
}

#[test]
fn group_that_differs_from_its_snapshot_gets_a_new_one() {
    let changes: [fn(&mut Sim); 4] = [
        |sim| {
            run_line(sim, "image web:2");
            sim.settle();
        },
        |sim| run_line(sim, "replicas 3"),
        |sim| {
            let member = sim.names("VolumeSnapshot").remove(0);
            sim.remove("VolumeSnapshot", &member, &[]);
        },
        |sim| {
            let hook = json!({"stead.dev/before-snapshot": r#"["sync"]"#});
            sim.edit("Pod", "web-1", |pod| pod["metadata"]["annotations"] = hook);
        },
    ];
    for (index, change) in changes.into_iter().enumerate() {
        for is_during_comparison in [false, true] {
            let (mut sim, _) = with_snapshot();
            let compared = is_during_comparison.then(|| start_comparison(&mut sim, 60));
            change(&mut sim);
            sim.settle();
            if let Some(candidate) = compared {
                let plan = confirm(&sim.world, &schedule(&sim), &candidate, sim.now);
                execute(&mut sim, &plan);
            } else {
                sim.tick(60);
                sim.settle();
            }
            assert_eq!(sim.world.group_snapshots.len(), 2, "{index} {is_during_comparison}");
        }
    }
}

#[test]
fn revision_is_stored_once_and_for_as_long_as_a_snapshot_needs_it() {
    let (mut sim, first) = with_snapshot();
    sim.edit("SnapshotSchedule", "s", |schedule| {
        schedule["spec"]["retention"] = json!({"keepWithin": "24h"});
    });
    sim.edit("StatefulSet", "web", |set| {
        set["spec"]["revisionHistoryLimit"] = 0.into();
        set["metadata"]["annotations"]["note"] = "no update".into();
    });
    let second = run_changed(&mut sim, 60);
    let shared = sim.names("Secret");
    assert_eq!(shared.len(), 1);

    run_line(&mut sim, "image web:2");
    sim.settle();
    crate::update_snapshots::run_pods(&mut sim);
    assert_eq!(sim.names("ControllerRevision").len(), 1);
    let third = run_next(&mut sim, "Completed");
    record_versions(&mut sim, &third);
    assert_eq!(sim.names("Secret").len(), 2);
    sim.remove("GroupSnapshot", &first, &[]);
    sim.settle();
    let saved = Record::read(sim.world.secrets.get("default", &shared[0]).unwrap()).unwrap();
    assert!(record::has_changed(&sim.world, "default", &saved.objects[0]));
    let live = record::find_live(&sim.world, "default", &saved.objects[0]).unwrap();
    let reverted = record::with_template(&live, &saved.objects[0]);
    assert_eq!(reverted["spec"]["template"]["spec"]["containers"][0]["image"], "web:1");
    assert_eq!(reverted["spec"]["replicas"], 2);

    sim.remove("GroupSnapshot", &second, &[]);
    sim.settle();
    assert_eq!(sim.names("Secret").len(), 1);
    assert_ne!(sim.names("Secret"), shared);
}

#[test]
fn run_after_a_failed_snapshot_takes_a_new_one() {
    let (mut sim, _) = with_snapshot();
    start_comparison(&mut sim, 60);
    sim.edit("SnapshotSchedule", "s", |schedule| schedule["status"]["comparison"] = json!("Changed"));
    sim.settle();
    finish(&mut sim, "Failed");
    run_next(&mut sim, "Completed");
}
