//! Changes the number of brokers while clients write.

use super::load::Load;
use super::{
    FEW_INTERNAL_PARTITIONS, SMALL, assert_contains, create_exposed, new, partitions, replicas_per_broker,
};
use crate::harness::{Stead, root, until};

/// With this, the ballast takes over a minute to move.
const SLOWLY: &str = "--set move-rate=1";

/// Starts to scale, and kills the command while partitions move.
fn interrupt(stead: &Stead, replicas: usize) {
    let command = stead.follow(&format!("new kafka events --replicas {replicas} {SLOWLY} --apply"));
    while !command.line().starts_with("moving ") {}
}

/// Checks that exactly these brokers exist and have their share, and that nothing remains of the move.
fn assert_settled(stead: &Stead, brokers: usize) {
    let counts = replicas_per_broker(stead);
    let share = counts.values().sum::<usize>() / brokers;
    assert_eq!(Vec::from_iter(counts.keys().copied()), Vec::from_iter(0..brokers));
    assert!(counts.values().all(|count| count.abs_diff(share) <= 2), "{counts:?}");
    assert!(partitions(stead).iter().all(|replicas| replicas.len() == 3));
    let registered = stead.run("connect events --admin -- cluster list-endpoints --include-fenced-brokers");
    assert_eq!(registered.lines().count(), brokers + 1, "{registered}");
    for kind in ["brokers", "topics"] {
        let settings =
            stead.run(&format!("connect events --admin -- configs --describe --entity-type {kind}"));
        assert!(!settings.contains("throttled") && !settings.contains("cordoned"), "{settings}");
    }
    assert!(!stead.run("why sts/events").contains("moving its data"));
}

fn start(name: &str) -> (Stead, Load) {
    let stead = Stead::start(name, &["kafka"]);
    create_exposed(
        &stead,
        "--setting offsets.topic.num.partitions=10 --setting transaction.state.log.num.partitions=10",
    );
    stead.run("connect events -- topics --create --topic ballast --partitions 10");
    stead.run(
        "connect events -- producer-perf-test --topic ballast --num-records 400 --record-size 500000 --throughput -1",
    );
    let mut load = Load::start(&stead);
    load.check(&stead);
    (stead, load)
}

#[test]
#[ignore = "needs root, image kafka, Java"]
fn nightly_partitions_follow_three_five_three_and_four_brokers() {
    let (stead, mut load) = start("kafka-scaling");
    let stead = &stead;
    let voters = || stead.field("pod/events-0 pod/events-1 pod/events-2", ".items[*].metadata.uid");
    let before = voters();

    interrupt(stead, 5);
    assert_contains(&stead.run("why"), "has not finished moving its data from 3 to 5 members");
    stead.run("delete pod events-4 --grace-period=1");
    new(stead, "--replicas 5 --set move-rate=50");
    assert_settled(stead, 5);
    load.check(stead);

    stead.run("connect events -- topics --create --topic wide --replication-factor 4");
    let refused = stead.expect_failure("new kafka events --replicas 3 --apply");
    assert_contains(&refused, "the topic wide has a replication factor of 4");
    stead.run("connect events -- topics --delete --topic wide");
    assert!(!stead.run("why sts/events").contains("moving its data"));

    interrupt(stead, 3);
    assert_eq!(stead.field("sts/events", ".spec.replicas"), "5");
    stead.run("connect events -- topics --create --topic during --partitions 10");
    let during = stead.run("connect events -- topics --describe --topic during");
    assert!(super::replica_lists(&during).concat().iter().all(|broker| *broker < 3), "{during}");
    assert_contains(&new(stead, "--replicas 5 --set move-rate=50"), "cancelled the moves");
    assert_settled(stead, 5);

    for brokers in [3, 4] {
        new(stead, &format!("--replicas {brokers}"));
        assert_settled(stead, brokers);
        load.check(stead);
    }
    assert_eq!(voters(), before, "scaling has restarted a voter");
}

#[test]
#[ignore = "needs root, image kafka"]
fn nightly_snapshot_from_before_a_shrink_brings_its_broker_back() {
    let stead = &Stead::start("kafka-snapshot", &["kafka"]);
    new(stead, &format!("{SMALL} {FEW_INTERNAL_PARTITIONS} --replicas 4"));
    stead.run("connect events -- topics --create --topic orders --partitions 8");
    stead.run("volume snapshot sts/events --name four");
    new(stead, "--replicas 3");
    stead.run("delete pvc data-events-3");

    stead.run("restore events --from four --yes");
    assert_eq!(stead.field("sts/events", ".spec.replicas"), "4");
    super::wait_for_brokers(stead, 4);
    assert_eq!(replicas_per_broker(stead).len(), 4);
    assert_eq!(stead.run("connect events -- topics --describe --unavailable-partitions").trim(), "");
}

#[test]
#[ignore = "needs root, image kafka, Java"]
fn nightly_backup_from_the_middle_of_a_move_is_restored_and_the_move_continues() {
    let (stead, mut load) = start("kafka-restore");
    let stead = &stead;
    let repository = tempfile::tempdir_in(root()).expect("a directory");
    let back_up = |flags: &str| {
        stead.run(&format!("backup create '{}' -n default{flags}", repository.path().display()))
    };
    new(stead, "--replicas 4");
    // The second backup is short, so the move outlasts it.
    back_up(" --init");
    interrupt(stead, 3);
    let kept = load.promises();
    back_up("");
    assert_contains(&stead.run("connect events --admin -- reassign-partitions --list"), "adding");
    new(stead, "--replicas 3 --set move-rate=50");
    load.check(stead);
    load.stop_writers();

    stead.run("restore events --yes");
    assert_eq!(stead.field("sts/events", ".spec.replicas"), "4");
    until("all brokers are Ready", || stead.field("sts/events", ".status.readyReplicas") == "4");
    assert_contains(&stead.run("why sts/events"), "has not finished moving its data from 4 to 3 members");
    assert!(load.resume_after_restore(stead, &kept) > 0, "the restore has kept the later messages");
    new(stead, "--replicas 3 --set move-rate=50");
    assert_settled(stead, 3);
    load.check(stead);
}
