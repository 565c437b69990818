//! Loses nodes and data, and promotes standby copies.

use std::fs;

use jiff::Timestamp;
use risks::Mode;

use super::ledger::Ledger;
use super::predictions::wait_for_prediction;
use super::{Cluster, assert_contains, cordon, create_class, create_move, wait_for_output, wait_for_phase};
use crate::harness::{Stead, kill_daemon_and_pods, poll, until};

pub(super) const STANDBY: &str = "standbyCopies: '1', standbyInterval: 1s";

/// Waits for a sync that begins after this call, and returns the node of the copy.
#[track_caller]
pub(super) fn wait_for_sync(stead: &Stead, claim: &str) -> String {
    let start = Timestamp::now() + jiff::SignedDuration::from_millis(100);
    poll(|| {
        let output = stead.try_run(&format!("get standbycopy {claim} -o json"));
        let copy: storage_plan::standby::StandbyCopy =
            serde_json::from_slice(&output.stdout).unwrap_or_default();
        if copy.sync_time() > Some(start) { Ok(copy.spec.node_name) } else { Err(format!("{copy:?}")) }
    })
}

/// Starts a workload on node b whose standby copies are on node c.
fn start_on_b(cluster: &Cluster, start: impl FnOnce(&Stead) -> Ledger) -> Ledger {
    create_class(&cluster.a, "protected", "");
    let ledger = cluster.only_on("b", start);
    cordon(&cluster.a, "a");
    // Existing volumes get their copies when their class is recreated.
    cluster.a.run("delete storageclass protected");
    create_class(&cluster.a, "protected", STANDBY);
    ledger
}

#[test]
#[ignore = "needs root"]
fn promotion_survives_kills_and_the_returning_node_overwrites_nothing() {
    let mut cluster = Cluster::start(&["busybox"], &[]);
    let ledger = start_on_b(&cluster, |a| Ledger::files(a, "db", 1, ["protected"; 2]));
    let [data, wal] =
        ["data", "wal"].map(|claim| cluster.a.field(&format!("pvc/{claim}-db-0"), ".spec.volumeName"));
    for node in ["a", "b", "c"] {
        assert_eq!(wait_for_sync(&cluster.a, "wal-db-0"), "c");
        cluster.crash_and_restart(node);
    }
    wait_for_sync(&cluster.a, "data-db-0");
    assert_contains(&cluster.a.run("volume ls"), " old on c");
    wait_for_output(&cluster.a, "why sts/db", "standbycopy/data-db-0 is on node c, and is ");
    assert_contains(
        &cluster.a.expect_failure("volume promote data-db-0 --yes"),
        "is not lost: move it instead",
    );
    assert_eq!(
        wait_for_prediction(&cluster.a, "db", "b", Mode::Manual).recovery.text,
        "by hand: `stead node off b`, then `stead volume promote data-db-0`"
    );
    let snapshot = cluster.save_state();

    kill_daemon_and_pods(&mut cluster.b);
    assert_contains(&cluster.a.expect_failure("volume promote data-db-0"), "confirm with --yes");
    assert_contains(
        &cluster.a.expect_failure("volume promote data-db-0 --yes"),
        "run `stead node off b` first",
    );
    cluster.a.run("node off b");
    assert_contains(&cluster.a.expect_failure("node remove c"), "which may be its last copy");
    let sync_time = promote_with_kills(&mut cluster, &ledger, &wal);
    ledger.assert_promoted(&cluster.a, "c", "b", &sync_time);
    // Both volumes are from one instant, at which at most one row was in the log only.
    let counts = cluster
        .a
        .shell("db-0", &format!("for v in data wal; do grep -nx {} /$v/rows; done", ledger.last_row_on("c")));
    let lines: Vec<u32> = counts.lines().filter_map(|line| line.split(':').next()?.parse().ok()).collect();
    assert!([lines[0], lines[0] + 1].contains(&lines[1]), "{counts}");
    assert_contains(
        &cluster.a.run("why pvc/data-db-0"),
        &format!("node b keeps the old data as volume {data}-superseded-0"),
    );

    // Neither the restored state nor node b knows of the promotion.
    let last_row = ledger.last_row_on("b");
    cluster.restore_state(&snapshot);
    cluster.b.up();
    wait_for_output(&cluster.a, "get pod db-0 -o jsonpath=on-{.spec.nodeName}", "on-c");
    ledger.assert_promoted(&cluster.a, "c", "b", &sync_time);
    until("node b sets its copy aside", || cluster.holders(&data) == ["c"]);
    let kept = fs::read_to_string(cluster.b.dir().join(format!("volumes/{data}-superseded-0/data/rows")));
    assert_contains(&kept.expect("the old data"), &last_row);
    assert_eq!(ledger.last_row_on("b"), last_row, "no pod ran on the old data");
    assert_contains(&cluster.b.run("volume ls"), &format!("{data}-superseded-0"));
}

