//! Upgrades and downgrades three servers under load, after `stead protect` and with a day of its snapshots.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use old_installation::{DATA_FILE, Fixture, SEED_DATA, Shape};
use serde_json::{Value, json};

use super::{container_runs, older_and_newer};
use crate::harness::{Client, Host, Hosts, Stead, poll, until};
use crate::protection::{assert_contains, output_of};
use crate::servers::healthy_leader;
use crate::volumes::moves::ledger::Ledger;
use crate::volumes::moves::standby::wait_for_sync;
use crate::volumes::moves::{Cluster, create_class};

/// With more workloads, a debug build can lose its leader.
const SHAPE: Shape = Shape { workloads: 3, ..Shape::TYPICAL };
const IMAGES: [&str; 2] = ["busybox", "postgres"];
/// The PVC of the PostgreSQL server that takes the writes.
const ORDERS_CLAIM: &str = "data-orders-0";
/// The oldest snapshots of each schedule that may expire during the test.
const EXPIRING: usize = 4;

/// Three servers. The fixture's workloads are on `a`, and PostgreSQL takes writes on another node.
struct Installation {
    cluster: Cluster,
    /// The hosts in the order of the upgrade. The first leader is second, so that each release leads the other one.
    hosts: [Arc<Host>; 3],
    fixture: Fixture,
    orders: Ledger,
    orders_node: String,
    _scratch: tempfile::TempDir,
}

impl Installation {
    fn build(binary: &Path) -> Self {
        let (hosts, scratch) = (Hosts::new(3), tempfile::tempdir().expect("a directory"));
        let upgrade_order = [1, 0, 2].map(|number| hosts.share(number));
        upgrade_order.iter().for_each(|host| host.install(binary));
        let mut a = hosts.up(0, &IMAGES, &["--links=vxlan"]);
        let fixture = Fixture::new(SHAPE, &a.client_command(Client::Stead, ""), a.dir(), scratch.path());
        fixture.deploy().expect("running workloads");
        fixture.protect().expect("protected workloads");
        a.stop();
        fixture.age().expect("an old installation");
        a.up();

        a.run("store move etcd");
        let line = format!("{} --control-plane", a.run("node token").trim_end());
        let [b, c] = [1, 2].map(|host| hosts.join(host, &line, &IMAGES, &[]));
        healthy_leader(&a);
        let cluster = Cluster { a, b, c, _hosts: hosts };
        create_class(&cluster.a, "plain", "");
        let orders = cluster.only_on("b", |a| Ledger::postgres(a, "orders", "plain"));
        // Otherwise, `stead status` reports that the volume is full.
        let size = json!({"spec": {"resources": {"requests": {"storage": "1Gi"}}}});
        cluster.a.run(&format!("patch pvc {ORDERS_CLAIM} -p '{size}'"));
        wait_for_sync(&cluster.a, ORDERS_CLAIM);
        fixture
            .wait_for_list("snapshotschedules", |schedules| schedules.len() > SHAPE.workloads)
            .expect("a schedule for the database");
        cluster.a.run("backup create");
        Self {
            cluster,
            hosts: upgrade_order,
            fixture,
            orders,
            orders_node: "b".to_owned(),
            _scratch: scratch,
        }
    }

    /// Installs a binary on one server after the other. No container may restart, and the protection must continue.
    fn install(&mut self, binary: &Path) {
        let runs = container_runs(&self.cluster.a);
        for host in &self.hosts {
            let server = self.cluster.node(host.name());
            server.stop_with("stop");
            host.install(binary);
            server.up();
            let leader = ["a", "b", "c"][healthy_leader(server)];
            println!("{} runs {}; {leader} leads", host.name(), binary.display());
            self.orders.assert_complete(server, 0, &self.orders_node);
            self.fixture.run_schedules().expect("a run of each schedule");
            wait_for_sync(server, ORDERS_CLAIM);
            assert_eq!(container_runs(server), runs, "restarting {} restarted a container", host.name());
        }
    }

    /// Moves the database to its standby copy, which the move verifies.
    fn move_orders(&mut self) {
        let a = &self.cluster.a;
        self.orders_node = wait_for_sync(a, ORDERS_CLAIM);
        a.run(&format!("volume move {ORDERS_CLAIM} --to {}", self.orders_node));
        self.orders.assert_complete(a, 0, &self.orders_node);
    }
}

/// Returns the names of a StatefulSet's periodic snapshots, oldest first.
fn snapshots_of(stead: &Stead, set: &str) -> Vec<String> {
    let snapshots = format!("groupsnapshots -l stead.dev/snapshot-schedule=protect-sts-{set}");
    stead.field(&snapshots, ".items[*].metadata.name").split(' ').map(str::to_owned).collect()
}

/// Overwrites the data of a StatefulSet, restores it with `flags`, and returns the output.
#[track_caller]
fn assert_restores(stead: &Stead, set: &str, flags: &str, expected: &str) -> String {
    stead.shell(&format!("{set}-0"), &format!("echo mistake >/data/{DATA_FILE}"));
    let output = output_of(stead, &format!("restore {set} --yes {flags}"));
    let read = || stead.try_run(&format!("exec {set}-0 -- cat /data/{DATA_FILE}")).stdout;
    until("the pod has the restored data", || read() == expected.as_bytes());
    output
}

/// Waits until every workload is backed up, and none is broken.
fn expect_backed_up(stead: &Stead) {
    poll(|| {
        let output = stead.try_run("status -o json");
        let status: Value = serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
        let mut findings = status["findings"].as_array().into_iter().flatten();
        let is_broken =
            findings.any(|finding| finding["category"] == "broken" && finding["namespace"] == "default");
        let is_backed_up = status["backedUp"] == SHAPE.workloads + 1;
        (is_backed_up && !is_broken).then_some(()).ok_or_else(|| format!("{status:#}"))
    });
}

#[test]
#[ignore = "needs root"]
fn nightly_protection_survives_an_upgrade_and_a_downgrade_under_load() {
    let (older, newer) = older_and_newer();
    let mut installation = Installation::build(&older);
    let day = snapshots_of(&installation.cluster.a, "db-1");
    assert!(day.len() >= SHAPE.snapshots - EXPIRING, "{day:?}");

    installation.install(&newer);
    let a = &installation.cluster.a;
    // All backups are those of the older release.
    expect_backed_up(a);
    let remaining = BTreeSet::from_iter(snapshots_of(a, "db-1"));
    assert!(day[EXPIRING..].iter().all(|name| remaining.contains(name)), "{remaining:?}");
    assert_restores(a, "db-1", &format!("--from {}", day[EXPIRING]), SEED_DATA);
    assert_contains(&assert_restores(a, "db-0", "--at 60d", SEED_DATA), "from backup");
    installation.move_orders();

    let a = &installation.cluster.a;
    a.shell("db-0-0", &format!("echo newer >/data/{DATA_FILE}"));
    installation.fixture.run_schedules().expect("a run of each schedule");
    let snapshot = snapshots_of(a, "db-0").pop().expect("a snapshot");
    a.shell("db-1-0", &format!("echo newer >/data/{DATA_FILE}"));
    a.run("backup create");
    expect_backed_up(a);

    installation.install(&older);
    let a = &installation.cluster.a;
    assert_restores(a, "db-0", &format!("--from {snapshot}"), "newer\n");
    let backups = a.run("backup ls -o name");
    let latest = backups.lines().last().expect("a backup");
    assert_restores(a, "db-1", &format!("--from {latest}"), "newer\n");
    installation.move_orders();
    expect_backed_up(&installation.cluster.a);
}
