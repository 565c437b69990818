//! Shuts down nodes whose volumes have standby copies.

use super::ledger::Ledger;
use super::{Cluster, assert_contains, cordon, create_class, wait_for_output};
use crate::harness::{Hosts, Stead, until};
use crate::servers::{healthy_leader, start_three};

/// Starts a set with automatic promotion, whose copies no interval updates during the test.
fn start_set(cluster: &Cluster, node: &str) -> Ledger {
    create_class(&cluster.a, "protected", "");
    let ledger = cluster.only_on(node, |a| Ledger::files(a, "db", 1, ["protected"; 2]));
    cluster.a.run("delete storageclass protected");
    create_class(&cluster.a, "protected", "standbyCopies: '1', standbyInterval: 1h");
    cluster.a.run("annotate sts db stead.dev/when-node-lost=promote");
    ledger
}

fn wait_for_copies(stead: &Stead, node: &str) {
    let states =
        "get standbycopies -o 'jsonpath={range .items[*]}{.spec.nodeName}{.status.relocation},{end}'";
    wait_for_output(stead, states, &format!("{node},{node},"));
    stead.wait("jsonpath={.status.syncTime}", "standbycopy/data-db-0 standbycopy/wal-db-0");
}

#[test]
#[ignore = "needs root"]
fn relocated_copy_is_promoted_after_a_shutdown_only_with_all_writes() {
    let mut cluster = Cluster::start(&["busybox"], &[]);
    let ledger = start_set(&cluster, "b");
    for (cordoned, node) in [("c", "a"), ("a", "c")] {
        cordon(&cluster.a, cordoned);
        wait_for_copies(&cluster.a, node);
        cluster.a.run(&format!("node uncordon {cordoned}"));
    }
    let replica = format!("volumes/.replicas/{}", cluster.a.field("pvc/data-db-0", ".spec.volumeName"));
    until("the old copy is removed", || !cluster.a.dir().join(&replica).exists());
    ledger.assert_complete(&cluster.a, 0, "b");

    assert_contains(
        &cluster.b.stop_with("down"),
        "synced pvc default/data-db-0 to its standby copy on node c",
    );
    cluster.a.run("node off b");
    ledger.assert_complete(&cluster.a, 0, "c");

    cordon(&cluster.a, "a");
    cluster.b.up();
    wait_for_copies(&cluster.a, "b");
    cluster.b.stop_with("down");
    let output = cluster.c.try_run("down");
    cluster.c.wait_for_exit();
    assert_contains(
        &String::from_utf8_lossy(&output.stderr),
        "final sync (pvc default/data-db-0: node b is not Ready)",
    );
    cluster.b.up();
    cluster.a.run("node off c");
    let explanation = wait_for_output(&cluster.a, "why sts/db", "promote data-db-0 --yes");
    assert_contains(&explanation, "missed the final sync");
    cluster.c.up();
    ledger.assert_complete(&cluster.a, 0, "c");
}

#[test]
#[ignore = "needs root"]
fn nightly_only_server_syncs_at_a_shutdown_while_stead_is_stopped() {
    let mut cluster = Cluster::start(&["busybox"], &[]);
    let ledger = start_set(&cluster, "a");
    cordon(&cluster.a, "b");
    wait_for_copies(&cluster.a, "c");
    let volume = cluster.a.field("pvc/data-db-0", ".spec.volumeName");
    ledger.assert_complete(&cluster.a, 0, "a");
    cluster.a.down();
    let rows = std::fs::read_to_string(cluster.c.dir().join(format!("volumes/.replicas/{volume}/data/rows")));
    assert_contains(&rows.expect("the copy"), &ledger.last_row_on("a"));
}

#[test]
#[ignore = "needs root"]
fn nightly_leader_whose_reboot_outlasts_the_fence_loses_no_write() {
    let hosts = Hosts::new(3);
    let [a, b, c] = start_three(&hosts, &["busybox"], &["--fence-after=15s"]);
    let mut names = ["a", "b", "c"];
    names.rotate_left(healthy_leader(&a));
    let [leader, other, target] = names;
    let mut cluster = Cluster { a, b, c, _hosts: hosts };
    let ledger = start_set(&cluster, leader);
    cordon(&cluster.a, other);
    wait_for_copies(&cluster.a, target);
    ledger.assert_complete(&cluster.a, 0, leader);
    assert_contains(&cluster.node(leader).stop_with("down"), "synced pvc default/data-db-0");
    ledger.assert_complete(cluster.node(other), 0, target);
}
