use std::collections::BTreeSet;
use std::time::Duration;

use plan_core::Action;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::*;
use crate::backup::maintenance::BackupMaintenance;
use crate::backup::{API_VERSION, Backup, BackupRepository, Phase, SCHEDULE_LABEL};
use crate::group::GroupSnapshot;
use crate::restore::{FINALIZER, HOLD, Restore, RestorePhase, Step};
use crate::volume_move::VolumeMove;

/// An operation whose steps fail once a second.
struct Run<O> {
    object: O,
    world: World,
    streak: Streak,
    clock: Duration,
}

impl<O: Operation + Serialize + DeserializeOwned> Run<O> {
    fn new(mut object: Value) -> Self {
        merge::apply(&mut object, &json!({"metadata": {"name": "x", "namespace": "ns", "uid": "x"}}));
        let object = serde_json::from_value(object).unwrap();
        let mut world = World::default();
        world.apply((API_VERSION, "BackupRepository"), json!({"metadata": {"name": "repo"}})).unwrap();
        Self { object, world, streak: Streak::default(), clock: Duration::ZERO }
    }

    fn now(&self) -> Timestamp {
        Timestamp::UNIX_EPOCH + self.clock
    }

    fn next(&self) -> Next<O::Step> {
        self.object.next_step(&self.world, self.now())
    }

    fn write(&mut self, plan: &Plan) {
        let mut object = json!(self.object);
        for action in &plan.actions {
            if let Action::PatchStatus { patch, .. } = action {
                merge::apply(&mut object, patch);
            }
        }
        self.object = serde_json::from_value(object).unwrap();
    }

    fn fail_after(&mut self, reason: Reason, seconds: u64) -> Plan {
        let start = self.clock;
        self.clock += Duration::from_secs(seconds);
        let failure = self.streak.fail(reason, "fault".to_owned(), start, self.clock);
        let plan = self.object.after_failure(&self.world, &failure, self.now());
        self.write(&plan);
        assert_eq!(plan.requeue_after.is_some(), self.object.has_work());
        plan
    }

    /// Returns the number of failures that are retried, up to `max`.
    fn retried(&mut self, reason: Reason, max: usize) -> usize {
        (0..max).take_while(|_| self.fail_after(reason, 1).requeue_after.is_some()).count()
    }

    fn change_leader(&mut self) {
        self.streak = Streak::default();
        self.clock += Duration::from_hours(24);
    }
}

impl Run<Backup> {
    fn start(&mut self) -> backup::Attempt {
        let Next::Run(attempt) = self.next() else { panic!("{:?}", self.next()) };
        self.write(&attempt.start);
        attempt
    }
}

fn phase(phase: &str) -> Value {
    json!({"status": {"phase": phase}})
}

#[test]
fn deadlines_continue_under_a_new_leader_and_exclude_the_outage() {
    fn check<O: Operation + Serialize + DeserializeOwned>(object: Value, limit: usize) {
        let mut run = Run::<O>::new(object);
        assert_eq!(run.retried(Reason::Unavailable, limit - 2), limit - 2);
        run.change_leader();
        assert_eq!(run.retried(Reason::Unavailable, limit), 3);
        let status = json!(run.object.status());
        assert_eq!(
            json!([status["phase"], status["message"], status["retries"]]),
            json!(["Failed", "fault", null])
        );
    }
    check::<Backup>(phase("Running"), 20);
    check::<Restore>(phase("Staging"), 120);
    check::<BackupMaintenance>(phase("Running"), 6);
    check::<BackupMaintenance>(json!({"metadata": {"labels": {SCHEDULE_LABEL: "s"}}}), 300);
}

#[test]
fn reason_and_phase_determine_the_retries() {
    fn retried<O: Operation + Serialize + DeserializeOwned>(object: &Value) -> [usize; 6] {
        use Reason::*;
        [Rejected, Damaged, WrongPassword, Denied, Locked, Queued]
            .map(|reason| Run::<O>::new(object.clone()).retried(reason, 200))
    }
    assert_eq!(retried::<Backup>(&phase("Running")), [0, 0, 0, 20, 200, 200]);
    assert_eq!(retried::<BackupMaintenance>(&phase("Running")), [0, 0, 0, 6, 6, 200]);
    assert_eq!(retried::<BackupMaintenance>(&json!({"spec": {"recover": {}}})), [200; 6]);
    assert_eq!(retried::<GroupSnapshot>(&phase("Running")), [0; 6]);
    assert_eq!(retried::<Restore>(&phase("Staging")), [0, 0, 120, 0, 200, 120]);
    assert_eq!(retried::<Restore>(&phase("Replacing")), [0, 0, 200, 0, 200, 200]);
    assert_eq!(retried::<VolumeMove>(&phase("Copying")), [0, 200, 200, 200, 200, 200]);
    assert_eq!(retried::<VolumeMove>(&phase("Starting")), [200; 6]);
}

