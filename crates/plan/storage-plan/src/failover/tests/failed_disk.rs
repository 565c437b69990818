//! Node a keeps running, and its disk has failed at second 100. The copy on node b is from second 97.

use jiff::Timestamp;
use plan_core::storage::provisioner::DISK;

use super::*;
use crate::failover::stop;
use crate::placement::{Copies, LocalCopy, Location, Replica, check_mount, mark_after_reset, next_repair};
use crate::standby::{DISK_FAILED, sync_group};
use crate::volume_move::{MovePhase, MoveWait, promotion};

const LATER: Timestamp = Timestamp::constant(3600, 0);
const PROMOTION: &str = "promote-data-db-0-0";

fn failed(path: Option<&str>) -> Value {
    json!({"path": path, "error": "failed", "failure": {"error": "ReadOnly", "since": at(100)}})
}

fn failed_cluster() -> Cluster {
    let mut cluster = cluster();
    let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    cluster.put("Node", "a", json!({"spec": {"taints": null}, "status": ready}));
    cluster.put("Lease", "a", json!({"spec": {"renewTime": at(3600)}}));
    cluster.report("a", &[failed(None)]);
    cluster
}

impl Cluster {
    /// Publishes a node's disks, and confirms its requests.
    fn report(&mut self, node: &str, disks: &[Value]) {
        let world = self.world();
        let stopped = stop::confirmations(&world, stop::requested(&world, node), LATER);
        let report = json!({"disks": disks, "stoppedVolumes": stopped});
        self.put("Node", node, annotated(STORAGE, report.to_string()));
    }

    /// Runs the standby planner until it is done. Deletions are ignored.
    fn plan(&mut self, now: Timestamp) {
        for _ in 0..3 {
            let mut plan = StandbyPlanner.plan(&self.world(), &Key::new("ns", ""), now);
            plan.actions.retain(|action| !matches!(action, Action::Delete { .. }));
            self.execute(plan);
        }
    }

    fn decision(&self) -> String {
        let world = self.world();
        match decide(&world, &Group::of(&world, "ns", CLAIM).unwrap(), Trigger::Automatic, LATER) {
            Decision::StopPods { obstacle: Some(obstacle) } => obstacle.to_string(),
            Decision::StopPods { .. } => "stop".to_owned(),
            Decision::Promote { .. } => "promote".to_owned(),
            other => format!("{other:?}"),
        }
    }

    fn may_mount(&self) -> bool {
        check_mount(self.world().volumes.get("", CLAIM).unwrap(), "a", None).is_ok()
    }

    fn step(&self, name: &str) -> Step {
        let world = self.world();
        next_step(&world, world.volume_moves.get("ns", name).unwrap(), LATER)
    }

    /// Executes a step of a move, and returns its message.
    fn advance(&mut self, name: &str) -> String {
        let world = self.world();
        let current = world.volume_moves.get("ns", name).unwrap();
        let plan = match self.step(name) {
            Step::Write(plan) => plan,
            Step::Promote => promotion::plan(&world, current, &[(CLAIM.to_owned(), copies())].into(), LATER),
            other => panic!("unexpected {other:?}"),
        };
        self.execute(plan);
        self.world().volume_moves.get("ns", name).unwrap().status.message.clone()
    }

    fn is_promoted(&self) -> bool {
        Location::of(self.world().volumes.get("", CLAIM).unwrap()).promotion.is_some()
    }
}

fn copies() -> Copies {
    let replica = Some(Replica { committed: Some(97), prepared: None });
    let source = LocalCopy { has_volume: true, ..LocalCopy::default() };
    [("a".to_owned(), source), ("b".to_owned(), LocalCopy { replica, ..LocalCopy::default() })].into()
}

/// Returns the cluster once the automatic promotion has been created.
fn confirmed_cluster() -> Cluster {
    let mut cluster = failed_cluster();
    cluster.plan(LATER);
    cluster.report("a", &[failed(None)]);
    cluster.plan(LATER);
    cluster
}

