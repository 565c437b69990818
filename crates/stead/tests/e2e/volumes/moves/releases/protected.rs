//! Upgrades and downgrades three servers under load, after `stead protect` and with a day of its snapshots.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use jiff::Timestamp;
use old_installation::{DATA_FILE, Fixture, SEED_DATA, Shape};
use serde_json::{Value, json};

use super::{container_runs, older_and_newer};
use crate::harness::{Client, Host, Hosts, Stead, kill_daemon_and_pods, poll, until};
use crate::protection::{assert_contains, output_of};
use crate::servers::healthy_leader;
use crate::volumes::moves::ledger::Ledger;
use crate::volumes::moves::standby::wait_for_sync;
use crate::volumes::moves::{Cluster, create_class, wait_for_output};

/// With more workloads, a debug build can lose its leader.
const SHAPE: Shape = Shape { workloads: 3, ..Shape::TYPICAL };
const IMAGES: [&str; 2] = ["busybox", "postgres"];
/// The PVC of the PostgreSQL server that takes the writes.
const ORDERS_CLAIM: &str = "data-orders-0";
/// The first leader is second, so that each release leads the other one.
const UPGRADE_ORDER: [&str; 3] = ["b", "a", "c"];
/// The oldest snapshots of each schedule that may expire during the test.
const EXPIRING: usize = 4;

/// Three servers. The fixture's workloads are on `a`, and PostgreSQL takes writes on another node.
struct Installation {
    cluster: Cluster,
    hosts: [Arc<Host>; 3],
    fixture: Fixture,
    orders: Ledger,
    orders_node: String,
    _scratch: tempfile::TempDir,
}

impl Installation {
    fn build(binary: &Path) -> Self {
        let (hosts, scratch) = (Hosts::new(3), tempfile::tempdir().expect("a directory"));
        let shared = [0, 1, 2].map(|number| hosts.share(number));
        shared.iter().for_each(|host| host.install(binary));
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
        Self { cluster, hosts: shared, fixture, orders, orders_node: "b".to_owned(), _scratch: scratch }
    }

    /// Installs a binary on one server after the other.
    fn install(&mut self, binary: &Path) {
        for name in UPGRADE_ORDER {
            self.install_on(name, binary);
        }
    }

    /// Installs a binary on one server. No container may restart, and the protection must continue.
    fn install_on(&mut self, name: &str, binary: &Path) {
        let runs = container_runs(&self.cluster.a);
        let server = self.cluster.node(name);
        server.stop_with("stop");
        self.hosts.iter().filter(|host| host.name() == name).for_each(|host| host.install(binary));
        server.up();
        let leader = ["a", "b", "c"][healthy_leader(server)];
        println!("{name} runs {}; {leader} leads", binary.display());
        self.orders.assert_complete(server, 0, &self.orders_node);
        self.fixture.run_schedules().expect("a run of each schedule");
        wait_for_sync(server, ORDERS_CLAIM);
        assert_eq!(container_runs(server), runs, "restarting {name} restarted a container");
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

fn latest_backup(stead: &Stead) -> String {
    stead.run("backup ls -o name").lines().last().expect("a backup").to_owned()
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
    assert_restores(a, "db-1", &format!("--from {}", latest_backup(a)), "newer\n");
    installation.move_orders();
    let a = &installation.cluster.a;
    expect_backed_up(a);
    let kept = a.run(r"get pvc -o 'jsonpath={.items[*].metadata.annotations.stead\.dev/kept-copies}'");
    assert_eq!(kept.trim(), "", "a change of release has set standby copies aside");
}

#[test]
#[ignore = "needs root"]
fn nightly_database_fails_over_during_an_upgrade_and_returns_to_an_older_backup() {
    let (older, newer) = older_and_newer();
    let mut installation = Installation::build(&older);
    let before_backup = Timestamp::now();
    installation.cluster.a.run("backup create");
    let backup = latest_backup(&installation.cluster.a);
    installation.install_on("a", &newer);
    installation.install_on("c", &newer);

    // The database's node fails while it still has the older release, and later returns with it.
    let Installation { cluster, orders, hosts, .. } = &mut installation;
    let volume = cluster.a.field(&format!("pvc/{ORDERS_CLAIM}"), ".spec.volumeName");
    let row_after_backup = orders.last_row_on("b");
    let before_sync = Timestamp::now().to_string();
    let standby = wait_for_sync(&cluster.a, ORDERS_CLAIM);
    kill_daemon_and_pods(&mut cluster.b);
    cluster.a.run("node off b");
    assert_contains(&output_of(&cluster.a, "restore orders --yes"), "standby copy");
    orders.assert_promoted(&cluster.a, &standby, "b", &before_sync);
    let last_row = orders.last_row_on("b");
    cluster.b.up();
    until("node b sets its volume aside", || cluster.holders(&volume) == [&standby]);
    wait_for_output(&cluster.b, "volume ls", &format!("{volume}-superseded-0"));

    cluster.b.stop_with("stop");
    hosts[1].install(&newer);
    cluster.b.up();
    healthy_leader(&cluster.a);
    orders.assert_promoted(&cluster.a, &standby, "b", &before_sync);
    assert_eq!(orders.last_row_on("b"), last_row, "a pod ran on the old data");

    cluster.a.run(&format!("restore orders --from {backup} --yes"));
    orders.assert_restored(&cluster.a, &standby, before_backup);
    let rows = cluster.a.shell("orders-0", r#"psql -qtAh 127.0.0.1 -U postgres -c "select id from rows""#);
    assert!(rows.lines().all(|row| row != row_after_backup), "the database was not restored");
    wait_for_sync(&cluster.a, ORDERS_CLAIM);
    expect_backed_up(&cluster.a);
}