#[test]
fn interruptions_and_attempts_are_counted_across_leaders() {
    let mut run = Run::<Backup>::new(json!({}));
    for attempt in 1..=30 {
        assert_eq!(run.start().may_repeat, attempt <= 3);
        run.fail_after(Reason::Interrupted, 1);
        run.change_leader();
    }
    assert!(matches!(run.next(), Next::Fail(Reason::Rejected, _)));
    assert_eq!(run.object.status.start_time.unwrap().0, Timestamp::UNIX_EPOCH);
}

#[test]
fn waiting_for_a_lock_uses_neither_attempts_nor_the_retry_period() {
    let mut run = Run::<Backup>::new(json!({}));
    for _ in 0..6 {
        run.start();
        run.fail_after(Reason::Locked, 3600);
    }
    run.fail_after(Reason::Unavailable, 300);
    run.fail_after(Reason::Locked, 1);
    assert_eq!((run.object.status.phase, run.object.status.attempts), (Phase::Running, 1));
    run.fail_after(Reason::Locked, 3600);
    assert_eq!((run.object.status.phase, &*run.object.status.reason), (Phase::Failed, "RepositoryLocked"));
}

#[test]
fn progress_starts_a_new_retry_period() {
    let mut run = Run::<Backup>::new(json!({}));
    run.retried(Reason::Other, 15);
    run.fail_after(Reason::Other, 601);
    assert_eq!(run.retried(Reason::Unavailable, 99), 19);

    let mut run = Run::<Restore>::new(phase("Provisioning"));
    run.retried(Reason::Other, 100);
    run.streak.succeed();
    run.write(&restore::enter(&run.object, RestorePhase::Staging, run.now()));
    assert_eq!(run.retried(Reason::Other, 200), 120);
}

#[test]
fn backup_waits_for_its_turn_and_ten_minutes_for_a_restore() {
    let mut run = Run::<Backup>::new(json!({}));
    let meta = json!({"name": "a", "namespace": "ns"});
    let idle = run.world.clone();
    run.world.apply((API_VERSION, "Backup"), json!({"metadata": meta})).unwrap();
    let Next::Write(plan) = run.next() else { panic!("not queued") };
    run.write(&plan);
    assert_eq!(run.object.status.message, "waiting for backup/a to finish");
    assert_eq!(run.next(), Next::Write(Plan::default()));

    run.world = idle;
    run.world.apply((API_VERSION, "Restore"), json!({"metadata": meta})).unwrap();
    let claim = json!({"metadata": {"name": "c", "namespace": "ns", "annotations": {HOLD: "ns/a"}}});
    run.world.apply(("v1", "PersistentVolumeClaim"), claim).unwrap();
    for _ in 0..2 {
        assert!(matches!(run.next(), Next::Fail(Reason::Queued, _)));
        run.retried(Reason::Queued, 301);
        run.change_leader();
    }
    assert_eq!(run.start().repository, "repo");
}

#[test]
fn interrupted_group_snapshot_drops_its_members_and_has_three_attempts() {
    for (attempts, retried) in [(2, 1), (3, 0)] {
        let mut run =
            Run::<GroupSnapshot>::new(json!({"status": {"attempts": attempts, "snapshots": ["a"]}}));
        assert_eq!(run.retried(Reason::Interrupted, 1), retried);
        assert!(run.object.status.snapshots.is_empty());
    }
}

#[test]
fn failed_cleanup_keeps_the_result_of_a_restore() {
    let mut run = Run::<Restore>::new(
        json!({"metadata": {"finalizers": [FINALIZER]}, "status": {"phase": "Completed"}}),
    );
    assert_eq!(run.next(), Next::Run(Step::CleanUp));
    assert_eq!(run.fail_after(Reason::Rejected, 1).actions, []);
    assert!(!run.object.ends_delay(&run.world, &Step::CleanUp));
}

#[test]
fn repository_is_checked_again_when_its_secret_changes() {
    let mut run =
        Run::<BackupRepository>::new(json!({"metadata": {"generation": 1}, "spec": {"secretName": "s"},
        "status": {"observedGeneration": 1, "reason": "WrongPassword"}}));
    let Next::Run(check) = run.next() else { panic!("no check") };
    assert!(!run.object.ends_delay(&run.world, &check));
    let secret = json!({"metadata": {"name": "s", "namespace": "kube-system", "resourceVersion": "2"}});
    run.world.apply(("v1", "Secret"), secret).unwrap();
    assert!(run.object.ends_delay(&run.world, &check));
}