#[test]
fn copy_is_promoted_only_after_the_node_has_confirmed_that_the_pods_have_stopped() {
    let mut cluster = failed_cluster();
    assert!(cluster.may_mount());
    cluster.plan(LATER);
    assert_eq!((&*cluster.decision(), cluster.world().volume_moves.len()), ("stop", 0));
    assert!(!cluster.may_mount());
    cluster.report("a", &[failed(None)]);
    assert_eq!(cluster.decision(), "promote");
    for _ in 0..3 {
        assert!(!cluster.is_promoted());
        cluster.plan(LATER);
        assert!(!cluster.may_mount());
        assert_eq!(cluster.advance(PROMOTION), "");
    }
    assert!(cluster.is_promoted());
}

#[test]
fn nothing_is_synced_or_moved_from_the_disk_or_mounted_on_it() {
    let mut cluster = failed_cluster();
    cluster.put("StatefulSet", "db", annotated(WHEN_NODE_LOST, "wait"));
    cluster.put("VolumeMove", "m", json!({"spec": {"claimName": CLAIM, "toNode": "c"}}));
    assert!(cluster.advance("m").starts_with("a disk that pvc/data-db-0 needs has failed"));
    cluster.plan(LATER);
    let world = cluster.world();
    let copy = world.standby_copies.get("ns", CLAIM).unwrap();
    assert!(sync_group(&world, copy).is_none() && copy.status.message == DISK_FAILED);
    assert!(stop::check_disk(&world, world.volumes.get("", CLAIM).unwrap()).is_err());
}

#[test]
fn pods_keep_running_unless_an_automatic_promotion_can_follow() {
    let cordoned = json!({"spec": {"unschedulable": true}});
    let failed_target = annotated(STORAGE, json!({"disks": [failed(None)]}).to_string());
    let full =
        annotated(STORAGE, json!({"disks": [{"freeBytes": 0}], "shortfall": {"bytes": 1}}).to_string());
    let old = json!({"status": {"syncTime": at(4)}});
    for (kind, name, patch, expected) in [
        ("StatefulSet", "db", annotated(WHEN_NODE_LOST, "wait"), "Refuse(NotEnabled)"),
        ("StandbyCopy", CLAIM, old, "Refuse(TooOld { age: 96s, limit: 66s })"),
        ("Node", "b", cordoned, "it is cordoned"),
        (
            "Node",
            "b",
            failed_target,
            "the disk of the data directory has failed: its file system is read-only",
        ),
        ("Node", "a", full, "Keep"),
    ] {
        let mut cluster = failed_cluster();
        cluster.put(kind, name, patch);
        cluster.plan(LATER);
        assert_eq!(cluster.decision(), expected);
        assert!(cluster.may_mount() && cluster.world().volume_moves.is_empty(), "{expected}");
    }
}

#[test]
fn age_counts_to_the_failure_unless_a_later_write_was_possible() {
    let failure = ("Node", "a", annotated(STORAGE, json!({"disks": [failed(None)]}).to_string()));
    let seen_later = ("Lease", "a", json!({"spec": {"renewTime": at(900)}}));
    let shut_down = ("StandbyCopy", CLAIM, json!({"status": {"sourceShutDown": true}}));
    for (change, expected) in [
        (seen_later.clone(), "promote on b"),
        (shut_down, "promote on b"),
        (("Lease", "a", annotated(LAST_CONTACT, at(950))), "TooOld { age: 853s, limit: 66s }"),
        (("Node", "a", annotated(CLOCK_SKEW, "1h behind")), "TooOld { age: 3503s, limit: 66s }"),
        // Only the data directory has failed.
        (("PersistentVolume", CLAIM, annotated(DISK, "/ssd")), "TooOld { age: 803s, limit: 66s }"),
    ] {
        assert_eq!(decisions(&[failure.clone(), seen_later.clone(), change])[0], expected);
    }
}

