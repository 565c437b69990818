//! Tests of the copies that `spec.protection` of a BackupSchedule adds, with more or less free space.

use jiff::SignedDuration;
use serde_json::json;
use storage_plan::protection::{self, Disk, Round, Usage};

use crate::script::run_line;
use crate::sim::Sim;
use crate::update_snapshots::{end_snapshot, run_pods};

/// Creates the set `web` on node a, a second node, and a protection that has no backup yet.
pub(crate) fn protected(replicas: u8) -> Sim {
    let mut sim = Sim::new();
    run_line(&mut sim, &format!("up claims replicas={replicas}"));
    let mut node = sim.get("Node", "", "node-a").expect("a node").clone();
    node["metadata"] = json!({"name": "node-b", "labels": {"kubernetes.io/hostname": "node-b"}, "annotations": node["metadata"]["annotations"]});
    sim.create_object(node);
    sim.create_object(json!({"apiVersion": "stead.dev/v1", "kind": "BackupSchedule",
        "metadata": {"name": "protect", "namespace": "default"}, "spec": {"schedule": "@yearly", "protection": {}}}));
    sim.settle();
    sim
}

/// Returns volumes of 20 bytes, on disks of 100 with this free space.
pub(crate) fn usage(sim: &Sim, free: [u64; 2]) -> Usage {
    let disk = |(node, free): (&str, u64)| Disk {
        node: node.to_owned(),
        paths: vec![None],
        total: 100,
        free,
        is_stale: false,
    };
    Usage {
        volumes: sim.names("PersistentVolume").into_iter().map(|name| (name, 20)).collect(),
        disks: ["node-a", "node-b"].into_iter().zip(free).map(disk).collect(),
    }
}

/// Executes one round, and returns the number of snapshots that it has deleted.
pub(crate) fn run_round(sim: &mut Sim, usage: &Usage) -> usize {
    let round = protection::plan(&sim.world, usage, sim.now, SignedDuration::MAX);
    for action in round.deletions.iter().flat_map(|deletion| &deletion.plan.actions).chain(&round.actions) {
        assert!(sim.apply_action(action).is_ok(), "{action:?}");
    }
    sim.settle();
    round.deletions.len()
}

/// Executes a round with this free space, and returns the copies that `web` has.
fn copies(sim: &mut Sim, free: [u64; 2]) -> String {
    let usage = usage(sim, free);
    run_round(sim, &usage);
    assert_eq!(
        protection::plan(&sim.world, &usage, sim.now, SignedDuration::MAX),
        Round::default(),
        "the plan is stable"
    );
    let kinds = ["SnapshotSchedule", "StandbyCopy"].into_iter().filter(|kind| !sim.names(kind).is_empty());
    Vec::from_iter(kinds).join(" ")
}

pub(crate) fn skipped(sim: &Sim) -> String {
    sim.world.backup_schedules.get("default", "protect").expect("a schedule").status.protected[0]
        .skipped
        .join("; ")
}

#[test]
fn local_copies_do_not_wait_for_the_first_backup() {
    let mut sim = protected(1);
    assert_eq!(copies(&mut sim, [80, 100]), "SnapshotSchedule StandbyCopy");
    assert_eq!(skipped(&sim), "");
}

#[test]
fn copy_without_room_to_run_and_to_restore_is_skipped_and_reported() {
    for (free, expected, reason) in [
        ([50, 30], "SnapshotSchedule StandbyCopy", ""),
        ([49, 30], "StandbyCopy", "no snapshots: node node-a would have no room"),
        ([50, 29], "SnapshotSchedule", "no standby copy: node node-b would have no room"),
        ([29, 30], "StandbyCopy", "no rehearsal: node node-a would have no room"),
    ] {
        let mut sim = protected(1);
        assert_eq!(copies(&mut sim, free), expected, "{}", skipped(&sim));
        assert!(
            skipped(&sim).contains(reason) && skipped(&sim).is_empty() == reason.is_empty(),
            "{}",
            skipped(&sim)
        );
    }
}

#[test]
fn full_disks_stop_snapshots_but_only_the_removal_of_the_protection_ends_a_standby_copy() {
    let mut sim = protected(1);
    copies(&mut sim, [80, 100]);
    assert_eq!(copies(&mut sim, [20, 10]), "StandbyCopy");
    assert_eq!(copies(&mut sim, [20, 0]), "StandbyCopy");
    assert_eq!(copies(&mut sim, [80, 100]), "SnapshotSchedule StandbyCopy");
    sim.remove("BackupSchedule", "protect", &[]);
    assert_eq!(copies(&mut sim, [80, 100]), "");
}

#[test]
fn replicated_set_gets_no_standby_copy() {
    let mut sim = protected(2);
    sim.edit("StatefulSet", "web", |set| {
        set["metadata"]["annotations"]["stead.dev/replication"] = "writes=majority,failover=majority".into();
    });
    assert_eq!(copies(&mut sim, [100, 100]), "SnapshotSchedule");
    assert_eq!(skipped(&sim), "");
}

#[test]
fn failed_or_slow_snapshot_holds_an_update_but_not_a_restart() {
    let outcomes: [fn(&mut Sim); 2] = [|sim| end_snapshot(sim, "Failed"), |sim| sim.tick(60)];
    for outcome in outcomes {
        let mut sim = protected(1);
        copies(&mut sim, [80, 0]);
        run_line(&mut sim, "image web:2");
        assert_eq!(run_pods(&mut sim), "web:1");
        outcome(&mut sim);
        assert_eq!(run_pods(&mut sim), "web:1");

        let uid = |sim: &Sim| sim.pod("web-0").unwrap()["metadata"]["uid"].clone();
        let before = uid(&sim);
        let annotations = json!({"kubectl.kubernetes.io/restartedAt": sim.now});
        sim.edit("StatefulSet", "web", |set| {
            set["spec"]["template"]["metadata"]["annotations"] = annotations;
        });
        run_line(&mut sim, "image web:1");
        assert_eq!(run_pods(&mut sim), "web:1");
        assert_ne!(uid(&sim), before);
        assert!(sim.world.group_snapshots.iter().all(|snapshot| !snapshot.spec.before_update));
    }
}