#[test]
fn competing_maintenance_runs_get_different_delays() {
    let delays = ["a", "b", "a"].map(|uid| {
        let mut run = Run::<BackupMaintenance>::new(json!({}));
        run.object.metadata.uid = Some(uid.to_owned());
        [(); 3].map(|()| run.fail_after(Reason::Queued, 1).requeue_after)
    });
    assert_eq!(BTreeSet::from(delays).len(), 2);
}

#[test]
fn prune_yields_only_to_a_users_restore_from_its_repository() {
    let owner = json!({"apiVersion": API_VERSION, "kind": "BackupSchedule", "name": "s", "uid": "s", "controller": true});
    let prune = json!({"prune": {}});
    for (operation, change, yields) in [
        (&prune, json!({}), true),
        (&prune, json!({"spec": {"dryRun": true}}), true),
        (&prune, json!({"spec": {"groupSnapshot": "g", "backup": "1234"}}), true),
        (&prune, json!({"spec": {"groupSnapshot": "g"}}), false),
        (&prune, json!({"spec": {"repository": "other"}}), false),
        (&prune, json!({"metadata": {"ownerReferences": [owner]}}), false),
        (&prune, phase("Testing"), false),
        (&prune, phase("Failed"), false),
        (&json!({"prune": {"dryRun": true}}), json!({}), false),
        (&json!({"verify": {}}), json!({}), false),
    ] {
        let mut run = Run::<BackupMaintenance>::new(
            json!({"spec": operation, "status": {"startTime": "2026-01-01T00:00:00Z"}}),
        );
        "repo".clone_into(&mut run.object.spec.repository);
        let other = json!({"metadata": {"name": "other"}, "spec": {"url": "/other"}});
        run.world.apply((API_VERSION, "BackupRepository"), other).unwrap();
        let idle = run.world.clone();
        let mut restore =
            json!({"metadata": {"name": "r", "namespace": "shop"}, "spec": {"repository": "repo"}});
        merge::apply(&mut restore, &change);
        run.world.apply((API_VERSION, "Restore"), restore).unwrap();
        assert_eq!(run.next() != Next::Run(()), yields, "{operation} {change}");
        for (world, message) in [(run.world.clone(), maintenance::YIELDING), (idle, "")] {
            run.world = world;
            if let Next::Write(plan) = run.next() {
                run.write(&plan);
                assert_eq!(run.object.status.message, message);
            }
        }
        assert_eq!(run.next(), Next::Run(()));
    }
}

#[test]
fn update_patches_only_the_changed_fields() {
    let run = Run::<Restore>::new(json!({"status": {"message": "old", "output": "kept"}}));
    let plan = run.object.update(|status| {
        status.message = String::new();
        status.replaced = true;
    });
    assert_eq!(plan.actions, [status_patch(&run.object, &json!({"message": null, "replaced": true}))]);
}

#[test]
fn unopened_repository_ends_only_a_pending_restore_at_once() {
    for (name, retried) in [("Pending", 0), ("Staging", 120), ("Replacing", 200)] {
        let mut run = Run::<Restore>::new(phase(name));
        assert_eq!(run.retried(restore::unopened_repository(run.object.status.phase), 200), retried);
    }
}

#[test]
fn rehearsal_waits_for_its_turn_and_has_a_deadline_for_each_phase() {
    let spec = json!({"rehearsal": {"timeoutSeconds": 60}});
    let mut run = Run::<Restore>::new(json!({"spec": spec}));
    assert_eq!(run.next(), Next::Run(Step::Resolve));
    let earlier = json!({"metadata": {"name": "a", "namespace": "ns"}, "spec": spec});
    run.world.apply((API_VERSION, "Restore"), earlier).unwrap();
    assert!(matches!(run.next(), Next::Write(_)));
    run.write(&restore::enter(&run.object, RestorePhase::Testing, run.now()));
    for (step, elapsed, left) in
        [(Step::Test, 45, Some(15)), (Step::Test, 99, Some(0)), (Step::Stage, 99, None)]
    {
        let limit = run.object.time_left(&step, run.now() + Duration::from_secs(elapsed));
        assert_eq!(limit.map(|(left, _)| left.as_secs()), left);
    }
    assert_eq!(Restore::default().time_left(&Step::Test, run.now()), None);
}

#[test]
fn only_a_backup_waits_for_a_node_that_is_not_ready() {
    for (ready, seconds, expected) in
        [("True", 19, [true; 2]), ("True", 20, [false; 2]), ("False", 0, [true, false])]
    {
        let mut world = World::default();
        let elapsed = Duration::from_secs(seconds);
        let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
        world.apply(("v1", "Node"), json!({"metadata": {"name": "a"}, "status": status})).unwrap();
        let backup = Backup::default().waits_for_node(&world, "a", elapsed);
        assert_eq!([backup, GroupSnapshot::default().waits_for_node(&world, "a", elapsed)], expected);
    }
}