/// Holds a promotion at each step, and kills the leader and the target there. Returns its reported sync time.
fn promote_with_kills(cluster: &mut Cluster, ledger: &Ledger, last_volume: &str) -> String {
    let obstacle = cluster.block_record("c", last_volume);
    ledger.hold("start", true);
    cluster.c.kill();
    create_move(&cluster.a, "promotion", "claimName: data-db-0, promote: true");
    cluster.crash_and_restart("a");
    cluster.c.up();
    wait_for_output(&cluster.a, "why pvc/wal-db-0", &format!(".placement.{last_volume}"));
    cluster.a.kill();
    cluster.c.kill();
    fs::remove_dir(obstacle).expect("the obstacle is removed");
    cluster.a.up();
    cluster.c.up();
    wait_for_phase(&cluster.a, "promotion", "Starting");
    cluster.crash_and_restart("a");
    ledger.hold("start", false);
    wait_for_phase(&cluster.a, "promotion", "Completed");
    cluster.a.field("volumemove/promotion", ".status.syncTime")
}

#[test]
#[ignore = "needs root"]
fn postgres_moves_to_its_standby_and_is_promoted_after_fencing() {
    let mut cluster = Cluster::start(&["postgres"], &["--fence-after=10s"]);
    let ledger = start_on_b(&cluster, |a| Ledger::postgres(a, "pg", "protected"));
    let volume = cluster.a.field("pvc/data-pg-0", ".spec.volumeName");
    for node in ["c", "b"] {
        assert_eq!(wait_for_sync(&cluster.a, "data-pg-0"), node);
        // A file that has not changed is not written again.
        let volumes = cluster.node(node).dir().join("volumes");
        let written = |dir: &str| {
            fs::metadata(volumes.join(dir).join(&volume).join("data/PG_VERSION"))
                .and_then(|file| file.created())
        };
        let before = written(".replicas").expect("the standby copy");
        assert_contains(
            &cluster.a.run(&format!("volume move data-pg-0 --to {node}")),
            "plus their own restart",
        );
        assert_eq!(written("").expect("the volume"), before);
        ledger.assert_complete(&cluster.a, 0, node);
    }
    assert_eq!(wait_for_sync(&cluster.a, "data-pg-0"), "c");
    cluster.a.run("annotate sts pg stead.dev/when-node-lost=promote");
    let predicted =
        wait_for_prediction(&cluster.a, "pg", "b", Mode::Automatic).data_loss.since.expect("a time");
    kill_daemon_and_pods(&mut cluster.b);
    assert_contains(&cluster.a.event("pvc/data-pg-0", "StandbyPromoted"), "node b keeps the old data");
    let sync_time = cluster.a.field("volumemoves", ".items[*].status.syncTime");
    assert!(
        sync_time.parse::<Timestamp>().expect("a time") >= predicted,
        "{sync_time} is before {predicted}"
    );
    ledger.assert_promoted(&cluster.a, "c", "b", &sync_time);

    // The data disappears from a running node. That is not copied, and the copy can still be promoted.
    let a = &cluster.a;
    assert_eq!(wait_for_sync(a, "data-pg-0"), "a");
    a.run("scale sts pg --replicas=0");
    a.wait("delete", "pod/pg-0");
    wait_for_sync(a, "data-pg-0");
    fs::rename(cluster.c.dir().join("volumes").join(&volume), cluster.c.dir().join("lost"))
        .expect("the data is gone");
    wait_for_output(a, "why pvc/data-pg-0", "the last sync failed");
    a.run("node uncordon a");
    a.run("scale sts pg --replicas=1");
    assert_contains(&a.run("volume promote data-pg-0 --yes"), "UTC may be lost");
    ledger.assert_promoted(a, "a", "b", &sync_time);
}

#[test]
#[ignore = "needs root"]
fn damaged_standby_is_promoted_only_on_request() {
    let mut cluster = Cluster::start(&["busybox"], &[]);
    start_on_b(&cluster, |a| Ledger::files(a, "db", 1, ["protected"; 2]));
    cluster.a.shell("db-0", "seq 100000 > /data/table");
    assert_eq!(wait_for_sync(&cluster.a, "data-db-0"), "c");
    kill_daemon_and_pods(&mut cluster.b);
    cluster.a.run("node off b");
    let volume = cluster.a.field("pvc/data-db-0", ".spec.volumeName");
    // The disk's report replaces an object that is gone.
    cluster.a.run("delete standbycopies --all");
    let table = cluster.c.dir().join(format!("volumes/.replicas/{volume}/data/table"));
    let table = fs::File::options().write(true).open(table).expect("the standby has the file");
    std::os::unix::fs::FileExt::write_all_at(&table, b"rotten", 8192).expect("the block is overwritten");
    let error = cluster.a.expect_failure("volume promote data-db-0 --yes");
    assert_contains(&error, "8192");
    assert_contains(&error, "--accept-damage");
    cluster.a.run("volume promote data-db-0 --yes --accept-damage");
    assert_eq!(cluster.a.field("pod/db-0", ".spec.nodeName"), "c");
    wait_for_output(&cluster.a, "get alerts", "has failed its checksum");
}
