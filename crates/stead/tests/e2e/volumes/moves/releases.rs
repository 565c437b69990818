//! Syncs, moves, snapshots and backs up volumes while the nodes are upgraded one by one.
//!
//! `cargo xtask upgrade` runs this with an older release. Otherwise the nodes only restart.

mod protected;
mod servers;

use std::collections::BTreeMap;
use std::path::PathBuf;

use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

use super::ledger::Ledger;
use super::standby::{STANDBY, wait_for_sync};
use super::{Cluster, cordon, create_class};
use crate::harness::{Hosts, Stead, older_binary, stead_binary};

/// Overwrites a block of a large file, and prints the file's checksum.
const CHANGE: &str = "dd if=/dev/urandom of=/data/large bs=8k seek=$((RANDOM % 500)) count=1 conv=notrunc && md5sum /data/large";

/// Returns the binaries to upgrade from and to.
fn older_and_newer() -> (PathBuf, PathBuf) {
    (older_binary(), stead_binary().into())
}

fn items(stead: &Stead, resource: &str) -> Value {
    let mut list: Value = serde_json::from_str(&stead.run(&format!("get {resource} -o json"))).expect("JSON");
    list["items"].take()
}

/// Returns the pod's UID, the restart count and the start time of each container, including sidecars.
fn container_runs(stead: &Stead) -> BTreeMap<String, String> {
    let pods: Vec<Pod> = serde_json::from_value(items(stead, "pods -A")).expect("pods");
    let mut runs = BTreeMap::new();
    for pod in pods {
        let (name, uid) = (pod.metadata.name.expect("a name"), pod.metadata.uid.expect("a UID"));
        let status = pod.status.expect("a status");
        for container in status.init_container_statuses.into_iter().chain(status.container_statuses).flatten()
        {
            let start = container.state.and_then(|state| state.running?.started_at);
            runs.insert(
                format!("{name}/{}", container.name),
                format!("{uid} {} {start:?}", container.restart_count),
            );
        }
    }
    runs
}

fn upgrade_in_order(order: [&str; 3]) {
    let (older, newer) = older_and_newer();
    let (hosts, dir) = (Hosts::new(3), tempfile::tempdir().expect("a directory"));
    let installations = [0, 1, 2].map(|number| hosts.share(number));
    installations.iter().for_each(|host| host.install(&older));
    let mut cluster = Cluster::start_on(hosts, &["busybox"], &[]);
    create_class(&cluster.a, "protected", "");
    let ledger = cluster.only_on("b", |a| Ledger::files(a, "db", 1, ["protected"; 2]));
    cordon(&cluster.a, "a");
    cluster.a.run("delete storageclass protected");
    create_class(&cluster.a, "protected", STANDBY);
    cluster.a.shell("db-0", "head -c 4194304 /dev/urandom > /data/large");
    std::fs::write(dir.path().join("password"), "secret").expect("a file");
    let repository = format!("-n default --password-file {0}/password {0}/repository", dir.path().display());
    cluster.a.run(&format!("backup create --init {repository}"));
    let restore = format!("backup restore {repository} --only sts/db --yes");
    for name in order {
        wait_for_sync(&cluster.a, "data-db-0");
        cluster.node(name).stop_with("stop");
        installations.iter().filter(|host| host.name() == name).for_each(|host| host.install(&newer));
        cluster.node(name).up();
        let a = &cluster.a;
        for node in ["c", "b"] {
            println!("{name} is upgraded; the volumes move to {node}");
            assert_eq!(wait_for_sync(a, "data-db-0"), node);
            let checksum = a.shell("db-0", CHANGE);
            wait_for_sync(a, "data-db-0");
            a.run(&format!("volume move data-db-0 --to {node}"));
            assert_eq!(a.shell("db-0", "md5sum /data/large"), checksum);
        }
        for (save, revert) in [
            (&*format!("backup create {repository}"), &*restore),
            (&format!("volume snapshot sts/db --name {name}"), "volume rollback sts/db --yes"),
        ] {
            let checksum = a.shell("db-0", CHANGE);
            a.run(save);
            a.shell("db-0", CHANGE);
            a.run(revert);
            a.wait_for_pod_ready("db-0");
            assert_eq!(a.shell("db-0", "md5sum /data/large"), checksum, "{revert}");
        }
    }
    drop(ledger);
}

#[test]
#[ignore = "needs root"]
fn nightly_volumes_stay_protected_when_the_server_is_upgraded_first() {
    upgrade_in_order(["a", "b", "c"]);
}

#[test]
#[ignore = "needs root"]
fn nightly_volumes_stay_protected_when_the_workers_are_upgraded_first() {
    upgrade_in_order(["b", "c", "a"]);
}