#[test]
fn volume_on_another_disk_is_synced_until_the_failed_data_directory_stops_its_pods() {
    let mut cluster = failed_cluster();
    cluster.put("PersistentVolume", CLAIM, annotated(DISK, "/ssd"));
    cluster.put("StandbyCopy", CLAIM, json!({"status": {"syncTime": at(3599)}}));
    let is_synced = |cluster: &Cluster| {
        let world = cluster.world();
        sync_group(&world, world.standby_copies.get("ns", CLAIM).unwrap()).is_some()
    };
    assert!(is_synced(&cluster));
    cluster.plan(LATER);
    assert!(!is_synced(&cluster) && !cluster.may_mount());
}

#[test]
fn repaired_disk_is_used_again_once_no_promotion_can_follow() {
    for steps in 0..3 {
        let mut cluster = confirmed_cluster();
        for _ in 0..steps {
            cluster.advance(PROMOTION);
        }
        cluster.report("a", &[json!({})]);
        cluster.plan(LATER);
        assert_eq!(cluster.may_mount(), steps == 0, "after {steps} steps");
        while cluster.world().volume_moves.get("ns", PROMOTION).unwrap().status.phase != MovePhase::Failed {
            cluster.advance(PROMOTION);
        }
        cluster.plan(LATER);
        assert!(cluster.may_mount() && !cluster.is_promoted(), "after {steps} steps");
    }
}

#[test]
fn disk_that_is_missing_after_a_reboot_is_still_replaced() {
    let mut cluster = failed_cluster();
    cluster.put("PersistentVolume", CLAIM, annotated(DISK, "/ssd"));
    cluster.put("StandbyCopy", CLAIM, json!({"status": {"syncTime": at(3599)}}));
    let mut disk = failed(Some("/ssd"));
    disk["failure"]["since"] = at(3600).into();
    cluster.report("a", &[disk]);
    cluster.plan(LATER);
    cluster.report("a", &[json!({"path": "/ssd", "error": "not mounted"})]);
    assert_eq!(cluster.decision(), "promote");
}

#[test]
fn confirmation_of_an_earlier_request_does_not_count() {
    let mut cluster = confirmed_cluster();
    cluster.remove("VolumeMove", PROMOTION);
    let mut volume = plan_core::world::to_value(&**cluster.world().volumes.get("", CLAIM).unwrap());
    mark_after_reset(&mut volume);
    assert!(!volume.to_string().contains("stop-requested"), "{volume}");
    for (policy, second) in [("wait", 1), ("promote", 2)] {
        cluster.put("StatefulSet", "db", annotated(WHEN_NODE_LOST, policy));
        cluster.plan(LATER + SignedDuration::from_secs(second));
        assert_eq!(cluster.may_mount(), policy == "wait");
    }
    assert_eq!(cluster.decision(), "stop");
    // A request for an earlier generation is void.
    cluster.put("PersistentVolume", CLAIM, annotated("stead.dev/volume-generation", "7"));
    assert!(cluster.may_mount());
}

#[test]
fn manual_promotion_has_the_pods_stopped_too() {
    let mut cluster = failed_cluster();
    cluster.put("StatefulSet", "db", annotated(WHEN_NODE_LOST, "wait"));
    cluster.put("VolumeMove", "m", json!({"spec": {"claimName": CLAIM, "promote": true}}));
    cluster.plan(LATER);
    assert!(matches!(cluster.step("m"), Step::Wait(_, MoveWait::StoppingPods)) && !cluster.may_mount());
    cluster.report("a", &[failed(None)]);
    for _ in 0..3 {
        cluster.advance("m");
    }
    assert!(cluster.is_promoted());
}

#[test]
fn old_volume_is_set_aside_only_after_its_disk_is_repaired() {
    let mut cluster = failed_cluster();
    let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["b"]});
    let mut moved = annotated("stead.dev/volume-generation", "7");
    moved["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"] = json!([{"matchExpressions": [host]}]);
    cluster.put("PersistentVolume", CLAIM, moved);
    let volume = LocalCopy { has_volume: true, ..LocalCopy::default() };
    let copies = ["a", "b"].map(|node| (node.to_owned(), volume.clone())).into();
    assert_eq!(next_repair(&cluster.world(), CLAIM, &copies), None);
    cluster.report("a", &[json!({})]);
    assert!(format!("{:?}", next_repair(&cluster.world(), CLAIM, &copies)).contains("SetAside"));
}
