//! Upgrades the databases that release 0.2.0 generated, in place and under load.

use std::process::Command;

use super::cluster::Cluster;
use super::entry::{Entry, Fault};
use super::workload::Workload;
use crate::guides::Guide;
use crate::harness::command;

/// The output of that release's `stead new`, for the entries of the fault matrix.
const MANIFESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/generated-bfba4343.tar.gz");

fn upgrade(app: &str, name: &str) {
    let entry = Entry::load(name);
    let manifest =
        command::run(Command::new("tar").args(["-xzOf", MANIFESTS, &format!("{name}.yaml")])).stdout;
    let (index, kill) =
        entry.cases.iter().enumerate().find(|(_, case)| case.fault == Fault::Kill).expect("a case");
    let mut cluster =
        Cluster::deploy_manifest(name, &entry, kill, String::from_utf8(manifest).expect("UTF-8"));
    let workload = Workload::start(&cluster, entry.cases.len());
    workload.wait_for_writes();

    let (stead, new, why) =
        (&cluster.stead, format!("new {app} {}", entry.set), format!("why sts/{}", entry.set));
    assert!(stead.run(&why).contains(&format!("{app} {} -n default --diff", entry.set)));
    // That release wrote no checksums, so edits cannot be ruled out.
    let guide = Guide::open("databases/overview.md")
        .replace("shop --apply", "shop --apply --discard-edits")
        .replace("postgres shop", &format!("{app} {}", entry.set));
    assert!(guide.run(stead, "Updating to a newer template").contains("+    stead.dev/template-revision:"));
    assert_eq!(stead.run(&format!("{new} --diff")), "");
    assert!(!stead.run(&why).contains("older template"));

    workload.wait_for_writes();
    let acknowledged = workload.finish(&cluster);
    cluster.promised.extend(acknowledged);
    cluster.wait_for_promised_writes();
    super::run_case(&mut cluster, index, kill);
    cluster.logs.assert_no_script_errors(&cluster.stead, &entry.allowed_errors);
}

#[test]
#[ignore = "needs root"]
fn nightly_etcd_keeps_every_write() {
    upgrade("etcd", "etcd-template");
}

#[test]
#[ignore = "needs root"]
fn nightly_mariadb_keeps_every_write() {
    upgrade("mariadb", "mariadb-galera");
}

#[test]
#[ignore = "needs root, image mongo"]
fn nightly_mongodb_keeps_every_write() {
    upgrade("mongodb", "mongodb");
}

#[test]
#[ignore = "needs root, image mysql"]
fn nightly_mysql_keeps_every_write() {
    upgrade("mysql", "mysql-template");
}

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn nightly_postgres_keeps_every_write() {
    upgrade("postgres", "postgres-failover");
}

#[test]
#[ignore = "needs root"]
fn nightly_redis_keeps_every_write() {
    upgrade("redis", "redis-sentinel");
}
