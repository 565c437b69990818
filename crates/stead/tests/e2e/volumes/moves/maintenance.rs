//! Runs the guide to node maintenance, and takes the generated databases through drains and a shutdown.

use super::ledger::Ledger;
use super::standby::{STANDBY, wait_for_sync};
use super::{Cluster, assert_contains, cordon, create_class, wait_for_output};
use crate::guides::Guide;
use crate::harness::{Stead, until};

fn guide() -> Guide {
    Guide::open("operate/node-maintenance.md")
}

fn member_nodes(stead: &Stead) -> String {
    stead.field("pod/shop-0 pod/shop-1 pod/shop-2", ".items[*].spec.nodeName")
}

/// Shuts `b` down, and waits until a failover could begin.
fn shut_down_until_fenced(cluster: &mut Cluster) {
    cluster.b.stop_with("down");
    wait_for_output(&cluster.a, "get lease b -n kube-node-lease -o yaml", "stead.dev/given-up");
    wait_for_output(&cluster.a, "get node b -o yaml", "node.kubernetes.io/unreachable");
}

#[test]
#[ignore = "needs root"]
fn nightly_reboot_copies_no_data_until_it_is_overdue() {
    let (mut cluster, guide) = (Cluster::start(&["busybox"], &["--fence-after=15s"]), guide());
    let a = &cluster.a;
    let shop = Ledger::files(a, "shop", 3, ["standard"; 2]);
    for (ordinal, node) in ["a", "c", "b"].iter().enumerate() {
        a.run(&format!("volume move data-shop-{ordinal} --to {node}"));
    }
    for step in ["1. Move the data away", "3. Bring the replicas back"] {
        guide.run(a, step);
    }
    assert_eq!(member_nodes(a), "a c b");

    // Node b has a replica to rebuild, a volume to promote, and a standby copy to relocate.
    create_class(a, "protected", STANDBY);
    let wiki = cluster.only_on("b", |a| Ledger::files(a, "wiki", 1, ["protected"; 2]));
    let _blog = cluster.only_on("a", |a| Ledger::files(a, "blog", 1, ["protected"; 2]));
    cordon(a, "c");
    let copies =
        "get standbycopies -o 'jsonpath={range .items[*]}{.spec.nodeName}{.status.relocation},{end}'";
    wait_for_output(a, copies, "b,a,b,a,");
    a.run("uncordon c");
    wait_for_sync(a, "data-wiki-0");
    a.run("annotate sts shop stead.dev/when-node-lost=rebuild");
    a.run("annotate sts wiki stead.dev/when-node-lost=promote");
    let storage =
        |a: &Stead| a.field("pv,pvc,standbycopies,volumemoves", ".items[*].metadata.uid") + &a.run(copies);
    let before = storage(a);

    guide.run(a, "1. Stop the pods");
    shut_down_until_fenced(&mut cluster);
    assert_contains(&cluster.a.run("why node/b"), "it is drained for a reboot");
    cluster.b.up();
    let a = &cluster.a;
    guide.run(a, "3. Start the pods");
    guide.run(a, "Verify");
    shop.assert_complete(a, 2, "b");
    wiki.assert_complete(a, 0, "b");
    assert_eq!(storage(a), before);
    assert!(!a.field("node/b", ".metadata.annotations").contains("reboot-deadline"));

    a.run("node drain b --reboot --leave-pods");
    shut_down_until_fenced(&mut cluster);
    let a = &cluster.a;
    assert_eq!(storage(a), before);
    a.run("node drain b --reboot=1s --leave-pods");
    a.event("sts/shop", "RebuildingReplica");
    wiki.assert_complete(a, 0, "a");
}

/// Gathers a database on one node with drains, shuts that node down, and lets the members return.
fn members_stop_together_and_return(new_args: &str, images: &[&str]) {
    let (mut cluster, guide) = (Cluster::start(images, &[]), guide());
    guide.shell(&cluster.a, &format!("stead new {new_args} --replicas 3 --cpu 100m --size 2Gi --apply"));
    let nodes = member_nodes(&cluster.a);
    assert!(["a", "b", "c"].iter().all(|node| nodes.contains(node)), "{nodes}");
    guide.shell(&cluster.a, "stead node drain b; stead node drain c");
    assert_eq!(member_nodes(&cluster.a), "a a a");

    cluster.a.stop_with("down");
    cluster.a.up();
    let a = &cluster.a;
    for pod in ["pod/shop-0", "pod/shop-1", "pod/shop-2"] {
        let exit_codes = || a.field(pod, ".status.containerStatuses[*].lastState.terminated.exitCode");
        until("the exit codes are reported", || !exit_codes().is_empty());
        assert!(!exit_codes().contains("137"), "a container of {pod} was killed: {}", exit_codes());
    }
    guide.shell(a, "stead node uncordon b c --wait");
    guide.run(a, "Verify");
    assert_eq!(member_nodes(a), nodes);
}

#[test]
#[ignore = "needs root"]
fn nightly_etcd_stops_together_and_returns() {
    members_stop_together_and_return("etcd shop --set busybox-image=busybox:latest", &["etcd", "busybox"]);
}

#[test]
#[ignore = "needs root"]
fn nightly_redis_stops_together_and_returns() {
    members_stop_together_and_return("redis shop", &["redis", "curl"]);
}

#[test]
#[ignore = "needs root"]
fn nightly_mariadb_stops_together_and_returns() {
    members_stop_together_and_return("mariadb shop", &["mariadb"]);
}

#[test]
#[ignore = "needs root, image mysql"]
fn nightly_mysql_stops_together_and_returns() {
    members_stop_together_and_return("mysql shop", &["mysql"]);
}

#[test]
#[ignore = "needs root, image mongo"]
fn nightly_mongodb_stops_together_and_returns() {
    members_stop_together_and_return("mongodb shop", &["mongo"]);
}

#[test]
#[ignore = "needs root, image timescaledb-ha"]
fn nightly_postgres_stops_together_and_returns() {
    members_stop_together_and_return("postgres shop", &["timescaledb-ha"]);
}

#[test]
#[ignore = "needs root, image kafka"]
fn nightly_kafka_stops_together_and_returns() {
    members_stop_together_and_return("kafka shop --memory 768Mi", &["kafka"]);
}
