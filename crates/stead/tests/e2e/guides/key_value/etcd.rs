//! Tests the template `etcd` with slow members, damaged files and repeated scaling.

use std::fs;

use super::cluster::{self, apply, damage, volume, wait_for_all, wait_until_unready, while_stopped};
use super::{Guide, wait_for_output};
use crate::examples::assert_no_lost_writes;
use crate::guides::scaling::Scaling;
use crate::harness::{Hosts, Stead, command, until};

const IMAGES: [&str; 2] = ["etcd", "busybox"];
/// Stalls each connection between members after 200 kB, so that heartbeats arrive but large values do not.
const STALL_COPIES: &str = "table ip slow { chain slow { type filter hook forward priority -10; \
    meta l4proto tcp ct original proto-dst 2380 ct bytes > 200000 drop; }; }";

fn create(stead: &Stead) {
    apply(stead, "etcd", 3, "--size 1Gi --memory 256Mi --set busybox-image=busybox:latest");
    wait_for_output(stead, "connect db -- put greeting hello", "OK");
}

/// Checks a member's own copy as soon as it is Ready.
fn assert_has(stead: &Stead, pod: &str, key: &str) {
    stead.wait_for_pod_ready(pod);
    let get = format!(
        "exec {pod} -- sh /scripts/connect.sh app {pod}.db-pods get {key} --keys-only --consistency=s"
    );
    assert_eq!(stead.run(&get).trim(), key, "{pod}");
}

#[test]
#[ignore = "needs root"]
fn nightly_members_are_unready_until_they_have_caught_up() {
    let hosts = Hosts::new(3);
    let [stead, ..] = &cluster::start(&hosts, &IMAGES);
    create(stead);
    let host = cluster::host_of(stead, "db-2");
    let nft = |rules| assert!(command::run(hosts[host].command("nft").arg(rules)).status.success());
    nft(STALL_COPIES);
    // It returns as a follower, with connections whose bytes are counted.
    stead.replace_pod("db-2");
    until("the other members accept a large value", || {
        let put = "exec -i db-0 -- sh /scripts/connect.sh app db-0.db-pods put large";
        stead.run_with_stdin(put, &"x".repeat(1_000_000)).status.success()
    });
    wait_until_unready(stead, "db-2", "lags behind the leader");

    stead.run("delete pvc data-db-2 --wait=false");
    stead.run("delete pod db-2");
    wait_for_output(stead, "logs db-2 -c manage", "still joining");
    wait_until_unready(stead, "db-2", "copied the data");
    nft("delete table ip slow");
    assert_has(stead, "db-2", "large");
}

#[test]
#[ignore = "needs root"]
fn nightly_damaged_members_rejoin_only_while_the_others_have_a_quorum() {
    let stead = &Stead::start("etcd-damage", &IMAGES);
    create(stead);
    let files = |pod, dir| volume(stead, pod).join("data/member").join(dir);
    for (pod, dir, suffix, offset) in [("db-0", "wal", ".wal", 100), ("db-1", "snap", "db", 0)] {
        while_stopped(stead, || damage(&files(pod, dir), suffix, offset));
        assert_has(stead, pod, "greeting");
        assert!(volume(stead, pod).join("previous/member").exists());
    }
    while_stopped(stead, || fs::remove_dir_all(files("db-2", "wal")).expect("a directory"));
    assert_has(stead, "db-2", "greeting");

    let majority = ["db-0", "db-1"];
    while_stopped(stead, || majority.into_iter().for_each(|pod| damage(&files(pod, "snap"), "db", 0)));
    for pod in majority {
        wait_until_unready(stead, pod, "there is no quorum to copy from");
        assert!(files(pod, "wal").exists());
    }
}

#[test]
#[ignore = "needs root"]
fn nightly_removed_members_return_and_settings_apply() {
    let stead = &Stead::start("etcd-scale", &["etcd", "busybox", "curl"]);
    let guide = Guide::open("databases/etcd.md").replace("store", "db");
    create(stead);
    let members =
        || String::from_utf8_lossy(&stead.try_run("connect db -- member list").stdout).lines().count();
    let password = super::secret(&guide, stead, "db-credentials", "password");
    let writer = super::start_etcd_writer(stead, "db", "app", &password);
    let scaling = Scaling { stead, writer: &writer, app: "etcd", name: "db" };
    scaling.grow(5, || ());
    assert_eq!(members(), 5);
    // The requests that a leaving member has accepted fail.
    scaling.shrink(3);
    assert_eq!(members(), 3);
    // This scale-down also starts a rollout.
    for (replicas, flags) in [(5, ""), (3, "--set history=2h"), (5, "")] {
        apply(stead, "etcd", replicas, flags);
        assert_eq!(members(), replicas);
    }
    assert_has(stead, "db-4", "greeting");
    assert_no_lost_writes(writer.finish(), &stead.run("connect db -- get --prefix app/"));

    // Pods that are not running cannot remove their own members.
    let node = stead.field("nodes", ".items[0].metadata.name");
    stead.run(&format!("cordon {node}"));
    stead.run("delete pod db-3 db-4");
    apply(stead, "etcd", 3, "");
    until("the remaining members remove them", || members() == 3);
    stead.run(&format!("uncordon {node}"));
    wait_for_all(stead);

    cluster::reject_misspelt_setting(stead, "etcd");
    guide.run(stead, "Change a setting");
}
